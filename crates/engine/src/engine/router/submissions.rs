//! Routes a transaction from its admission to the host: it is stamped, and may need a look-up of
//! its id, a dry run or claims.

use super::Engine;
use crate::engine::admission::claims::ClaimStep;
use crate::engine::admission::retries::{LookedUp, Retries};
use crate::engine::call::Caller;
use crate::engine::callers::Waiting;
use crate::engine::context::Step;
use crate::engine::jobs::JobStep;
use crate::engine::messages::Effect;
use crate::engine::reader::dry_run_answer;
use crate::engine::reads::trials::{Asker, Ended, touched};
use plimsoll_core::id::{GroupId, RequestId};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::Transaction;
use plimsoll_protocol::host::HostInput;
use plimsoll_protocol::{self as protocol, Refusal, Reply};

impl<C: Caller> Engine<C> {
    /// Returns the input that submits a caller's transaction, unless something must come first.
    pub(super) fn on_submission(
        &mut self,
        step: &mut Step<'_, C>,
        waiting: Waiting<C>,
        mut transaction: Transaction,
        partition: Option<u64>,
    ) -> Option<protocol::Input> {
        let request = self.callers.wait(&mut self.cx, waiting);
        if let Err(refusal) = self.stamp(request, &mut transaction) {
            self.on_reply(step, request, Reply::Refused(refusal));
            return None;
        }
        if !Retries::is_needed(&self.cx, &transaction) {
            return self.enter(request, transaction, partition);
        }
        let (inquiry, now) = (self.reads.inquiries.next_round(), step.now.monotonic);
        let refused = self
            .admission
            .retries
            .begin(&self.cx, inquiry, request, transaction, now)?;
        self.on_looked_up(step, refused);
        None
    }

    /// Submits a transaction of the engine's own.
    pub(super) fn submit(&mut self, step: &mut Step<'_, C>, waiting: Waiting<C>, mut transaction: Transaction) {
        let request = self.callers.wait(&mut self.cx, waiting);
        if let Err(refusal) = self.stamp(request, &mut transaction) {
            return self.on_reply(step, request, Reply::Refused(refusal));
        }
        let input = self.enter(request, transaction, None);
        self.cx.inputs.extend(input.map(HostInput::Node));
    }

    /// Fills in the header of a transaction, apart from its placement.
    #[inline]
    fn stamp(&mut self, request: RequestId, transaction: &mut Transaction) -> Result<(), Refusal> {
        self.deploys.builds.stamp(&self.cx, transaction)?;
        self.admission.probation.stamp(&self.cx.registry, request, transaction);
        Ok(())
    }

    /// Returns the input that submits a stamped transaction, unless it needs claims first.
    #[inline]
    fn enter(
        &mut self,
        request: RequestId,
        transaction: Transaction,
        partition: Option<u64>,
    ) -> Option<protocol::Input> {
        let mut transaction = self
            .admission
            .claiming
            .enter(&self.cx, request, transaction, partition)?;
        // With groups the host chooses, each time that it issues the transaction.
        let host = &self.cx.host;
        if !host.trusted.are_all() && !host.is_divided {
            host.trusted.apply_to(&mut transaction, Some(GroupId::ROOT));
        }
        Some(protocol::Input::Submit { request, transaction })
    }

    pub(super) fn on_looked_up(&mut self, step: &mut Step<'_, C>, looked_up: LookedUp) {
        match looked_up {
            LookedUp::Submit(request, transaction) => {
                let input = self.enter(request, transaction, None);
                self.cx.inputs.extend(input.map(HostInput::Node));
            }
            LookedUp::Reply(request, reply) => self.on_reply(step, request, reply),
        }
    }

    /// Takes the next steps of jobs, look-ups and claims, which any reply of the host can make due.
    pub(super) fn tend_submissions(&mut self, step: &mut Step<'_, C>) {
        let (cx, now) = (&self.cx, step.now);
        let has_capacity = |group| self.admission.has_capacity(cx, &self.log, group, now);
        let room = self.admission.resources.disk_room();
        for next in self.jobs.tend(cx, now, room, has_capacity) {
            match next {
                JobStep::Submit(attempt, transaction) => self.submit(step, Waiting::Job(attempt), transaction),
                JobStep::Ask(work) => step.emit(Effect::Work(work)),
            }
        }
        if !self.admission.retries.is_idle() {
            for refused in self.admission.retries.poll(&mut self.cx, now.monotonic) {
                self.on_looked_up(step, refused);
            }
        }
        while let Some((request, next)) = self.admission.claiming.next(&self.cx) {
            match next {
                ClaimStep::DryRun(at, transaction) => self.begin_trial(step, Asker::Claims(request), (at, transaction)),
                ClaimStep::Submit(transaction) => {
                    let (cx, callers) = (&mut self.cx, &self.callers);
                    if let Err(refusal) = self.admission.submit_claimed(cx, callers, request, transaction) {
                        self.on_reply(step, request, Reply::Refused(refusal));
                    }
                }
            }
        }
    }

    fn begin_trial(&mut self, step: &mut Step<'_, C>, asker: Asker<C>, (at, transaction): (Hlc, Transaction)) {
        let trials = &mut self.reads.trials;
        trials.begin(&mut self.cx, asker, (at, transaction.into()), step.now, step.effects);
    }

    pub(super) fn on_trial_ended(&mut self, step: &mut Step<'_, C>, (asker, result): Ended<C>) {
        match asker {
            Asker::Caller(caller) => {
                let answer = result.map(|tried| dry_run_answer(&self.callers.answers, caller.share(), Ok(tried)));
                step.answer(caller, answer.unwrap_or_else(|refusal| refusal));
            }
            Asker::Claims(request) => {
                if let Some(reply) = self
                    .admission
                    .claiming
                    .on_dry_run(&self.cx, request, result.map(touched))
                {
                    self.on_reply(step, request, reply);
                }
            }
        }
    }
}
