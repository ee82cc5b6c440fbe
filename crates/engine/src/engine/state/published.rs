//! How far a replica may be read without a question to its node. The engine publishes this bound,
//! and readers on other threads see it.
//!
//! The engine publishes the bound after the worker has written everything below it, and before any
//! caller learns of these writes. So a reader that sees the bound finds everything below it. A
//! caller that was told of a commit sees a bound that covers the commit. Tests: here, and in
//! `engine/tests/permuted.rs`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::sync::{AtomicU64, Ordering};
use crate::engine::Latencies;
use plimsoll_core::time::Hlc;
use plimsoll_protocol::node::witness::Testimony;

/// The bound up to which everything is evaluated, as the node knows it. It is 0 while the node does
/// not serve.
#[derive(Debug)]
pub(crate) struct Published(AtomicU64, Mutex<Notice>, Mutex<Latencies>);

/// What else those in the process may rely on while there is a bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Notice {
    pub(crate) testimony: Option<Testimony>,
    /// Whether the process runs the active build.
    pub(crate) runs_queries: bool,
}

impl Published {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self(AtomicU64::new(0), Mutex::default(), Mutex::default()))
    }

    /// The latencies of strict reads. Those in the process add theirs, which the node never sees.
    pub(crate) fn strict_reads(&self) -> MutexGuard<'_, Latencies> {
        self.2.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn notice(&self) -> MutexGuard<'_, Notice> {
        self.1.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The bound up to which the replica may be read now; `None` if it may not be read.
    pub(crate) fn bound(&self) -> Option<Hlc> {
        // After this load, the reader sees everything that was written before the bound was
        // published.
        let bound = Hlc::from_bits(self.0.load(Ordering::Acquire));
        (bound > Hlc::ZERO).then_some(bound)
    }
}

/// The side of the engine, which alone writes the bound. When it is dropped, the replica is no
/// longer read.
#[derive(Debug)]
pub(crate) struct Publisher {
    published: Arc<Published>,
    has_ended: bool,
}

impl Publisher {
    pub(crate) fn new(published: Arc<Published>) -> Self {
        let has_ended = false;
        Self { published, has_ended }
    }

    /// Publishes the bound up to which the replica may be read; `None`: it may not be read for now.
    pub(crate) fn publish(&self, bound: Option<Hlc>) {
        let bound = bound.filter(|_| !self.has_ended).unwrap_or(Hlc::ZERO).bits();
        // Readers keep the bound in their caches until it changes.
        if self.published.0.load(Ordering::Relaxed) != bound {
            self.published.0.store(bound, Ordering::Release);
        }
    }

    pub(crate) fn strict_reads(&self) -> MutexGuard<'_, Latencies> {
        self.published.strict_reads()
    }

    pub(crate) fn post(&self, notice: Notice) {
        *self.published.notice() = notice;
    }

    /// Ends the replica: it is never read again.
    pub(crate) fn end(&mut self) {
        self.has_ended = true;
        self.publish(None);
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_is_read_up_to_the_bound_while_it_serves_and_never_after_its_end() {
        let published = Published::new();
        let mut publisher = Publisher::new(Arc::clone(&published));
        let (first, second) = (Hlc::from_bits(1), Hlc::from_bits(2));
        assert_eq!(published.bound(), None);
        publisher.publish(Some(first));
        assert_eq!(published.bound(), Some(first));
        publisher.publish(None);
        assert_eq!(published.bound(), None);
        publisher.publish(Some(second));
        assert_eq!(published.bound(), Some(second));
        publisher.end();
        publisher.publish(Some(second));
        assert_eq!(published.bound(), None);
    }
}
