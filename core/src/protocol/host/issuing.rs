//! Transactions at a front: one timestamp, a record in every participant, and the answer.
//!
//! No group is asked whether it agrees. If a decree cuts a record off in one group, the transaction
//! is void in all, and the front issues it again at a new timestamp.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::super::{Doubt, Effect, Refusal, Reply};
use super::Step;
use crate::codec::encoded_len;
use crate::groups::{Forget, GroupBug, Route};
use crate::id::{GroupId, NodeId, RequestId};
use crate::limits::{FOOTPRINT_KEYS_MAX, RECORD_BYTES_MAX};
use crate::names::tracing;
use crate::thunk::Resolve;
use crate::time::{Hlc, Monotonic, Timestamp};
use crate::transaction::{LOG_TARGET, Record, Settlement, Transaction};

/// How often a front has old contributions deleted, if it issues few transactions over groups.
const FORGET_EVERY: Duration = Duration::from_secs(1);

/// The transactions of a front's clients.
#[derive(Clone, Debug, Default)]
pub(super) struct Issuing {
    issued: BTreeMap<Hlc, (Submission, Arc<Record>)>,
    /// Those that wait until the front may issue in all their groups.
    held_back: VecDeque<(Submission, Transaction)>,
    /// How far each group had evaluated at the last look.
    evaluated: BTreeMap<GroupId, Hlc>,
    /// For each group, the contributions that this front's transactions have left there.
    litter: BTreeMap<GroupId, Litter>,
    /// The prices of the costly transactions that were answered since the driver last asked.
    pub(super) prices: Vec<(Timestamp, u64)>,
}

#[derive(Clone, Copy, Debug)]
struct Submission {
    request: RequestId,
    route: Route,
    /// Whether an earlier record of it may have taken effect. Then it cannot be refused.
    is_doubtful: bool,
    /// The bytes that its thunk has touched, if they are many.
    price: Option<u64>,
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

impl Issuing {
    /// Whether no client waits.
    pub(super) fn is_idle(&self) -> bool {
        self.issued.is_empty() && self.held_back.is_empty()
    }

    pub(super) fn holds_back(&self) -> bool {
        !self.held_back.is_empty()
    }

    /// Takes back a record that a decree has made void.
    pub(super) fn on_void(&mut self, hlc: Hlc) {
        let void = self.issued.remove(&hlc);
        self.held_back
            .extend(void.map(|(submission, record)| (submission, record.transaction.clone())));
    }
}

impl Step<'_> {
    pub(super) fn on_submit(&mut self, request: RequestId, mut transaction: Transaction) {
        let (issuing, limit) = (&self.host.issuing, self.root.profile().submissions_max);
        if self.host.is_resigning() {
            return self.refuse(request, Refusal::Resigned { node: self.root.id() });
        }
        if issuing.issued.len() + issuing.held_back.len() >= limit {
            let what = "transactions wait for their evaluation".into();
            return self.refuse(request, Refusal::Overloaded { what, limit });
        }
        let is_marked = self.host.layout.mark(&mut transaction);
        if is_marked
            && (transaction.footprint.len() > FOOTPRINT_KEYS_MAX || encoded_len(&transaction) > RECORD_BYTES_MAX)
        {
            let reason = "its record leaves no room to name its groups; split the transaction".to_owned();
            return self.refuse(
                request,
                Refusal::NotAdmitted {
                    node: self.root.id(),
                    reason,
                },
            );
        }
        let route = Route::of(&transaction, self.host.layout.map());
        self.try_issue(
            Submission {
                request,
                route,
                is_doubtful: false,
                price: None,
            },
            transaction,
        );
    }

    fn try_issue(&mut self, submission: Submission, transaction: Transaction) {
        let Submission {
            request,
            route,
            is_doubtful,
            ..
        } = submission;
        match self
            .check_route(route, &transaction)
            .map(|is_open| is_open.then(|| self.stamp(route)).flatten())
        {
            Ok(Some(hlc)) => self.issue(submission, Arc::new(Record { hlc, transaction })),
            Ok(None) => self.host.issuing.held_back.push_back((submission, transaction)),
            Err(_) if is_doubtful => self.reply(
                request,
                Reply::Unknown(Doubt::Unheard {
                    node: self.root.id(),
                    group: route.home,
                }),
            ),
            Err(refusal) => self.refuse(request, refusal),
        }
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
            is_open &= group.node.state.check_takes(&self.root.process, now)?;
            is_open &= !self
                .root
                .check_code(Some(&group.node.membership().members), now, transaction)?;
        }
        if !is_open {
            // The caller is better off at another front, if one coordinates in all these groups.
            let nodes = || {
                route
                    .participants
                    .iter()
                    .map(|group| &self.host.groups[&group].node)
                    .chain([&*self.root])
            };
            let is_seated = |front: &NodeId| nodes().all(|node| node.membership().is_coordinator(*front));
            if self.host.layout.fronts().iter().any(is_seated) {
                nodes().try_for_each(|node| node.check_coordinates())?;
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
                .map(|group| self.host.groups[&group].node.promised());
            return Some(promised.max()?.next())
                .filter(|low| !self.host.issuing.issued.contains_key(low))
                .or(Some(hlc));
        }
        Some(hlc)
    }

    fn issue(&mut self, submission: Submission, record: Arc<Record>) {
        let (node, hlc, now, groups) = (self.root.id(), record.hlc, self.now, submission.route.participants);
        tracing::trace!(target: LOG_TARGET, %node, id = %record.transaction.id, at = %Timestamp { hlc, node }, ?groups, "transaction issued");
        for group in groups.iter() {
            let (all, across) = &mut self.host.group_mut(group).issued;
            (*all, *across) = (*all + 1, *across + u64::from(submission.route.is_across()));
            self.with(group, |state, process, _| state.place(process, &record, now));
        }
        self.host
            .group_mut(submission.route.home)
            .node
            .begin_trace(&record, now.monotonic);
        let before = self.host.issuing.issued.insert(hlc, (submission, record));
        assert!(before.is_none(), "I-20: two transactions at {hlc}");
        for group in groups.iter().filter(|_| submission.route.is_across()) {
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
        if let Some((submission, _)) = issuing.issued.remove(&hlc) {
            issuing
                .prices
                .extend(submission.price.map(|price| (settlement.record, price)));
            self.host
                .group_mut(submission.route.home)
                .node
                .end_trace(&settlement, self.now.monotonic);
            self.reply(submission.request, Reply::Settled(settlement));
        } else if let Some((&group, &litter)) = issuing.litter.iter().find(|(_, litter)| litter.issued == hlc) {
            self.forget(group, litter.forgotten);
        }
    }

    /// Notes what this front's transactions have cost.
    pub(super) fn on_prices(&mut self, prices: Vec<(Timestamp, u64)>) {
        for (at, price) in prices {
            if let Some((submission, _)) = self.host.issuing.issued.get_mut(&at.hlc) {
                submission.price = Some(price);
            }
        }
    }

    /// Takes back the records that the root group's last decrees have made void.
    pub(super) fn on_root_epoch(&mut self) {
        let node = self.root.id();
        let ended = self
            .host
            .issuing
            .issued
            .range(..=self.root.epoch_start())
            .map(|(hlc, _)| *hlc);
        let void: Vec<Hlc> = ended
            .filter(|hlc| !self.root.is_in_tenure(Timestamp { hlc: *hlc, node }))
            .collect();
        void.into_iter().for_each(|hlc| self.host.issuing.on_void(hlc));
    }

    pub(super) fn release_held_back(&mut self) {
        for (submission, transaction) in std::mem::take(&mut self.host.issuing.held_back) {
            self.try_issue(submission, transaction);
        }
    }

    /// Takes back the transactions whose outcomes will not come: the home passed them a while ago,
    /// or its replica here has stopped. Another record of the same id brings the first outcome.
    pub(super) fn look_at_issued(&mut self) {
        let Issuing {
            issued,
            held_back,
            evaluated,
            ..
        } = &mut self.host.issuing;
        let highest = evaluated.values().copied().max().unwrap_or_default();
        let is_passed =
            |hlc: &Hlc, (submission, _): &mut (Submission, _)| evaluated.get(&submission.route.home) >= Some(hlc);
        for (_, (submission, record)) in issued.extract_if(..=highest, is_passed) {
            held_back.push_back((
                Submission {
                    is_doubtful: true,
                    ..submission
                },
                record.transaction.clone(),
            ));
        }
        for (id, group) in &self.host.groups {
            let has_stopped = group.node.quarantine().is_some() || group.node.blocked_by().is_some();
            evaluated.insert(
                *id,
                if has_stopped {
                    group.node.watermark()
                } else {
                    group.evaluated()
                },
            );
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
            false => self
                .host
                .groups
                .values()
                .map(|group| group.needs_above(self.now.monotonic))
                .min()
                .unwrap_or_default(),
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
        self.reply(request, Reply::Refused(refusal));
    }

    pub(super) fn reply(&mut self, request: RequestId, reply: Reply) {
        self.out.effects.push(Effect::Reply { request, reply });
    }
}
