//! Estimates how many bytes of each run are garbage, and chooses runs to write again without it.
//!
//! A flush cannot know how large the rows are that its writes replace, since it does not read them.
//! So some rows of each run are sampled by their bytes, and looked up in the runs that come later.
//! The samples live in memory, and are drawn again after a restart. Tests: `tests/store/space.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::StoreError;
use super::super::runs::{Probe, Run, sample};
use super::erasure::Erasure;
use crate::key::Key;
use crate::time::{Hlc, Timestamp};

/// How many rows of a run are sampled.
pub(super) const SAMPLES: u64 = 64;

/// Smaller runs are not sampled. They are soon merged with their neighbours.
pub(super) const SAMPLED_FROM_BYTES: u64 = 256 << 10;

/// The samples of all runs, by their numbers.
#[derive(Debug, Default)]
pub(super) struct Garbage {
    samples: BTreeMap<u64, Vec<Sample>>,
    /// The runs in which all samples have been looked up.
    known: Vec<u64>,
}

#[derive(Debug)]
struct Sample {
    key: Key,
    at: Timestamp,
    is_deletion: bool,
    /// For a deletion: the number of an older run that has the key.
    hides: Option<u64>,
    /// No snapshot from this one on needs the row.
    dead_from: Hlc,
}

impl Garbage {
    /// Brings the samples up to date with these runs, the newest first.
    pub(super) fn survey(&mut self, runs: &[Arc<Run>], erasures: &[Erasure]) -> Result<(), StoreError> {
        let numbers: Vec<u64> = runs.iter().map(|run| run.entry().number).collect();
        self.samples.retain(|number, _| numbers.contains(number));
        let newest = Timestamp::last_at(Hlc::MAX);
        for (place, run) in runs.iter().enumerate() {
            if run.entry().data_bytes < SAMPLED_FROM_BYTES {
                continue;
            }
            let (mut samples, is_new) = match self.samples.remove(&numbers[place]) {
                Some(samples) => (samples, false),
                None => (Sample::draw(run)?, true),
            };
            let is_unknown = |run: &&Arc<Run>| is_new || !self.known.contains(&run.entry().number);
            let mut newer = Probe::new(runs[..=place].iter().filter(is_unknown));
            let mut older = Probe::new(&runs[place + 1..]);
            for sample in samples.iter_mut().filter(|sample| sample.dead_from == Hlc::MAX) {
                let key = sample.key.as_bytes();
                if sample.is_deletion && sample.hides.is_none_or(|run| !numbers.contains(&run)) {
                    sample.hides = older.find(key, newest)?.map(|(_, run)| run);
                }
                let void = (sample.is_deletion && sample.hides.is_none()).then_some(sample.at);
                let covered = newer.find(key, newest)?.map(|(at, _)| at).filter(|at| *at > sample.at);
                let erased = erasures.iter().filter(|erasure| erasure.hides(key, sample.at));
                let ends = void.into_iter().chain(covered).map(|at| at.hlc);
                sample.dead_from = ends
                    .chain(erased.map(|erasure| erasure.flushed))
                    .fold(Hlc::MAX, Hlc::min);
            }
            self.samples.insert(numbers[place], samples);
        }
        self.known = numbers;
        Ok(())
    }

    /// The oldest snapshot from which on at least `dead` samples of this run are garbage.
    pub(super) fn due_from(&self, run: &Run, dead: u64) -> Option<Hlc> {
        let mut ends: Vec<Hlc> = self
            .samples
            .get(&run.entry().number)?
            .iter()
            .map(|sample| sample.dead_from)
            .collect();
        ends.sort_unstable();
        Some(ends[dead as usize - 1]).filter(|from| *from < Hlc::MAX)
    }

    /// About how many bytes of this run a snapshot from `oldest` on needs.
    pub(super) fn live_bytes(&self, run: &Run, oldest: Hlc) -> u64 {
        let samples = self.samples.get(&run.entry().number).into_iter().flatten();
        let dead = samples.filter(|sample| sample.dead_from <= oldest).count() as u64;
        run.entry().data_bytes / SAMPLES * (SAMPLES - dead)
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
