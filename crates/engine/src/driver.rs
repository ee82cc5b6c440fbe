//! The logic of a process that runs a node, a log, an executor and their callers, without threads
//! or clocks.
//!
//! The protocol core says what must happen, and a process must make it happen. The machines here
//! make every decision of that process. What steps them is a shell: it carries out their effects,
//! with threads and files or with virtual time and faults, and decides nothing. The runtime and the
//! simulator are shells around the same engine as a [`Driver`], through messages that may change
//! between releases. Those of this module do not.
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
//! The worker and the reader share one state behind a lock. A [`LocalReader`]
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
//! sync.

pub use crate::compat::driver::Driver;
pub use crate::compat::messages::{Call, Done, Effect, Input, Question, Report, Work};
pub use crate::engine::{
    Answer, Budget, Caller, ClientShare, CodeStatus, Distant, Dump, Gate, GroupLoad, GroupStatus, GroupStores, Health,
    HeldBytes, Helper, Intent, Latencies, LocalReader, LogWriter, MayBeFull, NotLetIn, Observer, Page, Pipeline,
    Policy, Pressure, Prices, Queue, Queues, Reader, Refusals, ReplicaStatus, Shape, SpeculationBug, Stages, Synced,
    Ticket, Trial, Tried, Worker, Write,
};
