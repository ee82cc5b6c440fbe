//! What clients ask of a node: transactions and reads, and the reasons for refusing them.
//!
//! Changes of the members are in `epochs`.

use std::sync::Arc;
use std::time::Duration;

use super::super::read::Snapshot;
use super::super::{Effect, LogEntry, Query, ReadMode, Refusal, Trace};
use super::front::HeldBack;
use super::{GroupState, Node, Process};
use plimsoll_core::id::{NodeId, RequestId, TransactionId};
use plimsoll_core::limits::QUERY_PARTS_MAX;
use plimsoll_core::time::{Hlc, Monotonic, Now, Timestamp, WallTime};
use plimsoll_core::transaction::{LOG_TARGET, Record, Transaction};

/// A node keeps up if it has evaluated everything that is older than this.
const BEHIND_AFTER: Duration = Duration::from_millis(100);

impl Node {
    /// Returns and removes the traces of transactions that this node has issued and evaluated since
    /// the last call.
    pub fn take_traces(&mut self) -> impl Iterator<Item = (TransactionId, Trace)> {
        self.state.traces.take_ended()
    }

    /// The reads whose snapshots lie within the batches that are out, each with its snapshot. If no
    /// unevaluated record can change what such a read finds, it may be answered before these
    /// batches are finished, see [`Input::Settled`](crate::Input::Settled).
    pub fn reads_ahead(&self) -> impl Iterator<Item = (RequestId, Hlc, &Query)> {
        let reads = &self.state.front.reads;
        reads.waiting_upto(self.state.replica.evaluation.bound_out())
    }

    /// Checks that this node may tell a caller that has seen everything up to `after` what is
    /// evaluated here. It fails if the node serves no clients, or if no client can have been told
    /// of such a bound.
    pub fn check_tells(&self, after: Hlc, raw: Now) -> Result<(), Refusal> {
        self.check_serves()?;
        if after > self.evaluated() {
            self.state
                .check_not_in_future(&self.process, after, self.process.time.corrected(raw).wall)?;
        }
        Ok(())
    }

    /// Up to where what is evaluated here may be read, as a snapshot. None while this node serves
    /// no clients.
    pub(crate) fn readable(&self) -> Option<Hlc> {
        self.check_serves().is_ok().then(|| self.evaluated())
    }
}

impl GroupState {
    /// Checks that this group takes a transaction. The root group is asked for every one.
    pub(crate) fn check_takes(&self, process: &Process, now: Monotonic) -> Result<(), Refusal> {
        if self.leads() || self.is_member() {
            self.check_answers(process, now)?;
            self.check_evaluates()?;
        }
        self.check_stays()?;
        let (unstable_bytes, kept_bytes) = self.own_bytes();
        let waiting_max = self.config.profile.submissions_max;
        let submissions = &self.front.submissions;
        submissions.check_capacity(waiting_max, unstable_bytes, kept_bytes)
    }

    pub(super) fn on_submit(
        &mut self,
        process: &mut Process,
        now: Now,
        request: RequestId,
        transaction: Transaction,
    ) -> Result<(), Refusal> {
        self.check_takes(process, now.monotonic)?;
        let must_wait = self.check_code(process, None, now.monotonic, &transaction)?;
        if must_wait || !self.is_issuing(process) && !self.is_forwarding() {
            let request = Some(request);
            return self
                .front
                .hold_back(HeldBack::Transaction { request, transaction }, &self.config.profile);
        }
        self.check_keeps_up()?;
        self.links.parking.on_needed(now.monotonic, &self.config.profile);
        self.issue_or_forward(process, now, Some(request), transaction)
    }

    /// Issues the transaction, or has a coordinator do it. If no caller waits for it here, it is
    /// not passed on to a coordinator.
    pub(super) fn issue_or_forward(
        &mut self,
        process: &mut Process,
        now: Now,
        request: Option<RequestId>,
        transaction: Transaction,
    ) -> Result<(), Refusal> {
        match request {
            Some(request) if self.is_forwarding() => self.forward(process, now, request, transaction),
            None if self.is_forwarding() => Ok(()),
            _ => {
                self.check_coordinates()?;
                self.issue_record(process, now, request, transaction)
            }
        }
    }

    pub(crate) fn is_behind(&self) -> bool {
        // The time alone says nothing where little happens.
        let is_late = self.watermark() > self.evaluated().plus(BEHIND_AFTER);
        // A node that lacks a thunk reports that instead.
        is_late && self.replica.blocked_by().is_none() && self.waiting_for_evaluation() > self.waiting_max()
    }

    pub(crate) fn check_keeps_up(&self) -> Result<(), Refusal> {
        match self.is_behind() {
            true => Err(Refusal::overloaded(
                "transactions of all nodes wait to be evaluated here",
                self.waiting_max(),
            )),
            false => Ok(()),
        }
    }

    pub(super) fn waiting_for_evaluation(&self) -> usize {
        let (streams, evaluated) = (self.epochs.period.streams().values(), self.evaluated());
        let above: usize = streams.map(|stream| stream.count_above(evaluated)).sum();
        above.saturating_sub(self.replica.evaluation.count_told_ahead())
    }

    /// Twice as many as all coordinators together may have under way.
    pub(super) fn waiting_max(&self) -> usize {
        let coordinators = self.membership().coordinators.len();
        self.config.profile.submissions_max.saturating_mul(2 * coordinators)
    }

    pub(super) fn issue_record(
        &mut self,
        process: &mut Process,
        now: Now,
        request: Option<RequestId>,
        transaction: Transaction,
    ) -> Result<(), Refusal> {
        let hlc = process.issue(now.wall).ok_or(Refusal::ClockExhausted)?;
        self.traces.begin(&transaction, hlc, now.monotonic);
        let record = Arc::new(Record { hlc, transaction });
        let node = self.config.id;
        tracing::trace!(
            target: LOG_TARGET, %node, id = %record.transaction.id, at = %Timestamp { hlc, node }, thunk = %record.transaction.call.thunk,
            "transaction issued"
        );
        if let Some(request) = request {
            self.front.submissions.wait(hlc, request, None);
        }
        self.append_own(process, record, now);
        Ok(())
    }

    /// Appends a new record to this node's stream.
    pub(super) fn append_own(&mut self, process: &mut Process, record: Arc<Record>, now: Now) {
        let hlc = record.hlc;
        self.hurry_record(process, hlc, now.monotonic);
        self.epochs.period.issue(Some(&record), hlc, process.mark);
        let (epoch, coordinator) = (self.membership().epoch, self.config.id);
        self.front.forwarding.on_record(coordinator, &record);
        match self.log.last_mut() {
            Some(LogEntry::Records {
                epoch: last_epoch,
                coordinator: last_coordinator,
                records,
            }) if (*last_epoch, *last_coordinator) == (epoch, coordinator) && may_join(records, &record) => {
                records.push(record)
            }
            _ => self.log.push(LogEntry::Records {
                epoch,
                coordinator,
                records: vec![record],
            }),
        }

        self.counters.submitted += 1;
        let row = self.epochs.period.own_row();
        row.wanted = row.wanted.max(hlc);
        self.stay_active(process, now.monotonic);
        // With groups, a transaction counts once, when it is stamped.
        if self.leads() {
            process.pacing.on_records(1, now.monotonic, &self.config.profile);
        }
    }

    pub(super) fn on_read(
        &mut self,
        process: &mut Process,
        now: Now,
        request: RequestId,
        mode: ReadMode,
        query: Query,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Refusal> {
        check_size(&query)?;
        self.check_serves(process)?;
        self.front.reads.check_capacity()?;
        if mode == ReadMode::Strict {
            self.check_undisputed(now.monotonic)?;
            self.check_stays()?;
        }
        let evaluated = self.evaluated();
        let (bound, snapshot) = match mode {
            ReadMode::Snapshot => (evaluated, Snapshot::Latest),
            ReadMode::After(timestamp) => (timestamp.hlc, Snapshot::Latest),
            ReadMode::At(at) => (at, Snapshot::AtBound),
            ReadMode::Bounded(age) => {
                let oldest = now.wall.unix_millis().saturating_sub(age.as_millis() as u64);
                (Hlc::from_unix_millis(oldest), Snapshot::Latest)
            }
            ReadMode::Strict if self.is_forwarding() => {
                self.check_evaluates()?;
                return self.ask_for_promise(process, now, request, query);
            }
            ReadMode::Strict if !self.is_issuing(process) => {
                return self
                    .front
                    .hold_back(HeldBack::Strict { request, query }, &self.config.profile);
            }
            ReadMode::Strict => {
                self.check_evaluates()?;
                self.check_coordinates()?;
                self.links.parking.on_needed(now.monotonic, &self.config.profile);
                let promise = process.issue(now.wall).ok_or(Refusal::ClockExhausted)?;
                self.epochs.period.issue(None, promise, process.mark);
                self.raise_positions(process);
                self.links.schedule.hurry_all();
                (promise, Snapshot::AtPromise)
            }
        };
        if bound > evaluated {
            self.check_evaluates()?;
            self.check_not_in_future(process, bound, now.wall)?;
            self.want(process, bound, now);
        }
        self.counters.reads += 1;
        self.front.reads.wait(bound, request, query, snapshot);
        self.front.reads.take_ready(evaluated, effects);
        Ok(())
    }

    /// Checks that this node may answer for what it has evaluated, as far as it knows.
    pub(crate) fn check_answers(&self, process: &Process, now: Monotonic) -> Result<(), Refusal> {
        self.check_serves(process)?;
        self.check_undisputed(now)
    }

    pub(crate) fn check_serves(&self, process: &Process) -> Result<(), Refusal> {
        let node = self.config.id;
        self.check_admitted(process)?;
        if self.replica.quarantine.is_some() {
            return Err(Refusal::Quarantined { node });
        }
        if !self.membership().is_member(node) {
            return Err(Refusal::NotMember {
                node,
                epoch: self.membership().epoch,
            });
        }
        Ok(())
    }

    /// The members whose state differs from this one's while no majority shows which state is
    /// right.
    pub(super) fn disputed_with(&self, now: Monotonic) -> &[NodeId] {
        let agreement = &self.replica.agreement;
        agreement.disputed_with(now, self.config.profile.suspect_after)
    }

    /// Checks that there is no dispute about this node's state. A client could act on a state that
    /// may be wrong.
    pub(crate) fn check_undisputed(&self, now: Monotonic) -> Result<(), Refusal> {
        match self.disputed_with(now) {
            [] => Ok(()),
            with => Err(Refusal::Disputed {
                node: self.config.id,
                with: with.to_vec(),
            }),
        }
    }

    pub(super) fn check_stays(&self) -> Result<(), Refusal> {
        match self.front.is_resigning {
            true => Err(Refusal::Resigned { node: self.config.id }),
            false => Ok(()),
        }
    }

    pub(crate) fn check_coordinates(&self) -> Result<(), Refusal> {
        let (node, epoch) = (self.config.id, self.membership().epoch);
        if self.membership().is_coordinator(node) {
            Ok(())
        } else {
            Err(Refusal::NotCoordinator { node, epoch })
        }
    }

    /// Checks that some client can have been told of this bound. Otherwise a request would wait for
    /// it without end.
    pub(super) fn check_not_in_future(&self, process: &Process, at: Hlc, wall: WallTime) -> Result<(), Refusal> {
        let now = process.clock.last().unix_millis().max(wall.unix_millis());
        let ahead_ms = at.unix_millis().saturating_sub(now);
        if u128::from(ahead_ms) > self.config.profile.clock_offset_max.as_millis() {
            return Err(Refusal::InFuture { at, ahead_ms });
        }
        Ok(())
    }

    /// Lets every node know that a request here waits for `bound`.
    pub(crate) fn want(&mut self, process: &mut Process, bound: Hlc, now: Now) {
        let row = self.epochs.period.own_row();
        // With groups, every peer gets a frame in each tick from now on.
        if bound > row.wanted && !self.has_groups {
            self.links.schedule.hurry_all();
        }
        row.wanted = row.wanted.max(bound);
        self.stay_active(process, now.monotonic);
    }
}

/// Whether a record may share the log entry of those that were issued before it in the same step.
/// Only short ones do, so that an entry stays far below its bound.
fn may_join(records: &[Arc<Record>], next: &Record) -> bool {
    const RECORDS_MAX: usize = 64;
    const SHORT_BYTES: usize = 1 << 10;
    records.len() < RECORDS_MAX && next.weight() <= SHORT_BYTES
}

/// Checks the size of a query before anything is done for the read.
pub fn check_size(query: &Query) -> Result<(), Refusal> {
    match query.parts() {
        ..=QUERY_PARTS_MAX => Ok(()),
        parts => Err(Refusal::TooLarge {
            what: format!("the query has {parts} keys and ranges"),
            limit: QUERY_PARTS_MAX,
        }),
    }
}
