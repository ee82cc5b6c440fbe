//! The totals of the attempts at actions. They are stored, because workers may run in processes
//! that nobody scrapes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Evaluation;
use super::action_queue::{ActionId, named};
use super::job::{ATTEMPTS, key_in};
use crate::codec::decode_value;
use crate::key::{Key, KeyRange, Value};
use crate::transaction::Abort;

/// The attempts at the actions of one name that have ended. A restore begins anew.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Tally {
    /// Those that have returned an output.
    pub succeeded: u64,
    /// Those that have returned an error, panicked or timed out.
    pub failed: u64,
    /// Those whose lease has run out.
    pub lost: u64,
    /// The milliseconds that the first two kinds have taken.
    pub millis: u64,
}

impl Tally {
    fn plus(self, other: Self) -> Self {
        Self {
            succeeded: self.succeeded.saturating_add(other.succeeded),
            failed: self.failed.saturating_add(other.failed),
            lost: self.lost.saturating_add(other.lost),
            millis: self.millis.saturating_add(other.millis),
        }
    }
}

/// The tallies, with at most one entry for each name and shard.
pub fn tally_range() -> KeyRange {
    KeyRange::prefix(key_in(ATTEMPTS, &[]))
}

/// Adds an entry of the [`tally_range`] to the tallies by name.
pub fn add_tally(tallies: &mut BTreeMap<String, Tally>, key: &Key, value: &Value) {
    if let Some(((name, [_shard]), found)) = named(ATTEMPTS, key).zip(decode_value(value).ok()) {
        let all = tallies.entry(name.to_owned()).or_default();
        *all = all.plus(found);
    }
}

impl Evaluation<'_> {
    pub(crate) fn count_attempt(&mut self, name: &str, id: ActionId, attempt: Tally) -> Result<(), Abort> {
        let key = key_in(ATTEMPTS, &[name.as_bytes(), &[0, id.0.shard()]]);
        let before = self.get(&key)?.and_then(|found| decode_value::<Tally>(&found).ok());
        self.put_own(&key, &before.unwrap_or_default().plus(attempt))
    }
}
