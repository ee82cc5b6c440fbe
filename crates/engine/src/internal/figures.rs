//! Figures by function.

use std::collections::BTreeMap;

use plimsoll_core::thunk::Registry;
pub use plimsoll_core::thunk::meter::{Clock, Figures};
use plimsoll_core::transaction::ThunkId;

/// Begins to count and time the program's functions, from zero.
pub fn measure(registry: &mut Registry, clock: Clock) {
    registry.measure_by(clock);
}

/// The figures of the functions that have been used.
pub fn of(registry: &Registry) -> Vec<Figures> {
    registry.figures()
}

/// Notes that subscriptions to a query have begun or ended.
pub fn add_subscribers(registry: &Registry, query: &ThunkId, change: i64) {
    if let Some((Some(meter), _)) = registry.query_meters(query) {
        meter.add_subscribers(change);
    }
}

/// Combines the figures of several nodes, with the longest time first. Every replica evaluates a
/// thunk, so that gets the highest figure of any node, while those of a query add up.
pub fn combined<'a>(all: impl IntoIterator<Item = &'a Figures>) -> Vec<Figures> {
    let mut by_function = BTreeMap::<_, Figures>::new();
    for one in all {
        let join = if one.is_query { u64::saturating_add } else { u64::max };
        let add = |sum: &mut Figures| {
            sum.calls = join(sum.calls, one.calls);
            sum.aborts = join(sum.aborts, one.aborts);
            sum.panics = join(sum.panics, one.panics);
            sum.subscribers = join(sum.subscribers, one.subscribers);
            sum.highest_cost = sum.highest_cost.max(one.highest_cost);
            sum.time = match one.is_query {
                true => sum.time.saturating_add(one.time),
                false => sum.time.max(one.time),
            };
        };
        let entry = by_function.entry((&one.function, one.is_query));
        entry.and_modify(add).or_insert_with(|| one.clone());
    }
    let mut combined = Vec::from_iter(by_function.into_values());
    combined.sort_by_key(|figures| std::cmp::Reverse(figures.time));
    combined
}

/// The figures of a function in the status page's JSON, and in that of `plimsoll functions`.
pub fn shown(figures: &Figures) -> impl serde::Serialize {
    #[derive(serde::Serialize)]
    struct Shown<'a> {
        name: &'a str,
        kind: &'static str,
        version: Option<u32>,
        calls: u64,
        aborts: u64,
        panics: u64,
        time_ms: f64,
        highest_cost: u64,
        cost_limit: u64,
        costly: bool,
        subscribers: u64,
    }
    Shown {
        name: &figures.function.name,
        kind: figures.kind(),
        version: (!figures.is_query).then_some(figures.function.version),
        calls: figures.calls,
        aborts: figures.aborts,
        panics: figures.panics,
        time_ms: figures.time.as_secs_f64() * 1e3,
        highest_cost: figures.highest_cost,
        cost_limit: figures.cost_limit,
        costly: figures.is_costly(),
        subscribers: figures.subscribers,
    }
}
