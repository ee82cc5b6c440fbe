//! How a frame of release 0.5.0 carries a message between two engines.
//!
//! That release has no variant of [`Message`] for it. So the message goes last in its frame, as the
//! answer to an inquiry of the root group at the end of time. The protocol makes no such inquiry,
//! and a node drops an answer to none.

use crate::engine::Frame;
use crate::engine::peer::Envelope;
use plimsoll_core::codec;
use plimsoll_core::id::{GroupId, NodeId, RequestId};
use plimsoll_core::key::Value;
use plimsoll_core::time::Hlc;
use plimsoll_protocol::host::{Notice, Shortage};
use plimsoll_protocol::message::{HostMessage, Message, ReadId};

/// A notice travels as the answer to this inquiry, which no front makes. So a node of level 3 drops
/// it.
const NOTICE: ReadId = ReadId {
    at: Hlc::ZERO,
    front: NodeId::new(0),
    run: 0,
    request: RequestId(0),
};

/// By the first byte of that answer.
const SHORTAGES: [Option<Shortage>; 3] = [None, Some(Shortage::Memory), Some(Shortage::Disk)];

impl From<Vec<Message>> for Frame {
    fn from(mut messages: Vec<Message>) -> Self {
        let envelope = messages.last().and_then(envelope_in);
        messages.pop_if(|_| envelope.is_some());
        let mut notices = Vec::new();
        messages.retain(|message| notice_in(message).map(|notice| notices.push(notice)).is_none());
        Self {
            messages,
            envelope,
            notices,
        }
    }
}

impl From<Frame> for Vec<Message> {
    fn from(
        Frame {
            mut messages,
            envelope,
            notices,
        }: Frame,
    ) -> Self {
        for (group, shortage) in notices {
            let code = SHORTAGES
                .iter()
                .position(|known| *known == shortage)
                .expect("all are listed");
            let (id, answer) = (NOTICE, Box::new(Value::new([code as u8])));
            messages.push(Message::Host(HostMessage::Inform { group, id, answer }));
        }
        if let Some(envelope) = envelope {
            messages.push(Message::Host(HostMessage::Inform {
                group: GroupId::ROOT,
                id: ReadId {
                    at: Hlc::MAX,
                    front: envelope.sender,
                    run: envelope.incarnation,
                    request: RequestId(0),
                },
                answer: Box::new(codec::plain_value(&envelope.message)),
            }));
        }
        messages
    }
}

fn envelope_in(message: &Message) -> Option<Box<Envelope>> {
    match message {
        Message::Host(HostMessage::Inform { group, id, answer }) if *group == GroupId::ROOT && id.at == Hlc::MAX => {
            Some(Box::new(Envelope {
                sender: id.front,
                incarnation: id.run,
                message: codec::decode_plain(answer.as_bytes()).ok()?,
            }))
        }
        _ => None,
    }
}

fn notice_in(message: &Message) -> Option<Notice> {
    let Message::Host(HostMessage::Inform {
        group,
        id: NOTICE,
        answer,
    }) = message
    else {
        return None;
    };
    let code = answer.as_bytes().first().map_or(0, |code| usize::from(*code));
    Some((*group, SHORTAGES.get(code).copied().flatten()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::peer::{PeerMessage, RepairMessage};

    fn inform(at: Hlc, bytes: &[u8]) -> Message {
        let (front, run, request) = (NodeId::new(2), 7, RequestId(0));
        Message::Host(HostMessage::Inform {
            group: GroupId::ROOT,
            id: ReadId {
                at,
                front,
                run,
                request,
            },
            answer: Box::new(Value::new(bytes)),
        })
    }

    #[test]
    fn a_message_for_the_engine_keeps_its_released_bytes() {
        // The fifth message, group 1, and its third variant with the bound 9.
        let sent = vec![
            Message::Host(HostMessage::Group(GroupId::FIRST)),
            inform(Hlc::MAX, &[4, 1, 2, 9]),
        ];
        let frame = Frame::from(sent.clone());
        assert_eq!(frame.messages, sent[..1]);
        let envelope = frame.envelope.as_deref().expect("it was taken out");
        assert_eq!((envelope.sender, envelope.incarnation), (NodeId::new(2), 7));
        let PeerMessage::Repair(GroupId::FIRST, RepairMessage::Flush(bound)) = envelope.message else {
            panic!("{envelope:?}");
        };
        assert_eq!(bound, Hlc::from_bits(9));
        assert_eq!(Vec::from(frame), sent);
    }

    #[test]
    fn notices_keep_their_released_bytes_and_may_stand_anywhere() {
        let notice = |code| {
            let (group, id, answer) = (GroupId::FIRST, NOTICE, Box::new(Value::new([code])));
            Message::Host(HostMessage::Inform { group, id, answer })
        };
        let other = Message::Host(HostMessage::Group(GroupId::FIRST));
        let frame = Frame::from(vec![notice(2), other.clone(), notice(1), notice(0)]);
        let shortages = [Some(Shortage::Disk), Some(Shortage::Memory), None];
        assert_eq!(frame.notices, shortages.map(|shortage| (GroupId::FIRST, shortage)));
        assert_eq!(Vec::from(frame), [other, notice(2), notice(1), notice(0)]);
    }

    #[test]
    fn real_answers_and_messages_of_later_releases_are_left_to_the_protocol() {
        for message in [inform(Hlc::from_bits(1), &[4, 1, 2, 9]), inform(Hlc::MAX, &[200])] {
            let frame = Frame::from(vec![message.clone()]);
            assert!(frame.envelope.is_none() && frame.messages == [message]);
        }
    }
}
