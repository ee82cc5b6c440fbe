//! The messages of release 0.5.0 that today's have replaced.
//!
//! They keep their places in the wire format. The driver converts them before a node takes a frame,
//! and a node drops any that reach it.

use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::{Epoch, NodeId};
use plimsoll_core::time::Hlc;

/// A request for a stream that does not say how much its sender can take.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Fetch {
    pub epoch: Epoch,
    pub coordinator: NodeId,
    pub after: Hlc,
}

/// The sender has no records at or below `through` in memory. Its log may have them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Gone {
    pub epoch: Epoch,
    pub coordinator: NodeId,
    pub through: Hlc,
}
