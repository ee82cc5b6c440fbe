//! Thunks whose one write is an order to the executor, under a key of the system.
//!
//! So the order is journalled and digested like any write, however much it changes. Each of them is
//! a transaction by itself. Tests: `tests/recovery/ranges.rs` and `backup/tests/backup.rs`.

use serde::{Deserialize, Serialize};

use crate::codec::{decode_plain, encode_plain};
use crate::key::{Key, KeyRange, SYSTEM_PREFIX, Value};
use crate::thunk::{Evaluation, Thunk};
use crate::transaction::{Abort, Footprint, ThunkId};

/// Removes all keys of a range, however many there are.
///
/// It has no bound on its cost, and works on a full disk. A large range is deleted without being
/// read, and its space returns once no snapshot needs the rows. Watches see a deletion of each key.
///
/// It cannot be called by another thunk or end a staged transaction, and a database with groups
/// refuses it. It knows nothing of tables: delete the ranges of their indexes too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRange {
    /// The keys to remove.
    pub range: KeyRange,
}

impl DeleteRange {
    /// The key that holds the last range that was deleted.
    #[doc(hidden)]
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
        let mut range = Vec::new();
        encode_plain(&self.range.of_users(), &mut range);
        evaluation.put(&Self::key(), Value::new(range))
    }
}

/// Marks a database into which a backup is restored. It treats ids that were made before as
/// expired, because the backup does not say which of them took effect. Only the first mark counts.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restoring {
    /// When the restore began, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

impl Restoring {
    /// The key that a database has until the restore has ended.
    pub const UNFINISHED: &'static str = "plimsoll.restoring";

    pub(crate) fn key() -> Key {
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
pub(crate) enum Order {
    Delete(KeyRange),
    RefuseIdsBefore { unix_millis: u64 },
}

impl Order {
    /// Whether `thunk` gives an order.
    pub(crate) fn is_given_by(thunk: &ThunkId) -> bool {
        [DeleteRange::NAME, Restoring::NAME].contains(&&*thunk.name)
    }

    /// The order in a write, if it is one.
    pub(crate) fn of(key: &Key, value: &Value) -> Option<Self> {
        if !key.is_system() {
            None
        } else if *key == DeleteRange::key() {
            decode_plain(value.as_bytes()).ok().map(Self::Delete)
        } else if *key == Restoring::key() {
            let unix_millis = u64::from_be_bytes(value.as_bytes().try_into().ok()?);
            Some(Self::RefuseIdsBefore { unix_millis })
        } else {
            None
        }
    }
}
