//! The messages of a stranger that has a node's certificate and has listened, but does not belong
//! to the cluster.
//!
//! Each message would do harm if it were believed: it ends the streams of others, acknowledges in
//! the name of others, or replaces all coordinators by the stranger.

use plimsoll::id::{NodeId, StorageId};
use plimsoll_core::lattice::Row;
use plimsoll_core::time::{Hlc, Now};
use plimsoll_engine::engine::Engine;
use plimsoll_protocol::SyncMark;
use plimsoll_protocol::decree::Decree;
use plimsoll_protocol::hello::{Hello, Reception, Run};
use plimsoll_protocol::message::{Append, Decided, Message};

use super::caller::Caller;

/// The stranger's number: no world has so many nodes.
pub(super) const STRANGER: NodeId = NodeId::new(1_000);

/// What the stranger tells a node. Returns `None` while the node does not introduce itself yet.
pub(super) fn forged(engine: &Engine<Caller>, now: Now) -> Option<Vec<Message>> {
    let node = engine.node();
    if !node.is_introduced() {
        return None;
    }
    let Message::Hello(heard) = node.introduction(STRANGER, now)? else {
        return None;
    };
    let hello = Hello {
        storage: StorageId::new(1),
        run: Run { number: 1, session: 1 },
        began: SyncMark(0),
        written: SyncMark(0),
        reception: Reception::Unheard,
        ..heard
    };
    let membership = node.membership();
    let epoch = membership.epoch;
    let far = node
        .watermark()
        .max(Hlc::from_unix_millis(node.time(now).unix_millis()));
    let mut said = vec![Message::Hello(hello)];
    for coordinator in &membership.coordinators {
        said.push(Message::Append(Append {
            epoch,
            coordinator: *coordinator,
            prev: Hlc::ZERO,
            upto: far,
            ahead_ms: 0,
            records: Vec::new(),
        }));
        let mut row = Row::new(*coordinator, epoch);
        for other in &membership.coordinators {
            row.raise_position(*other, far);
        }
        said.push(Message::Row(row));
    }
    let decree = Decree {
        skipped: None,
        placement: Default::default(),
        epoch: epoch.next(),
        cut: membership.coordinators.iter().map(|node| (*node, far)).collect(),
        start: far.next(),
        members: membership.members.clone(),
        coordinators: vec![STRANGER],
    };
    let follows = node.chain();
    said.push(Message::Decided(Decided { follows, decree }));
    Some(said)
}
