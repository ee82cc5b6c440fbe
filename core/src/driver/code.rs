//! What a replica knows of the code that runs in its cluster: its level, edited thunks, versions
//! that are no longer needed, and the suspects of a divergence.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::encoding::{Decode, Encode};
use crate::handoff::Batch;
use crate::id::{GroupId, NodeId};
use crate::names::tracing;
use crate::thunk::build::{Active, Build};
use crate::thunk::job::Outlook;
use crate::thunk::{Level, RESERVED_PREFIX, Registry};
use crate::time::Timestamp;
use crate::time::{Hlc, Monotonic};
use crate::transaction::ThunkId;

/// An old version is not called removable before it was unused for this long.
const UNUSED_MIN: Duration = Duration::from_secs(10);

/// The code of a replica, and how it compares with that of the others.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub struct CodeStatus {
    /// The node.
    pub node: NodeId,
    /// Its release of Plimsoll, such as `0.2.0`.
    pub release: String,
    /// The commit from which its program was built; empty if that is not known.
    pub commit: String,
    /// The level of the cluster, as far as this node has evaluated.
    pub level: Level,
    /// The highest level that this node supports.
    pub level_max: Level,
    /// The [hash of the source](crate::thunk::Thunk::BODY_HASH) of each thunk that has one.
    pub hashes: BTreeMap<ThunkId, u64>,
    /// The thunks that other nodes have with another source, and these nodes.
    pub edited: BTreeMap<ThunkId, Vec<NodeId>>,
    /// Thunks of which a later version is registered, that no member has to evaluate any more, and
    /// for which no job waits. Each comes with the seconds for which no client has submitted it.
    pub removable: BTreeMap<ThunkId, u64>,
    /// If all replicas have diverged from each other: the thunks that were evaluated at that time.
    pub suspects: Option<Vec<ThunkId>>,
}

/// What the worker finds out for the driver.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The number of the highest level that the cluster is known to have, or 0.
    level: AtomicU32,
    suspects: Mutex<BTreeSet<ThunkId>>,
    /// The schedule of each group here that has one, and whether there is any.
    outlooks: Mutex<BTreeMap<GroupId, Outlook>>,
    has_outlook: AtomicBool,
    /// What the driver has not taken yet.
    applied: Mutex<Option<Applied>>,
}

/// Where the replicas of a process stand among builds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Applied {
    /// The last switch in each group. The journal is durable up to it.
    pub(super) active: BTreeMap<GroupId, Arc<Active>>,
    /// The record of each group that waits for the result of another build.
    pub(super) awaited: BTreeMap<GroupId, (Timestamp, Build)>,
    /// Whether a restore has fenced any group.
    pub(super) is_fenced: bool,
}

impl Findings {
    pub(super) fn set_applied(&self, applied: Applied) {
        *self.applied.lock().unwrap_or_else(PoisonError::into_inner) = Some(applied);
    }

    pub(super) fn take_applied(&self) -> Option<Applied> {
        self.applied.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    pub(super) fn level(&self) -> Level {
        Level::new(self.level.load(Ordering::Relaxed)).max(Level::OLDEST)
    }

    pub(super) fn raise_to(&self, level: Level) {
        self.level.fetch_max(level.number(), Ordering::Relaxed);
    }

    /// When the next job of each group is due.
    pub(super) fn next_jobs(&self) -> Vec<(GroupId, Hlc)> {
        if !self.has_outlook.load(Ordering::Relaxed) {
            return Vec::new();
        }
        let outlooks = self.outlooks();
        outlooks
            .iter()
            .filter_map(|(group, outlook)| Some((*group, outlook.next?)))
            .collect()
    }

    pub(super) fn set_outlook(&self, group: GroupId, outlook: Outlook) {
        let mut outlooks = self.outlooks();
        outlooks.insert(group, outlook);
        outlooks.retain(|_, outlook| *outlook != Outlook::default());
        self.has_outlook.store(!outlooks.is_empty(), Ordering::Relaxed);
    }

    /// Whether a job here waits for this thunk.
    fn needs(&self, thunk: &ThunkId) -> bool {
        self.outlooks().values().any(|outlook| outlook.needed.contains(thunk))
    }

    fn outlooks(&self) -> MutexGuard<'_, BTreeMap<GroupId, Outlook>> {
        self.outlooks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn suspects(&self) -> MutexGuard<'_, BTreeSet<ThunkId>> {
        self.suspects.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Watches over the code of one replica.
#[derive(Debug, Default)]
pub(super) struct CodeWatch {
    pub(super) findings: Arc<Findings>,
    pub(super) commit: &'static str,
    pub(super) registry: Arc<Registry>,
    /// From when on to try to raise the level; never while an attempt is under way.
    pub(super) raise_at: Monotonic,
    /// The group whose replicas differ, and the boundaries between which they came to.
    pub(super) dispute: Option<(GroupId, (Hlc, Hlc))>,
    hashes: BTreeMap<ThunkId, u64>,
    /// The thunks of each other node that differ from those here.
    edited: BTreeMap<NodeId, BTreeSet<ThunkId>>,
    /// The thunks with a later version, each with the time and the moment of its last record.
    superseded: BTreeMap<ThunkId, (Hlc, Monotonic)>,
}

impl CodeWatch {
    /// Notes that these thunks are registered, at a replica that has evaluated up to `evaluated`.
    pub(super) fn load(&mut self, registry: &Registry, evaluated: Hlc, now: Monotonic) {
        let hash = |thunk: &ThunkId| Some((thunk.clone(), registry.body_hash(thunk)?));
        self.hashes = registry.ids().filter_map(hash).collect();
        for (thunk, next) in registry.ids().zip(registry.ids().skip(1)) {
            if thunk.name == next.name && !thunk.name.starts_with(RESERVED_PREFIX) {
                self.superseded.entry(thunk.clone()).or_insert((evaluated, now));
            }
        }
    }

    /// Notes a batch that is handed out.
    pub(super) fn on_batch(&mut self, batch: &Batch, now: Monotonic) {
        if self.superseded.is_empty() {
            return;
        }
        for (at, record) in &batch.records {
            if let Some(last) = self.superseded.get_mut(&record.transaction.submitted_thunk()) {
                *last = (last.0.max(at.hlc), now);
            }
        }
    }

    /// Compares the hashes of another node with those of `own`, and warns of new differences.
    pub(super) fn compare(&mut self, own: NodeId, peer: NodeId, hashes: &BTreeMap<ThunkId, u64>) {
        let differs = |(thunk, hash): &(&ThunkId, &u64)| hashes.get(thunk).is_some_and(|theirs| theirs != *hash);
        let edited: BTreeSet<ThunkId> = self
            .hashes
            .iter()
            .filter(differs)
            .map(|(thunk, _)| thunk.clone())
            .collect();
        let known = self.edited.entry(peer).or_default();
        for thunk in edited.difference(known) {
            tracing::warn!(node = %own, %peer, %thunk, "two nodes have different code under the same thunk name and version; if its behaviour changed, give it a new version, or the replicas will diverge");
        }
        *known = edited;
    }

    /// The status of `node`. No member needs records at or below `floor` any more.
    pub(super) fn status(&self, node: NodeId, floor: Hlc, is_deadlocked: bool, now: Monotonic) -> CodeStatus {
        let mut edited = BTreeMap::<_, Vec<_>>::new();
        for (peer, thunk) in self
            .edited
            .iter()
            .flat_map(|(peer, thunks)| thunks.iter().map(move |thunk| (peer, thunk)))
        {
            edited.entry(thunk.clone()).or_default().push(*peer);
        }
        let unused = self
            .superseded
            .iter()
            .filter(|(_, (at, moment))| *at <= floor && now.since(*moment) >= UNUSED_MIN)
            .filter(|(thunk, _)| !self.findings.needs(thunk));
        CodeStatus {
            node,
            release: env!("CARGO_PKG_VERSION").to_owned(),
            commit: self.commit.to_owned(),
            level: self.findings.level(),
            level_max: Level::CURRENT,
            hashes: self.hashes.clone(),
            edited,
            removable: unused
                .map(|(thunk, (_, moment))| (thunk.clone(), now.since(*moment).as_secs()))
                .collect(),
            suspects: is_deadlocked.then(|| self.findings.suspects().iter().cloned().collect()),
        }
    }
}
