//! Which nodes a handle asks for their testimony, and when that is not worth trying.

use std::time::Duration;

use crate::client::failover::CLEARLY_NEARER;
use plimsoll_core::id::NodeId;
use plimsoll_core::time::Monotonic;
use plimsoll_protocol::node::witness::Testimony;

/// Where every attempt fails, at most one read in so many makes one.
pub(super) const BACKOFF_MAX: u32 = 256;

/// A witness with a longer round trip is more than a tick away.
const NEAR_MAX: Duration = Duration::from_millis(2);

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

/// A rule of quorum reads that is left out, with which checkers show that they find bugs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadBug {
    /// A witness that also answers the read counts as two members.
    WitnessCountsTwice,
    /// A testimony counts although it was asked for before the read began.
    EarlierTestimony,
    /// The result of a second read is not held against the horizon.
    LastSkipsHorizon,
}

/// What the quorum reads of one handle share.
#[derive(Clone, Debug, Default)]
pub struct Witnesses {
    /// The node that has testified with the last result. It is expected to do so again, and so is
    /// not asked separately.
    reader: Option<NodeId>,
    /// Whether any of the chosen nodes is farther than [`NEAR_MAX`].
    is_far: bool,
    /// Whether a node that has just been chosen has no connection yet.
    has_unconnected: bool,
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
    pub(super) planted: Option<ReadBug>,
}

impl Witnesses {
    /// Plants a bug. Never do that in production.
    pub fn plant(&mut self, bug: ReadBug) {
        self.planted = Some(bug);
    }

    /// Whether more than one attempt is under way, so that a request may serve several.
    pub fn are_shared(&self) -> bool {
        self.attempts > 1
    }

    pub(super) fn is_far(&self) -> bool {
        self.is_far
    }

    /// Returns the nodes to ask in addition to `local` replicas, or `None` if this read should take
    /// a promise at once.
    pub(super) fn begin_attempt(
        &mut self,
        local: usize,
        others: impl FnOnce() -> Vec<Candidate>,
        now: Monotonic,
    ) -> Option<Vec<NodeId>> {
        // After failures, one attempt at a time finds out whether their cause has passed.
        if self.skips > 0 || self.backoff > 0 && self.attempts > 0 {
            self.skips = self.skips.saturating_sub(1);
            return None;
        }
        self.attempts += 1;
        self.retry_unhelpful(now);
        let chosen = self.chosen.get_or_insert_with(|| {
            let mut candidates = others();
            candidates.retain(|candidate| Some(candidate.node) != self.reader);
            let unasked = local + usize::from(self.reader.is_some());
            let needed = self.quorum.unwrap_or(QUORUM_ASSUMED).saturating_sub(unasked);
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
            candidates.truncate(needed);
            self.has_unconnected = candidates.iter().any(|candidate| candidate.round_trip.is_none());
            self.is_far = candidates.iter().any(|candidate| distance(candidate) > NEAR_MAX);
            candidates.iter().map(|candidate| candidate.node).collect()
        });
        Some(chosen.clone())
    }

    /// Whether the attempt that has just begun will probably lack a testimony.
    pub(super) fn take_unconnected(&mut self) -> bool {
        std::mem::take(&mut self.has_unconnected)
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

    /// Notes what a remote node has testified with a result, or that it gave no testimony.
    pub(super) fn on_reader(&mut self, testimony: Option<Testimony>) {
        self.quorum = testimony.map(|testimony| testimony.quorum).or(self.quorum);
        let reader = testimony.map(|testimony| testimony.node);
        if std::mem::replace(&mut self.reader, reader) != reader {
            self.chosen = None;
        }
    }

    pub(super) fn end_attempt(&mut self, has_paid: bool) {
        assert!(self.attempts > 0, "an attempt ends at the handle where it began");
        self.attempts -= 1;
        if has_paid {
            self.backoff /= 2;
        } else {
            // Asking a whole majority shows which of its members is of no use.
            (self.chosen, self.reader) = (None, None);
            self.skips = self.backoff;
            self.backoff = BACKOFF_MAX.min(2 * self.backoff + 1);
        }
    }
}
