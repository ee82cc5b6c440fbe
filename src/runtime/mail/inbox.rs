//! Events that reach a replica of this process from outside, and their channel.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use plimsoll_protocol::hello::Acquaintance;
use plimsoll_protocol::node::witness::Testimony;
use tokio::sync::mpsc::{OwnedPermit, Receiver, Sender, channel};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::calls::{Caller, Calls, ReaderHere};
use super::panics::KeptPanics;
use super::pool::SharedPool;
use crate::runtime::descriptors::Serving;
use crate::runtime::time::ClusterClock;
use plimsoll_core::id::NodeId;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::ThunkId;
use plimsoll_engine::engine::{Call, Gate};
use plimsoll_protocol::message::Message;

/// How many frames may wait for a replica. Further frames are lost.
const INBOX_MAX: usize = 65_536;

/// An event from outside. Calls have a channel of their own.
pub(crate) enum Event {
    Frame {
        from: NodeId,
        messages: Vec<Message>,
        /// Its share of the memory for frames that wait, if it came over the network.
        held: Option<OwnedSemaphorePermit>,
    },
    /// A node has answered.
    Reachable(NodeId),
    /// The process of a node has ended: the node's machine says so.
    Gone(NodeId),
    Resign(Caller),
    /// The process has other thunks than before.
    Load,
    RowsChecked(plimsoll_engine::engine::RowCheck),
    /// The hashes of another node's thunks.
    PeerCode(NodeId, BTreeMap<ThunkId, u64>),
    /// A joining node asks which storages the replica has met.
    Acquaintances(oneshot::Sender<Vec<Acquaintance>>),
    /// The journal has the results of the other members, so evaluation may begin.
    Release,
    /// Flush what is evaluated, and stop.
    Close,
    Stop,
}

/// How a running replica is reached. The replica runs while any clone of this exists, or until it
/// is told to stop.
#[derive(Clone)]
pub(crate) struct ReplicaHandle {
    pub(crate) node: NodeId,
    pub(crate) inbox: Sender<Event>,
    /// A place in the inbox for [`Event::Stop`], which must arrive even if the inbox is full. The
    /// replicas of a process hold senders of each other's inboxes, so they would run for ever.
    stop: Arc<Mutex<Option<OwnedPermit<Event>>>>,
    /// Calls have a small channel of their own. So frames do not wait behind calls, and a caller
    /// that calls too much is refused at once.
    pub(crate) calls: Calls,
    /// A reader for leases only, which a replica has even if it lacks some groups.
    pub(crate) lessor: ReaderHere,
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) pool: Arc<SharedPool>,
    pub(crate) panics: Arc<KeptPanics>,
    pub(crate) serving: Serving,
}

impl ReplicaHandle {
    /// What the replica testifies to now, for strict reads.
    pub(crate) fn testimony(&self) -> Option<Testimony> {
        Some(
            self.calls
                .reader()
                .get()?
                .testimony()?
                .at(Hlc::from_unix_millis(self.clock.unix_millis()?)),
        )
    }

    /// The storages that the replica has met or was told of; `None` if it has stopped.
    pub(crate) async fn acquaintances(&self) -> Option<Vec<Acquaintance>> {
        let (asker, answer) = oneshot::channel();
        self.inbox.send(Event::Acquaintances(asker)).await.ok()?;
        answer.await.ok()
    }

    /// Tells the replica to stop, and does not wait for it.
    pub(crate) fn stop(&self) {
        self.serving.end();
        if let Some(place) = self.stop.lock().unwrap_or_else(PoisonError::into_inner).take() {
            place.send(Event::Stop);
        }
    }
}

/// Where a replica receives what comes from outside.
pub(crate) struct Inbox {
    pub(crate) events: Receiver<Event>,
    pub(crate) calls: Receiver<(Caller, Call)>,
    /// For the engine, which notes there how much waits.
    pub(crate) gate: Arc<Gate>,
    /// Where the replica puts the reader that reads it without a call.
    pub(crate) reader: ReaderHere,
    pub(crate) lessor: ReaderHere,
    /// Where the replica says what time it is.
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) pool: Arc<SharedPool>,
    pub(crate) panics: Arc<KeptPanics>,
    pub(crate) serving: Serving,
}

/// Makes the handle of a replica, and the inbox at its other end. At most `submissions_max`
/// transactions may wait there.
pub(crate) fn inbox(node: NodeId, submissions_max: usize) -> (ReplicaHandle, Inbox) {
    let (inbox, events) = channel(INBOX_MAX + 1);
    let gate = Gate::new(submissions_max);
    let (calls_in, calls) = Calls::new(node, Arc::clone(&gate));
    let reader = Arc::clone(calls_in.reader());
    let handle = ReplicaHandle {
        node,
        stop: Arc::new(Mutex::new(inbox.clone().try_reserve_owned().ok())),
        inbox,
        calls: calls_in,
        lessor: Arc::default(),
        clock: Arc::default(),
        pool: SharedPool::new(),
        panics: Arc::default(),
        serving: Serving::default(),
    };
    let inbox = Inbox {
        events,
        calls,
        gate,
        reader,
        lessor: Arc::clone(&handle.lessor),
        clock: Arc::clone(&handle.clock),
        pool: Arc::clone(&handle.pool),
        panics: Arc::clone(&handle.panics),
        serving: handle.serving.clone(),
    };
    (handle, inbox)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_whose_inbox_is_full_is_stopped_nevertheless() {
        let (replica, mut inbox) = inbox(NodeId::new(1), 1);
        while replica.inbox.try_send(Event::Load).is_ok() {}
        replica.stop();
        let events = std::iter::from_fn(|| inbox.events.blocking_recv());
        let before = events.take_while(|event| !matches!(event, Event::Stop)).count();
        assert_eq!(before, INBOX_MAX);
    }
}
