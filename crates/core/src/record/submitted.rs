//! A thunk with its arguments as a client has sent them, parsed: what lies inside the wrapper.

use std::borrow::Cow;

use super::rules::Rules;
use super::skipped::Skipped;
use super::wrapped::plain::Plain;
use super::wrapped::{Keys, Retry, Wrapped};
use crate::codec::{self, DecodeError};
use crate::id::TransactionId;
use crate::key::Value;
use crate::thunk::build::is_switch;
use crate::thunk::job::{Run, wraps_program};
use crate::thunk::{Guarded, RESERVED_PREFIX};
use crate::transaction::{Content, ThunkId, ThunkName};

/// What the outer thunk of a record is. That takes no look at the arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The submitted thunk itself.
    Bare,
    Wrapped,
    Guarded,
    Switch,
    Skipped,
}

impl Kind {
    #[inline]
    pub fn of(thunk: &ThunkId) -> Self {
        match thunk {
            _ if Wrapped::is(thunk) => Self::Wrapped,
            _ if !thunk.name.starts_with(RESERVED_PREFIX) => Self::Bare,
            _ if Guarded::is(thunk) => Self::Guarded,
            _ if is_switch(thunk) => Self::Switch,
            _ if Skipped::is(thunk) => Self::Skipped,
            _ => Self::Bare,
        }
    }

    pub(crate) fn is_wrapper(self) -> bool {
        matches!(self, Self::Wrapped | Self::Guarded)
    }
}

/// A call, parsed. Nearly all wrappers are short, and those are not copied.
pub struct Submitted<'a> {
    /// The thunk that the caller submitted; the wrapper, if that is malformed.
    pub thunk: ThunkId,
    pub kind: Kind,
    outer: &'a ThunkId,
    encoded: &'a Value,
    inside: Inside<'a>,
}

enum Inside<'a> {
    /// There is no wrapper.
    Nothing,
    Short(Plain<'a>),
    Long(Box<Wrapped>),
    Guarded(Box<Guarded>),
    Malformed(Box<DecodeError>),
}

impl<'a> Submitted<'a> {
    #[inline]
    pub fn parse(outer: &'a ThunkId, encoded: &'a Value) -> Self {
        if Wrapped::is(outer)
            && let Some(plain) = Plain::parse(encoded)
            && let Some(thunk) = plain.thunk()
        {
            let (kind, inside) = (Kind::Wrapped, Inside::Short(plain));
            return Self {
                thunk,
                kind,
                outer,
                encoded,
                inside,
            };
        }
        Self::parse_other(outer, encoded)
    }

    /// The thunk inside a short wrapper, for those who only look it up; `None` for any other call.
    #[inline]
    pub fn short_thunk(outer: &ThunkId, encoded: &'a Value) -> Option<ThunkName<'a>> {
        Some(Plain::parse(encoded).filter(|_| Wrapped::is(outer))?.borrowed_thunk())
    }

    /// Parses a call that is not in a short wrapper.
    #[inline(never)]
    fn parse_other(outer: &'a ThunkId, encoded: &'a Value) -> Self {
        let kind = Kind::of(outer);
        let parsed = match kind {
            Kind::Wrapped => Wrapped::decode(encoded).map(|one| (one.thunk.clone(), Inside::Long(Box::new(one)))),
            Kind::Guarded => {
                // Such a record has no stamp, so the rules of the first release decode it.
                let _unrevised = codec::unrevised();
                codec::decode_value(encoded).map(|one: Guarded| (one.guarded(), Inside::Guarded(Box::new(one))))
            }
            Kind::Bare | Kind::Switch | Kind::Skipped => Ok((outer.clone(), Inside::Nothing)),
        };
        let (thunk, inside) = parsed.unwrap_or_else(|error| (outer.clone(), Inside::Malformed(Box::new(error))));
        Self {
            thunk,
            kind,
            outer,
            encoded,
            inside,
        }
    }

    /// The arguments of the submitted thunk.
    #[inline]
    pub fn arguments(&self) -> Cow<'_, Value> {
        match &self.inside {
            Inside::Nothing | Inside::Malformed(_) => Cow::Borrowed(self.encoded),
            Inside::Short(plain) => Cow::Owned(Value::new(plain.arguments)),
            Inside::Long(wrapped) => Cow::Borrowed(&wrapped.arguments),
            Inside::Guarded(guarded) => Cow::Borrowed(guarded.arguments()),
        }
    }

    /// Why the wrapper cannot be decoded. Such a record aborts.
    pub(crate) fn error(&self) -> Option<&DecodeError> {
        match &self.inside {
            Inside::Malformed(error) => Some(error),
            _ => None,
        }
    }

    #[inline]
    pub fn wrapped(&self) -> Option<Cow<'_, Wrapped>> {
        let Inside::Short(plain) = &self.inside else {
            return self.long().map(Cow::Borrowed);
        };
        let keys = if plain.is_open { Keys::Open } else { Keys::Declared };
        let arguments = Value::new(plain.arguments);
        Some(Cow::Owned(Wrapped::new(self.thunk.clone(), arguments, keys)))
    }

    /// Whether it is in a short wrapper.
    #[inline]
    pub(crate) fn is_short(&self) -> bool {
        matches!(self.inside, Inside::Short(_))
    }

    /// The wrapper, unless it is a short one, which has no stages, scope, job or earlier attempt.
    pub fn long(&self) -> Option<&Wrapped> {
        match &self.inside {
            Inside::Long(wrapped) => Some(wrapped),
            _ => None,
        }
    }

    pub(crate) fn guarded(&self) -> Option<&Guarded> {
        match &self.inside {
            Inside::Guarded(guarded) => Some(guarded),
            _ => None,
        }
    }

    /// Whether this is an open transaction, whose footprint does not say what it may write.
    pub fn is_open(&self) -> bool {
        match &self.inside {
            Inside::Short(plain) => plain.is_open,
            Inside::Long(wrapped) => wrapped.keys.are_open(),
            _ => false,
        }
    }

    /// Whether it is in a wrapper that yields to reservations.
    pub fn yields(&self) -> bool {
        self.is_open() || self.long().is_some_and(Wrapped::yields)
    }

    /// The holder of the reservation that ends when this commits.
    #[inline]
    pub fn holder(&self) -> Option<TransactionId> {
        self.long().map_or_else(|| self.guarded()?.holder(), |one| one.holder)
    }

    /// `None` for a first attempt.
    pub(crate) fn retry(&self) -> Option<Retry> {
        self.long()?.retry
    }

    /// The run of a job that this is.
    pub fn run(&self) -> Option<Run> {
        self.long()?.keys.run()
    }

    pub(crate) fn rules(&self) -> Rules {
        match self.kind {
            Kind::Wrapped => Wrapped::rules(self.encoded),
            Kind::Switch => Rules::of_switch(self.outer.version),
            Kind::Bare | Kind::Guarded | Kind::Skipped => Rules::Bare,
        }
    }

    /// Whether it runs code of the program, which may differ among its builds.
    #[inline]
    pub fn is_of_program(&self) -> bool {
        !self.thunk.name.starts_with(RESERVED_PREFIX) || wraps_program(&self.thunk)
    }

    /// Whether it is a wrapped call of the program's, with only the keys that its thunk declares.
    pub fn is_declared_by_program(&self) -> bool {
        self.kind == Kind::Wrapped
            && !self.is_open()
            && self.long().is_none_or(|one| one.keys == super::Keys::Declared)
            && !self.thunk.name.starts_with(RESERVED_PREFIX)
    }

    /// See [`required`](super::required).
    pub(crate) fn required(&self) -> impl Iterator<Item = ThunkId> + use<> {
        let inner = (self.thunk != *self.outer).then(|| self.thunk.clone());
        std::iter::once(self.outer.clone()).chain(inner)
    }

    /// See [`content_of`].
    pub fn content(&self) -> Content {
        match (self.kind, &self.inside) {
            (Kind::Skipped, _) => Content::UNKNOWN,
            (_, Inside::Short(plain)) => plain.content(),
            (_, Inside::Long(wrapped)) if !wrapped.is_staged() => Content::of(&wrapped.thunk, &wrapped.arguments),
            // Runs of stages may end in different thunks.
            (_, Inside::Long(_)) | (Kind::Guarded, _) => Content::of(self.outer, &Value::default()),
            _ => Content::of(self.outer, self.encoded),
        }
    }
}

/// The thunk that a record is about, with its arguments: the one inside a wrapper, or else the
/// record's own. Errors, traces and accounts name this one.
pub fn unwrapped(thunk: &ThunkId, arguments: &Value) -> (ThunkId, Value) {
    let call = Submitted::parse(thunk, arguments);
    (call.thunk.clone(), call.arguments().into_owned())
}

/// The content of a transaction, to recognise it under its id. All last stages of a staged
/// transaction have the same content under one id, whatever their runs have seen: the first one
/// that takes effect counts for all. The content of a skipped transaction is no longer known.
pub fn content_of(thunk: &ThunkId, arguments: &Value) -> Content {
    Submitted::parse(thunk, arguments).content()
}
