//! The end of an epoch: fencing its streams, and what an epoch change needs to know of them.

use std::sync::Arc;

use super::{Lag, Period, Stage, pieces};
use crate::decree::Decree;
use crate::message::{Append, Fetch};
use crate::stream::Stream;
use plimsoll_core::id::NodeId;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::Record;

impl Period {
    /// Stops taking in and acknowledging records. This has no effect once the epoch has ended.
    pub(in super::super) fn fence(&mut self) {
        if let Stage::Open = self.stage {
            self.stage = Stage::Fenced;
            self.lags.values_mut().for_each(Lag::on_cut);
        }
    }

    /// Takes in what is missing up to the cut of `decree` after all, and asks for it.
    pub(in super::super) fn fill(&mut self, decree: &Decree) {
        match &self.stage {
            Stage::Filling(filling) if filling == decree => {}
            Stage::Open | Stage::Fenced | Stage::Filling(_) => {
                self.stage = Stage::Filling(decree.clone());
                self.lags.values_mut().for_each(Lag::on_proposed_cut);
                self.is_changed = true;
            }
            Stage::Ended(_) => {}
        }
    }

    /// Ends the epoch with `decree`. Returns this node's own records that are void.
    pub(in super::super) fn end(&mut self, decree: &Decree) -> Vec<Arc<Record>> {
        assert_eq!(self.ended_by(), None, "I-5: {} ends twice", self.membership.epoch);
        self.stage = Stage::Ended(decree.clone());
        self.lags.values_mut().for_each(Lag::on_cut);
        self.is_changed = true;
        let mut void = Vec::new();
        for (coordinator, stream) in self.streams.iter_mut() {
            let dropped = stream.truncate(decree.cut_of(*coordinator));
            if *coordinator == self.own && !self.is_resumed {
                void = dropped;
            }
        }
        void
    }

    /// The decree that has ended the epoch.
    pub(in super::super) fn ended_by(&self) -> Option<&Decree> {
        match &self.stage {
            Stage::Ended(decree) => Some(decree),
            Stage::Open | Stage::Fenced | Stage::Filling(_) => None,
        }
    }

    /// Whether the streams are durably held here up to the cut of `decree`.
    pub(in super::super) fn holds(&self, decree: &Decree) -> bool {
        let mut cut = decree.cut.iter();
        cut.all(|(coordinator, cut)| {
            self.streams
                .get(coordinator)
                .is_some_and(|stream| stream.durable() >= *cut)
        })
    }

    /// How far every stream is durably held.
    pub(in super::super) fn durable_positions(&self) -> Vec<(NodeId, Hlc)> {
        self.streams
            .iter()
            .map(|(coordinator, stream)| (*coordinator, stream.durable()))
            .collect()
    }

    /// How far every stream is held. This is durable once everything written so far is durable.
    pub(in super::super) fn positions(&self) -> Vec<(NodeId, Hlc)> {
        self.streams
            .iter()
            .map(|(coordinator, stream)| (*coordinator, stream.received()))
            .collect()
    }

    /// The highest position up to which a stream is held here. Streams of coordinators that have
    /// resigned do not count.
    pub(in super::super) fn furthest(&self) -> Hlc {
        let positions = self.streams.values().map(Stream::received);
        positions
            .filter(|position| *position < Hlc::MAX)
            .max()
            .unwrap_or_default()
    }

    /// The highest record of all streams that is held here.
    pub(in super::super) fn last_record(&self) -> Hlc {
        self.streams.values().map(Stream::last_record).max().unwrap_or_default()
    }

    /// The last promise of the streams that have ended here; zero if none has.
    pub(in super::super) fn ended_at(&self) -> Hlc {
        self.streams
            .values()
            .filter_map(Stream::ended_at)
            .max()
            .unwrap_or_default()
    }

    /// A piece of a stream for a node that lacks it, and the end if it is the last one. It is used
    /// in an epoch in which nothing is sent by itself any more.
    pub(in super::super) fn piece(&self, fetch: &Fetch) -> impl Iterator<Item = Append> {
        let stream = self.streams.get(&fetch.coordinator);
        stream.into_iter().flat_map(|stream| pieces(stream, fetch.after))
    }

    /// For each stream that is held here beyond these positions, the first piece that follows.
    pub(in super::super) fn beyond(&self, positions: &[(NodeId, Hlc)]) -> impl Iterator<Item = Append> {
        positions.iter().flat_map(|(coordinator, position)| {
            let stream = self.streams.get(coordinator);
            let longer = stream.filter(|stream| stream.received() > *position);
            longer.into_iter().flat_map(|stream| pieces(stream, *position))
        })
    }

    /// The ends of the streams whose coordinators are silent, each for the members that lack it. An
    /// end is left out unless this node holds it up to the cut and `proposer` does not.
    ///
    /// A proposer can only send what it holds itself. A coordinator counts as silent if `decree`
    /// removes it, or if it `is_missed`, since it may have died during the attempt. The rows have
    /// had time to show how far each member had heard it.
    pub(in super::super) fn ends_for(
        &self,
        decree: &Decree,
        proposer: NodeId,
        is_missed: impl Fn(NodeId) -> bool,
    ) -> Vec<(NodeId, Append)> {
        let epoch = self.membership.epoch;
        let held_by = |member: NodeId, coordinator: NodeId| {
            let row = self.watermark.matrix().row(member).filter(|row| row.epoch == epoch);
            row.map_or(Hlc::ZERO, |row| row.position(coordinator))
        };
        let mut ends = Vec::new();
        for (coordinator, cut) in &decree.cut {
            let stream = self.streams.get(coordinator);
            let is_silent = !decree.coordinators.contains(coordinator) || is_missed(*coordinator);
            let stream = stream.filter(|stream| is_silent && stream.durable() >= *cut);
            let Some(stream) = stream.filter(|_| held_by(proposer, *coordinator) < *cut) else {
                continue;
            };
            let others = self.membership.members.iter();
            for member in others.filter(|member| **member != self.own && *member != coordinator) {
                let held = held_by(*member, *coordinator);
                if held < *cut {
                    ends.extend(pieces(stream, held).map(|append| (*member, append)));
                }
            }
        }
        ends
    }
}
