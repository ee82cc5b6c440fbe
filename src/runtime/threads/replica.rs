//! Starts the threads of one replica, and ends them after it.

use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::coop::unconstrained;

use super::disk::DiskThreads;
use super::event_loop::{EventLoop, thread_of};
use super::gather::Gathering;
use super::spare::{HelpersTime, SpareTime};
use super::stack::evaluating;
use super::ticker::Ticker;
use super::turns::{Inlets, Replica};
use super::worker::{self, Order, Outlets, loud};
use super::{log, pool};
use crate::runtime::mail::calls::{Caller, Relay};
use crate::runtime::mail::code::Code;
use crate::runtime::mail::inbox::Inbox;
use crate::runtime::mail::transport::Transport;
use crate::runtime::time::Clocks;
use plimsoll_engine::engine::{Engine, Input, LocalReader, LogWriter, MayBeFull, Reader, Work, Worker};
use plimsoll_engine::replica::ReplicaState;
use plimsoll_protocol::LogEntry;
use plimsoll_store::Log;
use plimsoll_store::versions::Flush;

/// How long a thread that runs thunks may take to end. Every thunk within the allowed cost ends
/// sooner.
const ENDING: Duration = Duration::from_secs(3);

/// As many dry runs and query functions run at once as thunks, but no more than this.
const DRY_RUN_THREADS_MAX: usize = 8;

/// The parts with which a replica is started.
pub(crate) struct Parts<L, S, T> {
    pub(crate) event_loop: Arc<EventLoop>,
    pub(crate) engine: Engine<Caller>,
    pub(crate) log: LogWriter<L>,
    pub(crate) worker: Worker<S>,
    /// How many threads evaluate at most.
    pub(crate) evaluation_threads: usize,
    pub(crate) transport: T,
    /// `None` where all replicas run one build.
    pub(crate) relay: Option<Relay>,
    pub(crate) clocks: Clocks,
    pub(crate) code: Arc<Code>,
    /// The replica's own folder; `None` for a replica in memory.
    pub(crate) folder: Option<PathBuf>,
    pub(crate) inbox: Inbox,
    /// Whether the worker gets nothing before it is
    /// [released](crate::runtime::mail::inbox::Event::Release).
    pub(crate) is_held: bool,
}

/// Tells a replica's threads to end when it is dropped. So after a start that has failed halfway,
/// no thread keeps the data directory locked.
struct EndsThreads<F: FnMut()>(F);

impl<F: FnMut()> Drop for EndsThreads<F> {
    fn drop(&mut self) {
        self.0();
    }
}

/// Starts the replica's threads. Returns the one that ends last, or an error if the machine cannot
/// start another thread.
pub(crate) fn start<L, S, T>(parts: Parts<L, S, T>) -> std::io::Result<thread::JoinHandle<()>>
where
    L: Log<Entry = LogEntry> + Send + 'static,
    L::Error: MayBeFull,
    S: ReplicaState + 'static,
    T: Transport,
{
    let id = parts.engine.node().id();
    let ticker = {
        let _in_loop = parts.event_loop.handle().enter();
        Ticker::new()?
    };
    let (inputs_in, inputs) = unbounded_channel();
    let (writes, to_write) = mpsc::channel();
    let (work, orders) = mpsc::channel();
    let (questions, asked) = mpsc::channel();
    let (disk_threads, cold) = DiskThreads::beside(&parts.worker, id, parts.evaluation_threads > 1);
    let serving = parts.inbox.serving.clone();
    if let Some(folder) = &parts.folder {
        serving.begin(folder.clone());
        parts.inbox.panics.keep_in(folder);
    }
    let ending = EndsThreads({
        let (work, questions) = (work.clone(), questions.clone());
        let (trials, pipeline) = (Arc::clone(&parts.inbox.pool), parts.worker.pipeline());
        move || {
            serving.end();
            let _ = work.send(None);
            let _ = questions.send(None);
            trials.end();
            pipeline.end();
        }
    });
    let outlets = Outlets {
        cold,
        node: id,
        folder: parts.folder,
        engine: inputs_in.clone(),
        reader: questions.clone(),
        pool: Arc::clone(&parts.inbox.pool),
        panics: Arc::clone(&parts.inbox.panics),
    };
    let name = |part: &str| thread_of(id, part);
    let (flushes, to_flush) = mpsc::channel();
    let flush_thread = start_flusher(name("flush"), to_flush, work.clone(), inputs_in.clone())?;
    let (log, log_inputs, gate) = (parts.log, inputs_in.clone(), Arc::clone(&parts.inbox.gate));
    let log_thread = name("log").spawn(move || {
        loud(&log_inputs, "the log's thread", || {
            log::run(log, &to_write, &log_inputs, &gate)
        });
    })?;
    let worker = parts.worker;
    let pipeline = worker.pipeline();
    let mut engine = parts.engine;
    engine.watch_over(&worker);
    engine.set_secret(uuid::Uuid::new_v4().into_bytes());
    if parts.relay.is_some() {
        engine.allow_relaying();
    }
    let Inbox {
        events,
        calls,
        gate,
        reader,
        lessor,
        clock,
        pool: trials,
        panics: _,
        serving: _,
    } = parts.inbox;
    // Setting it cannot fail: an inbox has only one replica.
    if let Some(local) = LocalReader::of_all_keys(&worker) {
        let _ = reader.set(local);
    }
    let _ = lessor.set(LocalReader::beside(&worker));
    let (first_reader, read_outlets) = (Reader::beside(&worker), outlets.clone());
    let read_thread = name("reader").spawn(move || {
        loud(&read_outlets.engine, "a reader's thread", || {
            worker::read(first_reader, asked.into_iter().map_while(|asked| asked), &read_outlets);
        });
    })?;
    let mut helpers = Vec::new();
    let helpers_time = HelpersTime::default();
    for number in 1..parts.evaluation_threads {
        let (helper, inputs) = (worker.helper(), inputs_in.clone());
        let time = helpers_time.clone();
        helpers.push(evaluating(name(&format!("helper-{number}"))).spawn(move || {
            loud(&inputs, "a helper's thread", || time.run(&helper));
        })?);
    }
    let (relayed, pool_reader, pool_outlets) = (inputs_in.clone(), Reader::beside(&worker), outlets.clone());
    let spare = SpareTime::new(helpers_time, parts.clocks);
    let work_thread = evaluating(name("executor")).spawn(move || {
        loud(&inputs_in, "the executor's thread", || {
            worker::evaluate(worker, spare, &orders, &outlets);
        });
    })?;
    let seat = trials.open(parts.evaluation_threads.clamp(2, DRY_RUN_THREADS_MAX));
    pool::start(seat, pool_reader, pool_outlets, None)?;
    let replica = Replica {
        event_loop: Arc::clone(&parts.event_loop),
        ticker,
        ticks_at: None,
        gate,
        gathering: Gathering::default(),
        engine,
        effects: Vec::new(),
        clocks: parts.clocks,
        code: parts.code,
        transport: parts.transport,
        relay: parts.relay,
        inputs: relayed,
        writes,
        work,
        questions,
        trials: Arc::clone(&trials),
        flushes,
        reader,
        clock,
        held: parts.is_held.then(Vec::new),
        pipeline: Arc::clone(&pipeline),
        has_halted: false,
        closes: false,
    };
    let (tell_end, end) = mpsc::channel();
    let last = name("end").spawn(move || {
        // There is no bound if the engine has panicked.
        let evaluated = end.recv().ok();
        // No thread sends to the log any more. The folder is free for another replica when no
        // thread has a file of it open.
        drop(ending);
        // Only a thunk may never end. Anything else would keep the data directory locked.
        while !ends(&work_thread) && pipeline.turn().is_none() {}
        let works = Some(work_thread).filter(thread::JoinHandle::is_finished);
        if let (None, Some(record), Some(evaluated)) = (&works, pipeline.turn(), evaluated) {
            tracing::error!(node = %id, %record, "stopping while a transaction is still being evaluated; it will not be evaluated at the next start");
            pipeline.give_up(record, evaluated);
        }
        trials.join(ENDING);
        disk_threads.end(ENDING);
        drop(disk_threads);
        let others = helpers.into_iter().map(|thread| Some(thread).filter(ends));
        let threads = [Some(log_thread), works, Some(flush_thread), Some(read_thread)].into_iter().chain(others);
        for thread in threads.flatten() {
            // A thread that has panicked has reported that itself.
            let _ = thread.join();
        }
    })?;
    let running = async move { tell_end.send(replica.run(Inlets { events, calls, inputs }).await) };
    // A turn has a limit of its own.
    parts.event_loop.handle().spawn(unconstrained(running));
    Ok(last)
}

/// Waits some time for a thread to end, and returns whether it has. A thunk may keep the thread
/// from ending. Then the replica does not wait for it: the thread ends with the process.
fn ends(thread: &thread::JoinHandle<()>) -> bool {
    const STEP: Duration = Duration::from_millis(5);
    let mut left = ENDING;
    while !thread.is_finished() && !left.is_zero() {
        #[allow(clippy::disallowed_methods, reason = "this thread has nothing else to do")]
        thread::sleep(STEP);
        left = left.saturating_sub(STEP);
    }
    thread.is_finished()
}

/// Starts the thread that writes flushes while evaluation goes on.
///
/// Allocators keep a heap for each thread. With a new thread for each flush, every heap of the
/// process would in time grow to the size of the cache and of the largest flush.
fn start_flusher(
    thread: thread::Builder,
    flushes: mpsc::Receiver<Flush>,
    work: mpsc::Sender<Order>,
    inputs: UnboundedSender<Input<Caller>>,
) -> std::io::Result<thread::JoinHandle<()>> {
    thread.spawn(move || {
        lower_priority();
        let clocks = Clocks::start();
        loud(&inputs, "the flush thread", || {
            for flush in flushes {
                let began = clocks.now().monotonic;
                let flushed = flush.write();
                let _ = inputs.send(Input::FlushTook(clocks.now().monotonic.since(began)));
                let _ = work.send(Some(Work::EndFlush(flushed)));
            }
        });
    })
}

/// Lets the threads for which callers wait go before the calling one. It keeps a third of the share
/// of such a thread, so flushes go on where all processors are busy.
fn lower_priority() {
    // Other systems would lower the priority of the whole process.
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(5) {
        tracing::debug!(%error, "cannot lower the priority of the flush thread");
    }
}
