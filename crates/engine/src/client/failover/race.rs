//! One call of a client, from its first replica to its result.
//!
//! A *round* asks each replica once, in the router's order. After a round without a result, the
//! race either ends with the reason, or pauses and begins another one.

use std::time::Duration;

use smallvec::SmallVec;

use super::router::{HEDGES_MAX, Order, Pace, Router};
use super::{PAUSE, SUSPECT_PATIENCE, is_final, is_passing, keep};
use crate::executor::SnapshotError;
use plimsoll_core::id::NodeId;
use plimsoll_core::time::Monotonic;
use plimsoll_protocol::{Doubt, ReadMode, Refusal};

/// The longest pause between rounds. It applies while the replicas lack the capacity for the call.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// How long to wait for the replicas that owe an answer, before the others are asked again.
const BETWEEN_ROUNDS: Duration = Duration::from_millis(100);

/// How long an impatient question waits for a replica that is not ready.
const IMPATIENCE: Duration = Duration::from_millis(500);

/// A dry run gets a probe after this part of a read's patience, so most end without one.
const PROBE_AFTER_PART: u32 = 4;

/// The least time for the answer to a probe once a dry run is under way twice. If two replicas seem
/// slow, the fault may well be the client's.
const LATER_PROBE_PATIENCE: Duration = Duration::from_millis(500);

/// What a race needs to know of its call.
#[derive(Clone, Copy, Debug)]
pub struct Question {
    /// What is asked.
    pub kind: Kind,
    /// The size of the call.
    pub bytes: usize,
    /// After how long the race gives up.
    pub deadline: Duration,
    /// Whether the caller can go to another node, and so does not wait until the deadline for a
    /// replica that is behind or a learner.
    pub is_impatient: bool,
}

/// What a call asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A transaction, which may take effect at any replica that has not refused it.
    Transaction,
    /// A read.
    Read(ReadMode),
    /// A dry run. It takes as long as its thunk, so a delay is no reason to ask another replica.
    DryRun(ReadMode),
}

/// What to do next for a race.
#[derive(Clone, Debug, PartialEq)]
pub enum Next {
    /// Send the call to the replica at this place. If it is taken, wait as after [`Next::Wait`].
    Ask(usize),
    /// Wait for an answer, until [`Race::wake_at`], or until the router has news of silence.
    Wait,
    /// Give up.
    Fail(Failure),
}

/// Why a replica that was asked has given no result.
#[derive(Clone, Debug, PartialEq)]
pub enum Miss {
    /// The call could not be handed over: for this reason, or because the replica has stopped.
    NotTaken(Option<Refusal>),
    /// The replica has refused it.
    Refused(Refusal),
    /// The replica cannot read its versions, or has leapt over the snapshot.
    Unreadable(SnapshotError),
    /// The replica does not know the outcome, for this reason. Without one it has stopped, or the
    /// connection has broken.
    Unknown(Option<Doubt>),
}

/// Why a race has no result.
#[derive(Clone, Debug, PartialEq)]
pub enum Failure {
    /// Nothing has happened.
    Refused(Refusal),
    /// The transaction may have taken effect; see [`Miss::Unknown`].
    Unknown(Option<Doubt>),
    /// There was no answer in time. A transaction may still take effect.
    Deadline,
    /// No replica can read the snapshot.
    Unreadable(SnapshotError),
    /// Every replica has stopped, and nothing has happened.
    Stopped,
}

/// The state of one call. It must be [ended](Race::end), with or without a result.
#[derive(Debug)]
pub struct Race {
    question: Question,
    began: Monotonic,
    stage: Stage,
    round: Round,
    /// The places that owe an answer, each with the time at which it was asked.
    open: SmallVec<(usize, Monotonic), 1>,
    /// How many of the router's hedges are its own.
    hedges: usize,
    /// The last [`Miss::Unknown`] of a transaction.
    doubt: Option<Option<Doubt>>,
    /// The refusal that has ended the last round.
    refusal: Option<Refusal>,
    /// The next pause of a call for which the replicas lack the capacity.
    backoff: Duration,
    /// The members of the transaction's home group, if that is known.
    home: Vec<NodeId>,
    /// `None` unless this is a dry run whose shell sends probes.
    probe: Option<Probe>,
    /// Whether this is the read of an attempt at a quorum read.
    is_testified: bool,
    /// From when an impatient question counts its time. A dry run may be refused after it has
    /// waited for its snapshot, if that has another build, so it counts from the first refusal.
    impatient_from: Option<Monotonic>,
}

/// An empty read in a dry run's mode, at the replica that has the dry run. If it is answered, the
/// function is slow and would be so anywhere. If not, the replica is at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probe {
    NotDue,
    Due(usize),
    Sent(usize, Monotonic),
    Answered,
}

#[derive(Debug, Default)]
struct Round {
    /// The places that are still to be asked, the next one last.
    unasked: Order,
    refusal: Option<Refusal>,
    unreadable: Option<SnapshotError>,
    /// How many replicas have stopped.
    stopped: usize,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// The next round begins then.
    Pausing(Monotonic),
    Asking,
    /// The replica at `place` was asked last. The next one is asked as well at `until`, or when
    /// this one becomes a suspect.
    Awaiting {
        place: usize,
        until: Monotonic,
        was_suspect: bool,
    },
    /// All were asked. The round ends then, or with the next answer.
    Ending(Monotonic),
    /// A refusal is final. A replica that still owes an answer may have let a transaction happen.
    HearingOut,
}

impl Race {
    /// A race that has asked no replica yet.
    #[inline]
    pub fn new(question: Question, now: Monotonic) -> Self {
        Self {
            question,
            began: now,
            stage: Stage::Pausing(now),
            round: Round::default(),
            open: SmallVec::new(),
            hedges: 0,
            doubt: None,
            refusal: None,
            backoff: PAUSE,
            home: Vec::new(),
            probe: None,
            is_testified: false,
            impatient_from: (!matches!(question.kind, Kind::DryRun(_))).then_some(now),
        }
    }

    /// Prefers the nodes that hold the data of the call.
    pub fn prefer(&mut self, home: &[NodeId]) {
        home.clone_into(&mut self.home);
    }

    /// Returns what to do now.
    pub fn next(&mut self, router: &mut Router, now: Monotonic) -> Next {
        loop {
            self.stage = match self.stage {
                Stage::Pausing(until) if until <= now => {
                    self.round = Round::default();
                    self.round.unasked = router.order_for(&self.home, now);
                    self.round.unasked.reverse();
                    Stage::Asking
                }
                Stage::Asking => match self.round.unasked.pop() {
                    Some(place) if self.open.iter().any(|(open, _)| *open == place) => Stage::Asking,
                    Some(place) => {
                        router.on_asked(place);
                        self.open.push((place, now));
                        self.probe = self.probe.and(Some(Probe::NotDue));
                        self.stage = self.awaiting(router, place, now);
                        return Next::Ask(place);
                    }
                    None => Stage::Ending(now.plus(BETWEEN_ROUNDS)),
                },
                Stage::Awaiting { .. } | Stage::Ending(_) | Stage::HearingOut
                    if !self.open.is_empty() && self.deadline() <= now =>
                {
                    break;
                }
                Stage::Awaiting { .. } if self.open.is_empty() => Stage::Asking,
                Stage::Awaiting {
                    place,
                    until,
                    was_suspect,
                } if until <= now && self.probe == Some(Probe::NotDue) => {
                    self.probe = Some(Probe::Due(place));
                    let least = if self.hedges > 0 {
                        LATER_PROBE_PATIENCE
                    } else {
                        Duration::ZERO
                    };
                    Stage::Awaiting {
                        place,
                        until: now.plus(self.patience(router, self.read_pace()).max(least)),
                        was_suspect,
                    }
                }
                Stage::Awaiting {
                    place,
                    until,
                    was_suspect,
                } if until <= now || !was_suspect && router.is_suspect(place) => self.hedge(router, place, now),
                Stage::Ending(until) if until <= now || self.open.is_empty() => match self.end_round(router, now) {
                    Ok(pause) => Stage::Pausing(now.plus(pause)),
                    Err(failure) => return Next::Fail(failure),
                },
                Stage::HearingOut if self.open.is_empty() || !self.is_transaction() => {
                    return Next::Fail(self.failure());
                }
                Stage::Pausing(_) | Stage::Awaiting { .. } | Stage::Ending(_) | Stage::HearingOut => break,
            };
        }
        match self.question.kind {
            _ if now < self.deadline() => Next::Wait,
            Kind::Transaction if self.open.is_empty() => Next::Fail(self.failure()),
            Kind::Transaction => Next::Fail(Failure::Deadline),
            Kind::Read(_) | Kind::DryRun(_) => {
                Next::Fail(self.refusal.clone().map_or(Failure::Deadline, Failure::Refused))
            }
        }
    }

    /// When [`Race::next`] has something new to say, if no answer comes before.
    pub fn wake_at(&self) -> Monotonic {
        match self.stage {
            Stage::Pausing(until) | Stage::Awaiting { until, .. } | Stage::Ending(until) => until.min(self.deadline()),
            Stage::Asking => self.began,
            Stage::HearingOut => self.deadline(),
        }
    }

    /// Notes that the replica at `place` has given the result.
    pub fn on_result(&mut self, router: &mut Router, place: usize, now: Monotonic) {
        let asked_at = self.close(router, place);
        router.on_result(place, self.pace(), now.since(asked_at));
    }

    /// Notes that the replica at `place` gives no result.
    pub fn on_miss(&mut self, router: &mut Router, (place, miss): (usize, Miss), now: Monotonic) {
        self.close(router, place);
        match (self.stage, &miss) {
            (Stage::Awaiting { .. }, Miss::NotTaken(_)) => self.stage = Stage::Asking,
            (Stage::Awaiting { place: last, .. }, _) if last == place && self.probe.is_some() => {
                self.stage = Stage::Asking
            }
            (Stage::Ending(_), _) => self.stage = Stage::Ending(now),
            _ => {}
        }
        match miss {
            Miss::Refused(refusal) if is_final(&refusal) => {
                if !matches!(self.stage, Stage::HearingOut) {
                    (self.stage, self.refusal) = (Stage::HearingOut, Some(refusal));
                }
            }
            Miss::Refused(refusal) | Miss::NotTaken(Some(refusal)) => {
                // Other refusals pass sooner.
                if let Refusal::Unreachable { .. } | Refusal::NoConnection { .. } | Refusal::Behind { .. } = refusal {
                    router.pass_over(place, now);
                }
                self.impatient_from.get_or_insert(now);
                keep(&mut self.round.refusal, refusal);
            }
            Miss::NotTaken(None) => self.round.stopped += 1,
            Miss::Unreadable(error) => {
                router.pass_over(place, now);
                self.round.unreadable = Some(error);
            }
            Miss::Unknown(why) if self.is_transaction() => {
                router.pass_over(place, now);
                self.doubt = Some(why);
            }
            // A read can be asked again anywhere.
            Miss::Unknown(_) => {}
        }
    }

    /// Whether the transaction may have reached a replica that has given no result.
    pub fn has_doubt(&self) -> bool {
        self.doubt.is_some() || !self.open.is_empty()
    }

    /// Promises to send the probes that this race asks for, so that a dry run fails over like a
    /// read.
    #[inline]
    #[must_use]
    pub fn probing(mut self) -> Self {
        self.probe = matches!(self.question.kind, Kind::DryRun(_)).then_some(Probe::NotDue);
        self
    }

    /// Notes that this read is an attempt at a quorum read. It may wait as long as a promise
    /// would, but mostly waits for nothing, and so says nothing of how long a quorum takes.
    pub fn set_testified(&mut self) {
        self.is_testified = true;
    }

    /// Whether [`end`](Self::end) has anything to do. After one answer it has not.
    #[inline]
    pub fn holds_router(&self) -> bool {
        self.hedges > 0 || !self.open.is_empty()
    }

    /// Gives back what the race holds of the router.
    pub fn end(&mut self, router: &mut Router) {
        router.hedges -= std::mem::take(&mut self.hedges);
        self.open.drain(..).for_each(|(place, _)| router.on_left(place));
    }

    /// After [`Next::Wait`]: the place to which to send an empty read now, and its mode.
    pub fn take_probe(&mut self, now: Monotonic) -> Option<(usize, ReadMode)> {
        let (Some(Probe::Due(place)), Kind::DryRun(mode)) = (self.probe, self.question.kind) else {
            return None;
        };
        self.probe = Some(Probe::Sent(place, now));
        // The dry run may be waiting for the node's testimony, which its own mode does not name.
        Some((place, if self.is_testified { ReadMode::Strict } else { mode }))
    }

    /// Notes that the last probe has got its snapshot.
    pub fn on_probe_answered(&mut self, router: &mut Router, now: Monotonic) {
        let Some(Probe::Sent(probed, at)) = self.probe else {
            return;
        };
        router.on_result(probed, Some(self.read_pace()), now.since(at));
        self.probe = Some(Probe::Answered);
        if let Stage::Awaiting { place, .. } = self.stage {
            self.stage = Stage::Awaiting {
                place,
                until: Monotonic::NEVER,
                was_suspect: false,
            };
        }
    }

    fn is_transaction(&self) -> bool {
        self.question.kind == Kind::Transaction
    }

    fn deadline(&self) -> Monotonic {
        self.began.plus(self.question.deadline)
    }

    /// The pace of the call's answer; `None` if its function may be what takes the time.
    fn pace(&self) -> Option<Pace> {
        let is_function =
            matches!(self.question.kind, Kind::DryRun(_)) && matches!(self.probe, None | Some(Probe::Answered));
        (!is_function).then(|| self.read_pace())
    }

    fn read_pace(&self) -> Pace {
        match self.question.kind {
            _ if self.is_testified => Pace::Local,
            Kind::Read(mode) | Kind::DryRun(mode) if matches!(mode, ReadMode::Snapshot | ReadMode::At(_)) => {
                Pace::Local
            }
            Kind::Read(_) | Kind::DryRun(_) | Kind::Transaction => Pace::Quorum,
        }
    }

    fn patience(&self, router: &Router, pace: Pace) -> Duration {
        let usual = router.patience(pace, self.question.bytes);
        match self.is_testified {
            true => usual.max(router.patience(Pace::Quorum, 0)),
            false => usual,
        }
    }

    /// Returns when the replica at `place` was asked.
    fn close(&mut self, router: &mut Router, place: usize) -> Monotonic {
        let found = self.open.iter().position(|(open, _)| *open == place);
        router.on_left(place);
        self.open
            .remove(found.expect("only a replica that was asked answers"))
            .1
    }

    fn awaiting(&self, router: &Router, place: usize, now: Monotonic) -> Stage {
        let (pace, was_suspect) = (self.pace().filter(|_| router.hedges()), router.is_suspect(place));
        let part = if self.probe == Some(Probe::NotDue) {
            PROBE_AFTER_PART
        } else {
            1
        };
        let patiences = [
            pace.map(|pace| self.patience(router, pace) / part),
            was_suspect.then_some(SUSPECT_PATIENCE),
        ];
        let patience = patiences.into_iter().flatten().min();
        let until = patience.map_or(Monotonic::NEVER, |patience| now.plus(patience));
        Stage::Awaiting {
            place,
            until,
            was_suspect,
        }
    }

    /// Goes on to the next replica although the one at `place` has not answered, if the router
    /// allows it.
    fn hedge(&mut self, router: &mut Router, place: usize, now: Monotonic) -> Stage {
        if self.pace().is_some() && router.hedges() {
            if router.hedges >= HEDGES_MAX {
                return self.awaiting(router, place, now);
            }
            router.hedges += 1;
            self.hedges += 1;
        }
        router.pass_over(place, now);
        Stage::Asking
    }

    /// Returns the pause before the next round, or why there is none.
    fn end_round(&mut self, router: &Router, now: Monotonic) -> Result<Duration, Failure> {
        let round = std::mem::take(&mut self.round);
        // While a replica owes an answer, a read waits for that answer.
        self.refusal = round.refusal.filter(|_| self.is_transaction() || self.open.is_empty());
        if !self.open.is_empty() {
            return Ok(Duration::ZERO);
        }
        let has_no_room = matches!(self.refusal, Some(Refusal::AnswersWait { .. })) && !self.is_transaction();
        // In every other mode there is a newer snapshot to read.
        let is_fixed = matches!(
            self.question.kind,
            Kind::Read(ReadMode::At(_)) | Kind::DryRun(ReadMode::At(_))
        );
        match (&self.refusal, round.unreadable) {
            (Some(refusal), _) if !self.waits_for(refusal, now) => Err(self.failure()),
            // Damage heals within a few round trips.
            (None, Some(error @ SnapshotError::Failed)) if now.since(self.began) >= self.question.deadline / 4 => {
                Err(Failure::Unreadable(error))
            }
            (_, Some(error @ SnapshotError::Collected { .. })) if is_fixed && !has_no_room => {
                Err(Failure::Unreadable(error))
            }
            (None, _) if round.stopped == router.count() => Err(self.failure()),
            _ if has_no_room
                || matches!(
                    self.refusal,
                    Some(Refusal::IndexBuilding { .. } | Refusal::Overloaded { .. })
                ) =>
            {
                let next = PAUSE_MAX.min(2 * self.backoff);
                Ok(std::mem::replace(&mut self.backoff, next))
            }
            _ => Ok(PAUSE),
        }
    }

    /// Whether the race waits for this refusal to pass.
    fn waits_for(&self, refusal: &Refusal, now: Monotonic) -> bool {
        if self.doubt.is_some() && matches!(refusal, Refusal::Overloaded { .. }) {
            // Giving up would shed no load, because the transaction may be in the log already. It
            // would only leave the caller without the outcome.
            return true;
        }
        let is_not_ready = matches!(refusal, Refusal::Behind { .. } | Refusal::NotMember { .. });
        let has_waited = self.impatient_from.is_some_and(|from| now.since(from) >= IMPATIENCE);
        is_passing(refusal) && !(is_not_ready && self.question.is_impatient && has_waited)
    }

    /// Why there is no result, once no replica can give one. A refusal says nothing of what another
    /// replica has done.
    fn failure(&self) -> Failure {
        match (&self.doubt, &self.refusal) {
            (Some(why), _) => Failure::Unknown(why.clone()),
            (None, Some(refusal)) => Failure::Refused(refusal.clone()),
            (None, None) => Failure::Stopped,
        }
    }
}
