//! The metric of the catalog.

use plimsoll::Plimsoll;
use plimsoll::query::{ReadMode, Scan};
use plimsoll::table::catalog::TABLES;
use plimsoll_core::table::own::has_failed;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio::time::timeout;

use crate::jobs::READ_WITHIN;

/// Adds the number of failed builds, unless the catalog cannot be read now.
pub(crate) async fn register(registry: &mut Registry, database: &Plimsoll) {
    let reading = database.rows(ReadMode::Snapshot, TABLES, Scan::forward(TABLES.all(), usize::MAX));
    if let Ok(Ok(tables)) = timeout(READ_WITHIN, reading).await {
        let failed = tables.iter().filter(|(_, state)| has_failed(state)).count();
        let help = "Tables whose index build or migration has failed over duplicates or unreadable rows";
        registry.register("tables_failed", help, ConstGauge::new(failed as i64));
    }
}
