//! What the log says of one transaction: over all nodes, and in the spans of its client.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::sync::{Arc, Mutex};

use crate::support::{Cluster, PATIENCE};
use plimsoll::Plimsoll;
use plimsoll::thunk::Put;
use serde_json::Value;
use tokio::time::{sleep, timeout};
use tracing::Instrument;
use tracing::span::{Attributes, Id};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;

/// What the log of a node says of a transaction, line by line.
fn said(cluster: &Cluster, node: u32, id: &str) -> Vec<String> {
    let log = cluster.log(node);
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let of_it = lines.filter(|line| line["target"] == "plimsoll::transaction" && line["fields"]["id"] == id);
    let messages = of_it.map(|line| {
        let fields = &line["fields"];
        assert_eq!(fields["node"], format!("n{node}"), "{line}");
        assert!(fields["at"].is_string(), "{line}");
        fields["message"].as_str().unwrap().to_owned()
    });
    messages.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_followed_over_all_nodes_by_its_id() {
    let mut cluster = Cluster::new(3);
    let settings = "log = \"json\"\nlog_level = \"warn,plimsoll::transaction=trace\"\n";
    for node in 1..=3 {
        cluster
            .start_with(node, &[1, 2, 3], settings, "\"message\":\"serves\"")
            .await;
    }
    let database = cluster.handle(&[1]).await;
    let entries = vec![("a".into(), plimsoll::key::Value::new(b"1"))];
    let committed = database.submit(&Put { entries }).await.unwrap();
    let (id, issuer) = (committed.id.to_string(), committed.timestamp.node.number());
    let all_say_so = async {
        for node in 1..=3 {
            let expected = match node == issuer {
                true => ["transaction issued", "transaction evaluated", "transaction answered"].as_slice(),
                false => &["transaction stored", "transaction evaluated"],
            };
            while said(&cluster, node, &id) != expected {
                sleep(std::time::Duration::from_millis(20)).await;
            }
        }
    };
    let waited = timeout(PATIENCE, all_say_so).await;
    let found = [1, 2, 3].map(|node| said(&cluster, node, &id));
    assert!(waited.is_ok(), "issued by n{issuer}: {found:?}");
    assert!(!cluster.log(1).contains("\"level\":\"INFO\""), "{}", cluster.log(1));
}

/// Notes each span, with the name of the one around it.
#[derive(Clone, Default)]
struct Spans(Arc<Mutex<Vec<(String, &'static str)>>>);

impl<S: tracing::Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Spans {
    fn on_new_span(&self, _: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let span = context.span(id).unwrap();
        let around = span.parent().map_or("", |parent| parent.name());
        let name = format!("{} {}", span.metadata().target(), span.name());
        self.0.lock().unwrap().push((name, around));
    }
}

#[tokio::test]
async fn a_submission_has_a_span_within_that_of_its_caller() {
    let spans = Spans::default();
    let database = Plimsoll::builder().in_memory().open().await.unwrap();
    let _log = tracing::subscriber::set_default(tracing_subscriber::registry().with(spans.clone()));
    let entries = vec![("a".into(), plimsoll::key::Value::new(b"1"))];
    let submitted = async { database.submit(&Put { entries }).await };
    submitted.instrument(tracing::info_span!("order")).await.unwrap();
    let found = spans.0.lock().unwrap().clone();
    let expected = ("plimsoll::transaction submit".to_owned(), "order");
    assert!(found.contains(&expected), "{found:?}");
}

#[test]
fn a_panic_reaches_the_log_without_its_escape_codes() {
    const CHILD: &str = "PANICKING_CHILD";
    if std::env::var_os(CHILD).is_some() {
        // It refuses the arguments of a test, and leaves its hook behind.
        let _ = plimsoll_cli::main_with(plimsoll_cli::registry());
        std::panic::catch_unwind(|| panic!("plain text")).unwrap_err();
        panic!("no user \x1b[2J\u{9b}\r");
    }
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child.args([
        "--nocapture",
        "--exact",
        "log::a_panic_reaches_the_log_without_its_escape_codes",
    ]);
    let log = String::from_utf8(child.env(CHILD, "1").output().unwrap().stderr).unwrap();
    assert!(
        log.contains(r"no user \u{1b}[2J\u{9b}\r") && log.contains("plain text"),
        "{log:?}"
    );
    assert!(!log.contains("\x1b[2J"), "{log:?}");
}

#[plimsoll::prelude::thunk]
fn stumble(_: &mut plimsoll::thunk::Evaluation<'_>) -> Result<(), plimsoll::transaction::Abort> {
    tracing::info!("about to stumble");
    panic!("on purpose");
}

/// The subscriber is that of the whole process, so a child runs the database.
#[tokio::test(flavor = "multi_thread")]
async fn a_thunks_lines_name_its_call_and_few_of_its_panics_are_logged() {
    const CHILD: &str = "STUMBLING_CHILD";
    const NAME: &str = "log::a_thunks_lines_name_its_call_and_few_of_its_panics_are_logged";
    if let Ok(id) = std::env::var(CHILD) {
        let filter = "info,plimsoll::thunk=debug".parse::<tracing_subscriber::filter::Targets>();
        let lines = tracing_subscriber::fmt::layer().json().with_writer(std::io::stderr);
        let log = tracing_subscriber::registry().with(filter.unwrap()).with(lines);
        tracing::subscriber::set_global_default(log).unwrap();
        let builder = Plimsoll::builder().in_memory().replicas(1).thunk::<Stumble>();
        let database = builder.open().await.unwrap();
        database.submit_as(id.parse().unwrap(), &stumble()).await.unwrap_err();
        let call = stumble();
        futures_util::future::join_all((0..200).map(|_| database.submit(&call))).await;
        while database.explain_panics().await.unwrap().len() < 3 {
            sleep(std::time::Duration::from_millis(10)).await;
        }
        return database.shutdown().await;
    }
    let id = Plimsoll::new_id().to_string();
    let mut child = tokio::process::Command::new(std::env::current_exe().unwrap());
    let output = child.args(["--exact", NAME]).env(CHILD, &id).output().await.unwrap();
    let log = String::from_utf8(output.stderr).unwrap();
    let lines = Vec::from_iter(log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()));

    let names_call = |fields: &Value| fields["thunk"] == "stumble" && fields["id"] == id;
    let own = lines
        .iter()
        .find(|line| line["fields"]["message"] == "about to stumble");
    assert!(own.is_some_and(|line| names_call(&line["span"])), "{log}");
    let panics = Vec::from_iter(lines.iter().filter(|line| line["fields"]["reason"] == "on purpose"));
    assert!(panics.iter().any(|line| names_call(&line["fields"])), "{log}");
    assert!(panics.len() <= 6, "{log}");
}
