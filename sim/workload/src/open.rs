//! The workloads of open transactions, whose keys follow from what they read: `sequence`, `queue`
//! and `indexed`, and the other transactions of `mixed`.
//!
//! Each transaction that writes adds 1 to one counter, and reports the counter as it found it, so
//! the checkers of counters judge them. Beside the counters lie rows whose keys are made of the
//! counters' values. A thunk that finds those rows out of step with its counter aborts as
//! malformed, which clients report as a wrong answer.

use plimsoll::Stage;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::thunk::{Direction, Evaluation, Registry, RegistryError, Thunk};
use plimsoll::transaction::{Abort, Footprint};
use serde::{Deserialize, Serialize};

use crate::counters::{reads, some_or_all};
use crate::history::MicroOperation;
use crate::random::Stream;
use crate::stored::{counter_key, decode_counter, encode_counter, index_key, item_key, items_of};
use crate::thunks::{counter, transaction};
use crate::{Call, Choice, READ_KEYS_MAX, Seen, Workload, WorkloadKind};

/// The first counters of the three workloads. They lie far from each other and from those of other
/// workloads, since all may run on one database, and only their own thunks keep rows in step.
const SEQUENCES: u64 = 1_000_000_000_000;
const QUEUES: u64 = 2_000_000_000_000;
const ROWS: u64 = 3_000_000_000_000;

/// One of the three workloads. The choice is among sequences, queues or rows.
pub(crate) struct OpenWorkload {
    kind: WorkloadKind,
    choice: Choice,
    /// The counters: a queue has two.
    counters: Choice,
    /// The number of the first counter.
    first: u64,
}

impl OpenWorkload {
    pub(crate) fn new(kind: WorkloadKind, choice: Choice) -> Self {
        let (first, each) = match kind {
            WorkloadKind::Sequence => (SEQUENCES, 1),
            WorkloadKind::Indexed => (ROWS, 1),
            _ => (QUEUES, 2),
        };
        let counters = Choice::uniform(choice.size().saturating_mul(each));
        Self {
            kind,
            choice,
            counters,
            first,
        }
    }

    fn read_of(&self, places: &[u64]) -> Call {
        let keys: Vec<u64> = places.iter().map(|place| self.first + place).collect();
        Call::read(reads(&keys), 0)
    }
}

impl Workload for OpenWorkload {
    fn transaction(&mut self, random: &mut Stream) -> Call {
        let key = self.choice.draw(random);
        let own = self.first + key;
        match self.kind {
            WorkloadKind::Sequence => transaction("insert", counting(own), &Insert { sequence: own }, 0),
            WorkloadKind::Indexed => transaction("score", counting(own), &Score { row: own }, 0),
            _ if random.chance(0.5) => {
                let sequence = pushed(key);
                transaction("push", counting(sequence), &Insert { sequence }, 0)
            }
            _ => transaction("pop", counting(popped(key)), &Pop { queue: key }, 0),
        }
    }

    fn read(&mut self, random: &mut Stream) -> Call {
        self.read_of(&some_or_all(&self.counters, random))
    }

    fn final_reads(&mut self) -> Vec<Call> {
        let places: Vec<u64> = (0..self.counters.size()).collect();
        places
            .chunks(READ_KEYS_MAX)
            .map(|places| self.read_of(places))
            .collect()
    }
}

pub(crate) fn register(registry: &mut Registry) -> Result<(), RegistryError> {
    registry.register::<Insert>()?.register::<Pop>()?.register::<Score>()?;
    registry.register::<CountItems>()?.register::<InsertAt>()?;
    Ok(())
}

/// The keys of a queue: its counters, and its items.
pub fn ranges_of_queue(queue: u64) -> [KeyRange; 2] {
    let counters = KeyRange::new(counter_key(pushed(queue)), counter_key(pushed(queue + 1)));
    [counters, items_of(pushed(queue))]
}

/// The counter of the items that were pushed to a queue. It is the sequence of their numbers.
fn pushed(queue: u64) -> u64 {
    QUEUES + 2 * queue
}

/// The counter of the items that were popped from a queue.
fn popped(queue: u64) -> u64 {
    pushed(queue) + 1
}

fn counting(key: u64) -> Vec<MicroOperation> {
    vec![
        MicroOperation::ReadCounter { key, value: None },
        MicroOperation::Add { key, amount: 1 },
    ]
}

/// Inserts a row under the next number of a sequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Insert {
    sequence: u64,
}

impl Thunk for Insert {
    const NAME: &'static str = "workload.insert";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = Vec<Seen>;

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Vec<Seen>, Abort> {
        let (sequence, number) = (self.sequence, counter(evaluation, self.sequence, 0)?);
        InsertAt { sequence, number }.evaluate(evaluation)
    }
}

/// The same with declared keys, for a stage that has read the number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InsertAt {
    sequence: u64,
    number: i64,
}

impl Thunk for InsertAt {
    const NAME: &'static str = "workload.insert-at";
    const VERSION: u32 = 1;
    type Output = Vec<Seen>;

    fn footprint(&self) -> Footprint {
        Footprint::new().write_all([counter_key(self.sequence), item_key(self.sequence, self.number)])
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Vec<Seen>, Abort> {
        evaluation.put(&counter_key(self.sequence), encode_counter(self.number + 1))?;
        evaluation.put(&item_key(self.sequence, self.number), encode_counter(self.number))?;
        Ok(vec![Seen::Counter(self.number)])
    }
}

/// Takes the first item of a queue, and refuses if there is none. It learns how many were taken
/// before from the item alone, so its result rests on a scan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Pop {
    queue: u64,
}

impl Thunk for Pop {
    const NAME: &'static str = "workload.pop";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = Vec<Seen>;

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Vec<Seen>, Abort> {
        let first = evaluation.scan(&items(self.queue), 1, Direction::Forward)?.pop();
        let (key, item) = first.ok_or_else(|| Abort::Refused("the queue is empty".to_owned()))?;
        let number = decode_counter(&item)?;
        evaluation.delete(&key)?;
        evaluation.put(&counter_key(popped(self.queue)), encode_counter(number + 1))?;
        Ok(vec![Seen::Counter(number)])
    }
}

fn items(queue: u64) -> KeyRange {
    items_of(pushed(queue))
}

/// Adds 1 to the score of a row, and moves the row in the index by score.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Score {
    row: u64,
}

impl Thunk for Score {
    const NAME: &'static str = "workload.score";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = Vec<Seen>;

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Vec<Seen>, Abort> {
        let score = counter(evaluation, self.row, 0)?;
        let entry: Key = index_key(score, self.row);
        if score > 0 && evaluation.get(&entry)?.is_none() {
            let row = self.row;
            return Err(Abort::Malformed(format!(
                "row {row} has the score {score} and no index entry"
            )));
        }
        evaluation.delete(&entry)?;
        evaluation.put(&counter_key(self.row), encode_counter(score + 1))?;
        evaluation.put(&index_key(score + 1, self.row), Value::default())?;
        Ok(vec![Seen::Counter(score)])
    }
}

/// Counts the items of a queue, with declared keys. It reports both counters of the queue, of which
/// it reads only that of the pops.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct CountItems {
    queue: u64,
}

impl Thunk for CountItems {
    const NAME: &'static str = "workload.count-items";
    const VERSION: u32 = 1;
    type Output = Vec<Seen>;

    fn footprint(&self) -> Footprint {
        let footprint = Footprint::new().read(counter_key(popped(self.queue)));
        footprint.scan(items(self.queue))
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Vec<Seen>, Abort> {
        let popped = counter(evaluation, popped(self.queue), 0)?;
        let waiting = evaluation
            .scan(&items(self.queue), usize::MAX, Direction::Forward)?
            .len();
        Ok(vec![Seen::Counter(popped + waiting as i64), Seen::Counter(popped)])
    }
}

/// The transaction with declared keys that counts the items of a queue.
pub fn count_items(queue: u64) -> Call {
    let steps = reads(&[pushed(queue), popped(queue)]);
    transaction("count-items", steps, &CountItems { queue }, 0)
}

/// A push in stages: the call for the history, whose thunk the stages replace.
pub fn staged_push(queue: u64) -> Call {
    let sequence = pushed(queue);
    transaction("staged-push", counting(sequence), &Insert { sequence }, 0)
}

/// The stages of a push that end in a thunk with declared keys.
///
/// # Errors
///
/// The stored value of the queue's counter is not a counter.
pub async fn push_declared(stage: Stage, queue: u64) -> Result<InsertAt, Abort> {
    let sequence = pushed(queue);
    let found = stage.get(counter_key(sequence)).await;
    let number = found.as_ref().map_or(Ok(0), decode_counter)?;
    Ok(InsertAt { sequence, number })
}

/// The stages of a push that look at the head of the queue, and end in an open thunk.
///
/// # Errors
///
/// None: stages have this signature.
pub async fn push_open(stage: Stage, queue: u64) -> Result<Insert, Abort> {
    stage.scan(items(queue), 1, Direction::Forward).await;
    let sequence = pushed(queue);
    Ok(Insert { sequence })
}
