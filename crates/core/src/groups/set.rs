//! Sets of groups.

use std::fmt;

use crate::id::GroupId;
use crate::limits::GROUPS_MAX;

/// A set of groups that own keys. The root group is in none.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct GroupSet(u64);

const _: () = assert!(GROUPS_MAX <= u64::BITS);

impl GroupSet {
    /// The set with `group`, if that is one of 1 to [`GROUPS_MAX`].
    #[must_use]
    pub fn with(self, group: GroupId) -> Self {
        Self(self.0 | bit(group))
    }

    /// The set without `group`.
    #[must_use]
    pub fn without(self, group: GroupId) -> Self {
        Self(self.0 & !bit(group))
    }

    /// The groups of both sets.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether `group` is in the set.
    pub fn contains(self, group: GroupId) -> bool {
        self.0 & bit(group) != 0
    }

    /// The number of groups.
    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Whether there is no group.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The groups, ascending.
    pub fn iter(self) -> impl Iterator<Item = GroupId> + Clone {
        let rests = std::iter::successors(Some(self.0), |bits| Some(bits & bits.wrapping_sub(1)));
        rests
            .take_while(|bits| *bits != 0)
            .map(|bits| GroupId::new(bits.trailing_zeros() + 1))
    }
}

fn bit(group: GroupId) -> u64 {
    1_u64.checked_shl(group.number().wrapping_sub(1)).unwrap_or(0)
}

impl FromIterator<GroupId> for GroupSet {
    fn from_iter<I: IntoIterator<Item = GroupId>>(groups: I) -> Self {
        groups.into_iter().fold(Self::default(), Self::with)
    }
}

impl fmt::Debug for GroupSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}
