//! What nodes add to a call before it is logged, and the questions that need both.

use super::placement::BoxedPlacement;
use super::seed::Seed;
use super::submitted::{Form, Submitted};
use super::trust::Trust;
use crate::id::TransactionId;
use crate::role::ClientName;
use crate::rules::Rules;
use crate::thunk::build::Build;
use crate::thunk::restore::is_data;
use crate::thunk::{Collect, Level, RunFailed, needs_stamp};
use crate::transaction::{Content, Footprint, ThunkId, Transaction};

/// From this level on, every member reads the [tagged](Encoding::Tagged) encoding.
const TAGGED: Level = Level::new(7);

/// No client can send any of this.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Header {
    pub rules: Rules,
    /// The build whose code the record needs; `None` if every replica runs it with its own.
    pub build: Option<Build>,
    /// The hash of the arguments by name. It is the same under every build, and a follower could
    /// not compute it. A record with a build has one.
    pub content: Option<Content>,
    /// Only a record with a build trusts fewer than all members.
    pub trust: Trust,
    pub placement: BoxedPlacement,
    /// What its thunk draws from. Most thunks never draw, and their records have none.
    pub seed: Option<Box<Seed>>,
    /// How many more times each replica runs its thunk, to find out whether that is deterministic.
    pub repetitions: u8,
    /// The name in the certificate or token with which the call came. Jobs, the program's own calls
    /// and records below level 7 have none.
    pub caller: Option<ClientName>,
    pub encoding: Encoding,
}

/// How a record or a decree is written. Nodes learn of a new level at different moments, so each
/// keeps the encoding in which it was issued, and its bytes say which that is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Encoding {
    /// That of release 0.5.0, which every member reads.
    #[default]
    Legacy,
    Tagged,
}

impl Encoding {
    /// The encoding for what is issued in a cluster that has reached `level`.
    #[inline]
    pub fn at(level: Level) -> Self {
        if level >= TAGGED { Self::Tagged } else { Self::Legacy }
    }

    /// The level that a data directory needs in order to hold this encoding.
    pub fn level(self) -> Level {
        match self {
            Self::Legacy => Level::FLOOR,
            Self::Tagged => TAGGED,
        }
    }
}

impl Rules {
    /// Those of the records that a cluster issues at `level`, which is at least the floor.
    #[inline]
    pub fn at(level: Level) -> Self {
        // The legacy encoding cannot name later ones.
        if level >= TAGGED { Self::Level7 } else { Self::Level6 }
    }
}

impl Transaction {
    /// A transaction that no node has [stamped](super::stamp) yet. Its rules and its encoding are
    /// those of the lowest level.
    #[inline]
    pub fn new(id: TransactionId, call: Submitted, footprint: Footprint) -> Self {
        let rules = match call.form() {
            Form::Bare | Form::Legacy(_) => Rules::Bare,
            Form::Declared | Form::Open | Form::Conditional(_) => Rules::at(Level::FLOOR),
        };
        let header = Header {
            rules,
            ..Header::default()
        };
        Self {
            id,
            call,
            footprint,
            header,
        }
    }

    /// The transaction that is evaluated in place of this one if a decree skips it. It keeps the
    /// footprint and the placement, so the same groups take part and give the same contributions.
    pub fn skipped(&self) -> Self {
        let header = Header {
            rules: Rules::Bare,
            // Every build knows the outcome.
            build: None,
            ..self.header.clone()
        };
        Self {
            id: self.id,
            call: Submitted::skipped(),
            footprint: self.footprint.clone(),
            header,
        }
    }

    /// The id that the caller and the thunk know, which is that of the first attempt.
    #[inline]
    pub fn first_id(&self) -> TransactionId {
        self.call.retry().map_or(self.id, |retry| retry.id)
    }

    /// What is kept with its outcome, to recognise a repetition in any build.
    #[inline]
    pub fn content(&self) -> Content {
        self.header.content.unwrap_or_else(|| self.call.content())
    }

    /// Whether it is a call that the active build has not admitted.
    #[inline]
    pub fn is_void(&self, active: Option<Build>) -> bool {
        let Some(active) = active else {
            return false;
        };
        match self.header.build {
            // A switch names the build that it makes active.
            Some(build) => build != active && !self.call.is_switch(),
            // It was admitted before the first switch, and its replicas may have different code.
            None => self.call.is_of_program(),
        }
    }

    /// Whether it has to wait for the end of a restore.
    pub fn is_fenced_out(&self) -> bool {
        let call = &self.call;
        // A restore declares its tables, and administers the database.
        if call.is_maintenance() || needs_stamp(&call.thunk) {
            return false;
        }
        let Footprint { reads, ranges, writes } = &self.footprint;
        call.is_of_program() || call.is_open() || is_data(reads.iter().chain(writes), ranges.iter())
    }

    /// Whether nodes submit such a transaction themselves, for the schedule or for what has
    /// expired.
    pub fn is_submitted_by_nodes(&self) -> bool {
        let own = [ThunkId::of::<RunFailed>(), ThunkId::of::<Collect>()];
        self.call.run().is_some() || self.call.is_switch() || own.contains(&self.call.thunk)
    }

    /// Whether it is a link in the chain of its runner. Keys of the system get no start values, so
    /// their writers are none.
    #[inline]
    pub fn is_link(&self) -> bool {
        let writes_system_key = self.footprint.writes.last().is_some_and(|key| key.is_system());
        self.header.placement.is_chained && !writes_system_key
    }
}
