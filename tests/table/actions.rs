//! Actions in an embedded database: attempts, results, cancelling, and what a worker refuses.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use plimsoll::action::{ACTIONS, Action, ActionError, ActionId, Failed, Pending, Run, action};
use plimsoll::decode_value;
use plimsoll::prelude::*;
use plimsoll::runtime::{ReadError, Unavailable, WorkerError};
use plimsoll::schedule::{FAILURES, JobId};
use plimsoll_core::action::attempt::Lease;
use plimsoll_core::action::steps::{Step, StepOf};
use plimsoll_core::thunk::administer::Administer;

use super::{HOUR, STRICT, all, also_with_groups, builder, until};
use crate::loopback::{Cluster, PATIENCE};

also_with_groups!(
    each_way_in_which_an_attempt_ends_gives_one_result,
    aborted_cancelled_and_future_actions_do_not_run,
    the_first_success_wins_and_an_outdated_failure_is_ignored,
    a_result_outlasts_an_abort_of_then,
    an_action_whose_then_refuses_an_unknown_outcome_is_kept_for_a_retry,
    no_action_is_leased_during_an_import,
);

const RESULTS: Table<String, Vec<Result<String, Failed>>> = Table::new("results");
const CLOSED: Table<(), bool> = Table::new("closed");

/// The argument and the key of each attempt.
type Calls = Arc<Mutex<Vec<(String, String)>>>;

#[action(attempts = 3, timeout = "200ms", backoff = "1ms", then = sent)]
async fn deliver(run: Run<'_, Calls>, how: &str) -> Result<String, ActionError> {
    run.state().lock().unwrap().push((how.into(), run.key().into()));
    match how {
        "flaky" if run.attempt() < 3 => Err(std::io::Error::other("reset"))?,
        "down" => Err(ActionError::Retry("€".repeat(1 << 20))),
        "declined" => Err(ActionError::Fail("no funds".into())),
        "panics" => panic!("on purpose"),
        "hangs" => std::future::pending().await,
        "large" => Ok("x".repeat(100_000)),
        _ => Ok(format!("attempt {}", run.attempt())),
    }
}

#[thunk]
fn sent(tx: &mut Evaluation<'_>, call: Deliver, result: Result<String, Failed>) -> Result<(), Abort> {
    let mut results = RESULTS.get(tx, &call.how)?.unwrap_or_default();
    results.push(result);
    RESULTS.put(tx, &call.how, &results)?;
    match CLOSED.get(tx, ())? {
        Some(true) => Err(Abort::Refused("closed".into())),
        _ => Ok(()),
    }
}

mod later {
    use super::*;

    #[action]
    pub(super) async fn deliver(_: Run<'_, ()>, how: &str, express: Option<&str>) -> Result<(), ActionError> {
        Err(ActionError::Fail(format!("{how} {express:?}")))
    }
}

#[thunk]
fn order(tx: &mut Evaluation<'_>, how: &str) -> Result<ActionId, Abort> {
    match how {
        "aborts" => deliver(how).enqueue(tx).and(Err(Abort::Refused("no".into()))),
        "future" => deliver(how).enqueue_at(tx, tx.now().hlc.plus(HOUR)),
        "soon" => deliver(how).enqueue_at(tx, tx.now().hlc.plus(Duration::from_millis(200))),
        "keyed" => deliver(how).enqueue_with_key(tx, "order 7"),
        "unset" => later::deliver(how, None).enqueue(tx),
        "express" => later::deliver(how, Some("yes")).enqueue(tx),
        _ => deliver(how).enqueue(tx),
    }
}

#[thunk]
fn revoke(tx: &mut Evaluation<'_>, id: ActionId) -> Result<bool, Abort> {
    id.cancel(tx)
}

#[thunk(writes("k"))]
fn declared(tx: &mut Evaluation<'_>) -> Result<ActionId, Abort> {
    deliver("").enqueue(tx)
}

async fn open() -> Plimsoll {
    let builder = builder().thunks::<(Order, Revoke, Declared)>();
    builder
        .action::<Deliver>()
        .table(RESULTS)
        .table(CLOSED)
        .open()
        .await
        .unwrap()
}

fn work(database: &Plimsoll) -> Calls {
    let calls = Calls::default();
    tokio::spawn(database.worker(calls.clone()).action::<Deliver>().at_once(2).run());
    calls
}

async fn enqueue(database: &Plimsoll, how: &str) -> ActionId {
    database.submit(&order(how)).await.unwrap().output
}

async fn pending(database: &Plimsoll, id: ActionId) -> Pending {
    database.row(STRICT, ACTIONS, id).await.unwrap().unwrap()
}

async fn result(database: &Plimsoll, how: &str) -> Result<String, Failed> {
    let read = async || database.row(STRICT, RESULTS, how).await.unwrap();
    until("the result is committed", async || read().await.is_some()).await;
    let [only] = read().await.unwrap().try_into().unwrap();
    only
}

async fn step(database: &Plimsoll, step: Step) -> Vec<Lease> {
    database.submit(&StepOf::<Deliver>::from(step)).await.unwrap().output
}

async fn lease(database: &Plimsoll, id: ActionId) -> Lease {
    let mut leases = Vec::new();
    until("the action is due", async || {
        leases = step(database, Step::Lease(vec![id])).await;
        !leases.is_empty()
    })
    .await;
    leases.remove(0)
}

async fn report(database: &Plimsoll, lease: &Lease, result: Result<String, ActionError>) {
    step(database, Step::Finish(lease.report::<Deliver>(result))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_way_in_which_an_attempt_ends_gives_one_result() {
    let database = open().await;
    let calls = work(&database);
    for (how, attempts, expected) in [
        ("fine", 1, "Ok(\"attempt 1"),
        ("flaky", 3, "Ok(\"attempt 3"),
        ("declined", 1, "Err(Refused(\"no funds"),
        ("down", 3, "Err(Unknown(\"€€"),
        ("panics", 3, "Err(Unknown(\"panicked: on purpose"),
        ("hangs", 3, "Err(Unknown(\"timed out after 200ms"),
        ("large", 1, "Err(Unknown(\"the output cannot be stored"),
    ] {
        let id = enqueue(&database, how).await;
        let found = format!("{:?}", result(&database, how).await);
        assert!(found.starts_with(expected) && found.len() < 1_100, "{how}: {found:.99}");
        let made = std::mem::take(&mut *calls.lock().unwrap());
        assert_eq!(made, vec![(how.to_owned(), id.to_string()); attempts]);
    }
    let left = database.scan(KeyRange::prefix("~plimsoll.actions".into()), 9).await;
    assert_eq!(left.unwrap(), []);
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_cancelled_and_future_actions_do_not_run() {
    let database = open().await;
    database.submit(&order("aborts")).await.unwrap_err();
    database.dry_run(&order("dry")).await.unwrap().outcome.unwrap();
    let (future, cancelled) = (
        enqueue(&database, "future").await,
        enqueue(&database, "cancelled").await,
    );
    assert!(database.submit(&revoke(cancelled)).await.unwrap().output);
    assert!(!database.submit(&revoke(cancelled)).await.unwrap().output);
    assert!(step(&database, Step::Lease(vec![future, cancelled])).await.is_empty());
    let calls = work(&database);
    enqueue(&database, "soon").await;
    result(&database, "soon").await.unwrap();
    assert!(calls.lock().unwrap().iter().all(|(how, _)| how == "soon"));
    assert_eq!(all(&database, ACTIONS).await.len(), 1);
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_of_the_program_gives_one_action_with_the_same_id_in_any_database() {
    let grouped = builder()
        .groups(4)
        .thunk::<Order>()
        .action::<Deliver>()
        .table(RESULTS)
        .table(CLOSED);
    let (database, other) = (open().await, grouped.open().await.unwrap());
    let id = enqueue(&database, "keyed").await;
    let attempt = lease(&database, id).await;
    assert_eq!(
        [enqueue(&database, "keyed").await, enqueue(&other, "keyed").await],
        [id; 2]
    );
    assert!(
        pending(&database, id).await.is_leased,
        "the second call changes nothing"
    );
    report(&database, &attempt, Ok("sent".into())).await;
    assert_eq!(result(&database, "keyed").await, Ok("sent".into()));
}

#[thunk]
fn order_twice(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    ["a", "a", "b"]
        .into_iter()
        .try_for_each(|how| deliver(how).enqueue(tx).map(drop))
}

#[thunk]
fn order_often(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    tx.schedule_every("orders", Duration::from_millis(50), &order_twice())
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_actions_of_one_run_and_of_later_runs_have_different_ids() {
    let builder = builder().thunks::<(OrderTwice, OrderOften)>();
    let database = builder
        .action::<Deliver>()
        .table(RESULTS)
        .table(CLOSED)
        .open()
        .await
        .unwrap();
    database.submit(&order_often()).await.unwrap();
    let count = async || all(&database, ACTIONS).await.len();
    until("three runs have enqueued theirs", async || count().await >= 9).await;
    let hows = all(&database, ACTIONS).await.into_iter();
    let (a, b): (Vec<_>, Vec<_>) =
        hows.partition(|(_, one)| decode_value::<Deliver>(&one.arguments).unwrap().how == "a");
    assert_eq!(a.len(), 2 * b.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_success_wins_and_an_outdated_failure_is_ignored() {
    let database = open().await;
    let id = enqueue(&database, "raced").await;
    let first = lease(&database, id).await;
    assert!(!database.submit(&revoke(id)).await.unwrap().output);
    report(&database, &first, Err("timed out".into())).await;
    let second = lease(&database, id).await;
    report(&database, &first, Err(ActionError::Fail("late".into()))).await;
    assert!(pending(&database, id).await.is_leased);
    report(&database, &first, Ok("first".into())).await;
    report(&database, &second, Ok("second".into())).await;
    assert_eq!(result(&database, "raced").await.unwrap(), "first");
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_outcome_is_unknown_if_the_worker_of_the_last_attempt_is_lost() {
    let database = open().await;
    let id = enqueue(&database, "lost").await;
    for _ in 1..Deliver::ATTEMPTS {
        report(&database, &lease(&database, id).await, Err("reset".into())).await;
    }
    lease(&database, id).await;
    let calls = work(&database);
    let expected = Failed::Unknown("the worker of attempt 3 has not reported".into());
    assert_eq!(result(&database, "lost").await, Err(expected));
    assert_eq!(*calls.lock().unwrap(), []);
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_outlasts_an_abort_of_then() {
    let database = open().await;
    database.submit(&CLOSED.putting((), &true).unwrap()).await.unwrap();
    let (calls, id) = (work(&database), enqueue(&database, "kept").await);
    until("`then` fails as a job", async || {
        all(&database, FAILURES).await.len() == 1
    })
    .await;
    let job: JobId = all(&database, FAILURES).await[0].0;
    assert_eq!(job.to_string(), id.to_string());
    database.submit(&CLOSED.putting((), &false).unwrap()).await.unwrap();
    database.submit(&Administer::Retry(vec![job])).await.unwrap();
    assert_eq!(result(&database, "kept").await.unwrap(), "attempt 1");
    assert_eq!(calls.lock().unwrap().len(), 1);
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_action_whose_then_refuses_an_unknown_outcome_is_kept_for_a_retry() {
    let database = open().await;
    database.submit(&CLOSED.putting((), &true).unwrap()).await.unwrap();
    let (calls, id) = (work(&database), enqueue(&database, "down").await);
    let is_refused = async || all(&database, FAILURES).await.len() == 1;
    until("`then` refuses", is_refused).await;
    assert_eq!(pending(&database, id).await.due, None);
    let jobs = vec![all(&database, FAILURES).await[0].0];
    assert_eq!(
        database.submit(&Administer::Retry(jobs.clone())).await.unwrap().output,
        1
    );
    until("`then` refuses again", is_refused).await;
    assert_eq!(*calls.lock().unwrap(), vec![("down".to_owned(), id.to_string()); 6]);

    database.submit(&Administer::Cancel(jobs)).await.unwrap();
    assert_eq!(all(&database, FAILURES).await, []);
    let left = database.scan(KeyRange::prefix("~plimsoll.actions".into()), 9).await;
    assert_eq!(left.unwrap(), []);
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_counts_the_actions_that_the_program_cannot_run() {
    let database = open().await;
    for how in ["express", "express", "unset"] {
        enqueue(&database, how).await;
    }
    let plan = database.deploy_plan().await.unwrap();
    assert_eq!(plan.stranded, ["actions deliver stay queued: 2"]);
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_argument_that_the_worker_lacks_makes_the_action_wait_unless_it_is_unset() {
    let database = open().await;
    let (calls, express) = (work(&database), enqueue(&database, "express").await);
    enqueue(&database, "unset").await;
    result(&database, "unset").await.unwrap();
    let is_failing = async || plimsoll_core::thunk::action_queue::is_failing(&pending(&database, express).await);
    until("it has had more leases than it has attempts", is_failing).await;
    let error = pending(&database, express).await.error.unwrap();
    assert!(error.contains("express"), "{error}");
    assert!(calls.lock().unwrap().iter().all(|(how, _)| how == "unset"));
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_are_refused_with_their_cause() {
    let (database, bare) = (open().await, builder().open().await.unwrap());
    let error = database.submit(&order("x".repeat(70_000))).await.unwrap_err();
    assert!(error.to_string().contains("the arguments of action deliver"), "{error}");
    let error = database.submit(&declared()).await.unwrap_err();
    assert!(error.to_string().contains("only an open transaction"), "{error}");
    let twice = builder().action::<Deliver>().action::<later::Deliver>().open().await;
    assert!(twice.unwrap_err().to_string().contains("action deliver is already"));

    let worker = |database: &Plimsoll| database.worker(Calls::default()).action::<Deliver>();
    assert_eq!(database.worker(()).run().await, Err(WorkerError::NoActions));
    assert_eq!(worker(&database).at_once(0).run().await, Err(WorkerError::AtOnce(0)));
    assert_eq!(worker(&bare).run().await, Err(WorkerError::NotRegistered("deliver")));
    let idle = tokio::spawn(worker(&database).run());
    enqueue(&database, "fine").await;
    result(&database, "fine").await.unwrap();
    bare.shutdown().await;
    database.shutdown().await;
    assert_eq!(idle.await.unwrap(), Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_and_workers_need_the_scopes_that_the_guide_names() {
    let database = open().await;
    let limited = |keys: &str, thunks: &str| {
        let mut client: plimsoll::role::Client = "ann".parse().unwrap();
        (client.scope.keys, client.scope.thunks) = (keys.split(' ').map(Into::into).collect(), vec![thunks.into()]);
        database.limited_to(client)
    };
    limited("results", "other").submit(&order("denied")).await.unwrap_err();
    enqueue(&limited("results closed", "order"), "scoped").await;
    for denied in [limited("results", "plimsoll.action."), limited("~plimsoll.", "order")] {
        let ended = denied.worker(Calls::default()).action::<Deliver>().run().await;
        assert!(matches!(ended, Err(WorkerError::Denied(_))), "{ended:?}");
    }
    work(&limited("~plimsoll.", "plimsoll.action.deliver"));
    result(&database, "scoped").await.unwrap();
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_action_is_leased_during_an_import() {
    let database = open().await;
    let id = enqueue(&database, "imported").await;
    let mark = |marker| Administer::Load(vec![(plimsoll_core::thunk::Restoring::UNFINISHED.into(), marker)]);
    database.submit(&mark(Some("an import".into()))).await.unwrap();
    let refused = database.submit(&StepOf::<Deliver>::from(Step::Lease(vec![id]))).await;
    assert!(refused.unwrap_err().to_string().contains("actions wait"));
    database.submit(&mark(None)).await.unwrap();
    lease(&database, id).await;
    database.shutdown().await;
}

#[action(timeout = "1h")]
async fn linger(run: Run<'_, Arc<tokio::sync::Notify>>) -> Result<(), ActionError> {
    run.state().notify_one();
    tokio::time::sleep(Duration::from_millis(500)).await;
    Ok(())
}

#[thunk]
fn start_lingering(tx: &mut Evaluation<'_>) -> Result<ActionId, Abort> {
    linger().enqueue(tx)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_reports_and_returns_when_its_handle_is_shut_down_whether_remote_or_not_and_idle_or_full() {
    let cluster = Cluster::new("worker-shutdown", 3);
    let open = |node| {
        let builder = cluster.node(node, cluster.credentials(Some(node))).deadline(PATIENCE);
        builder.thunk::<StartLingering>().action::<Linger>().open()
    };
    let nodes = futures_util::future::try_join_all((1..=3).map(open)).await.unwrap();
    let remote = async || {
        let builder = Plimsoll::remote(cluster.credentials(None)).node(1, cluster.address(1));
        let builder = builder.thunk::<StartLingering>().action::<Linger>();
        builder.deadline(PATIENCE).open().await.unwrap()
    };
    for (database, slots) in [(remote().await, 2), (remote().await, 1), (nodes[0].clone(), 1)] {
        let begun = Arc::new(tokio::sync::Notify::new());
        let worker = database.worker(Arc::clone(&begun)).action::<Linger>();
        let worker = tokio::spawn(worker.at_once(slots).run());
        database.submit(&start_lingering()).await.unwrap();
        begun.notified().await;
        database.clone().shutdown().await;
        let ended = tokio::time::timeout(PATIENCE, worker).await;
        assert_eq!(ended.expect("the worker returns").unwrap(), Ok(()));
        assert_eq!(all(&nodes[1], ACTIONS).await, []);
        let read = database.read(STRICT, Query::default()).await;
        assert_eq!(read, Err(ReadError::Unavailable(Unavailable::Stopped)));
        let submitted = database.submit(&start_lingering()).await;
        assert_eq!(submitted, Err(SubmitError::Unavailable(Unavailable::Stopped)));
    }
}
