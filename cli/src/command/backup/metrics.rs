//! The metrics of `backup --follow`, in the text format of Prometheus.

use std::net::SocketAddr;

use axum::Router;
use axum::http::header::CACHE_CONTROL;
use axum::routing::get;
use plimsoll_backup::{Archive, Progress};
use tokio::net::TcpListener;

use crate::command::Failure;

/// Answers `/metrics` at this address until the process ends.
pub(super) async fn serve(address: SocketAddr, archive: Archive) -> Result<(), Failure> {
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(|error| Failure::Failed(format!("cannot serve metrics at {address}: {error}")))?;
    let metrics = async move || ([(CACHE_CONTROL, "no-store")], text(archive.progress()));
    let router = Router::new().route("/metrics", get(metrics));
    tokio::spawn(plimsoll_http::serve(listener, router));
    Ok(())
}

fn text(progress: Progress) -> String {
    let upto_s = progress.upto.map_or(0, |upto| upto.unix_millis() / 1000);
    let all = [
        (
            "restorable_timestamp_seconds",
            "gauge",
            "The last moment that can be restored; 0 if none",
            upto_s,
        ),
        ("gaps_total", "counter", "Times that changes were missed", progress.gaps),
        (
            "gap_timestamp_seconds",
            "gauge",
            "When this process last noticed a gap; 0 if never",
            progress.last_gap.map_or(0, |gap| gap.unix_millis() / 1000),
        ),
        (
            "store_errors_total",
            "counter",
            "Requests to the store that failed and were repeated",
            progress.store_errors,
        ),
    ];
    let lines = all.map(|(name, kind, help, value)| {
        let name = format!("plimsoll_backup_{name}");
        format!("# HELP {name} {help}.\n# TYPE {name} {kind}\n{name} {value}\n")
    });
    lines.concat()
}
