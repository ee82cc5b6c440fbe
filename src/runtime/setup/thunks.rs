//! The thunks that a builder collects until it opens.

use std::sync::LazyLock;

use plimsoll_engine::internal::are_draws_unchanged;

use super::failure::OpenError;
use plimsoll_core::action::Action;
use plimsoll_core::table::{Definition, Feed};
use plimsoll_core::thunk::{QueryFn, Registry, RegistryError, Thunk, ThunkList};

/// The thunks, or why one of them cannot be registered. Opening a database with them returns that
/// error.
#[derive(Debug)]
pub(crate) struct Thunks {
    registry: Result<Registry, RegistryError>,
    evaluates_twice: bool,
}

impl Thunks {
    pub(crate) fn of(registry: Registry) -> Self {
        Self {
            registry: Ok(registry),
            evaluates_twice: false,
        }
    }

    /// Replaces all thunks by these.
    pub(crate) fn replace(&mut self, registry: Registry) {
        self.registry = Ok(registry);
    }

    /// The first error is kept until the builder opens.
    fn change(&mut self, change: impl FnOnce(&mut Registry) -> Result<(), RegistryError>) {
        if let Ok(registry) = &mut self.registry
            && let Err(error) = change(registry)
        {
            self.registry = Err(error);
        }
    }

    /// Adds a thunk.
    pub(crate) fn register<T: Thunk>(&mut self) {
        self.change(|registry| registry.register::<T>().map(drop));
    }

    /// Adds an action.
    pub(crate) fn register_action<A: Action>(&mut self) {
        self.change(|registry| registry.action::<A>().map(drop));
    }

    /// Adds a query function.
    pub(crate) fn register_query<Q: QueryFn>(&mut self) {
        self.change(|registry| registry.query::<Q>().map(drop));
    }

    /// Adds a table.
    pub(crate) fn register_table(&mut self, table: Definition) {
        self.change(|registry| registry.table(table).map(drop));
    }

    /// Adds a feed.
    pub(crate) fn register_feed<K, V>(&mut self, feed: Feed<K, V>) {
        self.change(|registry| registry.feed(feed).map(drop));
    }

    /// Adds several thunks.
    pub(crate) fn register_all<T: ThunkList>(&mut self) {
        self.change(T::register_in);
    }

    /// [Evaluates all thunks twice](Registry::evaluate_twice), also those that are registered
    /// later.
    pub(crate) fn evaluate_twice(&mut self) {
        self.evaluates_twice = true;
    }

    /// Lets the registry decide how many times thunks are evaluated.
    pub(crate) fn evaluate_once(&mut self) {
        self.evaluates_twice = false;
    }

    /// The registry of a process that evaluates logged records.
    pub(crate) fn into_registry(self) -> Result<Registry, OpenError> {
        static ARE_DRAWS_UNCHANGED: LazyLock<bool> = LazyLock::new(are_draws_unchanged);
        if !*ARE_DRAWS_UNCHANGED {
            return Err(OpenError::Build {
                id: "rand 0.10.3".to_owned(),
                why: "this program's `rand` or `rand_xoshiro` draws other numbers, which would change logged \
                      transactions, so nothing was opened; build it again after `cargo update rand@0.10 --precise \
                      0.10.5` and `cargo update rand_xoshiro@0.8 --precise 0.8.2`",
            });
        }
        Ok(self.into_client_registry()?)
    }

    /// The registry of a handle that only submits.
    pub(crate) fn into_client_registry(self) -> Result<Registry, RegistryError> {
        let mut registry = self.registry?;
        if self.evaluates_twice {
            registry.evaluate_twice();
        }
        Ok(registry)
    }
}
