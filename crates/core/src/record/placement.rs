//! Which groups take part in a record beyond the owners of its keys, and in which roles.

use std::hash::{Hash, Hasher};
use std::ops::{Deref, DerefMut};

use crate::encoding::{Decode, Encode};
use crate::groups::Claim;
use crate::id::GroupId;

/// What a front decides for a record. Together with the footprint it gives the
/// [route](super::Route). It is empty without groups, and for most calls within one.
///
/// The order of the fields is their stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Placement {
    /// The group that keeps the outcome of the id (I-34). Without one, the keys decide.
    pub home: Option<GroupId>,
    /// The thunk runs in this group alone, may touch any of its keys, and tells the outcome to the
    /// home.
    pub open_in: Option<GroupId>,
    /// This group alone runs the thunk, and the others apply its result (P-8).
    pub runner: Option<GroupId>,
    /// Whether the record belongs to a chain of its runner, which gets start values for it (H-1).
    pub is_chained: bool,
    /// Whether every group takes part, and later records wait until this one is applied.
    pub is_everywhere: bool,
    /// How many late rules the front knew, if the record names keys that they have placed (L-4).
    pub late_rules: Option<u32>,
    /// What the runner may touch beyond the footprint (P-6), ascending.
    pub claims: Vec<Claim>,
}

impl Placement {
    /// How many things it says. Each counts like a key towards the limit of a footprint.
    #[inline]
    pub fn len(&self) -> usize {
        let parts = [
            self.home.is_some(),
            self.open_in.is_some(),
            self.runner.is_some(),
            self.is_chained,
            self.is_everywhere,
            self.late_rules.is_some(),
        ];
        parts.into_iter().map(usize::from).sum::<usize>() + self.claims.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The groups that it names.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        let roles = [self.home, self.open_in, self.runner].into_iter().flatten();
        roles.chain(self.claims.iter().map(|claim| claim.group))
    }
}

/// A [`Placement`] that takes no allocation until it is changed. Transactions are moved often, and
/// most have none.
#[derive(Clone, Debug, Default)]
pub struct BoxedPlacement(Option<Box<Placement>>);

impl BoxedPlacement {
    /// See [`Placement::len`].
    #[inline]
    pub fn len(&self) -> usize {
        self.0.as_deref().map_or(0, Placement::len)
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl From<Placement> for BoxedPlacement {
    #[inline]
    fn from(placement: Placement) -> Self {
        Self(Some(Box::new(placement)))
    }
}

impl Deref for BoxedPlacement {
    type Target = Placement;

    #[inline]
    fn deref(&self) -> &Placement {
        static EMPTY: Placement = Placement {
            home: None,
            open_in: None,
            runner: None,
            is_chained: false,
            is_everywhere: false,
            late_rules: None,
            claims: Vec::new(),
        };
        self.0.as_deref().unwrap_or(&EMPTY)
    }
}

impl DerefMut for BoxedPlacement {
    #[inline]
    fn deref_mut(&mut self) -> &mut Placement {
        self.0.get_or_insert_default()
    }
}

impl PartialEq for BoxedPlacement {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for BoxedPlacement {}

impl Hash for BoxedPlacement {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (**self).hash(hasher);
    }
}
