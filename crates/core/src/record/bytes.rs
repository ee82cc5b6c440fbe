//! The bytes of a transaction in logs and frames.
//!
//! The id comes first. In the tagged encoding [`TAG`] follows, then a byte of flags that says which
//! parts are there, the call, and those parts. So a part that has its usual value takes no room, and
//! a later release adds one by taking a flag. Any other byte in place of the tag begins the
//! [legacy](super::legacy) encoding.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};

use super::header::{Encoding, Header};
use super::legacy::{self, Wire};
use super::placement::Placement;
use super::rules::Rules;
use super::submitted::{Form, Submitted};
use super::trust::Trust;
use crate::encoding::{Decode, Encode, decode_list, encode_list};
use crate::id::TransactionId;
use crate::key::Value;
use crate::transaction::{Content, Footprint, ThunkId, Transaction};

/// No length begins with this byte, and the legacy encoding has the length of a name here.
const TAG: u8 = 0xff;

const READS: u8 = 1;
const RANGES: u8 = 1 << 1;
const WRITES: u8 = 1 << 2;
const RULES: u8 = 1 << 3;
const BUILD: u8 = 1 << 4;
const CONTENT: u8 = 1 << 5;
const PLACEMENT: u8 = 1 << 6;
/// A second byte of flags follows these parts, with rarer parts after it.
const MORE: u8 = 1 << 7;

/// The flags of the second byte.
const TRUST: u8 = 1;

/// The first byte of a call.
const BARE: u8 = 0;
const DECLARED: u8 = 1;
const OPEN: u8 = 2;
const CONDITIONAL: u8 = 3;
const LEGACY: u8 = 4;

#[inline(always)]
fn flag_if(flag: u8, is_set: bool) -> u8 {
    if is_set { flag } else { 0 }
}

impl Encode for Transaction {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let Header {
            rules,
            build,
            content,
            trust,
            placement,
            encoding,
        } = &self.header;
        if *encoding == Encoding::Legacy {
            return Wire::of(self).encode(encoder);
        }
        let Footprint { reads, ranges, writes } = &self.footprint;
        let flags = flag_if(READS, !reads.is_empty())
            | flag_if(RANGES, !ranges.is_empty())
            | flag_if(WRITES, !writes.is_empty())
            | flag_if(RULES, *rules != Rules::Bare)
            | flag_if(BUILD, build.is_some())
            | flag_if(CONTENT, content.is_some())
            | flag_if(PLACEMENT, !placement.is_empty())
            | flag_if(MORE, !matches!(trust, Trust::All));
        self.id.encode(encoder)?;
        [TAG, flags].encode(encoder)?;
        self.call.encode(encoder)?;
        if flags & READS != 0 {
            encode_list(reads, encoder)?;
        }
        if flags & RANGES != 0 {
            encode_list(ranges, encoder)?;
        }
        if flags & WRITES != 0 {
            encode_list(writes, encoder)?;
        }
        if flags & RULES != 0 {
            rules.encode(encoder)?;
        }
        if let Some(build) = build {
            build.encode(encoder)?;
        }
        if let Some(content) = content {
            // A hash takes fewer bytes with a fixed width.
            content.bits().to_le_bytes().encode(encoder)?;
        }
        if flags & PLACEMENT != 0 {
            placement.encode(encoder)?;
        }
        if flags & MORE != 0 {
            TRUST.encode(encoder)?;
            trust.encode(encoder)?;
        }
        Ok(())
    }
}

impl<Context> Decode<Context> for Transaction {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let id = TransactionId::decode(decoder)?;
        let first = u8::decode(decoder)?;
        if first != TAG {
            return Ok(Wire::decode_rest(id, first, decoder)?.into_transaction());
        }
        let flags = u8::decode(decoder)?;
        let call = Submitted::decode(decoder)?;
        let mut footprint = Footprint::new();
        if flags & READS != 0 {
            footprint.reads = decode_list(decoder)?;
        }
        if flags & RANGES != 0 {
            footprint.ranges = decode_list(decoder)?;
        }
        if flags & WRITES != 0 {
            footprint.writes = decode_list(decoder)?;
        }
        let mut header = Header {
            encoding: Encoding::Tagged,
            ..Header::default()
        };
        if flags & RULES != 0 {
            header.rules = Decode::decode(decoder)?;
        }
        if flags & BUILD != 0 {
            header.build = Some(Decode::decode(decoder)?);
        }
        if flags & CONTENT != 0 {
            header.content = Some(Content::from_bits(u32::from_le_bytes(Decode::decode(decoder)?)));
        }
        if flags & PLACEMENT != 0 {
            header.placement = Placement::decode(decoder)?.into();
        }
        if flags & MORE != 0 {
            // A part that is not understood could change the outcome, so it cannot be skipped.
            if u8::decode(decoder)? != TRUST {
                return Err(DecodeError::Other("a record has a part of a later release"));
            }
            header.trust = Decode::decode(decoder)?;
        }
        Ok(Self {
            id,
            call,
            footprint,
            header,
        })
    }
}

bincode::impl_borrow_decode!(Transaction);

impl Encode for Submitted {
    #[inline]
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let (form, thunk, arguments) = match &self.form {
            Form::Bare => (BARE, &self.thunk, &self.arguments),
            Form::Declared => (DECLARED, &self.thunk, &self.arguments),
            Form::Open => (OPEN, &self.thunk, &self.arguments),
            Form::Conditional(_) => (CONDITIONAL, &self.thunk, &self.arguments),
            Form::Legacy(call) => (LEGACY, &call.thunk, &call.arguments),
        };
        form.encode(encoder)?;
        thunk.encode(encoder)?;
        arguments.encode(encoder)?;
        match self.conditions() {
            Some(terms) => terms.encode(encoder),
            None => Ok(()),
        }
    }
}

impl<Context> Decode<Context> for Submitted {
    #[inline]
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let form = u8::decode(decoder)?;
        let thunk = ThunkId::decode(decoder)?;
        let arguments = Value::decode(decoder)?;
        let form = match form {
            BARE => Form::Bare,
            DECLARED => Form::Declared,
            OPEN => Form::Open,
            CONDITIONAL => return Ok(Self::on_terms(thunk, arguments, Decode::decode(decoder)?)),
            LEGACY => return Ok(legacy::unwrap(thunk, arguments)),
            _ => return Err(DecodeError::Other("a call has a form of a later release")),
        };
        Ok(Self { thunk, arguments, form })
    }
}

bincode::impl_borrow_decode!(Submitted);
