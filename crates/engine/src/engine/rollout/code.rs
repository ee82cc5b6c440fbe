//! Watches over the thunks of a cluster: edited ones, versions that are no longer needed, and the
//! suspects of a divergence.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::messages::Work;
use crate::engine::status::code::CodeStatus;
use plimsoll_core::handoff::Batch;
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::maps::IntoMap;
use plimsoll_core::thunk::{Level, RESERVED_PREFIX, Registry};
use plimsoll_core::time::{Hlc, Monotonic};
use plimsoll_core::transaction::ThunkId;

/// An old version is not called removable before it was unused for this long.
const UNUSED_MIN: Duration = Duration::from_secs(10);

/// Watches over the code of one replica.
#[derive(Debug, Default)]
pub(crate) struct CodeWatch {
    pub(crate) commit: &'static str,
    /// The group whose replicas differ, and the boundaries between which they came to.
    dispute: Option<(GroupId, (Hlc, Hlc))>,
    hashes: BTreeMap<ThunkId, u64>,
    /// The thunks of each other node that differ from those here.
    edited: BTreeMap<NodeId, BTreeSet<ThunkId>>,
    /// The thunks with a later version, each with the time and the moment of its last record.
    superseded: BTreeMap<ThunkId, (Hlc, Monotonic)>,
}

impl CodeWatch {
    /// Notes that these thunks are registered, at a replica that has evaluated up to `evaluated`.
    pub(crate) fn load(&mut self, registry: &Registry, evaluated: Hlc, now: Monotonic) {
        let hash = |thunk: &ThunkId| Some((thunk.clone(), registry.body_hash(thunk)?));
        self.hashes = registry.ids().filter_map(hash).into_map();
        for (thunk, next) in registry.ids().zip(registry.ids().skip(1)) {
            if thunk.name == next.name && !thunk.name.starts_with(RESERVED_PREFIX) {
                self.superseded.entry(thunk.clone()).or_insert((evaluated, now));
            }
        }
    }

    /// Notes a batch that is handed out.
    pub(crate) fn on_batch(&mut self, batch: &Batch, now: Monotonic) {
        if self.superseded.is_empty() {
            return;
        }
        for (at, record) in &batch.records {
            if let Some(last) = self.superseded.get_mut(&record.transaction.call.thunk) {
                *last = (last.0.max(at.hlc), now);
            }
        }
    }

    /// Compares the hashes of another node with those here, and warns of new differences.
    pub(crate) fn compare(&mut self, cx: &Context, peer: NodeId, hashes: &BTreeMap<ThunkId, u64>) {
        let own = cx.id();
        // Only one of two builds evaluates, so their differences do no harm.
        let both_evaluate = !cx.follows(peer) && !cx.follows(own);
        let differs = |(thunk, hash): &(&ThunkId, &u64)| hashes.get(thunk).is_some_and(|theirs| theirs != *hash);
        let edited: BTreeSet<ThunkId> = self
            .hashes
            .iter()
            .filter(|entry| both_evaluate && differs(entry))
            .map(|(thunk, _)| thunk.clone())
            .collect();
        let known = self.edited.entry(peer).or_default();
        for thunk in edited.difference(known) {
            tracing::warn!(node = %own, %peer, %thunk, "two nodes have different code under the same thunk name and version; if its behaviour changed, give it a new version, or the replicas will diverge");
        }
        *known = edited;
    }

    /// Has the worker name the suspects of a dispute that has just begun, while it remembers them.
    pub(crate) fn look_for_disputes(&mut self, cx: &Context) -> Option<Work> {
        let arose = cx
            .nodes()
            .find_map(|(group, node)| Some((group, node.dispute_arose()?)));
        let is_new = std::mem::replace(&mut self.dispute, arose) != arose;
        let (group, between) = arose.filter(|_| is_new)?;
        Some(Work::Suspect { group, between })
    }

    pub(crate) fn status(&self, cx: &Context, now: Monotonic) -> CodeStatus {
        // No member needs records at or below this any more.
        let floor = cx.host.log_floor(&cx.root);
        let is_deadlocked = cx.nodes().any(|(_, node)| node.is_deadlocked(now));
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
            .filter(|(thunk, _)| !cx.findings.needs(thunk));
        CodeStatus {
            node: cx.id(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            commit: self.commit.to_owned(),
            level: cx.findings.level(),
            level_max: Level::CURRENT,
            hashes: self.hashes.clone(),
            edited,
            removable: unused
                .map(|(thunk, (_, moment))| (thunk.clone(), now.since(*moment).as_secs()))
                .into_map(),
            suspects: is_deadlocked.then(|| cx.findings.suspects().iter().cloned().collect()),
        }
    }
}
