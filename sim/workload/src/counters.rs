//! The workloads on counters: transfers between accounts, and increments.

use crate::history::MicroOperation;
use crate::random::Stream;
use crate::thunks::{Increment, IncrementEach, IncrementRead, ReadCounters, Transfer, transaction};
use crate::{Call, Choice, ChoiceError, CounterMode, READ_KEYS_MAX, Workload};

/// The share of the transactions that read accounts and change none.
const READS: f64 = 0.05;

/// Up to this many counters are all read at once.
const ALL_UP_TO: u64 = 100;

/// How many counters are read if there are more.
const SOME: usize = 10;

/// Moves money between accounts. The total never changes, and no balance is ever negative.
///
/// 95 % of the transactions move 1 to 5 from one account to another, and abort if the balance would
/// become negative. 5 % read all accounts if there are at most 100, otherwise 10 of them.
pub(crate) struct Transfers {
    choice: Choice,
    start: i64,
}

impl Transfers {
    /// Returns an error if two accounts cannot be chosen.
    pub(crate) fn new(choice: Choice, start: i64) -> Result<Self, ChoiceError> {
        if choice.reach() < 2 {
            return Err(ChoiceError {
                what: "the number of accounts to choose from",
                value: choice.reach() as f64,
                accepted: "at least 2: one to take from and one to give to",
            });
        }
        Ok(Self { choice, start })
    }
}

impl Workload for Transfers {
    fn transaction(&mut self, random: &mut Stream) -> Call {
        if random.chance(READS) {
            let keys = some_or_all(&self.choice, random);
            let thunk = ReadCounters {
                keys: keys.clone(),
                start: self.start,
            };
            return transaction("read-accounts", reads(&keys), &thunk, self.start);
        }
        let [from, to] = self.choice.draw_distinct(2, random)[..] else {
            unreachable!("two accounts can be chosen, as was made sure of");
        };
        let amount = 1 + random.below(5) as i64;
        let steps = vec![
            MicroOperation::ReadCounter { key: from, value: None },
            MicroOperation::ReadCounter { key: to, value: None },
            MicroOperation::Add {
                key: from,
                amount: -amount,
            },
            MicroOperation::Add { key: to, amount },
        ];
        let thunk = Transfer {
            from,
            to,
            amount,
            start: self.start,
        };
        transaction("transfer", steps, &thunk, self.start)
    }

    fn read(&mut self, random: &mut Stream) -> Call {
        Call::read(reads(&some_or_all(&self.choice, random)), self.start)
    }

    fn final_reads(&mut self) -> Vec<Call> {
        all(&self.choice, self.start)
    }
}

/// Every transaction adds 1 to one counter.
pub(crate) struct Increments {
    choice: Choice,
    mode: CounterMode,
}

impl Increments {
    pub(crate) fn new(choice: Choice, mode: CounterMode) -> Self {
        Self { choice, mode }
    }
}

impl Workload for Increments {
    fn transaction(&mut self, random: &mut Stream) -> Call {
        let key = self.choice.draw(random);
        let add = MicroOperation::Add { key, amount: 1 };
        match self.mode {
            CounterMode::Merge => transaction("increment", vec![add], &Increment { key, amount: 1 }, 0),
            CounterMode::ReadModifyWrite => {
                let steps = vec![MicroOperation::ReadCounter { key, value: None }, add];
                transaction("increment", steps, &IncrementRead { key, amount: 1 }, 0)
            }
        }
    }

    fn read(&mut self, random: &mut Stream) -> Call {
        Call::read(reads(&some_or_all(&self.choice, random)), 0)
    }

    fn final_reads(&mut self) -> Vec<Call> {
        all(&self.choice, 0)
    }
}

/// Every transaction reads three counters, and writes each plus 1.
///
/// *Source*: the micro-benchmark of Tiga (Geng et al., SOSP 2025).
pub(crate) struct Triples(pub(crate) Choice);

impl Workload for Triples {
    fn transaction(&mut self, random: &mut Stream) -> Call {
        let keys = self.0.draw_distinct(3, random);
        let mut steps = reads(&keys);
        steps.extend(keys.iter().map(|key| MicroOperation::Add { key: *key, amount: 1 }));
        transaction("increment-three", steps, &IncrementEach { keys }, 0)
    }

    fn read(&mut self, random: &mut Stream) -> Call {
        Call::read(reads(&some_or_all(&self.0, random)), 0)
    }

    fn final_reads(&mut self) -> Vec<Call> {
        all(&self.0, 0)
    }
}

pub(crate) fn reads(keys: &[u64]) -> Vec<MicroOperation> {
    let read = |key: &u64| MicroOperation::ReadCounter { key: *key, value: None };
    keys.iter().map(read).collect()
}

pub(crate) fn some_or_all(choice: &Choice, random: &mut Stream) -> Vec<u64> {
    match choice.size() <= ALL_UP_TO {
        true => (0..choice.size()).collect(),
        false => choice.draw_distinct(SOME, random),
    }
}

/// Reads of all counters, in one call unless there are very many.
pub(crate) fn all(choice: &Choice, start: i64) -> Vec<Call> {
    let keys: Vec<u64> = (0..choice.size()).collect();
    keys.chunks(READ_KEYS_MAX)
        .map(|keys| Call::read(reads(keys), start))
        .collect()
}
