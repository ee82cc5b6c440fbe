//! What the metrics and the status page say of actions and feeds.

use plimsoll::action::{Action, ActionError, Failed, Run, action};
use plimsoll::prelude::*;
use plimsoll::table::Feed;
use plimsoll::thunk::DeleteRange;
use plimsoll::time::Hlc;
use plimsoll_http::Access;
use serde_json::{Value, json};

use super::{Duration, Service, sleep, timeout};

const NOTES: Table<u32, u32> = Table::new("notes");
const COPY: Feed<u32, u32> = Feed::new("\"copy\"", NOTES);

#[action(name = "charge", attempts = 1, then = charged)]
async fn charge(_: Run<'_, ()>, order: u32) -> Result<(), ActionError> {
    match order {
        0 => Ok(()),
        _ => Err(ActionError::Retry("secret".into())),
    }
}

#[thunk]
fn charged(_: &mut Evaluation<'_>, _call: Charge, result: Result<(), Failed>) -> Result<(), Abort> {
    result.map_err(|unknown| Abort::Refused(unknown.to_string()))
}

/// The first mail never returns.
#[action(name = "<b>mail</b>", timeout = "1h")]
async fn mail(_: Run<'_, ()>, number: u32) -> Result<(), ActionError> {
    match number {
        0 => std::future::pending().await,
        _ => Err(ActionError::Fail("secret".into())),
    }
}

/// No worker runs it.
#[action(name = "ship")]
async fn ship(_: Run<'_, ()>) -> Result<(), ActionError> {
    Ok(())
}

#[thunk]
fn order(tx: &mut Evaluation<'_>, charges: u32, mails: u32) -> Result<(), Abort> {
    (0..charges).try_for_each(|order| charge(order).enqueue(tx).map(drop))?;
    (0..mails).try_for_each(|number| mail(number).enqueue(tx).map(drop))?;
    ship().enqueue(tx)?;
    ship()
        .enqueue_at(tx, Hlc::from_unix_millis(4_102_444_800_000))
        .map(drop)
}

type Accepts<'a> = &'a dyn Fn(f64) -> bool;

impl Service {
    /// Waits for a scrape in which each of these series has a value that is accepted.
    async fn scrapes(&self, series: &[(&str, Accepts<'_>)]) {
        let mut text = String::new();
        let value = |text: &str, name: &str| {
            let prefix = format!("plimsoll_{name} ");
            text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok())
        };
        let settled = timeout(Duration::from_secs(120), async {
            while !series
                .iter()
                .all(|(name, accepts)| value(&text, name).is_some_and(accepts))
            {
                sleep(Duration::from_millis(100)).await;
                text = self.get("/metrics").await.text().to_owned();
            }
        });
        assert!(settled.await.is_ok(), "{text}");
    }

    async fn shows(&self, accepts: impl Fn(&Value) -> bool) -> Value {
        let mut found = Value::Null;
        let settled = timeout(Duration::from_secs(120), async {
            while !accepts(&found) {
                sleep(Duration::from_millis(100)).await;
                found = self.get("/status/cluster").await.json();
            }
        });
        assert!(settled.await.is_ok(), "{found:#}");
        found
    }
}

async fn shop(charges: u32, mails: u32) -> Service {
    let builder = crate::shape::builder().thunk::<Order>().action::<Charge>();
    let database = builder
        .action::<Mail>()
        .action::<Ship>()
        .table(NOTES)
        .open()
        .await
        .unwrap();
    database.submit(&order(charges, mails)).await.unwrap();
    let worker = database.worker(()).action::<Charge>().action::<Mail>();
    tokio::spawn(worker.at_once(256).run());
    Service::of(database, Access::Closed).await
}

/// The test of the page in a browser reads the same file.
fn pinned(part: &str) -> Value {
    let all: Value = serde_json::from_str(include_str!("../monitoring/effects.json")).unwrap();
    all[part].clone()
}

/// The entries of a list, without the figures that depend on the machine's speed.
fn untimed(list: &Value) -> Value {
    match list {
        Value::Array(entries) => entries.iter().map(untimed).collect(),
        Value::Object(fields) => {
            let kept = |(name, value): (&String, &Value)| match name.ends_with("_ms") {
                true => (name.clone(), json!(value.is_u64())),
                false => (name.clone(), untimed(value)),
            };
            Value::Object(fields.iter().map(kept).collect())
        }
        other => other.clone(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_name_has_its_figures_and_a_refused_outcome_counts_once() {
    let service = shop(4, 3).await;
    let expected = untimed(&pinned("actions"));
    let found = service.shows(|found| untimed(&found["actions"]) == expected).await;
    let failed = json!({ "action <b>mail</b>": 2, "action charge": 3 });
    assert_eq!(found["schedule"]["failed"], failed);
    assert!(!found.to_string().contains("secret"), "{found:#}");
    let is = |expected: f64| move |value: f64| value == expected;
    service
        .scrapes(&[
            ("jobs_failed", &is(5.0)),
            ("jobs_waiting", &is(3.0)),
            (r#"action_failed{action="charge"}"#, &is(3.0)),
            (
                r#"action_attempts_total{action="charge",outcome="succeeded"}"#,
                &is(1.0),
            ),
            (r#"action_attempts_total{action="charge",outcome="failed"}"#, &is(3.0)),
            (r#"action_attempt_seconds_total{action="charge"}"#, &f64::is_finite),
            (r#"action_running{action="<b>mail</b>"}"#, &is(1.0)),
            (r#"action_waiting{action="<b>mail</b>"}"#, &is(0.0)),
            (r#"action_late_seconds{action="<b>mail</b>"}"#, &is(0.0)),
            (r#"action_waiting{action="ship"}"#, &is(2.0)),
            (r#"action_late_seconds{action="ship"}"#, &|late| late > 0.0),
        ])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn more_failures_of_one_name_than_are_counted_hide_no_other() {
    let service = shop(4, 1_010).await;
    let failed = json!({ "action <b>mail</b>": 1_000, "action charge": 3 });
    let found = service.shows(|found| found["schedule"]["failed"] == failed).await;
    assert_eq!([0, 1].map(|name| &found["actions"][name]["more_failed"]), [true, false]);
    service.scrapes(&[("jobs_failed", &|failed| failed == 100.0)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_lags_while_its_consumer_is_away_and_lapses_with_a_cleared_table() {
    const LAG: &str = r#"feed_lag_seconds{table="notes",feed="\"copy\""}"#;
    const LAPSE: &str = r#"feed_lapse_seconds{table="notes",feed="\"copy\""}"#;
    // Only the table is registered, as for a consumer in another program.
    let database = crate::shape::builder().table(NOTES).open().await.unwrap();
    let service = Service::of(database.clone(), Access::Closed).await;
    let mut consumer = database.consume(COPY, None).await.unwrap();
    consumer.next().await.unwrap().acknowledge().await.unwrap();
    let is_a_week = |seconds| (604_000.0..=604_800.0).contains(&seconds);
    service.scrapes(&[(LAG, &|lag| lag == 0.0), (LAPSE, &is_a_week)]).await;

    database.submit(&NOTES.putting(1, &1).unwrap()).await.unwrap();
    service.scrapes(&[(LAG, &|lag| lag > 0.2)]).await;
    let expected = untimed(&pinned("feeds"));
    service.shows(|found| untimed(&found["feeds"]) == expected).await;
    consumer.next().await.unwrap().acknowledge().await.unwrap();
    service.scrapes(&[(LAG, &|lag| lag == 0.0)]).await;

    database.submit(&DeleteRange { range: NOTES.all() }).await.unwrap();
    service.scrapes(&[(LAPSE, &|seconds| seconds == 0.0)]).await;
}
