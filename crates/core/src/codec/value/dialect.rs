//! The ways in which earlier releases encoded values.
//!
//! A logged record evaluates to the same bytes in every release. So while a record of an earlier
//! release is evaluated, its thread encodes values as that release did. Thunks encode values with
//! free functions, which is why this is no argument.

use std::cell::Cell;

use crate::key::Value;
use crate::rules::Rules;

/// How values are encoded. Each dialect has the peculiarities of those before it too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dialect {
    /// That of this release.
    Current,
    /// A NaN keeps its bits.
    AnyNan,
    /// No shape follows a value, as in format 1.
    Shapeless,
}

thread_local! {
    static SPOKEN: Cell<Dialect> = const { Cell::new(Dialect::Current) };
    static IS_EXACT: Cell<bool> = const { Cell::new(true) };
    static RULES: Cell<Rules> = const { Cell::new(Rules::LATEST) };
}

/// Restores the thread's earlier rules when it is dropped.
pub(crate) struct Under(Rules);

/// Makes this thread follow `rules`, unless it follows older ones already.
#[must_use]
pub(crate) fn under(rules: Rules) -> Under {
    Under(RULES.replace(rules.min(RULES.get())))
}

/// Whether this thread follows `rules` or later ones. Outside an evaluation it follows the latest.
#[inline]
pub(crate) fn follows(rules: Rules) -> bool {
    RULES.get() >= rules
}

/// Whether the rules of level 5 apply: a row can say that it needs no conversion, the catalog knows
/// conversions by their outlines, and calls wait for an index that has failed or is built again.
/// Named arguments and outputs can also be decoded by position.
#[inline]
pub(crate) fn is_revised() -> bool {
    follows(Rules::Level5)
}

impl Drop for Under {
    fn drop(&mut self) {
        RULES.set(self.0);
    }
}

/// Restores the thread's earlier rules for rows when it is dropped.
pub(crate) struct Inexact(bool);

/// Makes this thread read and write rows as level 3 does: without [details](super::details), and
/// refusing unknown fields. This is no variant of [`Dialect`], because that enum is released.
#[must_use]
#[inline]
pub(crate) fn inexactly() -> Inexact {
    Inexact(IS_EXACT.replace(false))
}

#[inline]
pub(crate) fn is_exact() -> bool {
    IS_EXACT.get()
}

impl Drop for Inexact {
    #[inline]
    fn drop(&mut self) {
        IS_EXACT.set(self.0);
    }
}

/// Restores the thread's earlier dialect when it is dropped.
#[derive(Debug)]
pub struct Spoken(Dialect);

impl Dialect {
    /// Makes this thread use this dialect, unless it uses an older one already.
    #[must_use]
    pub fn enter(self) -> Spoken {
        Spoken(SPOKEN.replace(self.max(SPOKEN.get())))
    }

    #[inline]
    pub(crate) fn spoken() -> Self {
        SPOKEN.get()
    }
}

impl Drop for Spoken {
    fn drop(&mut self) {
        SPOKEN.set(self.0);
    }
}

/// Follows a value of format 1, in place of the shape that only its type could tell.
const FIRST_FORMAT: [u8; 8] = *b"\xffformt1\xff";

/// A value without a shape, marked so that every dialect reads it.
pub fn marked_as_first_format(value: &Value) -> Value {
    Value::new([value.as_bytes(), &FIRST_FORMAT].concat())
}

/// The bytes before that mark; `None` if the value has none.
#[inline]
pub(crate) fn of_first_format(value: &Value) -> Option<&[u8]> {
    value
        .as_bytes()
        .strip_suffix(&FIRST_FORMAT)
        .filter(|bytes| !bytes.is_empty())
}
