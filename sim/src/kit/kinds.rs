//! The thunks of a kit without their types: how to register each, and how to write its arguments
//! and outputs in words.

use std::any::TypeId;
use std::collections::BTreeMap;

use plimsoll::action::Action;
use plimsoll::key::Value;
use plimsoll::table::Definition;
use plimsoll::transaction::Outcome;
use plimsoll::transaction::ThunkId;
use plimsoll_core::action::steps::StepOf;
use plimsoll_core::codec;
use plimsoll_core::thunk::{Registry, Submitted, Thunk};

use super::words::{Tables, in_words};

/// Every kind of thunk that a kit knows, and its tables.
#[derive(Clone, Default)]
pub(super) struct Kinds {
    thunks: BTreeMap<ThunkId, Kind>,
    pub(super) tables: Tables,
    pub(super) registered: Vec<Definition>,
    /// The program that the kit was given, to which the rest is added.
    pub(super) program: Option<Registry>,
}

#[derive(Clone, Copy)]
struct Kind {
    of: TypeId,
    register: fn(&mut Registry),
    arguments: fn(&Value) -> Result<String, String>,
    output: fn(&Value) -> Result<String, String>,
}

impl Kinds {
    /// Adds a kind, unless it is known already. Panics if another type has this name and version.
    pub(super) fn add<T: Thunk>(&mut self) {
        self.add_with::<T>(register::<T>);
    }

    pub(super) fn add_action<A: Action>(&mut self) {
        self.add_with::<StepOf<A>>(|registry| {
            registry.action::<A>().unwrap_or_else(|error| panic!("{error}"));
        });
        if A::THEN.is_some() {
            self.add::<A::Then>();
        }
    }

    fn add_with<T: Thunk>(&mut self, register: fn(&mut Registry)) {
        let (id, of) = (ThunkId::of::<T>(), TypeId::of::<T>());
        let kind = Kind {
            of,
            register,
            arguments: told::<T>,
            output: told_output::<T>,
        };
        let known = self.thunks.entry(id).or_insert(kind);
        assert!(
            known.of == of,
            "two thunks are called {} v{}: give one of them another name",
            T::NAME,
            T::VERSION
        );
    }

    /// The registry of every replica of the cluster, and of the replay: the thunks of the kit and
    /// the built-in ones. Each thunk is evaluated twice, so that most thunks that are not
    /// deterministic are named at once.
    pub(super) fn registry(&self) -> Registry {
        let mut registry = self.program.clone().unwrap_or_else(Registry::with_builtins);
        for (id, kind) in &self.thunks {
            if !registry.contains(id) {
                (kind.register)(&mut registry);
            }
        }
        let is_given = |table: &Definition| {
            self.program
                .as_ref()
                .is_some_and(|given| given.contains(&table.thunk()))
        };
        for table in self.registered.iter().filter(|table| !is_given(table)) {
            registry.table(table.clone()).unwrap_or_else(|error| panic!("{error}"));
        }
        registry.evaluate_twice();
        registry
    }

    /// Writes a call in words.
    pub(super) fn call(&self, call: &Submitted) -> String {
        let (thunk, arguments) = (&call.thunk, &call.arguments);
        let how = if call.is_staged() { "staged " } else { "" };
        let told = self.thunks.get(thunk).map(|kind| (kind.arguments)(arguments));
        match told {
            Some(Ok(told)) => format!("{how}{} {told}", thunk.name),
            _ => format!("{how}{} {arguments:?}", thunk.name),
        }
    }

    /// Writes an output in words. Returns an error if it is not an output of this thunk.
    pub(super) fn output(&self, thunk: &ThunkId, output: &Value) -> Result<String, String> {
        match self.thunks.get(thunk) {
            Some(kind) => (kind.output)(output),
            None => Ok(format!("{output:?}")),
        }
    }
}

fn register<T: Thunk>(registry: &mut Registry) {
    if let Err(error) = registry.register::<T>() {
        panic!("{error}");
    }
}

fn told<T: Thunk>(arguments: &Value) -> Result<String, String> {
    let thunk: T = codec::decode_value(arguments).map_err(|error| error.to_string())?;
    Ok(in_words(&thunk, arguments))
}

fn told_output<T: Thunk>(output: &Value) -> Result<String, String> {
    let decoded = plimsoll_engine::client::output::<T>(&Outcome::Committed(output.clone())).map_err(|error| {
        format!(
            "the output of thunk {} could not be decoded: {error}",
            ThunkId::of::<T>()
        )
    })?;
    Ok(in_words(&decoded.expect("it has committed"), output))
}
