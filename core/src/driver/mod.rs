//! The logic of a process that runs a node, a log, an executor and their callers, without threads
//! or clocks.
//!
//! The protocol core says what must happen, and a process must make it happen. This module makes
//! every decision of that process. So a real replica (`runtime`) and a simulated one (`sim`) run
//! the same program. Each of them is a shell: it carries out the effects, with threads and files or
//! with virtual time and faults, and decides nothing.
//!
//! There are four plain machines. In a real replica one thread owns each of them:
//!
//! ```text
//!  frames, calls, time ──Input──▶ Driver ──Effect──▶ frames to peers, answers to callers
//!                                 ▲   │
//!               Input::Persisted, │   ├─Write─▶ LogWriter  what goes into one sync; pruning
//!               Input::LogFull,   │   │
//!               Input::Report     ├◀──┼─Work──▶ Worker     evaluation, snapshots of peers, flushes
//!                                 │   │           │ Done::Ask: something has changed
//!                                 │   │           ▼
//!                                 └◀──┴─Ask───▶ Reader     reads, dry runs, watches ──▶ answers
//! ```
//!
//! The worker and the reader share one state behind a lock: see `shared.rs`. A [`LocalReader`]
//! reads this state too, on the threads of callers in the same process.
//!
//! **The contract of a shell.**
//! - Carry out the effects of the [`Driver`] in their order. Hand `Work` to the [`Worker`] in
//!   order, `Ask` to the [`Reader`], and `Write` to the [`LogWriter`]. Between these machines there
//!   is no order. `Try` holds questions that run thunks. A thunk that does not end would keep
//!   others from reading, so a second reader should take them.
//! - Call [`Driver::write_out`] when no more inputs are waiting. Then one sync covers the log
//!   entries of all these inputs.
//! - Hand calls that wait together to the driver as one [`Input::Calls`].
//! - Call [`Worker::follow_up`] after the results of [`Worker::step`] were passed on. It does the
//!   work that can wait.
//! - To shut a replica down, let it resign, and then [close](Driver::close) it.
//! - Call [`Driver::end`] when the replica stops, before any caller learns of it.
//! - Call [`Driver::step`] with [`Input::Wake`] at or after [`Driver::wake_at`].
//! - A frame may be lost, repeated and reordered. An answer may be dropped together with its
//!   caller.
//!
//! The contract does not cover durability: the machines themselves hold back what must wait for a
//! sync. Tests: in the files, and everything that the simulator runs.

mod budget;
mod call;
mod code;
mod distance;
mod gate;
mod health;
mod helper;
mod inquiry;
mod latencies;
mod ledger;
mod listeners;
mod local;
mod log;
mod observer;
mod pages;
mod pieces;
mod pipeline;
mod policy;
mod published;
mod queues;
mod reader;
#[cfg(test)]
mod reader_tests;
mod refusals;
mod released;
pub(crate) mod replica;
mod scrub;
mod shape;
mod share;
mod shared;
mod snapshot;
mod speculation;
mod status;
mod sync;
#[cfg(test)]
mod tests;
mod traces;
mod trial;
mod unwritten;
pub(crate) mod upkeep;
mod watchdog;
mod watches;
mod work;
mod worker;

pub use budget::Budget;
pub use call::{Answer, Call, Caller, Page, Tried};
pub use code::CodeStatus;
pub use distance::Distant;
pub use gate::{Gate, NotLetIn, Ticket};
pub use health::Health;
pub use helper::Helper;
pub use latencies::Latencies;
pub use ledger::HeldBytes;
pub use local::LocalReader;
pub use log::{LogWriter, MayBeFull, Synced, Write};
pub use observer::Observer;
pub use pipeline::Pipeline;
pub use policy::Policy;
pub use queues::{Queue, Queues};
pub use reader::Reader;
pub use refusals::Refusals;
pub use replica::{Driver, Effect, Input};
pub use shape::Shape;
pub use share::{ClientShare, Intent};
pub use speculation::SpeculationBug;
pub use status::{GroupLoad, GroupStatus, ReplicaStatus};
pub use traces::Stages;
pub use trial::Trial;
pub use work::{Done, Dump, Pressure, Prices, Question, Report, Work};
pub use worker::{GroupStores, Worker};
