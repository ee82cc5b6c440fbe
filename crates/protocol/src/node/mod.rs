//! One node of the protocol: it takes an input, routes it between the machines, and says what the
//! driver must do.
//!
//! A step handles its input, and then does what is due, always in one order: the ceiling,
//! time-outs, the promise, the log, the watermark, evaluation, reads, and last the frames. So a
//! frame includes everything that the step has learned. Some content must be durable before a frame
//! says it. The positions ensure this: they rise only after their sync mark has come back.
//!
//! A [`Node`] has two parts: what its process has once (`Process`), and the state of one group
//! (`GroupState`). Handlers are methods of the second, and borrow the first if they need it.
//!
//! The tests of whole nodes are in `tests/protocol.rs` and in the simulator.

mod allowance;
mod builds;
mod code;
mod counters;
mod delegation;
mod door;
mod epochs;
mod fetching;
mod fingerprint;
mod forwards;
mod frames;
mod front;
mod hosted;
mod identity;
mod inspection;
mod moves;
mod parts;
mod period;
mod process;
mod requests;
mod restatement;
mod snapshots;
mod standing;
mod step;
mod stops;
mod succession;
mod thrift;
pub mod witness;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::Duration;

pub use super::detector::{CRASH_LOOP_ENDS_AFTER, PeerHealth, Rest};
use allowance::Allowance;
pub use counters::Counters;
use door::History;
pub(crate) use front::{Front, HeldBack};

pub(crate) use moves::Plan;
use parts::{Epochs, Links, Replica};
use period::{Appended, Period};
pub(crate) use process::Process;
pub use requests::check_size;
pub use standing::{Standing, Stop};
use succession::Succession;

use super::agreement::Agreement;
use super::config::{Membership, NodeConfig, Profile, Start};

use super::evaluation::Evaluation;

use super::message::{Append, Message};
use super::pacing::Schedule;
use super::parking::Parking;

use super::reconfiguration::Reconfiguration;

use super::trace::Traces;
use super::transfer::Transfer;
use super::{
    Acceptor, Bug, Divergence, Doubt, Effect, Evaluated, LogEntry, Planted, ReadMode, Recovered, Refusal, SyncMark,
};
use plimsoll_core::id::{GroupId, NodeId, RequestId};
use plimsoll_core::lattice::Row;
use plimsoll_core::limits::UNSTABLE_BYTES_MAX;
use plimsoll_core::time::{Hlc, HybridClock, Monotonic, Now, Timestamp};
use plimsoll_core::transaction::{Abort, LOG_TARGET, Outcome, Settlement};

/// The protocol state of one node.
#[derive(Clone)]
pub struct Node {
    /// In the node of a group that owns keys, this one stays idle, because the group borrows that
    /// of the root group's node. It is there for the public methods, which every node has.
    pub(super) process: Process,
    pub(super) state: GroupState,
}

/// What a process knows of one group: its epochs, streams and watermark, and the requests that wait
/// for them. A cluster without groups has only the root group.
#[derive(Clone)]
pub(crate) struct GroupState {
    pub(crate) epochs: Epochs,
    pub(crate) replica: Replica,
    pub(crate) front: Front,
    links: Links,
    config: NodeConfig,
    /// The time constants that the node was given. Those in `config` allow longer silences while
    /// other nodes may sleep.
    profile: Profile,
    /// What this step writes to the log, under the mark of the process.
    log: Vec<LogEntry>,
    last_step: Monotonic,
    has_groups: bool,
    counters: Counters,
    /// For checkers only.
    planted: Planted,
    pub(crate) traces: Traces,
}

impl Node {
    /// A node that has just started with empty versions.
    ///
    /// It never issues at or below `floor`, which is the durable ceiling of the run before, or
    /// [`Hlc::ZERO`].
    pub fn new(config: NodeConfig, membership: Membership, floor: Hlc) -> Self {
        let mut process = Process::new(&config, &membership, &Recovered::default(), Monotonic(0));
        process.clock = HybridClock::new(floor);
        let state = GroupState::new(config, membership);
        Self { process, state }
    }

    /// A node that starts again with what it had written.
    ///
    /// `genesis` is the membership of the first epoch. `recovered` is the content of the log. The
    /// versions hold everything up to `evaluated`.
    ///
    /// The node stores data and votes at once. It issues nothing in an epoch that it had installed
    /// before, and proposes another epoch instead.
    pub fn recover(
        config: NodeConfig,
        genesis: Membership,
        recovered: &Recovered,
        evaluated: Hlc,
        now: Monotonic,
    ) -> Self {
        let state = GroupState::recover(config, genesis, recovered, evaluated, now);
        let mut process = Process::new(&state.config, state.membership(), recovered, now);
        process.clock.begin_epoch(state.epochs.epoch_start());
        Self { process, state }
    }

    /// Plants a bug, so that a checker can show that it finds the bug. Never use it in production.
    pub fn plant(&mut self, bug: super::Bug) {
        self.state.planted = Planted::only(bug);
        self.state.epochs.succession.plant(self.state.planted);
        if bug == super::Bug::StreamContinued {
            self.state.epochs.period.continue_stream();
            self.state.epochs.succession.continue_stream();
        }
    }
}

impl GroupState {
    fn new(config: NodeConfig, membership: Membership) -> Self {
        Self {
            epochs: Epochs {
                history: History::new(&config, &membership, &Recovered::default()),
                period: Period::new(config.id, membership.clone(), Hlc::ZERO),
                ended: VecDeque::new(),
                decrees: Vec::new(),
                skipped: BTreeSet::new(),
                installing: None,
                succession: Succession::new(&config, &membership, Monotonic(0)),
                reconfiguration: Reconfiguration::new(config.id),
                bounds: Default::default(),
                promises: None,
                keeps_promises: false,
                moves: Default::default(),
            },
            replica: Replica {
                evaluation: Evaluation::new(Hlc::ZERO),
                transfer: Transfer::default(),
                last_snapshot: Hlc::ZERO,
                replay: None,
                agreement: Agreement::new(config.id, membership.members.len()),
                quarantine: None,
                allowance: Allowance::default(),
                exists: true,
                limit: None,
                stops: Default::default(),
                has_switched: false,
                is_holding: false,
            },
            front: Front::default(),
            links: Links {
                schedule: Schedule::new(membership.peers_of(config.id)),
                parking: Parking::default(),
                outbox: Vec::new(),
                due: Vec::new(),
                peers: Vec::new(),
                guests: BTreeMap::new(),
            },
            log: Vec::new(),
            last_step: Monotonic(0),
            has_groups: false,
            counters: Counters::default(),
            traces: Traces::default(),
            planted: Planted::default(),
            profile: config.profile.clone(),
            config,
        }
    }

    fn recover(config: NodeConfig, genesis: Membership, recovered: &Recovered, evaluated: Hlc, now: Monotonic) -> Self {
        let mut state = Self::new(config, genesis.clone());
        state.epochs.history = History::new(&state.config, &genesis, recovered);
        state.epochs.decrees = recovered.decrees().cloned().collect();
        state.epochs.skipped = state
            .epochs
            .decrees
            .iter()
            .filter_map(|decree| decree.skipped.clone())
            .collect();
        let own = state.config.id;
        let (mut membership, mut start) = (genesis, Hlc::ZERO);
        for decree in recovered.decrees() {
            // If a snapshot covers an epoch, the log may still hold parts of it. No node needs
            // them.
            if decree.start > recovered.covered(evaluated) {
                let mut period = Period::recover(own, membership, start, recovered, evaluated, Some(decree));
                period.end(decree);
                state.epochs.ended.push_back(period);
            }
            (membership, start) = (decree.membership(), decree.start);
        }
        let vote = recovered.vote(membership.epoch);
        state.epochs.period = Period::recover(own, membership.clone(), start, recovered, evaluated, None);
        if vote.is_some_and(Acceptor::is_fenced) {
            state.epochs.period.fence();
        }
        state.epochs.succession = Succession::recover(&state.config, &membership, vote, now);
        state.links.schedule = Schedule::new(membership.peers_of(own));
        state.replica.agreement = Agreement::new(own, membership.members.len());
        state.replica.quarantine = recovered.quarantine(GroupId::ROOT);
        state.replica.evaluation = Evaluation::new(evaluated);
        state.replica.evaluation.note_reached(recovered.reached(GroupId::ROOT));
        state.replica.evaluation.note_journalled(recovered.journalled());
        state.last_step = now;
        state.epochs.bounds = (state.watermark(), state.evaluated());
        state
    }

    fn on_message(
        &mut self,
        process: &mut Process,
        now: Now,
        from: NodeId,
        message: Message,
        effects: &mut Vec<Effect>,
    ) {
        let epoch = message.epoch();
        if let Message::Declared(declared) = message {
            // Declarations do not depend on the epoch.
            self.on_declared(process, from, declared);
            return;
        }
        if let Message::Serial(serial) = message {
            process.liveness.on_serial(from, serial.number, now.monotonic);
            return;
        }
        if let Message::Acquainted(acquainted) = &message {
            self.on_acquainted(process, acquainted);
            return;
        }
        if let Message::Logged(piece) = message {
            self.on_logged(process, now, from, piece, effects);
            return;
        }
        if epoch != self.membership().epoch {
            self.on_other_epoch(process, now, from, message, effects);
            return;
        }
        let succession = &mut self.epochs.succession;
        succession.on_heard(&mut process.liveness, from, now.monotonic, &self.config.profile);
        if !self.membership().is_member(from) && !self.membership().is_coordinator(from) {
            self.welcome(from, now.monotonic);
        }
        match message {
            Message::Append(append) => self.on_append(process, now, from, append),
            Message::Row(row) => self.on_row(process, now, row, effects),
            Message::Fetch(fetch) => {
                if let Some(dropped_through) = self.dropped_through(&fetch) {
                    self.serve_from_log(from, fetch, dropped_through, effects);
                } else if self.epochs.period.is_open() {
                    let period = &mut self.epochs.period;
                    period.on_fetch(from, &fetch, now.monotonic, &self.config.profile);
                } else {
                    let pieces = self.epochs.period.piece(&fetch);
                    let outbox = &mut self.links.outbox;
                    outbox.extend(pieces.map(|append| (from, Message::Append(append))));
                }
                self.links.schedule.hurry(from);
            }
            Message::Gone(gone) => self.on_gone(from, &gone),
            Message::SnapshotRequest(request) => self.on_snapshot_request(from, request, effects),
            Message::SnapshotChunk(chunk) => self.replica.on_chunk(now, from, chunk, effects),
            Message::Suspicion(_)
            | Message::Prepare(_)
            | Message::Promise(_)
            | Message::Accept(_)
            | Message::Accepted(_)
            | Message::Outbid(_)
            | Message::Decided(_) => self.on_succession(process, now, from, message),
            Message::Forward(forward) => self.on_forward(process, now, forward),
            Message::Ask(ask) => self.on_ask(process, now, from, &ask),
            Message::Promised(promised) => self.on_promised(process, now, &promised),
            Message::Declared(_)
            | Message::Acquainted(_)
            | Message::Logged(_)
            | Message::Serial(_)
            | Message::Hello(_)
            | Message::Host(_) => {
                unreachable!("taken in before")
            }
            Message::LegacyFetch(_) | Message::LegacyGone(_) | Message::LegacyDeclared(_) => self.count_stranger(),
        }
    }

    fn on_append(&mut self, process: &mut Process, now: Now, from: NodeId, append: Append) {
        let coordinator = append.coordinator;
        let membership = self.membership();
        if !self.epochs.period.stores()
            || !membership.is_coordinator(coordinator)
            || coordinator == self.config.id && !self.epochs.period.is_resumed()
        {
            self.counters.not_for_us += 1;
            return;
        }
        let (latest, offset_max) = (
            self.epochs.latest_wall(process, now.wall),
            self.config.profile.clock_offset_max,
        );
        if let Err(ahead) = process.clock.observe(append.reading(offset_max), latest, offset_max) {
            // The warning comes at powers of two, so a clock that stays wrong is reported without
            // filling the log.
            self.counters.ahead_of_clock += 1;
            if self.counters.ahead_of_clock.is_power_of_two() {
                let (node, count) = (self.config.id, self.counters.ahead_of_clock);
                tracing::warn!(%node, %coordinator, %ahead, count, "rejected an append that is too far ahead of this node's clock; check the clocks of both nodes");
            }
            return;
        }
        if !append.records.is_empty() && self.is_swamped_by(coordinator) {
            return;
        }
        let held = self.epochs.period.streams()[&coordinator].received();
        match self.epochs.period.on_append(from, append, process.mark, now.monotonic) {
            Appended::Gap => self.counters.gaps += 1,
            Appended::Fenced => self.counters.fenced += 1,
            Appended::Accepted(new) => {
                let received = self.epochs.period.streams()[&coordinator].received();
                if received > held {
                    let one_way = self.one_way(process, coordinator);
                    let succession = &mut self.epochs.succession;
                    succession.on_measured(&mut process.liveness, coordinator, one_way);
                    self.note_moved(process, &[(coordinator, received)], Duration::ZERO, now);
                }
                if !new.is_empty() {
                    self.counters.records_held += new.len() as u64;
                    for record in &new {
                        let (node, id, hlc) = (self.config.id, record.transaction.id, record.hlc);
                        let issued = |node| Timestamp { hlc, node };
                        tracing::trace!(target: LOG_TARGET, %node, %id, at = %issued(coordinator), "transaction stored");
                        self.front.forwarding.on_record(coordinator, record);
                    }
                    process
                        .pacing
                        .on_records(new.len(), now.monotonic, &self.config.profile);
                    self.on_news(now.monotonic);
                    self.links.parking.on_other_needed(now.monotonic, &self.config.profile);
                    self.epochs
                        .period
                        .relay_peers(coordinator)
                        .for_each(|peer| self.links.schedule.hurry(peer));
                    let epoch = self.membership().epoch;
                    self.log.push(LogEntry::Records {
                        epoch,
                        coordinator,
                        records: new,
                    });
                }
                if received > held && received == Hlc::MAX {
                    self.epochs.succession.on_resigned(coordinator);
                    // The entry must follow the records to which it refers.
                    self.log_held();
                }
                self.raise_positions(process);
            }
        }
    }

    fn on_row(&mut self, process: &mut Process, now: Now, mut row: Row, effects: &mut Vec<Effect>) {
        if row.node == self.config.id {
            // A relay may return this node's own row. The node never learns that from others.
            return;
        }
        self.epochs.moves.note_learner(&row, now.monotonic);
        if !self.membership().is_member(row.node) && !self.membership().is_coordinator(row.node) {
            self.counters.not_for_us += 1;
            let reconfiguration = &mut self.epochs.reconfiguration;
            reconfiguration.on_learner(row.node, row.evaluated, now.monotonic);
            return;
        }
        if self.check_not_in_future(process, row.wanted, now.wall).is_err() {
            row.wanted = Hlc::ZERO;
        }
        let known = self.epochs.period.watermark().matrix().row(row.node);
        if known.is_none_or(|known| row.evaluated > known.evaluated) {
            // The node may be heard over a third one only. If it is dead, the rows that others
            // carry for it say nothing new.
            let succession = &mut self.epochs.succession;
            succession.on_seen(&mut process.liveness, row.node, now.monotonic, &self.config.profile);
        }
        // A learner that coordinates has a digest, but no vote.
        let is_digest_new =
            known.is_none_or(|known| row.digest > known.digest) && self.membership().is_member(row.node);
        let is_wanted_new = row.wanted > known.map_or(Hlc::ZERO, |known| known.wanted);
        let own = self.epochs.period.watermark().matrix().row(self.config.id);
        if is_wanted_new && own.is_some_and(|own| own.position(row.node) >= row.wanted) {
            // The promise has come before the row, which says that its acknowledgement is awaited.
            self.links.schedule.hurry(row.node);
        }
        let carried = self.one_way(process, row.node);
        self.note_moved(process, &row.positions, carried, now);
        let wanted_before = self.epochs.period.watermark().matrix().wanted();
        let (node, wanted, digest) = (row.node, row.wanted, row.digest);
        if self.epochs.period.on_row(row, now.monotonic, &self.config.profile) {
            self.links.schedule.hurry(node);
        }
        if wanted > wanted_before {
            // A node that has promised ahead waits for a bound that lies there. The next promise
            // here must reach it.
            let (latest, offset_max) = (
                self.epochs.latest_wall(process, now.wall),
                self.config.profile.clock_offset_max,
            );
            let _ = process.clock.observe(wanted, latest, offset_max);
            self.stay_active(process, now.monotonic);
            self.links.parking.on_other_needed(now.monotonic, &self.config.profile);
        }
        if is_digest_new && let Some(divergence) = self.replica.agreement.on_digest(node, digest, now.monotonic) {
            self.enter_quarantine(divergence, effects);
        }
    }

    fn on_persisted(&mut self, process: &mut Process, now: Now, mark: SyncMark) {
        assert!(mark < process.mark, "{mark:?} was never handed out");
        if self.leads() {
            process.raise_ceiling(mark, now.monotonic);
            self.on_run_persisted(process, mark);
        }
        let has_records = self.epochs.period.on_persisted(mark);
        for ended in &mut self.epochs.ended {
            ended.on_persisted(mark);
        }
        if let Some(promises) = &mut self.epochs.promises {
            promises.on_persisted(mark);
        }
        self.on_succession_persisted(process, mark);
        self.replica.transfer.on_persisted(mark);
        if let Some((left, reached)) = self.raise_row(process) {
            // Every request that waits for a later bound needs these records.
            self.acknowledge(left, if has_records { Hlc::MAX } else { reached });
        }
    }

    fn on_evaluated(&mut self, process: &mut Process, now: Now, evaluated: Evaluated, effects: &mut Vec<Effect>) {
        let retry_at = now.monotonic.plus(self.config.profile.idle_tick);
        let before = self.replica.blocked_by().cloned();
        self.replica.evaluation.on_evaluated(&evaluated, retry_at);
        self.note_blocked(process, before.as_ref());
        let is_early = |settled: &&Settlement| matches!(settled.outcome, Outcome::Aborted(Abort::FromFuture { .. }));
        let early = evaluated.settlements.iter().filter(is_early);
        process
            .time
            .on_early_ids(early.map(|settled| settled.id.unix_millis()), now.monotonic);
        self.counters.evaluated += evaluated.settlements.len() as u64;
        for Settlement { id, record: at, .. } in &evaluated.settlements {
            tracing::trace!(target: LOG_TARGET, node = %self.config.id, %id, %at, "transaction evaluated");
        }
        let row = self.epochs.period.own_row();
        row.flushed = row.flushed.max(evaluated.flushed);
        for digest in evaluated.digests {
            // A follower has copied its results. If they counted, a diverged node and its follower
            // could outvote a sound one.
            let found = if process.is_following {
                self.replica.agreement.on_copied(digest, now.monotonic)
            } else {
                self.epochs.period.own_row().digest = digest;
                self.replica.agreement.on_digest(self.config.id, digest, now.monotonic)
            };
            if let Some(divergence) = found {
                self.enter_quarantine(divergence, effects);
            }
        }
        if self.replica.quarantine.is_some() {
            return;
        }
        self.traces.end(self.config.id, &evaluated.settlements, now.monotonic);
        let records = evaluated.settlements.len();
        self.front.answer(self.config.id, evaluated.settlements, effects);
        self.epochs.period.drop_through(self.droppable(), records);
        self.abandon_if_blocked(effects);
        self.forget_ended();
        self.make_room();
    }

    /// Notes outcomes that came before their turn. They do not depend on the earlier transactions
    /// that are not evaluated yet.
    fn on_settled(&mut self, now: Now, settlements: Vec<Settlement>, reads: &[RequestId], effects: &mut Vec<Effect>) {
        self.replica.evaluation.on_settled(&settlements);
        self.traces.end(self.config.id, &settlements, now.monotonic);
        if self.replica.quarantine.is_none() {
            let before = effects.len();
            self.front.answer(self.config.id, settlements, effects);
            self.front.reads.take(reads, effects);
            self.counters.answered_ahead += (effects.len() - before) as u64;
        }
    }

    /// The size of two parts of this node's own records: those that a majority does not hold yet,
    /// and those that cannot be dropped yet. Both values are exact only once these records reach
    /// `UNSTABLE_BYTES_MAX`. Exact values need a search, and every transaction asks for them.
    fn own_bytes(&self) -> (usize, usize) {
        let held = self.epochs.periods().map(Period::own_bytes).sum();
        if held < UNSTABLE_BYTES_MAX {
            return (held, held);
        }
        self.own_bytes_waiting()
    }

    /// Acknowledges what is durably held.
    fn raise_positions(&mut self, process: &Process) {
        if let Some((left, reached)) = self.raise_row(process) {
            self.acknowledge(left, reached);
        }
    }

    fn raise_row(&mut self, process: &Process) -> Option<(Hlc, Hlc)> {
        let promises = self.epochs.promises.as_ref();
        let logged = |coordinator| promises.map_or(Hlc::MAX, |promises| promises.durable(coordinator));
        // Invariant I-13: a node that acknowledges in an epoch holds the whole history below its
        // start.
        if !self.epochs.is_installed() {
            return None;
        }
        self.epochs
            .period
            .raise_positions(process.clock.ceiling(), logged, self.planted)
    }

    /// Requests a higher ceiling well before it is needed.
    fn extend_ceiling(&mut self, process: &mut Process, now: Now) {
        if let Some(ceiling) = process.next_ceiling(now, &self.config.profile) {
            self.log.push(LogEntry::Ceiling(ceiling));
            self.share_acquaintances(process);
        }
    }

    fn on_time(&mut self, process: &mut Process, now: Now) {
        self.see_off(process, now.monotonic);
        self.links.due.clear();
        let mut fetches = Vec::new();
        let later = match self.epochs.ended.is_empty() {
            true => Vec::new(),
            false => self.membership().members.clone(),
        };
        for period in self.epochs.ended.iter_mut().chain([&mut self.epochs.period]) {
            period.on_time(
                now.monotonic,
                &self.config.profile,
                &later,
                &mut self.links.due,
                &mut fetches,
            );
        }
        self.counters.retransmissions += self.links.due.len() as u64;
        let due = &mut self.links.due;
        due.drain(..).for_each(|peer| self.links.schedule.hurry(peer));
        self.continue_replay(now.monotonic);
        for (stream, holders) in fetches {
            self.on_fetch_due(process, now.monotonic, stream, &holders);
        }
    }

    /// Follows the watermark: hands the executor what is final, and gives reads their snapshots.
    fn advance(&mut self, process: &mut Process, now: Now, effects: &mut Vec<Effect>) {
        self.epochs.period.advance(now.monotonic);
        for ended in &mut self.epochs.ended {
            ended.advance(now.monotonic);
        }
        if self.traces.are_under_way() {
            let (bounds, waited_for) = self.epochs.period.stages_passed();
            self.traces.pass(bounds, waited_for, now.monotonic);
        }
        if self.replica.quarantine.is_some() || !self.epochs.period.stores() {
            return;
        }
        if let Some(batch) = self.next_batch(process, now.monotonic) {
            effects.push(Effect::Evaluate(batch));
        }
        let evaluated = self.evaluated();
        assert!(
            evaluated <= self.watermark(),
            "I-7: evaluated to {evaluated}, beyond the watermark {}",
            self.watermark()
        );
        self.epochs.period.own_row().evaluated = evaluated;
        self.front.reads.take_ready(evaluated, effects);
    }

    fn persist(&mut self, process: &mut Process, effects: &mut Vec<Effect>) {
        if !self.log.is_empty() {
            if self.config.start == Start::Asking {
                let takes_part = process.time.is_known(self.last_step) || self.planted.is(Bug::RefusalWornDown);
                self.log.extend(process.identity.count(process.mark, takes_part));
            }
            effects.push(Effect::Persist {
                mark: process.mark,
                entries: std::mem::take(&mut self.log),
            });
            // The entries of other groups go into the root group's write, under the same mark.
            if self.leads() {
                process.mark = SyncMark(process.mark.0 + 1);
            }
        }
    }

    /// Stops serving clients and evaluating. The node holds, acknowledges and relays streams as
    /// before, because these are not in doubt.
    fn enter_quarantine(&mut self, divergence: Divergence, effects: &mut Vec<Effect>) {
        if self.replica.quarantine.is_some() {
            return;
        }
        let node = self.config.id;
        tracing::error!(%node, ?divergence, "quarantined: this replica diverged from the majority and has stopped serving; replace it (`plimsoll \
             member replace`), or with groups rebuild it (`plimsoll group rebuild`)");
        self.front
            .abandon(&Doubt::Quarantined { node }, &Refusal::Quarantined { node }, effects);
        effects.push(Effect::Quarantine(divergence.clone()));
        self.replica.quarantine = Some(divergence);
    }
}

/// The state in one line, for traces and failed assertions.
impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.state.fmt(f)
    }
}

impl fmt::Debug for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("id", &self.config.id)
            .field("epoch", &self.membership().epoch)
            .field("watermark", &self.watermark())
            .field("evaluated", &self.evaluated())
            .field("promised", &self.epochs.period.promised())
            .field("quarantine", &self.replica.quarantine)
            .finish_non_exhaustive()
    }
}
