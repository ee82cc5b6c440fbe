//! One coordinator's stream of one epoch, as one node holds it.
//!
//! This is the receiving half of replication. A stream is held up to a position. This means that
//! the node has every record at or below it, and that there will never be others. Received and
//! *durable* are two positions, because only the durable one counts in quorums. The sync marks
//! between them are kept here.
//!
//! `replication` decides which nodes to send to, and `catchup` what to do about a hole.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::SyncMark;
use super::message::Append;
use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::limits::UNACKNOWLEDGED_BYTES_MAX;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::Record;

/// A stream as held by one node.
#[derive(Clone, Debug, Hash)]
pub struct Stream {
    epoch: Epoch,
    coordinator: NodeId,
    /// Records above `dropped`, ascending.
    records: VecDeque<Held>,
    /// Everything at or below it has been dropped from `records`, or was never there.
    dropped: Hlc,
    /// Everything at or below it is held. [`Hlc::MAX`] once the stream has ended.
    received: Hlc,
    /// The last promise before the end, if the stream has ended. A watermark may have reached it,
    /// so whatever follows the epoch must lie above it.
    ended_at: Option<Hlc>,
    /// How far `received` lies ahead of the coordinator's clock, as the coordinator has said.
    ahead_ms: u32,
    /// Everything at or below it is held durably.
    durable: Hlc,
    /// The position that becomes durable with each mark. Both ascend.
    pending: VecDeque<(SyncMark, Hlc)>,
    /// The size of all records ever held, in bytes, as [`Record::weight`] estimates it.
    weight: u64,
    /// The size of those that have been dropped.
    dropped_weight: u64,
}

/// A record, and the size of the stream up to it, the record included.
#[derive(Clone, Debug)]
struct Held {
    /// The record's place. It is copied here, so a search need not fetch the records from memory.
    hlc: Hlc,
    record: Arc<Record>,
    weight: u64,
}

impl Hash for Held {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // The place follows from the record.
        (&self.record, self.weight).hash(state);
    }
}

/// An `Append` did not join on to what is held, because records between the two are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    /// At least the records up to here are missing.
    pub upto: Hlc,
}

impl Stream {
    /// The empty stream of `coordinator` in `epoch`; nothing in it lies at or below `start`.
    pub(crate) fn new(epoch: Epoch, coordinator: NodeId, start: Hlc) -> Self {
        Self {
            epoch,
            coordinator,
            records: VecDeque::new(),
            dropped: start,
            received: start,
            ended_at: None,
            ahead_ms: 0,
            durable: start,
            pending: VecDeque::new(),
            weight: 0,
            dropped_weight: 0,
        }
    }

    /// The stream as a restarted node finds it: these records, and no others up to `held`. All of
    /// it is durable.
    ///
    /// `records` must ascend and lie above `start`. This is the start of the epoch, or the bound of
    /// a snapshot in it.
    pub(crate) fn recovered(epoch: Epoch, coordinator: NodeId, start: Hlc, records: &[Arc<Record>], held: Hlc) -> Self {
        let mut stream = Self::new(epoch, coordinator, start);
        let last = records.last().map_or(start, |last| last.hlc);
        stream.extend(records, held.max(last), SyncMark(0));
        stream.on_persisted(SyncMark(0));
        stream
    }

    /// Everything at or below it is held.
    pub fn received(&self) -> Hlc {
        self.received
    }

    /// The last promise before the end of the stream, if it has ended.
    pub(crate) fn ended_at(&self) -> Option<Hlc> {
        self.ended_at
    }

    /// Notes after a restart that the last promise before the end lay at or below `floor`: the
    /// ceiling of the run before, which acknowledged nothing above it.
    pub(crate) fn ended_below(&mut self, floor: Hlc) {
        self.ended_at = self.ended_at.map(|ended_at| ended_at.max(floor));
    }

    /// Everything at or below it is held durably.
    pub fn durable(&self) -> Hlc {
        self.durable
    }

    /// Whether any record has been dropped.
    pub(crate) fn has_dropped(&self) -> bool {
        self.dropped_weight > 0
    }

    /// Records at or below it may have been dropped.
    pub fn dropped(&self) -> Hlc {
        self.dropped
    }

    /// The place of the first record that is kept; none if there is none.
    pub(crate) fn first_kept(&self) -> Option<Hlc> {
        self.records.front().map(|first| first.hlc)
    }

    /// The place of the record that is kept behind `count` others; none if there are no more.
    pub(crate) fn kept_behind(&self, count: usize) -> Option<Hlc> {
        self.records.get(count).map(|held| held.hlc)
    }

    /// The size of the records that are kept, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        (self.weight - self.dropped_weight) as usize
    }

    /// The size of the records above `after`, in bytes.
    pub(crate) fn bytes_above(&self, after: Hlc) -> usize {
        let before = self.first_above(after).checked_sub(1);
        let before = before.map_or(self.dropped_weight, |last| self.records[last].weight);
        (self.weight - before) as usize
    }

    /// The first record with which those above `after` have more than so many bytes, but never the
    /// very first of them.
    pub(crate) fn first_beyond(&self, after: Hlc, bytes: usize) -> Option<Hlc> {
        if self.weight - self.dropped_weight <= bytes as u64 {
            return None;
        }
        let limit = self.weight - self.bytes_above(after) as u64 + bytes as u64;
        let beyond = self.records.partition_point(|held| held.weight <= limit);
        self.records
            .get(beyond.max(self.first_above(after) + 1))
            .map(|held| held.hlc)
    }

    /// Whether a member that has acknowledged up to the first position may be sent no more records
    /// than those up to the second.
    pub(crate) fn is_window_full(&self, acknowledged: Hlc, sent: Hlc) -> bool {
        self.is_longer_than_window()
            && sent < self.last_record()
            && self.bytes_above(acknowledged).saturating_sub(self.bytes_above(sent)) >= UNACKNOWLEDGED_BYTES_MAX
    }

    /// Whether it has more records than may be unacknowledged.
    pub(crate) fn is_longer_than_window(&self) -> bool {
        self.bytes() >= UNACKNOWLEDGED_BYTES_MAX
    }

    /// How many records above `after` are held.
    pub(crate) fn count_above(&self, after: Hlc) -> usize {
        self.records.len() - self.first_above(after)
    }

    /// The place of the last record. For a stream without records, it is the position above which
    /// they begin.
    pub(crate) fn last_record(&self) -> Hlc {
        self.records.back().map_or(self.dropped, |last| last.hlc)
    }

    /// The same among the durable records.
    pub(crate) fn last_durable_record(&self) -> Hlc {
        self.first_above(self.durable)
            .checked_sub(1)
            .map_or(self.dropped, |last| self.records[last].hlc)
    }

    /// Adds the part of `append` that is not held yet. The same append may come again.
    ///
    /// The append must be one of this stream, with records that ascend and lie within its bounds.
    /// Returns the new records, which the caller must persist under `mark`. There are none for a
    /// pure promise, or if the records were held already. It fails if records before the append are
    /// missing, and then changes nothing.
    pub(crate) fn accept(&mut self, append: Append, mark: SyncMark) -> Result<Vec<Arc<Record>>, Gap> {
        assert!(
            append.coordinator == self.coordinator && append.epoch == self.epoch,
            "an append of {} in {} for the stream of {} in {}",
            append.coordinator,
            append.epoch,
            self.coordinator,
            self.epoch
        );
        if append.prev > self.received {
            return Err(Gap { upto: append.prev });
        }
        if append.upto <= self.received {
            return Ok(Vec::new());
        }
        let mut new = append.records;
        let known = new.partition_point(|record| record.hlc <= self.received);
        new.drain(..known);
        self.extend(&new, append.upto, mark);
        self.ahead_ms = append.ahead_ms;
        Ok(new)
    }

    /// Adds records or a promise. `records` must ascend, lie above what is held, and lie at or
    /// below `upto`.
    pub(crate) fn extend(&mut self, records: &[Arc<Record>], upto: Hlc, mark: SyncMark) {
        assert!(
            upto >= self.received,
            "I-12: the stream of {} goes back from {} to {upto}",
            self.coordinator,
            self.received
        );
        for record in records {
            let last = self.last_record();
            assert!(
                record.hlc > last && record.hlc <= upto,
                "I-1: the record {} lies outside {last}..={upto}",
                record.hlc
            );
            self.weight += record.weight() as u64;
            self.records.push_back(Held {
                hlc: record.hlc,
                record: record.clone(),
                weight: self.weight,
            });
        }
        if upto == Hlc::MAX && self.ended_at.is_none() {
            self.ended_at = Some(self.received.max(self.last_record()));
        }
        self.received = upto;
        self.ahead_ms = 0;
        match self.pending.back_mut() {
            _ if !records.is_empty() => self.pending.push_back((mark, upto)),
            // A promise needs no sync of its own. But it counts only once the records below it are
            // durable.
            Some((_, position)) => *position = upto,
            None => self.durable = upto,
        }
    }

    /// How far the coordinator has said that its last promise lies ahead of its clock.
    pub(crate) fn ahead(&self) -> std::time::Duration {
        std::time::Duration::from_millis(self.ahead_ms.into())
    }

    /// Adds a promise of this node that lies `ahead_ms` ahead of the clock.
    pub(crate) fn promise(&mut self, upto: Hlc, ahead_ms: u32, mark: SyncMark) {
        self.extend(&[], upto, mark);
        self.ahead_ms = ahead_ms;
    }

    /// Notes that everything persisted under marks up to `mark` is durable. Returns whether records
    /// became durable.
    pub(crate) fn on_persisted(&mut self, mark: SyncMark) -> bool {
        let before = self.pending.len();
        while let Some((_, position)) = self.pending.pop_front_if(|(pending, _)| *pending <= mark) {
            self.durable = position;
        }
        assert!(
            self.durable <= self.received,
            "I-3: durable to {}, and held to {}",
            self.durable,
            self.received
        );
        self.pending.len() < before
    }

    /// The records that are kept from this time on, ascending.
    pub(crate) fn records_from(&self, first: Hlc) -> impl Iterator<Item = &Arc<Record>> {
        self.records
            .range(self.first_above(first.prev())..)
            .map(|held| &held.record)
    }

    /// The records in `after < hlc <= upto`, ascending. It panics if `after` lies in the part that
    /// was dropped and records are left.
    pub fn records_between(&self, after: Hlc, upto: Hlc) -> impl Iterator<Item = &Arc<Record>> {
        assert!(
            after >= self.dropped || self.records.is_empty(),
            "{after} of {} was dropped",
            self.coordinator
        );
        let above = self.records.range(self.first_above(after)..);
        above.take_while(move |held| held.hlc <= upto).map(|held| &held.record)
    }

    /// The record at `hlc`, if it is kept here.
    pub(crate) fn record_at(&self, hlc: Hlc) -> Option<&Record> {
        let last = &self.records[self.first_above(hlc).checked_sub(1)?];
        (last.hlc == hlc).then_some(&last.record)
    }

    /// A piece of the stream from `after` on. It holds at least one record if there are any, and
    /// otherwise about as many as fit into `bytes_max`. It ends at the position that they reach.
    ///
    /// A piece does not contain dropped records, and begins where records are still kept. As far as
    /// is known here, the node that asks has the dropped ones, or is told that they are gone. A
    /// piece joins on to the last record before it, because a node that has restarted knows of no
    /// promise above its last record. If a node asks for more than is held here, the piece ends at
    /// what is held. Above that there may be records that this node has never seen.
    ///
    /// The end of a stream is [a message of its own](Stream::end).
    pub(crate) fn piece(&self, after: Hlc, bytes_max: usize) -> Append {
        let received = self.ended_at.unwrap_or(self.received);
        let after = after.min(received).max(self.dropped);
        let first = self.first_above(after);
        let before = first.checked_sub(1).map(|place| &self.records[place]);
        let (prev, weight) = before.map_or((self.dropped, self.dropped_weight), |held| (held.hlc, held.weight));
        let fits = |held: &&Held| held.weight - weight <= bytes_max as u64;
        let count = self.records.range(first..).take_while(fits).count().max(1);
        let taken = self.records.range(first..).take(count);
        let records = taken.map(|held| Arc::clone(&held.record)).collect();
        let upto = match first + count < self.records.len() {
            true => self.records[first + count - 1].hlc,
            false => received,
        };
        Append {
            epoch: self.epoch,
            coordinator: self.coordinator,
            prev,
            upto,
            ahead_ms: if upto == received { self.ahead_ms } else { 0 },
            records,
        }
    }

    /// What follows `piece` if the stream has ended with it: nothing more is coming. It joins on to
    /// the last promise, so a node that takes it in has taken in that promise too (I-6).
    pub(crate) fn end(&self, piece: &Append) -> Option<Append> {
        let is_last = self.ended_at.is_some_and(|ended_at| piece.upto >= ended_at);
        is_last.then(|| Append {
            epoch: self.epoch,
            coordinator: self.coordinator,
            prev: piece.upto,
            upto: Hlc::MAX,
            ahead_ms: 0,
            records: Vec::new(),
        })
    }

    /// Drops the records at or below `through`, which no node needs any more. Records that are not
    /// durable here are kept.
    pub(crate) fn drop_through(&mut self, through: Hlc) {
        let through = through.min(self.durable);
        while let Some(held) = self.records.pop_front_if(|held| held.hlc <= through) {
            self.dropped = held.hlc;
            self.dropped_weight = held.weight;
        }
    }

    /// Notes that the durable versions of this node hold everything up to `bound`. The stream then
    /// counts as held up to there, without its records. This node may never have had them.
    pub(crate) fn cover(&mut self, bound: Hlc) {
        let held = self.first_above(bound);
        if let Some(last) = self.records.drain(..held).next_back() {
            self.dropped_weight = last.weight;
        }
        self.dropped = self.dropped.max(bound);
        self.received = self.received.max(bound);
        self.ended_below(bound);
        self.durable = self.durable.max(bound);
        self.pending.retain(|(_, position)| *position > bound);
        if self.pending.is_empty() {
            // Everything above was durable, or is a promise that follows records which need no sync
            // any more.
            self.durable = self.received;
        }
    }

    /// Drops what lies above `cut`, because it is void. Returns the dropped records, ascending.
    pub(crate) fn truncate(&mut self, cut: Hlc) -> Vec<Arc<Record>> {
        let void = self.records.split_off(self.first_above(cut));
        self.weight = self.records.back().map_or(self.dropped_weight, |last| last.weight);
        self.received = self.received.min(cut.max(self.dropped));
        self.ended_at = self.ended_at.filter(|_| self.received == Hlc::MAX);
        self.durable = self.durable.min(self.received);
        for (_, position) in &mut self.pending {
            *position = (*position).min(self.received);
        }
        void.into_iter().map(|held| held.record).collect()
    }

    fn first_above(&self, after: Hlc) -> usize {
        // Nearly every search ends among the last records, which are in the processor's caches. So
        // it goes back from the end in steps that double, and halves the last of them.
        let is_above = |place: usize| self.records[place].hlc > after;
        let (mut high, mut step) = (self.records.len(), 1);
        while step <= high && is_above(high - step) {
            (high, step) = (high - step, 2 * step);
        }
        while step > 1 {
            step /= 2;
            if step <= high && is_above(high - step) {
                high -= step;
            }
        }
        high
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{hlc, record};
    use super::*;

    fn append(prev: u64, upto: u64, records: &[u64]) -> Append {
        Append {
            epoch: Epoch::FIRST,
            coordinator: NodeId::new(1),
            prev: hlc(prev),
            upto: hlc(upto),
            ahead_ms: 0,
            records: records.iter().map(|place| record(*place)).collect(),
        }
    }

    fn stream() -> Stream {
        Stream::new(Epoch::FIRST, NodeId::new(1), Hlc::ZERO)
    }

    fn places(records: &[Arc<Record>]) -> Vec<Hlc> {
        records.iter().map(|record| record.hlc).collect()
    }

    #[test]
    fn records_are_counted_above_every_place_in_streams_of_any_length() {
        let (mut stream, first) = (stream(), 1_000);
        for count in 0..40 {
            let next = first + 2 * count;
            for after in first - 1..=next {
                let above = (first..next).step_by(2).filter(|place| *place > after).count();
                assert_eq!(stream.count_above(hlc(after)), above, "{after} of {count}");
            }
            stream.extend(&[record(next)], hlc(next), SyncMark(1));
        }
    }

    #[test]
    fn a_repeated_or_overlapping_append_adds_only_what_is_new() {
        let mut stream = stream();
        assert_eq!(
            places(&stream.accept(append(0, 5, &[2, 4]), SyncMark(1)).unwrap()),
            [hlc(2), hlc(4)]
        );
        assert_eq!(stream.accept(append(0, 5, &[2, 4]), SyncMark(2)).unwrap(), []);
        assert_eq!(
            places(&stream.accept(append(2, 9, &[4, 7]), SyncMark(3)).unwrap()),
            [hlc(7)]
        );
        assert_eq!(stream.received(), hlc(9));
    }

    #[test]
    fn an_append_after_a_hole_changes_nothing() {
        let mut stream = stream();
        stream.accept(append(0, 3, &[]), SyncMark(1)).unwrap();
        assert_eq!(
            stream.accept(append(4, 9, &[7]), SyncMark(2)),
            Err(Gap { upto: hlc(4) })
        );
        assert_eq!((stream.received(), stream.durable()), (hlc(3), hlc(3)));
    }

    #[test]
    fn a_promise_is_not_durable_before_the_records_below_it() {
        let mut stream = stream();
        stream.accept(append(0, 5, &[4]), SyncMark(1)).unwrap();
        stream.accept(append(4, 8, &[]), SyncMark(2)).unwrap();
        assert_eq!((stream.received(), stream.durable()), (hlc(8), hlc(0)));
        assert!(!stream.on_persisted(SyncMark(0)));
        assert!(stream.on_persisted(SyncMark(1)));
        assert_eq!(stream.durable(), hlc(8));
        stream.accept(append(4, 9, &[]), SyncMark(3)).unwrap();
        assert_eq!(stream.durable(), hlc(9));
    }

    #[test]
    fn a_piece_is_complete_up_to_the_position_it_names() {
        let mut stream = stream();
        stream.accept(append(0, 9, &[2, 4, 6]), SyncMark(1)).unwrap();
        let weight = record(2).weight();
        let piece = stream.piece(hlc(2), 2 * weight);
        assert_eq!((places(&piece.records), piece.upto), (vec![hlc(4), hlc(6)], hlc(9)));
        let piece = stream.piece(hlc(0), 2 * weight);
        assert_eq!((places(&piece.records), piece.upto), (vec![hlc(2), hlc(4)], hlc(4)));
        let piece = stream.piece(hlc(0), 1);
        assert_eq!(
            (places(&piece.records), piece.upto),
            (vec![hlc(2)], hlc(2)),
            "one record at least"
        );
    }

    #[test]
    fn a_piece_reaches_no_further_than_what_is_held_whatever_is_asked_for() {
        let mut stream = stream();
        stream.accept(append(0, 5, &[2]), SyncMark(1)).unwrap();
        // The node that asks may have forgotten, when the answer comes, what it held when it asked.
        assert_eq!(stream.piece(hlc(9), 1000), append(2, 5, &[]));
    }

    #[test]
    fn what_is_dropped_is_neither_served_nor_counted() {
        let mut stream = stream();
        stream.accept(append(0, 9, &[2, 4, 6]), SyncMark(1)).unwrap();
        stream.drop_through(hlc(4));
        assert_eq!(stream.bytes(), 3 * record(2).weight(), "not durable, so kept");
        stream.on_persisted(SyncMark(1));
        stream.drop_through(hlc(5));
        assert_eq!(stream.bytes(), record(6).weight());
        assert_eq!(stream.piece(hlc(2), 1000), append(4, 9, &[6]));
    }
}
