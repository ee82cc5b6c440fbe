//! The course of a step: the input, what is due, and what leaves. A host takes these parts one by
//! one for all its nodes.

use super::super::{Change, Effect, Input, Refusal, Reply};
use super::{GroupState, Node, Process, frames};
use plimsoll_core::id::RequestId;
use plimsoll_core::time::{Monotonic, Now};

impl Node {
    /// The only entrance. It takes one input, and appends to `effects` what the driver must do, in
    /// order.
    ///
    /// `raw` is what the machine's own clocks show. The node derives the cluster's time from it.
    pub fn step(&mut self, raw: Now, input: Input, effects: &mut Vec<Effect>) {
        self.state.note_step(&mut self.process, raw.monotonic);
        let now = self.state.keep_time(&mut self.process, raw);
        let now = self.state.take(&mut self.process, (raw, now), input, effects);
        self.state.proceed(&mut self.process, now, effects);
        self.state.promise_if_due(&mut self.process, now);
        self.state.end_step(&mut self.process, raw, now, effects);
    }
}

impl GroupState {
    /// Handles an input. Returns the time, which a frame may have corrected.
    pub(crate) fn take(
        &mut self,
        process: &mut Process,
        (raw, mut now): (Now, Now),
        input: Input,
        effects: &mut Vec<Effect>,
    ) -> Now {
        let mut asked = None;
        match input {
            Input::Receive { from, messages } => now = self.on_frame(process, raw, from, messages, effects),
            Input::Reachable(node) => self.on_reachable(process, now, node),
            Input::Gone(node) => self
                .epochs
                .succession
                .on_gone(&mut process.liveness, node, now.monotonic),
            Input::Wake => {}
            Input::Resign => self.front.is_resigning = true,
            Input::Persisted(mark) => self.on_persisted(process, now, mark),
            Input::Settled { settlements, reads } => self.on_settled(now, settlements, &reads, effects),
            Input::Evaluated(evaluated) => self.on_evaluated(process, now, evaluated, effects),
            Input::Flushed(bound) => self.on_flushed(bound),
            Input::RecordsServed { request, piece } => self.on_records_served(process, raw, &request, piece, effects),
            Input::ChunkTaken(taken) => self.on_chunk_taken(now, taken),
            Input::ChunkServed { to, epoch, bytes } => self.on_chunk_served(process, raw, to, epoch, bytes, effects),
            Input::Restored { bound } => self.on_restored(process, bound, effects),
            Input::Declare { thunks, build } => self.replica.on_declare(process, thunks, build),
            Input::Submit { request, transaction } => {
                asked = Some((request, self.on_submit(process, now, request, transaction)))
            }
            Input::Change { request, change } => asked = Some((request, self.on_change(process, now, request, change))),
            Input::Read { request, mode, query } => {
                asked = Some((request, self.on_read(process, now, request, mode, query, effects)))
            }
        }
        effects.extend(asked.and_then(|(request, taken)| Some(Reply::Refused(taken.err()?).to(request))));
        now
    }

    fn on_change(&mut self, process: &Process, now: Now, request: RequestId, change: Change) -> Result<(), Refusal> {
        self.check_serves(process)?;
        self.check_numbers(&change)?;
        self.check_stands_before(process, &change)?;
        let (membership, changes) = (self.epochs.period.membership(), &mut self.epochs.reconfiguration);
        changes.request(request, change, membership, now.monotonic)
    }

    /// Does what is due, up to the promise.
    pub(crate) fn proceed(&mut self, process: &mut Process, now: Now, effects: &mut Vec<Effect>) {
        if self.leads() {
            self.log.extend(process.identity.begin_run(process.mark));
            self.extend_ceiling(process, now);
        }
        self.stamp_declaration(process, now);
        self.on_time(process, now);
        self.proceed_with_transfer(process, now, effects);
        self.reconfigure(process, now, effects);
        self.succeed(process, now, effects);
        self.pass_on(process, now, effects);
        self.resign(process, effects);
    }

    /// Hands out what is to be written, evaluated, read and sent.
    pub(crate) fn end_step(&mut self, process: &mut Process, raw: Now, now: Now, effects: &mut Vec<Effect>) {
        // Versions become durable after the log. So this step's log entries are handed out before
        // the records that are to be evaluated.
        self.persist(process, effects);
        self.advance(process, now, effects);
        self.send(process, raw, effects);
        if !self.has_groups && !self.links.schedule.is_alone() {
            self.end_round(process, self.watermark(), now.monotonic);
        }
        let bounds = (self.watermark(), self.evaluated());
        let before = std::mem::replace(&mut self.epochs.bounds, bounds);
        assert!(
            bounds.0 >= before.0 && bounds.1 >= before.1,
            "I-12: watermark and evaluated bound went from {before:?} to {bounds:?}"
        );
    }

    /// Whether this is the root group, which writes the ceiling and sends the frames of the
    /// process. A cluster without groups has only that one.
    pub(super) fn leads(&self) -> bool {
        self.replica.limit.is_none()
    }

    pub(crate) fn wake_at(&self, process: &Process) -> Monotonic {
        let profile = &self.config.profile;
        let (mut retry_at, mut promise_at) = (Monotonic::NEVER, Monotonic::NEVER);
        if self.takes_snapshots() {
            retry_at = self
                .replica
                .evaluation
                .retry_at()
                .min(self.replica.transfer.wake_at(profile));
        }
        let succession_at = match self.is_settled_in(process, self.last_step) {
            true => self.epochs.succession.wake_at(),
            false => Monotonic::NEVER,
        };
        if self.links.schedule.is_alone() && self.epochs.is_promise_awaited() {
            // No frame carries this promise, so no frame wakes the node to make it.
            promise_at = self.last_step.plus(profile.active_tick);
        } else if self.next_tidying().is_some() {
            promise_at = self.last_step.plus(frames::TIDIED_EVERY + profile.active_tick);
        }
        let own_at = match self.leads() {
            true => self
                .links
                .schedule
                .wake_at(&process.pacing, self.last_step, profile)
                .min(process.time.wake_at()),
            false => Monotonic::NEVER,
        };
        own_at
            .min(succession_at)
            .min(
                self.epochs
                    .periods()
                    .map(|period| period.wake_at(profile))
                    .min()
                    .unwrap_or(Monotonic::NEVER),
            )
            .min(retry_at)
            .min(promise_at)
            .min(self.passes_on_at())
    }
}
