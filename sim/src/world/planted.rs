//! Bugs that are planted on purpose, to show that the checkers catch them.
//!
//! Each is a lie at the boundary of a node: in what the node hears, in what is evaluated for it, or
//! in what its clients are told. The production code is the same in every run.

use plimsoll::time::Hlc;
use plimsoll_core::lattice::Row;
use plimsoll_protocol::message::Message;
use plimsoll_protocol::{Batch, ReadMode};

use crate::scenario::Planted;

impl Planted {
    /// Tells the first node that the others have everything up to what it has heard of itself. So
    /// its watermark needs no majority.
    pub(super) fn tell(self, place: usize, watermark: Hlc, messages: &mut [Message]) {
        if self != Self::MinorityWatermark || place != 0 {
            return;
        }
        for message in messages {
            if let Message::Row(row) = message {
                raise(row, watermark);
            }
        }
    }

    /// The mode in which a client really reads.
    pub(super) fn read_mode(self, mode: ReadMode) -> ReadMode {
        match (self, mode) {
            (Self::StaleStrictRead, ReadMode::Strict) => ReadMode::Snapshot,
            _ => mode,
        }
    }

    /// Exchanges neighbouring transactions in a batch of the first node.
    pub(super) fn reorder(self, place: usize, batch: &mut Batch) {
        if self != Self::OtherOrder || place != 0 {
            return;
        }
        for [(_, first), (_, second)] in batch.records.as_chunks_mut().0 {
            std::mem::swap(first, second);
        }
    }

    /// Whether the clients of this node are answered before their transactions are evaluated.
    pub(super) fn answers_early(self, place: usize) -> bool {
        self == Self::EarlyReply && place == 0
    }
}

/// Pretends that the row's node holds every stream for the next seconds.
fn raise(row: &mut Row, watermark: Hlc) {
    const AHEAD: std::time::Duration = std::time::Duration::from_secs(2);
    let coordinators: Vec<_> = row.positions.iter().map(|(coordinator, _)| *coordinator).collect();
    for coordinator in coordinators {
        row.raise_position(coordinator, watermark.plus(AHEAD));
    }
}
