//! The messages in a frame of release 0.5.0.
//!
//! That release has no variants of [`Message`] for a shortage or for a message between two engines.
//! It sends both as answers to inquiries that the protocol never makes, and a node drops an answer
//! to no inquiry. The message for the engine comes last in its frame.
//!
//! Its fetch names no capacity, and its `Gone` speaks only of memory. `engine/legacy/records.rs`
//! answers the latter, which needs the state of the node.
//!
//! It knows neither numbered frames nor suspicions. They travel as promises that it ignores.

use plimsoll_core::id::{GroupId, NodeId, RequestId};
use plimsoll_core::key::Value;
use plimsoll_core::limits::COORDINATORS_MAX;
use plimsoll_core::thunk::Level;
use plimsoll_core::time::Hlc;
use plimsoll_protocol::message::{Fetch, HostMessage, Message, ReadId, Shortage, legacy};

/// From this level on, every member reads today's messages.
const TYPED_MESSAGES: Level = Level::new(7);

/// A shortage travels as the answer to this inquiry.
const NOTICE: ReadId = ReadId {
    at: Hlc::ZERO,
    front: NodeId::new(0),
    run: 0,
    request: RequestId(0),
};

/// By the first byte of that answer.
const SHORTAGES: [Option<Shortage>; 3] = [None, Some(Shortage::Memory), Some(Shortage::Disk)];

/// The capacity that is assumed for a fetch that names none. The smallest memory budget allows it
/// for each of eight streams.
const FETCH_BYTES: u32 = 256 << 10;

/// How the messages of a frame are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Current,
    /// As release 0.5.0 does, which repeats the sender in some messages.
    Level6 {
        sender: NodeId,
    },
}

impl Format {
    /// The format that every member reads, as far as a sender at `level` knows.
    pub(crate) fn at(level: Level, sender: NodeId) -> Self {
        if level >= TYPED_MESSAGES {
            Self::Current
        } else {
            Self::Level6 { sender }
        }
    }

    /// Converts today's messages to this format.
    pub(crate) fn write(self, messages: &mut Vec<Message>) {
        if let Self::Level6 { sender } = self {
            for index in (0..messages.len()).rev() {
                match &mut messages[index] {
                    Message::Suspicion(suspicion) => {
                        let carriers = legacy::write_suspicion(suspicion);
                        messages.splice(index..=index, carriers);
                    }
                    message => write_level_6(message, sender),
                }
            }
        }
    }

    /// Converts messages of any format to today's.
    pub(crate) fn read(messages: &mut Vec<Message>) {
        let mut has_signs = false;
        for message in messages.iter_mut() {
            if let Message::Promised(promised) = message
                && let Some(sign) = legacy::read_sign(promised)
            {
                *message = sign;
                has_signs = true;
            } else {
                read_level_6(message);
            }
        }
        if has_signs {
            join_suspicions(messages);
        }
    }
}

/// Makes one report of the suspects that have travelled singly.
fn join_suspicions(messages: &mut Vec<Message>) {
    messages.dedup_by(|next, first| match (first, next) {
        (Message::Suspicion(first), Message::Suspicion(next)) if first.epoch == next.epoch => {
            first.suspects.append(&mut next.suspects);
            first.suspects.truncate(COORDINATORS_MAX);
            true
        }
        _ => false,
    });
}

pub(crate) fn unsized_fetch(fetch: &Fetch) -> legacy::Fetch {
    legacy::Fetch {
        epoch: fetch.epoch,
        coordinator: fetch.coordinator,
        after: fetch.after,
    }
}

pub(crate) fn sized_fetch(fetch: &legacy::Fetch, bytes_max: u32) -> Fetch {
    Fetch {
        epoch: fetch.epoch,
        coordinator: fetch.coordinator,
        after: fetch.after,
        bytes_max,
    }
}

fn write_level_6(message: &mut Message, sender: NodeId) {
    *message = match message {
        Message::Fetch(fetch) => Message::LegacyFetch(unsized_fetch(fetch)),
        Message::Serial(serial) => legacy::write_serial(*serial),
        Message::Declared(declared) => Message::LegacyDeclared((&*declared).into()),
        Message::Gone(gone) => Message::LegacyGone(legacy::Gone {
            epoch: gone.epoch,
            coordinator: gone.coordinator,
            through: gone.through,
        }),
        Message::Host(HostMessage::Inquire {
            group,
            run,
            request,
            question,
        }) => {
            let id = ReadId {
                at: Hlc::ZERO,
                front: sender,
                run: *run,
                request: *request,
            };
            Message::Host(HostMessage::LegacyInquire(*group, id, std::mem::take(question)))
        }
        Message::Logged(_) => unreachable!("below level 7 the log is served only on `WantRecords`"),
        Message::Host(HostMessage::Shortage(group, shortage)) => {
            let code = SHORTAGES.iter().position(|known| known == shortage);
            Message::Host(HostMessage::Inform {
                group: *group,
                id: NOTICE,
                answer: Box::new(Value::new([code.expect("all are listed") as u8])),
            })
        }
        Message::Host(HostMessage::Engine { incarnation, message }) => Message::Host(HostMessage::Inform {
            group: GroupId::ROOT,
            id: ReadId {
                at: Hlc::MAX,
                front: sender,
                run: *incarnation,
                request: RequestId(0),
            },
            answer: std::mem::take(message),
        }),
        _ => return,
    };
}

fn read_level_6(message: &mut Message) {
    *message = match message {
        Message::LegacyDeclared(declared) => Message::Declared((&*declared).into()),
        Message::LegacyFetch(fetch) => Message::Fetch(sized_fetch(fetch, FETCH_BYTES)),
        Message::Host(HostMessage::LegacyInquire(group, id, question)) => Message::Host(HostMessage::Inquire {
            group: *group,
            run: id.run,
            request: id.request,
            question: std::mem::take(question),
        }),
        Message::Host(HostMessage::Inform { group, id, answer }) if *id == NOTICE => {
            let code = answer.as_bytes().first().map_or(0, |code| usize::from(*code));
            Message::Host(HostMessage::Shortage(*group, SHORTAGES.get(code).copied().flatten()))
        }
        Message::Host(HostMessage::Inform { group, id, answer }) if *group == GroupId::ROOT && id.at == Hlc::MAX => {
            Message::Host(HostMessage::Engine {
                incarnation: id.run,
                message: std::mem::take(answer),
            })
        }
        _ => return,
    };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::peer::{Frame, PeerMessage, RepairMessage};
    use plimsoll_core::codec;
    use plimsoll_core::id::Epoch;
    use plimsoll_protocol::message::{Gone, Serial, Suspicion};

    fn written(mut frame: Frame, level: u32) -> Vec<Message> {
        frame.format = Format::at(Level::new(level), NodeId::new(2));
        frame.into()
    }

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
        assert_eq!(envelope.incarnation, 7);
        let PeerMessage::Repair(GroupId::FIRST, RepairMessage::Flush(bound)) = envelope.message else {
            panic!("{envelope:?}");
        };
        assert_eq!(bound, Hlc::from_bits(9));
        assert_eq!(written(frame, 6), sent);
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
        assert_eq!(written(frame, 6), [other, notice(2), notice(1), notice(0)]);
    }

    #[test]
    fn from_level_7_on_a_shortage_and_a_message_for_the_engine_have_variants() {
        let mut frame = Frame::from(vec![inform(Hlc::MAX, &[4, 1, 2, 9])]);
        frame.notices.push((GroupId::FIRST, Some(Shortage::Disk)));
        let sent = written(frame, 7);
        let bytes = codec::plain_value(&sent);
        assert_eq!(bytes.as_bytes(), [2, 18, 16, 1, 1, 1, 18, 17, 7, 4, 4, 1, 2, 9]);

        let frame = Frame::from(sent.clone());
        assert!(frame.messages.is_empty() && frame.envelope.is_some());
        assert_eq!(written(frame, 7), sent);
    }

    #[test]
    fn a_fetch_and_its_refusal_keep_their_released_bytes_below_level_7() {
        let (epoch, coordinator) = (Epoch::new(3), NodeId::new(4));
        let fetch = Message::Fetch(Fetch {
            epoch,
            coordinator,
            after: Hlc::from_bits(5),
            bytes_max: 6,
        });
        let gone = Message::Gone(Gone {
            epoch,
            coordinator,
            through: Hlc::from_bits(7),
        });
        let at = |level| written(Frame::from(vec![fetch.clone(), gone.clone()]), level);
        assert_eq!(codec::plain_value(&at(6)).as_bytes(), [2, 2, 3, 4, 5, 9, 3, 4, 7]);
        assert_eq!(codec::plain_value(&at(7)).as_bytes(), [2, 19, 3, 4, 5, 6, 21, 3, 4, 7]);
        let read = Frame::from(at(6)).messages;
        assert!(matches!(&read[0], Message::Fetch(fetch) if fetch.bytes_max == FETCH_BYTES));
    }

    #[test]
    fn an_inquiry_keeps_its_released_bytes_below_level_7() {
        let inquiry = vec![Message::Host(HostMessage::Inquire {
            group: GroupId::FIRST,
            run: 7,
            request: RequestId(5),
            question: Box::new(Value::new([9])),
        })];
        let sent = written(Frame::from(inquiry.clone()), 6);
        assert_eq!(codec::plain_value(&sent).as_bytes(), [1, 18, 8, 1, 0, 2, 7, 5, 1, 9]);
        assert_eq!(Frame::from(sent).messages, inquiry);
    }

    #[test]
    fn numbers_and_suspicions_travel_as_promises_below_level_7() {
        let epoch = Epoch::new(3);
        let suspicion = |suspects: &[u32]| {
            let suspects = suspects.iter().copied().map(NodeId::new).collect();
            Message::Suspicion(Suspicion { epoch, suspects })
        };
        let marker = Message::Host(HostMessage::Group(GroupId::FIRST));
        let serial = Message::Serial(Serial { epoch, number: 200 });
        let signs = vec![serial, suspicion(&[4, 1]), marker.clone(), suspicion(&[5])];
        let sent = written(Frame::from(signs.clone()), 6);
        let is_released = |message: &Message| matches!(message, Message::Promised(_)) || *message == marker;
        assert!(sent.iter().all(is_released), "{sent:?}");
        assert!(sent[0].is_serial() && !sent[1].is_serial());
        assert_eq!(Frame::from(sent).messages, signs);
    }

    #[test]
    fn real_answers_and_messages_of_later_releases_are_left_to_the_protocol() {
        for message in [inform(Hlc::from_bits(1), &[4, 1, 2, 9]), inform(Hlc::MAX, &[200])] {
            let frame = Frame::from(vec![message.clone()]);
            assert!(frame.envelope.is_none());
            assert_eq!(written(frame, 6), [message]);
        }
    }
}
