//! The dump of a replica whose state differs from that of a majority: the transactions among which
//! the difference arose.
//!
//! Digests are compared at boundaries, so the place is known to one interval. It begins at the last
//! boundary at which this replica agreed, and ends at the boundary at which it did not. For this
//! purpose the replica keeps the last evaluated records, within bounds. If it learns late of the
//! difference, some of them may be gone. Compare the dumps of two replicas to see the first
//! difference. See `docs/internals/protocol.md#divergence`. Tests: `tests/upgrade.rs`, and `world`
//! in the simulator.

use std::collections::{BTreeSet, VecDeque};
use std::fmt::Write;
use std::sync::Arc;

use crate::executor::{Known, Status};
use plimsoll_core::id::{NodeId, TransactionId};
use plimsoll_core::limits::VERSION_RETENTION;
use plimsoll_core::thunk::RESERVED_PREFIX;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Transaction;
use plimsoll_core::transaction::{Record, ThunkId};
use plimsoll_protocol::{Batch, Divergence};

/// Bytes of records that are kept for a dump, and for captures.
const RECENT_BYTES_MAX: usize = 8 << 20;

/// Records that are kept for a dump.
const RECENT_RECORDS_MAX: usize = 65_536;

/// What a kept record takes in memory beside its weight: its fields, its placement, the smallest
/// allocations for its keys, and its entry here. For a small record that is most of its memory.
const RECORD_OVERHEAD_BYTES: usize = 384;

/// Bytes of a dump. For the rest, the dump only says how many transactions there are.
const DUMP_BYTES_MAX: usize = 4 << 20;

/// Bytes of one transaction's arguments or outcome that are shown.
const SHOWN_BYTES_MAX: usize = 4 << 10;

/// The records that were evaluated last, in order.
#[derive(Debug, Default)]
pub struct Recent {
    /// Each with its weight, so that an old record need not be loaded to weigh it.
    records: VecDeque<(Timestamp, Arc<Record>, usize)>,
    bytes: usize,
    pub(crate) share: RecentShare,
}

/// How much of the kept records of a process one replica may have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecentShare {
    /// The memory of the records of all replicas.
    pub(crate) memory_bytes: usize,
    /// How many replicas share the limits in bytes.
    pub(crate) replicas: usize,
}

impl Default for RecentShare {
    fn default() -> Self {
        Self {
            memory_bytes: usize::MAX,
            replicas: 1,
        }
    }
}

impl Recent {
    /// Notes that a batch was evaluated up to `upto`.
    pub fn note(&mut self, batch: &Batch, upto: Hlc) {
        // A batch that was stopped is handed out again from there.
        let last = self.records.back().map(|(timestamp, ..)| *timestamp);
        for (timestamp, record) in &batch.records {
            if last.is_none_or(|last| *timestamp > last) && timestamp.hlc <= upto {
                let weight = record.weight();
                self.bytes += weight;
                self.records.push_back((*timestamp, Arc::clone(record), weight));
            }
        }
        let bytes_max = RECENT_BYTES_MAX / self.share.replicas;
        let memory_bytes_max = self.share.memory_bytes / self.share.replicas;
        // A capture needs the versions below its record. A dump needs far less time, since rows
        // with digests travel with every frame.
        let oldest = upto.minus(VERSION_RETENTION);
        while let Some((timestamp, _, weight)) = self.records.front()
            && (timestamp.hlc < oldest
                || self.bytes > bytes_max
                || self.records.len() > RECENT_RECORDS_MAX
                || self.bytes + self.records.len() * RECORD_OVERHEAD_BYTES > memory_bytes_max)
        {
            self.bytes -= weight;
            self.records.pop_front();
        }
    }

    /// Forgets all records, because a snapshot has replaced the state.
    pub(crate) fn clear(&mut self) {
        self.records.clear();
        self.bytes = 0;
    }

    pub(crate) fn at(&self, at: Timestamp) -> Option<Arc<Record>> {
        let index = self.records.binary_search_by_key(&at, |(at, ..)| *at).ok()?;
        Some(Arc::clone(&self.records[index].1))
    }

    /// The last `count` records below a timestamp, descending.
    pub(crate) fn last_below(&self, below: Timestamp, count: usize) -> Vec<(Timestamp, Arc<Record>)> {
        let end = self.records.partition_point(|(at, ..)| *at < below);
        let records = self.records.range(..end).rev().take(count);
        records.map(|(at, record, _)| (*at, Arc::clone(record))).collect()
    }

    /// The dump of a replica that found itself different. It has the digest of the replica and that
    /// of the majority. It also has each transaction of the interval that is still kept, with its
    /// outcome here. It is at most a few megabytes of text, in the order of timestamps.
    ///
    /// `status` returns what is known here of a transaction by its id, or `None` if the store has
    /// failed.
    pub fn dump(
        &self,
        node: NodeId,
        divergence: &Divergence,
        status: impl Fn(TransactionId) -> Option<Status>,
    ) -> String {
        let Divergence {
            own,
            majority,
            peers,
            agreed,
        } = divergence;
        let mut text = String::new();
        // Writing into a string cannot fail.
        let _ = writeln!(text, "{node} diverged from the majority.");
        let _ = writeln!(text, "Its last known agreement with a majority was at {agreed}.");
        let _ = writeln!(text, "At {} its digest is {:016x}.", own.boundary, own.value);
        let peers: Vec<String> = peers.iter().map(ToString::to_string).collect();
        let _ = writeln!(text, "The digest of {} is {:016x}.", peers.join(", "), majority.value);
        self.list(&mut text, (*agreed, own.boundary), |_| true, status);
        text
    }

    /// Adds the suspect transactions above the first bound and up to the second to a dump. Returns
    /// how many there are.
    pub(crate) fn list(
        &self,
        text: &mut String,
        (above, upto): (Hlc, Hlc),
        is_suspect: impl Fn(&Transaction) -> bool,
        status: impl Fn(TransactionId) -> Option<Status>,
    ) -> usize {
        let suspects = self
            .records
            .iter()
            .filter(|(at, record, _)| at.hlc > above && at.hlc <= upto && is_suspect(&record.transaction));
        let count = suspects.clone().count();
        let _ = writeln!(text, "{count} suspect transactions lie between the two:");
        if self.records.front().is_none_or(|(first, ..)| first.hlc > above) {
            let _ = writeln!(text, "(There may be earlier ones, which are no longer in memory.)");
        }
        for (shown, (timestamp, record, _)) in suspects.enumerate() {
            if text.len() > DUMP_BYTES_MAX {
                let _ = writeln!(text, "\n{} more are omitted.", count - shown);
                break;
            }
            let transaction = &record.transaction;
            let (thunk, arguments) = (&transaction.call.thunk, &transaction.call.arguments);
            let _ = writeln!(text, "\n{timestamp} {} {thunk}", transaction.id);
            let footprint = &transaction.footprint;
            let _ = writeln!(text, "  arguments {}", cut(format!("{arguments:?}")));
            let _ = writeln!(text, "  reads {}", cut(format!("{:?}", footprint.reads)));
            let _ = writeln!(text, "  ranges {}", cut(format!("{:?}", footprint.ranges)));
            let _ = writeln!(text, "  writes {}", cut(format!("{:?}", footprint.writes)));
            let outcome = match status(transaction.id).map(|status| status.known) {
                Some(Known::Settled { effective, outcome, .. }) => format!("at {effective}: {outcome:?}"),
                Some(Known::NotYet) => "none".to_owned(),
                Some(Known::Expired) => "expired".to_owned(),
                None => "cannot be read".to_owned(),
            };
            let _ = writeln!(text, "  outcome here {}", cut(outcome));
        }
        count
    }

    /// The users' thunks that were evaluated above the first bound, and up to the second.
    pub(crate) fn thunks_between(&self, (above, upto): (Hlc, Hlc)) -> BTreeSet<ThunkId> {
        let within = self.records.iter().filter(|(at, ..)| at.hlc > above && at.hlc <= upto);
        let thunks = within.map(|(_, record, _)| record.transaction.call.thunk.clone());
        thunks
            .filter(|thunk| !thunk.name.starts_with(RESERVED_PREFIX))
            .collect()
    }

    /// How many transactions a dump would show.
    pub fn suspects(&self, divergence: &Divergence) -> usize {
        let (above, upto) = (divergence.agreed, divergence.own.boundary);
        let records = self.records.iter();
        records
            .filter(|(timestamp, ..)| timestamp.hlc > above && timestamp.hlc <= upto)
            .count()
    }
}

/// Cuts a long text between two characters, and adds its length.
fn cut(mut text: String) -> String {
    let bytes = text.len();
    if bytes > SHOWN_BYTES_MAX {
        text.truncate(text.floor_char_boundary(SHOWN_BYTES_MAX));
        // Writing into a string cannot fail.
        let _ = write!(text, "... ({bytes} bytes)");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::key::Value;
    use plimsoll_core::lattice::Digest;
    use plimsoll_core::record::Submitted;
    use plimsoll_core::transaction::{Footprint, ThunkId, Transaction};

    fn at(ms: u64) -> Hlc {
        Hlc::from_unix_millis(1_800_000_000_000 + ms)
    }

    fn batch(times_ms: impl IntoIterator<Item = u64>, upto_ms: u64, bytes: usize) -> Batch {
        let record = |ms: u64| {
            let hlc = at(ms);
            let node = NodeId::new(1);
            let transaction = Transaction::new(
                TransactionId::from_u128(ms.into()),
                Submitted::bare(
                    ThunkId {
                        name: "t".into(),
                        version: 2,
                    },
                    Value::new(vec![7; bytes]),
                ),
                Footprint::default(),
            );
            (Timestamp { hlc, node }, Arc::new(Record { hlc, transaction }))
        };
        Batch {
            records: times_ms.into_iter().map(record).collect(),
            upto: at(upto_ms),
        }
    }

    fn divergence(agreed_ms: u64, boundary_ms: u64) -> Divergence {
        let digest = |value| Digest {
            boundary: at(boundary_ms),
            value,
        };
        Divergence {
            own: digest(0xabc),
            majority: digest(0xdef),
            peers: vec![NodeId::new(2), NodeId::new(3)],
            agreed: at(agreed_ms),
        }
    }

    #[test]
    fn a_dump_shows_the_interval_and_nothing_else() {
        let mut recent = Recent::default();
        recent.note(&batch([10, 20], 25, 3), at(15));
        recent.note(&batch([10, 20, 30, 40], 50, 3), at(50));
        let divergence = divergence(10, 30);
        assert_eq!(recent.suspects(&divergence), 2);
        let dump = recent.dump(NodeId::new(1), &divergence, |_| None);
        let shown = |ms: u64| dump.contains(&TransactionId::from_u128(ms.into()).to_string());
        assert_eq!([10, 20, 30, 40].map(shown), [false, true, true, false], "{dump}");
        assert!(
            dump.contains("0000000000000abc") && dump.contains("0000000000000def"),
            "{dump}"
        );
        assert!(
            dump.contains("n2, n3") && !dump.contains("no longer in memory"),
            "{dump}"
        );
    }

    #[test]
    fn what_is_kept_and_what_is_shown_is_bounded() {
        let mut recent = Recent::default();
        for round in 0..300 {
            let times = (0..50).map(|number| round * 50 + number);
            recent.note(&batch(times, round * 50 + 49, 1_000), at(round * 50 + 49));
        }
        assert!(recent.bytes <= RECENT_BYTES_MAX, "{}", recent.bytes);
        let dump = recent.dump(NodeId::new(1), &divergence(0, 15_000), |_| None);
        assert!(dump.len() < DUMP_BYTES_MAX + 5 * SHOWN_BYTES_MAX, "{}", dump.len());
        assert!(dump.contains("no longer in memory") && dump.contains("are omitted"));
        recent.note(&batch([], 60_000, 0), at(60_000));
        assert_eq!(
            (recent.records.len(), recent.bytes),
            (0, 0),
            "an idle replica keeps nothing"
        );
    }
}
