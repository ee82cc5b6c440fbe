//! How a node goes from one epoch to the next: it takes part in the decision, and installs the
//! decree.
//!
//! This is step 4 of `docs/internals/protocol.md#epoch-changes`. An epoch that has ended stays
//! until its streams are held up to the cut, evaluated here, and flushed by every member. Until
//! then the node serves it to nodes that lack a part.

use super::super::decree::Decree;
use super::super::evaluation::Limit;
use super::super::message::{Decided, Message};
use super::super::pacing::Pacing;
use super::super::reconfiguration::Progress;
use super::super::{Batch, Bug, Effect, LogEntry, Query, Refusal, Reply, SyncMark};
use super::period::{Appended, Period};
use super::succession::{Aim, Reached};
use super::{Agreement, Evaluation, GroupState, Hosted, Now, Process, Schedule};
use crate::id::{NodeId, RequestId};
use crate::limits::CEILING_AHEAD_MAX;
use crate::names::tracing;
use crate::time::{Hlc, HybridClock, Monotonic, Timestamp, WallTime};
use crate::transaction::{Record, Transaction};

/// How many decrees go into one frame. A node that needs more asks again.
const DECREES_AT_ONCE: usize = 16;

/// What waits until this node may issue.
#[derive(Clone, Debug, Hash)]
pub(super) enum HeldBack {
    /// A client's transaction. It is new, or a decree has made it void. Without a request, no
    /// caller waits for it here.
    Transaction {
        request: Option<RequestId>,
        transaction: Transaction,
    },
    /// A strict read: it needs a promise.
    Strict { request: RequestId, query: Query },
}

impl GroupState {
    /// Whether this node may issue timestamps, if it coordinates. It may not while the epoch is
    /// fenced, before the epoch's decree is durable, or after a restart in the epoch. It also may
    /// not before a majority has answered this run, or after it has resigned.
    pub(super) fn is_issuing(&self, process: &Process) -> bool {
        self.period.is_open()
            && !self.period.is_resumed()
            && self.installing.is_none()
            && self.is_settled_in(process, self.last_step)
            && self.period.promised() != Some(Hlc::MAX)
    }

    /// Whether this node may acknowledge. It may once the decree that began the epoch is durable,
    /// and this node holds everything before the epoch.
    pub(super) fn is_installed(&self) -> bool {
        let is_complete = |period: &Period| period.ended_by().is_none_or(|decree| period.holds(decree));
        self.installing.is_none() && self.ended.iter().all(is_complete)
    }

    /// The time, but not before the epoch's start, on which a majority has agreed. It is also not
    /// before the bound with which this run began. What was issued stays issued, however fast the
    /// clocks were.
    pub(super) fn latest_wall(&self, process: &Process, wall: WallTime) -> WallTime {
        let latest = self.epoch_start().max(process.floor).max(process.started);
        wall.max(WallTime(latest.unix_millis() * 1000))
            .max(process.time.latest())
    }

    /// Whether `hlc` lies further ahead than the clock of any sound node can be, its persisted
    /// bound included. Such messages are counted.
    fn is_beyond_clocks(&mut self, process: &Process, hlc: Hlc, from: NodeId, now: Now) -> bool {
        let bound = self.config.profile.clock_offset_max + CEILING_AHEAD_MAX;
        let ahead_ms = hlc
            .unix_millis()
            .saturating_sub(self.latest_wall(process, now.wall).unix_millis());
        let is_beyond = u128::from(ahead_ms) > bound.as_millis();
        if is_beyond {
            self.counters.ahead_of_clock += 1;
            let node = self.config.id;
            tracing::warn!(%node, %from, ahead_ms, "ignoring an epoch change that is too far ahead of this node's clock; check both nodes' clocks");
        }
        is_beyond
    }

    /// How far this node has come, for the answer to a prepare. The clock lies above every record
    /// that the node holds, and above the last promise of streams that have ended, so the next
    /// epoch starts above these. `skip` is the record that the proposer wants to skip, if there is
    /// one.
    fn reached(
        period: &Period,
        clock: &HybridClock,
        (evaluation, hosted): (&Evaluation, Option<&Hosted>),
        skip: Option<Timestamp>,
    ) -> Reached {
        Reached {
            positions: period.durable_positions(),
            clock: clock.last().max(period.last_record()).max(period.ended_at()),
            evaluated: match hosted.zip(skip) {
                Some((hosted, record)) => hosted.stops.reached(record),
                None => evaluation.reached(skip),
            },
        }
    }

    pub(super) fn hold_back(&mut self, held_back: HeldBack) -> Result<(), Refusal> {
        let limit = self.config.profile.submissions_max;
        if self.held_back.len() >= limit {
            let what = "requests wait for the next epoch";
            return Err(Refusal::Overloaded {
                what: what.into(),
                limit,
            });
        }
        self.held_back.push_back(held_back);
        Ok(())
    }

    pub(super) fn on_succession(&mut self, process: &mut Process, now: Now, from: NodeId, message: Message) {
        let mut said = Vec::new();
        match message {
            Message::Prepare(prepare) => {
                if !self.membership().is_member(self.config.id) {
                    return;
                }
                let (period, clock, evaluation) =
                    (&self.period, &process.clock, (&self.evaluation, self.hosted.as_deref()));
                let held = |skip| Self::reached(period, clock, evaluation, skip);
                let is_new = self.succession.on_prepare(
                    &process.liveness,
                    (prepare.ballot, prepare.skip),
                    (process.mark, now.monotonic),
                    &self.config.profile,
                    held,
                    &mut said,
                );
                if is_new {
                    self.period.fence();
                    self.log_vote();
                    if self.planted.is(Bug::LateSyncRaisesFencedRow) {
                        self.on_succession_persisted(process, process.mark);
                    }
                }
            }
            Message::Promise(promise) if self.is_beyond_clocks(process, promise.answer.clock, from, now) => {}
            Message::Promise(promise) => {
                if from != self.config.id {
                    // A member must hold all streams up to the cut before it votes. So this node
                    // sends it at once what it lacks.
                    let lacking = self.period.beyond(&promise.answer.positions);
                    said.extend(lacking.map(|append| (from, Message::Append(append))));
                }
                self.succession
                    .on_promise(from, promise, now.monotonic, &self.config.profile);
            }
            Message::Accept(accept) => {
                if self.membership().is_member(self.config.id) && self.is_acceptable(process, &accept.decree, from, now)
                {
                    let decree = accept.decree.clone();
                    let was_asked = self.succession.asked() == Some(&decree);
                    self.succession.on_accept(accept, &mut said);
                    if !was_asked && self.succession.asked() == Some(&decree) {
                        let ends = self.period.ends_for(&decree, from).into_iter();
                        said.extend(ends.map(|(member, append)| (member, Message::Append(append))));
                    }
                }
            }
            Message::Accepted(accepted) => {
                if let Some(decree) = self.succession.on_accepted(from, &accepted) {
                    let mut told = self.membership().peers_of(self.config.id);
                    let joins = decree
                        .members
                        .iter()
                        .filter(|member| !self.membership().is_member(**member));
                    told.extend(joins);
                    let follows = self.history.chain();
                    let decided = |peer| {
                        let decree = decree.clone();
                        (peer, Message::Decided(Decided { follows, decree }))
                    };
                    said.extend(told.into_iter().map(decided));
                    self.install(process, now, decree);
                }
            }
            Message::Outbid(outbid) => self.succession.on_outbid(&outbid),
            Message::Decided(decided) => {
                if let Some(decree) = self.heard_decree(from, decided)
                    && !self.must_first_store(&decree)
                {
                    self.install(process, now, decree);
                }
            }
            Message::Append(_)
            | Message::Row(_)
            | Message::Fetch(_)
            | Message::Gone(_)
            | Message::SnapshotRequest(_)
            | Message::SnapshotChunk(_)
            | Message::Declared(_)
            | Message::Acquainted(_)
            | Message::Forward(_)
            | Message::Ask(_)
            | Message::Promised(_)
            | Message::Host(_)
            | Message::Hello(_) => unreachable!("routed elsewhere"),
        }
        self.say_all(said);
    }

    /// Whether this member may vote for the decree.
    fn is_acceptable(&mut self, process: &Process, decree: &Decree, from: NodeId, now: Now) -> bool {
        if self.is_beyond_clocks(process, decree.start, from, now) {
            return false;
        }
        let is_planted = self.planted.is(Bug::LowestCut) || self.planted.is(Bug::StartBelowPromise);
        match self.judge_decree(decree).err().filter(|_| !is_planted) {
            Some(why) => {
                self.counters.decrees_refused += 1;
                let (node, epoch) = (self.config.id, decree.epoch);
                tracing::error!(%node, %from, %epoch, why, "not voting for an invalid epoch change");
                false
            }
            None => true,
        }
    }

    /// Handles a message of another epoch. If the epoch has ended here, this node completes and
    /// serves its streams, and tells nodes that are still in it which decrees followed. If it is a
    /// later epoch, this node drops the message, and waits for the decrees.
    pub(super) fn on_other_epoch(
        &mut self,
        process: &Process,
        now: Now,
        from: NodeId,
        message: Message,
        effects: &mut Vec<Effect>,
    ) {
        let epoch = message.epoch();
        self.counters.other_epoch += 1;
        if epoch > self.membership().epoch {
            return;
        }
        if let Message::Fetch(fetch) = &message
            && let Some(gone) = self.gone(fetch)
        {
            return self.say(from, Message::Gone(gone));
        }
        if matches!(&message, Message::Append(append) if !append.records.is_empty()) && self.is_swamped() {
            return;
        }
        let ended = self.ended.iter_mut().find(|period| period.membership().epoch == epoch);
        match (message, ended) {
            (Message::Append(append), Some(period)) => {
                let coordinator = append.coordinator;
                let is_wanted = period.membership().is_coordinator(coordinator)
                    && (coordinator != self.config.id || period.is_resumed());
                if is_wanted {
                    let positions = period.positions();
                    if let Appended::Accepted(records) = period.on_append(from, append, process.mark, now.monotonic)
                        && !records.is_empty()
                    {
                        self.log.push(LogEntry::Records {
                            epoch,
                            coordinator,
                            records,
                        });
                    }
                    if period.positions() != positions {
                        // The stream is complete now, and no later message would lead to this
                        // entry.
                        let positions = period.positions();
                        self.log.push(LogEntry::Held { epoch, positions });
                    }
                }
            }
            (Message::Fetch(fetch), Some(period)) => {
                let pieces: Vec<_> = period.piece(&fetch).map(Message::Append).collect();
                pieces.into_iter().for_each(|piece| self.say(from, piece));
            }
            (Message::Gone(gone), _) => self.on_gone(from, &gone),
            (Message::SnapshotChunk(chunk), _) => self.on_chunk(now, from, chunk, effects),
            (Message::Decided(decided), _) => self.compare_decrees(from, &decided, effects),
            (Message::Row(_) | Message::Prepare(_) | Message::Accept(_) | Message::SnapshotRequest(_), _) => {
                let later = self.decrees.iter().filter(|decree| decree.ends() >= epoch);
                let later = later.take(DECREES_AT_ONCE).cloned();
                let chained = later.filter_map(|decree| Some((self.history.chain_of(decree.ends())?, decree)));
                let decided = chained.map(|(follows, decree)| (from, Message::Decided(Decided { follows, decree })));
                let said = decided.collect();
                self.say_all(said);
            }
            _ => {}
        }
    }

    /// Compares another node's decree for an ended epoch with the one that was installed here.
    /// Members do not lie. So if a member has a different decree, two majorities have decided
    /// differently.
    fn compare_decrees(&self, from: NodeId, decided: &Decided, effects: &mut Vec<Effect>) {
        let Decided { follows, decree } = decided;
        let installed = self.decrees.iter().find(|installed| installed.epoch == decree.epoch);
        let is_same_way = self.history.chain_of(decree.ends()) == Some(*follows);
        if let Some(installed) = installed.filter(|installed| *installed != decree)
            && is_same_way
            && self.membership().is_member(from)
        {
            let why = format!("I-5: {from} knows {decree:?}, and here it is {installed:?}");
            effects.push(Effect::Halt { why });
        }
    }

    /// Carries on the change that was requested here.
    pub(super) fn reconfigure(&mut self, process: &Process, now: Now, effects: &mut Vec<Effect>) {
        if !self.leads() {
            let aim = self.aim_of_plan(process, now.monotonic);
            return self.succession.aim(aim, now.monotonic);
        }
        if self.check_learners_code(process, now.monotonic, effects) {
            return;
        }
        // A member that acknowledges in an epoch holds everything before it. If the watermark is
        // above the start, a majority has acknowledged.
        let is_complete = self.period.watermark().watermark() > self.epoch_start();
        let evaluated = self.evaluated();
        let (succession, profile) = (&self.succession, &self.config.profile);
        let progress = match self.reconfiguration.skips() {
            Some(record) => {
                let standing = (self.skipped.contains(&record), self.has_passed(record));
                let epoch = self.period.membership().epoch;
                self.reconfiguration.progress_of_skip(standing, epoch, now.monotonic)
            }
            // Another choice may have followed. Otherwise two nodes that each waited for their own
            // choice to stay in force would end one epoch after the other.
            None if self.reconfiguration.is_made_by(&self.decrees) => self.reconfiguration.end(),
            None => self.reconfiguration.progress(
                self.period.membership(),
                is_complete,
                evaluated,
                |node| succession.is_live(&process.liveness, node, now.monotonic, profile),
                now.monotonic,
                profile,
            ),
        };
        let (aim, answer) = match progress {
            Progress::Wait => (None, None),
            Progress::Propose(members, placement) => {
                let aim = Aim {
                    members,
                    placement,
                    skip: None,
                };
                (Some(aim), None)
            }
            Progress::Skip(record) => {
                let membership = self.membership();
                let aim = Aim {
                    members: membership.members.clone(),
                    placement: membership.placement.clone(),
                    skip: Some(record),
                };
                (Some(aim), None)
            }
            Progress::Done(request) => {
                let epoch = self.membership().epoch;
                (None, Some((request, Reply::Changed { epoch })))
            }
            Progress::Failed(request, error) => (None, Some((request, Reply::Refused(error.into())))),
        };
        self.succession.aim(aim, now.monotonic);
        effects.extend(answer.map(|(request, reply)| Effect::Reply { request, reply }));
    }

    /// If this node is being shut down and has answered all its own requests, it promises to issue
    /// nothing more in the epoch.
    pub(super) fn resign(&mut self, process: &Process, effects: &mut Vec<Effect>) {
        let is_busy = !self.submissions.is_empty() || !self.held_back.is_empty() || !self.forwarding.is_empty();
        if !self.is_resigning || is_busy {
            return;
        }
        let is_issuing = self.is_issuing(process) && self.period.promised().is_some();
        if is_issuing {
            self.period.issue(None, Hlc::MAX, process.mark);
            self.log_held();
            self.raise_positions(process);
            self.schedule.hurry_all();
        }
        let holds_nobody =
            self.period.promised().is_none() || self.period.watermark().stable(self.config.id) == Hlc::MAX;
        if holds_nobody && !self.has_resigned {
            self.has_resigned = true;
            effects.push(Effect::Resigned);
        }
    }

    /// Does what is due: attempts to end the epoch, a vote that waited for records, and requests
    /// that waited for a new epoch.
    pub(super) fn succeed(&mut self, process: &mut Process, now: Now, effects: &mut Vec<Effect>) {
        let mut said = Vec::new();
        if self.succession.compares_streams(&process.liveness, now.monotonic) {
            self.succession.on_compared(
                &process.liveness,
                self.period.watermark().behind(now.wall),
                now.monotonic,
            );
        }
        if self.is_settled_in(process, now.monotonic) {
            self.succession
                .on_time(&process.liveness, now.monotonic, &self.config.profile, &mut said);
        }
        self.say_all(said);
        // Messages of this node to itself arrive at once.
        while let Some(place) = self.outbox.iter().position(|(to, _)| *to == self.config.id) {
            let (own, message) = self.outbox.remove(place);
            self.on_message(process, now, own, message, effects);
        }
        if let Some(decree) = self.succession.asked().cloned() {
            self.period.fence();
            self.period.fill(&decree);
            let is_held = self.period.holds(&decree) || self.planted.is(Bug::VoteWithoutRecords);
            if is_held && self.succession.vote(process.mark) {
                self.log_vote();
            }
        }
        let is_open = self.is_issuing(process) || self.is_forwarding();
        if !self.held_back.is_empty() && is_open && !self.awaits_declarations(process, now.monotonic) {
            self.release_held_back(process, now, effects);
        }
    }

    pub(super) fn on_succession_persisted(&mut self, process: &Process, mark: SyncMark) {
        self.installing.take_if(|installing| *installing <= mark);
        let mut said = Vec::new();
        let (period, clock, evaluation) = (&self.period, &process.clock, (&self.evaluation, self.hosted.as_deref()));
        let reached = |skip| Self::reached(period, clock, evaluation, skip);
        self.succession.on_persisted(mark, reached, &mut said);
        self.say_all(said);
    }

    /// The next batch. It comes from the oldest epoch that is not completely handed out, and
    /// otherwise from the current one.
    pub(super) fn next_batch(&mut self, process: &mut Process, now: Monotonic) -> Option<Batch> {
        self.review_stop(process);
        if self.allowance.is_paused {
            return None;
        }
        let bound_out = self.evaluation.bound_out();
        let unfinished = self.ended.iter().find_map(|period| {
            let decree = period.ended_by().filter(|decree| decree.start > bound_out)?;
            Some((period, decree))
        });
        let (limit, streams) = match unfinished {
            Some((period, decree)) => (Limit::Cut(decree), period.streams()),
            None => (Limit::Watermark(self.watermark()), self.period.streams()),
        };
        let above_root = self.limit().map(Hlc::next);
        let (evaluated, bytes) = (self.evaluated(), self.allowance.out_bytes);
        let too_many = streams
            .values()
            .filter_map(|stream| stream.first_beyond(evaluated, bytes));
        let waits_before = too_many
            .chain(above_root)
            .map(Timestamp::last_at)
            .chain(self.succession.acceptor().waits_before)
            .chain(self.stop().map(|stop| stop.at))
            .min();
        let mut stop = None;
        let stops = |at, record: &Record| {
            let hosted = self.hosted.as_ref().filter(|_| !self.skipped.contains(&at));
            stop = hosted.and_then(|hosted| hosted.stops.check(at, &record.transaction, &process.declarations));
            stop.is_some()
        };
        let batch = self.evaluation.next_batch((limit, waits_before), streams, now, stops);
        if stop.is_some() {
            self.set_stop(process, stop);
        }
        let mut batch = batch?;
        self.pass_over_skipped(&mut batch);
        Some(batch)
    }

    /// Removes the epochs that are evaluated here and flushed by every member.
    pub(super) fn forget_ended(&mut self) {
        self.forget_ended_through(self.droppable().min(self.period.watermark().flushed_by_all()));
    }

    /// Logs which members the last decree removed from the coordinators, and why.
    fn name_put_out(&self, process: &Process, now: Monotonic) {
        let (node, epoch) = (self.config.id, self.membership().epoch);
        let was_coordinator = |member| {
            let last = self.ended.back();
            last.is_some_and(|last| last.membership().is_coordinator(member))
        };
        for (member, rest) in self
            .resting(process, now)
            .iter()
            .filter(|(member, _)| was_coordinator(**member))
        {
            tracing::warn!(%node, %member, %epoch, "{rest}");
        }
    }

    /// Begins the epoch of `decree`, if it is the next one here.
    fn install(&mut self, process: &mut Process, now: Now, decree: Decree) {
        if decree.ends() != self.membership().epoch {
            return;
        }
        let own = self.config.id;
        let is_planted = self.planted.is(Bug::LowestCut) || self.planted.is(Bug::StartBelowPromise);
        assert!(
            decree.start > self.watermark() || is_planted,
            "I-6: {} starts at {}, and everything up to {} is final",
            decree.epoch,
            decree.start,
            self.watermark()
        );
        tracing::info!(node = %own, epoch = %decree.epoch, start = %decree.start, "started a new epoch");
        self.history.on_installed(self.period.membership(), &decree);
        self.log_held();
        self.log.push(LogEntry::Decree(decree.clone()));
        self.installing = Some(process.mark);
        process.clock.begin_epoch(decree.start);
        let offset_max = self.config.profile.clock_offset_max;
        process.time.reach(decree.start, offset_max, now.monotonic);
        let membership = decree.membership();
        let mut ended = std::mem::replace(&mut self.period, Period::new(own, membership.clone(), decree.start));
        let mut void = ended.end(&decree);
        let (last, row) = (ended.own_row(), self.period.own_row());
        (row.evaluated, row.flushed, row.digest) = (last.evaluated, last.flushed, last.digest);
        self.ended.push_back(ended);
        self.schedule = Schedule::new(membership.peers_of(own));
        if self.leads() {
            process.pacing = Pacing::new(now.monotonic);
        }
        self.guests
            .retain(|guest, _| !membership.is_member(*guest) && !membership.is_coordinator(*guest));
        self.guests.keys().for_each(|guest| self.schedule.add(*guest));
        self.forget_declarations(process);
        self.stay_active(process, now.monotonic);
        self.agreement = Agreement::new(own, membership.members.len());
        self.succession = self
            .succession
            .succeed(&mut process.liveness, &self.config, &membership, now.monotonic);
        self.name_put_out(process, now.monotonic);
        self.skipped.extend(decree.skipped);
        self.decrees.push(decree);
        self.counters.epoch_changes += 1;
        self.traces.begin_epoch();
        self.counters.reissued += void.len() as u64;
        self.begin_hosted_epoch(process);
        if let Some(hosted) = &mut self.hosted {
            hosted.void.extend(void.drain(..).map(|record| record.hlc));
        }
        for record in void.into_iter().rev() {
            let request = self.submissions.take(record.hlc);
            let transaction = record.transaction.clone();
            self.held_back
                .push_front(HeldBack::Transaction { request, transaction });
        }
        let strict = match self.planted.is(Bug::StrictReadCarriedOver) {
            true => Vec::new(),
            false => self.reads.take_strict(),
        };
        self.held_back.extend(
            strict
                .into_iter()
                .map(|(request, query)| HeldBack::Strict { request, query }),
        );
        self.start_forwarding_over(now.monotonic);
    }

    /// Issues what waited for the epoch. A member that does not coordinate passes it on to a
    /// coordinator.
    fn release_held_back(&mut self, process: &mut Process, now: Now, effects: &mut Vec<Effect>) {
        while let Some(held_back) = self.held_back.pop_front() {
            let (request, result) = match held_back.clone() {
                HeldBack::Transaction { request, transaction } => (
                    request,
                    self.check_evaluates()
                        .and_then(|()| self.check_code(process, None, now.monotonic, &transaction))
                        .and_then(|_| self.issue_or_forward(process, now, request, transaction)),
                ),
                HeldBack::Strict { request, query } => (
                    Some(request),
                    self.on_read(process, now, request, super::ReadMode::Strict, query, effects),
                ),
            };
            match (result, request) {
                (Err(Refusal::ClockExhausted), _) => {
                    // The ceiling will be durable soon.
                    self.held_back.push_front(held_back);
                    return;
                }
                (Err(refusal), Some(request)) => {
                    effects.push(Effect::Reply {
                        request,
                        reply: Reply::Refused(refusal),
                    });
                }
                (Err(_), None) | (Ok(()), _) => {}
            }
        }
    }

    fn log_vote(&mut self) {
        let (epoch, acceptor) = (self.membership().epoch, self.succession.acceptor().clone());
        assert!(
            !self.period.is_open(),
            "I-4: a promise or vote is written while {epoch} is not fenced"
        );
        self.log_held();
        self.log.push(LogEntry::Vote { epoch, acceptor });
    }

    /// Writes to the log how far the streams of the epoch are held. Answers and votes depend on it,
    /// and after a restart the records alone do not show it.
    pub(super) fn log_held(&mut self) {
        let (epoch, positions) = (self.membership().epoch, self.period.positions());
        self.log.push(LogEntry::Held { epoch, positions });
    }

    fn say_all(&mut self, said: Vec<(NodeId, Message)>) {
        for (to, message) in said {
            self.say(to, message);
        }
    }
}
