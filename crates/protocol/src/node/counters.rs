//! What a node counts. Metrics show it, and tests use it to find out whether something really
//! happened.

use plimsoll_core::encoding::{Decode, Encode};
use std::ops::AddAssign;

/// Defines the counters. The comment of each counter is also the help text of its metric.
macro_rules! counters {
    ($($(#[doc = $help:literal])+ $name:ident,)+) => {
        /// Counts since the node started.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
        pub struct Counters {
            $($(#[doc = $help])+ pub $name: u64,)+
        }

        impl Counters {
            /// Each counter: its name, what it counts, and its value.
            pub fn named(&self) -> impl Iterator<Item = (&'static str, &'static str, u64)> {
                [$((stringify!($name), concat!($($help),+).trim_ascii(), self.$name),)+].into_iter()
            }
        }

        impl AddAssign for Counters {
            /// Adds what a node counted in another run of its process, or what another node
            /// counted.
            fn add_assign(&mut self, other: Self) {
                $(self.$name += other.$name;)+
            }
        }
    };
}

counters! {
    /// Transactions issued here, for clients of this node and of others, and again after a decree
    /// made them void.
    submitted,
    /// Reads accepted from clients. Two kinds are not counted: strict reads at a node that does not
    /// coordinate, and reads that callers in the node's process make without a message.
    reads,
    /// Transactions evaluated here, of all coordinators.
    evaluated,
    /// Transactions and reads answered while an earlier transaction was still being evaluated.
    answered_ahead,
    /// Records of other coordinators taken in.
    records_held,
    /// Frames sent, without those that carry pieces of snapshots.
    frames,
    /// Appends that did not join on to what this node held.
    gaps,
    /// Time-outs after which records were sent again.
    retransmissions,
    /// Requests for pieces of streams sent to peers.
    fetches,
    /// Messages refused because they lay too far ahead of this node's time.
    ahead_of_clock,
    /// Appends dropped because the epoch was fenced.
    fenced,
    /// Epochs that have ended here.
    epoch_changes,
    /// Records of this node that a decree made void, and that were issued again.
    reissued,
    /// Messages that belonged to another epoch.
    other_epoch,
    /// Pieces of snapshots that other nodes requested and this node served.
    chunks_served,
    /// Snapshots of other replicas installed here.
    snapshots_installed,
    /// Bytes of records dropped for lack of room, although a member may have needed them.
    bytes_dropped_for_room,
    /// Messages dropped because this node has no use for them, such as rows of nodes outside the
    /// epoch.
    not_for_us,
    /// Transactions refused because a member lacks their code.
    lacking,
    /// Messages sent about which node has which code.
    declarations,
    /// Times that evaluation stopped before a thunk that is not registered here.
    blocked,
    /// Frames dropped because the sender is not the node that it claims to be, or has another
    /// history.
    refused,
    /// Messages dropped because the sender may not send them.
    strangers,
    /// Decrees that no majority can have decided, refused.
    decrees_refused,
}
