//! Thunks whose one write is an order to the executor, under a key of the system.
//!
//! So the order is journalled and digested like any write, however much it changes. Each of them is
//! a transaction by itself. The job that empties a dropped index gives such an order too. Tests:
//! `tests/recovery/ranges.rs` and `backup/tests/backup.rs`.

use serde::{Deserialize, Serialize};

use crate::codec::{decode_plain, has_expired, plain_value};
use crate::key::{Key, KeyRange, SYSTEM_PREFIX, Value, history};
use crate::thunk::{Evaluation, Thunk, expiry, protected};
use crate::transaction::{Abort, Footprint, ThunkId};

/// Removes all keys of a range, however many there are.
///
/// It has no bound on its cost, and works on a full disk. A large range is deleted without being
/// read, and its space returns once no snapshot needs the rows. Watches see a deletion of each key.
///
/// It cannot be called by another thunk or end a staged transaction. With groups it needs all of
/// them. It aborts if the range has only a part of an indexed table together with its indexes. It
/// leaves the catalog and the schedule alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRange {
    /// The keys to remove.
    pub range: KeyRange,
}

#[doc(hidden)]
impl DeleteRange {
    /// The key that holds the last ranges that were deleted.
    pub fn key() -> Key {
        Key::new([&SYSTEM_PREFIX[..], b"deleted"].concat())
    }
}

impl Thunk for DeleteRange {
    const NAME: &'static str = "plimsoll.delete_range";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().scan(self.range.of_users()).write(Self::key())
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        let ranges = vec![self.range.clone()];
        DeleteRanges { ranges }.evaluate(evaluation)
    }
}

/// Like [`DeleteRange`], for several ranges at one timestamp. These may have keys of the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRanges {
    /// The keys to remove.
    pub ranges: Vec<KeyRange>,
}

impl Thunk for DeleteRanges {
    const NAME: &'static str = "plimsoll.delete_ranges";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        let ranges = self.ranges.iter().map(KeyRange::of_users);
        Footprint::new().scan_all(ranges).write(DeleteRange::key())
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        let ranges = self.footprint().ranges;
        evaluation.check_range_deletion(&ranges)?;
        evaluation.mark_range_deletion(&ranges)?;
        evaluation.put(&DeleteRange::key(), plain_value(&ranges))
    }
}

impl Evaluation<'_> {
    /// Has the executor delete `range` when this transaction is applied. The transaction must be
    /// open, so that all later ones wait for it, and must write no key of the range.
    pub(crate) fn order_range_deletion(&mut self, range: KeyRange) -> Result<(), Abort> {
        assert!(
            !self.has_groups(),
            "only a record that is marked for it reaches all groups"
        );
        assert!(
            self.own_write(&DeleteRange::key()).is_none(),
            "a second order would replace the first"
        );
        self.write_unchecked(&DeleteRange::key(), Some(plain_value(&vec![range])))
    }
}

/// Removes those of these keys that have expired, and the head of the [queue](expiry) that named
/// them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Collect {
    pub keys: Vec<Key>,
    /// The last place to remove.
    pub upto: Key,
}

impl Collect {
    fn key() -> Key {
        Key::new([&SYSTEM_PREFIX[..], b"collected"].concat())
    }
}

impl Thunk for Collect {
    const NAME: &'static str = "plimsoll.collect";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        let keys = self.keys.iter().filter(|key| !key.is_system()).cloned();
        Footprint::new().write_all(keys).write(Self::key())
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        let now = evaluation.now().hlc;
        if expiry::due_at(&self.upto).is_none_or(|due| now < due) {
            return Err(Abort::Refused("these rows are not due to be collected".to_owned()));
        }
        for key in self.keys.iter().filter(|key| !key.is_system()) {
            let stored = evaluation.with_expired(|evaluation| evaluation.peek(key));
            if stored.is_some_and(|stored| has_expired(&stored, now)) {
                let is_entry = history::row_in(key).is_some();
                evaluation.with_privilege(is_entry, |evaluation| evaluation.delete_in_table(key))?;
            }
        }
        evaluation.put(&Self::key(), Value::new(self.upto.as_bytes()))
    }
}

/// Marks a database into which a backup is restored. It treats ids that were made before as
/// expired, because the backup does not say which of them took effect. Only the first mark counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restoring {
    /// When the restore began, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

impl Restoring {
    /// The key that a database has until the restore has ended.
    pub const UNFINISHED: &'static str = protected::RESTORING;

    pub fn key() -> Key {
        Key::new([&SYSTEM_PREFIX[..], b"restored"].concat())
    }
}

impl Thunk for Restoring {
    const NAME: &'static str = "plimsoll.restoring";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().write(Self::key())
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        match evaluation.get(&Self::key())? {
            None => evaluation.put(&Self::key(), Value::new(self.since_ms.to_be_bytes())),
            Some(_) => Ok(()),
        }
    }
}

/// What one of these thunks has ordered.
pub enum Order {
    Delete(Vec<KeyRange>),
    /// Removes the queue of expiries up to this place.
    Dequeue(Key),
    RefuseIdsBefore {
        unix_millis: u64,
    },
}

impl Order {
    pub(super) const ERASE: &str = "plimsoll.erase";

    /// Whether `thunk` gives an order.
    pub fn is_given_by(thunk: &ThunkId) -> bool {
        [
            DeleteRange::NAME,
            DeleteRanges::NAME,
            Collect::NAME,
            Restoring::NAME,
            Self::ERASE,
        ]
        .contains(&&*thunk.name)
    }

    /// Whether orders are written to `key`. Each group that runs the thunk obeys them.
    #[inline]
    pub fn is_under(key: &Key) -> bool {
        matches!(
            key.as_bytes().strip_prefix(&SYSTEM_PREFIX),
            Some(b"deleted" | b"collected" | b"restored")
        )
    }

    /// The order in a write, if it is one.
    pub fn of(key: &Key, value: &Value) -> Option<Self> {
        if !Self::is_under(key) {
            None
        } else if *key == DeleteRange::key() {
            decode_plain(value.as_bytes()).ok().map(Self::Delete)
        } else if *key == Collect::key() {
            Some(Self::Dequeue(Key::new(value.as_bytes())))
        } else if *key == Restoring::key() {
            let unix_millis = u64::from_be_bytes(value.as_bytes().try_into().ok()?);
            Some(Self::RefuseIdsBefore { unix_millis })
        } else {
            None
        }
    }
}
