//! The encoding of a transaction up to release 0.5.0. Stored logs have it, and a cluster that is
//! upgraded from that release writes it until its level has risen.
//!
//! It has only an id, a thunk, arguments and a footprint. The terms and the rules hide in the
//! arguments of a pretended thunk (`submitted/legacy/`), and the rest of the header among the keys
//! that the record reads (`marks.rs`). A decree of that release likewise has no room for a voiding
//! (`skip/legacy/`). Tests: `tests/compat/programs/records.rs`.

mod marks;

use bincode::de::Decoder;
use bincode::de::read::Reader;
use bincode::error::DecodeError;

use super::header::{Encoding, Header};
use super::submitted::{Form, legacy as wrapper};
use crate::codec::encoded_len;
use crate::encoding::{Decode, Encode, text_of};
use crate::id::TransactionId;
use crate::key::Value;
use crate::transaction::{Footprint, ThunkId, Transaction};

pub(crate) use marks::is_mark;
pub(crate) use wrapper::{Declaration, is_wrapper};
pub use wrapper::{Unconverted, WRAPPER_NAME, content_of_guarded, unwrap, wrap, wrapper};

/// A transaction as those releases have it.
#[derive(Clone, Debug, PartialEq, Eq, Encode)]
pub struct Wire {
    pub id: TransactionId,
    pub thunk: ThunkId,
    pub arguments: Value,
    pub footprint: Footprint,
}

impl Wire {
    pub fn of(transaction: &Transaction) -> Self {
        let (thunk, arguments) = wrapper::wrap_under(&transaction.call, transaction.header.rules);
        Self {
            id: transaction.id,
            thunk,
            arguments,
            footprint: marks::add(transaction.footprint.clone(), &transaction.header),
        }
    }

    pub fn into_transaction(mut self) -> Transaction {
        let (call, rules) = wrapper::unwrap_with_rules(self.thunk, self.arguments);
        let mut header = Header {
            rules,
            ..Header::default()
        };
        marks::take(&mut self.footprint, &mut header);
        if call.is_skipped() {
            header.build = None;
        }
        Transaction {
            id: self.id,
            call,
            footprint: self.footprint,
            header,
        }
    }

    /// Decodes what follows the id and the byte after it, which begins the length of the thunk's
    /// name.
    pub(super) fn decode_rest<D: Decoder>(id: TransactionId, first: u8, decoder: &mut D) -> Result<Self, DecodeError> {
        const LENGTH_OF_ONE_BYTE_MAX: u8 = 250;
        const _: () = assert!(crate::limits::THUNK_NAME_BYTES_MAX <= LENGTH_OF_ONE_BYTE_MAX as usize);
        if first > LENGTH_OF_ONE_BYTE_MAX {
            return Err(DecodeError::Other("the name of a thunk is too long"));
        }
        let name = &mut [0; LENGTH_OF_ONE_BYTE_MAX as usize][..first.into()];
        decoder.claim_bytes_read(name.len())?;
        decoder.reader().read(name)?;
        let thunk = ThunkId {
            name: text_of(name).map_err(|inner| DecodeError::Utf8 { inner })?.into(),
            version: Decode::decode(decoder)?,
        };
        Ok(Self {
            id,
            thunk,
            arguments: Decode::decode(decoder)?,
            footprint: Decode::decode(decoder)?,
        })
    }
}

/// The pretended thunk that a node of 0.5.0 must have declared in order to evaluate a record,
/// beside the record's own.
#[inline]
pub fn required_wrapper(transaction: &Transaction) -> Option<ThunkId> {
    if transaction.header.encoding != Encoding::Legacy {
        return None;
    }
    match transaction.call.form() {
        Form::Bare => None,
        Form::Declared | Form::Open | Form::Conditional(_) => Some(wrapper()),
        Form::Legacy(call) => Some(call.thunk.clone()),
    }
}

/// What the terms and the header add to the [weight](crate::transaction::Record::weight) of a
/// record. They count as in this encoding, which is the larger one, so that a frame within our
/// bounds is within those of a node of 0.5.0 too.
#[inline]
pub(crate) fn weight(transaction: &Transaction) -> usize {
    let terms = match transaction.call.form() {
        Form::Bare => 0,
        Form::Declared | Form::Open => wrapper::SHORT_BYTES,
        Form::Conditional(terms) => wrapper::GENERAL_BYTES + encoded_len(terms),
        Form::Legacy(call) => call.arguments.len(),
    };
    terms + marks::weight(&transaction.header)
}
