//! The state that a node reports of itself, with the reason and what to do.
//!
//! This is the node's health, as far as the node itself can know it. The driver adds what the disk
//! and the process have to report.

mod legacy;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use plimsoll_core::encoding::{Decode, Encode};

use super::super::decree::Decree;
use super::super::detector::{PeerHealth, Rest};
use super::super::hello::Unwelcome;
use super::super::listed;
use super::{GroupState, Node, Process};
use plimsoll_core::id::{NodeId, TransactionId};
use plimsoll_core::quorum::majority;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::time::{Hlc, Monotonic, Now, Timestamp};
use plimsoll_core::transaction::ThunkId;

/// What to do without a majority.
const WITHOUT_MAJORITY: &str = "start those nodes or check the network, or run `plimsoll recover` if their data is lost \
    for good (with groups, `plimsoll rebuild`), which gives up the transactions that only they held";

/// How a node stands. Only a node that is [serving](Standing::Serving) can do everything for a
/// client.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub enum Standing {
    /// Nothing is wrong, and the node hears a majority.
    Serving,
    /// No majority of the members has answered since the node started. So it does not know the
    /// time, or whether it is still a part of the cluster.
    Starting {
        /// The members that have not answered.
        missing: Vec<NodeId>,
    },
    /// It hears no majority of the members. Nothing can be written here, and strict reads are not
    /// possible.
    NoMajority {
        /// The members that are not heard.
        missing: Vec<NodeId>,
    },
    /// Members take nothing from this node.
    Outcast {
        /// One of them.
        by: NodeId,
        /// Why.
        why: Unwelcome,
    },
    /// It is no member yet, and is copying the data.
    Learning,
    /// It was a member and has left. It may be switched off.
    HasLeft,
    /// Its evaluation has stopped before a transaction that it cannot evaluate.
    Blocked(Stop),
    /// It has been evaluating one transaction for a long time, and everything behind that waits.
    Evaluating {
        /// The place of the transaction.
        at: Timestamp,
        /// Its id.
        id: TransactionId,
        /// Its thunk.
        thunk: ThunkId,
        /// For how long, in seconds.
        seconds: u64,
    },
    /// Its state differs from that of a majority.
    Quarantined,
    /// Its state differs from that of other members, and no majority shows which is right. Nothing
    /// can be written here, and strict reads are not possible.
    Disputed {
        /// The others.
        with: Vec<NodeId>,
    },
    /// It has not been able to commit and read lately: it is catching up or overloaded, or its disk
    /// hangs.
    Behind {
        /// By how much, in milliseconds.
        ms: u64,
    },
    /// Its disk has no room. It accepts no transactions until there is some.
    Full,
    /// It is being shut down.
    Resigning,
    /// It runs the build that most members have, and the cluster has not switched to that yet. The
    /// nodes of the build before must keep running.
    Switching {
        /// Why the switch is refused, if it is.
        refusal: Option<String>,
    },
}

/// The transaction before which evaluation has stopped at a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Stop {
    /// Its place, which [`Change::Skip`](crate::Change::Skip) takes.
    pub at: Timestamp,
    /// Its id.
    pub id: TransactionId,
    /// The thunk that it needs.
    pub thunk: ThunkId,
    /// Whether the node has that thunk. If it has, the transaction ended the process each time that
    /// it was evaluated.
    pub is_registered: bool,
    /// The build whose result it waits for, if no member runs that build.
    #[doc(hidden)]
    pub awaited_build: Option<Build>,
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, id, thunk, .. } = self;
        match self.awaited_build {
            Some(build) => write!(
                f,
                "transaction {id} waits for the result of build {build}; start every member, with any build; if that \
                 does not help, restart one node with build {build}; if that build is lost, restart one with \
                 `--stand-in {build}`, which may change outcomes that callers were told"
            ),
            None if !self.is_registered => write!(
                f,
                "transaction {id} needs thunk {thunk}, which is not registered on this node; restart the node with \
                 that thunk or, if no node has it, skip the transaction: `plimsoll skip {at}`"
            ),
            None => write!(
                f,
                "transaction {id} (thunk {thunk}) crashed the process each time it was evaluated; skip it with \
                 `plimsoll skip {at}`, which discards it, and submit it again once the thunk is fixed"
            ),
        }
    }
}

impl Standing {
    /// Whether the operator need not do anything.
    pub fn is_sound(&self) -> bool {
        matches!(self, Self::Serving | Self::Learning | Self::Resigning)
    }
}

impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Serving => f.write_str("sound"),
            Self::Starting { missing } if missing.is_empty() => {
                f.write_str("starting: the clocks of the members disagree; set them right")
            }
            Self::Starting { missing } => write!(
                f,
                "starting: no majority has answered yet, {} missing; {WITHOUT_MAJORITY}",
                listed(missing)
            ),
            Self::NoMajority { missing } => write!(f, "no majority: {} missing; {WITHOUT_MAJORITY}", listed(missing)),
            Self::Outcast { by, why } => write!(f, "rejected by {by}: {why}"),
            Self::Learning => f.write_str("learning: not a member yet"),
            Self::HasLeft => f.write_str("removed from the cluster; it can be shut down"),
            Self::Blocked(stop) => write!(f, "blocked: {stop}"),
            Self::Evaluating { at, id, thunk, seconds } => write!(
                f,
                "has been evaluating transaction {id} (thunk {thunk}) for {seconds} s, which blocks later \
                 transactions; if it never finishes, restart each node and skip the transaction: `plimsoll skip \
                 {at}`"
            ),
            Self::Quarantined => f.write_str(
                "quarantined: its state diverged from the majority; replace it with a node that has a new id \
                 (`plimsoll member replace`), or with groups rebuild its replica (`plimsoll group rebuild`)",
            ),
            Self::Disputed { with } => write!(
                f,
                "its state differs from that of {}, and there is no majority to decide which is right; start the \
                 missing members or, if all are running, keep one replica with `plimsoll rebuild`, which discards the \
                 others' results",
                listed(with)
            ),
            Self::Behind { ms } => write!(
                f,
                "behind: evaluation is {ms} ms late; it is catching up or overloaded, or its disk hangs"
            ),
            Self::Full => f.write_str("full: its disk has no space left; free some, or delete rows"),
            Self::Resigning => f.write_str("shutting down"),
            Self::Switching { refusal: None } => f.write_str("switching to its build; keep the other nodes running"),
            Self::Switching { refusal: Some(why) } => write!(f, "the switch to its build is refused; roll back: {why}"),
        }
    }
}

impl Node {
    /// How long messages of the other members and coordinators are on their way. This is half of
    /// the shortest recent round trip. Nodes without a measured round trip are left out.
    pub fn distances(&self) -> impl Iterator<Item = (NodeId, Duration)> {
        let peers = self.membership().peers_of(self.state.config.id).into_iter();
        peers.filter_map(|peer| Some((peer, self.process.time.one_way(peer)?)))
    }

    /// By how many milliseconds the wall clocks of the other members and coordinators are ahead of
    /// the cluster's time. Nodes whose clocks are not known are left out.
    pub fn clocks_ahead_ms(&self) -> impl Iterator<Item = (NodeId, i64)> {
        let peers = self.membership().peers_of(self.state.config.id).into_iter();
        peers.filter_map(|peer| Some((peer, self.process.time.ahead_ms(peer)?)))
    }

    /// The same relative to this machine's clock, for the members whose clocks keep this node from
    /// knowing the time.
    pub fn clocks_apart_ms(&self, raw: Now) -> impl Iterator<Item = (NodeId, i64)> {
        let time = &self.process.time;
        let apart = time.apart_ms(raw, self.state.config.profile.clock_offset_max);
        apart.filter(move |(node, _)| self.membership().is_member(*node) && !self.is_settled_in(raw.monotonic))
    }

    /// The other members of which no frame has come directly for `silence`, or for that much longer
    /// than a node may be silent.
    pub fn unheard(&self, silence: Duration, now: Monotonic) -> Vec<NodeId> {
        let silence = silence + self.suspect_after();
        let heard_at = |member| self.process.identity.peers.heard_at(member).unwrap_or_default();
        let mut others = self.state.other_members();
        others.retain(|member| now.since(heard_at(*member)) > silence);
        others
    }

    /// How much lag the slow ticks of an idle cluster explain.
    pub fn idle_lag(&self, now: Monotonic) -> Duration {
        self.process.pacing.idle_lag(now, &self.state.config.profile)
    }

    /// The promise of a node without peers, if no request waits for a higher one.
    pub fn final_promise(&self) -> Option<Hlc> {
        let is_final = self.state.links.schedule.is_alone() && !self.state.epochs.is_promise_awaited();
        is_final.then(|| self.state.epochs.period.promised())?
    }

    /// How long a node may be silent at present.
    pub fn suspect_after(&self) -> Duration {
        self.state.config.profile.suspect_after
    }

    /// The furthest that another member has evaluated; `None` if there is no other member.
    pub fn others_evaluated(&self) -> Option<Hlc> {
        self.state.others_evaluated().max()
    }

    /// Whether the decrees have removed this member from the coordinators for ill health, and it
    /// would be one otherwise.
    pub fn is_suspended(&self) -> bool {
        let (own, membership) = (self.id(), self.membership());
        if !membership.is_member(own) || membership.is_coordinator(own) {
            return false;
        }
        let able = membership.coordinators.iter().copied().chain([own]).collect();
        let is_wanted = membership
            .placement
            .choose(&able, &membership.coordinators)
            .contains(&own);
        let ends_own_stream = |decree: &&Decree| decree.cut.iter().any(|(coordinator, _)| *coordinator == own);
        let removal = self.decrees().iter().rfind(ends_own_stream);
        is_wanted && removal.is_some_and(|decree| decree.suspended().contains(&own))
    }

    /// The nodes that clients should not ask now, ascending. This node hears a majority, but not
    /// them, or they are suspended and still sick.
    pub fn silent(&self, now: Monotonic) -> Vec<NodeId> {
        match self.is_settled_in(now) {
            true => self
                .state
                .epochs
                .succession
                .silent(&self.process.liveness, now, &self.state.config.profile),
            false => Vec::new(),
        }
    }

    /// How this node stands now. The result is the first reason for which it cannot do everything
    /// for a client.
    pub fn standing(&self, now: Monotonic) -> Standing {
        self.standing_beside(self, now)
    }

    /// The same for the node of any group. `root` is that of the root group, which hears for all.
    pub fn standing_beside(&self, root: &Self, now: Monotonic) -> Standing {
        let (own, membership) = (self.state.config.id, self.membership());
        if let (Some((by, why)), Err(_)) = (
            self.state.refused_by_who_counts(&self.process).next(),
            self.state.check_admitted(&self.process),
        ) {
            return Standing::Outcast { by, why };
        }
        if self.state.replica.quarantine.is_some() {
            return Standing::Quarantined;
        }
        if self.state.is_used_up(own) {
            return Standing::HasLeft;
        }
        let members = || membership.members.iter().copied();
        if !self.is_settled_in(now) {
            let missing = members()
                .filter(|member| !self.process.time.has_answered(*member))
                .collect();
            return Standing::Starting { missing };
        }
        let is_missing = |member: &NodeId| !root.health(*member, now).is_heard();
        let missing: Vec<NodeId> = members().filter(is_missing).collect();
        if membership.members.len() - missing.len() < majority(membership.members.len()) {
            return Standing::NoMajority { missing };
        }
        if !membership.is_member(own) {
            return Standing::Learning;
        }
        let with = self.state.disputed_with(now);
        if !with.is_empty() {
            return Standing::Disputed { with: with.to_vec() };
        }
        if let Some(stop) = self.stands_before() {
            return Standing::Blocked(stop);
        }
        if self.state.front.is_resigning {
            return Standing::Resigning;
        }
        if self.is_behind() {
            let ms = self
                .watermark()
                .unix_millis()
                .saturating_sub(self.evaluated().unix_millis());
            return Standing::Behind { ms };
        }
        Standing::Serving
    }
}

impl GroupState {
    pub(super) fn health(&self, process: &Process, node: NodeId, now: Monotonic) -> PeerHealth {
        let succession = &self.epochs.succession;
        succession.health(&process.liveness, node, now, &self.config.profile)
    }

    pub(crate) fn resting(&self, process: &Process, now: Monotonic) -> BTreeMap<NodeId, Rest> {
        let succession = &self.epochs.succession;
        succession.resting(&process.liveness, now, &self.config.profile)
    }
}
