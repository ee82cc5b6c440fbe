//! The threads that evaluate and read. Each does one thing after the other.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};

use tokio::sync::mpsc::UnboundedSender;

use super::spare::SpareTime;
use crate::runtime::mail::calls::Caller;
use crate::runtime::mail::panics::KeptPanics;
use crate::runtime::mail::pool::SharedPool;
use crate::runtime::time::{Threads, processor_time};
use plimsoll_core::id::NodeId;
use plimsoll_engine::engine::{Done, Dump, Input, Question, Reader, Work, Worker};
use plimsoll_engine::replica::ReplicaState;

/// How many bytes of a dump go into the program's log if the replica has no folder.
const LOGGED_BYTES_MAX: usize = 16 << 10;

/// An order for the thread that evaluates; `None` when the replica stops.
pub(crate) type Order = Option<Work>;

/// A question for the thread that reads; `None` when the replica stops.
pub(crate) type Asked = Option<Question<Caller>>;

/// Has a disk thread answer a question, through these outlets.
pub(super) type AskCold = Arc<dyn Fn(Question<Caller>, Outlets) + Send + Sync>;

/// Where results go.
#[derive(Clone)]
pub(crate) struct Outlets {
    pub(crate) node: NodeId,
    /// The folder for dumps; `None` for a replica in memory.
    pub(crate) folder: Option<PathBuf>,
    pub(crate) engine: UnboundedSender<Input<Caller>>,
    pub(crate) reader: Sender<Asked>,
    pub(super) pool: Arc<SharedPool>,
    pub(super) panics: Arc<KeptPanics>,
    pub(super) cold: AskCold,
}

/// Evaluates until the replica stops or the state fails. After a failure it tells the engine why.
pub(super) fn evaluate<S: ReplicaState>(
    mut worker: Worker<S>,
    mut spare: SpareTime,
    orders: &Receiver<Order>,
    outlets: &Outlets,
) {
    let pipeline = worker.pipeline();
    let (mut done, mut taken) = (Vec::new(), processor_time(Threads::This));
    while let Ok(Some(work)) = orders.recv() {
        if let Err(error) = worker.run(work, &mut done) {
            let _ = outlets.engine.send(Input::Failed(error.to_string()));
            return;
        }
        outlets.pass_on(&mut done);
        let before = std::mem::replace(&mut taken, processor_time(Threads::This));
        if let (Some(before), Some(now)) = (before, taken) {
            pipeline.note_effort(now.saturating_sub(before));
            if let Some(is_saturated) = spare.poll(now) {
                pipeline.note_saturation(is_saturated);
            }
        }
        worker.run_deferred(&mut done);
        outlets.pass_on(&mut done);
        if outlets.engine.is_closed() {
            return;
        }
    }
}

/// Reads until the replica stops or the state fails. After a failure it tells the engine why.
pub(crate) fn read<S: ReplicaState>(
    mut reader: Reader<S, Caller>,
    asked: impl Iterator<Item = Question<Caller>>,
    outlets: &Outlets,
) {
    let mut done = Vec::new();
    for question in asked {
        if let Err(error) = reader.run(question, &mut done) {
            let _ = outlets.engine.send(Input::Failed(error.to_string()));
            return;
        }
        outlets.pass_on(&mut done);
        if outlets.engine.is_closed() {
            return;
        }
    }
}

/// Runs `part`, and tells the engine if it panics: the replica must not go on without one of its
/// threads.
pub(super) fn loud(engine: &UnboundedSender<Input<Caller>>, what: &str, part: impl FnOnce()) {
    if catch_unwind(AssertUnwindSafe(part)).is_err() {
        let _ = engine.send(Input::Failed(format!("{what} has panicked")));
    }
}

impl Outlets {
    /// Passes the results on. If a receiver is gone, it needs them no more.
    pub(super) fn pass_on(&self, done: &mut Vec<Done<Caller>>) {
        for done in done.drain(..) {
            match done {
                Done::Report(report) => drop(self.engine.send(Input::Report(report))),
                Done::Answer(caller, answer) => caller.send(answer),
                Done::Ask(question) => drop(self.reader.send(Some(question))),
                Done::Cold(question) => (self.cold)(question, self.clone()),
                Done::Dump(dump) => self.keep(&dump),
                Done::Try(question) => self.pool.ask(question),
                Done::Panicked(panic) => self.panics.add(self.node, *panic),
            }
        }
    }

    /// Writes a dump into a file of the replica's folder. Without a folder, the beginning of the
    /// dump goes into the program's log.
    fn keep(&self, dump: &Dump) {
        let (node, transactions) = (self.node, dump.transactions);
        let Some(folder) = &self.folder else {
            let first = &dump.text[..dump.text.floor_char_boundary(LOGGED_BYTES_MAX)];
            tracing::error!(%node, transactions, "results have diverged; suspect transactions: {first}");
            return;
        };
        let path = folder.join(format!("divergence-{}.txt", dump.boundary.unix_millis()));
        let file = path.display();
        match fs::write(&path, &dump.text) {
            Ok(()) => {
                tracing::error!(%node, transactions, %file, "results have diverged; the suspect transactions are in this file");
            }
            Err(error) => {
                tracing::error!(%node, transactions, %file, %error, "cannot write the list of suspect transactions");
            }
        }
    }
}
