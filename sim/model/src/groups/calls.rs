//! What clients ask: transactions and reads over a handful of keys.

use std::time::Duration;

use plimsoll_core::groups::Rule;
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::{Direction, Key, KeyRange, Value};
use plimsoll_core::query::{Query, ReadMode, Scan};
use plimsoll_core::thunk::{Delete, Evaluation, Registry, Thunk};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, Footprint, ThunkId, Transaction};
use plimsoll_engine::client;
use plimsoll_engine::executor::{ChangesQuery, Place};
use serde::{Deserialize, Serialize};

use crate::dice::Dice;

/// The keys are the single bytes below this one.
pub(super) const KEYS: u8 = 8;

/// What a client asks of a front.
#[derive(Clone, Debug)]
pub(super) enum Request {
    Submit(Transaction),
    Read(ReadMode, Query),
    DryRun(Transaction),
    Changes(ChangesQuery),
    Status(TransactionId),
    Place(Rule),
}

/// Mixes its id with all that it may read. The result is its output, and decides what it writes.
#[derive(Serialize, Deserialize)]
pub(super) struct Mix {
    reads: Vec<u8>,
    scan: Option<u8>,
    writes: Vec<u8>,
}

impl Thunk for Mix {
    const NAME: &'static str = "mix";
    const VERSION: u32 = 1;
    type Output = u32;

    fn footprint(&self) -> Footprint {
        let scanned = Footprint::new().scan_all(self.scan.map(|first| range(first, 2)));
        scanned.read_all(keys(&self.reads)).write_all(keys(&self.writes))
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<u32, Abort> {
        let mut seen = vec![Value::new(evaluation.id().as_u128().to_le_bytes())];
        for key in keys(&self.reads).chain(keys(&self.writes)) {
            seen.extend(evaluation.get(&key)?);
        }
        if let Some(first) = self.scan {
            let found = evaluation.scan(&range(first, 2), 1, Direction::Backward)?;
            seen.extend(found.into_iter().map(|(_, value)| value));
        }
        let bytes = seen.iter().flat_map(Value::as_bytes);
        let mixed = bytes.fold(0_u32, |mixed, byte| mixed.wrapping_mul(257) ^ u32::from(*byte));
        for key in keys(&self.writes) {
            match mixed % 11 {
                0 => return Err(Abort::Refused(mixed.to_string())),
                1 => evaluation.delete(&key)?,
                _ => evaluation.put(&key, Value::new(mixed.to_le_bytes()))?,
            }
        }
        Ok(mixed)
    }
}

/// [`Mix`] after an edit under the same name and version, which writes other values.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Edited(Mix);

impl Thunk for Edited {
    const NAME: &'static str = Mix::NAME;
    const VERSION: u32 = Mix::VERSION;
    type Output = u32;

    fn footprint(&self) -> Footprint {
        self.0.footprint()
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<u32, Abort> {
        keys(&self.0.writes)
            .try_for_each(|key| evaluation.put(&key, "edited".into()))
            .map(|()| 0)
    }
}

impl Request {
    /// A read, a new transaction with this id, or something about one of the `recent` ones.
    pub(super) fn draw(dice: &mut Dice, registry: &Registry, id: TransactionId, recent: &[Transaction]) -> Self {
        let mut some = |counts| Vec::from_iter((0..dice.pick::<u8>(counts)).map(|_| dice.below(KEYS.into()) as u8));
        let (reads, scan, writes) = (
            some(&[0, 0, 1, 2]),
            some(&[0, 0, 0, 0, 1]).pop(),
            some(&[0, 1, 1, 1, 2, 3]),
        );
        match dice.below(20) {
            0..5 => {
                let query = Query {
                    keys: keys(&reads).chain(keys(&writes)).collect(),
                    ranges: Vec::from_iter(scan.map(|first| Scan::forward(range(first, 4), 2))),
                };
                Self::Read(dice.pick(&[ReadMode::Strict, ReadMode::Snapshot]), query)
            }
            5..8 if !recent.is_empty() => Self::Submit(dice.pick(recent)),
            8 if !recent.is_empty() => Self::Submit(client::resolve(id, dice.pick(recent).id)),
            _ => Self::of(&Mix { reads, scan, writes }, registry, id),
        }
    }

    /// A dry run, a watch from a little before `seen`, or a question about a recent transaction.
    pub(super) fn draw_question(dice: &mut Dice, recent: &[Transaction], seen: Hlc) -> Option<Self> {
        let transaction = (!recent.is_empty()).then(|| dice.pick(recent))?;
        Some(match dice.below(6) {
            0 if transaction.call.thunk == ThunkId::of::<Mix>() => Self::DryRun(transaction),
            1 => Self::Status(transaction.id),
            2 => Self::Changes(ChangesQuery {
                range: range(dice.below(KEYS.into()) as u8, dice.pick(&[1, 3, KEYS])),
                after: Place::after(Timestamp::last_at(
                    seen.minus(Duration::from_millis(dice.pick(&[0, 2_000]))),
                )),
                limit: dice.pick(&[1, 2, 100]),
            }),
            _ => return None,
        })
    }

    /// A transaction that needs every group, and depends on every key.
    pub(super) fn probe(registry: &Registry, id: TransactionId) -> Self {
        let (reads, scan, writes) = (Vec::new(), None, (0..KEYS).collect());
        Self::of(&Mix { reads, scan, writes }, registry, id)
    }

    /// A transaction that leaves a key without a row, so that it can get another owner.
    pub(super) fn delete(key: u8, registry: &Registry, id: TransactionId) -> Self {
        let keys = vec![Key::new([key])];
        Self::of(&Delete { keys }, registry, id)
    }

    /// Whether it may write this key.
    pub(super) fn writes(&self, key: u8) -> bool {
        matches!(self, Self::Submit(transaction) if transaction.footprint.may_write(&Key::new([key])))
    }

    fn of<T: Thunk>(thunk: &T, registry: &Registry, id: TransactionId) -> Self {
        let arguments = client::arguments(thunk).expect("they are small");
        Self::Submit(client::admit(registry, id, ThunkId::of::<T>(), arguments).expect("the thunk is registered"))
    }
}

/// So many keys from `first` on.
pub(super) fn range(first: u8, count: u8) -> KeyRange {
    KeyRange::new(Key::new([first]), Key::new([first + count]))
}

fn keys(bytes: &[u8]) -> impl Iterator<Item = Key> {
    bytes.iter().map(|byte| Key::new([*byte]))
}
