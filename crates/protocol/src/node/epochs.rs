//! How a node goes from one epoch to the next: it takes part in the decision, and installs the
//! decree.
//!
//! This is step 4 of `docs/internals/protocol.md#epoch-changes`. An epoch that has ended stays
//! until its streams are held up to the cut, evaluated here, and flushed by every member. Until
//! then the node serves it to nodes that lack a part.

use super::super::config::Membership;
use super::super::decree::Decree;
use super::super::evaluation::Limit;
use super::super::message::{Decided, Message};
use super::super::pacing::Pacing;
use super::super::reconfiguration::Progress;
use super::super::stream::Stream;
use super::super::{Batch, Bug, Effect, LogEntry, Refusal, Reply, SyncMark};
use super::builds::Unmarked;
use super::door::History;
use super::front::HeldBack;
use super::period::{Appended, Period};
use super::stops::is_outdated;
use super::succession::{Aim, Reached};
use super::{Agreement, GroupState, Now, Process, Replica, Schedule};
use plimsoll_core::id::NodeId;
use plimsoll_core::limits::CEILING_AHEAD_MAX;
use plimsoll_core::quorum::majority;
use plimsoll_core::record::Skip;
use plimsoll_core::time::{Hlc, HybridClock, Monotonic, Timestamp};
use plimsoll_core::transaction::Record;

/// How many decrees go into one frame. A node that needs more asks again.
const DECREES_AT_ONCE: usize = 16;

impl GroupState {
    /// Whether this node may issue timestamps, if it coordinates. It may not while the epoch is
    /// fenced, before the epoch's decree is durable, or after a restart in the epoch. It also may
    /// not before a majority has answered this run, after it has resigned, or while it must make
    /// way.
    pub(super) fn is_issuing(&self, process: &Process) -> bool {
        self.epochs.period.is_open()
            && !self.epochs.period.is_resumed()
            && self.epochs.installing.is_none()
            && self.is_settled_in(process, self.last_step)
            && self.epochs.period.promised() != Some(Hlc::MAX)
            && !self.must_make_way(process)
    }

    /// Whether the coordinators are a minority, and this node hears no majority. It may be that the
    /// others hear it all the same. While its stream grows they would not replace it, and would
    /// pass their requests on to it for ever.
    #[inline]
    fn must_make_way(&self, process: &Process) -> bool {
        let Membership {
            members, coordinators, ..
        } = self.membership();
        let (succession, profile) = (&self.epochs.succession, &self.config.profile);
        coordinators.len() < majority(members.len())
            && self.leads()
            && !succession.hears_majority(&process.liveness, self.last_step, profile)
    }

    /// Whether `hlc` lies further ahead than the clock of any sound node can be, its persisted
    /// bound included. Such messages are counted.
    fn is_beyond_clocks(&mut self, process: &Process, hlc: Hlc, from: NodeId, now: Now) -> bool {
        let bound = self.config.profile.clock_offset_max + CEILING_AHEAD_MAX;
        let ahead_ms = hlc
            .unix_millis()
            .saturating_sub(self.epochs.latest_wall(process, now.wall).unix_millis());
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
        (replica, has_groups, history): (&Replica, bool, &History),
        skip: Option<&Skip>,
    ) -> Reached {
        let voids = |skip: &Skip| {
            skip.as_voiding(|node| history.knows(node, period.membership()))
                .is_some()
        };
        Reached {
            positions: period.durable_positions(),
            clock: clock.last().max(period.last_record()).max(period.ended_at()),
            evaluated: match skip {
                Some(skip) if replica.stops.consent.as_ref() == Some(skip) => skip.start().prev(),
                // Only the engine can tell whether a voiding is safe, and it has not consented.
                Some(skip) if voids(skip) => Hlc::MAX,
                Some(Skip::Record(record)) if has_groups => replica.stops.reached(*record),
                _ => replica.evaluation.reached(skip.and_then(Skip::record)),
            },
        }
    }

    pub(super) fn on_succession(&mut self, process: &mut Process, now: Now, from: NodeId, message: Message) {
        tracing::trace!(node = %self.config.id, %from, is_root = self.leads(), content = ?message, "a message of an epoch change");
        let mut said = Vec::new();
        match message {
            Message::Suspicion(suspicion) => {
                if suspicion.suspects.contains(&from) {
                    process.liveness.on_log_full(from, now.monotonic);
                }
                self.epochs.succession.on_suspicion(from, suspicion, now.monotonic);
            }
            Message::Prepare(prepare) => {
                if !self.membership().is_member(self.config.id) {
                    return;
                }
                let (period, replica) = (
                    &self.epochs.period,
                    (&self.replica, self.has_groups, &self.epochs.history),
                );
                let held = |skip: Option<Skip>| Self::reached(period, &process.clock, replica, skip.as_ref());
                let is_new = self.epochs.succession.on_prepare(
                    &process.liveness,
                    (prepare.ballot, prepare.skip),
                    (process.mark, now.monotonic),
                    &self.config.profile,
                    held,
                    &mut said,
                );
                if is_new {
                    self.epochs.period.fence();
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
                    let lacking = self.epochs.period.beyond(&promise.answer.positions);
                    said.extend(lacking.map(|append| (from, Message::Append(append))));
                }
                let succession = &mut self.epochs.succession;
                succession.on_promise(&process.liveness, from, promise, now.monotonic, &self.config.profile);
            }
            Message::Accept(accept) => {
                if self.membership().is_member(self.config.id) && self.is_acceptable(process, &accept.decree, from, now)
                {
                    let decree = accept.decree.clone();
                    let was_asked = self.epochs.succession.asked() == Some(&decree);
                    self.epochs.succession.on_accept(accept, &mut said);
                    if !was_asked && self.epochs.succession.asked() == Some(&decree) {
                        let (own, profile) = (self.config.id, &self.config.profile);
                        let is_missed = |node| node != own && process.liveness.misses(node, now.monotonic, profile);
                        let ends = self.epochs.period.ends_for(&decree, from, is_missed).into_iter();
                        said.extend(ends.map(|(member, append)| (member, Message::Append(append))));
                    }
                }
            }
            Message::Accepted(accepted) => {
                if let Some(decree) = self.epochs.succession.on_accepted(from, &accepted) {
                    let mut told = self.membership().peers_of(self.config.id);
                    let joins = decree
                        .members
                        .iter()
                        .filter(|member| !self.membership().is_member(**member));
                    told.extend(joins);
                    let follows = self.epochs.history.chain();
                    let decided = |peer| {
                        let decree = decree.clone();
                        (peer, Message::Decided(Decided { follows, decree }))
                    };
                    said.extend(told.into_iter().map(decided));
                    self.install(process, now, decree);
                }
            }
            Message::Outbid(outbid) => self.epochs.succession.on_outbid(&outbid),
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
            | Message::Logged(_)
            | Message::Gone(_)
            | Message::LegacyFetch(_)
            | Message::LegacyGone(_)
            | Message::LegacyDeclared(_)
            | Message::SnapshotRequest(_)
            | Message::SnapshotChunk(_)
            | Message::Declared(_)
            | Message::Acquainted(_)
            | Message::Forward(_)
            | Message::Ask(_)
            | Message::Promised(_)
            | Message::Host(_)
            | Message::Serial(_)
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
    /// later epoch, this node drops the message, and waits for the decrees. A snapshot is served in
    /// either case, since epochs may change faster than a distant node hears of them.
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
        if let Message::SnapshotRequest(request) = &message {
            self.on_snapshot_request(from, request.clone(), effects);
        }
        if epoch > self.membership().epoch {
            return;
        }
        if let Message::Fetch(fetch) = &message
            && let Some(dropped_through) = self.dropped_through(fetch)
        {
            return self.serve_from_log(from, fetch.clone(), dropped_through, effects);
        }
        if matches!(&message, Message::Append(append) if !append.records.is_empty()) && self.is_swamped() {
            return;
        }
        let ended = self
            .epochs
            .ended
            .iter_mut()
            .find(|period| period.membership().epoch == epoch);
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
            (Message::SnapshotChunk(chunk), _) => self.replica.on_chunk(now, from, chunk, effects),
            (Message::Decided(decided), _) => self.epochs.compare_decrees(from, &decided, effects),
            (Message::Row(_) | Message::Prepare(_) | Message::Accept(_) | Message::SnapshotRequest(_), _) => {
                let later = self.epochs.decrees.iter().filter(|decree| decree.ends() >= epoch);
                let later = later.take(DECREES_AT_ONCE).cloned();
                let chained = later.filter_map(|decree| Some((self.epochs.history.chain_of(decree.ends())?, decree)));
                let decided = chained.map(|(follows, decree)| (from, Message::Decided(Decided { follows, decree })));
                let said = decided.collect();
                self.say_all(said);
            }
            _ => {}
        }
    }

    /// Carries on the change that was requested here.
    pub(super) fn reconfigure(&mut self, process: &Process, now: Now, effects: &mut Vec<Effect>) {
        if !self.leads() {
            let aim = self.aim_of_plan(process, now.monotonic);
            return self.epochs.succession.aim(aim, now.monotonic);
        }
        if self.check_learners_code(process, now.monotonic, effects) {
            return;
        }
        // A member that acknowledges in an epoch holds everything before it. If the watermark is
        // above the start, a majority has acknowledged.
        let is_complete = self.epochs.period.watermark().watermark() > self.epochs.epoch_start();
        let evaluated = self.evaluated();
        let (succession, profile) = (&self.epochs.succession, &self.config.profile);
        // A skip is proposed regardless, because evaluation stands still until it is decided.
        let is_sidelined = || succession.is_sidelined(&process.liveness, now.monotonic, profile);
        let progress = match self.epochs.reconfiguration.skips() {
            Some(record) => {
                let standing = (
                    self.epochs.skipped.contains(&self.skip_for(record)),
                    self.has_passed(record),
                );
                let epoch = self.epochs.period.membership().epoch;
                let reconfiguration = &mut self.epochs.reconfiguration;
                reconfiguration.progress_of_skip(standing, epoch, now.monotonic)
            }
            // Another choice may have followed. Otherwise two nodes that each waited for their own
            // choice to stay in force would end one epoch after the other.
            None if self.epochs.reconfiguration.is_made_by(&self.epochs.decrees) => self.epochs.reconfiguration.end(),
            None => self.epochs.reconfiguration.progress(
                self.epochs.period.membership(),
                is_complete,
                evaluated,
                |node| {
                    let health = succession.health(&process.liveness, node, now.monotonic, profile);
                    health.is_heard() && (node == self.config.id || !is_sidelined())
                },
                now.monotonic,
                profile,
            ),
        };
        let (aim, answer) = match progress {
            Progress::Wait => (self.aim_of_wish().filter(|_| is_complete && !is_sidelined()), None),
            Progress::Propose(members, placement) => {
                let aim = Aim {
                    members,
                    placement,
                    skip: None,
                    unasked: Vec::new(),
                };
                (Some(aim), None)
            }
            Progress::Skip(record) => {
                let membership = self.membership();
                let aim = Aim {
                    members: membership.members.clone(),
                    placement: membership.placement.clone(),
                    skip: Some(self.skip_for(record)),
                    unasked: match self.open_proposal_for(record) {
                        Some(proposal) => proposal.unasked.clone(),
                        None => Vec::new(),
                    },
                };
                (Some(aim), None)
            }
            Progress::Done(request) => {
                let epoch = self.membership().epoch;
                (None, Some((request, Reply::Changed { epoch })))
            }
            Progress::Failed(request, error) => (None, Some((request, Reply::Refused(error.into())))),
        };
        self.epochs.succession.aim(aim, now.monotonic);
        effects.extend(answer.map(|(request, reply)| Effect::Reply { request, reply }));
    }

    /// If this node is being shut down and has answered all its own requests, it promises to issue
    /// nothing more in the epoch.
    pub(super) fn resign(&mut self, process: &Process, effects: &mut Vec<Effect>) {
        if !self.front.is_done() {
            return;
        }
        let is_issuing = self.is_issuing(process) && self.epochs.period.promised().is_some();
        if is_issuing {
            self.epochs.period.issue(None, Hlc::MAX, process.mark);
            self.log_held();
            self.raise_positions(process);
            self.links.schedule.hurry_all();
        }
        let holds_nobody = self.epochs.period.promised().is_none()
            || self.epochs.period.watermark().stable(self.config.id) == Hlc::MAX;
        if holds_nobody && !self.front.has_resigned {
            self.front.has_resigned = true;
            effects.push(Effect::Resigned);
        }
    }

    /// Does what is due: attempts to end the epoch, a vote that waited for records, and requests
    /// that waited for a new epoch.
    pub(super) fn succeed(&mut self, process: &mut Process, now: Now, effects: &mut Vec<Effect>) {
        let mut said = Vec::new();
        let succession = &self.epochs.succession;
        if succession.compares_streams(&process.liveness, now.monotonic) {
            // The promises of a group that rests are late on purpose.
            let counts = u32::from(!self.links.schedule.is_resting());
            let (streams, parked) = (self.epochs.period.streams(), self.config.profile.lead_max());
            let lead_of = |node| {
                let ahead = streams.get(&node).map(Stream::ahead);
                ahead
                    .filter(|ahead| process.lead.is_allowed && *ahead < parked)
                    .unwrap_or_default()
            };
            self.epochs.succession.on_compared(
                &process.liveness,
                self.epochs
                    .period
                    .watermark()
                    .behind(now.wall, lead_of)
                    .into_iter()
                    .map(|(node, behind)| (node, behind * counts)),
                now.monotonic,
                &self.config.profile,
            );
        }
        if self.is_settled_in(process, now.monotonic) {
            let succession = &mut self.epochs.succession;
            succession.on_time(&process.liveness, now.monotonic, &self.config.profile, &mut said);
        }
        self.say_all(said);
        // Messages of this node to itself arrive at once.
        while let Some(place) = self.links.outbox.iter().position(|(to, _)| *to == self.config.id) {
            let (own, message) = self.links.outbox.remove(place);
            self.on_message(process, now, own, message, effects);
        }
        if let Some(decree) = self.epochs.succession.asked().cloned() {
            self.epochs.period.fence();
            self.epochs.period.fill(&decree);
            let is_held = self.epochs.period.holds(&decree) || self.planted.is(Bug::VoteWithoutRecords);
            if is_held && self.epochs.succession.vote(process.mark) {
                self.log_vote();
            }
        }
        let is_open = self.is_issuing(process) || self.is_forwarding();
        if !self.front.held_back.is_empty() && is_open && !self.awaits_declarations(process, now.monotonic) {
            self.release_held_back(process, now, effects);
        }
    }

    pub(super) fn on_succession_persisted(&mut self, process: &Process, mark: SyncMark) {
        self.epochs.installing.take_if(|installing| *installing <= mark);
        let mut said = Vec::new();
        let (period, replica) = (
            &self.epochs.period,
            (&self.replica, self.has_groups, &self.epochs.history),
        );
        let reached = |skip: Option<Skip>| Self::reached(period, &process.clock, replica, skip.as_ref());
        self.epochs.succession.on_persisted(mark, reached, &mut said);
        self.say_all(said);
    }

    /// The next batch. It comes from the oldest epoch that is not completely handed out, and
    /// otherwise from the current one.
    pub(super) fn next_batch(&mut self, process: &mut Process, now: Monotonic) -> Option<Batch> {
        self.review_stop(process);

        let bound_out = self.replica.evaluation.bound_out();
        let unfinished = self.epochs.ended.iter().find_map(|period| {
            let decree = period.ended_by().filter(|decree| decree.start > bound_out)?;
            Some((period, decree))
        });
        let (limit, streams) = match unfinished {
            Some((period, decree)) => (Limit::Cut(decree), period.streams()),
            None => (Limit::Watermark(self.watermark()), self.epochs.period.streams()),
        };
        let above_root = self.replica.limit.map(Hlc::next);
        let (evaluated, bytes) = (self.evaluated(), self.replica.allowance.out_bytes);
        let too_many = streams
            .values()
            .filter_map(|stream| stream.first_beyond(evaluated, bytes));
        let promised = self.epochs.succession.acceptor().waits_before.as_ref();
        let waits_before = too_many
            .chain(above_root)
            .chain(promised.map(Skip::start))
            .chain(self.replica.stop().map(|stop| stop.at.hlc))
            .min()
            .map(Timestamp::last_at);
        let (mut stop, marked_upto, has_switched) = (None, self.runs_marked_upto(), self.replica.has_switched);
        let then = unfinished.map_or(self.membership(), |(period, _)| period.membership());
        let (unmarked, mut left) = (self.unmarked(&then.members, &process.declarations), None);
        let stops = |at, record: &Record| {
            if unmarked.holds_back(&record.transaction) {
                left = (unmarked == Unmarked::Leap).then_some(record.hlc);
                return true;
            }
            if self.has_groups && !self.epochs.skips(at) {
                stop = self.replica.stops.check(at, &record.transaction, &process.declarations);
                stop.take_if(|_| is_outdated(&record.transaction, has_switched));
            }
            stop.is_some() || record.hlc > marked_upto && record.transaction.header.build.is_some()
        };
        let evaluation = &mut self.replica.evaluation;
        let batch = evaluation.next_batch((limit, waits_before), streams, now, stops);
        if stop.is_some() {
            self.set_stop(process, stop);
        }
        if let Some(at) = left {
            self.on_forgotten(at);
        }
        let mut batch = batch?;
        self.epochs.pass_over_skipped(&mut batch);
        Some(batch)
    }

    /// Removes the epochs that are evaluated here and flushed by every member.
    pub(super) fn forget_ended(&mut self) {
        self.epochs
            .forget_ended_through(self.droppable().min(self.epochs.period.watermark().flushed_by_all()));
    }

    /// Logs which members the last decree removed from the coordinators, and why.
    fn name_put_out(&self, process: &Process, now: Monotonic) {
        let (node, epoch) = (self.config.id, self.membership().epoch);
        let was_coordinator = |member| {
            let last = self.epochs.ended.back();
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
            self.may_start_at(decree.start) || is_planted,
            "I-6: {} starts at {}, and everything up to {} is final",
            decree.epoch,
            decree.start,
            self.watermark()
        );
        tracing::info!(node = %own, epoch = %decree.epoch, start = %decree.start, "started a new epoch");
        let history = &mut self.epochs.history;
        history.on_installed(self.epochs.period.membership(), &decree);
        self.log_held();
        self.log.push(LogEntry::Decree(decree.clone()));
        self.epochs.installing = Some(process.mark);
        process.clock.begin_epoch(decree.start);
        let offset_max = self.config.profile.clock_offset_max;
        process.time.reach(decree.start, offset_max, now.monotonic);
        let membership = decree.membership();
        let mut ended = std::mem::replace(
            &mut self.epochs.period,
            Period::new(own, membership.clone(), decree.start),
        );
        let mut void = ended.end(&decree);
        let (last, row) = (ended.own_row(), self.epochs.period.own_row());
        (row.evaluated, row.flushed, row.digest) = (last.evaluated, last.flushed, last.digest);
        self.epochs.ended.push_back(ended);
        self.links.schedule = Schedule::new(membership.peers_of(own));
        if self.leads() {
            process.pacing = Pacing::new(now.monotonic);
        }
        let guests = &mut self.links.guests;
        guests.retain(|guest, _| !membership.is_member(*guest) && !membership.is_coordinator(*guest));
        let guests = &self.links.guests;
        guests.keys().for_each(|guest| self.links.schedule.add(*guest));
        self.forget_declarations(process);
        self.stay_active(process, now.monotonic);
        self.replica.agreement = Agreement::new(own, membership.members.len());
        self.epochs.succession =
            self.epochs
                .succession
                .succeed(&mut process.liveness, &self.config, &membership, now.monotonic);
        self.name_put_out(process, now.monotonic);
        self.epochs.skipped.extend(decree.skipped.clone());
        self.replica.stops.consent = None;
        self.epochs.decrees.push(decree);
        self.counters.epoch_changes += 1;
        self.traces.begin_epoch();
        self.counters.reissued += void.len() as u64;
        if self.has_groups {
            self.begin_hosted_epoch(process);
            self.front.void.extend(void.drain(..).map(|record| record.hlc));
        }
        for record in void.into_iter().rev() {
            let request = self.front.submissions.take(record.hlc).map(|one| one.request);
            let transaction = record.transaction.clone();
            let held_back = &mut self.front.held_back;
            held_back.push_front(HeldBack::Transaction { request, transaction });
        }
        let strict = match self.planted.is(Bug::StrictReadCarriedOver) {
            true => Vec::new(),
            false => self.front.reads.take_strict(),
        };
        self.front.held_back.extend(
            strict
                .into_iter()
                .map(|(request, query)| HeldBack::Strict { request, query }),
        );
        self.start_forwarding_over(now.monotonic);
    }

    /// Issues what waited for the epoch. A member that does not coordinate passes it on to a
    /// coordinator.
    fn release_held_back(&mut self, process: &mut Process, now: Now, effects: &mut Vec<Effect>) {
        while let Some(held_back) = self.front.release() {
            let (request, result) = match held_back.clone() {
                HeldBack::Transaction { request, transaction } => (
                    request,
                    self.check_evaluates()
                        .and_then(|()| self.check_code(process, None, now.monotonic, &transaction))
                        .and_then(|_| self.issue_or_forward(process, now, request, transaction)),
                ),
                HeldBack::Routed(..) => unreachable!("the host issues it"),
                HeldBack::Strict { request, query } => (
                    Some(request),
                    self.on_read(process, now, request, super::ReadMode::Strict, query, effects),
                ),
            };
            match (result, request) {
                (Err(Refusal::ClockExhausted), _) => {
                    // The ceiling will be durable soon.
                    self.front.held_back.push_front(held_back);
                    return;
                }
                (Err(refusal), Some(request)) => {
                    effects.push(Reply::Refused(refusal).to(request));
                }
                (Err(_), None) | (Ok(()), _) => {}
            }
        }
    }

    fn log_vote(&mut self) {
        let (epoch, acceptor) = (self.membership().epoch, self.epochs.succession.acceptor().clone());
        assert!(
            !self.epochs.period.is_open(),
            "I-4: a promise or vote is written while {epoch} is not fenced"
        );
        self.log_held();
        self.log.push(LogEntry::Vote { epoch, acceptor });
    }

    /// Writes to the log how far the streams of the epoch are held. Answers and votes depend on it,
    /// and after a restart the records alone do not show it.
    pub(super) fn log_held(&mut self) {
        let (epoch, positions) = (self.membership().epoch, self.epochs.period.positions());
        self.log.push(LogEntry::Held { epoch, positions });
    }

    fn say_all(&mut self, said: Vec<(NodeId, Message)>) {
        for (to, message) in said {
            self.say(to, message);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::Recovered;
    use crate::host::{Host, Restart};
    use crate::testing::{config, node};
    use plimsoll_core::groups::{GroupMap, Layout};
    use plimsoll_core::id::{Epoch, GroupId};

    #[test]
    fn a_node_that_has_stored_only_the_map_accepts_an_epoch_from_before_any_clock_was_read() {
        let (nodes, first) = ([1, 2, 3].map(node), Hlc::ZERO.next());
        let layout = Arc::new(Layout::zoned(GroupMap::new(2, []).unwrap(), &nodes, 3).unwrap());
        let judge = |flushed: Hlc| {
            let restart = Restart {
                recovered: &Recovered::default(),
                flushed: &[(GroupId::ROOT, flushed)].into(),
                now: Monotonic(0),
            };
            let (_, root) = Host::new(&config(node(3)), Arc::clone(&layout), Some(restart));
            root.state.judge_decree(&Decree {
                epoch: Epoch::FIRST.next(),
                cut: nodes.map(|node| (node, Hlc::ZERO)).to_vec(),
                start: first,
                members: nodes.to_vec(),
                coordinators: nodes.to_vec(),
                placement: root.membership().placement.clone(),
                skipped: None,
            })
        };
        assert_eq!(judge(first), Ok(()));
        assert!(judge(first.next()).is_err());
    }
}
