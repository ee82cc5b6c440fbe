//! Runs [quorum reads](plimsoll_core::internal::client::QuorumRead): sends what an attempt asks
//! for, and passes the answers back to it.
//!
//! Replicas of this process testify through shared memory, and others while the read is under way.
//! See `docs/internals/protocol.md#quorum-reads`.

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Fuse, FusedFuture, FutureExt};
use plimsoll_core::internal::client::{Candidate, Dated, QuorumRead, Step, Verdict, covering_mode, local_mode};
use plimsoll_core::internal::reads::{Present, Testimony, note_strict_read};

use super::error::ReadError;
use super::shared::{Network, Shared, check_runtime};
use crate::id::NodeId;
use crate::protocol::ReadMode;
use crate::runtime::mail::inbox::ReplicaHandle;
use crate::time::Hlc;

/// An attempt that ends when it is dropped, since its caller may go away at any time.
struct Attempt<'a, T> {
    shared: &'a Shared,
    /// `None` only while this is dropped.
    machine: Option<QuorumRead<T>>,
}

impl<T> Attempt<'_, T> {
    fn machine(&mut self) -> &mut QuorumRead<T> {
        self.machine.as_mut().expect("it is not being dropped")
    }

    fn on_read(&mut self, result: Result<Dated<T>, ReadError>) {
        match result {
            Ok(dated) => self.machine().on_result(dated),
            Err(ReadError::Deadline(deadline)) => self.machine().on_read_timed_out(deadline),
            Err(_) => self.machine().on_read_failed(),
        }
    }
}

impl<T> Drop for Attempt<'_, T> {
    fn drop(&mut self) {
        if let Some(machine) = self.machine.take() {
            machine.end(&mut self.shared.witnesses());
        }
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
        let admitted = match (mode, &self.network) {
            (ReadMode::Strict, Some(network)) => Box::pin(self.with_others(&**network, &read)).await?,
            (ReadMode::Strict, None) => self.read_own(&read).await,
            _ => None,
        };
        match admitted {
            Some(admitted) => Ok(admitted),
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
                .map(|present| (covering_mode(present), present)),
            ReadMode::Snapshot => Some((self.snapshot_mode(), Present::default())),
            mode => Some((mode, Present::default())),
        }
    }

    /// The present, if the replicas of this process are a majority.
    fn present_here(&self) -> Option<Present> {
        Present::of(self.own.iter().filter_map(ReplicaHandle::testimony))
    }

    async fn read_own<T, F>(&self, read: impl Fn(ReadMode) -> F) -> Option<(T, Hlc)>
    where
        F: Future<Output = Result<Dated<T>, ReadError>>,
    {
        let present = self.present_here()?;
        let mode = local_mode(present, |bound| self.has_evaluated_here(bound))?;
        let admitted = read(mode).await.ok()?.admitted(present)?;
        self.note_strict_read(Duration::ZERO);
        Some(admitted)
    }

    fn has_evaluated_here(&self, bound: Hlc) -> bool {
        self.own.iter().any(|replica| replica.calls.has_evaluated(bound))
    }

    async fn with_others<T, F>(
        &self,
        network: &dyn Network,
        read: impl Fn(ReadMode) -> F,
    ) -> Result<Option<(T, Hlc)>, ReadError>
    where
        F: Future<Output = Result<Dated<T>, ReadError>>,
    {
        let (began, local) = (self.now(), self.own.iter().map(ReplicaHandle::testimony));
        let Some(machine) = QuorumRead::begin(&mut self.witnesses(), local, || self.candidates(network), began) else {
            return Ok(None);
        };
        let mut attempt = Attempt {
            shared: self,
            machine: Some(machine),
        };
        // All requests are sent at once. Their answers are taken in turn, since each one is needed.
        let mut requested = VecDeque::new();
        let (mut reading, mut hearing) = (pin!(Fuse::terminated()), pin!(Fuse::terminated()));
        loop {
            match attempt.machine().step(|bound| self.has_evaluated_here(bound)) {
                Step::Read(mode) => {
                    reading.set(read(mode).fuse());
                    // Polling sends it, ahead of the requests for testimony.
                    if let Some(result) = reading.as_mut().now_or_never() {
                        attempt.on_read(result);
                    }
                }
                Step::Ask(node) => requested.push_back(request_testimony(network, node)),
                Step::Wait => {
                    if hearing.is_terminated()
                        && let Some(next) = requested.pop_front()
                    {
                        hearing.set(next.fuse());
                    }
                    tokio::select! {
                        biased;
                        result = &mut reading => attempt.on_read(result),
                        (node, testimony) = &mut hearing => {
                            attempt.machine().on_testimony(&mut self.witnesses(), node, testimony);
                        }
                    }
                }
                Step::Done(Verdict::Admitted(found, horizon)) => {
                    self.note_strict_read(self.now().since(began));
                    return Ok(Some((found, horizon)));
                }
                Step::Done(Verdict::FallBack) => return Ok(None),
                Step::Done(Verdict::TimedOut(deadline)) => return Err(ReadError::Deadline(deadline)),
            }
        }
    }

    /// The nodes in other processes.
    fn candidates(&self, network: &dyn Network) -> Vec<Candidate> {
        let replicas = self.replicas();
        let candidate = |node| Candidate {
            node,
            round_trip: network.remote(node).and_then(|remote| remote.round_trip()),
            rank: replicas.iter().position(|replica| replica.node == node),
        };
        let is_remote = |node: &NodeId| self.own.iter().all(|own| own.node != *node);
        network
            .addresses()
            .into_keys()
            .filter(is_remote)
            .map(candidate)
            .collect()
    }
}

/// Sends the request now, and returns the future of its answer.
fn request_testimony(network: &dyn Network, node: NodeId) -> impl Future<Output = (NodeId, Option<Testimony>)> + use<> {
    let answer = network.remote(node).map(|remote| remote.testimony());
    async move {
        match answer {
            Some(answer) => (node, answer.await),
            None => (node, None),
        }
    }
}
