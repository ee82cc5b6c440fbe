//! One replica: the thread that steps its driver, and the threads that carry out the effects.
//!
//! Inputs come through two kinds of channels. Those from outside (frames, calls) are bounded, so
//! that a sender notices when it sends too much. The one from the replica's own threads is
//! unbounded, because these must never wait for this thread. The thread takes in all inputs that
//! are there, and only then hands the resulting writes to the log.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::task::Poll;
use std::thread;
use std::time::Duration;

use tokio::sync::mpsc::{Receiver, UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::log;
use super::worker::{self, Asked, Order, Outlets};
use crate::driver::{
    Call, Driver, Effect, Input, LocalReader, LogWriter, MayBeFull, Pipeline, Reader, Work, Worker, Write,
};
use crate::protocol::LogEntry;
use crate::replica::ReplicaState;
use crate::runtime::mail::calls::Caller;
use crate::runtime::mail::code::Code;
use crate::runtime::mail::inbox::{Event, Inbox};
use crate::runtime::mail::transport::Transport;
use crate::runtime::time::{Clocks, ClusterClock, Waiter};
use crate::store::Log;
use crate::store::versions::Flush;
use crate::time::{Hlc, Monotonic};

/// How long a thread that runs thunks may take to end. Every thunk within the allowed cost ends
/// sooner.
const ENDING: Duration = Duration::from_secs(3);

/// A worker that stays at one record for this long is not asked for the last flush.
const STUCK: Duration = Duration::from_secs(1);

/// The stack of a thread that runs thunks, in bytes. The machine provides only what is used of it.
///
/// It must be enough for [`CALLS_NESTED_MAX`](crate::limits::CALLS_NESTED_MAX) thunks within each
/// other, each with a large frame. The innermost one holds a value with the [deepest allowed
/// nesting](crate::limits::VALUE_NESTING_MAX). All this must fit in a debug build, whose frames are
/// the largest. `tests/values/stack.rs` tries it with frames of a quarter of a mebibyte. Embedded
/// databases evaluate them twice in debug builds.
pub(crate) const EVALUATION_STACK_BYTES: usize = 64 << 20;

/// How many inputs are taken in before the log gets the resulting writes.
const INPUTS_AT_ONCE: usize = 256;

/// The parts with which a replica is started.
pub(crate) struct Parts<L, S, T> {
    pub(crate) driver: Driver<Caller>,
    pub(crate) log: LogWriter<L>,
    pub(crate) worker: Worker<S>,
    /// How many threads evaluate at most.
    pub(crate) evaluation_threads: usize,
    pub(crate) transport: T,
    pub(crate) clocks: Clocks,
    pub(crate) code: Arc<Code>,
    /// The replica's own folder; `None` for a replica in memory.
    pub(crate) folder: Option<PathBuf>,
    pub(crate) inbox: Inbox,
    /// Whether the worker gets nothing before [`Event::Release`].
    pub(crate) is_held: bool,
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
    let id = parts.driver.node().id();
    let (inputs_in, inputs) = unbounded_channel();
    let (writes, to_write) = mpsc::channel();
    let (work, orders) = mpsc::channel();
    let (questions, asked) = mpsc::channel();
    let (trials, tried) = mpsc::channel();
    let outlets = Outlets {
        node: id,
        folder: parts.folder,
        driver: inputs_in.clone(),
        reader: questions.clone(),
    };
    let name = |part: &str| format!("plimsoll-{id}-{part}");
    let (flushes, to_flush) = mpsc::channel();
    let flush_thread = start_flusher(name("flush"), to_flush, work.clone(), inputs_in.clone())?;
    let (log, log_inputs, gate) = (parts.log, inputs_in.clone(), Arc::clone(&parts.inbox.gate));
    let log_thread = thread::Builder::new().name(name("log")).spawn(move || {
        loud(&log_inputs, "the log's thread", || {
            log::run(log, &to_write, &log_inputs, &gate)
        });
    })?;
    let worker = parts.worker;
    let pipeline = worker.pipeline();
    let mut driver = parts.driver;
    driver.watch_over(&worker);
    let Inbox {
        events,
        calls,
        reader,
        clock,
        ..
    } = parts.inbox;
    // Setting it cannot fail: an inbox has only one replica.
    let _ = reader.set(LocalReader::beside(&worker));
    let read_thread = start_reader(name("reader"), Reader::beside(&worker), asked, outlets.clone())?;
    let try_thread = start_reader(name("dry-run"), Reader::beside(&worker), tried, outlets.clone())?;
    let mut helpers = Vec::new();
    for number in 1..parts.evaluation_threads {
        let (helper, inputs) = (worker.helper(), inputs_in.clone());
        helpers.push(evaluating(name(&format!("helper-{number}"))).spawn(move || {
            loud(&inputs, "a helper's thread", || helper.run());
        })?);
    }
    let work_thread = evaluating(name("executor")).spawn(move || {
        loud(&inputs_in, "the executor's thread", || {
            worker::evaluate(worker, &orders, &outlets);
        });
    })?;
    let replica = Replica {
        driver,
        effects: Vec::new(),
        clocks: parts.clocks,
        code: parts.code,
        transport: parts.transport,
        writes,
        work,
        questions,
        trials,
        flushes,
        clock,
        held: parts.is_held.then(Vec::new),
        pipeline: Arc::clone(&pipeline),
        has_halted: false,
        closes: false,
    };
    thread::Builder::new().name(name("protocol")).spawn(move || {
        let (work, questions, trials) = (replica.work.clone(), replica.questions.clone(), replica.trials.clone());
        let evaluated = replica.run(Inlets { events, calls, inputs });
        // No thread sends to the log any more. The folder is free for another replica when no
        // thread has a file of it open.
        let _ = work.send(None);
        let _ = questions.send(None);
        let _ = trials.send(None);
        pipeline.end();
        let works = Some(work_thread).filter(ends);
        if let (None, Some(record)) = (&works, pipeline.turn()) {
            tracing::error!(node = %id, %record, "stopping while a transaction is still being evaluated; it will not be evaluated at the next start");
            pipeline.give_up(record, evaluated);
        }
        let others = [read_thread, try_thread].into_iter().chain(helpers);
        let others = others.map(|thread| Some(thread).filter(ends));
        let threads = [Some(log_thread), works, Some(flush_thread)].into_iter().chain(others);
        for thread in threads.flatten() {
            // A thread that has panicked has reported that itself.
            let _ = thread.join();
        }
    })
}

/// Starts a thread that answers questions.
fn start_reader<S: ReplicaState + 'static>(
    name: String,
    reader: Reader<S, Caller>,
    asked: mpsc::Receiver<Asked>,
    outlets: Outlets,
) -> std::io::Result<thread::JoinHandle<()>> {
    let inputs = outlets.driver.clone();
    evaluating(name).spawn(move || {
        loud(&inputs, "a reader's thread", || worker::read(reader, &asked, &outlets));
    })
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

/// A thread with a stack for running thunks, also in dry runs.
fn evaluating(name: String) -> thread::Builder {
    thread::Builder::new().name(name).stack_size(EVALUATION_STACK_BYTES)
}

/// Runs `part`, and tells the driver if it panics: the replica must not go on without one of its
/// threads.
fn loud(driver: &UnboundedSender<Input<Caller>>, what: &str, part: impl FnOnce()) {
    if catch_unwind(AssertUnwindSafe(part)).is_err() {
        let _ = driver.send(Input::Failed(format!("{what} has panicked")));
    }
}

/// Where inputs come from.
struct Inlets {
    events: Receiver<Event>,
    calls: Receiver<(Caller, Call)>,
    /// Inputs from the replica's own threads.
    inputs: UnboundedReceiver<Input<Caller>>,
}

struct Replica<T> {
    driver: Driver<Caller>,
    effects: Vec<Effect<Caller>>,
    clocks: Clocks,
    code: Arc<Code>,
    transport: T,
    writes: mpsc::Sender<Write>,
    work: mpsc::Sender<Order>,
    questions: mpsc::Sender<Asked>,
    trials: mpsc::Sender<Asked>,
    flushes: mpsc::Sender<Flush>,
    clock: Arc<ClusterClock>,
    /// The work that waits while the worker is held.
    held: Option<Vec<Work>>,
    pipeline: Arc<Pipeline>,
    has_halted: bool,
    /// Whether it flushes before it stops.
    closes: bool,
}

/// What has woken a waiting replica.
enum First {
    Input(Input<Caller>),
    Event(Event),
    /// All senders are gone.
    Nobody,
}

impl<T: Transport> Replica<T> {
    /// Runs until the replica stops. Returns how far it has evaluated.
    fn run(mut self, mut inlets: Inlets) -> Hlc {
        let id = self.driver.node().id();
        let waiter = Waiter::of_this_thread();
        self.on_event(Event::Load);
        while !self.has_halted {
            let wake_at = self.driver.wake_at();
            let deadline = (wake_at != Monotonic::NEVER).then(|| self.clocks.moment(wake_at));
            let first = waiter.wait(deadline, |context| {
                // Results of the replica's own threads come first.
                if let Poll::Ready(Some(input)) = inlets.inputs.poll_recv(context) {
                    return Poll::Ready(First::Input(input));
                }
                if let Poll::Ready(event) = inlets.events.poll_recv(context) {
                    return Poll::Ready(event.map_or(First::Nobody, First::Event));
                }
                match inlets.calls.poll_recv(context) {
                    Poll::Ready(Some((caller, call))) => Poll::Ready(First::Input(Input::Call(caller, call))),
                    // The inbox may still bring the order to stop.
                    Poll::Ready(None) | Poll::Pending => Poll::Pending,
                }
            });
            match first {
                Some(First::Input(input)) => self.step(input),
                Some(First::Event(event)) => self.on_event(event),
                Some(First::Nobody) => self.has_halted = true,
                None => self.step(Input::Wake),
            }
            self.take_in(&mut inlets);
            if self.driver.is_in_step() && !self.has_halted {
                self.step(Input::Wake);
            }
            self.driver.write_out(&mut self.effects);
            self.carry_out();
        }
        if self.closes && self.held.is_none() {
            self.close(&mut inlets.inputs, &waiter);
        }
        // Callers learn of the end when the inlets close, which is after this.
        self.driver.end();
        tracing::info!(node = %id, "replica stopped");
        self.driver.node().evaluated()
    }

    /// Carries out the last flushes. It gives up if a thunk keeps the worker from beginning them.
    fn close(&mut self, inputs: &mut UnboundedReceiver<Input<Caller>>, waiter: &Waiter) {
        self.driver.close(&mut self.effects);
        loop {
            self.carry_out();
            let (turn, deadline) = (
                self.pipeline.turn(),
                self.clocks.moment(self.clocks.now().monotonic.plus(STUCK)),
            );
            let goes_on = match waiter.wait(Some(deadline), |context| inputs.poll_recv(context)) {
                Some(input) => input.is_some_and(|input| self.driver.step_closing(input, &mut self.effects)),
                None => turn.is_none() || turn != self.pipeline.turn(),
            };
            if !goes_on {
                return;
            }
        }
    }

    /// Takes in the inputs that are there already.
    fn take_in(&mut self, inlets: &mut Inlets) {
        for _ in 0..INPUTS_AT_ONCE {
            if self.has_halted {
                break;
            }
            if let Ok(input) = inlets.inputs.try_recv() {
                self.step(input);
            } else if let Ok(event) = inlets.events.try_recv() {
                self.on_event(event);
            } else if let Ok((caller, call)) = inlets.calls.try_recv() {
                self.step(Input::Call(caller, call));
            } else {
                break;
            }
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Frame { from, messages, held } => {
                drop(held);
                self.step(Input::Frame { from, messages })
            }
            Event::Reachable(node) => self.step(Input::Reachable(node)),
            Event::Gone(node) => self.step(Input::Gone(node)),
            Event::Resign(caller) => self.step(Input::Call(caller, Call::Resign)),
            Event::Load => self.step(Input::Load(self.code.current())),
            Event::PeerCode(node, hashes) => self.step(Input::PeerCode(node, hashes)),
            Event::Release => {
                self.effects
                    .extend(self.held.take().into_iter().flatten().map(Effect::Work));
                self.carry_out();
            }
            Event::Close => (self.has_halted, self.closes) = (true, true),
            Event::Stop => self.has_halted = true,
        }
    }

    fn step(&mut self, input: Input<Caller>) {
        let now = self.clocks.now();
        self.driver.step(now, input, &mut self.effects);
        self.clock.set(self.clocks, now.monotonic, self.driver.node().time(now));
        self.carry_out();
    }

    /// Carries out the effects. If the receiving thread is gone, it has reported that itself, and
    /// the replica stops soon.
    fn carry_out(&mut self) {
        for effect in self.effects.drain(..) {
            match effect {
                Effect::Send { to, messages } => self.transport.send(to, messages),
                Effect::Answer(caller, answer) => caller.send(answer),
                Effect::Write(write) => drop(self.writes.send(write)),
                Effect::Work(work) => match &mut self.held {
                    Some(held) => held.push(work),
                    None => drop(self.work.send(Some(work))),
                },
                Effect::Ask(question) => drop(self.questions.send(Some(question))),
                Effect::Try(question) => drop(self.trials.send(Some(question))),
                Effect::Flush(flush) => drop(self.flushes.send(flush)),
                Effect::Halt(why) => {
                    tracing::error!(node = %self.driver.node().id(), why, "stopping the replica because a component failed");
                    self.has_halted = true;
                }
            }
        }
    }
}

/// Starts the thread that writes flushes while evaluation goes on.
///
/// Allocators keep a heap for each thread. With a new thread for each flush, every heap of the
/// process would in time grow to the size of the cache and of the largest flush.
fn start_flusher(
    name: String,
    flushes: mpsc::Receiver<Flush>,
    work: mpsc::Sender<Order>,
    inputs: UnboundedSender<Input<Caller>>,
) -> std::io::Result<thread::JoinHandle<()>> {
    thread::Builder::new().name(name).spawn(move || {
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
