//! A call as a client submits it: a thunk, its arguments, and the terms of its evaluation.

pub(super) mod legacy;

use self::legacy::Unconverted;
use super::terms::{Keys, Retry, Terms};
use crate::codec::encoded_len;
use crate::id::TransactionId;
use crate::key::Value;
use crate::thunk::RESERVED_PREFIX;
use crate::thunk::build::is_switch;
use crate::thunk::job::{MAINTENANCE_PREFIX, Run, wraps_program};
use crate::transaction::{Content, ThunkId};

/// The thunk of a call that a decree has skipped. No registry holds it, so no client can submit it.
const SKIPPED: &str = "plimsoll.skipped";

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Submitted {
    /// The code to evaluate.
    pub thunk: ThunkId,
    /// The encoded arguments.
    pub arguments: Value,
    pub(super) form: Form,
}

/// The [terms](Terms) of a call. Nearly all calls have one of two, which need no allocation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Form {
    /// None: the thunk touches its footprint, and yields to no reservation. Built-in thunks are
    /// submitted this way.
    Bare,
    /// A first attempt without stages, with [`Keys::Declared`].
    Declared,
    /// The same with [`Keys::Open`].
    Open,
    /// Any other terms.
    Conditional(Box<Terms>),
    /// What an earlier release has logged, and no terms can say.
    Legacy(Box<Unconverted>),
}

impl Submitted {
    /// A call without terms.
    #[inline]
    pub fn bare(thunk: ThunkId, arguments: Value) -> Self {
        let form = Form::Bare;
        Self { thunk, arguments, form }
    }

    /// The first attempt at a thunk without stages.
    #[inline]
    pub fn new(thunk: ThunkId, arguments: Value, keys: Keys) -> Self {
        let form = match keys {
            Keys::Declared => Form::Declared,
            Keys::Open => Form::Open,
            keys => Form::Conditional(Box::new(Terms::new(keys))),
        };
        Self { thunk, arguments, form }
    }

    /// A call on any terms.
    pub fn on_terms(thunk: ThunkId, arguments: Value, terms: Terms) -> Self {
        // Equal calls must compare equal, so the usual terms have only their short forms.
        if terms.stages.is_none() && terms.holder.is_none() && terms.retry.is_none() {
            return Self::new(thunk, arguments, terms.keys);
        }
        let form = Form::Conditional(Box::new(terms));
        Self { thunk, arguments, form }
    }

    /// The same thunk with the same arguments, on other terms.
    pub fn with_terms(&self, terms: Terms) -> Self {
        Self::on_terms(self.thunk.clone(), self.arguments.clone(), terms)
    }

    /// What is evaluated in place of a call that a decree skips. It touches nothing, and aborts
    /// with [`Abort::Skipped`](crate::transaction::Abort::Skipped).
    pub(super) fn skipped() -> Self {
        let name = SKIPPED.into();
        Self::bare(ThunkId { name, version: 1 }, Value::default())
    }

    #[inline]
    pub fn form(&self) -> &Form {
        &self.form
    }

    #[inline]
    pub fn terms(&self) -> Option<&Terms> {
        static DECLARED: Terms = Terms::new(Keys::Declared);
        static OPEN: Terms = Terms::new(Keys::Open);
        match &self.form {
            Form::Declared => Some(&DECLARED),
            Form::Open => Some(&OPEN),
            Form::Conditional(terms) => Some(terms),
            Form::Bare | Form::Legacy(_) => None,
        }
    }

    /// The terms, unless they are the usual ones, which have no stages, scope, job or earlier
    /// attempt.
    #[inline]
    pub fn conditions(&self) -> Option<&Terms> {
        match &self.form {
            Form::Conditional(terms) => Some(terms),
            _ => None,
        }
    }

    #[inline]
    pub fn is_bare(&self) -> bool {
        matches!(self.form, Form::Bare)
    }

    #[inline]
    pub fn is_skipped(&self) -> bool {
        self.is_bare() && self.thunk.name == SKIPPED
    }

    /// Whether it makes a build the active one.
    #[inline]
    pub fn is_switch(&self) -> bool {
        self.is_bare() && is_switch(&self.thunk)
    }

    /// Whether it declares, builds or migrates tables.
    #[inline]
    pub fn is_maintenance(&self) -> bool {
        self.is_switch() || self.thunk.name.starts_with(MAINTENANCE_PREFIX)
    }

    /// Whether this is an open transaction, whose footprint does not say what it may write.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.terms().is_some_and(|terms| terms.keys.are_open())
    }

    /// Whether its terms make it yield to reservations.
    #[inline]
    pub fn yields(&self) -> bool {
        self.terms().is_some_and(Terms::yields)
    }

    /// Whether stages came before the thunk.
    #[inline]
    pub fn is_staged(&self) -> bool {
        match &self.form {
            Form::Conditional(terms) => terms.is_staged(),
            Form::Legacy(call) => call.is_guarded(),
            Form::Bare | Form::Declared | Form::Open => false,
        }
    }

    /// The holder of the reservation that ends when this commits.
    #[inline]
    pub fn holder(&self) -> Option<TransactionId> {
        match &self.form {
            Form::Conditional(terms) => terms.holder,
            Form::Legacy(call) => call.guarded().ok()?.holder(),
            Form::Bare | Form::Declared | Form::Open => None,
        }
    }

    /// `None` for a first attempt.
    #[inline]
    pub fn retry(&self) -> Option<Retry> {
        self.conditions()?.retry
    }

    /// The run of a job that this is.
    #[inline]
    pub fn run(&self) -> Option<Run> {
        self.conditions()?.keys.run()
    }

    /// Whether it runs code of the program, which may differ among its builds.
    #[inline]
    pub fn is_of_program(&self) -> bool {
        !self.thunk.name.starts_with(RESERVED_PREFIX) || wraps_program(&self.thunk)
    }

    /// Whether it is a call of the program's, with only the keys that its thunk declares.
    #[inline]
    pub fn is_declared_by_program(&self) -> bool {
        let is_declared = self.terms().is_some_and(|terms| matches!(terms.keys, Keys::Declared));
        is_declared && !self.thunk.name.starts_with(RESERVED_PREFIX)
    }

    /// The size of its arguments and terms. The guards of stages can be as large as any arguments.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.arguments.len() + self.conditions().map_or(0, encoded_len)
    }

    /// The hash by which a repetition under the same id is recognised.
    pub fn content(&self) -> Content {
        match &self.form {
            Form::Legacy(call) => call.content(),
            // Each run of the stages may end in another thunk, and the first one that takes effect
            // counts for all of them.
            Form::Conditional(terms) if terms.is_staged() => legacy::content_of_stages(),
            // The skip has replaced the call, so any repetition may be the same.
            Form::Bare if self.is_skipped() => Content::UNKNOWN,
            _ => Content::of(&self.thunk, &self.arguments),
        }
    }
}
