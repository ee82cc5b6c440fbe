//! Converts a user's thunk into a transaction, and the outcome back into a typed output.
//!
//! Whatever can be found wrong with a transaction is refused before it is submitted, with a message
//! that says what to do.

pub mod consumer;
pub mod failover;
pub mod interest;
pub mod live;
pub mod live_results;
pub mod live_window;
pub mod paging;
pub mod quorum_read;
pub mod staged;
pub mod tables;
pub mod worker;

use std::any::TypeId;

use plimsoll_core::codec::{self, DecodeError, EncodeError};
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::{Key, Value};
use plimsoll_core::limits::{FOOTPRINT_KEYS_MAX, KEY_BYTES_MAX, RECORD_BYTES_MAX};
use plimsoll_core::thunk::{
    FootprintError, Keys, RESERVED_PREFIX, Registry, Resolution, Resolve, Submitted, Thunk, catch,
};
use plimsoll_core::transaction::{Abort, Footprint, Outcome, ThunkId, Transaction};

/// Why a transaction was not submitted. It had no effect. This node will refuse the same
/// transaction again, unless the reason is a missing thunk that is registered later.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotSubmitted {
    /// The thunk is not registered, or has no footprint for these arguments.
    #[error(transparent)]
    NoFootprint(#[from] FootprintError),
    /// The footprint names too many keys.
    #[error(
        "the footprint of thunk {thunk} has {count} keys and ranges, but the limit is {FOOTPRINT_KEYS_MAX}; split \
         the transaction"
    )]
    FootprintTooLarge {
        /// The thunk.
        thunk: ThunkId,
        /// How many keys and ranges it names.
        count: usize,
    },
    /// A key is too long.
    #[error(
        "a key of {bytes} bytes in the footprint of thunk {thunk}, more than {KEY_BYTES_MAX}: shorten it; it begins with {begins}"
    )]
    KeyTooLong {
        /// The thunk.
        thunk: ThunkId,
        /// The key's length in bytes.
        bytes: usize,
        /// Its first bytes.
        begins: Key,
    },
    /// The record is too large.
    #[error("the record of thunk {thunk} has {bytes} bytes, more than {RECORD_BYTES_MAX}: split the transaction")]
    RecordTooLarge {
        /// The thunk.
        thunk: ThunkId,
        /// Its encoded size in bytes.
        bytes: usize,
    },
}

/// Makes a transaction of a call without terms: finds the thunk, computes the footprint, and checks
/// the bounds.
///
/// # Errors
///
/// The transaction is not valid, and was not submitted. The error says what is wrong and what to
/// do.
pub fn admit(
    registry: &Registry,
    id: TransactionId,
    thunk: ThunkId,
    arguments: Value,
) -> Result<Transaction, NotSubmitted> {
    admit_submitted(registry, id, Submitted::bare(thunk, arguments))
}

/// The same for a call on any terms.
///
/// # Errors
///
/// The same as for [`admit`]. The terms count towards the size of the record.
pub fn admit_submitted(registry: &Registry, id: TransactionId, call: Submitted) -> Result<Transaction, NotSubmitted> {
    let submitted = || call.thunk.clone();
    let bytes = call.bytes();
    if bytes > RECORD_BYTES_MAX {
        let thunk = submitted();
        return Err(NotSubmitted::RecordTooLarge { thunk, bytes });
    }
    let footprint = registry.footprint_of(&call)?;
    let count = footprint.len();
    if count > FOOTPRINT_KEYS_MAX {
        let thunk = submitted();
        return Err(NotSubmitted::FootprintTooLarge { thunk, count });
    }
    if let Some(key) = footprint.keys().find(|key| key.as_bytes().len() > KEY_BYTES_MAX) {
        const SHOWN_BYTES: usize = 16;
        let (bytes, begins) = (key.as_bytes().len(), Key::new(&key.as_bytes()[..SHOWN_BYTES]));
        let thunk = submitted();
        return Err(NotSubmitted::KeyTooLong { thunk, bytes, begins });
    }
    let transaction = Transaction::new(id, call, footprint);
    // No part adds more than two keys and their lengths, so most records need not be measured.
    if bytes + (count + 1) * 3 * KEY_BYTES_MAX <= RECORD_BYTES_MAX {
        return Ok(transaction);
    }
    let bytes = codec::encoded_len(&transaction);
    if bytes > RECORD_BYTES_MAX {
        return Err(NotSubmitted::RecordTooLarge {
            thunk: transaction.call.thunk.clone(),
            bytes,
        });
    }
    Ok(transaction)
}

/// What a handle submits for a thunk without stages.
///
/// # Errors
///
/// The same as for [`admit`].
pub fn admit_call(
    registry: &Registry,
    id: TransactionId,
    thunk: &ThunkId,
    arguments: &Value,
) -> Result<Transaction, NotSubmitted> {
    let keys = if registry.finds_keys(thunk) {
        Keys::Open
    } else {
        Keys::Declared
    };
    admit_submitted(registry, id, first_attempt(registry, (thunk, arguments), keys))
}

/// Like [`admit_call`] without the footprint, for a node elsewhere, which computes and checks
/// that anyway. A call that [`is_plainly_open`] gets its footprint, so any node can take it.
/// Returns `None` unless it is an ordinary call of the program's.
pub fn call_unchecked(
    registry: &Registry,
    id: TransactionId,
    (thunk, arguments): (&ThunkId, &Value),
    is_plainly_open: bool,
) -> Option<Transaction> {
    let is_ordinary = !thunk.name.starts_with(RESERVED_PREFIX) && arguments.len() <= RECORD_BYTES_MAX / 2;
    let keys = match is_ordinary.then(|| registry.finds_keys_if_known(thunk))?? {
        true => Keys::Open,
        false => Keys::Declared,
    };
    let footprint = if is_plainly_open {
        Footprint::of_all_keys()
    } else {
        Footprint::new()
    };
    let call = Submitted::new(thunk.clone(), arguments.clone(), keys);
    Some(Transaction::new(id, call, footprint))
}

/// Whether the [arguments] of a thunk pass [`admit_call`] as an open transaction. They were read
/// back when they were encoded, so admission need not decode them again.
pub fn is_plainly_open<T: Thunk>(registry: &Registry, thunk: &T) -> bool {
    fn is_empty(footprint: &dyn Fn() -> Footprint) -> bool {
        catch(|| footprint().is_empty()) == Ok(true)
    }
    T::FINDS_KEYS && registry.has_type(&ThunkId::of::<T>(), TypeId::of::<T>()) && is_empty(&|| thunk.footprint())
}

/// The transaction for a dry run of a thunk, which is evaluated by the same rules as its
/// [call](admit_call).
///
/// # Errors
///
/// The same as for [`admit`].
pub fn admit_dry_run(
    registry: &Registry,
    id: TransactionId,
    thunk: &ThunkId,
    arguments: &Value,
) -> Result<Transaction, NotSubmitted> {
    admit_submitted(
        registry,
        id,
        first_attempt(registry, (thunk, arguments), Keys::Declared),
    )
}

#[inline]
fn first_attempt(registry: &Registry, (thunk, arguments): (&ThunkId, &Value), keys: Keys) -> Submitted {
    // Built-in thunks with declared keys neither scan nor give typed reasons, so they need the
    // latest rules only for the rows of tables.
    let is_plain = thunk.name.starts_with(RESERVED_PREFIX)
        && !registry.finds_keys(thunk)
        && !codec::holds_annex(arguments.as_bytes());
    if is_plain {
        return Submitted::bare(thunk.clone(), arguments.clone());
    }
    Submitted::new(thunk.clone(), arguments.clone(), keys)
}

/// The transaction that ends the doubt about `target`. Submit it at any node, like any other
/// transaction, under an id of its own. [`Resolve`] says what it does, and [`resolution`] reads its
/// result.
///
/// If the end of this transaction is itself in doubt, submit the same transaction again.
pub fn resolve(id: TransactionId, target: TransactionId) -> Transaction {
    let resolve = Resolve { target };
    let arguments = arguments(&resolve).expect("sixteen bytes have an encoding, and a small one");
    let call = Submitted::bare(ThunkId::of::<Resolve>(), arguments);
    Transaction::new(id, call, resolve.footprint())
}

/// The end of the transaction that [`resolve`] was about, from the outcome of the resolving
/// transaction. If the resolving transaction was itself aborted, the result holds the reason: it
/// changed nothing, and the doubt remains.
///
/// # Errors
///
/// The output is that of another thunk.
pub fn resolution(outcome: &Outcome) -> Result<Result<Resolution, Abort>, DecodeError> {
    output::<Resolve>(outcome)
}

/// The encoded arguments of a thunk, in the form that [`admit`] takes.
///
/// # Errors
///
/// Replicas could read the arguments neither by position nor like the row of a table, or they have
/// more than [`RECORD_BYTES_MAX`] bytes. A panic of the type's serde code is an error too.
pub fn arguments<T: Thunk>(thunk: &T) -> Result<Value, EncodeError> {
    encode_arguments(thunk, T::__READS_BACK, &ThunkId::of::<T>())
}

fn encode_arguments(
    arguments: &dyn codec::AnyRow,
    reads_back: Option<fn(&Value) -> bool>,
    thunk: &ThunkId,
) -> Result<Value, EncodeError> {
    let encode = || match reads_back {
        Some(reads_back) => codec::call::encode_checked_by(arguments, RECORD_BYTES_MAX, reads_back),
        None => codec::call::encode(arguments, RECORD_BYTES_MAX),
    };
    catch(encode).unwrap_or_else(|message| {
        let reason = format!("the serde code of thunk {thunk} panicked: {message}");
        Err(EncodeError::Unsupported { reason })
    })
}

/// The typed output of a transaction of thunk `T`. If the transaction aborted, the result holds the
/// reason.
///
/// # Errors
///
/// The output is that of another thunk.
pub fn output<T: Thunk>(outcome: &Outcome) -> Result<Result<T::Output, Abort>, DecodeError> {
    output_as(outcome)
}

/// The same for all thunks whose output is an `O`.
pub fn output_as<O: serde::de::DeserializeOwned>(outcome: &Outcome) -> Result<Result<O, Abort>, DecodeError> {
    match outcome {
        Outcome::Committed(output) => catch(|| codec::call::decode_output(output).map(Ok)).unwrap_or_else(|message| {
            Err(DecodeError::Malformed {
                expected: std::any::type_name::<O>(),
                reason: format!("its `Deserialize` panicked: {message}"),
            })
        }),
        Outcome::Aborted(abort) => Ok(Err(abort.clone())),
    }
}
