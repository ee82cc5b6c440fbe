//! The workloads on registers: the mix of a small social network, and read-modify-writes. Every
//! value is written only once. So a read shows the checker which transaction wrote the value.

use crate::history::MicroOperation;
use crate::random::Stream;
use crate::thunks::{RegisterStep, RegisterTransaction, transaction};
use crate::{Call, Choice, ChoiceError, READ_KEYS_MAX, Workload, stored};

/// Read-modify-writes in one transaction of [`YcsbT`].
const YCSB_T_KEYS: usize = 4;

/// How many bytes of values one final read asks for at most, so that they fit into one answer.
const FINAL_READ_BYTES: usize = 1 << 20;

/// The largest number of reads of a timeline.
const TIMELINE_READS_MAX: u64 = 10;

/// The mix of a small social network, from the benchmark of TAPIR (Zhang et al., SOSP 2015).
///
/// 5 % add a user (1 read, 3 writes), 15 % follow (2 read-modify-writes), 30 % post (3
/// read-modify-writes, 2 blind writes), and 50 % read a timeline (1 to 10 reads, uniformly). All
/// kinds of keys have one distribution.
pub(crate) struct Retwis {
    choice: Choice,
    values: Values,
}

/// Four read-modify-writes on different registers.
pub(crate) struct YcsbT {
    choice: Choice,
    values: Values,
}

/// Writes one value to both keys of a pair, without reading them. So the two registers of a pair
/// never differ.
///
/// The pairs are the keys 0 and 1, 2 and 3, and so on. A transaction writes the pair of the key
/// that is drawn.
pub(crate) struct PutTwo {
    choice: Choice,
    values: Values,
}

/// Makes values that were never written before.
struct Values {
    last: u64,
    /// The size of each; `None` for the number alone.
    bytes: Option<usize>,
}

impl Values {
    fn new(bytes: Option<usize>) -> Self {
        Self { last: 0, bytes }
    }

    fn write(&mut self, key: u64) -> RegisterStep {
        self.last += 1;
        self.write_again(key)
    }

    /// Writes the last value to another key.
    fn write_again(&self, key: u64) -> RegisterStep {
        let value = self.last;
        match self.bytes.map(|bytes| stored::encode_long_register(value, bytes)) {
            None => RegisterStep::Write { key, value },
            Some(stored) => RegisterStep::WriteLong { key, value, stored },
        }
    }

    /// A read and a write of each key.
    fn modify(&mut self, keys: &[u64]) -> Vec<RegisterStep> {
        let steps = keys
            .iter()
            .flat_map(|key| [RegisterStep::Read { key: *key }, self.write(*key)]);
        steps.collect()
    }
}

impl Retwis {
    pub(crate) fn new(choice: Choice, value_bytes: Option<usize>) -> Self {
        Self {
            choice,
            values: Values::new(value_bytes),
        }
    }
}

impl Workload for Retwis {
    fn transaction(&mut self, random: &mut Stream) -> Call {
        let percent = random.below(100);
        let (function, steps) = match percent {
            0..5 => {
                let keys = self.choice.draw_distinct(3, random);
                let read = RegisterStep::Read { key: keys[0] };
                let writes = keys.iter().map(|key| self.values.write(*key));
                ("add-user", std::iter::once(read).chain(writes).collect())
            }
            5..20 => ("follow", self.values.modify(&self.choice.draw_distinct(2, random))),
            20..50 => {
                let keys = self.choice.draw_distinct(5, random);
                let (modified, written) = keys.split_at(keys.len().min(3));
                let mut steps = self.values.modify(modified);
                steps.extend(written.iter().map(|key| self.values.write(*key)));
                ("post", steps)
            }
            _ => {
                let count = 1 + random.below(TIMELINE_READS_MAX) as usize;
                let keys = self.choice.draw_distinct(count, random);
                (
                    "timeline",
                    keys.into_iter().map(|key| RegisterStep::Read { key }).collect(),
                )
            }
        };
        transaction_of(function, steps)
    }

    fn read(&mut self, random: &mut Stream) -> Call {
        let count = 1 + random.below(TIMELINE_READS_MAX) as usize;
        read_of(&self.choice.draw_distinct(count, random))
    }

    fn final_reads(&mut self) -> Vec<Call> {
        Vec::new()
    }
}

impl YcsbT {
    pub(crate) fn new(choice: Choice, value_bytes: Option<usize>) -> Self {
        Self {
            choice,
            values: Values::new(value_bytes),
        }
    }
}

impl Workload for YcsbT {
    fn transaction(&mut self, random: &mut Stream) -> Call {
        let keys = self.choice.draw_distinct(YCSB_T_KEYS, random);
        transaction_of("read-modify-write", self.values.modify(&keys))
    }

    fn read(&mut self, random: &mut Stream) -> Call {
        read_of(&self.choice.draw_distinct(YCSB_T_KEYS, random))
    }

    fn final_reads(&mut self) -> Vec<Call> {
        Vec::new()
    }
}

impl PutTwo {
    /// Returns an error if a key has no partner.
    pub(crate) fn new(choice: Choice, value_bytes: Option<usize>) -> Result<Self, ChoiceError> {
        if !choice.size().is_multiple_of(2) {
            return Err(ChoiceError {
                what: "the number of keys",
                value: choice.size() as f64,
                accepted: "an even number: they are written in pairs",
            });
        }
        let values = Values::new(value_bytes);
        Ok(Self { choice, values })
    }

    fn pair(&self, random: &mut Stream) -> [u64; 2] {
        let first = self.choice.draw(random) & !1;
        [first, first + 1]
    }
}

impl Workload for PutTwo {
    fn transaction(&mut self, random: &mut Stream) -> Call {
        let [first, second] = self.pair(random);
        let write = self.values.write(first);
        let other = self.values.write_again(second);
        transaction_of("put-two", vec![write, other])
    }

    fn read(&mut self, random: &mut Stream) -> Call {
        read_of(&self.pair(random))
    }

    fn final_reads(&mut self) -> Vec<Call> {
        const { assert!(READ_KEYS_MAX.is_multiple_of(2), "both of a pair are read at once") };
        let keys: Vec<u64> = (0..self.choice.size()).collect();
        let pairs = FINAL_READ_BYTES / (2 * self.values.bytes.unwrap_or(1));
        keys.chunks(READ_KEYS_MAX.min(2 * pairs)).map(read_of).collect()
    }
}

/// Writes one new register after the other. A quarter of the transactions read instead.
///
/// *Source*: Jepsen's workload `causal-reverse`.
pub(crate) struct Inserts {
    values: Values,
    /// How many registers a read asks for.
    width: u64,
}

impl Inserts {
    pub(crate) fn new(width: u64) -> Self {
        Self {
            values: Values::new(None),
            width: width.min(READ_KEYS_MAX as u64),
        }
    }

    /// The newest registers, and some that will be written while a read is under way.
    fn newest(&self) -> Vec<u64> {
        let end = self.values.last + self.width.div_ceil(4);
        (end.saturating_sub(self.width)..end).collect()
    }
}

impl Workload for Inserts {
    fn transaction(&mut self, random: &mut Stream) -> Call {
        match random.chance(0.25) {
            true => transaction_of(
                "read-newest",
                self.newest()
                    .into_iter()
                    .map(|key| RegisterStep::Read { key })
                    .collect(),
            ),
            false => transaction_of("insert", vec![self.values.write(self.values.last)]),
        }
    }

    fn read(&mut self, _: &mut Stream) -> Call {
        read_of(&self.newest())
    }

    fn final_reads(&mut self) -> Vec<Call> {
        let keys: Vec<u64> = (0..self.values.last).collect();
        keys.chunks(READ_KEYS_MAX).map(read_of).collect()
    }
}

fn transaction_of(function: &'static str, steps: Vec<RegisterStep>) -> Call {
    let told = steps.iter().map(|step| match *step {
        RegisterStep::Read { key } => MicroOperation::ReadRegister { key, value: None },
        RegisterStep::Write { key, value } | RegisterStep::WriteLong { key, value, .. } => {
            MicroOperation::Write { key, value }
        }
    });
    let told = told.collect();
    transaction(function, told, &RegisterTransaction { steps }, 0)
}

fn read_of(keys: &[u64]) -> Call {
    let read = |key: &u64| MicroOperation::ReadRegister { key: *key, value: None };
    Call::read(keys.iter().map(read).collect(), 0)
}
