//! A client with a scope of keys schedules jobs and enqueues actions, which stay within that scope.

use plimsoll::action::{ACTIONS, Action, ActionError, Failed, Run, action};
use plimsoll::prelude::*;
use plimsoll::role::Client;
use plimsoll::schedule::{FAILURES, JOBS, JobId};
use plimsoll_core::thunk::administer::{Administer, SortedBatch};

use super::{HOUR, STRICT, all, also_with_groups, builder, until};

/// Writes the key after so many further jobs.
#[thunk]
fn write_later(tx: &mut Evaluation<'_>, key: String, jobs: u8) -> Result<(), Abort> {
    match jobs {
        0 => tx.put(&key.as_str().into(), "written".into()),
        _ => tx.schedule(tx.now().hlc, &WriteLater { key, jobs: jobs - 1 }).map(drop),
    }
}

#[action(name = "fetch", then = fetched)]
async fn fetch(_run: Run<'_, ()>, key: String) -> Result<String, ActionError> {
    Ok(key)
}

#[thunk]
fn fetched(tx: &mut Evaluation<'_>, _call: Fetch, key: Result<String, Failed>) -> Result<(), Abort> {
    tx.call(&write_later(key.unwrap(), 0))
}

#[thunk]
fn order(tx: &mut Evaluation<'_>, key: String) -> Result<(), Abort> {
    fetch(key).enqueue(tx).map(drop)
}

#[thunk]
fn hourly(tx: &mut Evaluation<'_>, name: &str, stops: bool) -> Result<(), Abort> {
    match stops {
        true => tx.cancel(JobId::named(name)).map(drop),
        false => tx.schedule_every(name, HOUR, &write_later("ann/hourly", 0)).map(drop),
    }
}

/// The database, and the handle of a client that may touch only `ann/`.
async fn open() -> (Plimsoll, Plimsoll) {
    let database = builder().thunks::<(WriteLater, Order, Hourly)>().action::<Fetch>();
    let database = database.open().await.unwrap();
    let mut ann: Client = "ann".parse().unwrap();
    ann.scope.keys.push("ann/".into());
    (database.clone(), database.limited_to(ann))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_its_children_and_a_then_touch_only_what_their_client_may() {
    let (database, ann) = open().await;
    tokio::spawn(database.worker(()).action::<Fetch>().run());
    for owner in ["ann", "bob"] {
        ann.submit(&write_later(format!("{owner}/job"), 1)).await.unwrap();
        ann.submit(&write_later(format!("{owner}/child"), 2)).await.unwrap();
        ann.submit(&order(format!("{owner}/then"))).await.unwrap();
    }
    until("all have ended", async || {
        all(&database, FAILURES).await.len() == 3
            && all(&database, ACTIONS).await.is_empty()
            && all(&database, JOBS).await.is_empty()
    })
    .await;
    for name in ["job", "child", "then"] {
        assert!(database.get(format!("ann/{name}").as_str()).await.unwrap().is_some());
        assert_eq!(database.get(format!("bob/{name}").as_str()).await, Ok(None));
    }
    let failures = all(&database, FAILURES).await;
    assert!(
        failures
            .iter()
            .all(|(_, failure)| failure.error.contains("outside the scope"))
    );
    ann.rows(STRICT, ACTIONS, Scan::forward(ACTIONS.all(), 1))
        .await
        .unwrap_err();

    let failed = failures.into_iter().map(|(id, _)| id).collect();
    database.submit(&Administer::Cancel(failed)).await.unwrap();
    let left = database.scan(KeyRange::prefix("~plimsoll.scopes".into()), 1).await;
    assert_eq!(left, Ok(vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_replaces_and_cancels_only_its_own_jobs_and_makes_up_none() {
    let (database, ann) = open().await;
    database.submit(&hourly("other", false)).await.unwrap();
    for stops in [false, false, true] {
        ann.submit(&hourly("own", stops)).await.unwrap();
        let error = ann.submit(&hourly("other", stops)).await.unwrap_err().to_string();
        assert!(error.contains("not scheduled within this client's scope"), "{error}");
    }
    assert_eq!(all(&database, JOBS).await.len(), 1);

    let mut worker: Client = "worker".parse().unwrap();
    worker.scope.keys.push("~plimsoll.".into());
    let load = Administer::Load(vec![(JobId::named("other").job_key(), None)]);
    let worker = database.limited_to(worker);
    worker.submit(&load).await.unwrap_err();
    let error = worker.submit(&Administer::LoadSorted(SortedBatch::of(&[]))).await;
    assert!(error.unwrap_err().to_string().contains("a scope of keys"));
    assert_eq!(all(&database, JOBS).await.len(), 1);
}

also_with_groups!(a_job_its_children_and_a_then_touch_only_what_their_client_may);
