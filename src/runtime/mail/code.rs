//! The thunks that a process has. More can be added while it runs.

use std::sync::{Arc, PoisonError, RwLock};

use crate::groups::Layout;
use crate::thunk::{Registry, RegistryError, Thunk};

/// The registry of the replicas and handles of one database in this process.
pub(crate) struct Code(RwLock<Arc<Registry>>);

impl Code {
    pub(crate) fn new(registry: Registry) -> Arc<Self> {
        Arc::new(Self(RwLock::new(Arc::new(registry))))
    }

    /// The present registry. It never changes: registering a thunk replaces it by another one.
    pub(crate) fn current(&self) -> Arc<Registry> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Notes that the database has groups, which must know the keys of a transaction beforehand.
    pub(crate) fn on_groups(&self, layout: &Arc<Layout>) {
        layout.divide(Arc::make_mut(
            &mut self.0.write().unwrap_or_else(PoisonError::into_inner),
        ));
    }

    pub(crate) fn register<T: Thunk>(&self) -> Result<(), RegistryError> {
        let mut current = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let mut registry = Registry::clone(&current);
        registry.register::<T>()?;
        *current = Arc::new(registry);
        Ok(())
    }
}
