//! The fence around a restore: until it has ended, only the restore reads and writes data.
//!
//! The fence is the value of the marker key, which is unique to one run of the tool. Each of that
//! run's transactions checks it, so a later run can take over from one that only seemed dead.
//! Tests: `backup/tests/backup.rs`.

use serde::{Deserialize, Serialize};

use super::orders::{DeleteRanges, Order, Restoring};
use crate::groups::keys;
use crate::id::GroupId;
use crate::key::{Key, KeyRange, Value, history};
use crate::thunk::protected::{self, RESTORING};
use crate::thunk::{Direction, Evaluation, Thunk};
use crate::transaction::{Abort, Footprint};

/// What a marker begins with if it is a fence. Those of imports and of level 3 only pause jobs.
pub const FENCED: &str = "fenced ";

pub(crate) fn is_fence(marker: &Value) -> bool {
    marker.as_bytes().starts_with(FENCED.as_bytes())
}

/// Whether a replica with this state is fenced. A group has a copy of the marker, and only a
/// database that was ever restored needs to look for it.
pub fn is_fenced(get: impl Fn(&Key) -> Option<Value>) -> bool {
    let marker = Key::from(RESTORING);
    let copies = (1..=u8::MAX).map(|group| keys::copy_of(GroupId::new(group.into()), &marker));
    get(&Restoring::key()).is_some()
        && copies
            .chain([marker.clone()])
            .find_map(|key| get(&key))
            .is_some_and(|found| is_fence(&found))
}

/// Whether a write of this key may change that.
#[inline(always)]
pub fn may_move_fence(key: &Key) -> bool {
    may_be_fence(key.as_bytes()) || Order::is_under(key)
}

/// Whether this may be the key of the fence, or of a group's copy of it.
#[inline(always)]
pub fn may_be_fence(key: &[u8]) -> bool {
    key.ends_with(RESTORING.as_bytes())
}

/// Whether any of these keys and ranges is behind the fence.
pub fn is_data<'a>(mut keys: impl Iterator<Item = &'a Key>, mut ranges: impl Iterator<Item = &'a KeyRange>) -> bool {
    keys.any(|key| !key.is_system() && !protected::is_protected(key))
        || ranges.any(|range| !range.start().is_system() && !protected::protected().iter().any(|own| own.covers(range)))
}

/// Fences an empty database, or takes the fence over.
pub(crate) fn begin(evaluation: &mut Evaluation<'_>, fence: &Value) -> Result<(), Abort> {
    let marker = Key::from(RESTORING);
    if !evaluation.get(&marker)?.is_some_and(|found| is_fence(&found)) {
        let mut data = protected::unprotected(&KeyRange::from(Key::default()).of_users());
        if evaluation.has_histories() {
            // The restore would erase the history of rows that have been deleted.
            data.push(history::all_entries());
        }
        for range in data {
            if !evaluation.scan(&range, 1, Direction::Forward)?.is_empty() {
                return Err(Abort::Refused(
                    "the database is not empty; restore into a new one".to_owned(),
                ));
            }
        }
    }
    evaluation.write_own(&marker, Some(fence.clone()))
}

pub(crate) fn check_holds(evaluation: &mut Evaluation<'_>, fence: &Value) -> Result<(), Abort> {
    match evaluation.get(&RESTORING.into())?.as_ref() == Some(fence) && is_fence(fence) {
        true => Ok(()),
        false => Err(Abort::Refused(
            "another restore has taken this database over".to_owned(),
        )),
    }
}

/// Deletes everything but the marker, for the restore that holds this fence.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Erase(pub Value);

fn all_but_marker() -> DeleteRanges {
    let marker = Key::from(RESTORING);
    DeleteRanges {
        ranges: vec![
            KeyRange::new(Key::default(), marker.clone()),
            KeyRange::from(marker.next()),
        ],
    }
}

impl Thunk for Erase {
    const NAME: &'static str = Order::ERASE;
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        all_but_marker().footprint().read(Key::from(RESTORING))
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        check_holds(evaluation, &self.0)?;
        all_but_marker().evaluate(evaluation)
    }
}
