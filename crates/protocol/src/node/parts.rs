//! The parts of a group's state, beside its [front](super::front).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::super::agreement::Agreement;
use super::super::decree::Decree;
use super::super::evaluation::Evaluation;
use super::super::message::{Decided, Message, SnapshotChunk};
use super::super::pacing::Schedule;
use super::super::parking::Parking;
use super::super::reconfiguration::Reconfiguration;
use super::super::replay::Replay;
use super::super::transfer::Transfer;
use super::super::{Batch, Divergence, Effect, SyncMark};
use super::hosted::Promises;
use super::moves::Moves;
use super::stops::Stops;
use super::{Allowance, History, Period, Process, Stop, Succession};
use crate::message::DeclaredBuild;
use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::lattice::Row;
use plimsoll_core::record::Skip;
use plimsoll_core::time::{Hlc, Monotonic, Now, Timestamp, WallTime};
use plimsoll_core::transaction::{Record, ThunkId};

/// The streams and watermark of the current epoch, the epochs before it, and the change to the
/// next.
#[derive(Clone)]
pub(crate) struct Epochs {
    pub(super) history: History,
    pub(super) period: Period,
    /// Epochs that have ended and are not yet evaluated here, or not yet flushed by every member.
    /// The oldest one is first.
    pub(super) ended: VecDeque<Period>,
    /// Every decree installed here, ascending. Nodes that are behind are sent these.
    pub(super) decrees: Vec<Decree>,
    /// The records that these decrees skip.
    pub(super) skipped: BTreeSet<Skip>,
    /// The mark under which the last decree is written. Until it has come back, this node issues
    /// and acknowledges nothing in the epoch of that decree.
    pub(super) installing: Option<SyncMark>,
    /// This node's part in ending the current epoch.
    pub(super) succession: Succession,
    /// Changes of the members that were requested here.
    pub(super) reconfiguration: Reconfiguration,
    /// The watermark and the evaluated bound at the end of the last step.
    pub(super) bounds: (Hlc, Hlc),
    /// How far promises are durable. None where they need not be.
    pub(super) promises: Option<Promises>,
    pub(super) keeps_promises: bool,
    pub(super) moves: Moves,
}

/// What the node knows of its copy of the group's data. It stays idle where there is none.
#[derive(Clone, Hash)]
pub(crate) struct Replica {
    pub(super) evaluation: Evaluation,
    /// The transfer of another replica's state to this one.
    pub(super) transfer: Transfer,
    /// The bound of the latest snapshot that this run has noted in its log.
    pub(super) last_snapshot: Hlc,
    /// The peer from whose log this replica catches up, or last did.
    pub(super) replay: Option<Replay>,
    pub(super) agreement: Agreement,
    pub(super) quarantine: Option<Divergence>,
    pub(crate) allowance: Allowance,
    /// Whether there is one: at a member, at a learner, or until a replacement is complete.
    pub(super) exists: bool,
    /// The root watermark, above which nothing is evaluated. None in the root group.
    pub(super) limit: Option<Hlc>,
    pub(crate) stops: Stops,
    /// Whether it has applied a switch, behind which calls without a build are void.
    pub(super) has_switched: bool,
    /// Whether results are held, so that a commit waits for other members to evaluate.
    pub(super) is_holding: bool,
}

/// Which nodes get which messages, and when.
#[derive(Clone)]
pub(super) struct Links {
    pub(super) schedule: Schedule,
    /// With groups, the nodes that get frames in every epoch, ascending.
    pub(super) peers: Vec<NodeId>,
    pub(super) parking: Parking,
    /// Messages for the next frames to peers, or to this node itself.
    pub(super) outbox: Vec<(NodeId, Message)>,
    /// The peers that get a frame in this step.
    pub(super) due: Vec<NodeId>,
    /// Nodes that are no peers of the epoch, and until when this node talks to them. Most are
    /// learners and former members.
    pub(super) guests: BTreeMap<NodeId, Monotonic>,
}

impl Epochs {
    pub(super) fn bytes_above(&self, bound: Hlc) -> usize {
        let streams = self.periods().map(Period::streams).flat_map(|streams| streams.values());
        streams.map(|stream| stream.bytes_above(bound)).sum()
    }

    /// The first condition saves the search.
    pub(super) fn has_above(&self, bound: Hlc, bytes: usize) -> bool {
        self.records_bytes_kept() >= bytes && self.bytes_above(bound) >= bytes
    }

    /// Whether a decree skips this record.
    pub(super) fn skips(&self, record: Timestamp) -> bool {
        self.skipped.contains(&Skip::Record(record))
    }

    /// Replaces the calls of the records that decrees skip. Every replica evaluates these to the
    /// same outcome, and they write nothing.
    pub(super) fn pass_over_skipped(&self, batch: &mut Batch) {
        for (timestamp, record) in &mut batch.records {
            if self.skips(*timestamp) {
                let transaction = record.transaction.skipped();
                let hlc = record.hlc;
                *record = Arc::new(Record { hlc, transaction });
            }
        }
    }

    /// Whether this node may acknowledge. It may once the decree that began the epoch is durable,
    /// and this node holds everything before the epoch.
    pub(super) fn is_installed(&self) -> bool {
        let is_complete = |period: &Period| period.ended_by().is_none_or(|decree| period.holds(decree));
        self.installing.is_none() && self.ended.iter().all(is_complete)
    }

    /// The time, but not before the epoch's start, on which a majority has agreed. It is also not
    /// before the bound with which this run began. What was issued stays issued, however fast the
    /// clocks were.
    pub(super) fn latest_wall(&self, process: &Process, wall: WallTime) -> WallTime {
        let latest = self.epoch_start().max(process.floor).max(process.started);
        wall.max(WallTime(latest.unix_millis() * 1000))
            .max(process.time.latest())
    }

    /// Compares another node's decree for an ended epoch with the one that was installed here.
    /// Members do not lie. So if a member has a different decree, two majorities have decided
    /// differently.
    pub(super) fn compare_decrees(&self, from: NodeId, decided: &Decided, effects: &mut Vec<Effect>) {
        let Decided { follows, decree } = decided;
        let installed = self.decrees.iter().find(|installed| installed.epoch == decree.epoch);
        let is_same_way = self.history.chain_of(decree.ends()) == Some(*follows);
        if let Some(installed) = installed.filter(|installed| *installed != decree)
            && is_same_way
            && self.period.membership().is_member(from)
        {
            let why = format!("I-5: {from} knows {decree:?}, and here it is {installed:?}");
            effects.push(Effect::Halt { why });
        }
    }

    /// Whether a request waits for a bound that this coordinator has not promised yet.
    pub(super) fn is_promise_awaited(&self) -> bool {
        let wanted = self.period.watermark().matrix().wanted();
        self.period.promised().is_some_and(|promised| promised < wanted)
    }

    /// The epochs that this node still keeps. The oldest is first, and the current one is last.
    pub(super) fn periods(&self) -> impl Iterator<Item = &Period> {
        self.ended.iter().chain([&self.period])
    }

    /// Removes the epochs that end at or below `through`. The caller says that no node needs them
    /// any more.
    pub(super) fn forget_ended_through(&mut self, through: Hlc) {
        while self
            .ended
            .pop_front_if(|period: &mut Period| period.is_through(through))
            .is_some()
        {}
    }

    /// Notes that a front is [stranded](super::Node::stranded_in) in `epoch`.
    pub(crate) fn on_stranded(&mut self, epoch: Epoch, now: Monotonic) {
        if epoch == self.period.membership().epoch {
            self.succession.on_stranded(now);
        }
    }

    /// Discounts the silences that other groups of the process have found to be no peer's fault.
    pub(crate) fn take_in_forgiven(&mut self, process: &Process, now: Monotonic) {
        self.succession.detector().take_in_forgiven(&process.liveness, now);
    }

    /// The highest bound that this node has promised in the epoch.
    pub(crate) fn promised(&self) -> Hlc {
        self.period.promised().unwrap_or_default()
    }

    /// What a member has last said of its progress in this epoch.
    pub(crate) fn row_of(&self, member: NodeId) -> Option<&Row> {
        self.period.watermark().matrix().row(member)
    }

    pub(crate) fn epoch_start(&self) -> Hlc {
        self.decrees.last().map_or(Hlc::ZERO, |decree| decree.start)
    }

    pub(crate) fn records_bytes_kept(&self) -> usize {
        self.periods().map(Period::bytes).sum()
    }
}

impl Replica {
    /// Notes that these thunks are registered here from now on.
    pub(super) fn on_declare(&mut self, process: &mut Process, thunks: Vec<ThunkId>, build: Option<DeclaredBuild>) {
        process.declarations.declare(thunks, build);
        self.evaluation.retry();
    }

    /// Takes in a piece of a snapshot. It must come from a node of this node's epoch or an earlier
    /// one. So a snapshot never reaches into an epoch that is not known here.
    pub(super) fn on_chunk(&mut self, now: Now, from: NodeId, chunk: SnapshotChunk, effects: &mut Vec<Effect>) {
        if self.transfer.on_chunk(from, chunk.bytes.len(), now.monotonic) {
            effects.push(Effect::AddChunk { bytes: chunk.bytes });
        }
    }

    pub(super) fn stop(&self) -> Option<&Stop> {
        self.stops.own.as_ref()
    }

    pub(crate) fn blocked_by(&self) -> Option<&ThunkId> {
        self.evaluation.blocked_by().or(self.stop().map(|stop| &stop.thunk))
    }
}
