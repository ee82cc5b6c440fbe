//! A stop in a node's status, as clients of release 0.5.0 read it. They expect an awaited build in
//! place of the thunk.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};

use super::Stop;
use crate::message::DeclaredBuild;
use crate::message::legacy::{as_thunk, build_in};
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::TransactionId;
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::ThunkId;

impl Encode for Stop {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let awaited = self
            .awaited_build
            .map(|build| as_thunk(DeclaredBuild { build, switches: 0 }));
        let thunk = awaited.as_ref().unwrap_or(&self.thunk);
        (self.at, self.id, thunk, self.is_registered).encode(encoder)
    }
}

impl<Context> Decode<Context> for Stop {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (at, id, thunk, is_registered): (Timestamp, TransactionId, ThunkId, bool) = Decode::decode(decoder)?;
        Ok(Self {
            at,
            id,
            awaited_build: build_in(&thunk).map(|awaited| awaited.build),
            thunk,
            is_registered,
        })
    }
}

bincode::impl_borrow_decode!(Stop);
