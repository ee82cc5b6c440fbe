//! The encoding of a row: each time as its difference from the time before it.
//!
//! Every frame has a row, and a row has a position for each coordinator. These lie within some
//! milliseconds, so a position takes three bytes in place of ten. No row depends on an earlier one,
//! because rows may be lost, and under load every position changes in every tick.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};

use super::{Digest, Row};
use crate::encoding::{Decode, Encode};
use crate::id::NodeId;
use crate::time::Hlc;

/// The milliseconds of the last time in a row.
#[derive(Default)]
struct Last(u64);

impl Last {
    #[inline]
    fn write<E: Encoder>(&mut self, time: Hlc, encoder: &mut E) -> Result<(), EncodeError> {
        let (millis, counter) = time.parts();
        let difference = millis.wrapping_sub(std::mem::replace(&mut self.0, millis));
        (difference.cast_signed(), counter).encode(encoder)
    }

    #[inline]
    fn read<D: Decoder>(&mut self, decoder: &mut D) -> Result<Hlc, DecodeError> {
        let (difference, counter): (i64, u64) = Decode::decode(decoder)?;
        self.0 = self.0.wrapping_add_signed(difference);
        Hlc::from_parts(self.0, counter).ok_or(DecodeError::Other("a time of a row is out of range"))
    }
}

impl Encode for Row {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let mut last = Last::default();
        (self.node, self.epoch, self.positions.len()).encode(encoder)?;
        for (coordinator, position) in &self.positions {
            coordinator.encode(encoder)?;
            last.write(*position, encoder)?;
        }
        for time in [self.evaluated, self.flushed, self.wanted, self.digest.boundary] {
            last.write(time, encoder)?;
        }
        self.digest.value.encode(encoder)
    }
}

impl<Context> Decode<Context> for Row {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let mut last = Last::default();
        let (node, epoch, count) = Decode::decode(decoder)?;
        // The limit of the decoder bounds what a forged count allocates.
        decoder.claim_container_read::<(NodeId, Hlc)>(count)?;
        let mut positions = Vec::with_capacity(count);
        for _ in 0..count {
            decoder.unclaim_bytes_read(size_of::<(NodeId, Hlc)>());
            positions.push((NodeId::decode(decoder)?, last.read(decoder)?));
        }
        Ok(Self {
            node,
            epoch,
            positions,
            evaluated: last.read(decoder)?,
            flushed: last.read(decoder)?,
            wanted: last.read(decoder)?,
            digest: Digest {
                boundary: last.read(decoder)?,
                value: u64::decode(decoder)?,
            },
        })
    }
}

bincode::impl_borrow_decode!(Row);
