//! What programs of 0.2.0 do with jobs, outputs and indexes, and the upgrade steps for the rest.

use plimsoll::prelude::*;
use plimsoll::schedule::{FAILURES, JOBS, JobId};
use plimsoll::table::IndexedTable;
use plimsoll::thunk::{Delete, DeleteRange, Operation, Operations, Put};
use plimsoll::transaction::{Outcome, ThunkId};
use plimsoll_core::codec::{decode_value, encode_value};
use serde::{Deserialize, Serialize};

use super::{HOUR, STRICT, all, builder, until};
use crate::loopback::Cluster;
use crate::stepped::Stepped;

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Debt {
    from: u64,
    to: u64,
}

const DEBT: Debt = Debt { from: 1, to: 2 };

#[thunk]
fn remind(_: &mut Evaluation<'_>, text: String, debt: Debt) -> Result<(), Abort> {
    Err(Abort::Refused(format!("{text} {debt:?}")))
}

#[thunk]
fn echo(_: &mut Evaluation<'_>, debt: Debt) -> Result<Debt, Abort> {
    Ok(debt)
}

/// Schedules two jobs that wait, and so many that fail at once.
#[thunk]
fn plan(tx: &mut Evaluation<'_>, failing: u8) -> Result<[JobId; 2], Abort> {
    let (now, reminder) = (tx.now().hlc, remind("pay".to_owned(), DEBT));
    (0..failing).try_for_each(|_| tx.schedule(now, &reminder).map(drop))?;
    Ok([
        tx.schedule(now.plus(HOUR), &reminder)?,
        tx.schedule(now.plus(HOUR), &echo(DEBT))?,
    ])
}

#[thunk]
fn inspect(tx: &mut Evaluation<'_>, job: JobId) -> Result<bool, Abort> {
    Ok(decode_value::<(String, Debt)>(&JOBS.get(tx, job)?.unwrap().arguments).is_ok())
}

#[thunk]
fn write(tx: &mut Evaluation<'_>, key: Key, value: Option<Value>) -> Result<(), Abort> {
    match value {
        Some(value) => tx.put(&key, value),
        None => tx.delete(&key),
    }
}

type Thunks = (Remind, Echo, Plan, Inspect, Write);

async fn sole_node(name: &str) -> (Cluster, Plimsoll) {
    let cluster = Cluster::begun(name, 1, 1, Plimsoll::cluster());
    let node = cluster
        .node(1, cluster.credentials(Some(1)))
        .deadline(crate::loopback::PATIENCE)
        .thunks::<Thunks>();
    let database = node.open().await.unwrap();
    (cluster, database)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_arguments_of_a_job_are_read_by_position_but_never_under_other_names() {
    #[derive(Debug, Deserialize)]
    struct Renamed {
        _creditor: u64,
        _debtor: u64,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct Reordered {
        to: u64,
        from: u64,
    }
    let database = builder().thunks::<Thunks>().open().await.unwrap();
    let jobs = database.submit(&plan(0)).await.unwrap().output;
    let arguments = async |job| database.row(STRICT, JOBS, job).await.unwrap().unwrap().arguments;
    let (two, one) = (arguments(jobs[0]).await, arguments(jobs[1]).await);
    assert_eq!(decode_value(&two), Ok(("pay", DEBT)));
    assert_eq!(decode_value(&two), Ok(("pay", [1_u64, 2])));
    assert_eq!(decode_value(&two), Ok(("pay", 1_u64, 2_u64)));
    assert_eq!(decode_value(&two), Ok(("pay", Reordered { to: 2, from: 1 })));
    assert_eq!(decode_value(&one), Ok(DEBT));
    decode_value::<(String,)>(&two).unwrap_err();
    decode_value::<(String, Renamed)>(&two).unwrap_err();
    decode_value::<Renamed>(&one).unwrap_err();
    let row = Table::<u64, Debt>::new("debts").putting(1, &DEBT).unwrap();
    decode_value::<(u64, u64)>(&row.entries[0].1).unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_encoded_output_of_a_cluster_is_read_as_a_tuple() {
    let (_cluster, database) = sole_node("tuple-output").await;
    let (thunk, arguments) = (ThunkId::of::<Echo>(), encode_value(&echo(DEBT)).unwrap());
    let answer = database
        .submit_encoded(database.next_id(), thunk, arguments)
        .await
        .unwrap();
    let Outcome::Committed(output) = answer.outcome else {
        panic!("{answer:?}")
    };
    assert_ne!(output, encode_value(&DEBT).unwrap(), "it carries names");
    assert_eq!(decode_value(&output), Ok((1_u64, 2_u64)));
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_delete_failures_and_read_arguments_by_position() {
    let (_cluster, database) = sole_node("failures").await;
    let [job, _] = database.submit(&plan(4)).await.unwrap().output;
    assert!(database.submit(&inspect(job)).await.unwrap().output);
    until("four jobs have failed", async || {
        all(&database, FAILURES).await.len() == 4
    })
    .await;
    let failures = all(&database, FAILURES).await;
    let key = |number: usize| FAILURES.key(failures[number].0);

    let (keys, entries) = (vec![key(0), JOBS.key(job)], vec![(key(0), "x".into())]);
    database.submit(&Delete { keys }).await.unwrap_err();
    database.submit(&Put { entries }).await.unwrap_err();
    database.submit(&write(key(0), Some("x".into()))).await.unwrap_err();
    database.submit(&write(JOBS.key(job), None)).await.unwrap_err();

    database.submit(&FAILURES.deleting(failures[0].0)).await.unwrap();
    database.submit(&write(key(1), None)).await.unwrap();
    let operations = vec![Operation::Delete { key: key(2) }];
    database.submit(&Operations { operations }).await.unwrap();
    assert_eq!(all(&database, FAILURES).await.len(), 1);
    database.submit(&DeleteRange { range: FAILURES.all() }).await.unwrap();
    assert!(all(&database, FAILURES).await.is_empty());
    assert_eq!(all(&database, JOBS).await.len(), 2);
}

#[thunk]
fn expect_positions(tx: &mut Evaluation<'_>, job: JobId, are_read: bool) -> Result<(), Abort> {
    let arguments = JOBS.get(tx, job)?.unwrap().arguments;
    assert_eq!(decode_value::<(String, Debt)>(&arguments).is_ok(), are_read);
    Ok(())
}

/// Records of level 4 must keep the outcomes that 0.3.0 gives them.
#[test]
fn a_record_of_level_4_neither_deletes_failures_nor_reads_arguments_by_position() {
    for (level, may) in [(4, false), (5, true)] {
        let mut database = Stepped::at(level);
        database.call(&plan(0)).unwrap();
        let mut jobs = database
            .rows
            .iter()
            .flat_map(|(key, value)| JOBS.decode_row(key, value));
        let (job, _) = jobs.find(|(_, job)| job.name == Remind::NAME).unwrap();
        database.call(&expect_positions(job, may)).unwrap();
        assert_eq!(database.call(&write(FAILURES.key(job), None)).is_ok(), may);
    }
}

const BY_EMAIL: Table<String, u64> = Table::new("emails");
const USERS: IndexedTable<u64, String> = Table::new("users")
    .indexed(|id, email: &String, entries| entries.unique(BY_EMAIL, email, &id))
    .declaring(&[BY_EMAIL.index(1)]);

#[thunk]
fn sign_up(tx: &mut Evaluation<'_>, id: u64, email: String) -> Result<(), Abort> {
    USERS.put(tx, id, &email)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_may_be_registered_before_or_after_its_table() {
    for builder in [
        builder().table(USERS).table(BY_EMAIL),
        builder().table(BY_EMAIL).table(USERS),
    ] {
        let database = builder.thunk::<SignUp>().open().await.unwrap();
        database.table_ready("emails").await.unwrap();
        database.submit(&sign_up(1, "ann".to_owned())).await.unwrap();
        database.submit(&sign_up(2, "ann".to_owned())).await.unwrap_err();
        assert_eq!(all(&database, BY_EMAIL).await, [("ann".to_owned(), 1)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_with_other_types_or_with_rows_of_its_own_never_becomes_an_index() {
    let letters = Table::<String, String>::new("emails");
    let error = builder().table(USERS).table(letters).open().await.unwrap_err();
    assert!(error.to_string().contains("both a table and an index"), "{error}");

    let directory = tempfile::tempdir().unwrap();
    let first = || builder().folder(directory.path()).table(BY_EMAIL);
    let database = first().open().await.unwrap();
    database.submit(&BY_EMAIL.putting("ann", &7).unwrap()).await.unwrap();
    database.shutdown().await;
    let error = first().table(USERS).open().await.unwrap_err();
    assert!(error.to_string().contains("the name of another table"), "{error}");
    assert_eq!(all(&first().open().await.unwrap(), BY_EMAIL).await.len(), 1);
}

#[derive(Serialize, Deserialize)]
struct Narrower {
    from: u64,
}

const NARROWER: Table<u64, Narrower> = Table::new("debts");

#[thunk]
fn narrow(tx: &mut Evaluation<'_>, deletes_first: bool) -> Result<(), Abort> {
    if deletes_first {
        NARROWER.delete(tx, 1)?;
    }
    NARROWER.put(tx, 1, &Narrower { from: 1 })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_narrower_type_drops_fields_only_of_a_row_that_it_deletes_first() {
    let (database, debts) = (
        builder().thunk::<Narrow>().table(NARROWER).open().await.unwrap(),
        Table::<u64, Debt>::new("debts"),
    );
    database.submit(&debts.putting(1, &DEBT).unwrap()).await.unwrap();
    database.submit(&narrow(false)).await.unwrap();
    assert_eq!(all(&database, debts).await, [(1, DEBT)]);
    database.submit(&narrow(true)).await.unwrap();
    database.row(STRICT, debts, 1).await.unwrap_err();
}
