//! What is handed to the executor, and how far the executor has come.
//!
//! A replica evaluates up to the watermark, and up to what it holds of every stream itself, in
//! timestamp order over all streams. Usually one batch is out, and what becomes final meanwhile is
//! the next one. If a batch takes long, further ones are handed out behind it. Records that do not
//! depend on the slow one can then be evaluated before their turn.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::decree::Decree;
use super::node_map::NodeMap;
use super::stream::Stream;
use super::{Batch, Evaluated, Reach};
use plimsoll_core::limits::{BATCH_RECORDS_MAX, DIGEST_INTERVAL, RECORDS_OUT_MAX};
use plimsoll_core::time::{Hlc, Monotonic, Timestamp};
use plimsoll_core::transaction::{Record, Settlement, ThunkId};

/// How long the first of the batches that are out may take before further ones are handed out.
const NEXT_AFTER: Duration = Duration::from_millis(10);

/// The shortest time between two of these further batches.
const NEXT_EVERY: Duration = Duration::from_millis(1);

/// Up to where the set of transactions of an epoch is final.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Limit<'a> {
    /// The epoch goes on, and its watermark is here.
    Watermark(Hlc),
    /// The epoch has ended. Every stream is final, and is complete at its cut.
    Cut(&'a Decree),
}

/// How far one replica has evaluated, and what it has handed to the executor.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Evaluation {
    /// Everything at or below it is in the versions.
    evaluated: Hlc,
    /// The executor was last told of this bound.
    handed: Hlc,
    /// The batches that are out, in order.
    out: VecDeque<Out>,
    /// There are no records between the last of these batches and this bound.
    clear_upto: Hlc,
    /// The records above the evaluated bound that were evaluated before their turn, and whose
    /// outcomes are known.
    told_ahead: BTreeSet<Timestamp>,
    state: State,
    /// The thunk that last stopped the executor, until the executor has come past it.
    blocked: Option<ThunkId>,
    /// How far an earlier run of the node may have evaluated.
    reached_before: Reach,
    /// The records whose results the executor has from an earlier run, or from another replica.
    journalled: Arc<BTreeSet<Timestamp>>,
    /// The number of records in the batches that are out.
    records_out: usize,
    /// Whether a batch may wait for other groups. Then nothing waits for its end.
    overlaps: bool,
    /// Whether the batches that are out wait for a result that no journal has.
    is_stuck: bool,
}

/// A batch that is out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Out {
    since: Monotonic,
    upto: Hlc,
    records: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum State {
    /// Batches are handed out when there are records.
    Open,
    /// The executor is being given another replica's state.
    Restoring,
    /// The executor met a thunk that is not registered. The node tries again from time to time.
    Blocked { retry_at: Monotonic },
}

impl Evaluation {
    /// The state of a replica whose versions hold everything at or below `evaluated`.
    pub(crate) fn new(evaluated: Hlc) -> Self {
        Self {
            evaluated,
            handed: evaluated,
            out: VecDeque::new(),
            clear_upto: evaluated,
            told_ahead: BTreeSet::new(),
            state: State::Open,
            blocked: None,
            reached_before: Reach::default(),
            journalled: Arc::default(),
            records_out: 0,
            overlaps: false,
            is_stuck: false,
        }
    }

    /// Notes how far earlier runs of the node may have evaluated, and told other nodes or clients
    /// of it.
    pub(crate) fn note_reached(&mut self, reached: Reach) {
        self.reached_before = reached;
    }

    pub(crate) fn note_journalled(&mut self, records: Arc<BTreeSet<Timestamp>>) {
        self.journalled = records;
    }

    /// Up to where this replica may have evaluated, in this run or an earlier one. If earlier runs
    /// certainly did not evaluate `record`, the records that they evaluated above it do not count.
    pub(crate) fn reached(&self, record: Option<Timestamp>) -> Hlc {
        let of_this_run = match self.state {
            State::Restoring => Hlc::MAX,
            State::Open | State::Blocked { .. } => self.bound_out(),
        };
        let before = match record {
            Some(record) if self.journalled.contains(&record) => self.reached_before.upto.max(record.hlc),
            Some(record) if !self.reached_before.covers(record) => self.reached_before.upto.min(record.hlc.prev()),
            _ => self.reached_before.upto,
        };
        of_this_run.max(before)
    }

    /// Everything at or below it is in the versions.
    pub(crate) fn evaluated(&self) -> Hlc {
        self.evaluated
    }

    /// Everything at or below it is in the versions, or handed out.
    pub(crate) fn bound_out(&self) -> Hlc {
        match self.out.back() {
            Some(last) => last.upto.max(self.clear_upto),
            None => self.evaluated,
        }
    }

    /// How many transactions above the evaluated bound have their outcomes already.
    pub(crate) fn count_told_ahead(&self) -> usize {
        self.told_ahead.len()
    }

    /// The thunk that is not registered here and stops evaluation; none if evaluation goes on.
    pub(crate) fn blocked_by(&self) -> Option<&ThunkId> {
        self.blocked.as_ref()
    }

    /// Notes that the executor has other code now, so a blocked evaluation is tried again at once.
    pub(crate) fn retry(&mut self) {
        if let State::Blocked { .. } = self.state {
            self.state = State::Open;
        }
    }

    /// Hands out batches and snapshots from now on, whether or not a batch is out.
    pub(crate) fn overlap(&mut self) {
        self.overlaps = true;
    }

    /// Lets the next snapshot replace the batches that are out.
    pub(crate) fn on_stuck(&mut self) {
        self.is_stuck = true;
    }

    /// Whether the executor is being given another replica's state.
    pub(crate) fn is_restoring(&self) -> bool {
        self.state == State::Restoring
    }

    /// When a blocked evaluation is tried again.
    pub(crate) fn retry_at(&self) -> Monotonic {
        match self.state {
            State::Blocked { retry_at } => retry_at,
            State::Open | State::Restoring => Monotonic::NEVER,
        }
    }

    /// Returns the next batch for the executor, if it has something to do. A bound with no records
    /// up to it is usually reached at once, without a batch. One batch in each digest interval is
    /// the exception.
    ///
    /// `streams` are those of every coordinator of the epoch to which the limit belongs.
    /// `waits_before` is a record before which evaluation must stop, if there is one. The batch
    /// also ends before the time of the first record for which `stops` is true.
    pub(crate) fn next_batch(
        &mut self,
        (limit, waits_before): (Limit<'_>, Option<Timestamp>),
        streams: &NodeMap<Stream>,
        now: Monotonic,
        mut stops: impl FnMut(Timestamp, &Record) -> bool,
    ) -> Option<Batch> {
        match self.state {
            State::Open => {}
            State::Blocked { retry_at } if now >= retry_at => self.state = State::Open,
            State::Restoring | State::Blocked { .. } => return None,
        }
        // If a thunk is lacking, the executor returns the other batches that are out without
        // evaluating them.
        if self.blocked.is_some() && !self.out.is_empty() || !self.is_another_due(now) {
            return None;
        }
        let from = self.bound_out();
        if matches!(limit, Limit::Watermark(watermark) if watermark <= from) {
            return None;
        }
        let held = streams.iter().map(|(coordinator, stream)| match limit {
            Limit::Cut(decree) if stream.received() >= decree.cut_of(*coordinator) => Hlc::MAX,
            Limit::Cut(_) | Limit::Watermark(_) => stream.received(),
        });
        let limit = match limit {
            Limit::Watermark(watermark) => watermark,
            Limit::Cut(decree) => decree.start,
        };
        let waits_before = waits_before.map_or(Hlc::MAX, |record| record.hlc.prev());
        let mut upto = held.min().unwrap_or_default().min(limit).min(waits_before);
        if upto <= from {
            return None;
        }
        let mut records: Vec<(Timestamp, Arc<Record>)> = Vec::new();
        for (coordinator, stream) in streams.iter() {
            let stamped = |record: &Arc<Record>| {
                (
                    Timestamp {
                        hlc: record.hlc,
                        node: *coordinator,
                    },
                    record.clone(),
                )
            };
            // One more than fits shows that the batch is full, however far the node is behind.
            let due = stream.records_between(from, upto).take(BATCH_RECORDS_MAX + 1);
            records.extend(due.map(stamped));
        }
        // This sort merges the streams, each of which is in order.
        records.sort_by_key(|(timestamp, _)| *timestamp);
        if records.len() > BATCH_RECORDS_MAX {
            // The bound covers every timestamp with its value. So all records with that value
            // belong to the batch.
            upto = records[BATCH_RECORDS_MAX - 1].0.hlc;
            records.truncate(records.partition_point(|(timestamp, _)| timestamp.hlc <= upto));
        }
        if let Some((stop, _)) = records
            .iter()
            .find(|(at, record)| !self.journalled.contains(at) && stops(*at, record))
        {
            upto = stop.hlc.prev();
            records.retain(|(at, _)| at.hlc <= upto);
        }
        if upto == from {
            return None;
        }
        if records.is_empty() && !self.out.is_empty() {
            self.clear_upto = upto;
            return None;
        }
        if records.is_empty() && upto < self.handed.plus(DIGEST_INTERVAL) {
            self.evaluated = upto;
            return None;
        }
        let out = Out {
            since: now,
            upto,
            records: records.len(),
        };
        self.out.push_back(out);
        self.records_out += out.records;
        self.handed = upto;
        Some(Batch { records, upto })
    }

    /// Whether another batch may follow those that are out, if there are any.
    fn is_another_due(&self, now: Monotonic) -> bool {
        let (Some(first), Some(last)) = (self.out.front(), self.out.back()) else {
            return true;
        };
        let is_time = now >= first.since.plus(NEXT_AFTER) && now >= last.since.plus(NEXT_EVERY);
        (is_time || self.overlaps) && self.records_out < RECORDS_OUT_MAX
    }

    /// Stops handing out batches until [`Evaluation::on_restored`], unless it has to wait for a
    /// batch. Returns whether it has stopped.
    pub(crate) fn begin_restoring(&mut self) -> bool {
        let is_idle = self.out.is_empty() || self.overlaps || self.is_stuck;
        if is_idle {
            self.state = State::Restoring;
        }
        is_idle
    }

    /// Notes that the versions hold everything up to `bound` now.
    pub(crate) fn on_restored(&mut self, bound: Hlc) {
        assert!(
            self.state == State::Restoring && bound >= self.evaluated,
            "I-12: evaluation goes from {} to a snapshot at {bound}, {:?}",
            self.evaluated,
            self.state
        );
        *self = Self {
            reached_before: std::mem::take(&mut self.reached_before),
            journalled: std::mem::take(&mut self.journalled),
            overlaps: self.overlaps,
            ..Self::new(bound)
        };
    }

    /// Notes that the executor has evaluated these transactions before their turn.
    pub(crate) fn on_settled(&mut self, settlements: &[Settlement]) {
        let ahead = settlements.iter().map(|settlement| settlement.record);
        let (evaluated, bound_out) = (self.evaluated, self.bound_out());
        self.told_ahead.extend(ahead.filter(|record| record.hlc > evaluated));
        let last = self.told_ahead.last();
        assert!(
            last.is_none_or(|last| last.hlc <= bound_out),
            "I-7: evaluated {last:?}, beyond all batches, up to {bound_out}"
        );
    }

    /// Notes that the executor has finished the first of the batches that are out, or a slice of
    /// it.
    ///
    /// It panics if no batch was out, if the evaluated bound went back, or if it went beyond the
    /// batch.
    pub(crate) fn on_evaluated(&mut self, evaluated: &Evaluated, retry_at: Monotonic) {
        let Some(Out { upto, records, .. }) = self.out.front().copied() else {
            panic!("no batch was out, but {evaluated:?} came back")
        };
        if evaluated.ends(upto) {
            self.out.pop_front();
            self.records_out -= records;
        }
        assert!(
            evaluated.upto >= self.evaluated,
            "I-12: evaluation goes back from {} to {}",
            self.evaluated,
            evaluated.upto
        );
        assert!(
            evaluated.upto <= upto,
            "I-7: evaluated to {}, beyond the batch's {upto}",
            evaluated.upto
        );
        self.evaluated = match self.out.is_empty() && evaluated.blocked.is_none() {
            true => evaluated.upto.max(self.clear_upto),
            false => evaluated.upto,
        };
        self.told_ahead.retain(|record| record.hlc > evaluated.upto);
        if evaluated.blocked.is_some() {
            self.clear_upto = evaluated.upto;
        }
        self.state = match &evaluated.blocked {
            Some(_) => State::Blocked { retry_at },
            None => State::Open,
        };
        self.blocked.clone_from(&evaluated.blocked);
    }
}

#[cfg(test)]
mod tests {
    use super::super::SyncMark;
    use super::super::testing::{hlc, node, record};
    use super::*;
    use plimsoll_core::id::Epoch;

    #[test]
    fn records_of_one_time_are_in_one_batch_however_many_there_are() {
        let last = BATCH_RECORDS_MAX as u64;
        // The second node's records begin one place later. So the bound of a batch falls between
        // two records of one time.
        let streams = [(1, 1), (2, 2)].map(|(coordinator, first)| {
            let records: Vec<_> = (first..=last).map(record).collect();
            let mut stream = Stream::new(Epoch::FIRST, node(coordinator), Hlc::ZERO);
            stream.extend(&records, hlc(last), SyncMark(1));
            (node(coordinator), stream)
        });
        let streams = NodeMap::from_iter(streams);
        let (mut evaluation, mut evaluated) = (Evaluation::new(Hlc::ZERO), Vec::new());
        let mut batches = 0;
        while let Some(batch) =
            evaluation.next_batch((Limit::Watermark(hlc(last)), None), &streams, Monotonic(0), |_, _| {
                false
            })
        {
            evaluated.extend(batch.records.iter().map(|(timestamp, _)| *timestamp));
            batches += 1;
            let done = Evaluated {
                upto: batch.upto,
                settlements: Vec::new(),
                digests: Vec::new(),
                flushed: Hlc::ZERO,
                blocked: None,
            };
            evaluation.on_evaluated(&done, Monotonic::NEVER);
        }
        assert_eq!((evaluated.len() as u64, batches), (2 * last - 1, 2));
        assert!(evaluated.is_sorted_by(|one, next| one < next), "each once, in order");
    }

    #[test]
    fn a_batch_of_a_long_backlog_ends_with_its_last_record_and_takes_no_room_for_the_rest() {
        let (full, last) = (BATCH_RECORDS_MAX as u64, 10 * BATCH_RECORDS_MAX as u64);
        let mut stream = Stream::new(Epoch::FIRST, node(1), Hlc::ZERO);
        stream.extend(&Vec::from_iter((1..=last).map(record)), hlc(last), SyncMark(1));
        let (streams, limit) = (NodeMap::from_iter([(node(1), stream)]), Limit::Watermark(hlc(last)));
        let batch = Evaluation::new(Hlc::ZERO).next_batch((limit, None), &streams, Monotonic(0), |_, _| false);
        let Batch { records, upto } = batch.expect("records are due");
        assert_eq!((records.len(), upto), (BATCH_RECORDS_MAX, hlc(full)));
        assert!(records.capacity() <= 2 * BATCH_RECORDS_MAX, "{}", records.capacity());
    }

    #[test]
    fn while_a_batch_takes_long_the_next_ones_follow_and_behind_a_lacking_thunk_none_does() {
        let mut stream = Stream::new(Epoch::FIRST, node(1), Hlc::ZERO);
        let mut evaluation = Evaluation::new(Hlc::ZERO);
        let mut next = |evaluation: &mut Evaluation, upto: u64, ms: u64| {
            stream.extend(&[record(upto)], hlc(upto), SyncMark(upto));
            let streams = NodeMap::from_iter([(node(1), stream.clone())]);
            let now = Monotonic(ms * 1_000);
            let batch = evaluation.next_batch((Limit::Watermark(hlc(upto)), None), &streams, now, |_, _| false)?;
            Some((batch.records.len(), batch.upto))
        };
        assert_eq!(next(&mut evaluation, 1, 0), Some((1, hlc(1))));
        assert_eq!(next(&mut evaluation, 2, 9), None, "the first may come back any moment");
        assert_eq!(next(&mut evaluation, 3, 10), Some((2, hlc(3))));
        assert_eq!(next(&mut evaluation, 4, 10), None);
        assert!(!evaluation.begin_restoring());
        let done = |upto, lacks: Option<&str>| Evaluated {
            upto: hlc(upto),
            settlements: Vec::new(),
            digests: Vec::new(),
            flushed: Hlc::ZERO,
            blocked: lacks.map(|name| ThunkId {
                name: name.into(),
                version: 1,
            }),
        };
        evaluation.on_evaluated(&done(0, Some("new")), Monotonic(0));
        assert_eq!(next(&mut evaluation, 5, 20), None, "the second comes back first");
        evaluation.on_evaluated(&done(0, Some("new")), Monotonic(30_000));
        assert_eq!(next(&mut evaluation, 6, 29), None);
        assert_eq!(next(&mut evaluation, 7, 30), Some((7, hlc(7))));
        assert_eq!(next(&mut evaluation, 8, 99), None, "it may stop again");
        evaluation.on_evaluated(&done(7, None), Monotonic(0));
        assert_eq!(next(&mut evaluation, 9, 99), Some((2, hlc(9))));
    }

    #[test]
    fn a_record_that_an_earlier_run_certainly_never_evaluated_can_be_passed_over() {
        let at = |count| Timestamp {
            hlc: hlc(count),
            node: node(1),
        };
        let mut evaluation = Evaluation::new(hlc(3));
        evaluation.note_reached(Reach {
            upto: hlc(9),
            except: vec![at(4)],
        });
        let reached = [None, Some(at(4)), Some(at(5)), Some(at(12))].map(|record| evaluation.reached(record));
        assert_eq!(reached, [hlc(9), hlc(3), hlc(9), hlc(9)]);
    }
}
