//! Runs [quorum reads](plimsoll_engine::client::quorum_read::QuorumRead): sends what an attempt
//! asks for, and passes the answers back to it.
//!
//! Replicas of this process testify through shared memory, and others while the read is under way.
//! See `docs/internals/protocol.md#quorum-reads`.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Fuse, FutureExt, join_all};
use plimsoll_engine::client::quorum_read::{Candidate, Dated, QuorumRead, Step, Verdict, covering_mode, local_mode};
use plimsoll_protocol::node::witness::{Present, Testimony};
use tokio::task::yield_now;

use super::error::ReadError;
use super::shared::{Network, Shared, check_runtime};
use crate::runtime::mail::calls::Testifying;
use crate::runtime::mail::inbox::ReplicaHandle;
use plimsoll_core::id::NodeId;
use plimsoll_core::time::{Hlc, Monotonic};
use plimsoll_protocol::ReadMode;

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

    fn on_read(&mut self, result: Result<Dated<T>, ReadError>, testifying: &Testifying) {
        let (shared, testimony) = (self.shared, testifying.testimony.get().copied());
        match result {
            Ok(dated) => self.machine().on_result(&mut shared.witnesses(), dated, testimony),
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
    ///
    /// `read` must pass its second argument on with its first request.
    pub(super) async fn quickly<T, F>(
        &self,
        mode: ReadMode,
        read: impl Fn(ReadMode, Option<Testifying>) -> F,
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
            None => Ok((read(mode, None).await?.found, Hlc::ZERO)),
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
            reader.note_strict_read(lasted);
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

    async fn read_own<T, F>(&self, read: impl Fn(ReadMode, Option<Testifying>) -> F) -> Option<(T, Hlc)>
    where
        F: Future<Output = Result<Dated<T>, ReadError>>,
    {
        let present = self.present_here()?;
        let mode = local_mode(present, |bound| self.has_evaluated_here(bound))?;
        let admitted = read(mode, None).await.ok()?.admitted(present)?;
        self.note_strict_read(Duration::ZERO);
        Some(admitted)
    }

    fn has_evaluated_here(&self, bound: Hlc) -> bool {
        self.own.iter().any(|replica| replica.calls.has_evaluated(bound))
    }

    async fn with_others<T, F>(
        &self,
        network: &dyn Network,
        read: impl Fn(ReadMode, Option<Testifying>) -> F,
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
        let testifying = Testifying::default();
        let mut requests = Vec::new();
        let (mut reading, mut hearing) = (pin!(Fuse::terminated()), pin!(Fuse::terminated()));
        loop {
            match attempt.machine().step(|bound| self.has_evaluated_here(bound)) {
                Step::Read(mode) => reading.set(read(mode, Some(testifying.clone())).fuse()),
                Step::Ask(node) => requests.push(self.request_testimony(network, node)),
                Step::Wait => {
                    if !requests.is_empty() {
                        hearing.set(hear(std::mem::take(&mut requests), self.witnesses().are_shared()).fuse());
                    }
                    tokio::select! {
                        biased;
                        result = &mut reading => attempt.on_read(result, &testifying),
                        answers = &mut hearing => for (node, (asked_at, testimony)) in answers {
                            attempt.machine().on_testimony(&mut self.witnesses(), node, asked_at, testimony);
                        }
                    }
                }
                Step::Done(Verdict::Admitted(found, horizon)) => {
                    // The engine counts the reads that have waited there.
                    if !self.own.is_empty() && !attempt.machine().has_waited() {
                        self.note_strict_read(self.now().since(began));
                    }
                    return Ok(Some((found, horizon)));
                }
                Step::Done(Verdict::FallBack) => return Ok(None),
                Step::Done(Verdict::TimedOut(deadline)) => return Err(ReadError::Deadline(deadline)),
            }
        }
    }

    /// Joins the next request for a node's testimony, which leaves when any of its reads polls it.
    fn request_testimony(&self, network: &dyn Network, node: NodeId) -> impl Future<Output = Heard> + use<> {
        let ask = || {
            let (remote, clock) = (network.remote(node), self.clock());
            async move {
                let asked_at = clock();
                match remote {
                    Some(remote) => (asked_at, remote.testimony().await),
                    None => (asked_at, None),
                }
            }
        };
        self.testimonies.join(node, ask).map(move |answer| (node, answer))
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

/// A witness, when it was asked, and its answer.
type Heard = (NodeId, (Monotonic, Option<Testimony>));

/// Sends the requests together, and waits for all answers, since each one is needed.
async fn hear(requests: Vec<impl Future<Output = Heard>>, are_shared: bool) -> Vec<Heard> {
    if are_shared {
        // Other tasks that are about to read join these requests.
        yield_now().await;
    }
    join_all(requests).await
}
