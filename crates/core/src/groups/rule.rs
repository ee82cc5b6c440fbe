//! The rules by which a program says where keys are kept.

use std::ops::Range;

use crate::encoding::{Decode, Encode};
use crate::key::{Key, KeyRange};
use crate::table::{KeyType, Table, TableKey, component, range_of};

/// The buckets of keys that no rule covers, and of those that are hashed by a component.
pub(super) const BUCKETS: u16 = 4_096;

/// Where the keys of a range are kept.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Rule {
    pub(super) range: KeyRange,
    pub(super) target: Target,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub(super) enum Target {
    Group(u32),
    Buckets(u16),
    Leading(Leading),
    /// An index, by the partition of the row's key in its entries. Components of these widths come
    /// first.
    Local(Leading, Widths),
    Shared,
    /// The keys cannot be hashed by the type of this name.
    Unhashable(String),
}

/// The first components of a table's keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub(super) struct Leading {
    /// Where they begin, which is behind the table's name.
    start: usize,
    widths: Widths,
}

/// The bytes of each component; `None` for a string.
pub(super) type Widths = Vec<Option<usize>>;

impl Rule {
    /// Keeps the whole range in one group. Groups are counted from 1.
    pub fn in_group(range: KeyRange, group: u32) -> Self {
        let target = Target::Group(group);
        Self { range, target }
    }

    /// Spreads the range over all groups, in so many buckets. With one more group, only the buckets
    /// that this group takes would move. A scan within the range touches all its groups.
    pub fn hashed(range: KeyRange, buckets: u16) -> Self {
        let target = Target::Buckets(buckets);
        Self { range, target }
    }

    /// Gives every group a copy of the range, see [`Table::shared`].
    pub fn shared(range: KeyRange) -> Self {
        let target = Target::Shared;
        Self { range, target }
    }

    /// [`Table::hashed_by`] for a table and a plain type that are known by name.
    #[doc(hidden)]
    pub fn hashed_by_name(table: &str, component: &str) -> Self {
        Self::leading(range_of(table), KeyType::letter_of(component).as_slice(), component)
    }

    /// Hashes a table by the type with this description and this name.
    pub(super) fn leading(range: KeyRange, described: &[u8], name: &str) -> Self {
        let start = range.start().as_bytes().len();
        let target = match KeyType(described).widths().filter(|widths| !widths.is_empty()) {
            Some(widths) => Target::Leading(Leading { start, widths }),
            None => Target::Unhashable(name.to_owned()),
        };
        Self { range, target }
    }
}

impl<K, V, I> Table<K, V, I> {
    /// The rule that keeps all rows in one group, see [`Rule::in_group`].
    pub fn in_group(&self, group: u32) -> Rule {
        Rule::in_group(self.all(), group)
    }

    /// The rule that spreads the rows over all groups, see [`Rule::hashed`].
    pub fn hashed(&self, buckets: u16) -> Rule {
        Rule::hashed(self.all(), buckets)
    }

    /// The rule that gives every group a copy of a small table that seldom changes. Transactions
    /// without declared keys read it without another group, and all groups take part in each write.
    pub fn shared(&self) -> Rule {
        Rule::shared(self.all())
    }

    /// The rule that spreads the rows over all groups by the first component of their keys, whose
    /// type is `C`. Rows with the same first component lie in one group, in all tables that have
    /// such a rule, and a scan of them touches only that group.
    ///
    /// The database refuses the rule unless the keys begin with a `C`, which must not be optional.
    pub fn hashed_by<C: TableKey>(&self) -> Rule
    where
        K: TableKey,
    {
        let (first, name) = component::<K, C>();
        Rule::leading(self.all(), &first, name)
    }
}

impl Leading {
    /// The same components in the keys of another table.
    pub(super) fn within(&self, table: &KeyRange) -> Self {
        Self {
            start: table.start().as_bytes().len(),
            ..self.clone()
        }
    }

    /// Where they lie in `key`, behind the `skipped` ones; `None` if it ends too early.
    #[inline]
    pub(super) fn find(&self, key: &Key, skipped: &[Option<usize>]) -> Option<Range<usize>> {
        let bytes = key.as_bytes();
        let pass = |start: usize, width: &Option<usize>| match width {
            Some(width) => start.checked_add(*width),
            // Within a string, a zero byte is followed by ff.
            None => Some(start + bytes.get(start..)?.windows(2).position(|pair| pair == [0, 0])? + 2),
        };
        let start = skipped.iter().try_fold(self.start, pass)?;
        Some(start..self.widths.iter().try_fold(start, pass)?).filter(|found| found.end <= bytes.len())
    }
}
