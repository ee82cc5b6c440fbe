//! Internal thunks: thunks, jobs and actions call them, and no client does.

use plimsoll::action::{Action, ActionError, Failed, Run, action};
use plimsoll::prelude::*;

use super::{STRICT, also_with_groups, builder, until};
use crate::loopback::Cluster;

also_with_groups!(thunks_jobs_and_actions_call_an_internal_thunk_and_a_handle_cannot);

const PAID: Table<String, bool> = Table::new("paid");

#[thunk(internal)]
fn mark(tx: &mut Evaluation<'_>, by: &str) -> Result<(), Abort> {
    PAID.put(tx, by, &true)
}

#[thunk(internal, writes(PAID.key(by)))]
fn mark_declared(tx: &mut Evaluation<'_>, by: &str) -> Result<(), Abort> {
    PAID.put(tx, by, &true)
}

#[action(then = charged)]
async fn charge(_: Run<'_, ()>) -> Result<(), ActionError> {
    Ok(())
}

#[thunk]
fn charged(tx: &mut Evaluation<'_>, _call: Charge, result: Result<(), Failed>) -> Result<(), Abort> {
    PAID.put(tx, "action", &result.is_ok())
}

#[thunk]
fn order(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    tx.call(&mark("thunk"))?;
    tx.schedule(tx.now().hlc, &mark("job"))?;
    charge().enqueue(tx).map(drop)
}

async fn assert_refuses(database: &Plimsoll) {
    let errors = [
        database.submit(&mark("client")).await.unwrap_err().to_string(),
        database.submit(&mark_declared("client")).await.unwrap_err().to_string(),
        database
            .submit(&charged(charge(), Ok(())))
            .await
            .unwrap_err()
            .to_string(),
        database.dry_run(&mark("client")).await.unwrap_err().to_string(),
        database
            .staged(async |_| Ok(mark("client")))
            .await
            .unwrap_err()
            .to_string(),
    ];
    for error in errors {
        assert!(error.contains("is internal"), "{error}");
    }
    assert_eq!(database.row(STRICT, PAID, "client").await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn thunks_jobs_and_actions_call_an_internal_thunk_and_a_handle_cannot() {
    let builder = builder()
        .thunks::<(Mark, MarkDeclared, Order)>()
        .table(PAID)
        .action::<Charge>();
    let database = builder.open().await.unwrap();
    tokio::spawn(database.worker(()).action::<Charge>().run());
    database.submit(&order()).await.unwrap();
    for by in ["thunk", "job", "action"] {
        until(by, async || database.row(STRICT, PAID, by).await.unwrap() == Some(true)).await;
    }
    assert_refuses(&database).await;
    database.shutdown().await;
}

mod earlier {
    use super::*;

    #[thunk]
    pub(super) fn mark(tx: &mut Evaluation<'_>, by: &str) -> Result<(), Abort> {
        PAID.put(tx, by, &true)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_refuses_it_from_a_client_whose_build_has_it_as_an_ordinary_thunk() {
    let cluster = Cluster::begun("internal-thunks", 1, 1, crate::shape::cluster(1));
    let node = cluster.node(1, cluster.credentials(Some(1)));
    let node = node
        .thunks::<(Mark, MarkDeclared)>()
        .table(PAID)
        .action::<Charge>()
        .open()
        .await
        .unwrap();
    let client = cluster.client(&[1]).await;
    client.register::<earlier::Mark>().await.unwrap();
    let error = client.submit(&earlier::mark("client")).await.unwrap_err().to_string();
    assert!(error.contains("is internal"), "{error}");
    assert_refuses(&node).await;
}
