//! Carries messages from node to node. Messages may be lost on the way: the protocol asks again.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::mpsc::Sender;
use tokio::sync::mpsc::error::TrySendError;

use super::inbox::Event;
use crate::net::Peers;
use plimsoll_core::id::NodeId;
use plimsoll_protocol::message::Message;

/// How messages reach the other nodes.
pub(crate) trait Transport: Send + 'static {
    /// Sends messages without waiting for anything.
    fn send(&mut self, to: NodeId, messages: Vec<Message>);
}

/// Channels to the replicas of the same process, in place of a network. Like a network, they lose
/// frames when a replica gets too many.
pub(crate) struct Channels {
    own: NodeId,
    inboxes: BTreeMap<NodeId, Sender<Event>>,
}

impl Channels {
    pub(crate) fn new(own: NodeId, inboxes: BTreeMap<NodeId, Sender<Event>>) -> Self {
        Self { own, inboxes }
    }
}

impl Transport for Channels {
    fn send(&mut self, to: NodeId, messages: Vec<Message>) {
        let Some(inbox) = self.inboxes.get(&to) else {
            return;
        };
        let frame = Event::Frame {
            from: self.own,
            messages,
            held: None,
        };
        match inbox.try_send(frame) {
            Ok(()) => {}
            Err(TrySendError::Full(_)) => tracing::debug!(from = %self.own, %to, "dropped a frame: the queue is full"),
            // The receiving replica has stopped.
            Err(TrySendError::Closed(_)) => {}
        }
    }
}

impl Transport for Arc<Peers> {
    fn send(&mut self, to: NodeId, messages: Vec<Message>) {
        Peers::send(self, to, messages);
    }
}
