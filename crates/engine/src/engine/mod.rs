//! The engine: every decision of a process that runs a node, a log, an executor and their callers,
//! without threads or clocks.
//!
//! A shell, which is the runtime or the simulator, steps four machines and carries out their
//! effects, with threads and files or with virtual time and faults. It decides nothing. In a real
//! replica one thread owns each machine:
//!
//! ```text
//!  frames, calls, time ──Input──▶ Engine ──Effect──▶ frames to peers, answers to callers
//!                                 ▲   │
//!               Input::Persisted, │   ├─Write─▶ LogWriter  what goes into one sync; pruning
//!               Input::Report     ├◀──┼─Work──▶ Worker     evaluation, snapshots of peers, flushes
//!                                 │   │           │ Done::Ask: something has changed
//!                                 │   │           ▼
//!                                 └◀──┴─Ask───▶ Reader     reads, dry runs, watches ──▶ answers
//! ```
//!
//! The [`Engine`] only routes. Each of its parts has its own fields and handlers, and sees the rest
//! of the process through a borrowed `Context`. The worker and the reader share one state behind a
//! lock. A [`LocalReader`] reads this state too, on the threads of callers in the same process.
//!
//! # The contract of a shell
//!
//! - Carry out the effects of the [`Engine`] in their order. Hand `Work` to the [`Worker`] in
//!   order, `Ask` to the [`Reader`], and `Write` to the [`LogWriter`]. Between these machines there
//!   is no order. `Try` holds questions that run thunks. A thunk that does not end would keep
//!   others from reading, so a second reader should take them.
//! - Call [`Engine::write_out`] when no more inputs are waiting, so that one sync covers the log
//!   entries of all these inputs.
//! - Hand calls that wait together to the engine as one [`Input::Calls`].
//! - Call [`Worker::run_deferred`] after the results of [`Worker::run`] were passed on.
//! - Call [`Engine::step`] with [`Input::Wake`] at or after [`Engine::wake_at`].
//! - To shut a replica down, let it resign, and then [close](Engine::close) it.
//! - Call [`Engine::end`] when the replica stops, before any caller learns of it.
//! - A frame may be lost, repeated and reordered. An answer may be dropped together with its
//!   caller.
//!
//! The contract does not cover durability: the machines themselves hold back what must wait for a
//! sync.

// What the machines share.
mod call;
mod log;
mod messages;
mod observer;
pub(crate) mod peer;
mod policy;
mod quota;
mod shape;
pub mod state;
mod status;
// The machines beside the engine.
mod reader;
mod worker;
// The engine and its parts.
mod admission;
mod callers;
mod context;
mod evaluation;
mod inspection;
mod jobs;
pub mod legacy;
mod reads;
mod repair;
pub mod restores;
mod rollout;
mod router;
#[cfg(test)]
mod tests;

pub use call::{Answer, Call, Callee, Caller, DryRunResult, Page, RESIGN_PATIENCE, Tried};
pub use log::writer::{LogWriter, MayBeFull, Synced, Write};
pub use messages::{
    Done, Dump, Effect, Input, Panic, Pressure, Prices, Question, ReaderRepair, Relayed, RepairReport, Report,
    RowCheck, Task, Work, WorkerRepair,
};
pub use observer::Observer;
pub use peer::Frame;
pub use policy::Policy;
pub use quota::budget::Budget;
pub use quota::gate::{Gate, NotLetIn, Ticket};
pub use quota::ledger::HeldBytes;
pub use quota::pool::{LongRun, Owner, Pool, RunId, Turn};
pub use quota::share::{ClientShare, Intent};
pub use reader::Reader;
pub use reader::local::{ColdRead, LocalReader};
pub use repair::opening::{Opening, enable_healing};
pub use rollout::builds::Rollout;
pub use router::Engine;
pub use shape::Shape;
pub use state::dry_run::DryRunRequest;
pub use state::pipeline::DiskJob;
pub use state::pipeline::Pipeline;
pub use state::speculation::SpeculationBug;
pub use state::trial::Trial;
pub use status::code::CodeStatus;
pub use status::distance::Distant;
pub use status::healing::HealingStatus;
pub use status::health::Health;
pub use status::latencies::Latencies;
pub use status::queues::{Queue, Queues};
pub use status::refusals::Refusals;
pub use status::replica::{GroupLoad, GroupStatus, ReplicaStatus};
pub use status::traces::Stages;
pub use worker::helper::Helper;
pub use worker::prefetch::use_disk_threads;
pub use worker::{GroupStores, Worker};
