//! Strict reads without a promise: a snapshot read counts if the testimony of a majority admits it.
//! See `docs/internals/protocol.md#quorum-reads`.
//!
//! A handle that must ask other processes has one [`Witnesses`], and each of its attempts is a
//! [`QuorumRead`]. Neither does any I/O or reads a clock, so the library and the simulator run the
//! same code:
//!
//! ```text
//! attempt = QuorumRead::begin(witnesses, ..), or else take a promise
//! loop {
//!     match attempt.step(..) {
//!         Read(mode) => start the read
//!         Ask(node) => request the node's testimony
//!         Wait => pass the next testimony or the end of the read to the attempt
//!         Done(verdict) => break
//!     }
//! }
//! attempt.end(witnesses)
//! ```
//!
//! A handle with all replicas in its own process has nothing to wait for and no witnesses to
//! choose, so it needs only [`local_mode`] and [`Dated::admitted`].

#[cfg(test)]
mod tests;
mod witnesses;

use std::time::Duration;

pub use witnesses::{Candidate, Witnesses};

use crate::id::NodeId;
use crate::protocol::node::witness::{Present, Testimony};
use crate::query::ReadMode;
use crate::time::{Hlc, Monotonic, Timestamp};

/// How long a read waits for a testimony, in addition to two round trips.
const TESTIMONY_TIMEOUT: Duration = Duration::from_millis(10);

/// After how long a node at this distance counts as having given no testimony. It is short, because
/// the read can take a promise instead.
pub fn testimony_timeout(round_trip: Duration) -> Duration {
    TESTIMONY_TIMEOUT + 2 * round_trip
}

/// The mode that reads a snapshot with every record of `present`.
#[inline]
pub fn covering_mode(present: Present) -> ReadMode {
    ReadMode::After(Timestamp::last_at(present.records))
}

/// The mode in which to read a replica of the caller's process. There is none if no such replica
/// `has_evaluated` the records of `present`, since a promise comes about as soon as they would.
#[inline]
pub fn local_mode(present: Present, has_evaluated: impl FnOnce(Hlc) -> bool) -> Option<ReadMode> {
    has_evaluated(present.records).then(|| covering_mode(present))
}

/// The result of a read, and for how long it holds unless something is written.
#[derive(Debug)]
pub struct Dated<T> {
    /// The result.
    pub found: T,
    /// Its snapshot.
    pub at: Hlc,
    /// When time alone changes it, because one of its rows expires.
    pub until: Hlc,
}

impl<T> Dated<T> {
    /// Returns the result with the horizon of `present`, if it is strict. A caller that finds the
    /// result to depend on the time up to that horizon must read again.
    #[inline]
    pub fn admitted(self, present: Present) -> Option<(T, Hlc)> {
        present
            .admits(self.at, self.until)
            .then_some((self.found, present.horizon))
    }
}

/// What to do next for a [`QuorumRead`].
#[derive(Debug, PartialEq, Eq)]
pub enum Step<T> {
    /// Start the read in this mode, and take the next step without waiting for it.
    Read(ReadMode),
    /// Request this node's testimony, and take the next step without waiting for it.
    Ask(NodeId),
    /// Wait for the read, for a testimony, or for its [timeout](testimony_timeout).
    Wait,
    /// Abandon whatever is still under way, and [end](QuorumRead::end) the attempt.
    Done(Verdict<T>),
}

/// The outcome of a [`QuorumRead`].
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict<T> {
    /// The result is strict. It comes with its [horizon](Dated::admitted).
    Admitted(T, Hlc),
    /// The caller must read again, with a promise.
    FallBack,
    /// The read has used up this deadline, so a second one would keep the caller twice as long.
    TimedOut(Duration),
}

/// One attempt at a quorum read. It must be [ended](QuorumRead::end), with or without a verdict.
#[derive(Debug)]
pub struct QuorumRead<T> {
    /// Whether the caller's process has a replica. Reading that takes no time, so it is read after
    /// the testimonies have come. A remote replica is read while they travel.
    has_local_replica: bool,
    /// The witnesses that owe a testimony. The last `unasked` of them have no request yet.
    awaited: Vec<NodeId>,
    unasked: usize,
    testimonies: Vec<Testimony>,
    stage: Stage<T>,
}

#[derive(Debug)]
enum Stage<T> {
    Unread,
    Reading,
    Read(Dated<T>),
    /// The attempt cannot succeed any more, and the next step says so.
    Failed(Verdict<T>),
    Done {
        is_admitted: bool,
    },
}

impl<T> QuorumRead<T> {
    /// Begins an attempt, unless it is unlikely to pay. `local` yields what each replica
    /// of the caller's process testifies now, since an earlier testimony proves nothing. `others`
    /// lists the remaining nodes.
    pub fn begin(
        witnesses: &mut Witnesses,
        local: impl ExactSizeIterator<Item = Option<Testimony>>,
        others: impl FnOnce() -> Vec<Candidate>,
        now: Monotonic,
    ) -> Option<Self> {
        let has_local_replica = local.len() > 0;
        let awaited = witnesses.begin_attempt(local.len(), others, now)?;
        let (testimonies, stage) = match local.collect() {
            Some(testimonies) => (testimonies, Stage::Unread),
            // A node that cannot testify itself must not answer strict reads.
            None => (Vec::new(), Stage::Failed(Verdict::FallBack)),
        };
        Some(Self {
            has_local_replica,
            unasked: awaited.len(),
            awaited,
            testimonies,
            stage,
        })
    }

    /// Returns what to do now. `has_evaluated` says whether a replica of the caller's process has
    /// reached a bound.
    ///
    /// # Panics
    ///
    /// An earlier step has returned the verdict.
    pub fn step(&mut self, has_evaluated: impl FnOnce(Hlc) -> bool) -> Step<T> {
        match std::mem::replace(&mut self.stage, Stage::Reading) {
            Stage::Done { .. } => panic!("a quorum read has one verdict"),
            Stage::Failed(verdict) => self.finish(verdict),
            Stage::Unread if !self.has_local_replica => Step::Read(ReadMode::Snapshot),
            stage if !self.awaited.is_empty() => {
                self.stage = stage;
                self.ask_next()
            }
            stage => match (Present::of(self.testimonies.iter().copied()), stage) {
                (None, _) => self.finish(Verdict::FallBack),
                (Some(present), Stage::Unread) => match local_mode(present, has_evaluated) {
                    Some(mode) => Step::Read(mode),
                    None => self.finish(Verdict::FallBack),
                },
                (Some(present), Stage::Read(dated)) => match dated.admitted(present) {
                    Some((found, horizon)) => self.finish(Verdict::Admitted(found, horizon)),
                    None => self.finish(Verdict::FallBack),
                },
                (Some(_), _) => Step::Wait,
            },
        }
    }

    /// Takes the answer of a witness: `None` if it has no testimony, or has not answered in time.
    ///
    /// # Panics
    ///
    /// The node was not asked, or has answered already.
    pub fn on_testimony(&mut self, witnesses: &mut Witnesses, node: NodeId, testimony: Option<Testimony>) {
        let asked = &self.awaited[..self.awaited.len() - self.unasked];
        let position = asked.iter().position(|asked| *asked == node);
        self.awaited
            .remove(position.expect("only a witness that was asked answers, and only once"));
        // Another node may have taken over the address, and must not count twice.
        let testimony = testimony.filter(|testimony| testimony.node == node);
        let first = self.testimonies.first();
        let agreeing = testimony.filter(|testimony| first.is_none_or(|first| first.view == testimony.view));
        witnesses.on_answer(node, agreeing.map(|testimony| testimony.quorum));
        match testimony {
            Some(testimony) => self.testimonies.push(testimony),
            // No more witnesses are asked than a majority needs.
            None => self.fail(Verdict::FallBack),
        }
    }

    /// Takes the result of the read.
    pub fn on_result(&mut self, dated: Dated<T>) {
        assert!(
            !matches!(self.stage, Stage::Unread | Stage::Read(_)),
            "no read is under way"
        );
        if matches!(self.stage, Stage::Reading) {
            self.stage = Stage::Read(dated);
        }
    }

    /// Notes that the read has failed. A lasting reason will fail the read with a promise too,
    /// which then reports it.
    pub fn on_read_failed(&mut self) {
        self.fail(Verdict::FallBack);
    }

    /// Notes that no replica has answered the read within `deadline`.
    pub fn on_read_timed_out(&mut self, deadline: Duration) {
        self.fail(match self.has_local_replica {
            true => Verdict::FallBack,
            false => Verdict::TimedOut(deadline),
        });
    }

    /// Tells the handle's witnesses how the attempt went. Without a verdict it has failed.
    pub fn end(self, witnesses: &mut Witnesses) {
        witnesses.end_attempt(matches!(self.stage, Stage::Done { is_admitted: true }));
    }

    fn ask_next(&mut self) -> Step<T> {
        let Some(node) = self.awaited.get(self.awaited.len() - self.unasked) else {
            return Step::Wait;
        };
        self.unasked -= 1;
        Step::Ask(*node)
    }

    fn fail(&mut self, verdict: Verdict<T>) {
        if !matches!(self.stage, Stage::Failed(_) | Stage::Done { .. }) {
            self.stage = Stage::Failed(verdict);
        }
    }

    fn finish(&mut self, verdict: Verdict<T>) -> Step<T> {
        let is_admitted = matches!(verdict, Verdict::Admitted(..));
        self.stage = Stage::Done { is_admitted };
        Step::Done(verdict)
    }
}
