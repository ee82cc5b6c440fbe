//! The thunks that a node knows, by name and version.

mod arguments;
mod code;
mod destination;
mod internal;
mod list;
mod meters;
mod queries;
mod sealing;
mod switch;
mod tables;
mod terms;

pub(crate) use arguments::Readability;
pub(crate) use destination::Destination;
pub use list::ThunkList;
pub(crate) use tables::Maintenance;

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;

use indexmap::IndexMap;
use indexmap::map::RawEntryApiV1;

use super::access::Access;
use super::build::Build;
use super::cost::{Effects, Metered};
use super::invocation::Invocation;
use super::job::{PUT_ROWS, RESERVED_PREFIX};
use super::live::Live;
use super::manifest::Manifest;
use super::meter::{Clock, Meter};
use super::repetition;
use super::unwind::catch;
use super::{Evaluation, Level, Order, Refuse, Reserve, Resolve, Thunk, View, register_builtins};
use crate::codec::{self, DecodeError, Dialect};
use crate::feed::Advance;
use crate::key::{Key, Value};
use crate::limits::{THUNK_NAME_BYTES_MAX, THUNKS_MAX};
use crate::record::legacy::{self, Declaration};
use crate::record::{Form, Rules, Submitted};
use crate::time::Timestamp;
use crate::transaction::{Abort, Footprint, Outcome, ThunkId, Transaction, hash_of_name};

use code::{Code, CodeOf, Types};
use meters::{Function, Owner};

/// The thunks that can be submitted to a node and evaluated there. A clone copies the list, not the
/// code.
#[derive(Clone)]
pub struct Registry {
    /// Ascending. Each evaluation looks for its thunk, which is quicker by hash than by order.
    thunks: IndexMap<ThunkId, Function, BuildHasherDefault<NameHasher>>,
    queries: BTreeMap<ThunkId, Function>,
    clock: Option<Clock>,
    evaluates_twice: bool,
    /// Whether the calls that this node admits may ask for repetitions.
    has_probation: bool,
    /// `None` until the registry is sealed.
    manifest: Option<Arc<Manifest>>,
    /// The layout of a database with groups, of which only handles make use.
    layout: Option<Arc<dyn Any + Send + Sync>>,
    /// Whether any thunk is internal. Otherwise admission need not look a call's thunk up.
    has_internal: bool,
    /// The registered tables, whose maintenance is among the thunks.
    tables: Vec<Arc<dyn Maintenance>>,
    /// The indexes that were registered like tables, each with the table that maintains it.
    index_owners: BTreeMap<&'static str, &'static str>,
    /// The registered feeds, each with the name of its table and the description of that one's
    /// keys.
    pub(crate) feeds: BTreeMap<&'static str, (&'static str, Vec<u8>)>,
    /// For each registered action, whether it can read some arguments.
    pub(crate) actions: BTreeMap<&'static str, fn(&Value) -> Readability>,
    build: Option<Build>,
    shared_indexes: Option<super::evaluation::SharedIndexes>,
}

/// Why a thunk was not registered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RegistryError {
    /// A thunk with this name and version is registered already.
    #[error("thunk {0} is already registered; rename one of the two or, if the code changed, give it the next version")]
    Twice(ThunkId),
    /// The name is empty or too long.
    #[error("the thunk name {name:?} has {bytes} bytes, but must have 1 to {THUNK_NAME_BYTES_MAX}")]
    Name {
        /// The name.
        name: String,
        /// Its length in bytes.
        bytes: usize,
    },
    /// The name is reserved for Plimsoll.
    #[error(
        "the thunk name {name:?} begins with {RESERVED_PREFIX:?}, which is reserved for built-in thunks; choose \
         another"
    )]
    Reserved {
        /// The name.
        name: String,
    },
    /// The registry has [`THUNKS_MAX`] thunks, which is as many as nodes can tell each other of.
    #[error("the limit of {THUNKS_MAX} registered thunks is reached; drop versions that no client submits any more")]
    TooMany,
    /// A table cannot be registered as it is defined.
    #[error("table {table} cannot be registered: {why}")]
    Table {
        /// The table.
        table: &'static str,
        /// What is wrong, and what to do.
        why: String,
    },
    /// A query function of this name is registered already.
    #[error("query {0} is already registered; rename one of the two")]
    QueryTwice(&'static str),
    /// An action of this name is registered already.
    #[error("action {0} is already registered; rename one of the two")]
    ActionTwice(&'static str),
    /// A feed of this name is registered already.
    #[error("feed {0} is already registered; rename one of the two")]
    FeedTwice(&'static str),
}

/// No such thunk is registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownThunk {
    /// The thunk that was asked for.
    pub thunk: ThunkId,
    /// The versions registered under that name.
    pub versions: Vec<u32>,
}

/// Why a footprint cannot be computed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FootprintError {
    /// The thunk is not registered.
    #[error(transparent)]
    UnknownThunk(#[from] UnknownThunk),
    /// The arguments are not those of the thunk.
    #[error("the arguments of thunk {thunk} cannot be decoded: {error}; submit a value of the thunk's own type")]
    Arguments {
        /// The thunk.
        thunk: ThunkId,
        /// What is wrong with the arguments.
        error: DecodeError,
    },
    /// The footprint names a key of the system.
    #[error(
        "the footprint of thunk {thunk} names the key {key}, which belongs to Plimsoll, as all do that begin with \\xff\\xff: choose another"
    )]
    System {
        /// The thunk.
        thunk: ThunkId,
        /// The key.
        key: Key,
    },
    /// The thunk cannot be the last stage of a staged transaction.
    #[error("thunk {thunk} is a transaction by itself: it cannot be the last stage of another")]
    NotGuardable {
        /// The thunk.
        thunk: ThunkId,
    },
    /// The thunk's own code panicked while it computed the footprint.
    #[error("thunk {thunk} panicked over its footprint: {message}; the footprint must exist for all arguments")]
    Panicked {
        /// The thunk.
        thunk: ThunkId,
        /// The panic's message.
        message: String,
    },
}

impl std::error::Error for UnknownThunk {}

/// What to do about an unknown thunk.
const REGISTER_IT: &str =
    "register it, by `.thunk::<T>()` before the database is opened or by `Plimsoll::register` while it runs";

impl fmt::Display for UnknownThunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "thunk {} is not registered on this node", self.thunk)?;
        match &self.versions[..] {
            [] => write!(f, ": {REGISTER_IT}"),
            versions => write!(
                f,
                ": of {} it has the versions {versions:?}; use one of them, or {REGISTER_IT}",
                self.thunk.name
            ),
        }
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.thunks.keys()).finish()
    }
}

impl Default for Registry {
    fn default() -> Self {
        Self::new()
    }
}

impl Registry {
    /// A registry without the built-in thunks. It has only those in which handles submit the
    /// program's own.
    pub fn new() -> Self {
        let mut registry = Self {
            thunks: IndexMap::default(),
            queries: BTreeMap::new(),
            clock: None,
            evaluates_twice: false,
            has_probation: true,
            manifest: None,
            layout: None,
            has_internal: false,
            tables: Vec::new(),
            index_owners: BTreeMap::new(),
            feeds: BTreeMap::new(),
            actions: BTreeMap::new(),
            build: None,
            shared_indexes: None,
        };
        registry
            .add::<Declaration>()
            .and_then(Self::add::<Refuse>)
            .and_then(Self::add::<Reserve>)
            .expect("their names are short and distinct");
        registry
    }

    /// A registry with the built-in thunks.
    pub fn with_builtins() -> Self {
        let mut registry = Self::new();
        register_builtins(&mut registry).expect("the names of the built-in thunks are short and distinct");
        registry
    }

    /// Adds a thunk.
    ///
    /// # Errors
    ///
    /// The name and version are taken, the name is not allowed, or the registry holds
    /// [`THUNKS_MAX`] thunks already. Then nothing has changed.
    pub fn register<T: Thunk>(&mut self) -> Result<&mut Self, RegistryError> {
        let code = CodeOf::<T>::new(Some(arguments::of::<T>()));
        self.add_of_program(ThunkId::of::<T>(), Arc::new(code))
    }

    fn add_of_program(&mut self, id: ThunkId, code: Arc<dyn Code>) -> Result<&mut Self, RegistryError> {
        if id.name.starts_with(RESERVED_PREFIX) {
            let name = id.name.to_string();
            return Err(RegistryError::Reserved { name });
        }
        check_name(&id.name)?;
        self.add_code(id, code)
    }

    /// Adds a thunk of Plimsoll's own.
    pub(crate) fn add<T: Thunk>(&mut self) -> Result<&mut Self, RegistryError> {
        check_name(T::NAME)?;
        self.add_code(ThunkId::of::<T>(), Arc::new(CodeOf::<T>::new(None)))
    }

    fn add_code(&mut self, id: ThunkId, code: Arc<dyn Code>) -> Result<&mut Self, RegistryError> {
        if self.thunks.contains_key(&id) || self.is_query(&id) {
            return Err(RegistryError::Twice(id));
        }
        if self.thunks.len() + usize::from(self.build.is_some()) >= THUNKS_MAX {
            return Err(RegistryError::TooMany);
        }
        self.has_internal |= code.is_internal();
        let function = Function::new(&id, false, code, self.clock);
        self.thunks.insert_sorted(id, function);
        Ok(self)
    }

    /// From now on the registry evaluates every thunk twice, over the same snapshot and with the
    /// same arguments. If the outcome or the writes differ, the thunk is not deterministic: its
    /// transaction aborts with [`Abort::NotDeterministic`], which names the thunk and what
    /// differed.
    ///
    /// Without it, only a thunk's first calls and a few later ones are checked. This is for
    /// development and tests. A deterministic thunk has the same effects with and without it, so
    /// the members of one cluster may differ in this setting.
    ///
    /// The check does not prove that a thunk is deterministic, because two random results may be
    /// equal. A thunk that panics is not evaluated again, so that the panic is reported once. If a
    /// nested thunk panics and the outer one continues, the panic is reported twice.
    ///
    /// *Cost*: every evaluation costs twice as much. Without this setting there is no cost.
    pub fn evaluate_twice(&mut self) -> &mut Self {
        self.evaluates_twice = true;
        self
    }

    pub(crate) fn set_layout(&mut self, layout: Arc<dyn Any + Send + Sync>) {
        self.layout = Some(layout);
    }

    pub(crate) fn layout(&self) -> Option<&(dyn Any + Send + Sync)> {
        self.layout.as_deref()
    }

    /// Removes the raises to higher levels, so that a cluster with this registry stays at `level`.
    pub(crate) fn without_levels_above(self, level: Level) -> Self {
        self.without(|thunk| level.above().any(|higher| higher.thunk() == *thunk))
    }

    /// The registered thunks, ascending.
    pub fn ids(&self) -> impl Iterator<Item = &ThunkId> {
        self.thunks.keys()
    }

    /// Whether `thunk` is registered.
    pub fn contains(&self, thunk: &ThunkId) -> bool {
        self.thunks.contains_key(thunk)
    }

    /// The footprint of `thunk` with these arguments, [in order](Footprint::in_order).
    ///
    /// # Errors
    ///
    /// The thunk is not registered, the arguments are not its own, or the footprint names a key of
    /// the system. A panic of the thunk's code is caught, and is an error too.
    #[inline]
    pub fn footprint(&self, thunk: &ThunkId, arguments: &Value) -> Result<Footprint, FootprintError> {
        let footprint = self.own_footprint(thunk, arguments)?;
        match footprint.system_key() {
            Some(key) if !declares_system_keys(thunk) => Err(FootprintError::System {
                thunk: thunk.clone(),
                key: key.clone(),
            }),
            _ => Ok(footprint),
        }
    }

    /// The footprint of a thunk that is submitted on terms, with the keys that were `discovered`
    /// for it.
    #[inline]
    pub(super) fn footprint_on_terms(
        &self,
        thunk: &ThunkId,
        arguments: &Value,
        discovered: Option<&Footprint>,
    ) -> Result<Footprint, FootprintError> {
        let must_be_bare = || legacy::is_wrapper(thunk) || Resolve::is(thunk) || declares_system_keys(thunk);
        if thunk.name.starts_with(RESERVED_PREFIX) && must_be_bare() {
            return Err(FootprintError::NotGuardable { thunk: thunk.clone() });
        }
        let Some(discovered) = discovered else {
            return self.footprint(thunk, arguments);
        };
        if let Some(key) = discovered.system_key().cloned() {
            let thunk = thunk.clone();
            return Err(FootprintError::System { thunk, key });
        }
        Ok(self.footprint(thunk, arguments)?.and(discovered))
    }

    #[inline]
    fn own_footprint(&self, thunk: &ThunkId, arguments: &Value) -> Result<Footprint, FootprintError> {
        let code = self.code(thunk)?;
        let thunk = || thunk.clone();
        match catch(|| code.footprint(arguments)) {
            Ok(Ok(footprint)) => Ok(footprint.in_order()),
            Ok(Err(error)) => Err(FootprintError::Arguments { thunk: thunk(), error }),
            Err(message) => Err(FootprintError::Panicked {
                thunk: thunk(),
                message,
            }),
        }
    }

    fn evaluate_record(
        &self,
        transaction: &Transaction,
        invocation: &Invocation<'_>,
        view: &dyn View,
    ) -> Result<Effects, UnknownThunk> {
        let mut effects = self.evaluate_call(transaction, invocation, view)?;
        view.conclude(&mut effects.outcome, &mut effects.writes);
        Ok(effects)
    }

    #[inline]
    fn evaluate_call(
        &self,
        transaction: &Transaction,
        invocation: &Invocation<'_>,
        stored: &dyn View,
    ) -> Result<Effects, UnknownThunk> {
        let call = &transaction.call;
        if call.is_switch() {
            return Ok(self.switch(invocation, stored));
        }
        if call.is_skipped() {
            return Ok(Effects::aborted(Abort::Skipped, 0));
        }
        let rules = invocation.rules;
        // The program's footprint function may run too, before the thunk.
        let _rules = (rules < Rules::LATEST).then(|| codec::under(rules));
        let view = &Live {
            stored,
            now: invocation.now.hlc,
            rules,
        };
        if let Some(terms) = call.terms().filter(|terms| terms.yields()) {
            return terms.evaluate(self, &transaction.footprint, invocation, view);
        }
        let Form::Legacy(unconverted) = call.form() else {
            return self.invoke(invocation, &Access::Declared(&transaction.footprint), view);
        };
        match unconverted.guarded() {
            Ok(guarded) => guarded.evaluate_in(self, invocation, view),
            Err(error) => Ok(Effects::aborted(Abort::Malformed(format!("arguments: {error}")), 0)),
        }
    }

    /// Whether this thunk [finds its keys](Thunk::FINDS_KEYS). Returns `false` if it is not
    /// registered.
    pub fn finds_keys(&self, thunk: &ThunkId) -> bool {
        self.finds_keys_if_known(thunk).unwrap_or(false)
    }

    /// The [hash of this thunk's source](Thunk::BODY_HASH), if it is registered and has one.
    pub fn body_hash(&self, thunk: &ThunkId) -> Option<u64> {
        self.find(thunk)?.body_hash()
    }

    /// Runs the code of a thunk.
    pub(super) fn invoke(
        &self,
        invocation: &Invocation<'_>,
        access: &Access<'_>,
        view: &dyn View,
    ) -> Result<Effects, UnknownThunk> {
        let code = self.code(invocation.thunk)?;
        let evaluate = || self.run_code(code, invocation, access.clone(), view).0;
        let mut effects = evaluate();
        if self.evaluates_twice {
            // Without the codec's shortcuts, so that it checks those too.
            let _general = codec::without_shortcuts();
            effects = repetition::agreed(invocation.thunk, effects, evaluate);
        }
        if invocation.repetitions > 0 {
            effects = repetition::on_probation(invocation, (view, self.clock), effects, &evaluate);
        }
        if let Some(meter) = &code.meter
            && !invocation.is_tentative
            && !view.is_abandoned()
        {
            meter.count(effects.abort(), effects.cost);
        }
        Ok(effects)
    }

    fn run_code(
        &self,
        code: &Function,
        invocation: &Invocation<'_>,
        access: Access<'_>,
        view: &dyn View,
    ) -> (Effects, Footprint) {
        let _timer = code.meter.as_deref().and_then(Meter::start);
        let manifest = self.manifest.as_deref().filter(|_| code.owner != Owner::Plimsoll);
        run_once(invocation, (access, manifest), view, &|evaluation| {
            evaluation.shared_indexes.clone_from(&self.shared_indexes);
            if code.owner == Owner::Program {
                evaluation.await_migrations();
            }
            let result = match invocation.next_batch.zip(invocation.run) {
                Some((next, run)) => code.evaluate(&evaluation.begin_batch(run, invocation.thunk, next)?, evaluation),
                None => code.evaluate(invocation.arguments, evaluation),
            };
            code.note_draws(evaluation);
            result
        })
    }

    /// The same as [`code`](Self::code), for a query too.
    pub(super) fn any_code(&self, id: &ThunkId) -> Result<&Function, UnknownThunk> {
        self.queries.get(id).map_or_else(|| self.code(id), Ok)
    }

    #[inline]
    pub(super) fn code(&self, thunk: &ThunkId) -> Result<&Function, UnknownThunk> {
        self.find(thunk).ok_or_else(|| self.unknown(thunk))
    }

    #[inline]
    fn find(&self, thunk: &ThunkId) -> Option<&Function> {
        let (entries, hash) = (self.thunks.raw_entry_v1(), hash_of_name(thunk.name.as_bytes()));
        Some(entries.from_hash(hash, move |known| thunk.is(known))?.1)
    }

    #[cold]
    fn unknown(&self, thunk: &ThunkId) -> UnknownThunk {
        let of_name = self.thunks.keys().filter(|known| known.name == thunk.name);
        UnknownThunk {
            thunk: thunk.clone(),
            versions: of_name.map(|known| known.version).collect(),
        }
    }
}

#[doc(hidden)]
impl Registry {
    /// Evaluates `transaction` at `now` over `view`. Returns its outcome, its writes if it
    /// committed, and its cost.
    ///
    /// A panic of the thunk is caught, and aborts the transaction. The panic hook of the process
    /// reports it first, like any other panic.
    ///
    /// # Errors
    ///
    /// The thunk is not registered. Then nothing is known of the outcome.
    pub fn evaluate(
        &self,
        transaction: &Transaction,
        now: Timestamp,
        view: &dyn View,
    ) -> Result<Effects, UnknownThunk> {
        self.evaluate_record(transaction, &Invocation::of(transaction, now), view)
    }

    /// The same for a result that may be thrown away, which does not count as a call of the thunk.
    pub fn evaluate_tentatively(
        &self,
        transaction: &Transaction,
        now: Timestamp,
        view: &dyn View,
    ) -> Result<Effects, UnknownThunk> {
        self.evaluate_record(transaction, &Invocation::tentative(transaction, now), view)
    }

    /// Whether a record of this call can be evaluated.
    #[inline]
    pub fn can_evaluate(&self, call: &Submitted) -> bool {
        self.find(&call.thunk).is_some() || call.is_skipped() || call.is_switch()
    }

    /// The footprint of a record of `call`: what its thunk may touch, what its stages have read,
    /// and the reservations to which it yields.
    ///
    /// # Errors
    ///
    /// Those of [`footprint`](Self::footprint), or the thunk cannot be submitted on these terms.
    #[inline]
    pub fn footprint_of(&self, call: &Submitted) -> Result<Footprint, FootprintError> {
        let thunk = || call.thunk.clone();
        let footprint = match (call.terms(), call.form()) {
            (Some(terms), _) => terms.footprint(self, call)?,
            (None, Form::Legacy(unconverted)) => match unconverted.guarded() {
                Ok(guarded) => guarded.whole_footprint(self)?,
                Err(error) => return Err(FootprintError::Arguments { thunk: thunk(), error }),
            },
            // The log could not tell its arguments from a call within them.
            (None, _) if legacy::is_wrapper(&call.thunk) => {
                let (thunk, versions) = (thunk(), Vec::new());
                return Err(UnknownThunk { thunk, versions }.into());
            }
            (None, _) => self.footprint(&call.thunk, &call.arguments)?,
        };
        // Guards may name any key, but a record in the legacy encoding would take these for parts
        // of its header.
        if call.is_staged()
            && let Some(key) = footprint.reads.iter().find(|key| legacy::is_mark(key)).cloned()
        {
            return Err(FootprintError::System { thunk: thunk(), key });
        }
        Ok(footprint)
    }

    /// Evaluates `transaction` to learn what its effects would be. If its thunk
    /// [finds its keys](Thunk::FINDS_KEYS), it also returns the keys that the transaction touched;
    /// otherwise that footprint is empty.
    ///
    /// # Errors
    ///
    /// The same as for [`evaluate`](Registry::evaluate).
    pub fn try_out(
        &self,
        transaction: &Transaction,
        now: Timestamp,
        view: &dyn View,
    ) -> Result<(Effects, Footprint), UnknownThunk> {
        let (call, footprint) = (&transaction.call, &transaction.footprint);
        let invocation = Invocation::tentative(transaction, now);
        if call.is_switch() {
            return Ok(self.declare_all(&invocation, Access::Noted(Footprint::new()), view));
        }
        if call.yields() || call.is_skipped() || matches!(call.form(), Form::Legacy(_)) {
            return Ok((self.evaluate_record(transaction, &invocation, view)?, Footprint::new()));
        }
        let invocation = Invocation {
            is_marked: self.build.is_some(),
            ..invocation
        };
        let (thunk, view) = (
            invocation.thunk,
            &Live {
                stored: view,
                now: now.hlc,
                rules: invocation.rules,
            },
        );
        let (mut effects, found) = match self.finds_keys(thunk) {
            true => self.run_code(self.code(thunk)?, &invocation, Access::Noted(footprint.clone()), view),
            false => (
                self.invoke(&invocation, &Access::Declared(footprint), view)?,
                Footprint::new(),
            ),
        };
        if let Outcome::Aborted(abort @ Abort::Void { .. }) = &mut effects.outcome {
            *abort = Abort::Refused(abort.to_string());
        }
        Ok((effects, found))
    }

    /// Removes thunks, so that the registry stands for an earlier release in a test.
    pub fn without(mut self, is_removed: impl Fn(&ThunkId) -> bool) -> Self {
        self.thunks.retain(|thunk, _| !is_removed(thunk));
        self
    }

    /// Keeps this node from asking for repetitions of the calls that it admits.
    pub fn end_probation(&mut self) {
        self.has_probation = false;
    }

    pub fn has_probation(&self) -> bool {
        self.has_probation
    }

    /// Like [`finds_keys`](Self::finds_keys), but `None` for a thunk that is not registered.
    pub fn finds_keys_if_known(&self, thunk: &ThunkId) -> Option<bool> {
        self.find(thunk).map(|code| code.finds_keys())
    }

    /// Whether this very type is registered as `thunk`, and no other one under its name.
    pub fn has_type(&self, thunk: &ThunkId, of: TypeId) -> bool {
        self.find(thunk).is_some_and(|code| code.thunk_type() == Some(of))
    }

    pub fn types_of(&self, id: &ThunkId) -> Option<Types> {
        // Clients write typed rows with `PUT` and `PATCH`.
        let code = self.any_code(id).ok().filter(|_| id.name != PUT_ROWS);
        code.filter(|code| !code.is_internal)?.types()
    }
}

/// Hashes the name of a thunk alone.
#[derive(Default)]
struct NameHasher(u64);

impl Hasher for NameHasher {
    #[inline]
    fn write(&mut self, name: &[u8]) {
        self.0 = hash_of_name(name);
    }

    #[inline]
    fn write_u8(&mut self, _: u8) {}

    #[inline]
    fn write_u32(&mut self, _: u32) {}

    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}

fn declares_system_keys(thunk: &ThunkId) -> bool {
    *thunk == ThunkId::of::<Reserve>() || Order::is_given_by(thunk) || Advance::is(thunk)
}

fn check_name(name: &str) -> Result<(), RegistryError> {
    match name.len() {
        1..=THUNK_NAME_BYTES_MAX => Ok(()),
        bytes => Err(RegistryError::Name {
            name: name.into(),
            bytes,
        }),
    }
}

fn run_once(
    invocation: &Invocation<'_>,
    (access, manifest): (Access<'_>, Option<&Manifest>),
    view: &dyn View,
    run: &dyn Fn(&mut Evaluation<'_>) -> Result<Value, Abort>,
) -> (Effects, Footprint) {
    let _dialect = (invocation.rules == Rules::Bare).then(|| Dialect::AnyNan.enter());
    let _inexact = (invocation.rules < Rules::Level4).then(codec::inexactly);
    let _rules = (invocation.rules < Rules::LATEST).then(|| codec::under(invocation.rules));
    let mut evaluation = Evaluation::of(invocation, access, Metered::new(view, invocation.cost));
    if invocation.rules >= Rules::Level7 {
        evaluation.manifest = manifest;
    }
    let evaluate = || {
        if let (Some(run), None) = (invocation.run, invocation.next_batch) {
            evaluation.begin_run(run, invocation.thunk, invocation.arguments)?;
        }
        run(&mut evaluation)
    };
    let result = catch(evaluate).unwrap_or_else(|message| {
        let thunk = invocation.thunk.clone();
        Err(Abort::Panicked { thunk, message })
    });
    let (cost, found) = (evaluation.cost(), evaluation.take_found());
    // A fault aborts the transaction even if the thunk ignored the error.
    let effects = match evaluation.take_writes().and_then(|writes| Ok((result?, writes))) {
        Ok((output, writes)) => Effects {
            outcome: Outcome::Committed(output),
            writes,
            cost,
        },
        Err(abort) if invocation.rules == Rules::Bare => Effects::aborted(abort.without_label().unwrap_or(abort), cost),
        Err(abort) => Effects::aborted(abort, cost),
    };
    (effects, found)
}

impl ThunkId {
    /// The name and version of a thunk.
    pub fn of<T: Thunk>() -> Self {
        Self {
            name: smol_str::SmolStr::new_static(T::NAME),
            version: T::VERSION,
        }
    }
}

/// Makes a registry stand for the release of `level`, in tests of upgrades.
pub fn registry_at(registry: Registry, level: Level) -> Registry {
    registry.without_levels_above(level)
}
