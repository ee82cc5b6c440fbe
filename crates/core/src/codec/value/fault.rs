//! Why a value was not written or read, for code that does not know the type of the value.

use std::fmt;

use super::super::{DecodeError, EncodeError};
use crate::limits::{EMPTY_ELEMENTS_MAX, VALUE_NESTING_MAX};

/// Why a value was not written or read. The cause is boxed, because it travels through every call
/// of a serde implementation.
#[derive(Debug)]
pub struct Fault(Box<Cause>);

#[derive(Debug)]
enum Cause {
    TooDeep,
    TooLong { elements: u64 },
    Other(String),
}

impl Fault {
    #[cold]
    pub(super) fn new(reason: impl Into<String>) -> Self {
        Self(Box::new(Cause::Other(reason.into())))
    }

    #[cold]
    pub(super) fn too_deep() -> Self {
        Self(Box::new(Cause::TooDeep))
    }

    #[cold]
    pub(super) fn too_long(elements: u64) -> Self {
        Self(Box::new(Cause::TooLong { elements }))
    }

    /// The same fault, in the field of this name unless that is empty.
    #[cold]
    pub(super) fn in_field(self, name: &str) -> Self {
        match &*self.0 {
            Cause::Other(reason) if !name.is_empty() => Self::new(format!("field `{}`: {reason}", name.escape_debug())),
            _ => self,
        }
    }

    pub(super) fn into_encode_error(self) -> EncodeError {
        match *self.0 {
            Cause::TooDeep => EncodeError::TooDeep {
                limit: VALUE_NESTING_MAX,
            },
            cause => EncodeError::Unsupported {
                reason: cause.to_string(),
            },
        }
    }

    /// The error for a value of the type with this [name](std::any::type_name).
    pub(super) fn into_decode_error(self, type_name: &'static str) -> DecodeError {
        match *self.0 {
            Cause::TooDeep => DecodeError::TooDeep {
                limit: VALUE_NESTING_MAX,
            },
            cause => DecodeError::Malformed {
                expected: crate::names::public_name(type_name),
                reason: cause.to_string(),
            },
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooDeep => write!(f, "it is nested deeper than {VALUE_NESTING_MAX}"),
            Self::TooLong { elements } => write!(
                f,
                "a list of {elements} elements is longer than its bytes: at most {EMPTY_ELEMENTS_MAX} elements may take no bytes"
            ),
            Self::Other(reason) => f.write_str(reason),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for Fault {}

impl serde::ser::Error for Fault {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::new(message.to_string())
    }
}

/// How a type says that it got a field twice, and how it says that it lacks a variant.
pub(super) const DUPLICATE_FIELD: &str = "duplicate field";
pub(super) const UNKNOWN_VARIANT: &str = "unknown variant";

impl serde::de::Error for Fault {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::new(message.to_string())
    }
}
