//! Why bytes were refused, and why a value was not encoded.

use super::Kind;

/// Why a value was not encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EncodeError {
    /// The encoding would be larger than its bound.
    #[error("the encoding has {bytes} bytes, more than the limit of {limit}: make it smaller or split it")]
    Oversized {
        /// Its size in bytes.
        bytes: usize,
        /// The bound in bytes.
        limit: usize,
    },
    /// The type or the value has no encoding in this format.
    #[error("the value cannot be encoded: {reason}")]
    Unsupported {
        /// What the encoder says.
        reason: String,
    },
    /// The value is nested too deep.
    #[error("the value is nested deeper than {limit}: keep the parts of a tree or a chain as rows of their own")]
    TooDeep {
        /// The bound on lists, structs and options within each other.
        limit: usize,
    },
    /// The type cannot read what it writes, so that no reader could read the value.
    #[error("the value could not be read back, so it is not written: {0}")]
    Unreadable(Box<DecodeError>),
}

/// Why bytes were refused. Nothing in them was used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The bytes end before the envelope does.
    #[error("{bytes} bytes, but the envelope has at least {needed}: the rest is missing")]
    TooShort {
        /// The number of bytes.
        bytes: usize,
        /// The number of bytes that are needed, as far as it is known.
        needed: usize,
    },
    /// The bytes are of another version of the format.
    #[error("format version {found}, but this build reads version {known}: run the same release on every node")]
    UnknownVersion {
        /// The version of the bytes.
        found: u8,
        /// The version that this build reads.
        known: u8,
    },
    /// The bytes are of another kind than expected.
    #[error("a {expected} (kind {}) was expected, but the bytes are of kind {found}", expected.byte())]
    WrongKind {
        /// The byte that names the kind.
        found: u8,
        /// What was expected.
        expected: Kind,
    },
    /// The bytes are more than the bound, or their header says so. Nothing was read or allocated.
    #[error("{bytes} bytes, more than the limit of {limit}")]
    Oversized {
        /// The size in bytes.
        bytes: usize,
        /// The bound in bytes.
        limit: usize,
    },
    /// The bytes are not those that were encoded.
    #[error(
        "the checksum is {stored:016x}, but the bytes have {computed:016x}: they were damaged on the way or on the disk"
    )]
    ChecksumMismatch {
        /// The checksum in the envelope.
        stored: u64,
        /// The checksum of the bytes.
        computed: u64,
    },
    /// The lists in the bytes claim more memory than an encoding of this size can need.
    #[error("lengths inside the {bytes} bytes claim more than {limit} bytes of memory")]
    ClaimsTooMuch {
        /// The size of the encoding in bytes.
        bytes: usize,
        /// The bound on claims in bytes, see [`claim_bytes_max`](super::claim_bytes_max).
        limit: usize,
    },
    /// The bytes are no encoding of the expected type.
    #[error("the bytes are not a {expected}: {reason}")]
    Malformed {
        /// The type that was expected.
        expected: &'static str,
        /// What the decoder says.
        reason: String,
    },
    /// The value is nested too deep.
    #[error("it is nested deeper than {limit}, which no value is that was written")]
    TooDeep {
        /// The bound on lists, structs and options within each other.
        limit: usize,
    },
    /// The bytes would fit the expected type, but were written as another type.
    #[error(
        "it was written as another type than {expected}: the type has changed since, or is not the one that wrote it"
    )]
    OtherType {
        /// The type that was expected.
        expected: &'static str,
    },
    /// A row was written as a type that cannot be read as that of its table.
    #[error(
        "{row} cannot be read: {error}; undo the change of the type, or convert from the earlier one with `evolved_from`"
    )]
    Row {
        /// The row, as `table[key]`.
        row: String,
        /// What is wrong with its value.
        error: Box<DecodeError>,
    },
    /// Further bytes follow the end.
    #[error("{bytes} bytes follow the end")]
    TrailingBytes {
        /// How many bytes follow.
        bytes: usize,
    },
}

impl DecodeError {
    /// Translates bincode's refusal of an encoding of `bytes` bytes, for a reader that expected a
    /// `T`.
    pub(super) fn of_bincode<T>(error: bincode::error::DecodeError, bytes: usize) -> Self {
        let reason = match error {
            bincode::error::DecodeError::LimitExceeded => {
                let limit = super::claim_bytes_max(bytes);
                return Self::ClaimsTooMuch { bytes, limit };
            }
            bincode::error::DecodeError::UnexpectedEnd { .. } => "it ends too early".to_owned(),
            bincode::error::DecodeError::OtherString(reason) => reason,
            other => format!("{other:?}"),
        };
        Self::Malformed {
            expected: crate::names::type_name::<T>(),
            reason,
        }
    }
}

impl EncodeError {
    /// Translates bincode's refusal. `bytes` returns how many bytes the whole encoding would have,
    /// and `limit` is their bound.
    pub(super) fn of_bincode(error: bincode::error::EncodeError, bytes: impl FnOnce() -> usize, limit: usize) -> Self {
        match error {
            bincode::error::EncodeError::UnexpectedEnd => Self::Oversized { bytes: bytes(), limit },
            bincode::error::EncodeError::OtherString(reason) => Self::Unsupported { reason },
            other => Self::Unsupported {
                reason: format!("{other:?}"),
            },
        }
    }
}
