//! Any bytes as a frame's payload, under a good checksum: what a peer inside the cluster can offer.
//!
//! What passes obeys the bounds, and comes back when it is encoded again. So does what the engine
//! makes of it, which decodes its own messages and converts those of 0.5.0.

#![no_main]

mod first;

use bincode::enc::{Encoder, write::Writer};
use bincode::error::EncodeError;
use plimsoll_core::codec::{self, HEADER_BYTES, Kind};
use plimsoll::limits;
use plimsoll_core::id::{GroupId, NodeId, RequestId};
use plimsoll_core::key::Value;
use plimsoll_core::time::Hlc;
use plimsoll_engine::engine;
use plimsoll_protocol::frame::Frame;
use plimsoll_protocol::message::{HostMessage, Message, ReadId};

struct Raw<'a>(&'a [u8]);

impl bincode::Encode for Raw<'_> {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        encoder.writer().write(self.0)
    }
}

/// Encoded messages between engines: a request for results, its two answers, a request for a flush,
/// the notice of a stop, and the time of a switch.
const PEER_MESSAGES: [&[u8]; 6] = [
    &[0, 5, 1, 2, 7],
    &[1, 1, 2, 1, 2, 1, 10],
    &[2, 1, 2, 5, 6],
    &[4, 1, 2, 9],
    &[5, 1],
    &[9, 1, 9],
];

/// The golden frame, and frames with a message for the engine in today's form or that of 0.5.0.
fn payloads() -> Vec<Vec<u8>> {
    let boxed = |bytes: &[u8]| Box::new(Value::new(bytes));
    let id = |at, front, run| ReadId {
        at,
        front: NodeId::new(front),
        run,
        request: RequestId(0),
    };
    let mut messages = vec![
        // A shortage and an inquiry of 0.5.0.
        HostMessage::Inform {
            group: GroupId::FIRST,
            id: id(Hlc::ZERO, 0, 0),
            answer: boxed(&[1]),
        },
        HostMessage::LegacyInquire(GroupId::FIRST, id(Hlc::ZERO, 2, 7), boxed(&[9])),
    ];
    for bytes in PEER_MESSAGES {
        messages.push(HostMessage::Engine {
            incarnation: 7,
            message: boxed(bytes),
        });
        messages.push(HostMessage::Inform {
            group: GroupId::ROOT,
            id: id(Hlc::MAX, 2, 7),
            answer: boxed(bytes),
        });
    }

    let golden = first::golden_frame();
    let Frame { cluster, from, .. } = Frame::decode(&golden).expect("the golden frame is valid");
    let mut payloads = vec![golden[HEADER_BYTES..].to_vec()];
    for message in messages {
        let mut bytes = Vec::new();
        Frame::encode(cluster, from, &[Message::Host(message)], &mut bytes).expect("it is small");
        Frame::decode(&bytes).expect("a seed passes validation, or it would not reach the engine");
        payloads.push(bytes[HEADER_BYTES..].to_vec());
    }
    payloads
}

/// The messages as the engine reads them, and would send them on.
fn through_engine(messages: Vec<Message>) -> Vec<Message> {
    engine::Frame::from(messages).into()
}

libfuzzer_sys::fuzz_target!(init: first::put("decode_payload", payloads()), |payload: &[u8]| {
    let mut bytes = Vec::new();
    codec::encode(Kind::Frame, &Raw(payload), &mut bytes).expect("inputs are far below the limit");
    let Ok(frame) = Frame::decode(&bytes) else { return };
    for message in &frame.messages {
        match message {
            Message::Append(append) => {
                assert!(append.prev <= append.upto);
                assert!(append.records.is_sorted_by(|a, b| a.hlc < b.hlc));
                assert!(
                    append
                        .records
                        .iter()
                        .all(|record| append.prev < record.hlc && record.hlc <= append.upto)
                );
            }
            Message::Row(row) => {
                assert!(row.positions.len() <= limits::COORDINATORS_MAX);
                assert!(row.positions.is_sorted_by(|a, b| a.0 < b.0));
            }
            _ => {}
        }
    }
    let mut again = Vec::new();
    Frame::encode(frame.cluster, frame.from, &frame.messages, &mut again).expect("it was not larger before");
    assert_eq!(Frame::decode(&again).expect("just encoded"), frame);

    let converted = through_engine(frame.messages);
    assert_eq!(through_engine(converted.clone()), converted);
});
