//! What a replica on the desk has in place of versions, and its way to another one in pieces.

use plimsoll::id::NodeId;
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_core::codec;
use plimsoll_protocol::message::SnapshotRequest;
use plimsoll_protocol::{ChunkTaken, SyncMark};

use super::Cluster;

/// What a replica has evaluated up to a bound, in place of its versions.
#[derive(Clone, Debug)]
pub(super) struct Checkpoint {
    pub(super) bound: Hlc,
    pub(super) order: Vec<Timestamp>,
}

/// Timestamps in one piece of a checkpoint.
const PIECE: usize = 3;

/// A piece of a checkpoint on its way: the bound, how many timestamps there are, the number of the
/// first one here, and what is here.
type Piece = (Hlc, u64, u64, Vec<Timestamp>);

impl Cluster {
    /// The versions are flushed up to here as soon as the log entries before are.
    pub(super) fn flush(&mut self, id: NodeId, upto: Hlc) {
        let unsynced = self.unsynced.get(&id);
        let last = unsynced.and_then(|unsynced| unsynced.back());
        let last = last.map_or(SyncMark(0), |(mark, _)| *mark);
        let first = unsynced.and_then(|unsynced| unsynced.front());
        let first = first.map_or(SyncMark(u64::MAX), |(mark, _)| *mark);
        let unflushed = self.unflushed.entry(id).or_default();
        unflushed.push_back((last, upto));
        while let Some((_, upto)) = unflushed.pop_front_if(|(mark, _)| *mark < first) {
            self.flushed.insert(id, upto);
        }
    }

    pub(super) fn flushed_of(&self, id: NodeId) -> Hlc {
        self.flushed.get(&id).copied().unwrap_or_default()
    }

    /// A piece of the checkpoint that is asked for, or the first one of another.
    pub(super) fn piece(&mut self, id: NodeId, request: &SnapshotRequest) -> Vec<u8> {
        let known = self.checkpoints.get(&id).filter(|known| known.bound > request.above);
        let is_asked_for = known.is_some_and(|known| Some(known.bound) == request.bound);
        if known.is_none() {
            let bound = self.flushed_of(id);
            let order = self.evaluated.get(&id).into_iter().flatten();
            let order = order.filter(|timestamp| timestamp.hlc <= bound).copied().collect();
            self.checkpoints.insert(id, Checkpoint { bound, order });
        }
        let Checkpoint { bound, order } = &self.checkpoints[&id];
        let first = match is_asked_for {
            true => u64::from_be_bytes(request.cursor[..].try_into().expect("as written below")),
            false => 0,
        };
        let timestamps = order.iter().skip(first as usize).take(PIECE).copied().collect();
        let piece: Piece = (*bound, order.len() as u64, first, timestamps);
        let mut bytes = Vec::new();
        codec::encode(codec::Kind::SnapshotChunk, &piece, &mut bytes).expect("small");
        bytes
    }

    pub(super) fn add(&mut self, id: NodeId, bytes: &[u8]) -> ChunkTaken {
        let Ok::<Piece, _>((bound, count, first, timestamps)) = codec::decode(codec::Kind::SnapshotChunk, bytes) else {
            self.assemblies.remove(&id);
            return ChunkTaken::Refused;
        };
        let new = || Checkpoint {
            bound,
            order: Vec::new(),
        };
        let assembly = self.assemblies.entry(id).or_insert_with(new);
        if assembly.bound != bound {
            *assembly = new();
        }
        let received = assembly.order.len() as u64;
        if first > received {
            self.assemblies.remove(&id);
            return ChunkTaken::Refused;
        }
        assembly
            .order
            .extend(timestamps.iter().skip((received - first) as usize));
        let received = assembly.order.len() as u64;
        match received < count {
            true => ChunkTaken::More {
                bound,
                next: received.to_be_bytes().to_vec(),
            },
            false => ChunkTaken::Complete { bound },
        }
    }
}
