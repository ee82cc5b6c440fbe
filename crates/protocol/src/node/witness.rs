//! Strict reads without a promise: members testify to the last record that they hold.
//!
//! Whatever was answered or read lies at a majority, and an epoch ends only once a majority has
//! fenced it. So a snapshot is strict if it covers what a majority, unfenced and in one epoch,
//! testifies to after the read began. See `docs/internals/protocol.md#quorum-reads`.

use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Node;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::NodeId;
use plimsoll_core::quorum::majority;
use plimsoll_core::time::Hlc;

/// Callers take the timestamp of a strict read for the time, so it is no older than this.
const AGE_MAX: Duration = Duration::from_millis(500);

/// What one member says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Testimony {
    /// The member.
    pub node: NodeId,
    /// A hash of the history of its epoch, and of the incarnations of all members.
    pub view: u64,
    /// How many members make a majority.
    pub quorum: usize,
    /// What it knows of the present.
    pub present: Present,
}

/// What a read must satisfy to be strict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Present {
    /// Nobody has seen a record above this.
    pub records: Hlc,
    /// Nobody has seen a snapshot above this, and so no row expire that lives beyond it.
    pub horizon: Hlc,
}

impl Present {
    /// Joins the testimonies of distinct nodes, if a majority agrees with the first one.
    pub fn of(mut testimonies: impl Iterator<Item = Testimony>) -> Option<Self> {
        let Testimony {
            view, quorum, present, ..
        } = testimonies.next()?;
        let mut agreeing = testimonies.filter(|other| other.view == view);
        (1..quorum).try_fold(present, |all, _| Some(all.and(agreeing.next()?.present)))
    }

    fn and(self, other: Self) -> Self {
        Self {
            records: self.records.max(other.records),
            horizon: self.horizon.max(other.horizon),
        }
    }

    /// Whether a result is strict that holds from the snapshot `at` on and below `until`, unless a
    /// record changes it.
    pub fn admits(self, at: Hlc, until: Hlc) -> bool {
        self.records <= at && self.horizon < until
    }
}

impl Testimony {
    /// The same at this time of the member's clock, which can only make it stricter.
    #[must_use]
    pub fn at(self, now: Hlc) -> Self {
        Self {
            present: self.present.and(Present {
                records: now.minus(AGE_MAX),
                horizon: now,
            }),
            ..self
        }
    }
}

impl Node {
    /// The testimony of this process for `groups`; `None` if it can give none. It must be made
    /// available before the effects of the last step are carried out.
    pub fn testify<'a>(&self, groups: impl Iterator<Item = &'a Self>) -> Option<Testimony> {
        let (process, now, members) = (&self.process, self.state.last_step, &self.membership().members);
        if !self.is_settled_in(now) || self.state.front.is_resigning || !process.identity.refused_by.is_empty() {
            return None;
        }
        // A copy of a node that has been superseded must not count with those who know that.
        let peers = process
            .identity
            .peers
            .acquaintances()
            .filter(|peer| peer.node != self.id() && members.contains(&peer.node));
        let runs = peers.map(|peer| peer.run).chain([process.identity.run]);
        let mut view = runs
            .map(|run| xxh3_64_with_seed(&run.session.to_le_bytes(), run.number))
            .fold(0, u64::wrapping_add);
        let mut records = Hlc::ZERO;
        for node in groups {
            let (state, period) = (&node.state, &node.state.epochs.period);
            let answers = state.check_answers(process, now).is_ok() && state.check_evaluates().is_ok();
            if !period.is_open() || !answers || node.membership().members != *members {
                return None;
            }
            view = xxh3_64_with_seed(&node.chain().0.to_le_bytes(), view);
            // After a restart, the log lacks the records below a flush.
            let flushed = node.row_of(self.id()).map_or(Hlc::ZERO, |row| row.flushed);
            records = period
                .streams()
                .values()
                .map(|stream| stream.last_durable_record())
                .fold(records.max(flushed), Hlc::max);
        }
        // A member acknowledges nothing above its durable ceiling (I-3).
        let present = Present {
            records,
            horizon: process.clock.ceiling().max(records),
        };
        Some(Testimony {
            node: self.id(),
            view,
            quorum: majority(members.len()),
            present,
        })
    }

    /// What this node testifies to, if it is the only one of its process.
    pub fn own_testimony(&self) -> Option<Testimony> {
        self.testify([self].into_iter())
    }
}
