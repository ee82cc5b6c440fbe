//! A transaction as it is stored and sent, and its outcome.
//!
//! The code of thunks is in [`thunk`](crate::thunk).

use std::borrow::Cow;
use std::fmt;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use smol_str::SmolStr;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::codec::is_same_name;
use crate::encoding::{Decode, Encode, decode_list, encode_bytes, encode_list, encode_small, text_of};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::id::TransactionId;
use crate::key::{Key, KeyRange, Value};
use crate::limits::ABORT_TEXT_BYTES_MAX;
use crate::record::{Header, Rules, Submitted, legacy};
use crate::time::{Hlc, Timestamp};

/// The target in the log of what happens to single transactions. Every event has the `id`, so a
/// transaction can be followed over all nodes.
pub const LOG_TARGET: &str = "plimsoll::transaction";

/// The name and version of a registered thunk.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ThunkId {
    /// The registered name. It is used like a `&str`, and made from one by `into()`.
    pub name: SmolStr,
    /// Tells apart thunks of one name that are registered side by side.
    pub version: u32,
}

#[doc(hidden)]
impl ThunkId {
    /// The same as `==`, without a call for the short names that nearly all thunks have.
    #[inline(always)]
    pub fn is(&self, other: &Self) -> bool {
        self.version == other.version && is_same_name(self.name.as_bytes(), other.name.as_bytes())
    }
}

/// A hash of a thunk's name from its length and its ends. Every call looks its thunk up several
/// times, among names that only the program adds, so speed matters more than collisions.
#[inline(always)]
pub fn hash_of_name(name: &[u8]) -> u64 {
    let ends = if let Some((first, last)) = name.first_chunk().zip(name.last_chunk()) {
        u64::from_le_bytes(*first) ^ u64::from_le_bytes(*last).rotate_left(29)
    } else if let Some((first, last)) = name.first_chunk().zip(name.last_chunk()) {
        u64::from(u32::from_le_bytes(*first)) << 32 | u64::from(u32::from_le_bytes(*last))
    } else {
        name.iter().fold(0, |ends, byte| ends << 8 | u64::from(*byte))
    };
    let product = u128::from(ends ^ name.len() as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    product as u64 ^ (product >> 64) as u64
}

impl Encode for ThunkId {
    #[inline]
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        encode_bytes(self.name.as_bytes(), encoder)?;
        encode_small(self.version, encoder)
    }
}

impl<Context> Decode<Context> for ThunkId {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        // A value has the encoding of a string, and a short one needs no allocation.
        let (name, version) = <(Value, u32)>::decode(decoder)?;
        let name = SmolStr::new(text_of(name.as_bytes()).map_err(|inner| DecodeError::Utf8 { inner })?);
        Ok(Self { name, version })
    }
}

bincode::impl_borrow_decode!(ThunkId);

impl fmt::Display for ThunkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} v{}", self.name, self.version)
    }
}

impl fmt::Debug for ThunkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Everything that a thunk may touch, known before it runs. Every list is sorted and has no
/// duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Footprint {
    /// The keys it may read.
    pub reads: Vec<Key>,
    /// The ranges it may scan. It may also read a key in one of them.
    pub ranges: Vec<KeyRange>,
    /// The keys it may write. It may also read them.
    pub writes: Vec<Key>,
}

impl Encode for Footprint {
    #[inline]
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        encode_list(&self.reads, encoder)?;
        encode_list(&self.ranges, encoder)?;
        encode_list(&self.writes, encoder)
    }
}

impl<Context> Decode<Context> for Footprint {
    #[inline]
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        Ok(Self {
            reads: decode_list(decoder)?,
            ranges: decode_list(decoder)?,
            writes: decode_list(decoder)?,
        })
    }
}

bincode::impl_borrow_decode!(Footprint);

/// A client's call under its id, with all that the node which accepted it has added.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Transaction {
    /// The client's name for it. One id has at most one effect.
    pub id: TransactionId,
    pub call: Submitted,
    /// What the call may touch, computed from its arguments and terms.
    pub footprint: Footprint,
    pub header: Header,
}

/// A value and the transaction that wrote it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Versioned {
    /// The place at which it was written.
    pub timestamp: Timestamp,
    /// The value.
    pub value: Value,
}

/// One transaction as stored in S-phase. Its coordinator is the coordinator of the stream that
/// holds it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Record {
    /// Its place in the coordinator's stream.
    pub hlc: Hlc,
    /// What to evaluate.
    pub transaction: Transaction,
}

impl Record {
    /// About how many bytes the record takes in memory and in a frame. The number serves for
    /// bounds, not for the sizes of buffers.
    #[inline]
    pub fn weight(&self) -> usize {
        const FIXED_BYTES: usize = 64;
        const PER_KEY_BYTES: usize = 8;
        let Transaction { call, footprint, .. } = &self.transaction;
        // Lengths of what is in memory cannot overflow, and the checks would double the cost.
        let add = |weight: usize, key: &Key| weight.wrapping_add(key.len()).wrapping_add(PER_KEY_BYTES);
        let mut weight = FIXED_BYTES.wrapping_add(legacy::weight(&self.transaction));
        weight = weight
            .wrapping_add(call.thunk.name.len())
            .wrapping_add(call.arguments.len());
        if let Some(caller) = &self.transaction.header.caller {
            weight = weight.wrapping_add(caller.bytes());
        }
        weight = footprint.reads.iter().fold(weight, add);
        weight = footprint.writes.iter().fold(weight, add);
        for range in &footprint.ranges {
            weight = range.end().into_iter().fold(add(weight, range.start()), add);
        }
        weight
    }
}

/// Why a transaction was refused at evaluation. The reason is the same on every replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode, thiserror::Error)]
#[non_exhaustive]
pub enum Abort {
    /// The thunk refused, for a reason of its own.
    #[error("{0}")]
    Refused(String),
    /// The thunk touched a key outside its footprint.
    #[error(
        "thunk {thunk} {access} the key {key}, which its footprint does not declare: add it to the footprint by {}",
        declaring(access)
    )]
    Undeclared {
        /// The thunk that did it.
        thunk: ThunkId,
        /// What it did: `reads`, `scans` or `writes`.
        access: String,
        /// The key, or the first key of the range.
        key: Key,
    },
    /// The thunk panicked.
    #[error("thunk {thunk} panicked: {message}; return Abort::Refused for what it means to refuse")]
    Panicked {
        /// The thunk that did it.
        thunk: ThunkId,
        /// The panic's message.
        message: String,
    },
    /// A stored value or the arguments could not be decoded by the thunk.
    #[error("{0}")]
    Malformed(String),
    /// The id is older than outcomes are kept, so it may have taken effect before.
    #[error(
        "the transaction id has expired: it was created {age_ms} ms before its timestamp, and outcomes are kept for \
         {window_ms} ms, so it may have taken effect before. If it was submitted before, check its effect with a \
         read; then use a new id"
    )]
    Expired {
        /// The age of the id at the transaction's timestamp, in milliseconds.
        age_ms: u64,
        /// How long outcomes are kept, in milliseconds.
        window_ms: u64,
    },
    /// The time in the id lies too far ahead of the timestamp. The transaction did nothing, and its
    /// outcome is not kept. If the client submits it again under the same id once the database's
    /// time is near, it takes effect.
    #[error(
        "the transaction id was created {ahead_ms} ms after its timestamp, and the limit is {limit_ms} ms; check \
         the client's clock"
    )]
    FromFuture {
        /// How far it lies ahead, in milliseconds.
        ahead_ms: u64,
        /// The bound, in milliseconds.
        limit_ms: u64,
    },
    /// A value or the output was larger than the bound.
    #[error("{what} has {bytes} bytes, more than the limit of {limit}: make it smaller, or split it")]
    TooLarge {
        /// What was too large.
        what: String,
        /// Its size in bytes.
        bytes: u64,
        /// The bound in bytes.
        limit: u64,
    },
    /// Thunks called each other too deep.
    #[error("thunk {thunk} was called within {limit} others: it may call itself without end")]
    TooDeep {
        /// The thunk that was not evaluated.
        thunk: ThunkId,
        /// How many thunks may be evaluated within each other.
        limit: u64,
    },
    /// Another transaction came first, to end the doubt about this one: see
    /// [`Resolve`](crate::thunk::Resolve).
    #[error("the transaction was cancelled by {by}, which resolved it before it was evaluated")]
    Cancelled {
        /// The id of that transaction.
        by: TransactionId,
    },
    /// What earlier stages of the transaction saw has changed since: see
    /// [`Guards`](crate::thunk::Guards).
    #[error("stale: written since the snapshot at {at}: {}; run the stages again", named(keys))]
    Stale {
        /// The snapshot that the stages saw.
        at: Hlc,
        /// What was written since: some of the keys, and the start of a range in which something
        /// was deleted. There is at least one.
        keys: Vec<Key>,
    },
    /// A staged transaction that has waited longer has reserved a key that this transaction writes:
    /// see [`Reserve`](crate::thunk::Reserve).
    #[error("the key {key} is reserved until {until} by {by}, which has waited longer: run the stages again after it")]
    Reserved {
        /// The key.
        key: Key,
        /// The staged transaction that holds it.
        by: TransactionId,
        /// When the reservation ends, in timestamp time, unless the holder ends before.
        until: Hlc,
    },
    /// The thunk was evaluated several times over the same snapshot and did not always do the same.
    /// Nodes try that with its first calls, and with a few later ones.
    #[error(
        "thunk {thunk} is not deterministic: evaluated twice over the same snapshot with the same arguments, \
         {what}; replicas would diverge. Use now() for the time, rng() and uuid() for randomness, BTreeMap and \
         BTreeSet instead of HashMap and HashSet, and no state that outlives an evaluation, such as a static"
    )]
    NotDeterministic {
        /// The thunk that was submitted. The cause may lie in a thunk that it calls.
        thunk: ThunkId,
        /// What differed.
        what: String,
    },
    /// The transaction touched more bytes than one transaction may touch: see
    /// [`EVALUATION_COST_MAX`](crate::limits::EVALUATION_COST_MAX).
    #[error(
        "the transaction touches more than {limit} bytes: read and write less, or split it; a dry run tells what it costs"
    )]
    TooCostly {
        /// The bound in bytes.
        limit: u64,
    },
    /// No replica could evaluate the transaction. The cluster skipped it because it crashed the
    /// nodes, an operator did so, or its thunk was removed from
    /// the program before it was evaluated.
    #[error("the transaction was skipped because no replica could evaluate it; it had no effect")]
    Skipped,
    /// The id belongs to another transaction, which came first. That one has another thunk or other
    /// arguments.
    #[error(
        "the transaction id was already used at {first} for another thunk or other arguments, so this transaction \
         had no effect. Create a new id for each transaction, and reuse it only to retry the same one"
    )]
    IdTaken {
        /// Where the other transaction took effect or was aborted.
        first: Timestamp,
    },
    /// The thunk refused, for a reason of its own that a program can decode: see
    /// [`Abort::because`].
    #[error("{text}")]
    Declined {
        /// The reason as text.
        text: String,
        /// The reason, encoded.
        reason: Value,
    },
    /// The thunk needed a key that a dry run had not found for it. This ends one attempt only, and
    /// only records of levels 2 and 3 end so.
    #[error("it needs the key {key}, which was not found beforehand: submit it again, under the same id")]
    KeyMissed {
        /// The key, or the first key of a range.
        key: Key,
    },
    /// The transaction touches several groups, and its footprint holds too much in one of them: see
    /// [`CONTRIBUTION_BYTES_MAX`](crate::limits::CONTRIBUTION_BYTES_MAX).
    #[error(
        "the keys and ranges that the transaction declares hold more than {limit} bytes in one of its groups: declare narrower ranges, or place \
         all that it touches in one group"
    )]
    TooWide {
        /// The bound in bytes.
        limit: u64,
    },
    /// The record had no effect and has left its id unused, so handles submit the call again. No
    /// caller is answered this, but a thunk gets it from a table or an index that is not ready.
    #[error("{}", voided(index.as_deref()))]
    #[non_exhaustive]
    Void {
        /// That table or index.
        index: Option<String>,
        /// The key that the record needed and had not claimed, in a database with groups.
        unclaimed: Option<Key>,
    },
    /// Like [`Void`](Abort::Void), because the thunk draws random numbers and its record has no
    /// seed.
    #[doc(hidden)]
    #[error("the record of thunk {thunk} has no seed for its random numbers")]
    Unseeded { thunk: ThunkId },
}

fn voided(awaited: Option<&str>) -> String {
    match awaited {
        Some(name) => format!("{name} cannot be used yet: its build, a migration or `delete_later` has not finished"),
        None => "the transaction was admitted by a build that is not active".to_owned(),
    }
}

/// The call in a footprint that allows an access.
fn declaring(access: &str) -> &'static str {
    match access {
        "writes" => "write(key)",
        "scans" => "scan(range), one that covers all that is scanned",
        _ => "read(key)",
    }
}

fn named(keys: &[Key]) -> String {
    let keys: Vec<_> = keys.iter().map(Key::to_string).collect();
    keys.join(", ")
}

impl Abort {
    /// The refusal of a thunk for a reason of its own type. The caller gets the reason back through
    /// [`reason`](Abort::reason) and `SubmitError::reason`.
    /// No part of the transaction takes effect.
    ///
    /// A reason may be of any type that a row may have. If it has more than
    /// [`ABORT_TEXT_BYTES_MAX`] bytes or no encoding, the caller gets only its text, which then
    /// says so.
    ///
    /// ```
    /// # use plimsoll_core as plimsoll;
    /// use plimsoll::transaction::Abort;
    /// use serde::{Deserialize, Serialize};
    ///
    /// #[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
    /// enum NoSeat {
    ///     #[error("{left} seats are left")]
    ///     TooFew { left: u32 },
    /// }
    ///
    /// let abort = Abort::because(&NoSeat::TooFew { left: 2 });
    /// assert_eq!(abort.to_string(), "2 seats are left");
    /// assert_eq!(abort.reason(), Some(NoSeat::TooFew { left: 2 }));
    /// ```
    pub fn because<E: Serialize + DeserializeOwned + fmt::Display>(reason: &E) -> Self {
        let text = reason.to_string();
        match codec::encode_value_within(reason, ABORT_TEXT_BYTES_MAX) {
            Ok(encoded) => {
                let labelled = codec::labelled::<E>(&encoded);
                let named = codec::is_exact().then(|| codec::call::by_name(reason)).flatten();
                let mut forms = named
                    .map(|named| codec::with_names(&labelled, &named))
                    .into_iter()
                    .chain([labelled]);
                let reason = forms
                    .find(|form| form.as_bytes().len() <= ABORT_TEXT_BYTES_MAX)
                    .unwrap_or(encoded);
                Self::Declined { text, reason }
            }
            Err(_) if !codec::follows(Rules::Level7) => Self::Refused(text),
            Err(_) => Self::because_by_name(text, reason),
        }
    }

    /// The same for a reason that has no encoding by position, such as one with a decimal.
    #[cold]
    fn because_by_name<E: Serialize + DeserializeOwned>(text: String, reason: &E) -> Self {
        let encoded = codec::call::by_name(reason).map(|named| {
            let plain = Value::new(codec::without_annex(named.as_bytes()));
            codec::with_names(&codec::labelled::<E>(&plain), &named)
        });
        match encoded {
            Some(reason) if reason.as_bytes().len() <= ABORT_TEXT_BYTES_MAX => Self::Declined { text, reason },
            _ => Self::Refused(format!(
                "the thunk's {} cannot be returned, because it exceeds {ABORT_TEXT_BYTES_MAX} bytes or has no \
                 encoding; it says: {text}",
                crate::names::type_name::<E>()
            )),
        }
    }

    /// The reason for which the thunk [refused](Abort::because). Returns `None` if the thunk gave
    /// another reason, or none of this type. Types are told apart by their names and by those of
    /// their variants or fields.
    pub fn reason<E: DeserializeOwned>(&self) -> Option<E> {
        let Self::Declined { reason, .. } = self else {
            return None;
        };
        if let Some((_, named)) = codec::split_names(reason).filter(|_| codec::follows(Rules::Level7)) {
            let named = Value::new(named);
            if !codec::is_named_as::<E>(reason, &named) {
                return None;
            }
            return codec::call::decode_output(&named).ok();
        }
        if codec::has_other_label::<E>(reason) {
            return None;
        }
        codec::decode_value(reason).ok()
    }

    /// The same abort with a reason that does not name its type; `None` if it is that already.
    pub(crate) fn without_label(&self) -> Option<Self> {
        let Self::Declined { text, reason } = self else {
            return None;
        };
        let (reason, text) = (Value::new(codec::unlabelled(reason)?), text.clone());
        Some(Self::Declined { text, reason })
    }
}

#[doc(hidden)]
impl Abort {
    /// The end of a record whose call has to wait for work on this table or index.
    pub fn awaiting(name: &str) -> Self {
        Self::Void {
            index: Some(name.to_owned()),
            unclaimed: None,
        }
    }

    /// Whether the record has left no trace, not even under its id.
    #[inline]
    pub fn is_void(&self) -> bool {
        matches!(self, Self::Void { .. } | Self::Unseeded { .. })
    }

    /// The end of a record that needed a key which it had not claimed.
    pub fn unclaimed(key: Key) -> Self {
        Self::Void {
            index: None,
            unclaimed: Some(key),
        }
    }

    /// Whether this ends only one attempt of a staged transaction, or of
    /// one [without declared keys](crate::thunk::Thunk::FINDS_KEYS). The next one has the
    /// [next](TransactionId::attempt) id.
    pub fn ends_attempt(&self) -> bool {
        matches!(
            self,
            Self::Stale { .. } | Self::Reserved { .. } | Self::KeyMissed { .. }
        )
    }

    /// The abort with its texts, keys and names cut to [`ABORT_TEXT_BYTES_MAX`]. This form is kept
    /// and sent.
    #[must_use]
    pub fn within_bounds(mut self) -> Self {
        match &mut self {
            // Half of a reason cannot be decoded.
            Self::Declined { text, reason } if reason.as_bytes().len() > ABORT_TEXT_BYTES_MAX => {
                return Self::Refused(std::mem::take(text)).within_bounds();
            }
            Self::Declined { text, .. }
            | Self::Refused(text)
            | Self::Malformed(text)
            | Self::TooLarge { what: text, .. } => cut_text(text),
            Self::Undeclared { thunk, access, key } => {
                cut_name(thunk);
                cut_text(access);
                cut_key(key);
            }
            Self::Panicked { thunk, message } => {
                cut_name(thunk);
                cut_text(message);
            }
            Self::NotDeterministic { thunk, what } => {
                cut_name(thunk);
                cut_text(what);
            }
            Self::TooDeep { thunk, .. } | Self::Unseeded { thunk } => cut_name(thunk),
            Self::Stale { keys, .. } => keys.iter_mut().for_each(cut_key),
            Self::Reserved { key, .. } | Self::KeyMissed { key } => cut_key(key),
            Self::Expired { .. }
            | Self::FromFuture { .. }
            | Self::Cancelled { .. }
            | Self::IdTaken { .. }
            | Self::TooCostly { .. }
            | Self::TooWide { .. }
            | Self::Void { .. }
            | Self::Skipped => {}
        }
        self
    }

    /// The abort without the wording that the compiler and libraries choose. So it is equal on
    /// replicas of different builds.
    ///
    /// The message of a panic and the words of a decoder may change with a compiler or a library
    /// while the thunk stays the same. A replica must not count as diverged because of them. The
    /// same holds for what exactly a thunk did that is [not
    /// deterministic](Abort::NotDeterministic).
    #[must_use]
    pub fn without_wording(&self) -> Cow<'_, Self> {
        match self {
            Self::Panicked { thunk, .. } => Cow::Owned(Self::Panicked {
                thunk: thunk.clone(),
                message: String::new(),
            }),
            Self::Malformed(_) => Cow::Owned(Self::Malformed(String::new())),
            Self::NotDeterministic { thunk, .. } => Cow::Owned(Self::NotDeterministic {
                thunk: thunk.clone(),
                what: String::new(),
            }),
            // The type of a reason may be renamed in a new build.
            _ => self.without_label().map_or(Cow::Borrowed(self), Cow::Owned),
        }
    }
}

/// Cuts between two characters.
fn cut_text(text: &mut String) {
    text.truncate(text.floor_char_boundary(ABORT_TEXT_BYTES_MAX));
}

fn cut_key(key: &mut Key) {
    if key.as_bytes().len() > ABORT_TEXT_BYTES_MAX {
        *key = Key::new(&key.as_bytes()[..ABORT_TEXT_BYTES_MAX]);
    }
}

fn cut_name(thunk: &mut ThunkId) {
    if thunk.name.len() > ABORT_TEXT_BYTES_MAX {
        thunk.name = thunk.name[..thunk.name.floor_char_boundary(ABORT_TEXT_BYTES_MAX)].into();
    }
}

/// The result of a transaction at evaluation. It is the same on every replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Decode)]
pub enum Outcome {
    /// It took effect and returned this encoded output.
    Committed(Value),
    /// It took no effect, for this reason.
    Aborted(Abort),
}

#[doc(hidden)]
impl Outcome {
    /// See [`Abort::is_void`].
    #[inline]
    pub fn is_void(&self) -> bool {
        matches!(self, Self::Aborted(abort) if abort.is_void())
    }
}

impl Encode for Outcome {
    #[inline]
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        match self {
            Self::Committed(output) => encode_small(0_u32, encoder).and_then(|()| output.encode(encoder)),
            Self::Aborted(abort) => (1_u32, abort).encode(encoder),
        }
    }
}

/// What was submitted under an id: a hash of the thunk, its version and its arguments. Transactions
/// with equal hashes count as the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Content(u32);

impl Content {
    /// The content of an id that was cancelled before any replica saw its transaction. It counts as
    /// equal to any other.
    pub const UNKNOWN: Self = Self(0);

    /// The content with these bits, as it was stored.
    pub const fn from_bits(bits: u32) -> Self {
        Self(bits)
    }

    /// The hash.
    pub const fn bits(self) -> u32 {
        self.0
    }

    /// The content of `thunk` with these arguments.
    pub fn of(thunk: &ThunkId, arguments: &Value) -> Self {
        Self::of_bytes(thunk.name.as_bytes(), thunk.version, arguments.as_bytes())
    }

    pub(crate) fn of_bytes(name: &[u8], version: u32, arguments: &[u8]) -> Self {
        let hash = xxh3_64_with_seed(arguments, xxh3_64_with_seed(name, version.into()));
        Self((hash >> 32) as u32)
    }

    /// Whether both may come from one transaction that was submitted twice.
    pub fn may_be(self, other: Self) -> bool {
        self == other || self == Self::UNKNOWN || other == Self::UNKNOWN
    }
}

/// How the first transaction of an id ended, which is how the id ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Ended {
    /// Where it took effect or was aborted.
    pub effective: Timestamp,
    /// The content of the transaction.
    pub content: Content,
    /// Its outcome.
    pub outcome: Outcome,
}

/// The end of one transaction: which one, where, and how.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Settlement {
    /// The record that was evaluated.
    pub record: Timestamp,
    /// The transaction's id.
    pub id: TransactionId,
    /// Where it took effect: `record`, or the place of an earlier submission of the same id.
    pub effective: Timestamp,
    /// Its outcome. If the same transaction was submitted under this id before, it is the first
    /// outcome.
    pub outcome: Outcome,
}

impl Settlement {
    /// Whether the outcome [ends only one attempt](Abort::ends_attempt) at its transaction.
    pub fn ends_attempt(&self) -> bool {
        matches!(&self.outcome, Outcome::Aborted(abort) if abort.ends_attempt())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_abort_is_cut_between_characters_and_a_short_one_stays() {
        let short = Abort::Refused("no".into());
        assert_eq!(short.clone().within_bounds(), short);
        let Abort::Refused(text) = Abort::Refused("x".to_owned() + &"ü".repeat(ABORT_TEXT_BYTES_MAX)).within_bounds()
        else {
            panic!("the kind stays")
        };
        assert_eq!(
            text.len(),
            ABORT_TEXT_BYTES_MAX - 1,
            "half a character would not be text"
        );
        let thunk = ThunkId {
            name: "n".repeat(2 * ABORT_TEXT_BYTES_MAX).into(),
            version: 1,
        };
        let key = Key::new(vec![0; 2 * ABORT_TEXT_BYTES_MAX]);
        let access = "reads".to_owned();
        let Abort::Undeclared { thunk, key, .. } = Abort::Undeclared { thunk, access, key }.within_bounds() else {
            panic!("the kind stays")
        };
        assert_eq!(
            (thunk.name.len(), key.as_bytes().len()),
            (ABORT_TEXT_BYTES_MAX, ABORT_TEXT_BYTES_MAX)
        );
    }

    #[test]
    fn what_was_not_deterministic_is_cut_and_what_differed_does_not_count() {
        let thunk = ThunkId {
            name: "n".into(),
            version: 1,
        };
        let abort = |what: String| Abort::NotDeterministic {
            thunk: thunk.clone(),
            what,
        };
        let long = abort("x".repeat(2 * ABORT_TEXT_BYTES_MAX));
        let cut = abort("x".repeat(ABORT_TEXT_BYTES_MAX));
        assert_eq!(long.within_bounds(), cut);
        assert_eq!(abort("a".into()).without_wording(), abort("b".into()).without_wording());
    }

    #[test]
    fn only_what_builds_may_word_differently_loses_its_wording() {
        let malformed = |text: &str| Abort::Malformed(text.into());
        assert_eq!(malformed("a").without_wording(), malformed("b").without_wording());
        let refused = |text: &str| Abort::Refused(text.into());
        assert_ne!(refused("a").without_wording(), refused("b").without_wording());
    }
}
