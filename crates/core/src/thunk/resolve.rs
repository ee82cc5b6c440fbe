//! Ends the doubt about a transaction: a small transaction that cancels another one, unless the
//! other one has an outcome.
//!
//! `docs/internals/protocol.md#unknown-outcomes` describes `resolve`. This file has its arguments
//! and its output. The executor evaluates it, because the outcomes of ids lie beside the versions,
//! where no footprint reaches them. Tests: `tests/resolve.rs`.

use crate::encoding::{Decode, Encode};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Evaluation, Thunk};
use crate::codec;
use crate::id::TransactionId;
use crate::key::Value;
use crate::limits::OUTPUT_BYTES_MAX;
use crate::time::Timestamp;
use crate::transaction::{Abort, Footprint, Outcome, ThunkId};

/// Ends the doubt about a transaction id. Its output is a [`Resolution`].
///
/// It touches no keys, and has a transaction id of its own. If the target has an outcome at the
/// timestamp of this transaction, the output is that outcome. If it has none, it gets one:
/// [`Abort::Cancelled`], and every later record of the target gets the same. So the result stays
/// true for ever.
///
/// The transaction is itself refused in two cases. Either the target's id was made too far ahead of
/// this timestamp ([`Abort::FromFuture`]): then the target cannot have had an effect, and cannot
/// have one yet. Or the target is the transaction itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resolve {
    /// The id in doubt.
    pub target: TransactionId,
}

/// The end of a transaction that was in doubt.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum Resolution {
    /// It has taken effect.
    Committed {
        /// The timestamp at which it took effect.
        effective: Timestamp,
        /// Its encoded output. `None` if it is too large for the output of another transaction:
        /// submit the target's id again to get it.
        output: Option<Value>,
    },
    /// It was aborted, and had no effect.
    Aborted {
        /// The timestamp at which it was aborted.
        effective: Timestamp,
        /// Why it was aborted.
        abort: Abort,
    },
    /// It was cancelled, and never takes effect.
    Cancelled {
        /// The timestamp at which it was cancelled.
        effective: Timestamp,
        /// The id of the transaction that cancelled it: this one, or an earlier one.
        by: TransactionId,
    },
    /// Its id is so old that its outcome is no longer kept. It can no longer take effect, and it is
    /// no longer known whether it did.
    Expired,
}

impl Resolve {
    /// Whether `thunk` is this thunk.
    pub fn is(thunk: &ThunkId) -> bool {
        &*thunk.name == Self::NAME && thunk.version == Self::VERSION
    }
}

impl Thunk for Resolve {
    const NAME: &'static str = "plimsoll.resolve";
    const VERSION: u32 = 1;
    type Output = Resolution;

    fn footprint(&self) -> Footprint {
        Footprint::new()
    }

    /// Always refuses. The executor evaluates this thunk itself, so this code runs only if another
    /// thunk calls it, or if a registry evaluates it without an executor.
    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<Resolution, Abort> {
        Err(Abort::Refused(format!(
            "{} is a transaction by itself: submit it, other thunks cannot call it",
            Self::NAME
        )))
    }
}

impl Resolution {
    /// The resolution that reports this outcome and the timestamp at which it took effect.
    pub fn of(effective: Timestamp, outcome: &Outcome) -> Self {
        /// Bytes of a resolution without the output in it.
        const BESIDE_OUTPUT_BYTES: usize = 64;
        match outcome {
            Outcome::Committed(output) => {
                let fits = output.as_bytes().len() + BESIDE_OUTPUT_BYTES <= OUTPUT_BYTES_MAX;
                let output = fits.then(|| output.clone());
                Self::Committed { effective, output }
            }
            Outcome::Aborted(Abort::Cancelled { by }) => Self::Cancelled { effective, by: *by },
            Outcome::Aborted(abort) => {
                let abort = abort.clone();
                Self::Aborted { effective, abort }
            }
        }
    }
}

/// Serialised as the bytes of its own encoding, because its parts do not implement `Serialize`.
impl Serialize for Resolution {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut bytes = Vec::new();
        codec::encode_plain(self, &mut bytes);
        serializer.serialize_bytes(&bytes)
    }
}

impl<'de> Deserialize<'de> for Resolution {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = Value::deserialize(deserializer)?;
        codec::decode_plain(bytes.as_bytes()).map_err(D::Error::custom)
    }
}
