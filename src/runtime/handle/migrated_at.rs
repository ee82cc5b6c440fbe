//! From which snapshot on a handle need not wait for the program's migrations.

use std::sync::atomic::{AtomicU64, Ordering};

use plimsoll_core::table::Definition;
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::Hlc;

/// The earliest snapshot in which all migrations of the program were seen done, or [`Hlc::MAX`].
pub(super) struct MigratedAt(AtomicU64);

impl MigratedAt {
    pub(super) fn of(registry: &Registry) -> Self {
        let migrated_at = Self(AtomicU64::new(Hlc::ZERO.bits()));
        migrated_at.forget(registry);
        migrated_at
    }

    pub(super) fn forget(&self, registry: &Registry) {
        if migrating(registry).next().is_some() {
            self.0.store(Hlc::MAX.bits(), Ordering::Relaxed);
        }
    }

    /// Notes that they are done in this snapshot.
    pub(super) fn lower_to(&self, at: Hlc) {
        self.0.fetch_min(at.bits(), Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn get(&self) -> Hlc {
        Hlc::from_bits(self.0.load(Ordering::Relaxed))
    }

    #[inline]
    pub(super) fn is_unknown(&self) -> bool {
        self.get() == Hlc::MAX
    }
}

/// The tables with migrations for which calls wait.
pub(super) fn migrating(registry: &Registry) -> impl Iterator<Item = &Definition> {
    registry.tables().filter(|table| !table.awaited_migrations().is_empty())
}
