//! The course of a step: the input, what is due, and what leaves. A host takes these parts one by
//! one for all its nodes.

use super::super::{Effect, Input, Reply};
use super::{Node, frames};
use crate::time::{Monotonic, Now};

impl Node {
    /// The only entrance. It takes one input, and appends to `effects` what the driver must do, in
    /// order.
    ///
    /// `raw` is what the machine's own clocks show. The node derives the cluster's time from it.
    pub fn step(&mut self, raw: Now, input: Input, effects: &mut Vec<Effect>) {
        self.note_step(raw.monotonic);
        let now = self.keep_time(raw);
        let now = self.take((raw, now), input, effects);
        self.proceed(now, effects);
        self.promise_if_due(now);
        self.end_step(raw, now, effects);
    }

    /// Handles an input. Returns the time, which a frame may have corrected.
    pub(crate) fn take(&mut self, (raw, mut now): (Now, Now), input: Input, effects: &mut Vec<Effect>) -> Now {
        match input {
            Input::Receive { from, messages } => now = self.on_frame(raw, from, messages, effects),
            Input::Reachable(node) => self.on_reachable(now, node),
            Input::Gone(node) => self.succession.on_gone(node, now.monotonic),
            Input::Wake => {}
            Input::Resign => self.is_resigning = true,
            Input::Persisted(mark) => self.on_persisted(now, mark),
            Input::Settled { settlements, reads } => self.on_settled(now, settlements, &reads, effects),
            Input::Evaluated(evaluated) => self.on_evaluated(now, evaluated, effects),
            Input::ChunkTaken(taken) => self.on_chunk_taken(now, taken),
            Input::ChunkServed { to, epoch, bytes } => self.on_chunk_served(raw, to, epoch, bytes, effects),
            Input::Restored { bound } => self.on_restored(bound, effects),
            Input::Submit { request, transaction } => {
                if let Err(refusal) = self.on_submit(now, request, transaction) {
                    effects.push(Effect::Reply {
                        request,
                        reply: Reply::Refused(refusal),
                    });
                }
            }
            Input::Declare { thunks } => self.on_declare(thunks),
            Input::Change { request, change } => {
                let result = self
                    .check_serves()
                    .and_then(|()| self.check_numbers(&change))
                    .and_then(|()| self.check_stands_before(&change))
                    .and_then(|()| {
                        let membership = self.period.membership();
                        self.reconfiguration.request(request, change, membership, now.monotonic)
                    });
                if let Err(refusal) = result {
                    effects.push(Effect::Reply {
                        request,
                        reply: Reply::Refused(refusal),
                    });
                }
            }
            Input::Read { request, mode, query } => {
                if let Err(refusal) = self.on_read(now, request, mode, query, effects) {
                    effects.push(Effect::Reply {
                        request,
                        reply: Reply::Refused(refusal),
                    });
                }
            }
        }
        now
    }

    /// Does what is due, up to the promise.
    pub(crate) fn proceed(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.begin_run();
        if self.leads() {
            self.extend_ceiling(now);
        }
        self.stamp_declaration(now);
        self.on_time(now);
        self.proceed_with_transfer(now, effects);
        self.reconfigure(now, effects);
        self.succeed(now, effects);
        self.pass_on(now, effects);
        self.resign(effects);
    }

    /// Hands out what is to be written, evaluated, read and sent.
    pub(crate) fn end_step(&mut self, raw: Now, now: Now, effects: &mut Vec<Effect>) {
        // Versions become durable after the log. So this step's log entries are handed out before
        // the records that are to be evaluated.
        self.persist(effects);
        self.advance(now, effects);
        self.send(raw, effects);
        let bounds = (self.watermark(), self.evaluated());
        let before = std::mem::replace(&mut self.bounds, bounds);
        assert!(
            bounds.0 >= before.0 && bounds.1 >= before.1,
            "I-12: watermark and evaluated bound went from {before:?} to {bounds:?}"
        );
    }

    /// Whether what a process has once, such as the clock and the frames, is this node's own.
    pub(super) fn leads(&self) -> bool {
        self.limit().is_none()
    }

    /// When the next [`Input::Wake`] is due; [`Monotonic::NEVER`] if nothing is.
    pub fn wake_at(&self) -> Monotonic {
        let profile = &self.config.profile;
        let (mut retry_at, mut promise_at) = (Monotonic::NEVER, Monotonic::NEVER);
        if self.quarantine.is_none() {
            retry_at = self.evaluation.retry_at().min(self.transfer.wake_at(profile));
        }
        let succession_at = match self.is_settled_in(self.last_step) {
            true => self.succession.wake_at(),
            false => Monotonic::NEVER,
        };
        if self.pacing.is_alone() && self.is_promise_awaited() {
            // No frame carries this promise, so no frame wakes the node to make it.
            promise_at = self.last_step.plus(profile.active_tick);
        } else if self.next_tidying().is_some() {
            promise_at = self.last_step.plus(frames::TIDIED_EVERY + profile.active_tick);
        }
        let own_at = match self.leads() {
            true => self.pacing.wake_at(self.last_step, profile).min(self.time.wake_at()),
            false => Monotonic::NEVER,
        };
        own_at
            .min(succession_at)
            .min(
                self.periods()
                    .map(|period| period.wake_at(profile))
                    .min()
                    .unwrap_or(Monotonic::NEVER),
            )
            .min(retry_at)
            .min(promise_at)
            .min(self.passes_on_at())
    }
}
