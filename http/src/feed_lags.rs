//! How far the consumers of feeds are behind, for the status page and the metrics.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;

use plimsoll::Plimsoll;
use plimsoll::query::Scan;
use plimsoll::runtime::{ReadError, Snapshot};
use plimsoll::table::catalog::TABLES;
use plimsoll_core::feed::access::feeds;
use plimsoll_engine::client::consumer::lag::{FeedLag, lags};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type Labels = [(&'static str, String); 2];

/// The states of feeds can be read only table by table, so this finds those of the tables that the
/// catalog or this build knows.
pub(crate) async fn read(database: &Plimsoll, snapshot: &Snapshot) -> Result<Vec<FeedLag>, ReadError> {
    let registry = database.registry();
    let mut tables = BTreeSet::from_iter(feeds(&registry).map(|(_, table)| table.to_owned()));
    tables.extend(registry.tables().map(|table| table.name().to_owned()));
    let mut catalog = snapshot.rows(TABLES, Scan::forward(TABLES.all(), usize::MAX));
    while let Some((name, _)) = catalog.next().await? {
        tables.insert(name);
    }
    lags(tables, snapshot.at(), |query| snapshot.read(query)).await
}

pub(crate) fn register(registry: &mut Registry, feeds: &[FeedLag]) {
    let [lag, lapse]: [Family<Labels, Gauge<f64, AtomicU64>>; 2] = Default::default();
    for feed in feeds {
        let labels = &[("table", feed.name.table.clone()), ("feed", feed.name.feed.clone())];
        lag.get_or_create(labels).set(feed.lag.as_secs_f64());
        lapse.get_or_create(labels).set(feed.lapses_in.as_secs_f64());
    }
    let help = "About how long the oldest change has waited for the feed's consumer";
    registry.register("feed_lag_seconds", help, lag);
    let help = "Time until the feed drops its changes, unless it is consumed; 0 once it has";
    registry.register("feed_lapse_seconds", help, lapse);
}
