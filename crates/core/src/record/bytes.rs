//! The bytes of a transaction in logs and frames.
//!
//! The id comes first. In the tagged encoding [`TAG`] follows, then a byte of flags that says which
//! parts are there, the call, and those parts. So a part that has its usual value takes no room,
//! and a later release adds one by taking a flag. Any other byte in place of the tag begins the
//! [legacy](super::legacy) encoding.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};

use super::header::{Encoding, Header};
use super::legacy::{self, Wire};
use super::placement::Placement;
use super::submitted::{Form, Submitted};
use super::trust::Trust;
use crate::encoding::{Decode, Encode, decode_list, encode_list};
use crate::id::TransactionId;
use crate::key::Value;
use crate::rules::Rules;
use crate::transaction::{Content, Footprint, ThunkId, Transaction};

/// No length begins with this byte, and the legacy encoding has the length of a name here.
const TAG: u8 = 0xff;

/// The rules of a record that names none.
const USUAL_RULES: Rules = Rules::Level7;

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
const SEED: u8 = 1 << 1;
const REPETITIONS: u8 = 1 << 2;
const CALLER: u8 = 1 << 3;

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
            seed,
            repetitions,
            caller,
            encoding,
        } = &self.header;
        if *encoding == Encoding::Legacy {
            return Wire::of(self).encode(encoder);
        }
        let Footprint { reads, ranges, writes } = &self.footprint;
        let more = flag_if(TRUST, !matches!(trust, Trust::All))
            | flag_if(SEED, seed.is_some())
            | flag_if(REPETITIONS, *repetitions > 0)
            | flag_if(CALLER, caller.is_some());
        let flags = flag_if(READS, !reads.is_empty())
            | flag_if(RANGES, !ranges.is_empty())
            | flag_if(WRITES, !writes.is_empty())
            | flag_if(RULES, *rules != USUAL_RULES)
            | flag_if(BUILD, build.is_some())
            | flag_if(CONTENT, content.is_some())
            | flag_if(PLACEMENT, !placement.is_empty())
            | flag_if(MORE, more != 0);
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
        if more == 0 {
            return Ok(());
        }
        more.encode(encoder)?;
        if more & TRUST != 0 {
            trust.encode(encoder)?;
        }
        if let Some(seed) = seed {
            seed.encode(encoder)?;
        }
        if more & REPETITIONS != 0 {
            repetitions.encode(encoder)?;
        }
        if let Some(caller) = caller {
            caller.encode(encoder)?;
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
            rules: USUAL_RULES,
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
            let more = u8::decode(decoder)?;
            // A part that is not understood could change the outcome, so it cannot be skipped.
            if more & !(TRUST | SEED | REPETITIONS | CALLER) != 0 {
                return Err(DecodeError::Other("a record has a part of a later release"));
            }
            if more & TRUST != 0 {
                header.trust = Decode::decode(decoder)?;
            }
            if more & SEED != 0 {
                header.seed = Some(Decode::decode(decoder)?);
            }
            if more & REPETITIONS != 0 {
                header.repetitions = Decode::decode(decoder)?;
            }
            if more & CALLER != 0 {
                header.caller = Some(Decode::decode(decoder)?);
            }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{decode_plain, encoded_len, plain_value};
    use crate::groups::{Claim, Mode, Region};
    use crate::id::GroupId;
    use crate::record::Keys;
    use crate::thunk::build::Build;
    use crate::thunk::{FootprintError, Guards, Put, Registry, Stages, Terms};
    use crate::transaction::Record;

    /// The call of a program, as its coordinator has stamped it.
    fn usual(encoding: Encoding) -> Transaction {
        let name = "pay".into();
        let call = Submitted::new(ThunkId { name, version: 7 }, "xy".into(), Keys::Declared);
        let mut transaction = Transaction::new(TransactionId::from_u128(1), call, Footprint::new().write("k"));
        transaction.header.build = Some(Build::of_hash(0x0102_0304_0506));
        transaction.header.content = Some(Content::from_bits(9));
        transaction.header.encoding = encoding;
        transaction
    }

    fn placed(encoding: Encoding) -> Transaction {
        let (mut transaction, group) = (usual(encoding), GroupId::new(2));
        transaction.header.trust = Trust::Nobody(group);
        let placement = &mut *transaction.header.placement;
        placement.home = Some(GroupId::FIRST);
        placement.runner = Some(group);
        placement.claims.push(Claim {
            group,
            mode: Mode::Both,
            region: Region::Partition(5),
        });
        transaction
    }

    fn on_probation() -> Transaction {
        let mut transaction = usual(Encoding::Tagged);
        transaction.header.seed = Some(Box::new(crate::record::Seed(*b"0123456789abcdef")));
        transaction.header.repetitions = 7;
        transaction
    }

    fn of_client() -> Transaction {
        let mut transaction = usual(Encoding::Tagged);
        transaction.header.caller = "ann".parse().ok();
        transaction
    }

    /// These bytes are logged, so they are part of the format.
    #[test]
    fn records_keep_their_bytes() {
        for (transaction, bytes) in [
            (
                usual(Encoding::Legacy),
                &b"\x01\x10plimsoll.wrapped\x01\x08\x1d\x07\x03payxy\
                   \x01\x0d\xff\xff\xff\x01\x02\x03\x04\x05\x06\0\0\0\x09\0\x01\x01k"[..],
            ),
            (
                usual(Encoding::Tagged),
                b"\x01\xff\x3c\x01\x03pay\x07\x02xy\x01\x01k\x04\x01\x02\x03\x04\x05\x06\x09\0\0\0",
            ),
            (
                on_probation(),
                b"\x01\xff\xbc\x01\x03pay\x07\x02xy\x01\x01k\x04\x01\x02\x03\x04\x05\x06\x09\0\0\0\
                  \x060123456789abcdef\x07",
            ),
            (
                of_client(),
                b"\x01\xff\xbc\x01\x03pay\x07\x02xy\x01\x01k\x04\x01\x02\x03\x04\x05\x06\x09\0\0\0\x08\x03ann",
            ),
            (
                placed(Encoding::Tagged),
                b"\x01\xff\xfc\x01\x03pay\x07\x02xy\x01\x01k\x04\x01\x02\x03\x04\x05\x06\x09\0\0\0\
                  \x01\x01\0\x01\x02\0\0\0\x01\x02\x02\0\x05\x01\x02\x02",
            ),
        ] {
            assert_eq!(plain_value(&transaction), Value::new(bytes));
            assert_eq!(decode_plain(bytes), Ok(transaction));
        }
    }

    #[test]
    fn a_record_is_smaller_than_in_the_legacy_encoding_and_than_its_weight() {
        for make in [usual, placed] {
            let [old, new] = [Encoding::Legacy, Encoding::Tagged].map(make);
            assert!(encoded_len(&new) < encoded_len(&old));
            let (hlc, transaction) = (crate::time::Hlc::MAX, old);
            let record = Record { hlc, transaction };
            assert!(encoded_len(&record) <= record.weight());
        }
    }

    #[test]
    fn a_part_of_a_later_release_is_an_error() {
        let mut bytes = plain_value(&placed(Encoding::Tagged)).as_bytes().to_vec();
        let second_flags = bytes.len() - 3;
        bytes[second_flags] |= 1 << 7;
        let error = decode_plain::<Transaction>(&bytes).unwrap_err();
        assert!(error.to_string().contains("later release"), "{error}");
    }

    #[test]
    fn a_client_can_send_nothing_that_the_legacy_encoding_would_take_for_a_header() {
        let registry = Registry::with_builtins();
        let put = crate::codec::encode_value(&Put { entries: Vec::new() }).unwrap();
        for key in [&b"\xff\xff@x\x02"[..], &[0xff; 13]] {
            let seen = plain_value(&(0_u64, vec![(key, false)], Vec::<u8>::new()));
            let guards: Guards = decode_plain(seen.as_bytes()).unwrap();
            let terms = Terms {
                stages: Some(Stages {
                    guards,
                    reason: None,
                    expiry: None,
                }),
                ..Terms::new(Keys::Declared)
            };
            let refused = registry.footprint_of(&Submitted::on_terms(ThunkId::of::<Put>(), put.clone(), terms));
            assert!(matches!(refused, Err(FootprintError::System { .. })), "{refused:?}");
        }
        let (wrapper, arguments) = legacy::wrap(&Submitted::new(ThunkId::of::<Put>(), put, Keys::Open));
        assert!(registry.footprint_of(&Submitted::bare(wrapper, arguments)).is_err());
    }
}
