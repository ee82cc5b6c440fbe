//! Estimates how many bytes of each run are garbage, and chooses runs to write again without it.
//!
//! A flush cannot know how large the rows are that its writes replace, since it does not read them.
//! So some rows of each run are sampled by their bytes, and looked up in the runs that come later.
//! The samples live in memory, and are drawn again after a restart. Tests: `tests/store/space.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::super::StoreError;
use super::super::runs::{BlockCache, Part, Probe, Run, Totals, sample};
use super::erasure::Erasure;
use plimsoll_core::key::Key;
use plimsoll_core::time::{Hlc, Timestamp};

/// How many rows of a run are sampled.
pub(super) const SAMPLES: u64 = 64;

/// Smaller runs are not sampled. They are soon merged with their neighbours.
pub(super) const SAMPLED_FROM_BYTES: u64 = 256 << 10;

/// The samples of all runs.
#[derive(Debug, Default)]
pub(super) struct Garbage {
    samples: BTreeMap<Totals, Vec<Sample>>,
    /// The runs in which all samples have been looked up.
    known: Vec<Totals>,
}

#[derive(Debug)]
struct Sample {
    key: Key,
    at: Timestamp,
    is_deletion: bool,
    /// For a deletion: the number of an older file that has the key.
    hides: Option<u64>,
    /// No snapshot from this one on needs the row.
    dead_from: Hlc,
}

impl Garbage {
    /// Brings the samples up to date with these runs, the newest first. It draws none from a run
    /// that `is_changing`. Rows do not count as garbage if their file is damaged, since it cannot
    /// be swept, or if only a damaged block could show that they are.
    pub(super) fn survey(
        &mut self,
        runs: &[Arc<Run>],
        erasures: &[Erasure],
        cache: &BlockCache,
        is_changing: impl Fn(usize) -> bool,
    ) -> Result<(), StoreError> {
        let numbers = BTreeSet::from_iter(runs.iter().flat_map(|run| run.parts()).map(Part::number));
        self.samples.retain(|of, _| runs.iter().any(|run| run.totals == *of));
        let newest = Timestamp::last_at(Hlc::MAX);
        for (place, run) in runs.iter().enumerate() {
            if run.totals.data_bytes < SAMPLED_FROM_BYTES {
                continue;
            }
            let (mut samples, is_new) = match self.samples.remove(&run.totals) {
                Some(samples) => (samples, false),
                None if is_changing(place) => continue,
                None => (Sample::draw(run)?, true),
            };
            if run.damage().is_some() {
                samples.retain(|sample| run.part_for(sample.key.as_bytes()).file.damage().is_none());
            }
            let is_unknown = |run: &&Arc<Run>| is_new || !self.known.contains(&run.totals);
            let mut newer = Probe::new(runs[..=place].iter().filter(is_unknown));
            let mut older = Probe::new(&runs[place + 1..]);
            for sample in samples.iter_mut().filter(|sample| sample.dead_from == Hlc::MAX) {
                let key = sample.key.as_bytes();
                if sample.is_deletion && sample.hides.is_none_or(|run| !numbers.contains(&run)) {
                    let Some(hidden) = cache.unless_damaged(older.find(key, newest))? else {
                        continue;
                    };
                    sample.hides = hidden.map(|(_, file)| file);
                }
                let void = (sample.is_deletion && sample.hides.is_none()).then_some(sample.at);
                let latest = cache.unless_damaged(newer.find(key, newest))?.flatten();
                let covered = latest.map(|(at, _)| at).filter(|at| *at > sample.at);
                let erased = erasures.iter().filter(|erasure| erasure.hides(key, sample.at));
                let ends = void.into_iter().chain(covered).map(|at| at.hlc);
                sample.dead_from = ends
                    .chain(erased.map(|erasure| erasure.flushed))
                    .fold(Hlc::MAX, Hlc::min);
            }
            self.samples.insert(run.totals, samples);
        }
        self.on_merged(runs);
        Ok(())
    }

    /// Notes that these runs have no rows that the last survey has not seen.
    pub(super) fn on_merged(&mut self, runs: &[Arc<Run>]) {
        self.known = runs.iter().map(|run| run.totals).collect();
    }

    /// The oldest snapshot from which on at least `dead` samples of this run are garbage.
    pub(super) fn due_from(&self, run: &Run, dead: u64) -> Option<Hlc> {
        let mut ends: Vec<Hlc> = self
            .samples
            .get(&run.totals)?
            .iter()
            .map(|sample| sample.dead_from)
            .collect();
        ends.sort_unstable();
        ends.get(dead as usize - 1).copied().filter(|from| *from < Hlc::MAX)
    }

    /// About how many bytes of this run are garbage or are going to be. Without samples that is
    /// unknown, and all of them may.
    pub(super) fn doomed_bytes(&self, run: &Run) -> u64 {
        let doomed = |samples: &Vec<Sample>| samples.iter().filter(|sample| sample.dead_from < Hlc::MAX).count() as u64;
        run.totals.data_bytes / SAMPLES * self.samples.get(&run.totals).map_or(SAMPLES, doomed)
    }

    pub(super) fn has_samples_of(&self, run: &Run) -> bool {
        self.samples.contains_key(&run.totals)
    }

    /// About how many of so many bytes of this run a snapshot from `oldest` on needs.
    pub(super) fn live_share(&self, run: &Run, oldest: Hlc, bytes: u64) -> u64 {
        let samples = self.samples.get(&run.totals).into_iter().flatten();
        let dead = samples.filter(|sample| sample.dead_from <= oldest).count() as u64;
        bytes / SAMPLES * (SAMPLES - dead)
    }

    /// The files of a run that have a sample which is garbage from `oldest` on, or lie wholly
    /// between such a sample and the next.
    pub(super) fn files_to_sweep(&self, run: &Run, oldest: Hlc) -> BTreeSet<u64> {
        let samples = self.samples.get(&run.totals).map_or(&[][..], Vec::as_slice);
        let has_garbage = |part: &&Part| {
            let start = samples.partition_point(|sample| sample.key < part.first);
            let nearest = match samples.partition_point(|sample| sample.key <= *part.last()) {
                end if end > start => start..end,
                _ => start.saturating_sub(1)..samples.len().min(start + 1),
            };
            samples[nearest].iter().any(|sample| sample.dead_from <= oldest)
        };
        let readable = run.parts().iter().filter(|part| part.file.damage().is_none());
        readable.filter(has_garbage).map(Part::number).collect()
    }
}

impl Sample {
    fn draw(run: &Run) -> Result<Vec<Self>, StoreError> {
        sample(run, SAMPLES, |row| Self {
            key: Key::new(row.key()),
            at: row.at(),
            is_deletion: row.value().is_none(),
            hides: None,
            dead_from: Hlc::MAX,
        })
    }
}
