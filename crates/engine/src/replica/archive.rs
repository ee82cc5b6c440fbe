//! Reads streams from the log on disk, for peers that need more than is kept in memory.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use super::restatement::Restater;
use plimsoll_core::id::{Epoch, GroupId, NodeId};
use plimsoll_core::limits::APPEND_BYTES_MAX;
use plimsoll_core::time::Hlc;
use plimsoll_protocol::LogEntry;
use plimsoll_protocol::message::{Append, Fetch};
use plimsoll_store::segments::shelf::Shelf;

/// How many spans are read for one piece at most. Other streams' entries lie between those of one.
const SPANS_AT_ONCE: usize = 8;

/// Where each stream lies in a log.
#[derive(Debug, Default)]
pub(crate) struct Archive {
    index: Mutex<Index>,
    /// The files close with the log.
    pub(crate) shelf: OnceLock<Weak<Shelf>>,
    pub(crate) restater: Weak<Restater>,
}

#[derive(Debug, Default)]
struct Index {
    streams: BTreeMap<(GroupId, Epoch, NodeId), VecDeque<Span>>,
    /// Records may be missing up to the floor of the last prune, and up to a group's last snapshot.
    floor: Hlc,
    covered: BTreeMap<GroupId, Hlc>,
}

impl Index {
    fn is_complete_above(&self, group: GroupId, bound: Hlc) -> bool {
        bound >= self.floor && self.covered.get(&group) <= Some(&bound)
    }
}

/// Entries of one run of the log among which a stream has records, up to `last`.
#[derive(Debug)]
struct Span {
    entries: Range<u64>,
    last: Hlc,
    bytes: usize,
}

impl Archive {
    pub(super) fn new(restater: Weak<Restater>) -> Self {
        Self {
            restater,
            ..Self::default()
        }
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        // Each change is one step.
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the entry with this number and so many bytes of records, in the run that begins with
    /// the number `run`.
    pub(super) fn note(&self, (number, run): (u64, u64), entry: &LogEntry, bytes: usize) {
        match entry.unwrapped() {
            (
                group,
                LogEntry::Records {
                    epoch,
                    coordinator,
                    records,
                },
            ) => {
                let Some(last) = records.last() else { return };
                let mut index = self.index();
                let spans = index.streams.entry((group, *epoch, *coordinator)).or_default();
                let (first, before) = spans
                    .pop_back_if(|span| span.entries.start >= run)
                    .map_or((number, 0), |span| (span.entries.start, span.bytes));
                spans.push_back(Span {
                    entries: first..number + 1,
                    last: last.hlc,
                    bytes: before + bytes,
                });
            }
            (group, LogEntry::Covered { bound }) => {
                let mut index = self.index();
                let covered = index.covered.entry(group).or_default();
                *covered = (*covered).max(*bound);
            }
            (group, LogEntry::Retained { above }) => {
                let mut index = self.index();
                let covered = index.covered.entry(group).or_default();
                *covered = (*covered).min(*above);
            }
            (group, LogEntry::Holds(false)) => self.index().streams.retain(|(of, ..), _| *of != group),
            _ => {}
        }
    }

    /// The lowest bound above which the log [is complete](Self::is_complete_above).
    pub(crate) fn complete_above(&self, group: GroupId) -> Hlc {
        let index = self.index();
        index.floor.max(index.covered.get(&group).copied().unwrap_or_default())
    }

    pub(super) fn on_pruned(&self, floor: Hlc) {
        let mut index = self.index();
        index.floor = index.floor.max(floor);
        index.streams.retain(|_, spans| {
            spans.drain(..spans.partition_point(|span| span.last <= floor));
            !spans.is_empty()
        });
    }

    /// About how many bytes of records a group has above a bound.
    pub(crate) fn bytes_above(&self, group: GroupId, bound: Hlc) -> usize {
        let index = self.index();
        let spans = index
            .streams
            .iter()
            .filter(|((of, ..), _)| *of == group)
            .flat_map(|(_, spans)| spans);
        spans.filter(|span| span.last > bound).map(|span| span.bytes).sum()
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.shelf
            .get()
            .and_then(Weak::upgrade)
            .is_some_and(|shelf| shelf.damaged().is_some())
    }

    /// Whether the log has every record above a bound that this node has stored for the group. This
    /// reads no file.
    pub(crate) fn is_complete_above(&self, group: GroupId, bound: Hlc) -> bool {
        self.index().is_complete_above(group, bound)
    }

    /// The next piece of a stream that is durably held up to `upto`; `None` if the log lacks it.
    pub(crate) fn piece(&self, group: GroupId, fetch: &Fetch, upto: Hlc) -> Option<Append> {
        let Fetch {
            epoch,
            coordinator,
            after,
            bytes_max,
        } = *fetch;
        let bytes_max = APPEND_BYTES_MAX.min(bytes_max as usize);
        let index = self.index();
        if !index.is_complete_above(group, after) {
            return None;
        }
        let spans = index.streams.get(&(group, epoch, coordinator)).into_iter().flatten();
        let spans = Vec::from_iter(
            spans
                .filter(|span| span.last > after)
                .take(SPANS_AT_ONCE + 1)
                .map(|span| span.entries.clone()),
        );
        drop(index);
        let (shelf, mut found, mut bytes) = (self.shelf.get()?.upgrade()?, Vec::new(), 0);
        let mut is_cut = spans.len() > SPANS_AT_ONCE;
        for entries in spans.into_iter().take(SPANS_AT_ONCE) {
            shelf.read(entries, |entry: LogEntry| {
                let is_of_stream = matches!(entry.unwrapped(), (of, LogEntry::Records { epoch: during, coordinator: by, .. }) if (of, *during, *by) == (group, epoch, coordinator));
                for record in entry.records().iter().filter(|record| is_of_stream && after < record.hlc && record.hlc <= upto) {
                    bytes += record.weight();
                    found.extend((bytes <= bytes_max || found.is_empty()).then(|| record.clone()));
                }
            })?;
            if bytes > bytes_max {
                is_cut = true;
                break;
            }
        }
        let upto = found.last().filter(|_| is_cut).map_or(upto, |last| last.hlc);
        Some(Append {
            epoch,
            coordinator,
            prev: after,
            upto,
            ahead_ms: 0,
            records: found,
        })
    }
}
