//! Connections with nodes of earlier releases (M-2).
//!
//! Releases 0.3.0 to 0.5.0 share one protocol version, so a handshake cannot tell the release
//! before this one from those that would misread its records. A node therefore admits all of them
//! or none, as its data directory says. Clients may use either version.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use quinn::Connection;
use quinn::crypto::rustls::HandshakeData;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

use super::close::Close;
use plimsoll_core::id::NodeId;

/// The protocol version of 0.3.0 to 0.5.0.
pub(super) const EARLIER_PROTOCOL: &[u8] = b"plimsoll/3+details";

/// The protocol version that a connection has negotiated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Current,
    /// [`EARLIER_PROTOCOL`].
    Earlier,
}

impl Protocol {
    pub(super) fn of(connection: &Connection) -> Self {
        if has_earlier_protocol(connection) {
            Self::Earlier
        } else {
            Self::Current
        }
    }
}

/// A refused node calls again and again, so the log names it only this often.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Whether an endpoint talks to nodes of earlier releases. It does until it is told not to.
#[derive(Debug, Default)]
pub(super) struct EarlierNodes {
    are_refused: watch::Sender<bool>,
    warned_at: Mutex<BTreeMap<NodeId, Instant>>,
}

impl EarlierNodes {
    pub(super) fn are_admitted(&self) -> bool {
        !*self.are_refused.borrow()
    }

    /// Refuses them from now on, and closes their connections.
    pub(super) fn refuse(&self) {
        self.are_refused.send_replace(true);
    }

    /// Returns whether a new connection between two nodes may be used, and closes it otherwise.
    /// One with an earlier release is also closed as soon as those are refused.
    pub(super) fn admit(&self, connection: &Connection, runtime: &Handle) -> bool {
        if !has_earlier_protocol(connection) {
            return true;
        }
        if !self.are_admitted() {
            Close::EarlierRelease.apply(connection);
            return false;
        }
        let connection = connection.clone();
        let mut are_refused = self.are_refused.subscribe();
        runtime.spawn(async move {
            tokio::select! {
                _ = connection.closed() => {}
                Ok(_) = are_refused.wait_for(|are_refused| *are_refused) => Close::EarlierRelease.apply(&connection),
            }
        });
        true
    }

    /// Tells the operator that this node and `peer` cannot talk to each other.
    pub(super) fn warn_of(&self, peer: NodeId) {
        // Each change is one step, so the data is complete even if a thread has panicked.
        let mut warned_at = self.warned_at.lock().unwrap_or_else(PoisonError::into_inner);
        if warned_at.get(&peer).is_some_and(|at| at.elapsed() < WARN_EVERY) {
            return;
        }
        warned_at.insert(peer, Instant::now());
        tracing::warn!(
            %peer,
            "refusing a node whose release of Plimsoll cannot serve beside this one; stop every node of an earlier \
             release, and start it with this release"
        );
    }
}

fn has_earlier_protocol(connection: &Connection) -> bool {
    let handshake = connection.handshake_data();
    let handshake = handshake.and_then(|data| data.downcast::<HandshakeData>().ok());
    handshake.is_some_and(|handshake| handshake.protocol.as_deref() == Some(EARLIER_PROTOCOL))
}
