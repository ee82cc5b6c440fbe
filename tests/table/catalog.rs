//! Registered tables: what a deploy is refused, builds and their failures, migrations, and removal.

use std::path::Path;

use plimsoll::prelude::*;
use plimsoll::runtime::{OpenError, TableError};
use plimsoll::table::catalog::TABLES;
use plimsoll::table::{Definition, IndexedTable, Taken};
use plimsoll::thunk::Put;
use plimsoll_core::codec::encode_value;
use plimsoll_core::thunk::administer::Administer;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{STRICT, all, builder};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct User {
    email: String,
    visits: u32,
}

const PLAIN: Table<u64, User> = Table::new("users");
const BY_EMAIL: Table<String, ()> = Table::new("users.by-email");
const UNDECLARED: IndexedTable<u64, User> =
    PLAIN.indexed(|_, user: &User, entries| entries.unique(BY_EMAIL, &user.email, &()));
const UNIQUE: IndexedTable<u64, User> = UNDECLARED.declaring(&[BY_EMAIL.index(1)]);
const LOWER: IndexedTable<u64, User> = PLAIN
    .indexed(|_, user: &User, entries| entries.unique(BY_EMAIL, &user.email.to_lowercase(), &()))
    .declaring(&[BY_EMAIL.index(2)]);

fn user(email: &str) -> User {
    User {
        email: email.to_owned(),
        visits: 0,
    }
}

#[thunk]
fn save(tx: &mut Evaluation<'_>, build: u8, id: u64, email: Option<String>) -> Result<(), Abort> {
    match (build, email) {
        (0, Some(email)) => PLAIN.put(tx, id, &user(&email)),
        (_, Some(email)) => [UNIQUE, LOWER][usize::from(build) - 1].put(tx, id, &user(&email)),
        (_, None) => [UNIQUE, LOWER][usize::from(build) - 1].delete(tx, id),
    }
}

#[thunk]
fn find(tx: &mut Evaluation<'_>, email: &str) -> Result<Option<u64>, Abort> {
    Ok(UNIQUE.get_by(tx, BY_EMAIL, email)?.map(|(id, _)| id))
}

async fn deploy(folder: &Path, table: impl Into<Definition>) -> Result<Plimsoll, OpenError> {
    builder()
        .folder(folder)
        .thunks::<(Save, Find)>()
        .table(table)
        .open()
        .await
}

/// Writes users as the release before did.
async fn fill(folder: &Path, emails: impl Iterator<Item = String>) {
    let database = builder().folder(folder).open().await.unwrap();
    let entry = |(id, email): (u64, String)| (PLAIN.key(id), encode_value(&user(&email)).unwrap());
    database
        .submit(&Put {
            entries: (0..).zip(emails).map(entry).collect(),
        })
        .await
        .unwrap();
    database.shutdown().await;
}

fn email(text: &str) -> Option<String> {
    Some(text.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_is_built_over_old_rows_through_a_crash_then_changed_and_dropped() {
    let folder = tempfile::tempdir().unwrap();
    fill(folder.path(), (0..2_000).map(|id| format!("U{id}"))).await;
    let database = deploy(folder.path(), UNIQUE).await.unwrap();
    database.submit(&save(1, 1_999, email("last"))).await.unwrap();
    database.stop_replica(1).await.unwrap();
    drop(database);

    let database = deploy(folder.path(), UNIQUE).await.unwrap();
    database.table_ready("users").await.unwrap();
    assert_eq!(database.submit(&find("U7")).await.unwrap().output, Some(7));
    assert_eq!(
        database.row_by(STRICT, UNIQUE, BY_EMAIL, "last").await.unwrap(),
        Some((1_999, user("last")))
    );
    assert!(
        database
            .submit(&save(1, 5_000, email("U7")))
            .await
            .unwrap_err()
            .reason::<Taken>()
            .is_some()
    );
    let check = database.check_indexes("users").await.unwrap();
    assert_eq!((check.rows, check.entries, check.faults), (2_000, 2_000, 0));
    database.shutdown().await;

    let database = deploy(folder.path(), LOWER).await.unwrap();
    let outdated = database.submit(&save(1, 1, email("x"))).await.unwrap_err().to_string();
    assert!(outdated.contains("version 2 of the index users.by-email"), "{outdated}");
    database.table_ready("users").await.unwrap();
    let entries = all(&database, BY_EMAIL).await;
    assert!(entries.len() == 2_000 && entries.iter().all(|(email, ())| !email.contains('U')));
    database.shutdown().await;

    let database = deploy(folder.path(), PLAIN).await.unwrap();
    database.submit(&save(0, 1_500, email("u1"))).await.unwrap();
    assert_eq!(database.table_ready("users").await.unwrap().indexes, []);
    assert_eq!(
        (all(&database, BY_EMAIL).await.len(), all(&database, PLAIN).await.len()),
        (0, 2_000)
    );
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_unique_index_over_duplicates_names_them_and_cannot_be_read_until_they_are_gone() {
    let folder = tempfile::tempdir().unwrap();
    fill(folder.path(), ["ann", "bob", "ann"].map(str::to_owned).into_iter()).await;
    let database = deploy(folder.path(), UNIQUE).await.unwrap();
    let error = database.table_ready("users").await.unwrap_err().to_string();
    assert!(
        error.contains(r#"users[2] and users[0] both have the unique key users.by-email["ann"]"#),
        "{error}"
    );
    let soon = std::time::Duration::from_millis(200);
    timeout(soon, database.submit(&find("bob")))
        .await
        .expect_err("it waits");
    database.row_by(STRICT, UNIQUE, BY_EMAIL, "bob").await.unwrap_err();
    database.submit(&save(1, 2, None)).await.unwrap();
    assert!(
        database.submit(&save(1, 3, email("ann"))).await.is_err(),
        "the entry was not the twin's"
    );
    database.shutdown().await;

    let database = deploy(folder.path(), UNIQUE).await.unwrap();
    database.table_ready("users").await.unwrap();
    assert_eq!(database.submit(&find("ann")).await.unwrap().output, Some(0));
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_typed_write_bypasses_an_index_and_the_check_finds_a_raw_one() {
    let folder = tempfile::tempdir().unwrap();
    let database = deploy(folder.path(), UNIQUE).await.unwrap();
    for (id, name) in [(1, "ann"), (2, "bob")] {
        database.submit(&save(1, id, email(name))).await.unwrap();
    }
    for error in [
        database.submit(&save(0, 3, email("ann"))).await.unwrap_err(),
        database
            .submit(&PLAIN.putting(3, &user("ann")).unwrap())
            .await
            .unwrap_err(),
        database.submit(&PLAIN.deleting(1)).await.unwrap_err(),
    ] {
        assert!(error.to_string().contains("bypass"), "{error}");
    }
    let damage = vec![(PLAIN.key(1), None), (BY_EMAIL.key("bob"), None)];
    database.submit(&Administer::Load(damage)).await.unwrap();
    let check = database.check_indexes("users").await.unwrap();
    assert!(
        check.faults == 2 && check.examples[0].starts_with("users[2] names"),
        "{check:?}"
    );

    database.clear_table("users").await.unwrap();
    assert_eq!(database.scan(KeyRange::prefix("users".into()), 9).await.unwrap(), []);
    database.submit(&save(1, 1, email("ann"))).await.unwrap();
    database.drop_table("users").await.unwrap();
    assert_eq!(database.scan(KeyRange::from(Key::default()), 9).await.unwrap(), []);
    assert!(matches!(
        database.drop_table("users").await,
        Err(TableError::NotRegistered(_))
    ));
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_is_edited_without_a_new_version_rebuilds_its_index() {
    const EDITED: IndexedTable<u64, User> = LOWER.declaring(&[BY_EMAIL.index(1)]);
    let cluster = crate::loopback::Cluster::begun("edited-rule", 1, 1, Plimsoll::cluster());
    for (build, table, second) in [("first", UNIQUE, "Bob"), ("edited", EDITED, "bob")] {
        let node = cluster.node(1, cluster.credentials(Some(1))).build_name(build);
        let node = node.deadline(crate::loopback::PATIENCE).thunk::<Save>().table(table);
        let database = node.open().await.unwrap();
        if build == "first" {
            for (id, name) in [(0, "ann"), (1, "Bob")] {
                database.submit(&save(1, id, email(name))).await.unwrap();
            }
        }
        database.table_ready("users").await.unwrap();
        let found = database.row_by(STRICT, table, BY_EMAIL, second).await.unwrap();
        assert_eq!(found, Some((1, user("Bob"))), "{build}");
        assert_eq!(all(&database, BY_EMAIL).await.len(), 2, "{build}");
        database.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unsafe_change_is_refused_even_for_an_empty_table_and_changes_nothing() {
    #[derive(Serialize, Deserialize)]
    struct Narrow {
        email: String,
        visits: u8,
    }
    #[derive(Serialize, Deserialize)]
    struct Renamed {
        address: Option<String>,
        visits: u32,
    }
    impl From<User> for Renamed {
        fn from(User { email, visits }: User) -> Self {
            Self {
                address: Some(email),
                visits,
            }
        }
    }
    let folder = tempfile::tempdir().unwrap();
    deploy(folder.path(), PLAIN).await.unwrap().shutdown().await;
    let renamed = Table::<u64, Renamed>::new("users");
    for (table, told) in [
        (Definition::from(Table::<u64, Narrow>::new("users")), "field `visits`"),
        (renamed.into(), "field `email`"),
        (Table::<i64, User>::new("users").into(), "keys of type u64, not i64"),
        (UNDECLARED.into(), "`declaring`"),
    ] {
        let error = deploy(folder.path(), table).await.unwrap_err().to_string();
        assert!(error.contains("table users") && error.contains(told), "{error}");
    }
    let database = deploy(folder.path(), PLAIN).await.unwrap();
    database.submit(&save(0, 1, email("ann"))).await.unwrap();
    database.shutdown().await;
    // Once the rows are converted, the earlier type may go.
    for table in [renamed.evolved_from::<User>(), renamed] {
        let database = deploy(folder.path(), table).await.unwrap();
        database.table_ready("users").await.unwrap();
        assert_eq!(all(&database, table).await[0].1.address, email("ann"));
        database.shutdown().await;
    }
    assert!(
        deploy(folder.path(), PLAIN).await.is_err(),
        "the program before would misread them"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_passes_each_row_once_and_goes_on_where_it_has_failed() {
    fn visit(tx: &mut Evaluation<'_>, id: u64, user: User) -> Result<(), Abort> {
        PLAIN.put(
            tx,
            id,
            &User {
                visits: user.visits + 1,
                ..user
            },
        )
    }
    fn faulty(tx: &mut Evaluation<'_>, id: u64, user: User) -> Result<(), Abort> {
        if id == 1_400 {
            Err(Abort::Refused("not this one".into()))
        } else {
            visit(tx, id, user)
        }
    }
    let folder = tempfile::tempdir().unwrap();
    fill(folder.path(), (0..1_500).map(|id| id.to_string())).await;
    let database = deploy(folder.path(), PLAIN.migrating([("visit", faulty)]))
        .await
        .unwrap();
    assert!(
        database
            .table_ready("users")
            .await
            .unwrap_err()
            .to_string()
            .contains("not this one")
    );
    database.shutdown().await;
    for _ in 0..2 {
        let database = deploy(folder.path(), PLAIN.migrating([("visit", visit), ("again", visit)]))
            .await
            .unwrap();
        let state = database.table_ready("users").await.unwrap();
        assert!(
            state
                .migrations
                .iter()
                .all(|migration| migration.is_done && migration.rows == 1_500),
            "{state:?}"
        );
        assert!(all(&database, PLAIN).await.iter().all(|(_, user)| user.visits == 2));
        database.shutdown().await;
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "orders", key = number)]
struct Order {
    number: u64,
    #[row(index)]
    city: String,
    #[row(unique, version = 2)]
    invoice_code: u32,
    #[row(expires)]
    ends: plimsoll::time::Hlc,
}

#[thunk]
fn place(tx: &mut Evaluation<'_>, number: u64, city: &str, invoice_code: u32) -> Result<Vec<u64>, Abort> {
    let ends = tx.now().hlc.plus(super::HOUR);
    Order {
        number,
        city: city.to_owned(),
        invoice_code,
        ends,
    }
    .save(tx)?;
    let here = Order::TABLE.scan_by(tx, &Order::BY_CITY.prefix((city,)), 9, Direction::Backward)?;
    Ok(here.into_iter().map(|(number, _)| number).collect())
}

#[thunk(reads("another"))]
fn peep(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    Order::load(tx, 7).map(drop)
}

#[thunk(reads("another"))]
fn peep_at_namesake(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    Table::<u64, u8>::new("namesakes").get(tx, 7).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_in_an_error_is_not_read_with_the_type_of_another_database() {
    let open = async |table: Definition| builder().thunk::<PeepAtNamesake>().table(table).open().await.unwrap();
    let database = open(Table::<u64, u8>::new("namesakes").into()).await;
    let error = database.submit(&peep_at_namesake()).await.unwrap_err();
    database.shutdown().await;
    assert!(error.to_string().contains("the key namesakes[7],"), "{error}");

    // No key of the first table is a key of this one.
    open(Table::<(), u8>::new("namesakes").into()).await.shutdown().await;
    assert!(error.to_string().contains("the key namesakes[7],"), "{error}");

    // This one would take the key for a negative number.
    open(Table::<i64, u8>::new("namesakes").into()).await.shutdown().await;
    assert!(!error.to_string().contains("namesakes["), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_derived_row_keeps_the_indexes_that_its_fields_declare() {
    let database = builder()
        .thunks::<(Place, Peep)>()
        .table(Order::TABLE)
        .open()
        .await
        .unwrap();
    database.submit(&place(1, "Rome", 1)).await.unwrap();
    assert_eq!(database.submit(&place(2, "Rome", 2)).await.unwrap().output, [2, 1]);
    assert_eq!(database.submit(&place(1, "Oslo", 1)).await.unwrap().output, [1]);
    let taken = database.submit(&place(3, "Oslo", 2)).await.unwrap_err();
    assert_eq!(taken.reason::<Taken>().unwrap().table, "orders.by-invoice-code");
    assert!(taken.to_string().contains("key orders.by-invoice-code[2],"), "{taken}");
    let undeclared = database.submit(&peep()).await.unwrap_err().to_string();
    assert!(undeclared.contains("the key orders[7],"), "{undeclared}");
    let rows = database
        .rows_by(STRICT, Order::TABLE, Scan::forward(Order::BY_CITY.all(), 9))
        .await
        .unwrap();
    assert_eq!(rows.iter().map(|(number, _)| *number).collect::<Vec<_>>(), [1, 2]);
    assert!(Order::TABLE.putting(1, &rows[0].1).is_err());
    assert_eq!(all(&database, TABLES).await[0].1.indexes.len(), 3);
    database.shutdown().await;
}

super::also_with_groups!(
    an_index_is_built_over_old_rows_through_a_crash_then_changed_and_dropped,
    a_unique_index_over_duplicates_names_them_and_cannot_be_read_until_they_are_gone,
    no_typed_write_bypasses_an_index_and_the_check_finds_a_raw_one,
    an_unsafe_change_is_refused_even_for_an_empty_table_and_changes_nothing,
    a_migration_passes_each_row_once_and_goes_on_where_it_has_failed,
    a_derived_row_keeps_the_indexes_that_its_fields_declare,
);
