//! The messages between the engines of two processes. They travel in frames beside those of the
//! protocol, and may be lost, repeated and reordered like those.
//!
//! The order of variants and fields is their wire format, so add new variants at the end. A
//! release that does not know one ignores it.

use std::sync::Arc;

use crate::executor::JournalCursor;
use crate::legacy::frames::Format;
use plimsoll_core::codec;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::{Epoch, GroupId};
use plimsoll_core::thunk::build::Active;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_protocol::host::Notice;
use plimsoll_protocol::message::{Append, HostMessage, Message, legacy};
use plimsoll_store::versions::mending::{RowsFound, RowsWanted};

/// What one process sends to another at once. Transports convert it from and to a `Vec<Message>`.
#[derive(Debug)]
pub struct Frame {
    /// For the protocol, in order.
    pub(crate) messages: Vec<Message>,
    /// For the engine, which takes it after the protocol has validated the sender.
    pub(crate) envelope: Option<Box<Envelope>>,
    /// What the sender's replicas lack, likewise for the engine.
    pub(crate) notices: Vec<Notice>,
    /// How the frame is written. Every format is read alike.
    pub(crate) format: Format,
}

impl Frame {
    pub fn carries_results(&self) -> bool {
        self.envelope
            .as_ref()
            .is_some_and(|one| matches!(one.message, PeerMessage::Results { .. }))
    }
}

impl From<Vec<Message>> for Frame {
    fn from(mut messages: Vec<Message>) -> Self {
        Format::read(&mut messages);
        let mut envelope = None;
        let mut notices = Vec::new();
        messages.retain(|message| match message {
            Message::Host(HostMessage::Shortage(group, shortage)) => {
                notices.push((*group, *shortage));
                false
            }
            Message::Host(HostMessage::Engine { incarnation, message }) => {
                let Ok(message) = codec::decode_plain(message.as_bytes()) else {
                    // A later release has sent it. The protocol drops it, and counts that.
                    return true;
                };
                let incarnation = *incarnation;
                envelope = Some(Box::new(Envelope { incarnation, message }));
                false
            }
            _ => true,
        });
        Self {
            messages,
            envelope,
            notices,
            format: Format::Current,
        }
    }
}

impl From<Frame> for Vec<Message> {
    fn from(frame: Frame) -> Self {
        let mut messages = frame.messages;
        for (group, shortage) in frame.notices {
            messages.push(Message::Host(HostMessage::Shortage(group, shortage)));
        }
        if let Some(envelope) = frame.envelope {
            messages.push(Message::Host(HostMessage::Engine {
                incarnation: envelope.incarnation,
                message: Box::new(codec::plain_value(&envelope.message)),
            }));
        }
        frame.format.write(&mut messages);
        messages
    }
}

#[derive(Debug)]
pub(crate) struct Envelope {
    /// Counts the sender's restarts.
    pub(crate) incarnation: u64,
    pub(crate) message: PeerMessage,
}

#[derive(Debug, Encode, Decode)]
pub(crate) enum PeerMessage {
    /// A follower asks for the next bytes of the receiver's journal.
    WantResults(ResultsWanted),
    /// The bytes of the journal from `start` on, in answer to the request at `asked`.
    Results {
        asked: JournalCursor,
        start: JournalCursor,
        bytes: Vec<u8>,
    },
    /// The journal has nothing after this cursor.
    EndOfResults(JournalCursor, Exposure),
    /// The last switch that the sender knows of.
    Active(Arc<Active>),
    Repair(GroupId, RepairMessage),
    Deploy(DeployMessage),
    /// Asks since when the cluster has the level at which homes follow from ids.
    WantHomesSince,
    HomesSince(Hlc),
    /// Asks for the time of the last switch, which a node that holds no group never applies.
    WantLastSwitch,
    LastSwitch(SwitchTime),
}

/// When a switch of builds took effect.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct SwitchTime {
    /// Its number.
    pub(crate) switches: u32,
    pub(crate) at: Hlc,
}

/// What lets a majority go on during a deploy.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) enum DeployMessage {
    ResultBound(ResultBound),
    /// The sender is about to stop, so new calls should not trust it.
    Leaving,
    /// The answer: no record of the sender above this time trusts the receiver.
    TrustEnded(Hlc),
    Vacancy(Vacancy),
    /// This call has crashed the sender, which has never answered it.
    Poisoned(Timestamp),
    /// Whether the sender can evaluate. It repeats that it cannot, and says once that it can again.
    Fit(bool),
    /// The sender has the active build, and does not get past this record of a group.
    Stuck(GroupId, Timestamp),
}

impl From<DeployMessage> for PeerMessage {
    fn from(message: DeployMessage) -> Self {
        Self::Deploy(message)
    }
}

/// How far the sender has all results of a group, or has applied them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct ResultBound {
    pub(crate) group: GroupId,
    /// The sender's epoch of the root group. It consents to no voiding up to the bound there.
    pub(crate) epoch: Epoch,
    pub(crate) upto: Timestamp,
    /// The first record that the sender holds, for which it asks the receiver's bound.
    pub(crate) awaits: Option<Timestamp>,
}

/// In some group, the sender hears no member of the active build.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct Vacancy {
    /// How many switches it knows of.
    pub(crate) switches: u32,
    /// Whether that has lasted long enough for a takeover.
    pub(crate) has_lasted: bool,
    /// When its process started.
    pub(crate) started: Hlc,
}

#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct ResultsWanted {
    pub(crate) above: Hlc,
    /// A cursor holds for one incarnation of the peer, because file numbers may start over.
    pub(crate) from: JournalCursor,
    pub(crate) incarnation: u64,
}

/// Which records a process may have run, and so may have answered.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct Exposure {
    /// Any record up to here, although its journal has no result.
    pub(crate) doubtful_upto: Hlc,
    /// None above this.
    pub(crate) highest: Hlc,
}

/// What replicas of one group ask of each other when one is damaged or far behind.
#[derive(Debug, Encode, Decode)]
pub(crate) enum RepairMessage {
    WantRows(RowsRequestId, RowsWanted),
    Rows(RowsRequestId, RowsFound),
    /// Asks for a flush, because an idle replica has no snapshot above this bound otherwise.
    Flush(Hlc),
    /// Only for [`legacy::records`](super::legacy::records).
    LegacyWantRecords(legacy::Fetch, u32),
    LegacyRecords(legacy::Fetch, Option<Append>),
}

/// Tells an answer from those to earlier requests, also of earlier incarnations.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct RowsRequestId {
    pub(crate) incarnation: u64,
    pub(crate) number: u64,
}
