//! Transactions at a front: one timestamp, a record in every participant, and the answer.
//!
//! No group is asked whether it agrees. If a decree cuts a record off in one group, the transaction
//! is void in all, and the front issues it again at a new timestamp.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::Step;
use super::held_window::HeldWindow;
use crate::node::HeldBack;
use crate::submission::{Routed, Submission};
use crate::{Doubt, Effect, Refusal, Reply};
use plimsoll_core::groups::{Forget, GroupBug, Layout, Route};
use plimsoll_core::id::{GroupId, NodeId, RequestId};
use plimsoll_core::thunk::Resolve;
use plimsoll_core::time::{Hlc, Monotonic, Timestamp};
use plimsoll_core::transaction::{LOG_TARGET, Record, Settlement, Transaction};

/// How often a front has old contributions deleted, if it issues few transactions over groups.
const FORGET_EVERY: Duration = Duration::from_secs(1);

/// What a front notes of the groups for its transactions, which wait in the root group.
#[derive(Clone, Debug, Default)]
pub(super) struct Issuing {
    /// How far each group had evaluated at the last poll.
    evaluated: BTreeMap<GroupId, Hlc>,
    /// For each group, the contributions that this front's transactions have left there.
    garbage: BTreeMap<GroupId, Garbage>,
    held_window: HeldWindow,
    /// The prices of the costly transactions that were answered since the driver last asked.
    pub(super) prices: Vec<(Timestamp, u64)>,
}

/// The contributions that a group keeps until a [`Forget`] deletes them (I-29).
#[derive(Clone, Copy, Debug, Default)]
struct Garbage {
    /// The last record that left one.
    last: Hlc,
    /// How many such records there were since the last [`Forget`].
    count: usize,
    /// The bound and the timestamp of that [`Forget`].
    forgotten_upto: Hlc,
    forget_issued_at: Hlc,
    /// When the next one is due.
    due_at: Monotonic,
}

/// Whether a transaction that no participant refuses can have its timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Readiness {
    Now,
    /// Something that passes by itself is in the way, such as an epoch change.
    Later,
}

impl Step<'_> {
    pub(super) fn on_submit(&mut self, request: RequestId, mut transaction: Transaction) -> Result<(), Refusal> {
        self.root.check_takes(self.now.monotonic)?;

        let layout = &self.host.layout;
        let is_placed = layout.mark(&mut transaction);
        let names_late_keys = layout.mark_rules(&mut transaction);
        // Admission has checked the size of the record as the client sent it.
        if (is_placed || names_late_keys) && !Layout::fits(&transaction) {
            let reason = "its record leaves no room to name its groups; split the transaction".to_owned();
            let node = self.root.id();
            return Err(Refusal::NotAdmitted { node, reason });
        }
        let route = Route::of(&transaction, layout.map());
        let routed = Routed {
            // It gets a timestamp each time that it is issued.
            record: Arc::new(Record {
                hlc: Hlc::ZERO,
                transaction,
            }),
            route,
            is_doubtful: false,
            price: None,
            is_outdated: false,
            since: self.now.monotonic,
        };
        self.try_issue(request, Box::new(routed))
    }

    /// Issues a transaction, holds it back, or refuses it.
    fn try_issue(&mut self, request: RequestId, mut routed: Box<Routed>) -> Result<(), Refusal> {
        let route = routed.route;
        assert!(route.evaluators.contains(route.home), "the home keeps the outcome");
        // Its route is that of an earlier map (L-4), so its handle has to submit it again.
        if routed.is_outdated {
            return Err(Refusal::Behind { node: self.root.id() });
        }

        let transaction = &routed.record.transaction;
        // The runner matters only for the trust, which is the same for all groups as a rule.
        let runner = if self.host.trusted.are_all() {
            None
        } else {
            self.sole_runner(transaction)
        };
        let mut is_ready =
            self.check_route(route, transaction)? == Readiness::Now && !self.must_wait(transaction, runner);
        let trusts_nobody = runner.is_some_and(|runner| self.host.trusted.without_majority.contains(&runner));
        let is_limited = trusts_nobody && route.is_across();
        if is_limited && self.host.issuing.held_window.is_full(self.now.monotonic) {
            is_ready = false;
        }
        let hlc = if is_ready { self.next_timestamp(route) } else { None };
        let Some(hlc) = hlc else {
            let held_back = HeldBack::Routed(request, routed);
            return self.root.state.front.hold_back(held_back, &self.host.profile);
        };

        // A record that was taken back may still be shared with a stream, which must keep it as it
        // was issued.
        let record = Arc::make_mut(&mut routed.record);
        record.hlc = hlc;
        self.host.trusted.apply_to(&mut record.transaction, runner);
        routed.since = self.now.monotonic;
        if is_limited {
            self.host.issuing.held_window.on_issued(hlc, self.now.monotonic);
        }
        self.issue(route, &routed.record);
        self.root.state.front.submissions.wait(hlc, request, Some(routed));
        Ok(())
    }

    /// The group that runs a transaction with a build, unless several do.
    fn sole_runner(&self, transaction: &Transaction) -> Option<GroupId> {
        transaction.header.build?;
        let runners = Route::runners(transaction, self.host.layout.map());
        runners.iter().next().filter(|_| runners.len() == 1)
    }

    /// Whether a record that its groups would take is better issued later.
    fn must_wait(&self, transaction: &Transaction, runner: Option<GroupId>) -> bool {
        // No majority of its runner is live, so it could not commit, and would only have to be
        // voided.
        if runner.is_some_and(|runner| self.host.trusted.awaited.contains(&runner)) {
            return true;
        }
        // A second record would wait for the first one anyway, and then take an exchange between
        // its groups. Clients that retry behind a backlog could add records as fast as those end.
        if self.root.state.front.submissions.has_across_groups(transaction.id) {
            return true;
        }
        self.must_await_rules(transaction)
    }

    /// Checks that all participants take the transaction.
    fn check_route(&mut self, route: Route, transaction: &Transaction) -> Result<Readiness, Refusal> {
        let now = self.now.monotonic;
        self.root.check_serves()?;
        // A `Resolve` runs no code of users, and must be able to end a doubt even between groups
        // that have had different results.
        if !Resolve::is(&transaction.call.thunk) {
            self.host.pairs.check(route.evaluators)?;
        }

        // A refusal by any group counts, so the loop goes on after a reason to wait.
        let mut is_ready = self.root.is_seated();
        for group in route.participants.iter() {
            let group = &self.host.groups[&group];
            group.check_available(self.root, now)?;
            // If the group has died, each further record would hold up keys of its partners.
            if route.is_across() && !self.host.layout.is_uniform() && group.may_have_died(self.root, now) {
                is_ready = false;
            }
            group.node.state.check_takes(&self.root.process, now)?;
            if group.node.is_member() {
                group.node.state.check_keeps_up()?;
            }
            let is_coordinator = group.node.state.is_seated(&self.root.process);
            let members = Some(&group.node.membership().members[..]);
            let awaits_declarations = self
                .root
                .state
                .check_code(&self.root.process, members, now, transaction)?;
            if !is_coordinator || awaits_declarations {
                is_ready = false;
            }
        }
        if is_ready {
            return Ok(Readiness::Now);
        }

        // The caller is better off at another front, if one coordinates in all these groups.
        let groups = route.participants.iter().map(|group| &self.host.groups[&group].node);
        let nodes = || groups.clone().chain([&*self.root]);
        let coordinates_all = |front: &NodeId| nodes().all(|node| node.membership().is_coordinator(*front));
        if self.host.layout.fronts().iter().any(coordinates_all) {
            nodes().try_for_each(|node| node.state.check_coordinates())?;
        }
        Ok(Readiness::Later)
    }

    /// One timestamp for all participants. It comes from the root group's clock, so it lies above
    /// all that this front has promised in any group (I-20).
    fn next_timestamp(&mut self, route: Route) -> Option<Hlc> {
        let hlc = self.root.stamp(self.now)?;
        if self.host.layout.is_planted(GroupBug::ClockPerGroup) {
            let promised = route
                .participants
                .iter()
                .map(|group| self.host.groups[&group].node.state.epochs.promised());
            let too_low = promised.max()?.next();
            let mut issued = self.root.state.front.submissions.routed(too_low..=too_low);
            if issued.next().is_none() {
                return Some(too_low);
            }
        }
        Some(hlc)
    }

    /// Appends the record to this front's stream in every participant.
    fn issue(&mut self, route: Route, record: &Arc<Record>) {
        let (node, hlc, now) = (self.root.id(), record.hlc, self.now);
        let groups = route.participants;
        assert!(groups.contains(route.home), "I-28: the home stores the record");
        tracing::trace!(target: LOG_TARGET, %node, id = %record.transaction.id, at = %Timestamp { hlc, node }, ?groups, "transaction issued");
        for group in groups.iter() {
            let (all, across) = &mut self.host.group_mut(group).issued;
            *all += 1;
            *across += u64::from(route.is_across());
            self.with(group, |state, process, _| state.place(process, record, now));
        }
        let home = &mut self.host.group_mut(route.home).node.state;
        home.traces.begin(&record.transaction, hlc, now.monotonic);

        // Only a record across groups leaves contributions.
        if !route.is_across() {
            return;
        }
        for group in groups.iter() {
            let garbage = self.host.issuing.garbage.entry(group).or_default();
            garbage.last = hlc;
            garbage.count += 1;
            // So rows can be deleted twice as fast as they are made.
            if garbage.count >= Forget::AT_ONCE / 2 {
                self.issue_forget(group, self.needed_above());
            }
        }
    }

    /// Takes the end of a record that its home has evaluated.
    pub(super) fn on_ended(&mut self, settlement: Settlement) {
        let Timestamp { hlc, node } = settlement.record;
        if node != self.root.id() {
            return;
        }
        self.host.issuing.held_window.on_answered(hlc, self.now.monotonic);
        if let Some(submission) = self.root.state.front.submissions.take(hlc) {
            return self.answer(submission, settlement);
        }
        // A `Forget` is answered only if it has left something to delete. Any other record has been
        // answered or taken back already, since each member of the home reports it.
        let mut garbage = self.host.issuing.garbage.iter();
        if let Some((&group, garbage)) = garbage.find(|(_, garbage)| garbage.forget_issued_at == hlc) {
            self.issue_forget(group, garbage.forgotten_upto);
        }
    }

    fn answer(&mut self, Submission { request, routed }: Submission, settlement: Settlement) {
        let routed = routed.expect("with groups, every submission has its route");
        if let Some(price) = routed.price {
            self.host.issuing.prices.push((settlement.record, price));
        }
        let traces = &mut self.host.group_mut(routed.route.home).node.state.traces;
        traces.end(self.root.id(), std::slice::from_ref(&settlement), self.now.monotonic);
        // Retries that were held back behind this record can share its answer only if that is the
        // answer to a repetition, because just one caller may be told that its own record took
        // effect.
        if settlement.effective != settlement.record {
            for repetition in self.root.state.front.take_repetitions(&routed) {
                self.reply(repetition, Reply::Settled(settlement.clone()));
            }
        }
        self.reply(request, Reply::Settled(settlement));
    }

    /// Notes what this front's transactions have cost.
    pub(super) fn on_prices(&mut self, prices: Vec<(Timestamp, u64)>) {
        for (at, price) in prices {
            for routed in self.root.state.front.submissions.routed(at.hlc..=at.hlc) {
                routed.price = Some(price);
            }
        }
    }

    /// Takes back the records that the root group's last decrees have made void.
    pub(super) fn on_root_epoch(&mut self) {
        let (node, start) = (self.root.id(), self.root.epoch_start());
        let ended = self.root.state.front.submissions.routed(Hlc::ZERO..=start);
        for hlc in Vec::from_iter(ended.map(|routed| routed.record.hlc)) {
            if !self.root.is_in_tenure(Timestamp { hlc, node }) {
                self.root.state.front.take_back(hlc);
            }
        }
    }

    /// Tries again to issue the transactions that were held back, in their order.
    pub(super) fn release_held_back(&mut self) {
        for held_back in std::mem::take(&mut self.root.state.front.held_back) {
            let HeldBack::Routed(request, routed) = held_back else {
                self.root.state.front.held_back.push_back(held_back);
                continue;
            };
            let (node, group) = (self.root.id(), routed.route.home);
            let is_doubtful = routed.is_doubtful;
            match self.try_issue(request, routed) {
                // A refusal says that nothing has happened, but an earlier record may have taken
                // effect.
                Err(_) if is_doubtful => self.reply(request, Reply::Unknown(Doubt::Unheard { node, group })),
                Err(refusal) => self.refuse(request, refusal),
                Ok(()) => {}
            }
        }
    }

    /// Takes back the transactions whose outcomes will not come: the home passed them a while ago,
    /// or its replica here has stopped. Another record of the same id brings the first outcome.
    pub(super) fn poll_issued(&mut self) {
        let evaluated = &mut self.host.issuing.evaluated;
        let front = &mut self.root.state.front;
        // These bounds are one poll old, which has left the home's answer time to arrive.
        let highest = evaluated.values().copied().max().unwrap_or_default();
        let mut passed = Vec::new();
        for routed in front.submissions.routed(Hlc::ZERO..=highest) {
            if evaluated.get(&routed.route.home) >= Some(&routed.record.hlc) {
                routed.is_doubtful = true;
                passed.push(routed.record.hlc);
            }
        }
        for hlc in passed {
            front.take_back(hlc);
        }

        for (id, group) in &self.host.groups {
            // A replica that has stopped reports nothing, while the others may evaluate all that
            // is final.
            let has_stopped = group.node.quarantine().is_some() || group.node.blocked_by().is_some();
            let bound = if has_stopped {
                group.node.watermark()
            } else {
                group.evaluated()
            };
            evaluated.insert(*id, bound);
        }
    }

    /// Has old contributions deleted where this front has left some.
    pub(super) fn poll_garbage(&mut self) {
        let now = self.now.monotonic;
        let garbage = self.host.issuing.garbage.iter();
        let due = garbage.filter(|(_, garbage)| garbage.forgotten_upto < garbage.last && garbage.due_at <= now);
        let due = Vec::from_iter(due.map(|(group, garbage)| (*group, garbage.forgotten_upto)));
        if due.is_empty() {
            return;
        }
        let upto = self.needed_above();
        for (group, forgotten_upto) in due {
            if forgotten_upto < upto {
                self.issue_forget(group, upto);
            }
        }
    }

    /// No group needs a contribution at or below this bound (I-29).
    fn needed_above(&self) -> Hlc {
        if self.host.layout.is_planted(GroupBug::ForgottenEarly) {
            return self.root.watermark();
        }
        self.host.needed_above(self.now.monotonic)
    }

    /// Issues a [`Forget`] in one group if that is possible now. Otherwise a later poll does.
    fn issue_forget(&mut self, group: GroupId, upto: Hlc) {
        let now = self.now;
        if !self.root.is_seated() || !self.host.groups[&group].node.state.is_seated(&self.root.process) {
            return;
        }
        let Some(hlc) = self.root.stamp(now) else {
            return;
        };
        let record = Arc::new(Record {
            hlc,
            transaction: Forget(upto).transaction(),
        });
        self.with(group, |state, process, _| state.place(process, &record, now));
        let garbage = self.host.issuing.garbage.entry(group).or_default();
        *garbage = Garbage {
            last: garbage.last,
            count: 0,
            forgotten_upto: upto,
            forget_issued_at: hlc,
            due_at: now.monotonic.plus(FORGET_EVERY),
        };
    }

    pub(super) fn refuse(&mut self, request: RequestId, refusal: Refusal) {
        if !self.host.placing.on_refused(request) {
            self.reply(request, Reply::Refused(refusal));
        }
    }

    pub(super) fn reply(&mut self, request: RequestId, reply: Reply) {
        self.out.effects.push(Effect::Reply { request, reply });
    }
}
