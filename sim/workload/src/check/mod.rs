//! Judges from outside: compares what clients and replicas saw with what was promised.
//!
//! Nothing here knows the protocol. A checker gets a [`History`] of operations, or plain samples of
//! replica state, and returns a [`Verdict`]. Every checker is *sound*: it fails only where no
//! explanation is left, and returns "unknown" where it cannot decide. Planted faults that each one
//! must catch are in `tests`. See `docs/internals/verification.md#checkers`.
//!
//! | checker | input | finds |
//! |---|---|---|
//! | [`well_formed`] | history | errors of the recorder, which would make every other verdict worthless |
//! | [`list_append`] | history | anomalies up to strict serializability, from the orders that lists show |
//! | [`registers`] | history | the same, from the orders that can be inferred for registers |
//! | [`strict_serializability`] | history | both at once, with cycles through lists and registers |
//! | [`witness`] | history | reads that the claimed timestamps do not explain, and claims against real time |
//! | [`replica_agreement`] | [`ReplicaTrace`]s | replicas that evaluated differently |
//! | [`monotone_watermarks`] | [`WatermarkSample`]s | watermarks and evaluated bounds that go back |
//! | [`transfer_total`], [`counter_sums`] | history, [`FinalCounters`] | money created or lost, additions lost or repeated |
//! | [`one_ring`] | history, [`FinalCounters`] | staged transactions that were evaluated on other data than they had read |
//! | [`causal_reverse`] | history | a write that is seen without one that was answered before it began |
//! | [`liveness`] | history | operations without an answer |
//!
//! [`Checks`] runs those that fit a workload.
//!
//! [`History`]: crate::history::History

mod causal;
mod checks;
mod cycle;
mod graph;
mod invariants;
mod lists;
mod operation;
mod registers;
mod replicas;
mod serializability;
mod subset;
#[cfg(test)]
mod tests;
mod verdict;
mod watermarks;
mod witness;

pub use causal::causal_reverse;
pub use checks::{Checks, Observed, Workload};
pub use invariants::{FinalCounters, counter_sums, liveness, one_ring, transfer_total, well_formed};
pub use replicas::{EvaluatedTransaction, FinalEntry, ReplicaTrace, replica_agreement};
pub use serializability::{list_append, registers, strict_serializability};
pub use verdict::{CycleStep, EdgeKind, OperationEvidence, Verdict, Violation};
pub use watermarks::{WatermarkSample, monotone_watermarks};
pub use witness::{witness, witness_from};
