//! The entrance of a node: which frames it takes in, what a sender may say, and how the node
//! identifies itself.
//!
//! This module applies the rules of `docs/internals/protocol.md#node-identity`. It routes between
//! `peers`, which knows the other nodes, and `cluster_time`, which compares clocks. The code behind
//! it does not check senders again. A node that has just started says nothing before its run is
//! durable. It takes part in nothing before a majority of the members has answered this run. Only
//! then does it know the time, and that the others still accept it.

use std::collections::BTreeSet;

use super::super::decree::Decree;
use super::super::hello::{Chain, Hello, Reception, Unwelcome};
use super::super::message::{Acquainted, Decided, Message};
use super::super::peers::Met;
use super::super::{Bug, Change, ChangeError, Effect, LogEntry, Recovered, Refusal, SyncMark};
use super::{GroupState, Node, Process};
use crate::config::{Membership, NodeConfig, Start};
use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::quorum::majority;
use plimsoll_core::time::{Hlc, Monotonic, Now, WallTime};

/// The epochs through which a group has come, by which its messages and their senders are judged.
#[derive(Clone, Debug, Hash)]
pub(super) struct History {
    /// The history of every epoch, from the first on.
    chains: Vec<Chain>,
    /// The nodes of earlier epochs.
    former: BTreeSet<NodeId>,
    /// The members before each change of them, with the start of the epoch that has changed them.
    pub(super) earlier_members: Vec<(Vec<NodeId>, Hlc)>,
    /// A decree that was reported only by nodes outside all epochs known here, and these nodes.
    hearsay: Option<(Decree, BTreeSet<NodeId>)>,
}

impl History {
    /// The epochs that `recovered` has a record of. It is empty for a new storage.
    pub(super) fn new(config: &NodeConfig, genesis: &Membership, recovered: &Recovered) -> Self {
        let mut history = Self {
            chains: vec![Chain::of_genesis(config.genesis, genesis)],
            former: BTreeSet::new(),
            earlier_members: Vec::new(),
            hearsay: None,
        };
        let mut membership = genesis.clone();
        for decree in recovered.decrees() {
            history.on_installed(&membership, decree);
            membership = decree.membership();
        }
        history
    }

    /// The history of the current epoch.
    pub(super) fn chain(&self) -> Chain {
        *self.chains.last().expect("the first epoch at least")
    }

    /// The history of `epoch`; none if the epoch has not begun here.
    pub(super) fn chain_of(&self, epoch: Epoch) -> Option<Chain> {
        let place = epoch.number().checked_sub(Epoch::FIRST.number())? as usize;
        self.chains.get(place).copied()
    }

    /// Notes that `decree` has ended the epoch of `ended`.
    pub(super) fn on_installed(&mut self, ended: &Membership, decree: &Decree) {
        self.chains.push(self.chain().followed_by(decree));
        self.former.extend(ended.members.iter().chain(&ended.coordinators));
        if ended.members != decree.members {
            self.earlier_members.push((ended.members.clone(), decree.start));
        }
        self.hearsay = None;
    }

    /// Whether a node is or was a member or a coordinator.
    pub(super) fn knows(&self, node: NodeId, present: &Membership) -> bool {
        present.is_member(node) || present.is_coordinator(node) || self.former.contains(&node)
    }
}

impl Node {
    /// The history of the first epoch, which identifies the cluster.
    pub fn genesis(&self) -> Chain {
        self.state.epochs.history.chains[0]
    }

    /// The history of the epoch that this node is in.
    pub fn chain(&self) -> Chain {
        self.state.epochs.history.chain()
    }

    /// The nodes from which this node takes nothing, ascending, and why.
    pub fn refused_peers(&self) -> impl Iterator<Item = (NodeId, Unwelcome)> {
        self.process.identity.peers.refused()
    }

    /// By how many milliseconds the machine's wall clock is ahead of the cluster's time. None while
    /// that time is not known.
    pub fn clock_ahead_ms(&self, raw: Now) -> Option<i64> {
        self.process.time.own_ahead_ms(raw)
    }

    /// The time, as far as this node knows it. `raw` is what the machine's own clocks show.
    pub fn time(&self, raw: Now) -> WallTime {
        self.process.time.corrected(raw).wall
    }

    /// Whether this run may identify itself. It may once its beginning is durable.
    pub fn is_introduced(&self) -> bool {
        self.process.identity.is_open()
    }
}

impl GroupState {
    pub(crate) fn refused_by(&self, process: &Process) -> impl Iterator<Item = (NodeId, Unwelcome)> {
        process.identity.refused_by.iter().map(|(node, why)| (*node, *why))
    }

    /// Takes in a frame. Returns the clocks that the rest of the step uses.
    pub(super) fn on_frame(
        &mut self,
        process: &mut Process,
        raw: Now,
        from: NodeId,
        messages: Vec<Message>,
        effects: &mut Vec<Effect>,
    ) -> Now {
        let mut messages = messages.into_iter();
        let greeted = self.greet(process, raw, from, &mut messages, effects);
        let now = self.keep_time(process, raw);
        if let Some(hello) = greeted {
            messages.for_each(|message| self.take_message(process, now, (from, hello.as_ref()), message, effects));
        }
        now
    }

    /// Takes in the beginning of a frame. Returns none if the rest must not be used, and otherwise
    /// the hello, if frames have one.
    pub(crate) fn greet(
        &mut self,
        process: &mut Process,
        raw: Now,
        from: NodeId,
        messages: &mut impl Iterator<Item = Message>,
        effects: &mut Vec<Effect>,
    ) -> Option<Option<Hello>> {
        if self.config.start == Start::AtOnce {
            return Some(None);
        }
        let Some(Message::Hello(hello)) = messages.next() else {
            self.count_stranger();
            return None;
        };
        self.on_hello(process, raw, from, &hello, effects)
            .then_some(Some(hello))
    }

    /// Takes in a further message of that frame, if its sender may say it.
    pub(crate) fn take_message(
        &mut self,
        process: &mut Process,
        now: Now,
        (from, hello): (NodeId, Option<&Hello>),
        message: Message,
        effects: &mut Vec<Effect>,
    ) {
        if !self.is_timely(process, hello, &message) {
            self.counters.other_epoch += 1;
        } else if self.may_say(process, from, &message) || self.planted.is(Bug::AppendFromStranger) {
            self.on_message(process, now, from, message, effects);
        } else {
            self.counters.strangers += 1;
            let (node, epoch) = (self.config.id, self.membership().epoch);
            tracing::debug!(%node, %from, %epoch, "dropped a message: its sender is not a member or coordinator for it");
        }
    }

    /// Counts a message that was dropped because its sender may not say it.
    pub(crate) fn count_stranger(&mut self) {
        self.counters.strangers += 1;
    }

    /// Notes that the transport reaches a node. If this node hears no majority of the nodes it
    /// knows, it introduces itself to every node. While it was away, or before it joined, others
    /// may have taken the place of all the nodes it knows. These others may not know of it.
    pub(super) fn on_reachable(&mut self, process: &Process, now: Now, node: NodeId) {
        if node != self.config.id && !process.time.is_known(now.monotonic) {
            self.welcome(node, now.monotonic);
        }
    }

    /// Compares the clocks if that is due, and returns the time.
    pub(crate) fn keep_time(&mut self, process: &mut Process, raw: Now) -> Now {
        let offset_max = self.config.profile.clock_offset_max;
        let is_fastest = self.planted.is(Bug::StartFromFastest);
        if process
            .time
            .look(raw, self.epochs.period.membership(), offset_max, is_fastest)
        {
            // A peer that was silent until now may have waited for the time as well.
            self.epochs.succession.begin(&mut process.liveness, raw.monotonic);
            let now = process.time.corrected(raw);
            let own_stream = self.epochs.period.streams().get(&self.config.id);
            let had_resigned = own_stream.is_some_and(|stream| stream.received() == Hlc::MAX);
            let succession = &mut self.epochs.succession;
            succession.recall(&mut process.liveness, &self.epochs.decrees, had_resigned, now);
            process.declarations.begun_at = raw.monotonic;
            let unmet = |node| !process.time.has_answered(node);
            process
                .liveness
                .await_greetings(unmet, raw.monotonic, &self.config.profile);
            self.links.schedule.hurry_all();
        }
        if process.lead.is_due(raw.monotonic) && self.leads() {
            self.follow_distances(process, raw.monotonic);
        }
        process.time.corrected(raw)
    }

    #[cold]
    fn follow_distances(&self, process: &mut Process, now: Monotonic) {
        let (succession, profile) = (&self.epochs.succession, &self.config.profile);
        let is_alive = |node| succession.health(&process.liveness, node, now, profile).is_healthy();
        let members = (self.config.id, &self.membership().members[..]);
        process.lead.look(members, &is_alive, now, profile);
    }

    /// Whether a majority of the members has answered this run. Then this node knows the time, and
    /// that the others still accept it.
    pub(crate) fn is_settled_in(&self, process: &Process, now: Monotonic) -> bool {
        self.may_send(process) && process.time.is_known(now)
    }

    /// Whether this group may send. One that owns keys always may, because its host holds back the
    /// frames of all groups until the run is durable.
    pub(super) fn may_send(&self, process: &Process) -> bool {
        !self.leads() || process.identity.is_open()
    }

    pub(super) fn on_run_persisted(&mut self, process: &mut Process, mark: SyncMark) {
        if process.identity.on_persisted(mark) {
            self.links.schedule.hurry_all();
        }
        for peer in process.identity.peers.on_persisted(mark) {
            self.links.schedule.hurry(peer);
        }
    }

    /// The number of this run, which no other run of the storage has.
    pub(crate) fn run_number(&self, process: &Process) -> u64 {
        process.identity.run.number
    }

    pub(crate) fn introduction(&self, process: &Process, peer: NodeId, raw: Now) -> Option<Message> {
        let (identity, history) = (&process.identity, &self.epochs.history);
        assert!(
            self.may_send(process),
            "I-15: run {:?} speaks before it is durable",
            identity.run
        );
        (self.config.start == Start::Asking).then(|| {
            Message::Hello(Hello {
                genesis: history.chains[0],
                epoch: self.membership().epoch,
                chain: history.chain(),
                storage: self.config.storage,
                run: identity.run,
                began: identity.began,
                written: identity.written,
                wall: process.time.vouched(raw),
                sent: raw.monotonic,
                reception: identity.peers.reception(peer, raw.monotonic),
            })
        })
    }

    /// Takes in a hello. Returns whether the rest of the frame may be used.
    fn on_hello(
        &mut self,
        process: &mut Process,
        raw: Now,
        from: NodeId,
        hello: &Hello,
        effects: &mut Vec<Effect>,
    ) -> bool {
        if !self.links.schedule.contains(from) {
            self.welcome(from, raw.monotonic);
        }
        self.on_reception(process, raw, from, hello, effects);
        let judged = self.judge(process, raw, from, hello);
        if judged.is_ok() && process.liveness.run_of(from) < Some(hello.run.number) {
            let detector = self.epochs.succession.detector();
            detector.on_new_run(&mut process.liveness, from, hello.run.number, raw.monotonic);
        }
        match judged {
            Ok(Met::Again) => true,
            Ok(Met::Pending) => false,
            Ok(Met::Anew(met)) => {
                self.log.push(LogEntry::Met(met));
                process.pacing.stay_awake(raw.monotonic);
                let acquainted = self.acquainted(process);
                self.say(from, acquainted);
                false
            }
            Err(why) => {
                self.counters.refused += 1;
                let node = self.config.id;
                tracing::debug!(%node, %from, %why, "ignoring messages from a rejected peer");
                self.links.schedule.hurry(from);
                false
            }
        }
    }

    /// The nodes that this node has met, as a message to the others.
    fn acquainted(&self, process: &Process) -> Message {
        Message::Acquainted(Acquainted {
            epoch: self.membership().epoch,
            met: process.identity.peers.acquaintances().collect(),
        })
    }

    /// Writes to the log what the peers have acknowledged, and tells the other nodes.
    pub(super) fn share_acquaintances(&mut self, process: &Process) {
        if self.config.start == Start::Asking {
            self.log.extend(process.identity.acquaintances());
            let acquainted = self.acquainted(process);
            for peer in self.membership().peers_of(self.config.id) {
                self.say(peer, acquainted.clone());
            }
        }
    }

    /// Takes in the list of nodes that another node has met.
    pub(super) fn on_acquainted(&mut self, process: &mut Process, acquainted: &Acquainted) {
        if !self.leads() {
            // Peers say this in the root group only.
            self.counters.not_for_us += 1;
            return;
        }
        let news = process
            .identity
            .peers
            .on_told(self.config.id, &acquainted.met, process.mark);
        self.log.extend(news.into_iter().map(LogEntry::Met));
    }

    fn judge(&mut self, process: &mut Process, raw: Now, from: NodeId, hello: &Hello) -> Result<Met, Unwelcome> {
        let (own, found) = (self.epochs.history.chains[0], hello.genesis);
        let history = &self.epochs.history;
        let is_other_history = history.chain_of(hello.epoch).is_some_and(|chain| chain != hello.chain);
        let why = if found != own {
            Unwelcome::Genesis { own, found }
        } else if is_other_history && !self.planted.is(Bug::EpochByNumber) {
            Unwelcome::History { epoch: hello.epoch }
        } else {
            let (mark, planted) = (process.mark, self.planted);
            let time = Hlc::from_unix_millis(process.time.corrected(raw).wall.unix_millis());
            return process
                .identity
                .peers
                .on_hello(from, hello, mark, (raw.monotonic, time), planted);
        };
        process.identity.peers.refuse(from, hello.run, why);
        Err(why)
    }

    /// Notes how another node takes this one.
    fn on_reception(
        &mut self,
        process: &mut Process,
        raw: Now,
        from: NodeId,
        hello: &Hello,
        effects: &mut Vec<Effect>,
    ) {
        match hello.reception {
            // Members that know less must not make a majority with an older copy.
            _ if process.identity.outdated.is_some() => {}
            Reception::Taken { run, sent, held_us } if run == process.identity.run => {
                process.identity.refused_by.remove(&from);
                let held = std::time::Duration::from_micros(held_us);
                let trip = raw.monotonic.since(sent).saturating_sub(held);
                // The longer timeouts of an idle cluster are for silence, and not for slow links.
                process.liveness.on_echo(from, trip, held, raw.monotonic, &self.profile);
                process.lead.on_round_trip(from, trip, raw.monotonic);
                process.time.on_answer(from, hello.wall, sent, held, raw.monotonic);
            }
            Reception::Refused { run, why } if run == process.identity.run => {
                if process.identity.refused_by.insert(from, why) != Some(why) {
                    let node = self.config.id;
                    tracing::error!(%node, by = %from, %why, "a peer rejects this node");
                    self.note_if_outdated(process, (from, hello), why);
                    if why.is_of_two_processes() {
                        effects.push(Effect::Halt {
                            why: format!("{from} rejects {node}: {why}"),
                        });
                    }
                }
            }
            // The peer speaks of an earlier run, or has heard of none. A frame tells it of this run
            // soon.
            Reception::Taken { .. } | Reception::Refused { .. } | Reception::Unheard => self.links.schedule.hurry(from),
        }
    }

    /// Takes no part any more, in this run or a later one, if a member has shown that the storage
    /// is an older copy.
    fn note_if_outdated(&mut self, process: &mut Process, (by, hello): (NodeId, &Hello), why: Unwelcome) {
        let is_member = self.membership().is_member(by) && hello.genesis == self.epochs.history.chains[0];
        if is_member && matches!(why, Unwelcome::Restored { .. }) && !self.planted.is(Bug::RefusalWornDown) {
            process.identity.outdated = Some((by, why));
            process.time.forget();
            self.log.push(LogEntry::Outdated { by, why });
        }
    }

    /// Whether a message can be judged now. `hello` is the beginning of its frame. If the sender is
    /// in an epoch that is not known here, it first sends the decrees that led there. Before that,
    /// this node cannot distinguish its messages from those of another history.
    fn is_timely(&self, process: &Process, hello: Option<&Hello>, message: &Message) -> bool {
        let Some(hello) = hello else { return true };
        if matches!(
            message,
            Message::Decided(_) | Message::Declared(_) | Message::Acquainted(_) | Message::Serial(_)
        ) {
            return true;
        }
        let is_known = match self.epochs.history.chain_of(hello.epoch) {
            Some(chain) => chain == hello.chain || self.planted.is(Bug::EpochByNumber),
            None => false,
        };
        is_known && process.time.is_known(self.last_step)
    }

    /// Whether `from` may say this. Every node with a certificate may say how far it has come, and
    /// may ask for streams and snapshots. This is how a learner begins.
    fn may_say(&self, process: &Process, from: NodeId, message: &Message) -> bool {
        let membership = self.membership();
        let is_known = || {
            membership.is_member(from) || membership.is_coordinator(from) || self.epochs.history.former.contains(&from)
        };
        let is_refused = |node| self.leads() && process.identity.peers.is_refused(node);
        match message {
            Message::Fetch(_) | Message::SnapshotRequest(_) | Message::Declared(_) | Message::Serial(_) => true,
            // If this node takes nothing from a node, it does not take that node's row from a third
            // one either.
            Message::Row(row) => row.node == from || is_known() && !is_refused(row.node),
            // `heard_decree` judges how many nodes say the same.
            Message::Decided(_) => true,
            Message::Suspicion(_)
            | Message::Prepare(_)
            | Message::Accept(_)
            | Message::Promise(_)
            | Message::Accepted(_)
            | Message::Outbid(_) => is_known() && (membership.is_member(from) || message.epoch() != membership.epoch),
            // A node that is neither member nor coordinator serves no clients.
            Message::Forward(_) | Message::Ask(_) | Message::Promised(_) => {
                membership.is_member(from) || membership.is_coordinator(from)
            }
            Message::Append(_)
            | Message::Logged(_)
            | Message::Gone(_)
            | Message::SnapshotChunk(_)
            | Message::Acquainted(_) => is_known(),
            Message::Hello(_)
            | Message::Host(_)
            | Message::LegacyFetch(_)
            | Message::LegacyGone(_)
            | Message::LegacyDeclared(_) => false,
        }
    }

    /// Takes in a decree that ends the current epoch. Returns the decree if this node may believe
    /// it.
    ///
    /// A node of an epoch that is known here is believed alone. A learner believes any node,
    /// because it does not know the members yet. While this node was away, others may have taken
    /// the place of all the nodes it knows. So it also believes a decree if as many unknown nodes
    /// report it as make a majority of the members.
    pub(super) fn heard_decree(&mut self, from: NodeId, decided: Decided) -> Option<Decree> {
        let Decided { follows, decree } = decided;
        if decree.ends() != self.membership().epoch {
            return None;
        }
        if follows != self.epochs.history.chain() && !self.planted.is(Bug::EpochByNumber) {
            self.counters.decrees_refused += 1;
            let (node, epoch) = (self.config.id, decree.epoch);
            tracing::error!(%node, %from, %epoch, "rejected an epoch change: the sender has a different epoch history than this node");
            return None;
        }
        if let Err(why) = self.judge_decree(&decree) {
            self.counters.decrees_refused += 1;
            let (node, epoch) = (self.config.id, decree.epoch);
            tracing::error!(%node, %from, %epoch, why, "rejected an invalid epoch change");
            return None;
        }
        let membership = self.membership();
        let is_known =
            membership.is_member(from) || membership.is_coordinator(from) || self.epochs.history.former.contains(&from);
        let is_learning =
            !membership.is_member(self.config.id) && !self.epochs.history.former.contains(&self.config.id);
        // The root group has judged who belongs to the cluster.
        if is_known || is_learning || !self.leads() {
            return Some(decree);
        }
        let (members, needed) = (membership.members.len(), majority(membership.members.len()));
        let hearsay = &mut self.epochs.history.hearsay;
        let (heard, tellers) = hearsay.get_or_insert_with(|| (decree.clone(), BTreeSet::new()));
        if *heard != decree {
            (*heard, *tellers) = (decree.clone(), BTreeSet::new());
        }
        tellers.insert(from);
        // If there is a single member, no other node can have decided anything.
        let is_believed = members > 1 && tellers.len() >= needed;
        if !is_believed {
            self.counters.strangers += 1;
        }
        is_believed.then_some(decree)
    }

    /// Whether the next epoch may start at this time (I-6). A node that has restarted takes the
    /// first instant as final, because the map of the groups is stored there. No record lies that
    /// low, but an epoch starts there if the first one ends before any clock has been read.
    pub(super) fn may_start_at(&self, start: Hlc) -> bool {
        start > self.watermark() || self.has_groups && [start, self.watermark()] == [Hlc::ZERO.next(); 2]
    }

    /// Checks that the current epoch can end with this decree. The error says why no honest
    /// majority can have decided it.
    pub(super) fn judge_decree(&self, decree: &Decree) -> Result<(), &'static str> {
        decree.judge(self.membership())?;
        // Its cut may lie below what is final here. A member that has restarted has forgotten
        // promises that it acknowledged, but no records.
        if !self.may_start_at(decree.start) {
            return Err("I-6: it starts below this node's watermark");
        }
        match decree.members.iter().any(|member| self.is_used_up(*member)) {
            true => Err("it lists a removed member, whose node id cannot be reused"),
            false => Ok(()),
        }
    }

    /// Checks that no node is to join whose number was used by a member that has left.
    pub(super) fn check_numbers(&self, change: &Change) -> Result<(), Refusal> {
        match change.joins().filter(|joins| self.is_used_up(*joins)) {
            Some(joins) => Err(Refusal::Change(ChangeError::UsedUp(joins))),
            None => Ok(()),
        }
    }

    /// Whether a member that has left had the number of `node`. Identity is a matter of the root
    /// group, so a node may return to any other.
    pub(super) fn is_used_up(&self, node: NodeId) -> bool {
        self.leads() && !self.membership().is_member(node) && self.epochs.history.former.contains(&node)
    }

    /// The nodes that take nothing from this node and whose refusal counts, and why. These are the
    /// members. If there is only one member, every other node of the cluster counts. That member's
    /// disk may be a copy from a time before they joined.
    pub(super) fn refused_by_who_counts(&self, process: &Process) -> impl Iterator<Item = (NodeId, Unwelcome)> {
        let membership = self.membership();
        let is_alone = membership.members.len() == 1;
        // The root group judges for the whole process.
        let refusals = self.refused_by(process).filter(|_| self.leads());
        refusals.filter(move |(node, why)| membership.is_member(*node) || is_alone && why.is_of_one_cluster())
    }

    /// Checks that the members accept this node. It fails if so many of them refuse it that no
    /// majority with it is possible. It also fails if one refuses it and no majority has answered
    /// yet.
    pub(super) fn check_admitted(&self, process: &Process) -> Result<(), Refusal> {
        let members = self.membership().members.len();
        let mut refusing = self.refused_by_who_counts(process);
        match refusing.next() {
            Some((by, why))
                if members.saturating_sub(1 + refusing.count()) < majority(members)
                    || !process.time.is_known(self.last_step) =>
            {
                let node = self.config.id;
                Err(Refusal::Outcast { node, by, why })
            }
            _ => Ok(()),
        }
    }
}
