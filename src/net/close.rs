//! The reasons for closing a connection, as sent to the other end and as read by that end.

use quinn::{Connection, ConnectionError, VarInt};

use super::distrust::refused_by_the_other_end;
use super::refused::Cause;

/// Why this end closes a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Close {
    Done,
    Refused(Cause),
    Replaced,
    AnswersNotRead,
    GaveWay,
    Disbelieved,
    EarlierRelease,
}

/// The error code for a client that gets no place.
const TOO_MANY_CLIENTS: u32 = 1;

impl Close {
    /// Closes a connection. If it has already ended, this does nothing, so that the first reason
    /// stays.
    pub(super) fn apply(self, connection: &Connection) {
        if connection.close_reason().is_some() {
            return;
        }
        let (code, reason): (u32, &[u8]) = match self {
            Self::Done => (0, b"closed by its owner"),
            Self::Refused(Cause::TooManyConnections) => {
                (TOO_MANY_CLIENTS, b"too many clients; try another node, or retry later")
            }
            Self::Refused(Cause::WrongCluster | Cause::WrongSender) => (2, b"a frame names another sender or cluster"),
            Self::Refused(Cause::MalformedRequest) => (3, b"a request is malformed or too large"),
            Self::Refused(_) => (4, b"a frame is malformed or too large"),
            Self::Replaced => (5, b"replaced by a newer connection from the same node"),
            Self::AnswersNotRead => (6, b"the client is not reading its responses"),
            Self::GaveWay => (7, b"too many clients: this connection was evicted for another"),
            Self::Disbelieved => (
                8,
                b"the certificate is no longer trusted: it has expired or was revoked, or its authority was removed",
            ),
            Self::EarlierRelease => (
                9,
                b"it runs a later release of Plimsoll, which cannot serve beside this one; stop this node, and start \
                  it with the later release",
            ),
        };
        connection.close(VarInt::from_u32(code), reason);
    }
}

/// Why a connection has ended, for those that wait for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ended {
    /// The other end refuses this one's certificate, and has seen nothing else of it.
    Refused(String),
    /// The other end has no place for another client, and has seen nothing of this one.
    TooManyClients,
    /// The connection was established, and has ended.
    Lost(String),
}

impl From<&ConnectionError> for Ended {
    fn from(error: &ConnectionError) -> Self {
        if let Some(why) = refused_by_the_other_end(error) {
            return Self::Refused(why.to_owned());
        }
        match error {
            ConnectionError::ApplicationClosed(close) if close.error_code == VarInt::from_u32(TOO_MANY_CLIENTS) => {
                Self::TooManyClients
            }
            ConnectionError::ApplicationClosed(close) => {
                Self::Lost(String::from_utf8_lossy(&close.reason).into_owned())
            }
            ConnectionError::TimedOut => Self::Lost("the connection timed out".to_owned()),
            other => Self::Lost(other.to_string()),
        }
    }
}
