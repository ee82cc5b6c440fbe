//! The thunks that a process has. More can be added while it runs.

use std::sync::{Arc, PoisonError, RwLock};
use std::sync::{Mutex, MutexGuard};

use crate::runtime::time::uptime;
use plimsoll_core::groups::Layout;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::thunk::meter::Figures;
use plimsoll_core::thunk::{Registry, RegistryError, Thunk};
use plimsoll_engine::engine::Rollout;

/// The registry of the replicas and handles of one database in this process.
pub(crate) struct Code {
    registry: RwLock<Arc<Registry>>,
    /// What the node's engine knows of builds.
    pub(crate) rollout: Arc<Mutex<Rollout>>,
}

impl Code {
    pub(crate) fn new(mut registry: Registry) -> Arc<Self> {
        registry.measure_by(uptime);
        Arc::new(Self {
            registry: RwLock::new(Arc::new(registry)),
            rollout: Arc::default(),
        })
    }

    /// The present registry. It never changes: registering a thunk replaces it by another one.
    pub(crate) fn current(&self) -> Arc<Registry> {
        Arc::clone(&self.registry.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Notes that the database has groups, which must know the keys of a transaction beforehand.
    pub(crate) fn on_groups(&self, layout: &Arc<Layout>) {
        layout.divide(Arc::make_mut(
            &mut self.registry.write().unwrap_or_else(PoisonError::into_inner),
        ));
    }

    pub(crate) fn figures(&self) -> Vec<Figures> {
        self.current().figures()
    }

    pub(crate) fn rollout(&self) -> MutexGuard<'_, Rollout> {
        self.rollout.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn active(&self) -> Option<Build> {
        self.rollout().active.as_ref().map(|active| active.build)
    }

    pub(crate) fn register<T: Thunk>(&self) -> Result<(), RegistryError> {
        let mut current = self.registry.write().unwrap_or_else(PoisonError::into_inner);
        let mut registry = Registry::clone(&current);
        registry.register::<T>()?;
        *current = Arc::new(registry);
        Ok(())
    }
}
