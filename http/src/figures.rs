//! The metrics by function.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use plimsoll::id::NodeId;
use plimsoll_core::thunk::meter::Figures;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type Labels = [(&'static str, String); 3];

/// The versions of a thunk share their series.
pub(crate) fn register(registry: &mut Registry, nodes: &BTreeMap<NodeId, Vec<Figures>>) {
    let [calls, aborts, panics]: [Family<Labels, Counter>; 3] = Default::default();
    let seconds = Family::<Labels, Counter<f64, AtomicU64>>::default();
    let [cost, subscribers]: [Family<Labels, Gauge<f64, AtomicU64>>; 2] = Default::default();
    for (node, all) in nodes {
        for figures in all {
            let labels = &[
                ("node", node.to_string()),
                ("kind", figures.kind().to_owned()),
                ("function", figures.function.name.to_string()),
            ];
            calls.get_or_create(labels).inc_by(figures.calls);
            aborts.get_or_create(labels).inc_by(figures.aborts);
            panics.get_or_create(labels).inc_by(figures.panics);
            seconds.get_or_create(labels).inc_by(figures.time.as_secs_f64());
            let highest = cost.get_or_create(labels);
            highest.set(
                highest
                    .get()
                    .max(figures.highest_cost as f64 / figures.cost_limit as f64),
            );
            if figures.is_query {
                subscribers.get_or_create(labels).set(figures.subscribers as f64);
            }
        }
    }
    registry.register(
        "function_calls",
        "Calls of a thunk or query that the node has run",
        calls,
    );
    registry.register("function_aborts", "Calls that aborted, including panics", aborts);
    registry.register("function_panics", "Calls that panicked", panics);
    registry.register("function_seconds", "Time in a function's code and its reads", seconds);
    registry.register(
        "function_cost_ratio",
        "Highest cost of a call, as a share of the limit",
        cost,
    );
    registry.register(
        "function_subscribers",
        "Live subscriptions that the node serves",
        subscribers,
    );
}
