//! Strict reads without a promise: a snapshot read counts if the testimony of a majority admits it.
//!
//! Replicas of this process testify through shared memory, and others while the read is under way.
//! See `docs/internals/protocol.md#quorum-reads`.

use std::time::Duration;

use plimsoll_core::internal::reads::{Present, note_strict_read};

use super::error::ReadError;
use super::shared::{Network, Shared, check_runtime};
use crate::id::NodeId;
use crate::protocol::ReadMode;
use crate::runtime::mail::inbox::ReplicaHandle;
use crate::time::{Hlc, Timestamp};

/// The result of a read, and for how long it holds unless something is written.
pub(super) struct Dated<T> {
    pub(super) found: T,
    pub(super) at: Hlc,
    pub(super) until: Hlc,
}

impl<T> Dated<T> {
    fn admitted(self, present: Present) -> Option<(T, Hlc)> {
        present
            .admits(self.at, self.until)
            .then_some((self.found, present.horizon))
    }
}

impl Shared {
    /// Reads in this mode, and a strict one by testimony if that works. Also returns a horizon: a
    /// caller that finds the result to depend on the time up to there must read again.
    pub(super) async fn quickly<T, F>(
        &self,
        mode: ReadMode,
        read: impl Fn(ReadMode) -> F,
    ) -> Result<(T, Hlc), ReadError>
    where
        F: Future<Output = Result<Dated<T>, ReadError>>,
    {
        // Or a program without a runtime would work until a read has to wait.
        if mode == ReadMode::Strict {
            check_runtime()?;
        }
        let began = self.network.as_ref().map(|_| self.now());
        let admitted = match (mode, &self.network) {
            (ReadMode::Strict, Some(network)) => Box::pin(self.with_others(&**network, &read)).await?,
            (ReadMode::Strict, None) => self.read_own(self.present_here(), &read).await,
            _ => None,
        };
        match admitted {
            Some(admitted) => {
                self.note_strict_read(began.map_or(Duration::ZERO, |began| self.now().since(began)));
                Ok(admitted)
            }
            None => Ok((read(mode).await?.found, Hlc::ZERO)),
        }
    }

    /// Counts a quorum read, with how long it has waited for its snapshot.
    pub(super) fn note_strict_read(&self, lasted: Duration) {
        if let Some(reader) = self
            .own
            .iter()
            .filter_map(|replica| replica.calls.reader().get())
            .find(|reader| reader.evaluated().is_some())
        {
            note_strict_read(reader, lasted);
        }
    }

    /// The mode in which a replica here can be read without asking anybody, and what must admit
    /// that.
    pub(super) fn mode_at_once(&self, mode: ReadMode) -> Option<(ReadMode, Present)> {
        match mode {
            ReadMode::Strict => check_runtime()
                .ok()
                .and(self.present_here())
                .map(|present| (ReadMode::After(Timestamp::last_at(present.records)), present)),
            ReadMode::Snapshot => Some((self.snapshot_mode(), Present::default())),
            mode => Some((mode, Present::default())),
        }
    }

    /// The present, if the replicas of this process are a majority.
    fn present_here(&self) -> Option<Present> {
        Present::of(self.own.iter().filter_map(ReplicaHandle::testimony))
    }

    async fn read_own<T, F>(&self, present: Option<Present>, read: impl Fn(ReadMode) -> F) -> Option<(T, Hlc)>
    where
        F: Future<Output = Result<Dated<T>, ReadError>>,
    {
        let present = present.filter(|present| {
            self.own
                .iter()
                .any(|replica| replica.calls.has_evaluated(present.records))
        })?;
        read(ReadMode::After(Timestamp::last_at(present.records)))
            .await
            .ok()?
            .admitted(present)
    }

    async fn with_others<T, F>(
        &self,
        network: &dyn Network,
        read: impl Fn(ReadMode) -> F,
    ) -> Result<Option<(T, Hlc)>, ReadError>
    where
        F: Future<Output = Result<Dated<T>, ReadError>>,
    {
        let Some(mut attempt) = self.witnesses.attempt(self.own.len(), || self.others(network)) else {
            return Ok(None);
        };
        let present = self.present(network, &attempt.asked);
        let admitted = if self.own.is_empty() {
            let (read, present) = (async { read(ReadMode::Snapshot).await.map_err(Some) }, async {
                present.await.ok_or(None)
            });
            match tokio::try_join!(biased; read, present) {
                Ok((dated, present)) => dated.admitted(present),
                Err(Some(error @ ReadError::Deadline(_))) => return Err(error),
                Err(_) => None,
            }
        } else {
            self.read_own(present.await, read).await
        };
        attempt.has_succeeded = admitted.is_some();
        Ok(admitted)
    }

    /// The nodes elsewhere, the nearest first, and otherwise in the order in which calls ask them.
    fn others(&self, network: &dyn Network) -> Vec<NodeId> {
        let (mut nodes, replicas) = (Vec::from_iter(network.addresses().into_keys()), self.replicas());
        nodes.retain(|node| self.own.iter().all(|own| own.node != *node));
        nodes.sort_by_cached_key(|node| {
            let round_trip = network.remote(*node).and_then(|remote| remote.round_trip());
            (
                round_trip.unwrap_or(Duration::MAX).as_millis(),
                replicas.iter().position(|replica| replica.node == *node),
            )
        });
        nodes
    }

    async fn present(&self, network: &dyn Network, asked: &[NodeId]) -> Option<Present> {
        // A node that cannot testify itself must not answer strict reads.
        let mut all = self
            .own
            .iter()
            .map(ReplicaHandle::testimony)
            .collect::<Option<Vec<_>>>()?;
        let coming = Vec::from_iter(
            asked
                .iter()
                .filter_map(|node| Some((*node, network.remote(*node)?.testimony()))),
        );
        for (node, testimony) in coming {
            let testimony = testimony.await.filter(|testimony| testimony.node == node);
            let agreeing = testimony.filter(|testimony| all.first().is_none_or(|first| first.view == testimony.view));
            self.witnesses
                .on_heard(node, agreeing.map(|testimony| testimony.quorum));
            all.push(testimony?);
        }
        Present::of(all.into_iter())
    }
}
