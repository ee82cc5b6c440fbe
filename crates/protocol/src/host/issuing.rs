//! Transactions at a front: one timestamp, a record in every participant, and the answer.
//!
//! No group is asked whether it agrees. If a decree cuts a record off in one group, the transaction
//! is void in all, and the front issues it again at a new timestamp.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::super::node::HeldBack;
use super::super::submission::{Routed, Submission};
use super::super::{Doubt, Effect, Refusal, Reply};
use super::Step;

use plimsoll_core::groups::{Forget, GroupBug, Layout, Route};
use plimsoll_core::id::{GroupId, NodeId, RequestId};

use plimsoll_core::record::Trust;
use plimsoll_core::thunk::Resolve;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::time::{Hlc, Monotonic, Timestamp};
use plimsoll_core::transaction::{LOG_TARGET, Record, Settlement, Transaction};

/// How often a front has old contributions deleted, if it issues few transactions over groups.
const FORGET_EVERY: Duration = Duration::from_secs(1);

/// What a front notes of the groups for its transactions, which wait in the root group.
#[derive(Clone, Debug, Default)]
pub(super) struct Issuing {
    /// How far each group had evaluated at the last look.
    evaluated: BTreeMap<GroupId, Hlc>,
    /// For each group, the contributions that this front's transactions have left there.
    litter: BTreeMap<GroupId, Litter>,
    /// The prices of the costly transactions that were answered since the driver last asked.
    pub(super) prices: Vec<(Timestamp, u64)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Litter {
    /// The last record that left one.
    last: Hlc,
    /// How many such records there were since the last [`Forget`].
    count: usize,
    /// The bound of that one, and when the next is due.
    forgotten: Hlc,
    due_at: Monotonic,
    /// The timestamp of that one.
    issued: Hlc,
}

impl Step<'_> {
    pub(super) fn on_submit(&mut self, request: RequestId, mut transaction: Transaction) -> Result<(), Refusal> {
        self.root.check_takes(self.now.monotonic)?;

        let layout = &self.host.layout;
        if (layout.mark(&mut transaction) | layout.mark_rules(&mut transaction)) && !Layout::fits(&transaction) {
            let reason = "its record leaves no room to name its groups; split the transaction".to_owned();
            let node = self.root.id();
            return Err(Refusal::NotAdmitted { node, reason });
        }
        let (route, hlc) = (Route::of(&transaction, self.host.layout.map()), Hlc::ZERO);
        let routed = Routed {
            record: Arc::new(Record { hlc, transaction }),
            route,
            is_doubtful: false,
            price: None,
            is_outdated: false,
            since: self.now.monotonic,
        };
        self.try_issue(request, Box::new(routed))
    }

    fn try_issue(&mut self, request: RequestId, mut routed: Box<Routed>) -> Result<(), Refusal> {
        if routed.is_outdated {
            return Err(Refusal::Behind { node: self.root.id() });
        }
        let (transaction, trusted) = (&routed.record.transaction, &self.host.trusted);
        let runner = (!trusted.are_all()).then(|| self.sole_runner(transaction)).flatten();
        let is_awaited = runner.is_some_and(|runner| trusted.awaited.contains(&runner));
        // A second record would wait for the first one anyway, and then take an exchange between
        // its groups. Clients that retry behind a backlog could add records as fast as those end.
        let repeats = self.root.state.front.submissions.has_across_groups(transaction.id);
        let is_open = self.check_route(routed.route, transaction)?
            && !is_awaited
            && !repeats
            && !self.must_await_rules(&transaction.footprint);
        let Some(hlc) = is_open.then(|| self.stamp(routed.route)).flatten() else {
            let held_back = HeldBack::Routed(request, routed);
            return self.root.state.front.hold_back(held_back, &self.host.profile);
        };
        let (record, trust) = (Arc::make_mut(&mut routed.record), self.host.trusted.by(runner));
        record.hlc = hlc;
        if Trust::of(&record.transaction.footprint) != trust {
            trust.give_to(&mut record.transaction);
        }
        routed.since = self.now.monotonic;
        self.issue(routed.route, &routed.record);
        self.root.state.front.submissions.wait(hlc, request, Some(routed));
        Ok(())
    }

    /// The group that runs a transaction with a build, unless several do.
    fn sole_runner(&self, transaction: &Transaction) -> Option<GroupId> {
        let runners = Build::of(transaction).map(|_| Route::runners(transaction, self.host.layout.map()))?;
        runners.iter().next().filter(|_| runners.len() == 1)
    }

    /// Checks that all participants take the transaction. Returns whether it may be issued now.
    fn check_route(&mut self, route: Route, transaction: &Transaction) -> Result<bool, Refusal> {
        let now = self.now.monotonic;
        self.root.check_serves()?;
        // It runs no code of users, and must be able to end a doubt.
        if !Resolve::is(&transaction.thunk) {
            self.host.pairs.check(route.evaluators)?;
        }
        let mut is_open = self.root.is_seated();
        for group in route.participants.iter() {
            let group = &self.host.groups[&group];
            group.check_available(self.root, now)?;
            // If the group has died, each further record would hold up keys of its partners.
            is_open &= !(route.is_across() && !self.host.layout.is_uniform() && group.may_have_died(self.root, now));
            group.node.state.check_takes(&self.root.process, now)?;
            if group.node.is_member() {
                group.node.state.check_keeps_up()?;
            }
            is_open &= group.node.state.is_seated(&self.root.process);
            is_open &= !self.root.state.check_code(
                &self.root.process,
                Some(&group.node.membership().members),
                now,
                transaction,
            )?;
        }
        if !is_open {
            // The caller is better off at another front, if one coordinates in all these groups.
            let groups = route.participants.iter().map(|group| &self.host.groups[&group].node);
            let nodes = || groups.clone().chain([&*self.root]);
            let is_seated = |front: &NodeId| nodes().all(|node| node.membership().is_coordinator(*front));
            if self.host.layout.fronts().iter().any(is_seated) {
                nodes().try_for_each(|node| node.state.check_coordinates())?;
            }
        }
        Ok(is_open)
    }

    fn stamp(&mut self, route: Route) -> Option<Hlc> {
        let hlc = self.root.stamp(self.now)?;
        if self.host.layout.is_planted(GroupBug::ClockPerGroup) {
            let promised = route
                .participants
                .iter()
                .map(|group| self.host.groups[&group].node.state.epochs.promised());
            return Some(promised.max()?.next())
                .filter(|low| self.root.state.front.submissions.routed(*low..=*low).next().is_none())
                .or(Some(hlc));
        }
        Some(hlc)
    }

    fn issue(&mut self, route: Route, record: &Arc<Record>) {
        let (node, hlc, now, groups) = (self.root.id(), record.hlc, self.now, route.participants);
        tracing::trace!(target: LOG_TARGET, %node, id = %record.transaction.id, at = %Timestamp { hlc, node }, ?groups, "transaction issued");
        for group in groups.iter() {
            let (all, across) = &mut self.host.group_mut(group).issued;
            (*all, *across) = (*all + 1, *across + u64::from(route.is_across()));
            self.with(group, |state, process, _| state.place(process, record, now));
        }
        let home = &mut self.host.group_mut(route.home).node.state;
        home.traces.begin(&record.transaction, hlc, now.monotonic);

        for group in groups.iter().filter(|_| route.is_across()) {
            let litter = self.host.issuing.litter.entry(group).or_default();
            (litter.last, litter.count) = (hlc, litter.count + 1);
            // So rows can be deleted twice as fast as they are made.
            if litter.count >= Forget::AT_ONCE / 2 {
                self.forget(group, self.needed_above());
            }
        }
    }

    /// Answers the client of a transaction that its home has evaluated. The end of a [`Forget`]
    /// says that another one is needed.
    pub(super) fn on_ended(&mut self, settlement: Settlement) {
        let (Timestamp { hlc, node }, issuing) = (settlement.record, &mut self.host.issuing);
        if node != self.root.id() {
            return;
        }
        if let Some(Submission { request, routed }) = self.root.state.front.submissions.take(hlc) {
            let routed = routed.expect("another group has evaluated it");
            let Routed { route, price, .. } = *routed;
            issuing.prices.extend(price.map(|price| (settlement.record, price)));
            let traces = &mut self.host.group_mut(route.home).node.state.traces;
            traces.end(node, std::slice::from_ref(&settlement), self.now.monotonic);
            // Only the first record of an id may be answered as such.
            if settlement.effective != settlement.record {
                for repetition in self.root.state.front.take_repetitions(&routed) {
                    self.reply(repetition, Reply::Settled(settlement.clone()));
                }
            }
            self.reply(request, Reply::Settled(settlement));
        } else if let Some((&group, &litter)) = issuing.litter.iter().find(|(_, litter)| litter.issued == hlc) {
            self.forget(group, litter.forgotten);
        }
    }

    /// Notes what this front's transactions have cost.
    pub(super) fn on_prices(&mut self, prices: Vec<(Timestamp, u64)>) {
        for (at, price) in prices {
            let found = self.root.state.front.submissions.routed(at.hlc..=at.hlc);
            found.for_each(|routed| routed.price = Some(price));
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

    pub(super) fn release_held_back(&mut self) {
        for held_back in std::mem::take(&mut self.root.state.front.held_back) {
            let HeldBack::Routed(request, routed) = held_back else {
                self.root.state.front.held_back.push_back(held_back);
                continue;
            };
            let (node, group, is_doubtful) = (self.root.id(), routed.route.home, routed.is_doubtful);
            match self.try_issue(request, routed) {
                Err(_) if is_doubtful => self.reply(request, Reply::Unknown(Doubt::Unheard { node, group })),
                Err(refusal) => self.refuse(request, refusal),
                Ok(()) => {}
            }
        }
    }

    /// Takes back the transactions whose outcomes will not come: the home passed them a while ago,
    /// or its replica here has stopped. Another record of the same id brings the first outcome.
    pub(super) fn look_at_issued(&mut self) {
        let (evaluated, front) = (&mut self.host.issuing.evaluated, &mut self.root.state.front);
        let (highest, mut passed) = (evaluated.values().copied().max().unwrap_or_default(), Vec::new());
        for routed in front.submissions.routed(Hlc::ZERO..=highest) {
            if evaluated.get(&routed.route.home) >= Some(&routed.record.hlc) {
                routed.is_doubtful = true;
                passed.push(routed.record.hlc);
            }
        }
        passed.into_iter().for_each(|hlc| front.take_back(hlc));
        for (id, group) in &self.host.groups {
            let has_stopped = group.node.quarantine().is_some() || group.node.blocked_by().is_some();
            let passed = has_stopped.then(|| group.node.watermark());
            evaluated.insert(*id, passed.unwrap_or_else(|| group.evaluated()));
        }
    }

    /// Has old contributions deleted where this front has left some.
    pub(super) fn look_at_litter(&mut self) {
        let litter = self.host.issuing.litter.iter();
        let due = litter.filter(|(_, litter)| litter.forgotten < litter.last && litter.due_at <= self.now.monotonic);
        let due: Vec<_> = due.map(|(group, litter)| (*group, litter.forgotten)).collect();
        let upto = if due.is_empty() { return } else { self.needed_above() };
        for (group, _) in due.into_iter().filter(|(_, forgotten)| *forgotten < upto) {
            self.forget(group, upto);
        }
    }

    /// No group needs a contribution at or below this bound (I-29).
    fn needed_above(&self) -> Hlc {
        match self.host.layout.is_planted(GroupBug::ForgottenEarly) {
            true => self.root.watermark(),
            false => self.host.needed_above(self.now.monotonic),
        }
    }

    fn forget(&mut self, group: GroupId, upto: Hlc) {
        let now = self.now;
        let is_open = self.root.is_seated() && self.host.groups[&group].node.state.is_seated(&self.root.process);
        if let Some(hlc) = is_open.then(|| self.root.stamp(now)).flatten() {
            let record = Arc::new(Record {
                hlc,
                transaction: Forget(upto).transaction(),
            });
            self.with(group, |state, process, _| state.place(process, &record, now));
            let litter = self.host.issuing.litter.entry(group).or_default();
            *litter = Litter {
                count: 0,
                forgotten: upto,
                issued: hlc,
                due_at: now.monotonic.plus(FORGET_EVERY),
                ..*litter
            };
        }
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
