//! How a member that does not coordinate serves its clients, and what a coordinator does for such
//! members.
//!
//! `forwarding` decides what waits, and when to ask again.

use super::super::forwarding::Due;
use super::super::message::{Ask, Forward, Message, Promised};
use super::super::read::Snapshot;
use super::super::{Bug, Doubt, Effect, Query, Refusal, Reply};
use super::front::HeldBack;
use super::{GroupState, Process};
use plimsoll_core::id::{NodeId, RequestId};
use plimsoll_core::time::{Hlc, Monotonic, Now};
use plimsoll_core::transaction::{LOG_TARGET, Transaction};

impl GroupState {
    /// Whether this member has to pass on what its clients ask for.
    pub(super) fn is_forwarding(&self) -> bool {
        self.membership().is_member(self.config.id) && !self.membership().is_coordinator(self.config.id)
    }

    /// Passes the transaction on, so that a coordinator issues it.
    pub(super) fn forward(
        &mut self,
        process: &mut Process,
        now: Now,
        request: RequestId,
        transaction: Transaction,
    ) -> Result<(), Refusal> {
        let forwarding = &self.front.forwarding;
        forwarding.check_capacity(self.config.profile.submissions_max)?;
        tracing::trace!(target: LOG_TARGET, node = %self.config.id, id = %transaction.id, "transaction forwarded to a coordinator");
        self.front.forwarding.submit(request, transaction, now.monotonic);
        self.stay_active(process, now.monotonic);
        Ok(())
    }

    /// Asks a coordinator for the promise that a strict read needs.
    pub(super) fn ask_for_promise(
        &mut self,
        process: &mut Process,
        now: Now,
        request: RequestId,
        query: Query,
    ) -> Result<(), Refusal> {
        let forwarding = &self.front.forwarding;
        forwarding.check_capacity(self.config.profile.submissions_max)?;
        self.front.forwarding.read(request, query, now.monotonic);
        self.stay_active(process, now.monotonic);
        Ok(())
    }

    /// Issues the transactions that this node passed on before it became a coordinator. It must not
    /// refuse them: another coordinator may have issued them.
    fn issue_passed_on(&mut self, process: &mut Process, now: Now) {
        if !self.is_issuing(process) {
            return;
        }
        for transaction in self.front.forwarding.unissued() {
            if self.issue_record(process, now, None, transaction).is_err() {
                // The ceiling will be durable soon.
                return;
            }
        }
    }

    /// Answers clients after this node has left the cluster: it will not see the outcome of the
    /// transactions that it passed on.
    fn leave_passed_on(&mut self, effects: &mut Vec<Effect>) {
        let node = self.config.id;
        let requests = self.front.forwarding.take_transactions().map(|(request, _)| request);
        effects.extend(requests.map(|request| Reply::Unknown(Doubt::HasLeft { node }).to(request)));
    }

    /// When the next request to a coordinator is due.
    pub(super) fn passes_on_at(&self) -> Monotonic {
        match self.is_forwarding() && self.epochs.period.is_open() && self.epochs.is_installed() {
            true => self.front.forwarding.wake_at(),
            false => Monotonic::NEVER,
        }
    }

    /// Continues with the requests that were passed on, according to this node's part in the epoch.
    pub(super) fn pass_on(&mut self, process: &mut Process, now: Now, effects: &mut Vec<Effect>) {
        if self.front.forwarding.is_empty() {
            return;
        }
        if self.is_forwarding() {
            self.ask_coordinators(process, now.monotonic);
        } else if self.membership().is_coordinator(self.config.id) {
            self.issue_passed_on(process, now);
        } else {
            self.leave_passed_on(effects);
        }
    }

    /// Sends the requests that are due to coordinators. The nearest one is asked first.
    fn ask_coordinators(&mut self, process: &Process, now: Monotonic) {
        if now < self.passes_on_at() {
            return;
        }
        let mut coordinators = self.membership().coordinators.clone();
        let has_resigned = |node: &NodeId| self.epochs.period.watermark().furthest(*node) == Hlc::MAX;
        coordinators.retain(|node| *node != self.config.id && !has_resigned(node));
        coordinators.sort_by_key(|node| (self.one_way(process, *node), *node));
        let epoch = self.membership().epoch;
        let forwarding = &mut self.front.forwarding;
        for due in forwarding.take_due(now, self.config.profile.suspect_after / 2) {
            let (message, attempt) = match due {
                Due::Transaction(mut transaction, attempt) => {
                    if self.planted.is(Bug::ForwardedUnderNewId) && attempt > 0 {
                        transaction.id = transaction.id.attempt(attempt);
                    }
                    (Message::Forward(Forward { epoch, transaction }), attempt)
                }
                Due::Promise(request, attempt) => {
                    let run = self.run_number(process);
                    (Message::Ask(Ask { epoch, run, request }), attempt)
                }
            };
            if let Some(coordinator) = coordinators
                .iter()
                .cycle()
                .nth(attempt as usize % coordinators.len().max(1))
            {
                self.say(*coordinator, message);
            }
        }
    }

    /// Issues a record of a member's transaction. If this coordinator cannot issue one, it does not
    /// answer, and the member asks another one.
    pub(super) fn on_forward(&mut self, process: &mut Process, now: Now, forward: Forward) {
        if !self.may_issue_for_others(process) {
            self.counters.not_for_us += 1;
            return;
        }
        self.links.parking.on_needed(now.monotonic, &self.config.profile);
        // If the clock has no room at the moment, the member asks again.
        let _ = self.issue_record(process, now, None, forward.transaction);
    }

    /// Makes a promise for a member, after the member's question.
    pub(super) fn on_ask(&mut self, process: &mut Process, now: Now, from: NodeId, ask: &Ask) {
        if let Some(at) = self
            .may_issue_for_others(process)
            .then(|| process.issue(now.wall))
            .flatten()
        {
            self.links.parking.on_needed(now.monotonic, &self.config.profile);
            self.epochs.period.issue(None, at, process.mark);
            self.raise_positions(process);
            self.stay_active(process, now.monotonic);
            self.links.schedule.hurry_all();
            let Ask { epoch, run, request } = *ask;
            self.say(
                from,
                Message::Promised(Promised {
                    epoch,
                    run,
                    request,
                    at,
                }),
            );
        }
    }

    /// A quarantined node may: its stream is not in doubt, and it may be the only coordinator.
    fn may_issue_for_others(&self, process: &Process) -> bool {
        self.is_issuing(process)
            && self.check_coordinates().is_ok()
            && self.check_stays().is_ok()
            && self.check_admitted(process).is_ok()
            && self.is_member()
    }

    /// Notes that the promise has been made for which a strict read waits.
    pub(super) fn on_promised(&mut self, process: &mut Process, now: Now, promised: &Promised) {
        if promised.run != self.run_number(process) || self.check_not_in_future(process, promised.at, now.wall).is_err()
        {
            return;
        }
        if let Some(query) = self.front.forwarding.on_promised(promised.request) {
            self.want(process, promised.at, now);
            let reads = &mut self.front.reads;
            reads.wait(promised.at, promised.request, query, Snapshot::AtPromise);
        }
    }

    /// Starts over after a new epoch has begun. What was passed on may be void, and this node may
    /// coordinate now.
    pub(super) fn start_forwarding_over(&mut self, now: Monotonic) {
        self.front.forwarding.start_over(now);
        if !self.is_forwarding() {
            let reads = self.front.forwarding.take_reads();
            let held_back = &mut self.front.held_back;
            held_back.extend(reads.map(|(request, query)| HeldBack::Strict { request, query }));
        }
    }
}
