//! The content that a flush is about to leave, and the merges that go on with each flush.

use std::ops::Range;
use std::sync::Arc;

use super::super::disk::Disk;
use super::super::runs::{BlockCache, Run, RunEntry, RunWriter};
use super::super::{Space, StoreError};
use super::erasure::{self, ERASURES_MAX};
use super::garbage::{Garbage, SAMPLES};
use super::merge::Merge;
use super::plan::{self, Load};
use super::reader::Reader;
use crate::time::Hlc;

/// How many bytes of rows each merge processes with a flush at least. They take a few tenths of a
/// second.
const MERGE_BYTES_MIN: u64 = 64 << 20;

/// The additional bytes for each byte that the flush writes. So a merge ends long before as many
/// new bytes have come as it merges.
const MERGE_BYTES_PER_BYTE: u64 = 4;

/// After merges have found no space, so many flushes pass without merges. That is a minute on an
/// idle replica.
const FLUSHES_WITHOUT_MERGES: u64 = 12;

/// A flush of fewer bytes leaves time for merges that only free space.
const QUIET_BYTES: u64 = 1 << 20;

/// What the flushes of a store know of its merges.
#[derive(Debug, Default)]
pub(super) struct Merges {
    pub(super) begun: Vec<Merge>,
    /// After merges have found no space: the flush from which on they are tried again.
    again_from: u64,
    garbage: Garbage,
}

/// The content that a flush is about to leave.
pub(super) struct Writing<'a> {
    pub(super) disk: &'a dyn Disk,
    pub(super) name: &'a str,
    pub(super) cache: &'a Arc<BlockCache>,
    /// Whether runs were read often since the flush before.
    pub(super) is_read_often: bool,
    pub(super) before: &'a Reader,
    pub(super) next: Reader,
    pub(super) next_number: &'a mut u64,
}

/// How many samples of a run must be garbage before it is written again.
fn dead_samples(space: Option<Space>, load: Load) -> u64 {
    match (space, load) {
        (Some(space), _) if space.is_full() => 1,
        (Some(space), _) if space.is_low() => SAMPLES / 16,
        (_, Load::Quiet) => SAMPLES / 4,
        (_, Load::Busy) => SAMPLES / 2,
    }
}

fn merge_bytes_max(space: Option<Space>) -> u64 {
    space.map_or(u64::MAX, |space| space.merge_bytes_max())
}

impl Writing<'_> {
    /// Begins a run whose filter has room for `keys_max` keys.
    pub(super) fn begin_run(&mut self, keys_max: u64) -> Result<RunWriter, StoreError> {
        let number = *self.next_number;
        *self.next_number += 1;
        RunWriter::create(self.disk, self.name, number, keys_max)
    }

    /// The same for versions. While runs are read often, its blocks go into the cache.
    pub(super) fn begin_versions(&mut self, keys_max: u64) -> Result<RunWriter, StoreError> {
        let writer = self.begin_run(keys_max)?.compressing(self.disk);
        Ok(if self.is_read_often {
            writer.keep_in(self.cache)
        } else {
            writer
        })
    }

    /// Ends a run. Returns `None` if it has no rows.
    pub(super) fn end_run(&self, writer: RunWriter) -> Result<Option<Arc<Run>>, StoreError> {
        Ok(writer.finish(self.cache)?.map(Arc::new))
    }

    /// Lets the merges that begin from now on drop what no snapshot from `oldest` on sees of
    /// deleted ranges.
    pub(super) fn settle_erasures(&mut self, oldest: Hlc) -> Result<(), StoreError> {
        erasure::settle(
            &mut self.next.erasures,
            &self.next.versions,
            (oldest, *self.next_number),
        )
    }

    pub(super) fn begin_merge(&mut self, runs: Range<usize>) -> Result<Merge, StoreError> {
        let is_oldest = runs.end == self.next.versions.len();
        let runs = self.next.versions[runs].to_vec();
        let writer = self.begin_versions(runs.iter().map(|run| run.entry().rows).sum())?;
        Merge::new(&runs, is_oldest, &self.next.erasures, writer)
    }

    /// Replaces these runs with the merged one. Returns how many rows were left out.
    pub(super) fn end_merge(&mut self, runs: Range<usize>, merge: Merge) -> Result<u64, StoreError> {
        let merged = self.end_run(merge.finish())?;
        let rows = merged.as_ref().map_or(0, |run| run.entry().rows);
        let before = self.next.versions.splice(runs, merged);
        // A patch may have more rows than its block had.
        Ok(before.map(|run| run.entry().rows).sum::<u64>().saturating_sub(rows))
    }

    /// Continues all merges, see [`merge`](Writing::merge). If there is no space for them, all
    /// merges are given up, and the flush continues without them.
    pub(super) fn merge_if_there_is_room(
        &mut self,
        merges: &mut Merges,
        (oldest, written): (Hlc, u64),
    ) -> Result<u64, StoreError> {
        let flush = self.next.state.flushes;
        let mut left_out = 0;
        if flush >= merges.again_from {
            match self.merge(merges, oldest, written) {
                Err(error) if matches!(error, StoreError::Full { .. }) || self.outlives(&error) => {
                    merges.begun.clear();
                    merges.again_from = flush + if error.is_damage() { 1 } else { FLUSHES_WITHOUT_MERGES };
                    let kept = &self.before.numbers() | &self.next.numbers();
                    Run::remove_others(self.disk, self.name, |number| kept.contains(&number))?;
                }
                merged => left_out = merged?,
            }
        }
        self.unless_outlived(merges.garbage.survey(&self.next.versions, &self.next.erasures))?;
        let space = self.next.space(self.disk, 0);
        let dead = dead_samples(space, Load::Quiet);
        let swept = self
            .next
            .versions
            .iter()
            .filter_map(|run| merges.garbage.due_from(run, dead));
        self.next.merge_from = swept
            .chain(plan::due_from(&self.next.contents().versions, merge_bytes_max(space)))
            .chain((!merges.begun.is_empty()).then_some(Hlc::ZERO))
            .min();
        Ok(left_out)
    }

    /// Whether the flush goes on after this error, and only leaves some upkeep undone.
    fn outlives(&self, error: &StoreError) -> bool {
        error.is_damage() && self.cache.alarm.get().is_some()
    }

    fn unless_outlived(&self, result: Result<(), StoreError>) -> Result<(), StoreError> {
        result.or_else(|error| if self.outlives(&error) { Ok(()) } else { Err(error) })
    }

    /// Copies the patched runs of outcomes, which no merge would replace.
    fn rewrite_outcomes(&mut self) -> Result<(), StoreError> {
        while let Some(place) = self.next.outcomes.iter().position(|run| run.awaits_rewrite()) {
            let writer = self.begin_run(self.next.outcomes[place].entry().rows)?;
            let mut copy = Merge::new(&self.next.outcomes[place..=place], true, &[], writer)?;
            copy.advance(Hlc::MAX, u64::MAX)?;
            let copy = self.end_run(copy.finish())?.inspect(|run| run.set_aside());
            self.next.outcomes.splice(place..=place, copy);
        }
        Ok(())
    }

    /// Continues all merges, and begins those that are due now. Returns how many rows the finished
    /// merges left out. `written` is how many bytes the flush itself writes.
    fn merge(&mut self, merges: &mut Merges, oldest: Hlc, written: u64) -> Result<u64, StoreError> {
        let bytes = MERGE_BYTES_MIN + MERGE_BYTES_PER_BYTE * written;
        let load = if written < QUIET_BYTES { Load::Quiet } else { Load::Busy };
        let mut left_out = 0;
        self.unless_outlived(merges.garbage.survey(&self.next.versions, &self.next.erasures))?;
        let settled = self.settle_erasures(oldest);
        self.unless_outlived(settled)?;
        self.rewrite_outcomes()?;
        let mut begun = std::mem::take(&mut merges.begun).into_iter();
        loop {
            let entries = self.next.contents().versions;
            let (mut merge, is_new) = match begun.next() {
                Some(merge) => (merge, false),
                None => match self.next_merge(merges, &entries, (oldest, load))? {
                    Some(merge) => (merge, true),
                    None => break,
                },
            };
            if merge.advance(oldest, bytes)? {
                let is_merged = |run: &RunEntry| merge.has(run.number);
                let first = entries.iter().position(is_merged).expect("a run is merged once");
                let end = first + entries[first..].iter().copied().take_while(is_merged).count();
                left_out += self.end_merge(first..end, merge)?;
                // Otherwise the merged run would be merged again, without end.
                let oldest_run = self.next.versions.get(first).filter(|_| is_new && end == entries.len());
                assert!(
                    oldest_run.is_none_or(|run| !plan::has_garbage(run.entry(), oldest)),
                    "a merge into the oldest run has kept rows that no snapshot from {oldest} on sees"
                );
            } else {
                merges.begun.push(merge);
            }
        }
        Ok(left_out)
    }

    /// Begins the next merge that is due: of several runs, or else a sweep of one.
    fn next_merge(
        &mut self,
        merges: &Merges,
        entries: &[RunEntry],
        (oldest, load): (Hlc, Load),
    ) -> Result<Option<Merge>, StoreError> {
        let holed = Vec::from_iter(
            self.next
                .versions
                .iter()
                .filter_map(|run| run.damage().map(|_| run.entry().number)),
        );
        let is_busy =
            |run: &RunEntry| holed.contains(&run.number) || merges.begun.iter().any(|merge| merge.has(run.number));
        if let Some(place) = self
            .next
            .versions
            .iter()
            .position(|run| run.awaits_rewrite() && !is_busy(run.entry()))
        {
            return self.begin_merge(place..place + 1).map(Some);
        }
        let space = self.next.space(self.disk, 0);
        if let Some(runs) = plan::next_merge(entries, is_busy, (oldest, merge_bytes_max(space)), load) {
            return self.begin_merge(runs).map(Some);
        }
        // Sweeps take turns, so that each has the whole reserve of a full disk. They read all runs.
        if !holed.is_empty() || !merges.begun.is_empty() && space.is_none_or(|space| space.is_low()) {
            return Ok(None);
        }
        let (runs, garbage, dead) = (&self.next.versions, &merges.garbage, dead_samples(space, load));
        let is_possible = |run: &Run| {
            // Some room is left for the index, and for the error of the estimate.
            !is_busy(run.entry()) && space.is_none_or(|space| garbage.live_bytes(run, oldest) / 8 * 9 < space.free())
        };
        let is_worth = |run: &Arc<Run>| garbage.due_from(run, dead).is_some_and(|from| from <= oldest);
        let mut place = runs.iter().rposition(|run| is_worth(run) && is_possible(run));
        let due = self.next.erasures.iter().filter(|erasure| erasure.clean_from.is_some());
        if let (None, true, Some(first)) = (place, due.clone().count() > ERASURES_MAX, due.clone().next()) {
            place = first.last_unclean(runs)?.filter(|place| is_possible(&runs[*place]));
        }
        let Some(place) = place else { return Ok(None) };
        let merge = self.begin_merge(place..place + 1)?;
        Ok(Some(merge.sweeping(
            &self.next.versions[..place],
            &self.next.versions[place + 1..],
        )))
    }
}
