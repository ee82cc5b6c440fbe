//! The task that steps a replica's engine, one turn of the event loop after the other.
//!
//! Inputs come through two kinds of channels. Those from outside (frames, calls) are bounded, so
//! that a sender notices when it sends too much. The one from the replica's own threads is
//! unbounded, because these must never wait for the loop. A turn takes in all inputs that are
//! there, and only then hands the resulting writes to the log.

use std::future::poll_fn;
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::mpsc::{Receiver, UnboundedReceiver, UnboundedSender};
use tokio::time::timeout;

use super::event_loop::EventLoop;
use super::gather::Gathering;
use super::ticker::Ticker;
use super::worker::{Asked, Order};
use crate::runtime::mail::calls::{Caller, ReaderHere, Relay, turn_away};
use crate::runtime::mail::code::Code;
use crate::runtime::mail::inbox::Event;
use crate::runtime::mail::pool::SharedPool;
use crate::runtime::mail::transport::Transport;
use crate::runtime::time::{Clocks, ClusterClock, idle_time};
use plimsoll_core::time::{Hlc, Monotonic};
use plimsoll_engine::engine::{Call, Effect, Engine, Gate, Input, Pipeline, Question, Work, Write};
use plimsoll_store::versions::Flush;

/// A worker that stays at one record for this long is not asked for the last flush.
const STUCK: Duration = Duration::from_secs(1);

/// How many inputs, and how many calls, a turn takes in at most.
const INPUTS_AT_ONCE: usize = 256;

/// For how many effects a turn leaves room. After a stall one step can have megabytes of them.
const EFFECTS_ROOM_MAX: usize = 1_024;

/// Where inputs come from.
pub(super) struct Inlets {
    pub(super) events: Receiver<Event>,
    pub(super) calls: Receiver<(Caller, Call)>,
    /// Inputs from the replica's own threads.
    pub(super) inputs: UnboundedReceiver<Input<Caller>>,
}

pub(super) struct Replica<T> {
    #[expect(dead_code, reason = "the loop runs as long as its replica does")]
    pub(super) event_loop: Arc<EventLoop>,
    pub(super) ticker: Ticker,
    /// The time for which the ticker is set.
    pub(super) ticks_at: Option<Monotonic>,
    pub(super) engine: Engine<Caller>,
    pub(super) effects: Vec<Effect<Caller>>,
    pub(super) clocks: Clocks,
    pub(super) code: Arc<Code>,
    pub(super) transport: T,
    pub(super) relay: Option<Relay>,
    /// Where relayed calls come back.
    pub(super) inputs: UnboundedSender<Input<Caller>>,
    pub(super) writes: mpsc::Sender<Write>,
    pub(super) work: mpsc::Sender<Order>,
    pub(super) questions: mpsc::Sender<Asked>,
    pub(super) trials: Arc<SharedPool>,
    pub(super) reader: ReaderHere,
    pub(super) flushes: mpsc::Sender<Flush>,
    pub(super) pipeline: Arc<Pipeline>,
    pub(super) gate: Arc<Gate>,
    pub(super) gathering: Gathering,
    pub(super) clock: Arc<ClusterClock>,
    /// The work that waits while the worker is held.
    pub(super) held: Option<Vec<Work>>,
    pub(super) has_halted: bool,
    /// Whether it flushes before it stops.
    pub(super) closes: bool,
}

impl<T: Transport> Replica<T> {
    /// Runs until the replica stops. Returns how far it has evaluated.
    pub(super) async fn run(mut self, mut inlets: Inlets) -> Hlc {
        self.on_event(Event::Load);
        poll_fn(|context| self.turn(&mut inlets, context)).await;
        if self.closes && self.held.is_none() {
            self.close(&mut inlets.inputs).await;
        }
        // Callers learn of the end when the inlets close, which is after this.
        self.engine.end();
        turn_away(inlets.calls).await;
        tracing::info!(node = %self.engine.node().id(), "replica stopped");
        self.engine.node().evaluated()
    }

    /// Is ready once the replica has halted.
    fn turn(&mut self, inlets: &mut Inlets, context: &mut Context<'_>) -> Poll<()> {
        if self.ticker.has_rung(context) {
            self.ticks_at = None;
        }
        let has_more_inputs = (0..INPUTS_AT_ONCE).all(|_| self.take_input(inlets, context));
        let gathers_until = self.gathering.until(self.clocks.now().monotonic);
        // While calls gather, a new one does not wake the loop.
        let has_more_calls = gathers_until.is_none() && self.take_calls(&mut inlets.calls, context);
        let is_due = self.engine.is_in_step() || self.engine.wake_at() <= self.clocks.now().monotonic;
        if is_due && !self.has_halted {
            self.step(Input::Wake);
        }
        self.engine.write_out(&mut self.effects);
        self.carry_out();
        self.effects.shrink_to(EFFECTS_ROOM_MAX);

        if self.has_halted {
            return Poll::Ready(());
        }
        let wake_at = self.engine.wake_at().min(gathers_until.unwrap_or(Monotonic::NEVER));
        if has_more_inputs || has_more_calls {
            // The network has its turn first.
            context.waker().wake_by_ref();
        } else if self.ticks_at.replace(wake_at) != Some(wake_at) {
            let left = wake_at.since(self.clocks.now().monotonic);
            self.ticker.set((wake_at != Monotonic::NEVER).then_some(left));
        }
        Poll::Pending
    }

    /// Returns whether there was an input. Results of the replica's own threads come first.
    fn take_input(&mut self, inlets: &mut Inlets, context: &mut Context<'_>) -> bool {
        if self.has_halted {
            return false;
        }
        if let Poll::Ready(Some(input)) = inlets.inputs.poll_recv(context) {
            self.step(input);
        } else if let Poll::Ready(event) = inlets.events.poll_recv(context) {
            self.on_event(event.unwrap_or(Event::Stop));
        } else {
            return false;
        }
        true
    }

    /// Takes in the calls that wait, as one input. Returns whether more may wait.
    fn take_calls(&mut self, inlet: &mut Receiver<(Caller, Call)>, context: &mut Context<'_>) -> bool {
        let mut calls = Vec::with_capacity(inlet.len().min(INPUTS_AT_ONCE));
        while !self.has_halted && calls.len() < INPUTS_AT_ONCE {
            let room = INPUTS_AT_ONCE - calls.len();
            if let Poll::Pending | Poll::Ready(0) = inlet.poll_recv_many(context, &mut calls, room) {
                break;
            }
        }
        let is_full = calls.len() == INPUTS_AT_ONCE;
        if !calls.is_empty() {
            self.step(Input::Calls(calls));
            if !is_full {
                let (now, waiting) = (self.clocks.now().monotonic, self.gate.transactions().length);
                self.gathering.on_taken(now, waiting, idle_time);
            }
        }
        is_full
    }

    /// Carries out the last flushes. It gives up if a thunk keeps the worker from beginning them.
    async fn close(&mut self, inputs: &mut UnboundedReceiver<Input<Caller>>) {
        self.engine.close(&mut self.effects);
        loop {
            self.carry_out();

            let turn = self.pipeline.turn();
            let goes_on = match timeout(STUCK, inputs.recv()).await {
                Ok(input) => input.is_some_and(|input| self.engine.step_closing(input, &mut self.effects)),
                Err(_) => turn.is_none() || turn != self.pipeline.turn(),
            };
            if !goes_on {
                return;
            }
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Frame { from, messages, held } => {
                drop(held);
                self.step(Input::Frame {
                    from,
                    frame: messages.into(),
                })
            }
            Event::Reachable(node) => self.step(Input::Reachable(node)),
            Event::Gone(node) => self.step(Input::Gone(node)),
            Event::Resign(caller) => self.step(Input::Call(caller, Call::Resign)),
            Event::Load => self.step(Input::Load(self.code.current())),
            Event::RowsChecked(check) => self.step(Input::RowsChecked(check)),
            Event::PeerCode(node, hashes) => self.step(Input::PeerCode(node, hashes)),
            Event::Acquaintances(asker) => {
                // The asker may have given up.
                let _ = asker.send(self.engine.node().acquaintances().collect());
            }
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
        self.engine.step(&mut (), now, input, &mut self.effects);
        self.clock.set(self.clocks, now.monotonic, self.engine.node().time(now));
        self.carry_out();
    }

    /// Carries out the effects. If the receiving thread is gone, it has reported that itself, and
    /// the replica stops soon.
    fn carry_out(&mut self) {
        for effect in self.effects.drain(..) {
            match effect {
                Effect::Send { to, frame } => self.transport.send(to, frame.into()),
                Effect::Relay(to, caller, call) => {
                    let relay = self
                        .relay
                        .as_ref()
                        .expect("only an engine with a relay is allowed to use it");
                    relay(to, caller, *call, self.inputs.clone())
                }
                Effect::Answer(caller, answer) => caller.send(answer),
                Effect::Write(write) => drop(self.writes.send(write)),
                Effect::Work(work) => match &mut self.held {
                    Some(held) => held.push(work),
                    None => drop(self.work.send(Some(work))),
                },
                // Waking the reader would take longer than most reads.
                Effect::Ask(Question::Read { at, query, caller }) => {
                    let reader = self.reader.get();
                    match reader.and_then(|reader| reader.answer_at_once(at, &query, &caller)) {
                        Some(answer) => caller.send(answer),
                        None => drop(self.questions.send(Some(Question::Read { at, query, caller }))),
                    }
                }
                Effect::Ask(question) => drop(self.questions.send(Some(question))),
                Effect::Try(question) => self.trials.ask(question),
                Effect::Flush(flush) => drop(self.flushes.send(flush)),
                Effect::Remapped(layout) => self.code.on_groups(&layout),
                Effect::Halt(why) => {
                    tracing::error!(node = %self.engine.node().id(), why, "stopping the replica because a component failed");
                    self.has_halted = true;
                }
            }
        }
    }
}
