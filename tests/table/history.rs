//! The history of rows: every way of writing keeps it, its gaps are refused, and it shows a client
//! no more than its rows do.

use plimsoll::limits::{AUDITED_BYTES_MAX, VALUE_BYTES_MAX};
use plimsoll::net::Caller;
use plimsoll::prelude::*;
use plimsoll::role::Client;
use plimsoll::runtime::{ReadError, SubmitError};
use plimsoll::table::{ChangeKind, Definition, RowChange};
use plimsoll::thunk::{DeleteRange, Get};
use plimsoll::time::Hlc;
use plimsoll_core::key::history::{entries_of, state_key};
use plimsoll_core::thunk::DeleteRanges;
use plimsoll_core::thunk::administer::Administer;
use serde::{Deserialize, Serialize};

use super::{STRICT, all, also_with_groups, builder, now, until};
use crate::loopback::{Cluster, PATIENCE};
use ChangeKind::{Cleared, Deleted, Forgotten, Inserted, Updated};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "dues", key = (payer, number), partition = payer, history = "90d")]
struct Due {
    payer: String,
    number: u32,
    #[row(index)]
    cents: i64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "memos", key = id, history = "90d")]
struct Memo {
    id: u32,
    text: Value,
}

fn due(payer: &str, number: u32, cents: i64) -> Due {
    let payer = payer.to_owned();
    Due { payer, number, cents }
}

fn memo(id: u32, text: impl AsRef<[u8]>) -> Memo {
    let text = Value::new(text);
    Memo { id, text }
}

/// Writes each amount in turn to the payer's first row; `None` removes it.
#[thunk(name = "dues.set", audit(reason))]
fn set(
    tx: &mut Evaluation<'_>,
    payer: &str,
    amounts: Vec<Option<i64>>,
    reason: &str,
    password: &str,
) -> Result<(), Abort> {
    let _ = (reason, password);
    amounts.into_iter().try_for_each(|cents| match cents {
        Some(cents) => due(payer, 0, cents).save(tx),
        None => Due::TABLE.delete(tx, (payer, 0)),
    })
}

fn setting(payer: &str, cents: i64) -> Set {
    set(payer, [Some(cents)], "", "")
}

#[thunk(name = "dues.fail")]
fn fail(tx: &mut Evaluation<'_>, cents: i64) -> Result<(), Abort> {
    due("ann", 0, cents).save(tx)?;
    Err(Abort::Refused("no".into()))
}

/// Sets an amount, and then has a nested thunk write another and fail.
#[thunk(name = "dues.attempt")]
fn attempt(tx: &mut Evaluation<'_>, kept: i64, undone: i64) -> Result<(), Abort> {
    tx.call(&set("ann", [Some(kept)], "nested", ""))?;
    tx.call(&fail(undone)).unwrap_err();
    Ok(())
}

#[thunk(name = "dues.fill")]
fn fill(tx: &mut Evaluation<'_>, count: u32) -> Result<(), Abort> {
    (0..count).try_for_each(|number| due("bob", number, 1).save(tx))
}

#[thunk(name = "dues.cancel")]
fn cancel(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    Due::TABLE.delete_later(tx, Due::TABLE.prefix(("bob",)))
}

#[thunk(name = "dues.peek")]
fn peek(tx: &mut Evaluation<'_>, range: Option<KeyRange>) -> Result<usize, Abort> {
    match range {
        Some(range) => Ok(tx.scan(&range, 9, Direction::Forward)?.len()),
        None => Ok(Due::TABLE.history(tx, ("ann", 0), None, 9)?.len()),
    }
}

/// How many changes the payer's first row has had, and its amount at a time.
#[query(name = "dues.past")]
fn past(db: &mut Evaluation<'_>, payer: &str, at: Hlc) -> Result<(usize, Option<i64>), Abort> {
    let count = Due::TABLE.history(db, (payer, 0), None, 99)?.len();
    Ok((count, Due::TABLE.get_at(db, (payer, 0), at)?.map(|due| due.cents)))
}

async fn open() -> Plimsoll {
    let builder = builder().table(Due::TABLE).table(Memo::TABLE).query::<Past>();
    let builder = builder.thunks::<(Set, Attempt, Fill, Cancel, Peek)>();
    builder.open().await.unwrap()
}

async fn changes(database: &Plimsoll, payer: &str, number: u32) -> Vec<RowChange<Due>> {
    let changes = database.history(STRICT, Due::TABLE, (payer, number), None, 99);
    changes.await.unwrap()
}

/// What has happened to the payer's first row, the oldest first.
async fn amounts(database: &Plimsoll, payer: &str) -> Vec<(ChangeKind, Option<i64>, Option<i64>)> {
    let cents = |row: Option<Due>| row.map(|due| due.cents);
    let changes = changes(database, payer, 0).await.into_iter().rev();
    Vec::from_iter(changes.map(|change| (change.kind, cents(change.before), cents(change.after))))
}

async fn cents_at(database: &Plimsoll, payer: &str, at: Hlc) -> Result<Option<i64>, String> {
    let row = database.row_at(STRICT, Due::TABLE, (payer, 0), at).await;
    Ok(row.map_err(|error| error.to_string())?.map(|due| due.cents))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_leaves_one_entry_for_its_net_change_of_a_row() {
    let database = open().await;
    let mut times = vec![(now(&database).await, None)];
    for (written, left) in [
        (vec![Some(1), Some(2)], Some(2)),
        (vec![Some(2)], Some(2)),
        (vec![Some(3), None, Some(2)], Some(2)),
        (vec![None, Some(4)], Some(4)),
        (vec![Some(5), None], None),
        (vec![Some(6), None], None),
    ] {
        let committed = database.submit(&set("ann", written, "ticket 88", "hunter2")).await;
        times.push((committed.unwrap().timestamp.hlc, left));
    }
    // The second failure would have undone the change, if it had not been undone itself.
    database.submit(&attempt(7, 8)).await.unwrap();
    let last = database.submit(&attempt(9, 7)).await.unwrap();
    database.submit(&attempt(9, 1)).await.unwrap();

    let expected = [
        (Inserted, None, Some(2)),
        (Updated, Some(2), Some(4)),
        (Deleted, Some(4), None),
        (Inserted, None, Some(7)),
        (Updated, Some(7), Some(9)),
    ];
    assert_eq!(amounts(&database, "ann").await, expected);
    for (at, cents) in times {
        assert_eq!(cents_at(&database, "ann", at).await, Ok(cents));
        assert_eq!(database.query(&past("ann", at)).await.unwrap(), (5, cents));
    }
    assert_eq!(cents_at(&database, "ann", Hlc::MAX).await, Ok(Some(9)));

    let all = changes(&database, "ann", 0).await;
    assert_eq!((all[0].timestamp, &*all[0].thunk), (last.timestamp, "dues.attempt"));
    assert!(last.id.to_string().starts_with(&all[0].id_prefix) && all[0].id_prefix.len() == 18);
    assert!(all[0].arguments.is_empty() && all[0].caller.is_none());
    assert_eq!(all[2].argument::<String>("reason").as_deref(), Some("ticket 88"));
    let stored = database.scan(KeyRange::from(Key::default()), 999).await.unwrap();
    assert!(!format!("{stored:?}").contains("hunter2"));

    let page = |before| database.history(STRICT, Due::TABLE, ("ann", 0), before, 2);
    assert_eq!(page(None).await.unwrap(), all[..2]);
    assert_eq!(page(Some(all[1].timestamp)).await.unwrap(), all[2..4]);
    assert_eq!(page(Some(all[3].timestamp)).await.unwrap(), all[4..]);

    let error = database.submit(&peek(None)).await.unwrap_err().to_string();
    assert!(error.contains("only a query can"), "{error}");
    let long = "x".repeat(AUDITED_BYTES_MAX);
    let error = database.submit(&set("ann", [None], long, "")).await.unwrap_err();
    assert!(error.to_string().contains("`audit`"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn raw_writes_tools_and_jobs_keep_history_too() {
    let database = open().await;
    let large = memo(1, vec![7; VALUE_BYTES_MAX - 100]);
    for row in [&memo(1, "a"), &large, &memo(1, "b")] {
        database.submit(&Memo::TABLE.putting(1, row).unwrap()).await.unwrap();
    }
    database.submit(&Memo::TABLE.deleting(1)).await.unwrap();
    let (key, value) = Memo::TABLE.entry(1, &memo(1, "c")).unwrap();
    let load = Administer::Load(vec![(key.clone(), Some(value))]);
    database.submit(&load).await.unwrap();
    database.submit(&Administer::DeleteRows(vec![key])).await.unwrap();
    let found = database.history(STRICT, Memo::TABLE, 1, None, 9).await.unwrap();
    let replaced = Vec::from_iter(found.into_iter().rev().map(|change| change.before));
    let [a, b, c] = ["a", "b", "c"].map(|text| Some(memo(1, text)));
    assert!(replaced == [None, a, Some(large), b, None, c]);

    database.submit(&fill(300)).await.unwrap();
    database.submit(&cancel()).await.unwrap();
    until("the job ends", async || all(&database, Due::TABLE).await.is_empty()).await;
    for (number, thunk) in [(0, "dues.cancel"), (299, "plimsoll.delete_later")] {
        let last = changes(&database, "bob", number).await.remove(0);
        assert_eq!((last.kind, &*last.thunk), (Deleted, thunk));
        assert_eq!(last.before, Some(due("bob", number, 1)));
    }

    let range = Memo::TABLE.range(0..9);
    let error = database.submit(&DeleteRange { range }).await.unwrap_err().to_string();
    assert!(error.contains("whose history would lack those rows"), "{error}");
    let forged = database
        .scan(entries_of(&Memo::TABLE.all()), 1)
        .await
        .unwrap()
        .remove(0);
    let error = database.submit(&Administer::Load(vec![(forged.0, None)])).await;
    assert!(error.unwrap_err().to_string().contains("administrator"));
}

#[tokio::test(flavor = "multi_thread")]
async fn clearing_and_forgetting_leave_a_mark_before_which_no_row_is_known() {
    let database = open().await;
    let first = database.submit(&setting("ann", 1)).await.unwrap().timestamp.hlc;
    database.clear_table("dues").await.unwrap();
    let cleared = now(&database).await;
    let mut second = Hlc::ZERO;
    for payer in ["ann", "bob"] {
        second = database.submit(&setting(payer, 2)).await.unwrap().timestamp.hlc;
    }
    let expected = [(Inserted, None, None), (Cleared, None, None), (Inserted, None, Some(2))];
    assert_eq!(amounts(&database, "ann").await, expected);
    assert!(cents_at(&database, "ann", first).await.unwrap_err().contains("cleared"));
    assert_eq!(cents_at(&database, "ann", cleared).await, Ok(None));

    database.forget_history(Due::TABLE, Some(("ann", 0))).await.unwrap();
    database.submit(&setting("ann", 3)).await.unwrap();
    let expected = [(Forgotten, None, None), (Updated, Some(2), Some(3))];
    assert_eq!(amounts(&database, "ann").await[1..], expected);
    assert!(cents_at(&database, "ann", second).await.unwrap_err().contains("erased"));
    assert_eq!(cents_at(&database, "bob", second).await, Ok(Some(2)));

    database.forget_history(Due::TABLE, None).await.unwrap();
    assert_eq!(database.scan(entries_of(&Due::TABLE.all()), 1).await, Ok(vec![]));
    assert_eq!(amounts(&database, "bob").await, [(Forgotten, None, None)]);
    assert!(cents_at(&database, "bob", second).await.unwrap_err().contains("erased"));

    // Nothing is left of a table that is dropped and forgotten.
    database.drop_table("dues").await.unwrap();
    database.forget_history(Due::TABLE, None).await.unwrap();
    assert_eq!(database.get(state_key("dues")).await, Ok(None));
}

mod plain {
    use super::*;

    #[derive(Serialize, Deserialize, Row)]
    #[row(table = "stamps", key = id)]
    pub(super) struct Stamp {
        pub(super) id: u32,
        pub(super) cents: u32,
    }
}

mod kept {
    use super::*;

    #[derive(Debug, Serialize, Deserialize, Row)]
    #[row(table = "stamps", key = id, history = "1h")]
    pub(super) struct Stamp {
        pub(super) id: u32,
        pub(super) cents: u32,
    }
}

mod indexed {
    use super::*;

    #[derive(Serialize, Deserialize, Row)]
    #[row(table = "stamps", key = id, history = "1h")]
    pub(super) struct Stamp {
        id: u32,
        #[row(index)]
        cents: u32,
        #[serde(default)]
        colour: u8,
    }

    pub(super) fn double(tx: &mut Evaluation<'_>, _: u32, stamp: Stamp) -> Result<(), Abort> {
        let cents = 2 * stamp.cents;
        Stamp { cents, ..stamp }.save(tx)
    }
}

mod brief {
    use super::*;

    #[derive(Serialize, Deserialize, Row)]
    #[row(table = "stamps", key = id, history = "1s")]
    pub(super) struct Stamp {
        id: u32,
        cents: u32,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deploys_begin_shorten_and_end_a_history_and_only_a_migration_adds_entries() {
    const STAMPS: Table<u32, kept::Stamp> = kept::Stamp::TABLE;
    let folder = tempfile::tempdir().unwrap();
    let deploy = async |table: Definition| {
        let database = builder().folder(folder.path()).table(table).open().await.unwrap();
        database.table_ready("stamps").await.unwrap();
        database
    };
    let put = async |database: &Plimsoll, cents| {
        let put = STAMPS.putting(1, &kept::Stamp { id: 1, cents }).unwrap();
        database.submit(&put).await.unwrap().timestamp.hlc
    };
    let cents_at = async |database: &Plimsoll, at| {
        let row = database.row_at(STRICT, STAMPS, 1, at).await;
        row.map(|row| row.unwrap().cents).map_err(|error| error.to_string())
    };
    let steps = async |database: &Plimsoll| {
        let changes = database.history(STRICT, STAMPS, 1, None, 9).await.unwrap();
        let cents = |row: Option<kept::Stamp>| row.map(|row| row.cents);
        Vec::from_iter(
            changes
                .into_iter()
                .rev()
                .map(|one| (cents(one.before), cents(one.after))),
        )
    };

    let database = deploy(plain::Stamp::TABLE.into()).await;
    let unrecorded = put(&database, 1).await;
    assert!(
        cents_at(&database, unrecorded)
            .await
            .unwrap_err()
            .contains("none is kept")
    );
    database.shutdown().await;

    let database = deploy(STAMPS.into()).await;
    let began = now(&database).await;
    put(&database, 2).await;
    assert_eq!(cents_at(&database, began).await, Ok(1));
    assert!(
        cents_at(&database, unrecorded)
            .await
            .unwrap_err()
            .contains("complete only")
    );
    database.shutdown().await;

    // The entry outlives those of the next program, so what it has written is no longer known.
    let database = deploy(brief::Stamp::TABLE.into()).await;
    let mut entries = database.watch(entries_of(&STAMPS.all()));
    entries.begin().await.unwrap();
    put(&database, 3).await;
    until("the entry is collected", async || {
        let next = tokio::time::timeout(PATIENCE, entries.next()).await;
        next.is_ok_and(|batch| batch.unwrap().changes.iter().any(|change| change.value.is_none()))
    })
    .await;
    assert_eq!(steps(&database).await, [(Some(1), None)]);
    assert!(cents_at(&database, began).await.unwrap_err().contains("complete only"));
    database.shutdown().await;

    let database = deploy(plain::Stamp::TABLE.into()).await;
    put(&database, 4).await;
    assert_eq!(steps(&database).await, [(Some(1), None)]);
    database.shutdown().await;

    let database = deploy(indexed::Stamp::TABLE.migrating([("double", indexed::double)])).await;
    let found = database.history(STRICT, indexed::Stamp::TABLE, 1, None, 9).await;
    let thunks = Vec::from_iter(found.unwrap().into_iter().map(|change| change.thunk));
    assert_eq!(thunks, ["plimsoll.tables.stamps", "plimsoll.put"]);
    database.shutdown().await;
}

fn client(name: &str, prefixes: &[Key]) -> Client {
    let mut client: Client = name.parse().unwrap();
    client.scope.keys = prefixes.to_vec();
    client
}

fn is_out_of_scope<T>(read: Result<T, ReadError>) -> bool {
    matches!(read, Err(ReadError::Refused(plimsoll::Refusal::OutOfScope { .. })))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scope_has_the_history_of_its_rows_and_no_other() {
    let database = open().await;
    let support = database.limited_to(client("support", &[]));
    for payer in ["ann", "bob"] {
        support.submit(&set(payer, [Some(1)], "private", "")).await.unwrap();
    }
    let (at, entries) = (now(&database).await, entries_of(&Due::TABLE.all()));
    let (of_bob, _) = database.scan(entries.clone(), 9).await.unwrap().remove(1);

    let own = Due::TABLE.prefix(("ann",)).start().clone();
    let ann = database.limited_to(client("ann", &[own]));
    assert_eq!(changes(&ann, "ann", 0).await[0].caller.as_deref(), Some("support"));
    assert_eq!(ann.query(&past("ann", at)).await.unwrap(), (1, Some(1)));
    assert!(is_out_of_scope(ann.get(state_key("memos")).await));

    // Clients that run jobs have had Plimsoll's own tables in their scopes.
    let worker = database.limited_to(client("worker", &["~plimsoll.".into()]));
    assert!(is_out_of_scope(worker.get(state_key("dues")).await));
    assert_eq!(
        worker
            .submit(&peek(Some(plimsoll::schedule::JOBS.all())))
            .await
            .unwrap()
            .output,
        0
    );
    for client in [&ann, &worker] {
        assert!(is_out_of_scope(
            client.history(STRICT, Due::TABLE, ("bob", 0), None, 9).await
        ));
        assert!(is_out_of_scope(client.row_at(STRICT, Due::TABLE, ("bob", 0), at).await));
        assert!(is_out_of_scope(client.get(of_bob.clone()).await));
        client.query(&past("bob", at)).await.unwrap_err();
        let keys = vec![of_bob.clone()];
        client.submit(&Get { keys }).await.unwrap_err();
        for range in [entries.clone(), KeyRange::prefix("~plimsoll.".into())] {
            assert!(is_out_of_scope(client.scan(range.clone(), 1).await));
            client.watch(range.clone()).begin().await.unwrap_err();
            client.submit(&peek(Some(range.clone()))).await.unwrap_err();
            client.dry_run(&peek(Some(range))).await.unwrap_err();
        }
    }
}

fn needs_administrator<T>(ended: Result<T, SubmitError>) -> bool {
    matches!(ended, Err(SubmitError::Refused(plimsoll::Refusal::NotAllowed { .. })))
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_name_the_caller_also_of_a_relayed_call_and_let_only_an_administrator_forget() {
    let cluster = Cluster::new("history-callers", 3);
    let open = async |node: u32, is_other_build: bool| {
        let mut opened = None;
        // The address of a node that has just shut down may not be free yet.
        until("the node opens", async || {
            let builder = cluster.node(node, cluster.credentials(Some(node))).deadline(PATIENCE);
            let builder = builder.table(Due::TABLE).thunk::<Set>();
            let builder = if is_other_build {
                builder.thunk::<Fill>()
            } else {
                builder
            };
            opened = builder.open().await.ok();
            opened.is_some()
        })
        .await;
        opened.unwrap()
    };
    let mut nodes = vec![open(1, false).await, open(2, false).await, open(3, false).await];
    nodes[0].table_ready("dues").await.unwrap();
    let connect = async |caller: Caller| {
        let remote = Plimsoll::remote(cluster.credentials_of(&caller)).deadline(PATIENCE);
        remote.thunk::<Set>().node(2, cluster.address(2)).open().await.unwrap()
    };
    let writer = connect(Caller::Writer(client("shop", &[]))).await;
    writer.submit(&setting("ann", 1)).await.unwrap();
    // Only the node that has checked a name believes it.
    let posing = writer.limited_to(client("boss", &[]));
    posing.submit(&setting("ann", 2)).await.unwrap();

    nodes.remove(0).shutdown().await;
    nodes.push(open(1, true).await);
    let relaying = nodes[2].limited_to(client("support", &[]));
    let id = relaying.next_id();
    until("it commits", async || {
        relaying.submit_as(id, &setting("ann", 3)).await.is_ok()
    })
    .await;
    nodes[0].submit(&setting("ann", 4)).await.unwrap();

    let reader = connect(Caller::Reader(client("auditor", &[]))).await;
    let found = changes(&reader, "ann", 0).await;
    let callers = Vec::from_iter(found.iter().rev().map(|change| change.caller.as_deref()));
    assert_eq!(callers, [Some("shop"), Some("shop"), Some("support"), None]);
    assert!(
        found
            .iter()
            .all(|change| change.build.is_some() && change.build == found[0].build)
    );

    for client in [&reader, &writer, &relaying] {
        assert!(needs_administrator(client.forget_history(Due::TABLE, None).await));
        assert!(needs_administrator(
            client.submit(&Administer::LoadHistory(Vec::new())).await
        ));
        let ranges = vec![KeyRange::prefix("~".into())];
        assert!(needs_administrator(client.submit(&DeleteRanges { ranges }).await));
    }
    let administrator = connect(Caller::Admin(client("boss", &[]))).await;
    administrator
        .forget_history(Due::TABLE, Some(("ann", 0)))
        .await
        .unwrap();
    let found = changes(&reader, "ann", 0).await;
    let left = Vec::from_iter(found.iter().map(|change| (change.kind, change.caller.as_deref())));
    assert_eq!(left, [(Forgotten, Some("boss"))]);
    for node in nodes {
        node.shutdown().await;
    }
}

also_with_groups!(
    a_transaction_leaves_one_entry_for_its_net_change_of_a_row,
    raw_writes_tools_and_jobs_keep_history_too,
    clearing_and_forgetting_leave_a_mark_before_which_no_row_is_known,
    deploys_begin_shorten_and_end_a_history_and_only_a_migration_adds_entries,
    a_scope_has_the_history_of_its_rows_and_no_other,
);
