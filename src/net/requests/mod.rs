//! Requests and answers. Each connection has one long-lived stream for them. Both carry a number,
//! so answers may come in any order. Their content has no meaning here.
//!
//! ```text
//! bytes 0..4   the length of what follows the header, little endian
//! bytes 4..12  the request's number, little endian; the caller's choice
//! byte 12      what it is
//! bytes 13..   the request or the answer
//! ```
//!
//! Both ends work on all that has arrived together, and write together all that is ready. A stream
//! for each request would cost about ten times as much work. Tests: `tests/net`.

mod client;
mod outbox;
mod server;

pub use client::{ClientConnection, RequestError};
pub use outbox::AnswerBytes;
pub(crate) use outbox::Duty;
pub(super) use server::serve;

use bytes::{Buf, Bytes, BytesMut};
use quinn::{ReadError, RecvStream};

/// How many requests that come together share a task, at either end of a connection. Their answers
/// mostly come together too, and wake it once. Further ones may run on other processors.
pub(crate) const REQUESTS_IN_TASK: usize = 64;

/// The bytes of the header of each request and answer.
const HEADER_BYTES: usize = 13;

/// How many packets are read at once.
const READ_CHUNKS: usize = 32;

/// The largest buffer for reading that is kept while it is empty.
const IDLE_BYTES: usize = 128 << 10;

/// How many bytes of requests or answers are put together for one write, unless one alone has more.
const WRITE_BYTES: usize = 256 << 10;

/// What follows a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum Kind {
    Request = 0,
    Answer = 1,
    /// There is an answer, but it is larger than the limit.
    AnswerTooLarge = 2,
    /// The handler gave no answer.
    NoAnswer = 3,
}

impl Kind {
    fn of(byte: u8) -> Option<Self> {
        [Self::Request, Self::Answer, Self::AnswerTooLarge, Self::NoAnswer]
            .into_iter()
            .find(|kind| *kind as u8 == byte)
    }
}

/// A request or an answer.
#[derive(Debug, PartialEq, Eq)]
struct Parcel {
    number: u64,
    kind: Kind,
    bytes: Bytes,
}

/// Appends a request or an answer. Its bytes must be within a limit below 4 GiB.
fn write_parcel((number, kind): (u64, Kind), bytes: &[u8], out: &mut Vec<u8>) {
    let length = u32::try_from(bytes.len()).expect("the bounds of requests and answers lie below 4 GiB");
    // Others follow as a rule, so the first one makes room for them.
    let room = if out.is_empty() { 1_024 } else { 0 };
    out.reserve(room.max(HEADER_BYTES + bytes.len()));
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&number.to_le_bytes());
    out.push(kind as u8);
    out.extend_from_slice(bytes);
}

/// Waits for bytes, and appends what has arrived. Returns `false` at the end of the stream.
async fn read_more(stream: &mut RecvStream, buffer: &mut BytesMut) -> Result<bool, ReadError> {
    let mut chunks = [const { Bytes::new() }; READ_CHUNKS];
    let count = stream.read_chunks(&mut chunks).await?;
    let chunks = &chunks[..count.unwrap_or_default()];
    buffer.reserve(chunks.iter().map(Bytes::len).sum());
    chunks.iter().for_each(|chunk| buffer.extend_from_slice(chunk));
    Ok(count.is_some())
}

impl Parcel {
    /// Takes all complete requests or answers out of the buffer, up to one that is malformed.
    /// Returns also whether there is such a one.
    fn take_all(buffer: &mut BytesMut, bytes_max: usize) -> (Vec<Self>, Result<(), Malformed>) {
        let (mut parcels, is_large) = (Vec::new(), buffer.capacity() > IDLE_BYTES);
        loop {
            match Self::take(buffer, bytes_max) {
                Ok(Some(parcel)) => parcels.push(parcel),
                Ok(None) => break,
                Err(malformed) => return (parcels, Err(malformed)),
            }
        }
        if is_large && !parcels.is_empty() {
            // Its memory is free once the parcels are.
            *buffer = BytesMut::from(&buffer[..]);
        }
        (parcels, Ok(()))
    }

    /// Takes the first request or answer out of the buffer. Returns `None` if it has not arrived
    /// completely, and an error if it is too large or of an unknown kind.
    fn take(buffer: &mut BytesMut, bytes_max: usize) -> Result<Option<Self>, Malformed> {
        let Some(header) = buffer.first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let &[l0, l1, l2, l3, n0, n1, n2, n3, n4, n5, n6, n7, kind] = header;
        let length = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        let number = u64::from_le_bytes([n0, n1, n2, n3, n4, n5, n6, n7]);
        let kind = Kind::of(kind).ok_or(Malformed)?;
        if length > bytes_max {
            return Err(Malformed);
        }
        if buffer.len() - HEADER_BYTES < length {
            return Ok(None);
        }
        buffer.advance(HEADER_BYTES);
        let bytes = buffer.split_to(length).freeze();
        Ok(Some(Self { number, kind, bytes }))
    }
}

/// The bytes are no request and no answer.
#[derive(Debug, PartialEq, Eq)]
struct Malformed;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parcels_are_taken_off_one_by_one_as_they_become_whole() {
        let parcels = [
            (Kind::Request, 7, vec![1, 2, 3]),
            (Kind::Answer, u64::MAX, vec![]),
            (Kind::NoAnswer, 0, vec![9]),
        ];
        let parcels = parcels.map(|(kind, number, bytes)| Parcel {
            number,
            kind,
            bytes: bytes.into(),
        });
        let mut out = Vec::new();
        for parcel in &parcels {
            write_parcel((parcel.number, parcel.kind), &parcel.bytes, &mut out);
        }
        let mut buffer = BytesMut::new();
        let mut taken = Vec::new();
        for byte in out {
            buffer.extend_from_slice(&[byte]);
            taken.extend(Parcel::take(&mut buffer, 3).expect("in order"));
        }
        assert_eq!(taken, parcels);
        assert!(buffer.is_empty());
    }

    #[test]
    fn what_is_too_large_or_unknown_is_refused_by_its_header() {
        let parcel = |length: u32, kind: u8| {
            let mut bytes = length.to_le_bytes().to_vec();
            bytes.extend_from_slice(&[0; 8]);
            bytes.push(kind);
            BytesMut::from(&bytes[..])
        };
        assert_eq!(Parcel::take(&mut parcel(100, 0), 100), Ok(None));
        assert_eq!(Parcel::take(&mut parcel(101, 0), 100), Err(Malformed));
        assert_eq!(Parcel::take(&mut parcel(u32::MAX, 1), 100), Err(Malformed));
        assert_eq!(Parcel::take(&mut parcel(0, 4), 100), Err(Malformed));
    }
}
