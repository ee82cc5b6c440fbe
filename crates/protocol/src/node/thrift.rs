//! Sends only what a commit needs, among three members within a data centre.
//!
//! At light load, waking a process for a frame costs far more than the records in it. A commit
//! needs this node and one other member. So a record goes at once only to the quicker peer, and the
//! *spare* one gets it with its next quiet tick, together with others. If the record is not on a
//! majority after a few ticks, the spare gets it then. Only the time of frames depends on any of
//! this, and no invariant does. See `docs/internals/protocol.md#cadence`.

use super::{GroupState, Process};
use plimsoll_core::id::NodeId;
use plimsoll_core::time::{Hlc, Monotonic};

/// A record goes to the spare at the latest when this many ticks have begun.
const HEDGE_TICKS: u32 = 3;

impl GroupState {
    /// Whether what no peer waits for is left to the quiet tick. With more members, a request
    /// also needs what third nodes have acknowledged.
    fn is_thrifty(&self) -> bool {
        let membership = self.epochs.period.membership();
        membership.members.len() == 3 && self.do_rows_say_who_waits() && membership.is_member(self.config.id)
    }

    /// Notes that there is something that every peer should get, and for which none of them waits.
    pub(super) fn on_news(&mut self, now: Monotonic) {
        if !self.is_thrifty() {
            self.links.schedule.on_news(now, &self.config.profile);
        }
    }

    /// Hurries the record at `hlc`, which is about to be appended, to the peers that need it.
    pub(super) fn hurry_record(&mut self, process: &Process, hlc: Hlc, now: Monotonic) {
        let spare = self.spare_for(process, hlc, now);
        self.links.schedule.hurry_where(|peer| Some(peer) != spare);
        if let Some(spare) = spare {
            self.links.schedule.hedge(spare, HEDGE_TICKS, now, &self.config.profile);
        }
    }

    /// Lets the spare wait for its quiet tick, once a majority holds all of this node's records.
    pub(super) fn cancel_needless_hedges(&mut self) {
        let (own, period) = (self.config.id, &self.epochs.period);
        let is_stable =
            || period.streams().get(&own).map(|stream| stream.last_record()) <= Some(period.watermark().stable(own));
        if self.links.schedule.is_hedging() && is_stable() {
            self.links.schedule.cancel_hedges();
        }
    }

    /// The member that a commit of the record at `hlc` is not expected to need.
    fn spare_for(&self, process: &Process, hlc: Hlc, now: Monotonic) -> Option<NodeId> {
        let (own, profile) = (self.config.id, &self.config.profile);
        if !self.is_thrifty() || process.pacing.is_busy(now, profile) {
            return None;
        }
        let (membership, watermark) = (self.epochs.period.membership(), self.epochs.period.watermark());
        let (stream, soon) = (
            self.epochs.period.streams().get(&own)?,
            profile.active_tick * (HEDGE_TICKS - 1),
        );
        // With a slow disk here, the majority consists of the other two.
        if stream.durable() < stream.last_record() && stream.durable().plus(soon) < hlc {
            return None;
        }
        let is_parked = |peer: NodeId| {
            let waits = watermark
                .matrix()
                .row(peer)
                .is_none_or(|row| row.wanted > row.evaluated);
            membership.is_coordinator(peer) && !waits && watermark.stable(peer) >= hlc
        };
        let peers = membership.members.iter().filter(|member| **member != own);
        let mut peers = peers.map(|peer| (self.epochs.period.acknowledges_in(*peer, now), *peer));
        let (one, other) = (peers.next()?, peers.next()?);
        let (quick, slow) = (one.min(other), one.max(other));
        let choices = [(quick.0, slow.1), (slow.0, quick.1)];
        let spare_if = |(other_takes, spare)| (other_takes <= soon && is_parked(spare)).then_some(spare);
        choices.into_iter().find_map(spare_if)
    }
}
