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
//!         Read(mode) => start the read, at a node that testifies with its result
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

pub use witnesses::{Candidate, ReadBug, Witnesses};

use plimsoll_core::id::NodeId;
use plimsoll_core::query::ReadMode;
use plimsoll_core::time::{Hlc, Monotonic, Timestamp};
use plimsoll_protocol::node::witness::{Present, Testimony};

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

/// The mode in which a node reads for an attempt that asks for `mode`, when it testifies to `own`.
#[inline]
pub fn testified_mode(mode: ReadMode, own: Option<Testimony>) -> ReadMode {
    match (mode, own) {
        (ReadMode::Snapshot, Some(own)) => covering_mode(own.present),
        _ => mode,
    }
}

/// The mode in which to read an embedded database. There is none if no replica `has_evaluated` the
/// records of `present`, since a promise comes about as soon as they would.
#[inline]
pub fn local_mode(present: Present, has_evaluated: impl FnOnce(Hlc) -> bool) -> Option<ReadMode> {
    has_evaluated(present.records).then(|| covering_mode(present))
}

/// The result of a read, and for how long it holds unless something is written.
#[derive(Clone, Debug)]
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
    /// Start a read that the node makes in its [`testified_mode`] for this one, and take the next
    /// step without waiting for it.
    Read(ReadMode),
    /// Request this node's testimony, and take the next step without waiting for it.
    Ask(NodeId),
    /// Wait for the read, for a testimony, or for its [timeout](testimony_timeout).
    Wait,
    /// Abandon whatever is still under way, and [end](QuorumRead::end) the attempt.
    Done(Verdict<T>),
}

/// The outcome of a [`QuorumRead`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict<T> {
    /// The result is strict. It comes with its [horizon](Dated::admitted).
    Admitted(T, Hlc),
    /// The caller must read again, with a promise.
    FallBack,
    /// The read has used up this deadline, so a second one would keep the caller twice as long.
    TimedOut(Duration),
}

/// One attempt at a quorum read. It must be [ended](QuorumRead::end), with or without a verdict.
#[derive(Clone, Debug)]
pub struct QuorumRead<T> {
    began: Monotonic,
    /// Whether the caller's process has a replica. That is read once, after the testimonies have
    /// come. A remote replica is read while they travel, and again if a witness knows of more.
    has_local_replica: bool,
    /// Whether the read waits for the testimonies. A remote one does so if a witness has no
    /// connection yet, because its result would be discarded, and a query would run twice.
    asks_first: bool,
    /// The witnesses that owe a testimony. The last `unasked` of them have no request yet.
    awaited: Vec<NodeId>,
    unasked: usize,
    /// At most one of each node.
    testimonies: Vec<Testimony>,
    stage: Stage<T>,
    /// Whether a read has had to wait for the records of a witness.
    has_waited: bool,
    planted: Option<ReadBug>,
}

#[derive(Clone, Debug)]
enum Stage<T> {
    Unread,
    /// A read is under way that covers only what its own node testifies to.
    ReadingFirst,
    /// Its result, and whether that node has testified.
    ReadFirst(Dated<T>, bool),
    /// A read is under way that covers all testimonies.
    ReadingLast,
    ReadLast(Dated<T>),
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
            began: now,
            has_local_replica,
            asks_first: witnesses.take_unconnected() || has_local_replica,
            unasked: awaited.len(),
            awaited,
            testimonies,
            stage,
            has_waited: false,
            planted: witnesses.planted,
        })
    }

    /// Returns what to do now. `has_evaluated` says whether a replica of the caller's process has
    /// reached a bound.
    ///
    /// # Panics
    ///
    /// An earlier step has returned the verdict.
    pub fn step(&mut self, has_evaluated: impl FnOnce(Hlc) -> bool) -> Step<T> {
        match self.stage {
            Stage::Done { .. } => panic!("a quorum read has one verdict"),
            Stage::Failed(_) => {}
            Stage::Unread if !self.asks_first => {
                self.stage = Stage::ReadingFirst;
                return Step::Read(ReadMode::Snapshot);
            }
            _ if !self.awaited.is_empty() => return self.ask_next(),
            Stage::ReadingFirst | Stage::ReadingLast => return Step::Wait,
            Stage::Unread | Stage::ReadFirst(..) | Stage::ReadLast(_) => {}
        }
        let present = Present::of(self.testimonies.iter().copied());
        let (dated, present) = match (std::mem::replace(&mut self.stage, Stage::ReadingLast), present) {
            (Stage::Failed(verdict), _) => return self.finish(verdict),
            (_, None) => return self.finish(Verdict::FallBack),
            (Stage::Unread, Some(present)) => {
                self.has_waited = !has_evaluated(present.records);
                return Step::Read(covering_mode(present));
            }
            // A node that gave no testimony may be far behind, and only a promise makes it say so.
            // A row that expires below the horizon would do so in the next result as well.
            (Stage::ReadFirst(dated, true), Some(present))
                if dated.at < present.records && present.horizon < dated.until =>
            {
                self.has_waited = true;
                return Step::Read(covering_mode(present));
            }
            (Stage::ReadLast(dated), Some(present)) if self.planted == Some(ReadBug::LastSkipsHorizon) => {
                return self.finish(Verdict::Admitted(dated.found, present.horizon));
            }
            (Stage::ReadFirst(dated, _) | Stage::ReadLast(dated), Some(present)) => (dated, present),
            (Stage::ReadingFirst | Stage::ReadingLast | Stage::Done { .. }, _) => unreachable!("these have returned"),
        };
        // I-11 rests on this check alone, whichever node has read and whatever it has waited for.
        match dated.admitted(present) {
            Some((found, horizon)) => self.finish(Verdict::Admitted(found, horizon)),
            None => self.finish(Verdict::FallBack),
        }
    }

    /// Whether a read has had to wait for the records of a witness.
    pub fn has_waited(&self) -> bool {
        self.has_waited
    }

    /// Takes the answer of a witness to a request that left at `asked_at`: `None` if it has no
    /// testimony, or has not answered in time.
    ///
    /// # Panics
    ///
    /// The node was not asked, or has answered already.
    pub fn on_testimony(
        &mut self,
        witnesses: &mut Witnesses,
        node: NodeId,
        asked_at: Monotonic,
        testimony: Option<Testimony>,
    ) {
        let asked = &self.awaited[..self.awaited.len() - self.unasked];
        let position = asked.iter().position(|asked| *asked == node);
        self.awaited
            .remove(position.expect("only a witness that was asked answers, and only once"));
        // Reads share requests, and an earlier one may miss what was answered before this read
        // began.
        let is_fresh = asked_at >= self.began || self.planted == Some(ReadBug::EarlierTestimony);
        // Another node may have taken over the address.
        let testimony = testimony.filter(|testimony| testimony.node == node && is_fresh);
        let first = self.testimonies.first();
        let agreeing = testimony.filter(|testimony| first.is_none_or(|first| first.view == testimony.view));
        witnesses.on_answer(node, agreeing.map(|testimony| testimony.quorum));
        match testimony {
            Some(testimony) if agreeing.is_some() => self.add(testimony),
            // No more witnesses are asked than a majority needs.
            _ => self.fail(Verdict::FallBack),
        }
    }

    /// Takes the result of a read, and what its node has testified before it read.
    ///
    /// # Panics
    ///
    /// No read is under way.
    pub fn on_result(&mut self, witnesses: &mut Witnesses, dated: Dated<T>, testimony: Option<Testimony>) {
        self.stage = match self.stage {
            Stage::ReadingFirst => {
                witnesses.on_reader(testimony);
                testimony.into_iter().for_each(|testimony| self.add(testimony));
                Stage::ReadFirst(dated, testimony.is_some())
            }
            Stage::ReadingLast => Stage::ReadLast(dated),
            Stage::Failed(_) | Stage::Done { .. } => return,
            Stage::Unread | Stage::ReadFirst(..) | Stage::ReadLast(_) => panic!("no read is under way"),
        };
    }

    /// After a failover the read may be answered by a witness, which must not count twice.
    fn add(&mut self, testimony: Testimony) {
        let is_new = self.testimonies.iter().all(|other| other.node != testimony.node);
        if is_new || self.planted == Some(ReadBug::WitnessCountsTwice) {
            self.testimonies.push(testimony);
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
        let is_admitted = matches!(self.stage, Stage::Done { is_admitted: true });
        // A distant witness names records that are newer than a promise would have been.
        witnesses.end_attempt(is_admitted && !(self.has_waited && witnesses.is_far()));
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
