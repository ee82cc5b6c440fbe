//! What the pages without a token take from the catalog.

use plimsoll::Plimsoll;
use plimsoll::query::{ReadMode, Scan};
use plimsoll::runtime::ReplicaStatus;
use plimsoll::table::catalog::{TABLES, TableState};
use plimsoll_core::table::own::has_failed;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio::time::timeout;

use crate::jobs::READ_WITHIN;

/// The registered tables, unless they cannot be read now.
pub(crate) struct Catalog(Option<Vec<(String, TableState)>>);

impl Catalog {
    pub(crate) async fn read(database: &Plimsoll) -> Self {
        let reading = database.rows(ReadMode::Snapshot, TABLES, Scan::forward(TABLES.all(), usize::MAX));
        Self(timeout(READ_WITHIN, reading).await.ok().and_then(Result::ok))
    }

    /// Leaves only the names of registered tables and their indexes among the sizes. The store takes
    /// whatever precedes a zero byte in a key for a table's name, and that may be a user's data.
    pub(crate) fn hide_other_names(&self, status: &mut ReplicaStatus) {
        status.tables.keep_names(|name| {
            let mut tables = self.0.iter().flatten();
            tables.any(|(table, state)| table == name || state.indexes.iter().any(|index| index.name == name))
        });
    }

    /// Adds the number of failed builds.
    pub(crate) fn register(&self, registry: &mut Registry) {
        let Some(tables) = &self.0 else { return };
        let failed = tables.iter().filter(|(_, state)| has_failed(state)).count();
        let help = "Tables whose index build or migration has failed over duplicates or unreadable rows";
        registry.register("tables_failed", help, ConstGauge::new(failed as i64));
    }
}
