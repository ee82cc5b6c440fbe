//! The code of thunks, as a node deals with it: what it declares and hears, which transactions it
//! refuses for lack of code, and what a missing thunk stops.
//!
//! Coordinators apply the rules of `docs/internals/deploys.md#code-declarations` here. Every way
//! of submitting comes through here. In a process with groups, the root group's node declares and
//! judges for all of them.

use super::super::config::Membership;
use super::super::declared::Verdict;
use super::super::message::{Declared, Message};
use super::super::{Change, ChangeError, Doubt, Effect, Refusal, Reply};
use super::{GroupState, Links, Node, Process, Stop};
use plimsoll_core::id::NodeId;
use plimsoll_core::record::legacy;
use plimsoll_core::thunk::build::is_switch;
use plimsoll_core::time::{Monotonic, Now, Timestamp};
use plimsoll_core::transaction::{ThunkId, Transaction};

impl Node {
    /// The members because of which this node refuses a transaction of the thunk. With groups,
    /// these are the members of all of them.
    pub fn lacking(&self, thunk: &ThunkId, now: Monotonic) -> Vec<NodeId> {
        let declarations = &self.process.declarations;
        declarations.lacking(thunk, self.state.present(&self.process, &self.all_members(), now))
    }

    /// The members of all groups, ascending.
    pub fn all_members(&self) -> Vec<NodeId> {
        let mut members = self.membership().members.clone();
        members.extend(&self.state.links.peers);
        members.sort_unstable();
        members.dedup();
        members
    }

    /// Whether every member of every group is heard, and has declared this thunk.
    pub fn is_everywhere(&self, thunk: &ThunkId, now: Monotonic) -> bool {
        let has = |member: &NodeId| {
            self.process.declarations.is_declared_by(*member, thunk) && self.health(*member, now).is_heard()
        };
        self.all_members().iter().all(has)
    }

    /// The transaction at this timestamp, if this node holds its record and has not evaluated it
    /// yet; none otherwise.
    pub fn transaction_at(&self, at: Timestamp) -> Option<&Transaction> {
        self.state.transaction_at(at)
    }
}

impl GroupState {
    pub(super) fn transaction_at(&self, at: Timestamp) -> Option<&Transaction> {
        let mut streams = self
            .epochs
            .periods()
            .filter_map(|period| period.streams().get(&at.node));
        let record = streams.find_map(|stream| stream.record_at(at.hlc))?;
        (at.hlc > self.evaluated()).then_some(&record.transaction)
    }

    /// Declares this node's code, if that is due and the clock gives a stamp.
    pub(super) fn stamp_declaration(&mut self, process: &mut Process, now: Now) {
        if self.leads()
            && process.declarations.wants_stamp()
            && let Some(stamp) = process.clock.issue(now.wall)
        {
            process.declarations.stamp(stamp);
            self.links.schedule.hurry_all();
        }
    }

    pub(super) fn on_declared(&mut self, process: &mut Process, from: NodeId, declared: Declared) {
        let is_kept = self.links.talks_to(self.epochs.period.membership());
        if !is_kept(from) || !self.leads() {
            // The other messages of such a node make it a guest. Then the two nodes exchange
            // declarations.
            self.counters.not_for_us += 1;
            return;
        }
        if process.declarations.on_declared(from, declared, is_kept) {
            self.links.schedule.hurry(from);
        }
    }

    /// The message about declarations that is due for `peer`, if there is one.
    pub(super) fn declared_for(&mut self, process: &mut Process, peer: NodeId, now: Monotonic) -> Option<Message> {
        let membership = self.epochs.period.membership();
        let carried = match self.has_groups {
            false => &membership.members[..],
            true if !self.leads() => return None,
            // Only fronts judge transactions.
            true if membership.is_member(peer) => &self.links.peers,
            true => &[],
        };
        let declared = process
            .declarations
            .message_for(peer, membership.epoch, carried, now, &self.config.profile)?;
        self.counters.declarations += 1;
        Some(Message::Declared(declared))
    }

    /// Removes the declarations of nodes that this node no longer talks to.
    pub(super) fn forget_declarations(&mut self, process: &mut Process) {
        if !self.has_groups || self.membership().placement.seating().is_some() {
            let is_kept = self.links.talks_to(self.epochs.period.membership());
            process.declarations.retain(is_kept);
        }
    }

    /// Whether a member that counts has not declared its code yet.
    pub(super) fn awaits_declarations(&self, process: &Process, now: Monotonic) -> bool {
        process
            .declarations
            .awaits(self.present(process, &self.membership().members, now))
    }

    /// Checks that no member that counts lacks the transaction's code. Returns whether one of them
    /// has not declared its code yet. `members` are those of another group, if the root group's
    /// node judges for it.
    pub(crate) fn check_code(
        &mut self,
        process: &Process,
        members: Option<&[NodeId]>,
        now: Monotonic,
        transaction: &Transaction,
    ) -> Result<bool, Refusal> {
        let members = members.unwrap_or(&self.membership().members);
        let (code, thunk) = (&process.declarations, &transaction.call.thunk);
        // A node of 0.5.0 without the built-in thunks lacks the wrapper. It counts while it is away
        // too, because it could evaluate nothing if it returned with the same program.
        let wrapper = legacy::required_wrapper(transaction).filter(|wrapper| !code.is_common(wrapper));
        let build = transaction.header.build;
        let present = self.present(process, members, now);
        let may_evaluate = !code.is_foreign(build) && members.contains(&self.config.id);
        if build.is_some() && !may_evaluate && present.clone().all(|member| code.follows(member, build)) {
            return Err(Refusal::Behind { node: self.config.id });
        }
        // As a rule all members have declared the code, so it does not matter which of them count.
        if wrapper.is_none() && code.is_common(thunk) && !code.awaits(members.iter().copied()) {
            return Ok(false);
        }
        // Until the first switch every member needs the code, even if the call names a build.
        let build = build.filter(|_| is_switch(thunk) || code.builds().any(|(_, switches)| switches > 0));
        let evaluators = present.filter(move |member| !code.follows(*member, build));
        let without_wrapper = wrapper
            .as_ref()
            .map(|wrapper| code.lacking(wrapper, members.iter().copied()));
        let verdict = match (wrapper, without_wrapper) {
            (Some(thunk), Some(nodes)) if !nodes.is_empty() => Verdict::Lacking { thunk, nodes },
            (wrapper, _) => {
                let own = Some(thunk.clone()).filter(|thunk| !is_switch(thunk));
                code.judge(wrapper.into_iter().chain(own), evaluators.clone())
            }
        };
        drop(evaluators);
        match verdict {
            Verdict::Known => Ok(false),
            Verdict::Awaited => Ok(true),
            Verdict::Lacking { thunk, nodes } => {
                self.counters.lacking += 1;
                Err(Refusal::Lacking { thunk, nodes })
            }
        }
    }

    /// The members that count: those that were heard recently, and the coordinators that have not
    /// resigned. One that has [declared nothing](Self::is_mute) does not.
    fn present(&self, process: &Process, members: &[NodeId], now: Monotonic) -> impl Iterator<Item = NodeId> + Clone {
        let (succession, profile) = (&self.epochs.succession, &self.config.profile);
        let members = members.iter().copied();
        members.filter(move |member| {
            succession.is_present(&process.liveness, *member, now, profile) && !self.is_mute(process, *member, now)
        })
    }

    /// Whether it is no use to wait for the declaration of a member. A node whose disk has hung
    /// since its start is heard, but has no ceiling under which to stamp one. If it coordinates it
    /// holds back the watermark as well, and so is about to be removed.
    pub(super) fn is_mute(&self, process: &Process, member: NodeId, now: Monotonic) -> bool {
        let code = &process.declarations;
        code.awaits(std::iter::once(member))
            && now.since(code.begun_at) > 2 * self.config.profile.suspect_after
            && !self.membership().is_coordinator(member)
    }

    pub(crate) fn stands_before(&self, process: &Process) -> Option<Stop> {
        if self.has_groups {
            return self.replica.stop().cloned();
        }
        let (thunk, evaluated) = (self.replica.blocked_by()?, self.evaluated());
        let streams = self.epochs.periods().flat_map(|period| period.streams().iter());
        let next =
            streams.filter_map(|(coordinator, stream)| Some((*coordinator, stream.record_at(evaluated.next())?)));
        let mut stopped = next.filter(|(_, record)| record.transaction.call.thunk == *thunk);
        let (node, record) = stopped.next()?;
        Some(Stop {
            at: Timestamp { hlc: record.hlc, node },
            id: record.transaction.id,
            thunk: thunk.clone(),
            is_registered: process.declarations.has(thunk),
            awaited_build: None,
        })
    }

    /// Ends a change whose learner lacks code, unless it has been proposed already. Returns whether
    /// the change must wait, because the learner's declaration may still be on its way.
    pub(super) fn check_learners_code(&mut self, process: &Process, now: Monotonic, effects: &mut Vec<Effect>) -> bool {
        let (membership, profile) = (self.epochs.period.membership(), &self.config.profile);
        let heard = self.epochs.reconfiguration.heard_learner(now, profile);
        let Some((learner, since)) = heard.filter(|(learner, _)| !membership.is_member(*learner)) else {
            return false;
        };
        if let Some(thunk) = process.declarations.missed_by(learner, &membership.members)
            && let Some(request) = self.epochs.reconfiguration.give_up()
        {
            let reply = Reply::Refused(Refusal::Lacking {
                thunk,
                nodes: vec![learner],
            });
            effects.push(Effect::Reply { request, reply });
        }
        process.declarations.awaits([learner].into_iter()) && now.since(since) < profile.suspect_after * 4
    }

    /// If the change is a skip, this checks that evaluation has stopped before the record.
    pub(super) fn check_stands_before(&self, process: &Process, change: &Change) -> Result<(), Refusal> {
        let Change::Skip(record) = *change else { return Ok(()) };
        let stands = match self.has_groups {
            _ if self.open_proposal_for(record).is_some() || self.epochs.skips(record) => true,
            true => self.replica.stops.has(record),
            false => self.stands_before(process).is_some_and(|stop| stop.at == record),
        };
        stands
            .then_some(())
            .ok_or(ChangeError::NotStandingBefore(record).into())
    }

    /// Whether evaluation has gone on, after it had stopped before `record`.
    pub(super) fn has_passed(&self, record: Timestamp) -> bool {
        match self.has_groups {
            _ if self.proposal_for(record).is_some() => self.open_proposal_for(record).is_none(),
            true => !self.replica.stops.has(record),
            false => self.evaluated() >= record.hlc,
        }
    }

    /// Checks that evaluation goes on here. While a thunk is missing, nothing that waits for
    /// evaluation finishes.
    pub(crate) fn check_evaluates(&self) -> Result<(), Refusal> {
        match self.replica.blocked_by().cloned() {
            Some(thunk) => Err(Refusal::Blocked {
                node: self.config.id,
                thunk,
            }),
            None => Ok(()),
        }
    }

    /// Reports that evaluation has stopped, or goes on. `before` is the thunk that had stopped it
    /// until now.
    pub(super) fn note_blocked(&mut self, process: &mut Process, before: Option<&ThunkId>) {
        let (node, blocked) = (self.config.id, self.replica.blocked_by().cloned());
        if blocked.as_ref() == before {
            return;
        }
        match &blocked {
            Some(thunk) => {
                self.counters.blocked += 1;
                tracing::error!(%node, %thunk, "evaluation is blocked by a thunk that is not registered on this node or that crashes the \
                     process; `plimsoll status` says what to do");
            }
            None => tracing::info!(%node, "evaluation resumed"),
        }
        if !self.has_groups {
            process.declarations.on_blocked(blocked.as_ref());
        }
    }

    /// If a missing thunk has stopped evaluation, this answers the callers that wait for it. They
    /// can then ask another node.
    pub(super) fn abandon_if_blocked(&mut self, effects: &mut Vec<Effect>) {
        let Some(thunk) = self.replica.evaluation.blocked_by().cloned() else {
            return;
        };
        // What is evaluated can still be read.
        let reads = &mut self.front.reads;
        reads.take_ready(self.replica.evaluation.evaluated(), effects);
        let node = self.config.id;
        let doubt = Doubt::Blocked {
            node,
            thunk: thunk.clone(),
        };
        let refusal = Refusal::Blocked { node, thunk };
        self.front.abandon(&doubt, &refusal, effects);
    }
}

impl Links {
    /// Whether the node talks to another one.
    fn talks_to(&self, membership: &Membership) -> impl Fn(NodeId) -> bool {
        |node| {
            let is_in_epoch = membership.is_member(node) || membership.is_coordinator(node);
            is_in_epoch || self.peers.contains(&node) || self.guests.contains_key(&node)
        }
    }
}
