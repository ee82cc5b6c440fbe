//! Decides how a frame travels: in a datagram, or in the stream.
//!
//! In every frame, nodes repeat all that they said in the one before: how far they are, and what
//! they promise. So a lost frame is not worth waiting for, and later frames must not wait for it.
//! In a stream they would, for a round trip and more. If a lost frame had records, the next frame
//! continues after them. The receiver then sees the gap, and asks for them.
//!
//! Two kinds of frames go in the stream: those that do not fit into a packet, and those that are
//! sent once and awaited, such as a decree, a vote or a request.

use std::collections::BTreeMap;
use std::time::Duration;

use quinn::Connection;
use tokio::time::Instant;

use super::sections::{Sections, body_of, with_body};
use plimsoll_core::id::{Epoch, GroupId, NodeId};
use plimsoll_core::time::Hlc;
use plimsoll_protocol::message::Message;

/// Whether the protocol repeats all of this in the next frames, without being asked.
///
/// An append of another epoch than the rest of its group answers a node that has asked for it.
pub(super) fn is_said_again(messages: &[Message]) -> bool {
    let mut last = match messages {
        [Message::Hello(hello), ..] => Some((GroupId::ROOT, hello.epoch)),
        _ => None,
    };
    body_of(messages).all(|(group, message)| {
        let before = last.replace((group, message.epoch()));
        let is_of_epoch = before.is_none_or(|(other, epoch)| other != group || epoch == message.epoch());
        (matches!(message, Message::Append(_) | Message::Row(_)) || message.is_serial()) && is_of_epoch
    })
}

/// Returns the part of a frame that may arrive before the frames in front of it, and again with the
/// frame itself: which node the sender is, and how far it is.
pub(super) fn overtaking(messages: &[Message]) -> Vec<Message> {
    let mut rows = body_of(messages)
        .filter(|(_, message)| matches!(message, Message::Row(_)))
        .peekable();
    match rows.peek() {
        Some(_) => with_body(messages, rows),
        None => Vec::new(),
    }
}

/// The large frames in the stream that may not have arrived. A frame that overtook them in a
/// datagram would continue after records that are still on their way. The receiver would then ask
/// for these records, although nothing is lost.
///
/// Such records are not sent again either. The stream loses nothing, and another copy would only
/// delay the first one.
#[derive(Default)]
pub(super) struct Arriving {
    /// When their last byte leaves; `None` if no large frame was sent yet.
    leaves_at: Option<Instant>,
    round_trip: Duration,
    /// Which records are on their way, by group, epoch and coordinator: those after the first
    /// position, up to and including the second one.
    parts: BTreeMap<(GroupId, Epoch, NodeId), (Hlc, Hlc)>,
}

impl Arriving {
    /// Notes that `bytes` bytes were put into the stream.
    pub(super) fn on_written(&mut self, now: Instant, bytes: usize, connection: &Connection) {
        let path = connection.stats().path;
        self.add(now, bytes, path.rtt, path.cwnd);
    }

    /// In one round trip, as many bytes leave as the congestion window has.
    fn add(&mut self, now: Instant, bytes: usize, round_trip: Duration, window: u64) {
        let begins_at = self.leaves_at.map_or(now, |leaves_at| leaves_at.max(now));
        self.leaves_at = Some(begins_at + round_trip.mul_f64(bytes as f64 / window.max(1) as f64));
        self.round_trip = round_trip;
    }

    /// Whether there are any such frames.
    pub(super) fn is_any(&self, now: Instant) -> bool {
        self.leaves_at
            .is_some_and(|leaves_at| now < leaves_at + self.round_trip)
    }

    /// Forgets the records of frames that have arrived. If one was lost after it left the stream,
    /// it must be sent again.
    pub(super) fn forget_arrived(&mut self, now: Instant) {
        if !self.is_any(now) {
            self.parts.clear();
        }
    }

    /// Removes from messages for the stream the records that are already on their way in it.
    pub(super) fn without_repeated(&self, mut messages: Vec<Message>) -> Vec<Message> {
        let mut sections = Sections::default();
        messages.retain_mut(|message| {
            let group = sections.group_of(message);
            let Message::Append(append) = message else { return true };
            match self.parts.get(&(group, append.epoch, append.coordinator)) {
                Some((from, upto)) if (*from..*upto).contains(&append.prev) => {
                    append.records.retain(|record| record.hlc > *upto);
                    append.prev = *upto;
                    append.upto > *upto
                }
                _ => true,
            }
        });
        messages
    }

    /// Notes messages that go into the stream.
    pub(super) fn note(&mut self, messages: &[Message]) {
        for (group, message) in body_of(messages) {
            if let Message::Append(append) = message
                && let Some(last) = append.records.last()
            {
                let part = self.parts.entry((group, append.epoch, append.coordinator));
                let (from, upto) = part.or_insert((append.prev, append.prev));
                if append.prev != *upto {
                    *from = append.prev;
                }
                *upto = last.hlc;
            }
        }
    }
}

/// The records of the last datagram. Where packets are lost, they also go with the next datagram:
/// everything after a lost record waits for it, and asking for it takes a round trip.
#[derive(Default)]
pub(super) struct Echo(Vec<(GroupId, Message)>);

impl Echo {
    /// Keeps the records of this frame for the next one. Returns this frame together with the
    /// records of the frame before; `None` if there are none to repeat. [`is_said_again`] must hold
    /// for the frame.
    pub(super) fn join(&mut self, messages: &[Message], is_lossy: bool) -> Option<Vec<Message>> {
        let has_records = |message: &Message| matches!(message, Message::Append(append) if !append.records.is_empty());
        let records = body_of(messages).filter(|(_, message)| is_lossy && has_records(message));
        let mut before = std::mem::replace(
            &mut self.0,
            records.map(|(group, append)| (group, append.clone())).collect(),
        );
        before.retain(|(group, append)| {
            body_of(messages).any(|(other, message)| (other, message.epoch()) == (*group, append.epoch()))
        });
        if before.is_empty() {
            return None;
        }
        let mut body: Vec<_> = before
            .iter()
            .map(|(group, append)| (*group, append))
            .chain(body_of(messages))
            .collect();
        // The root group comes first, and within a group the records precede those that continue
        // them.
        body.sort_by_key(|(group, _)| *group);
        Some(with_body(messages, body))
    }
}

/// Whether a connection loses more than one packet in a thousand.
pub(super) fn is_lossy(connection: &Connection) -> bool {
    let path = connection.stats().path;
    path.lost_packets * 1_000 > path.sent_packets
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_core::record::Submitted;
    use std::sync::Arc;

    use plimsoll_core::id::TransactionId;
    use plimsoll_core::transaction::{Record, ThunkId, Transaction};
    use plimsoll_protocol::message::{Append, Fetch, HostMessage};

    const ONE: NodeId = NodeId::new(1);

    fn append(epoch: Epoch) -> Message {
        Message::Append(Append {
            epoch,
            coordinator: ONE,
            prev: Hlc::ZERO,
            upto: Hlc::ZERO,
            ahead_ms: 0,
            records: Vec::new(),
        })
    }

    fn with_record(place: u64) -> Message {
        let transaction = Transaction::new(
            TransactionId::from_u128(1),
            Submitted::bare(
                ThunkId {
                    name: "test".into(),
                    version: 1,
                },
                Default::default(),
            ),
            Default::default(),
        );
        let hlc = Hlc::from_bits(place);
        Message::Append(Append {
            epoch: Epoch::FIRST,
            coordinator: ONE,
            prev: Hlc::ZERO,
            upto: hlc,
            ahead_ms: 0,
            records: vec![Arc::new(Record { hlc, transaction })],
        })
    }

    #[test]
    fn what_is_said_once_goes_in_the_stream() {
        let (epoch, next) = (Epoch::FIRST, Epoch::FIRST.next());
        let fetch = Message::Fetch(Fetch {
            epoch,
            coordinator: ONE,
            after: Hlc::ZERO,
            bytes_max: 0,
        });
        assert!(is_said_again(&[append(epoch), append(epoch)]));
        assert!(!is_said_again(&[append(epoch), fetch]), "a request");
        assert!(!is_said_again(&[append(next), append(epoch)]), "an answer");
    }

    #[test]
    fn records_are_said_twice_where_packets_are_lost() {
        let mut echo = Echo::default();
        assert_eq!(echo.join(&[with_record(1)], true), None);
        assert_eq!(
            echo.join(&[with_record(2)], true),
            Some(vec![with_record(1), with_record(2)])
        );
        let promise = append(Epoch::FIRST);
        assert_eq!(
            echo.join(std::slice::from_ref(&promise), true),
            Some(vec![with_record(2), promise.clone()])
        );
        assert_eq!(
            echo.join(std::slice::from_ref(&promise), true),
            None,
            "twice, and no more"
        );
        assert_eq!(echo.join(&[with_record(3)], true), None);
        assert_eq!(
            echo.join(&[append(Epoch::FIRST.next())], true),
            None,
            "the epoch has ended"
        );
        assert_eq!(echo.join(&[with_record(4)], false), None);
        assert_eq!(echo.join(&[promise], false), None, "nothing is lost there");
    }

    #[test]
    fn records_that_are_on_their_way_in_the_stream_are_not_sent_again() {
        let part = |prev, places: &[u64], upto| {
            let records = places.iter().map(|place| match with_record(*place) {
                Message::Append(append) => Arc::clone(&append.records[0]),
                _ => unreachable!("it is an append"),
            });
            vec![Message::Append(Append {
                epoch: Epoch::FIRST,
                coordinator: ONE,
                prev: Hlc::from_bits(prev),
                upto: Hlc::from_bits(upto),
                ahead_ms: 0,
                records: records.collect(),
            })]
        };
        let mut arriving = Arriving::default();
        let first = part(2, &[4, 6], 7);
        assert_eq!(arriving.without_repeated(first.clone()), first);
        arriving.note(&first);
        assert_eq!(arriving.without_repeated(part(2, &[4, 6], 6)), []);
        let next = arriving.without_repeated(part(2, &[4, 6, 8], 9));
        assert_eq!(next, part(6, &[8], 9));
        arriving.note(&next);
        assert_eq!(arriving.without_repeated(part(4, &[6, 8], 12)), part(8, &[], 12));
        let earlier = part(1, &[2, 4, 6, 8], 12);
        assert_eq!(
            arriving.without_repeated(earlier.clone()),
            earlier,
            "it lacks more than that"
        );
        arriving.forget_arrived(Instant::now());
        assert_eq!(arriving.without_repeated(first.clone()), first);
    }

    #[test]
    fn groups_with_the_same_positions_keep_their_own_records() {
        let of = |group, message| [Message::Host(HostMessage::Group(GroupId::new(group))), message];
        let first = [of(1, with_record(1)), of(2, with_record(1))].concat();
        let mut arriving = Arriving::default();
        arriving.note(&first[..2]);
        assert_eq!(
            arriving.without_repeated(first.clone()),
            [&first[..1], &first[2..]].concat()
        );

        let (mut echo, promise) = (Echo::default(), append(Epoch::FIRST));
        let second = [
            &[promise.clone()][..],
            &of(1, append(Epoch::FIRST.next())),
            &of(2, with_record(2)),
        ]
        .concat();
        assert!(
            is_said_again(&first) && is_said_again(&second),
            "each group has its own epoch"
        );
        assert_eq!(echo.join(&first, true), None);
        let repeated = [&second[..3], &of(2, with_record(1)), &[with_record(2)]].concat();
        assert_eq!(echo.join(&second, true), Some(repeated));
    }

    #[test]
    fn large_frames_arrive_after_their_bytes_and_a_round_trip() {
        let ms = Duration::from_millis;
        let (mut arriving, now) = (Arriving::default(), Instant::now());
        assert!(!arriving.is_any(now));
        arriving.add(now, 20_000, ms(80), 10_000);
        assert!(arriving.is_any(now + ms(239)) && !arriving.is_any(now + ms(240)));
        arriving.add(now + ms(100), 10_000, ms(80), 10_000);
        assert!(
            arriving.is_any(now + ms(319)) && !arriving.is_any(now + ms(320)),
            "behind the first ones"
        );
    }
}
