//! What clients ask of a Plimsoll database, what they saw of it, and the checkers that judge that.
//!
//! The simulator and the command line both run these workloads: the one on simulated clusters, the
//! other on real ones. This crate has no clients, clocks, nodes or faults.
//!
//! A [`Workload`] draws [`Call`]s: their steps as in the [`history`], and the thunk that carries
//! them out. [`WorkloadConfig`] describes a workload, and `docs/reference/scenarios.md` defines
//! them all. Nothing is loaded before a run. Data that was never written is an empty list, an
//! unwritten register, or a counter with the start value of its workload. [`check`] judges from the
//! history alone whether the system kept its promises. [`judged_as`] selects the checkers. Clients
//! on real clusters note what they see in a [`record`]. All draws come from one seed, by
//! [`random`].

mod call;
pub mod check;
mod choice;
mod config;
mod counters;
pub mod history;
mod lists;
pub mod open;
pub mod random;
pub mod record;
mod registers;
pub mod ring;
mod stored;
#[cfg(test)]
mod tests;
mod thunks;
#[doc(hidden)]
pub mod tpcc;
pub mod trial;
mod versions;

use std::collections::BTreeMap;

pub use call::{AnswerError, Call, Seen, Work, groups_of};
pub use choice::{Choice, ChoiceError};
pub use config::{
    Arrivals, CounterMode, Data, Distribution, FurtherWorkload, REGISTER_BYTES, WorkloadConfig, WorkloadKind,
};
use random::Stream;
pub use stored::{counter_of, counter_range, ranges_of, written_ranges};
pub use thunks::{SetCounters, registry, registry_for};
pub use versions::{ListCode, in_second_version};

/// How many keys one read asks for, where a workload reads all keys.
const READ_KEYS_MAX: usize = 10_000;

/// What the clients do. One value serves all clients of a run, and each client has its own random
/// numbers.
pub trait Workload: Send {
    /// Returns the next transaction of a client.
    fn transaction(&mut self, random: &mut Stream) -> Call;

    /// Returns the next read outside transactions of a client.
    fn read(&mut self, random: &mut Stream) -> Call;

    /// Returns the reads that are made when the load has ended. Each is one strict read.
    fn final_reads(&mut self) -> Vec<Call>;
}

/// Makes the workload of this description. Each of its calls is one request.
///
/// # Panics
///
/// The transactions of the workload are staged: those of [`ring`], and some of `mixed`.
///
/// # Errors
///
/// A parameter of the distribution is outside its range, there are too few keys, or there are too
/// many lists.
pub fn build(config: &WorkloadConfig) -> Result<Box<dyn Workload>, ChoiceError> {
    let choice = choice(config)?;
    Ok(match config.kind {
        WorkloadKind::Transfer => Box::new(counters::Transfers::new(choice, config.initial_balance as i64)?),
        WorkloadKind::Counter => Box::new(counters::Increments::new(choice, config.counter)),
        WorkloadKind::Retwis => Box::new(registers::Retwis::new(choice, config.value_bytes)),
        WorkloadKind::YcsbT => Box::new(registers::YcsbT::new(choice, config.value_bytes)),
        WorkloadKind::Put2 => Box::new(registers::PutTwo::new(choice, config.value_bytes)?),
        WorkloadKind::ListAppend => Box::new(lists::ListAppend::new(choice, config.operations_max)?),
        WorkloadKind::Micro3 => Box::new(counters::Triples(choice)),
        WorkloadKind::CausalReverse => Box::new(registers::Inserts::new(config.keys)),
        WorkloadKind::Sequence | WorkloadKind::Queue | WorkloadKind::Indexed => {
            Box::new(open::OpenWorkload::new(config.kind, choice))
        }
        WorkloadKind::Cycle | WorkloadKind::Mixed => {
            panic!(
                "the transactions of {:?} are staged: no single request carries one out",
                config.kind
            )
        }
    })
}

/// Makes the choice among the keys of a workload.
///
/// # Errors
///
/// A parameter of the distribution is outside its range.
pub fn choice(config: &WorkloadConfig) -> Result<Choice, ChoiceError> {
    match config.distribution {
        Distribution::Uniform => Ok(Choice::uniform(config.keys)),
        Distribution::Zipf { theta } => Choice::zipf(config.keys, theta),
        Distribution::Hot { keys } => Choice::hot(config.keys, keys),
        Distribution::Hotspot { data, operations } => Choice::hotspot(config.keys, data, operations),
    }
}

/// The kind of workload as which its history is judged.
pub fn judged_as(config: &WorkloadConfig) -> check::Workload {
    match config.kind {
        WorkloadKind::Transfer => check::Workload::Transfer {
            accounts: (0..config.keys)
                .map(|account| (account, config.initial_balance as i64))
                .collect(),
        },
        WorkloadKind::Counter
        | WorkloadKind::Micro3
        | WorkloadKind::Sequence
        | WorkloadKind::Queue
        | WorkloadKind::Indexed
        | WorkloadKind::Mixed => check::Workload::Counters {
            initial: BTreeMap::new(),
        },
        WorkloadKind::Retwis | WorkloadKind::YcsbT | WorkloadKind::Put2 => check::Workload::Registers,
        WorkloadKind::CausalReverse => check::Workload::Inserts,
        WorkloadKind::ListAppend => check::Workload::ListAppend,
        WorkloadKind::Cycle => check::Workload::Ring { places: config.keys },
    }
}
