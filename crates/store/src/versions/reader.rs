//! What one flush left: runs that never change, and the state.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use super::super::Space;
use super::super::disk::Disk;
use super::super::runs::{IndexBytes, Run, RunFile};
use super::erasure::Erasure;
use super::manifest::Contents;
use super::state::State;
use plimsoll_core::key::Key;
use plimsoll_core::time::Hlc;

/// The content of one manifest, with its runs open.
#[derive(Debug, Default)]
pub(super) struct Reader {
    /// The name of the versions in an error.
    pub(super) file: String,
    /// Newest first.
    pub(super) versions: Vec<Arc<Run>>,
    /// There are hundreds, which are seldom read. So their files are set aside.
    pub(super) outcomes: Vec<Arc<Run>>,
    pub(super) erasures: Vec<Erasure>,
    pub(super) state: State,
    /// The oldest snapshot from which on there is something to merge, if nothing more is written.
    pub(super) merge_from: Option<Hlc>,
    /// About how many bytes may turn out to be garbage that later flushes drop.
    pub(super) reclaimable_bytes: u64,
    /// For each run of outcomes the highest key in it and in all older ones.
    pub(super) outcomes_upto: OnceLock<Vec<Key>>,
}

impl Reader {
    pub(super) fn contents(&self) -> Contents {
        let entries = |runs: &[Arc<Run>]| runs.iter().map(|run| run.entry()).collect();
        Contents {
            state: self.state.clone(),
            versions: entries(&self.versions),
            outcomes: entries(&self.outcomes),
            erasures: self.erasures.clone(),
        }
    }

    pub(super) fn runs(&self) -> impl Iterator<Item = &Arc<Run>> {
        self.versions.iter().chain(&self.outcomes)
    }

    /// The runs in which the outcome with this key may be. Ids begin with their time, so there is
    /// none for nearly every id that is evaluated.
    pub(super) fn outcomes_from(&self, key: &[u8]) -> &[Arc<Run>] {
        let upto = self.outcomes_upto.get_or_init(|| {
            let mut upto: Vec<Key> = self.outcomes.iter().map(|run| run.last().clone()).collect();
            for older in (1..upto.len()).rev() {
                upto[older - 1] = Ord::max(&upto[older - 1], &upto[older]).clone();
            }
            upto
        });
        &self.outcomes[..upto.iter().take_while(|upto| upto.as_bytes() >= key).count()]
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &Arc<RunFile>> {
        self.runs().flat_map(|run| run.parts()).map(|part| &part.file)
    }

    pub(super) fn flawed_files(&self) -> impl Iterator<Item = &Arc<RunFile>> {
        self.runs().flat_map(|run| run.flawed()).map(|part| &part.file)
    }

    pub(super) fn numbers(&self) -> BTreeSet<u64> {
        self.files().map(|file| file.entry().number).collect()
    }

    /// Whether it has a file that the next reader does not have.
    pub(super) fn is_outdated_by(&self, next: &Self) -> bool {
        !self.numbers().is_subset(&next.numbers())
    }

    /// The bytes of the files of versions.
    pub(super) fn stored_bytes(&self) -> u64 {
        self.versions.iter().map(|run| run.totals.stored_bytes).sum()
    }

    /// About how many of them belong to the newest version of a key in its run.
    pub(super) fn live_bytes(&self) -> u64 {
        self.versions.iter().map(|run| run.totals.live_bytes).sum()
    }

    /// The space on `disk`, if it tells. `unflushed` is what the next flush adds.
    pub(super) fn space(&self, disk: &dyn Disk, unflushed: u64) -> Option<Space> {
        let largest = self.versions.iter().map(|run| run.totals.largest_file).max();
        let space = Space::new(
            disk.free_bytes()?,
            (self.stored_bytes(), largest.unwrap_or(0)),
            unflushed,
        );
        Some(space.reclaiming(self.reclaimable_bytes))
    }

    pub(super) fn index_bytes(&self) -> IndexBytes {
        self.files().map(|file| file.index_bytes()).sum()
    }
}
