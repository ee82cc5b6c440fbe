//! The engine: every decision of a process that runs a node, a log, an executor and their callers,
//! without threads or clocks.
//!
//! A shell, which is the runtime or the simulator, steps four machines and carries out their
//! effects under the contract at the head of [`driver`](crate::driver):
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
//! The [`Engine`] only routes. Each of its parts owns its state and its handlers, and sees the rest
//! of the process through a borrowed [`Context`](context::Context). The messages are private to the
//! workspace, so a new feature gets a variant of its own.

// What the machines share.
mod call;
mod log;
mod messages;
mod observer;
pub(crate) mod peer;
mod policy;
mod quota;
mod shape;
pub(crate) mod state;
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
mod reads;
mod repair;
mod rollout;
mod router;

pub use call::{Answer, Call, Caller, Page, Tried};
pub use log::writer::{LogWriter, MayBeFull, Synced, Write};
pub use messages::{
    Done, Dump, Effect, Input, Pressure, Prices, Question, ReaderRepair, Relayed, RepairReport, Report, Task, Work,
    WorkerRepair,
};
pub use observer::Observer;
pub use peer::Frame;
pub use policy::Policy;
pub use quota::budget::Budget;
pub use quota::gate::{Gate, NotLetIn, Ticket};
pub use quota::ledger::HeldBytes;
pub use quota::pool::{LongRun, Owner, Pool, RunId, Turn};
pub use quota::share::{ClientShare, Intent};
pub use reader::local::{ColdRead, LocalReader};
pub use reader::{Reader, RunReader};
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
pub use worker::{GroupStores, RunWorker, Worker};
