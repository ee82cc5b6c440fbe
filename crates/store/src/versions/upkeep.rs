//! Chooses the [steps](super::merge) that each flush takes after it has written its own rows.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use super::super::runs::{Erased, Part, Reading, Rows, Run, RunFile, Totals, bounds_of};
use super::super::{Space, StoreError};
use super::erasure::{ERASURES_MAX, erased_by};
use super::garbage::{Garbage, SAMPLED_FROM_BYTES, SAMPLES};
use super::merge::Step;
use super::plan::{self, Load};
use super::writing::Writing;
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::time::Hlc;

/// How many further bytes merges read for each byte that the flush writes. A row is merged less
/// often than that, so merges keep up.
const MERGED_PER_BYTE: u64 = 8;

/// A quiet flush merges so many times the usual bytes.
const MERGED_WHEN_QUIET: u64 = 4;

/// Plain files with larger indexes are rewritten as paged ones if memory is short.
const LARGE_INDEX_BYTES: u64 = 1 << 20;

/// After merges have found no space, so many flushes pass without merges. That is a minute on an
/// idle replica.
const FLUSHES_WITHOUT_MERGES: u64 = 12;

/// A flush of fewer bytes leaves time for merges that only free space.
const QUIET_BYTES: u64 = 1 << 20;

/// What the flushes of a store pass on to each other. A restart finds it all out again.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    /// After merges have found no space: the flush from which on they are tried again.
    again_from: u64,
    garbage: Garbage,
    /// The files that are to be written again without their garbage.
    swept: BTreeSet<u64>,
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

/// The positions of the runs of each merge that has begun, the newest first.
pub(super) fn merges_in(runs: &[Arc<Run>]) -> impl Iterator<Item = Range<usize>> {
    let chunks = runs.chunk_by(|run, _| run.joins_older).scan(0, |start, chunk| {
        *start += chunk.len();
        Some(*start - chunk.len()..*start)
    });
    chunks.filter(|runs| runs.len() > 1)
}

/// Takes the steps that are due after a flush of `written` bytes. If there is no space for
/// them, the flush goes on without.
///
/// Profiles tell merges from flushes by this function, so it stays a free one with this name.
#[inline(never)]
pub(super) fn merge_if_there_is_room(
    upkeep: &mut Upkeep,
    writing: &mut Writing<'_>,
    (oldest, written): (Hlc, u64),
) -> Result<(), StoreError> {
    let flush = writing.next.state.flushes;
    // This frees space without needing any.
    writing.settle_erasures(oldest)?;
    writing.survey(upkeep)?;
    if flush >= upkeep.again_from {
        match writing.take_steps(upkeep, oldest, written) {
            Err(error) if matches!(error, StoreError::Full { .. }) || writing.cache.outlives(&error) => {
                upkeep.swept.clear();
                writing.give_up_merges(|_, _| true);
                upkeep.again_from = flush + if error.is_damage() { 1 } else { FLUSHES_WITHOUT_MERGES };
                let kept = &writing.before.numbers() | &writing.next.numbers();
                RunFile::remove_others(writing.disk, writing.name, |number| kept.contains(&number))?;
            }
            taken => taken?,
        }
    }
    upkeep.garbage.on_merged(&writing.next.versions);
    upkeep.swept = &upkeep.swept & &writing.next.numbers();
    writing.survey(upkeep)?;
    let (runs, dead) = (&writing.next.versions, dead_samples(writing.space(), Load::Quiet));
    let has_begun = merges_in(runs).next().is_some() || !upkeep.swept.is_empty() || writing.unfit_part().is_some();
    let swept = runs.iter().filter_map(|run| upkeep.garbage.due_from(run, dead));
    writing.next.merge_from = swept
        .chain(plan::due_from(&writing.totals(), writing.step_bytes_max()))
        .chain(writing.erased_files_from())
        .chain(has_begun.then_some(Hlc::ZERO))
        .min();
    writing.next.reclaimable_bytes = writing.reclaimable_bytes(&upkeep.garbage, oldest, dead);
    Ok(())
}

impl Writing<'_> {
    /// Samples the runs that are not about to change.
    fn survey(&self, Upkeep { garbage, swept, .. }: &mut Upkeep) -> Result<(), StoreError> {
        let runs = &self.next.versions;
        let is_changing =
            |run| self.is_merging(run) || runs[run].parts().iter().any(|part| swept.contains(&part.number()));
        garbage.survey(runs, &self.next.erasures, self.cache, is_changing)
    }

    /// The oldest snapshot from which on a file can be dropped unread, or loses its damage.
    fn erased_files_from(&self) -> Option<Hlc> {
        let waiting = self.next.erasures.iter().filter(|erasure| erasure.clean_from.is_none());
        let freeing = waiting.filter(|erasure| {
            let erased = erased_by([*erasure].into_iter());
            self.parts().any(|(_, part)| erased.covers_part(part)) || self.part_with_damage_in(&erased).is_some()
        });
        freeing.map(|erasure| erasure.flushed).min()
    }

    /// A part that is damaged only in these rows, with the position of its run.
    fn part_with_damage_in(&self, erased: &Erased) -> Option<(usize, &Part)> {
        let runs = self.next.versions.iter().enumerate();
        let mut flawed = runs.flat_map(|(position, run)| run.flawed().map(move |part| (position, part)));
        flawed.find(|(_, part)| part.file.damage().is_some() && erased.covers_damage_of(part))
    }

    /// How many bytes later flushes may free: the garbage of the runs with at least `dead` such
    /// samples, unless there is no space to sweep them, and the runs that are being written again.
    fn reclaimable_bytes(&self, garbage: &Garbage, oldest: Hlc, dead: u64) -> u64 {
        let is_reclaimable = |run: &&Arc<Run>| match garbage.due_from(run, dead) {
            Some(from) => from > oldest || self.can_sweep(garbage, run, oldest),
            None => !garbage.has_samples_of(run) && run.totals.data_bytes >= SAMPLED_FROM_BYTES,
        };
        let runs = self.next.versions.iter().filter(is_reclaimable);
        runs.map(|run| garbage.doomed_bytes(run)).sum()
    }

    fn totals(&self) -> Vec<Totals> {
        self.next.versions.iter().map(|run| run.totals).collect()
    }

    fn is_merging(&self, run: usize) -> bool {
        merges_in(&self.next.versions).any(|runs| runs.contains(&run))
    }

    /// How much space a step may need that frees none for certain.
    fn step_bytes_max(&self) -> u64 {
        self.space().map_or(u64::MAX, |space| space.merge_bytes_max())
    }

    fn take_steps(&mut self, upkeep: &mut Upkeep, oldest: Hlc, written: u64) -> Result<(), StoreError> {
        let least = self.geometry.merged_bytes;
        let (load, bytes_max) = match written < QUIET_BYTES {
            true => (Load::Quiet, MERGED_WHEN_QUIET * least + written),
            false => (Load::Busy, least + MERGED_PER_BYTE * written),
        };
        self.rewrite_outcomes()?;
        self.give_up_merges(|writing, runs| !writing.can_merge(runs));
        while self.merged_bytes < bytes_max
            && let Some(step) = self.next_step(upkeep, (oldest, load))?
        {
            self.take_step(&step, oldest)?;
        }
        Ok(())
    }

    /// Copies the patched runs of outcomes, which no merge would replace.
    fn rewrite_outcomes(&mut self) -> Result<(), StoreError> {
        let is_due = |run: &Arc<Run>| run.flawed().any(|part| part.file.awaits_rewrite());
        while let Some(run) = self.next.outcomes.iter().position(is_due) {
            let mut writer = self.begin_file(self.next.outcomes[run].totals.rows)?;
            let all = bounds_of(&KeyRange::from(Key::default()));
            let mut rows = Rows::new(&self.next.outcomes[run..=run], &all, Reading::Streamed)?;
            while let Some(row) = rows.peek() {
                // A patch has deletions for outcomes that had expired.
                row.value().map(|_| writer.add_row(row)).transpose()?;
                rows.advance()?;
            }
            let copy = self.end_outcomes(writer)?;
            self.next.outcomes.splice(run..=run, copy);
        }
        Ok(())
    }

    fn can_merge(&self, runs: Range<usize>) -> bool {
        let runs = &self.next.versions[runs];
        runs.iter().all(|run| run.damage().is_none())
            && runs.iter().map(|run| run.totals.largest_file).sum::<u64>() <= self.step_bytes_max()
    }

    /// Leaves runs as they are if their merge lacks space or a block, so that they can be swept.
    fn give_up_merges(&mut self, is_stuck: impl Fn(&Self, Range<usize>) -> bool) {
        let stuck = merges_in(&self.next.versions).filter(|runs| is_stuck(self, runs.clone()));
        for position in Vec::from_iter(stuck.flatten()) {
            let run = &mut self.next.versions[position];
            *run = Run::new(run.parts().to_vec(), false).expect("it has parts");
        }
    }

    /// The most urgent step: for a damaged file, for the newest merge, for garbage, or for memory.
    fn next_step(&mut self, upkeep: &mut Upkeep, (oldest, load): (Hlc, Load)) -> Result<Option<Step>, StoreError> {
        let patched = self.parts().find(|(_, part)| part.file.awaits_rewrite());
        if let Some((run, part)) = patched.or_else(|| self.part_with_damage_in(&self.erased())) {
            return Ok(Some(self.step_of_part(run, part)));
        }
        while let Some(runs) = self.next_merge(oldest, load) {
            if runs.len() == 1 {
                let mut parts = self.next.versions[runs.start].parts().iter();
                let part = parts.find(|part| part.file.entry().garbage > 0);
                return Ok(Some(
                    self.step_of_part(runs.start, part.expect("only garbage has one run merged")),
                ));
            }
            if let Some(step) = self.step_of_merge(runs) {
                return Ok(Some(step));
            }
        }
        for part in self.next.versions.iter().flat_map(|run| run.flawed()) {
            upkeep.swept.remove(&part.number());
        }
        if self.parts().all(|(_, part)| !upkeep.swept.contains(&part.number())) {
            upkeep.swept = self.next_sweep(&upkeep.garbage, (oldest, load))?;
        }
        Ok(
            match self.parts().find(|(_, part)| upkeep.swept.contains(&part.number())) {
                // Only the first step may use the reserve of a full disk, which the commit gives
                // back.
                Some((_, part)) if self.merged_bytes > 0 && !self.has_room_for(part) => None,
                Some((run, part)) => {
                    let mut step = self.step_of_part(run, part);
                    step.is_sweep = true;
                    Some(step)
                }
                None => self.unfit_part().map(|(run, part)| self.step_of_part(run, part)),
            },
        )
    }

    fn has_room_for(&self, part: &Part) -> bool {
        self.space().is_none_or(|space| part.bytes() / 8 * 9 < space.spare())
    }

    /// The newest runs that are being merged, or should be.
    fn next_merge(&self, oldest: Hlc, load: Load) -> Option<Range<usize>> {
        let runs = &self.next.versions;
        let busy = (0..runs.len()).filter(|run| self.is_merging(*run) || runs[*run].damage().is_some());
        let busy = Vec::from_iter(busy.map(|run| runs[run].totals));
        let due = plan::next_merge(
            &self.totals(),
            |run| busy.contains(run),
            (oldest, self.step_bytes_max()),
            load,
        );
        let begun = merges_in(runs).find(|runs| self.can_merge(runs.clone()));
        due.into_iter().chain(begun).min_by_key(|runs| runs.start)
    }

    fn can_sweep(&self, garbage: &Garbage, run: &Run, oldest: Hlc) -> bool {
        let bytes = garbage.live_share(run, oldest, run.totals.largest_file);
        // Some room is left for the error of the estimate.
        self.space().is_none_or(|space| bytes / 8 * 9 < space.free())
    }

    /// The files with garbage of the oldest run that has much of it.
    fn next_sweep(&self, garbage: &Garbage, (oldest, load): (Hlc, Load)) -> Result<BTreeSet<u64>, StoreError> {
        let (runs, space) = (&self.next.versions, self.space());
        let is_possible = |run: &Run| self.can_sweep(garbage, run, oldest);
        let is_worth = |run: &Run| {
            garbage
                .due_from(run, dead_samples(space, load))
                .is_some_and(|from| from <= oldest)
        };
        let worth = runs.iter().rev().filter(|run| is_worth(run) && is_possible(run));
        if let Some(files) = worth
            .map(|run| garbage.files_to_sweep(run, oldest))
            .find(|files| !files.is_empty())
        {
            return Ok(files);
        }
        let mut due = self.next.erasures.iter().filter(|erasure| erasure.clean_from.is_some());
        let Some(first) = due.next().filter(|_| due.count() >= ERASURES_MAX) else {
            return Ok(BTreeSet::new());
        };
        let unclean = first.last_unclean(runs, self.cache)?;
        let unclean = unclean.filter(|(run, part)| is_possible(run) && part.file.damage().is_none());
        Ok(BTreeSet::from_iter(unclean.map(|(_, part)| part.number())))
    }

    /// A part whose file wastes the space of rows that were merged away, or the memory of an index
    /// that was written for a larger budget or by an earlier release.
    fn unfit_part(&self) -> Option<(usize, &Part)> {
        let is_memory_short = self.index_bytes().resident > 2 * self.geometry.resident_bytes + 4 * LARGE_INDEX_BYTES;
        self.parts().find(|(run, part)| {
            let is_large = part.file.directory_bytes().is_none() && part.file.resident_bytes() > LARGE_INDEX_BYTES;
            (part.trimmed_bytes() > part.bytes() / 4 || is_memory_short && is_large)
                && !self.is_merging(*run)
                && part.file.damage().is_none()
                && self.has_room_for(part)
        })
    }
}
