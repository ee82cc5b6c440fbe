//! The program that a builder collects until it opens, and the methods by which it does.

use std::sync::LazyLock;

use super::failure::OpenError;
use plimsoll_core::thunk::draws::are_draws_unchanged;
use plimsoll_core::thunk::{Registry, RegistryError};

/// The methods that register a program, for a builder with a field `thunks` of type [`Thunks`].
/// Unlike those of a trait, they need no import.
macro_rules! registration_methods {
    () => {
        /// Registers a thunk. If this or any other registration fails, the builder's last call
        /// returns the error.
        pub fn thunk<T: plimsoll_core::thunk::Thunk>(mut self) -> Self {
            self.thunks.change(|registry| registry.register::<T>().map(drop));
            self
        }

        /// Registers several thunks, as a tuple: `.thunks::<(Open, Transfer, Close)>()`. A crate
        /// can give all of its thunks one name by a type alias.
        pub fn thunks<T: plimsoll_core::thunk::ThunkList>(mut self) -> Self {
            self.thunks.change(T::register_in);
            self
        }

        /// Registers an action and the thunk of its `then`. Only a
        /// [worker](crate::Plimsoll::worker) runs it.
        pub fn action<A: plimsoll_core::action::Action>(mut self) -> Self {
            self.thunks.change(|registry| registry.action::<A>().map(drop));
            self
        }

        /// Registers a query function. A remote handle needs that only for calls by name, as over
        /// HTTP.
        pub fn query<Q: plimsoll_core::thunk::QueryFn>(mut self) -> Self {
            self.thunks.change(|registry| registry.query::<Q>().map(drop));
            self
        }

        /// Registers a table, which thunks and queries may then use. An embedded database or a node
        /// fails to open if the change of its definition is unsafe. The catalog takes the
        /// definition when the database opens or the cluster switches to this build. Its indexes
        /// are then built and its migrations run, and the calls that need them wait.
        ///
        /// A remote handle does not change the catalog.
        pub fn table(mut self, table: impl Into<plimsoll_core::table::Definition>) -> Self {
            self.thunks.change(|registry| registry.table(table).map(drop));
            self
        }

        /// Registers a feed, see [`Registry::feed`](crate::thunk::Registry::feed).
        pub fn feed<K, V>(mut self, feed: plimsoll_core::table::Feed<K, V>) -> Self {
            self.thunks.change(|registry| registry.feed(feed).map(drop));
            self
        }

        /// Replaces all that was registered before, the built-in thunks too, by this registry.
        /// [`Registry::with_builtins`](crate::thunk::Registry::with_builtins) includes those.
        pub fn registry(mut self, registry: plimsoll_core::thunk::Registry) -> Self {
            self.thunks.replace(registry);
            self
        }
    };
}
pub(crate) use registration_methods;

/// The thunks, or why one of them cannot be registered. Opening a database with them returns that
/// error.
#[derive(Debug)]
pub(crate) struct Thunks {
    registry: Result<Registry, RegistryError>,
    evaluates_twice: bool,
    has_probation: bool,
}

impl Thunks {
    pub(crate) fn of(registry: Registry) -> Self {
        Self {
            registry: Ok(registry),
            evaluates_twice: false,
            has_probation: true,
        }
    }

    /// Replaces all thunks by these.
    pub(crate) fn replace(&mut self, registry: Registry) {
        self.registry = Ok(registry);
    }

    /// The first error is kept until the builder opens.
    pub(crate) fn change(&mut self, change: impl FnOnce(&mut Registry) -> Result<(), RegistryError>) {
        if let Ok(registry) = &mut self.registry
            && let Err(error) = change(registry)
        {
            self.registry = Err(error);
        }
    }

    /// [Evaluates all thunks twice](Registry::evaluate_twice), also those that are registered
    /// later.
    pub(crate) fn evaluate_twice(&mut self) {
        self.evaluates_twice = true;
        self.has_probation = true;
    }

    /// Repeats no call, unless the registry does so by itself.
    pub(crate) fn evaluate_once(&mut self) {
        self.evaluates_twice = false;
        self.has_probation = false;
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
        #[cfg(feature = "arrow")]
        if !plimsoll_core::thunk::arrow::are_bytes_unchanged() {
            return Err(OpenError::Build {
                id: "arrow 60.1.0".to_owned(),
                why: "this program's Arrow writes other bytes, which would change logged transactions, so nothing \
                      was opened; build it again after `cargo update arrow-ipc --precise 60.1.0`, and likewise for \
                      the other `arrow-*` crates",
            });
        }
        let has_probation = self.has_probation;
        let mut registry = self.into_client_registry()?;
        if !has_probation {
            registry.end_probation();
        }
        registry.seal();
        Ok(registry)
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
