//! One step of a merge: it writes one file from the rows that some runs have of a range of keys.
//!
//! The file joins the oldest of those runs, and all of them lose the keys that it covers. So what a
//! step leaves is again a list of sorted runs, and nothing is lost if no further step follows.

use std::ops::Range;

use super::super::StoreError;
use super::super::runs::{
    BlockCache, FileWriter, Part, Probe, Reading, Row, RowCopy, Rows, Run, bounds_of, compare_keys,
};
use super::erasure::Erasure;
use super::writing::Writing;
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::time::{Hlc, Timestamp};

/// A step that finds mostly garbage ends once it has read as much as so many files have.
const FILES_READ_MAX: u64 = 4;

/// The work of a step.
#[derive(Debug)]
pub(super) struct Step {
    /// The positions of the runs.
    pub(super) runs: Range<usize>,
    /// It takes the first of these keys. No part may have keys on both sides of their start.
    keys: KeyRange,
    /// It does not end before this key, so that it always gets on.
    passes: Key,
    /// Whether to leave out rows that newer runs cover, and deletions of keys that no older run
    /// has. That costs a look-up for each key.
    pub(super) is_sweep: bool,
}

impl Step {
    pub(super) fn new(runs: Range<usize>, keys: KeyRange) -> Self {
        Self {
            runs,
            passes: keys.start().clone(),
            keys,
            is_sweep: false,
        }
    }
}

impl Writing<'_> {
    /// Moves the files of these runs that need no rewriting into the oldest one. Returns the step
    /// that comes next, unless that has ended the merge.
    pub(super) fn step_of_merge(&mut self, runs: Range<usize>) -> Option<Step> {
        let (inputs, kept_bytes) = (
            self.next.versions[runs.clone()].to_vec(),
            self.geometry.kept_bytes(self.next.stored_bytes()),
        );
        let is_kept = |part: &Part| {
            let keys = KeyRange::new(part.first.clone(), part.last().next());
            part.bytes() >= kept_bytes && inputs.iter().flat_map(|run| run.parts_within(&keys)).nth(1).is_none()
        };
        let mut lists = Vec::from_iter(inputs.iter().map(|run| run.parts().to_vec()));
        let (oldest, newer) = lists.split_last_mut().expect("a merge has runs");
        for parts in &mut *newer {
            oldest.extend(parts.extract_if(.., |part| is_kept(part)));
        }
        oldest.sort_by(|one, other| one.first.cmp(&other.first));
        let lowest = newer.iter().filter_map(|parts| Some(&parts.first()?.first)).min();
        let keys = lowest.map(|lowest| {
            let from = &oldest[oldest.partition_point(|part| part.last() < lowest)..];
            let start = from.first().map_or(lowest, |part| lowest.min(&part.first)).clone();
            match from.iter().find(|part| is_kept(part)) {
                Some(kept) => KeyRange::new(start, kept.first.clone()),
                None => KeyRange::from(start),
            }
        });
        let runs = self.replace_runs(runs, lists);
        Some(self.fitted(Step::new(runs, keys?)))
    }

    /// The step that writes a part of the run at this position again.
    pub(super) fn step_of_part(&self, run: usize, part: &Part) -> Step {
        self.fitted(Step::new(
            run..run + 1,
            KeyRange::new(part.first.clone(), part.last().next()),
        ))
    }

    /// Ends a step at the next cut, and lets it take a small file before its keys along.
    fn fitted(&self, mut step: Step) -> Step {
        let geometry = self.geometry;
        let (runs, stored) = (&self.next.versions[step.runs.clone()], self.next.stored_bytes());
        let (cuts, parts) = (geometry.cuts(runs, stored), runs[runs.len() - 1].parts());
        let (earlier, later) = cuts.split_at(cuts.partition_point(|cut| *cut <= step.passes));
        let small = parts.iter().rfind(|part| part.first < step.passes).filter(|part| {
            part.bytes() < geometry.kept_bytes(stored) && earlier.last() <= Some(&part.first) && part.file.flaws() == 0
        });
        let start = small.map_or(&step.passes, |part| &part.first).clone();
        step.keys = match later.first().into_iter().chain(step.keys.end()).min() {
            Some(end) => KeyRange::new(start, end.clone()),
            None => KeyRange::from(start),
        };
        step
    }

    /// Takes a step, and leaves out the rows that no snapshot from `oldest` on needs. Returns the
    /// first key that it has not taken. After an error nothing has changed.
    pub(super) fn take_step(&mut self, step: &Step, oldest: Hlc) -> Result<Option<Key>, StoreError> {
        let all = self.next.versions.clone();
        let (newer, inputs, older) = (&all[..step.runs.start], &all[step.runs.clone()], &all[step.runs.end..]);
        let writer = self.begin_versions(inputs.iter().map(|run| run.totals.rows).sum())?;
        let due = self.next.erasures.iter().filter(|erasure| erasure.clean_from.is_some());
        let mut output = Output {
            writer,
            is_oldest: older.is_empty(),
            base: RowCopy::default(),
            cache: self.cache,
            erasures: due.cloned().collect(),
            others: step.is_sweep.then(|| (Probe::new(newer), Probe::new(older))),
        };
        let mut rows = Rows::without(&self.erased(), inputs, &bounds_of(&step.keys), Reading::Streamed)?;
        let (mut read, mut bytes, mut last_key) = (0, 0, None::<Key>);
        let file_bytes = self.geometry.file_bytes;
        while let Some(row) = rows.peek() {
            match &last_key {
                Some(last) if last.as_bytes() != row.key() => break,
                None if bytes / FILES_READ_MAX >= file_bytes || output.writer.is_full(file_bytes) => {
                    last_key = Some(Key::new(row.key())).filter(|key| *key >= step.passes);
                }
                _ => {}
            }
            (read, bytes) = (read + 1, bytes + row.bytes());
            output.add(row, oldest)?;
            rows.advance()?;
        }
        output.write_base(oldest)?;
        let written = self.end_file(output.writer)?;
        self.left_out += read - written.as_ref().map_or(0, |part| part.file.entry().rows);
        self.merged_bytes += bytes;

        let next = rows.peek().map(|row| Key::new(row.key())).or(step.keys.end().cloned());
        let rest_of = |part: &Part| {
            if part.last() < step.keys.start() {
                return Some(part.clone());
            }
            assert!(part.first >= *step.keys.start(), "a step begins within a part");
            let next = next.as_ref().filter(|next| *next <= part.last())?.max(&part.first);
            Some(Part {
                first: rows.next_key_in(part.number()).map_or_else(|| next.clone(), Key::new),
                ..part.clone()
            })
        };
        let mut lists = Vec::from_iter(
            inputs
                .iter()
                .map(|run| Vec::from_iter(run.parts().iter().filter_map(rest_of))),
        );
        if let Some((parts, written)) = lists.last_mut().zip(written) {
            parts.insert(parts.partition_point(|part| part.first < written.first), written);
        }
        self.replace_runs(step.runs.clone(), lists);
        Ok(next)
    }

    /// Gives runs that are being merged these parts. Returns the positions of those that have any.
    pub(super) fn replace_runs(&mut self, runs: Range<usize>, mut lists: Vec<Vec<Part>>) -> Range<usize> {
        lists.retain(|parts| !parts.is_empty());
        let (count, goes_on) = (lists.len(), self.next.versions[runs.end - 1].joins_older);
        let new = lists
            .into_iter()
            .zip(1..)
            .filter_map(|(parts, nth)| Run::new(parts, nth < count || goes_on));
        self.next.versions.splice(runs.clone(), new);
        // The merge of the next newer run must not spread to older runs if its last one is gone.
        if let Some(newer) = self.next.versions[..runs.start].last_mut()
            && count == 0
            && !goes_on
            && newer.joins_older
        {
            *newer = Run::new(newer.parts().to_vec(), false).expect("it has parts");
        }
        runs.start..runs.start + count
    }
}

/// The file that a step writes.
#[derive(Debug)]
struct Output<'a> {
    writer: FileWriter,
    /// Whether there is no older run, so that a deletion has nothing to hide.
    is_oldest: bool,
    /// The newest row so far of its key at or below the oldest snapshot. It is written unless a
    /// newer row covers it.
    base: RowCopy,
    cache: &'a BlockCache,
    /// The erasures whose rows no snapshot needs.
    erasures: Vec<Erasure>,
    /// The newer and the older runs, if rows are looked up there to find more garbage.
    others: Option<(Probe, Probe)>,
}

impl Output<'_> {
    fn add(&mut self, row: Row<'_>, oldest: Hlc) -> Result<(), StoreError> {
        if self.erasures.iter().any(|erasure| erasure.hides(row.key(), row.at())) {
            return Ok(());
        }
        if row.at().hlc > oldest {
            self.write_base(oldest)?;
            return self.writer.add_row(row);
        }
        if self
            .base
            .row()
            .is_some_and(|base| compare_keys(base.key(), row.key()).is_ne())
        {
            self.write_base(oldest)?;
        }
        self.base.set(row);
        Ok(())
    }

    fn write_base(&mut self, oldest: Hlc) -> Result<(), StoreError> {
        let Some(row) = self.base.row() else { return Ok(()) };
        let (key, at, is_value) = (row.key(), Timestamp::last_at(oldest), row.value().is_some());
        let is_needed = match &mut self.others {
            None => is_value || !self.is_oldest,
            // A row stays if a damaged block of another run would have to show that it is garbage.
            Some((newer, older)) => {
                let has_key =
                    |probe: &mut Probe| self.cache.unless_damaged(probe.find(key, at).map(|row| row.is_some()));
                has_key(newer)? != Some(true) && (is_value || has_key(older)? != Some(false))
            }
        };
        if is_needed {
            self.writer.add_row(row)?;
        }
        self.base.clear();
        Ok(())
    }
}
