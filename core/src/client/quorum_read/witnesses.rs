//! Which nodes a handle asks for their testimony, and when that is not worth trying.

use std::time::Duration;

use crate::client::failover::CLEARLY_NEARER;
use crate::id::NodeId;
use crate::time::Monotonic;

/// Many concurrent reads share a promise at less cost than each pays for its testimonies.
pub(super) const ATTEMPTS_MAX: usize = 4;

/// Under constant writes nearly every attempt fails, so at most one read in so many makes one.
pub(super) const BACKOFF_MAX: u32 = 256;

/// How long an equally near node is preferred to one that has given a useless answer.
pub(super) const AVOIDED_FOR: Duration = Duration::from_secs(5);

/// The majority of three nodes, which is assumed until a testimony names the real one.
const QUORUM_ASSUMED: usize = 2;

/// A node in another process that could be asked for its testimony.
#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    /// The node.
    pub node: NodeId,
    /// The shortest round trip to it; `None` without a connection.
    pub round_trip: Option<Duration>,
    /// Its position among the replicas that the handle calls, if it is one of them. This decides
    /// between nodes that are equally near.
    pub rank: Option<usize>,
}

/// What the quorum reads of one handle share.
#[derive(Debug, Default)]
pub struct Witnesses {
    /// The nodes to ask. They are chosen again after every failure, and at `retry_at`.
    chosen: Option<Vec<NodeId>>,
    /// The nodes whose last answer was of no use, the latest last.
    unhelpful: Vec<NodeId>,
    /// When those nodes get another chance, counted from the first attempt that avoids any.
    retry_at: Option<Monotonic>,
    /// How many members make a majority, by the latest testimony.
    quorum: Option<usize>,
    /// How many attempts are under way.
    attempts: usize,
    /// How many of the next reads make no attempt.
    skips: u32,
    /// How many reads make none after the next failure.
    backoff: u32,
}

impl Witnesses {
    /// Returns the nodes to ask in addition to `local` replicas, or `None` if this read should take
    /// a promise at once.
    pub(super) fn begin_attempt(
        &mut self,
        local: usize,
        others: impl FnOnce() -> Vec<Candidate>,
        now: Monotonic,
    ) -> Option<Vec<NodeId>> {
        if self.skips > 0 || self.attempts == ATTEMPTS_MAX {
            self.skips = self.skips.saturating_sub(1);
            return None;
        }
        self.attempts += 1;
        self.retry_unhelpful(now);
        let chosen = self.chosen.get_or_insert_with(|| {
            let mut candidates = others();
            let needed = self.quorum.unwrap_or(QUORUM_ASSUMED).saturating_sub(local);
            let distance = |candidate: &Candidate| candidate.round_trip.unwrap_or(Duration::MAX);
            // A witness beyond the nearest majority can take longer than a promise.
            let reach = |far: &Duration| candidates.iter().filter(|one| distance(one) <= *far).count() >= needed;
            let farthest = candidates.iter().map(distance).filter(reach).min();
            let limit = farthest.unwrap_or(Duration::MAX).saturating_add(CLEARLY_NEARER);
            candidates.sort_by_key(|candidate| {
                let failed = self.unhelpful.iter().position(|node| *node == candidate.node);
                // Differences below a millisecond are noise.
                (
                    distance(candidate) > limit,
                    failed,
                    distance(candidate).as_millis(),
                    candidate.rank,
                )
            });
            candidates.iter().take(needed).map(|candidate| candidate.node).collect()
        });
        Some(chosen.clone())
    }

    fn retry_unhelpful(&mut self, now: Monotonic) {
        if self.unhelpful.is_empty() {
            self.retry_at = None;
        } else if *self.retry_at.get_or_insert(now.plus(AVOIDED_FOR)) <= now {
            self.unhelpful.clear();
            (self.chosen, self.retry_at) = (None, None);
        }
    }

    /// Notes the size of a majority by a node's testimony, or that it gave no usable one.
    pub(super) fn on_answer(&mut self, node: NodeId, quorum: Option<usize>) {
        self.quorum = quorum.or(self.quorum);
        self.unhelpful.retain(|other| *other != node);
        self.unhelpful.extend(quorum.is_none().then_some(node));
    }

    pub(super) fn end_attempt(&mut self, is_admitted: bool) {
        assert!(self.attempts > 0, "an attempt ends at the handle where it began");
        self.attempts -= 1;
        if is_admitted {
            self.backoff /= 2;
        } else {
            self.chosen = None;
            self.skips = self.backoff;
            self.backoff = BACKOFF_MAX.min(2 * self.backoff + 1);
        }
    }
}
