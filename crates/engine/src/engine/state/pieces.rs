//! Keeps several pieces of a snapshot on their way to each node that fetches one.
//!
//! Only the sender knows where the pieces behind the requested one begin. So it sends ahead, and
//! takes each request as the acknowledgement of what lies before it.

use std::collections::{BTreeMap, VecDeque};

use super::shared::Shared;
use crate::executor::Chunk;
use crate::replica::ReplicaState;
use plimsoll_core::handoff::{PIECES_IN_FLIGHT, SnapshotRequest};
use plimsoll_core::id::NodeId;
use plimsoll_core::time::Hlc;
use plimsoll_store::StoreError;

/// The checkpoint and the cursor of a piece.
type Start = (Option<Hlc>, Vec<u8>);

#[derive(Debug, Default)]
pub(crate) struct Pieces(BTreeMap<NodeId, Flight>);

#[derive(Debug, Default)]
struct Flight {
    sent: VecDeque<Start>,
    next: Option<Start>,
    /// The first piece goes alone, so a transfer that is turned down wastes one. Then all go at
    /// once, since each further step would cost a distant node a round trip.
    window: usize,
    /// Whether the first piece in `sent` has been sent again, behind all the others.
    has_repeated: bool,
}

impl Pieces {
    /// The pieces to send upon a request. Evaluation continues while they are read.
    pub(crate) fn serve<S: ReplicaState>(
        &mut self,
        shared: &Shared<S>,
        to: NodeId,
        request: SnapshotRequest,
    ) -> Result<Vec<Vec<u8>>, StoreError> {
        let damage = &shared.pipeline().damage;
        let read = |(bound, cursor): Start| {
            let piece = shared.read().piece(&SnapshotRequest {
                bound,
                cursor,
                ..request
            });
            damage
                .excuse(piece.and_then(|piece| piece.map(|read| read()).transpose()))
                .map(Option::flatten)
        };
        let (flight, asked) = (self.0.entry(to).or_default(), (request.bound, request.cursor.clone()));
        match flight.sent.iter().chain(&flight.next).position(|start| *start == asked) {
            // It is lost or slow. The receiver keeps those behind it.
            Some(0) if flight.sent.len() > 1 => {
                flight.has_repeated = true;
                return Ok(Vec::from_iter(read(asked)?));
            }
            Some(taken @ 1..) => {
                flight.sent.drain(..taken);
                // The repeated piece has come, and one that left before it has not. Pieces travel
                // together, so the rest is probably lost too, and each would cost its own timeout.
                if std::mem::take(&mut flight.has_repeated) {
                    flight.sent.clear();
                    flight.next = Some(asked);
                }
                flight.window = PIECES_IN_FLIGHT;
            }
            _ => {
                *flight = Flight {
                    sent: VecDeque::new(),
                    next: Some(asked),
                    window: 1,
                    has_repeated: false,
                }
            }
        }
        let mut pieces = Vec::new();
        while let Some(start) = flight.next.take_if(|_| flight.sent.len() < flight.window)
            && let Some(piece) = read(start.clone())?
        {
            let chunk = Chunk::from_bytes(&piece).ok();
            flight.next = chunk.and_then(|chunk| Some((Some(chunk.heading().bound), chunk.next()?.to_bytes())));
            flight.sent.push_back(start);
            pieces.push(piece);
        }
        Ok(pieces)
    }
}
