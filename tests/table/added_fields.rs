//! A type that only gains `Option` fields is adopted without a pass, and its stored rows go on
//! reading them as `None`.

use std::cell::Cell;
use std::collections::BTreeSet;

use plimsoll::prelude::*;
use plimsoll::table::Definition;
use plimsoll_core::codec::without_shortcuts;
use plimsoll_core::table::own::OwnTable;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};

use super::{STRICT, also_with_groups, builder};
use crate::stepped::Stepped;

const ROWS: usize = 60;
/// A declaration tries four rows at each end of the table, and looks whether there is a first one.
const NO_PASS: [usize; 2] = [9, 0];
const REMEDY: &str = "a migration that saves each row";

thread_local! {
    static ENCODINGS: Cell<usize> = const { Cell::new(0) };
}

/// Counts how often a row is encoded.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(transparent)]
struct Counted(u8);

impl Serialize for Counted {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        ENCODINGS.set(ENCODINGS.get() + 1);
        self.0.serialize(serializer)
    }
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Pet {
    kind: String,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct NamedPet {
    name: Option<String>,
    kind: String,
}

/// Reads one kind as another, which the description of a row does not show.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct MutedPet {
    #[serde(deserialize_with = "known_kind")]
    kind: String,
}

fn known_kind<'de, D: serde::Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(String::deserialize(from)?.replace("eel", "cat"))
}

fn anonymous() -> Option<String> {
    Some("anonymous".to_owned())
}

macro_rules! users {
    ($($user:ident { $($fields:tt)* })*) => {$(
        #[derive(Debug, Default, PartialEq, Serialize, Deserialize, Row)]
        #[row(table = "users", key = id)]
        struct $user { id: u64, #[row(index)] city: String, counted: Counted, $($fields)* }
    )*};
}

users! {
    First { age: u32, pets: Vec<Pet> }
    Added { nickname: Option<String>, age: u32, pets: Vec<Pet> }
    Twice { nickname: Option<String>, age: u32, pets: Vec<NamedPet>, #[serde(skip_serializing_if = "Option::is_none")] rank: Option<u8> }
    Defaulted { #[serde(default = "anonymous")] nickname: Option<String>, age: u32, pets: Vec<Pet> }
    Widened { nickname: Option<String>, age: u64, pets: Vec<Pet> }
    Numbered { nickname: Option<u64>, age: u32, pets: Vec<Pet> }
    Indexed { #[row(index)] nickname: Option<String>, age: u32, pets: Vec<Pet> }
    Opaque { nickname: Option<serde_json::Value>, age: u32, pets: Vec<Pet> }
    Ranked { #[serde(default)] rank: u8, age: u32, pets: Vec<NamedPet> }
    Muted { nickname: Option<String>, age: u32, pets: Vec<MutedPet> }
    Months { age: u32, pets: Vec<Pet> }
}

impl From<Added> for Months {
    fn from(user: Added) -> Self {
        Self {
            id: user.id,
            city: user.city,
            counted: user.counted,
            age: user.age * 12,
            pets: user.pets,
        }
    }
}

#[thunk]
fn fill(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    for id in 0..ROWS as u64 {
        let user = First {
            id,
            age: 2,
            pets: vec![Pet::default(), Pet::default()],
            ..First::default()
        };
        user.save(tx)?;
    }
    Ok(())
}

#[thunk]
fn call(tx: &mut Evaluation<'_>, id: u64, nickname: Option<String>) -> Result<(), Abort> {
    let user = Added::load(tx, id)?.unwrap();
    Added { nickname, ..user }.save(tx)
}

fn save(tx: &mut Evaluation<'_>, _: u64, user: Added) -> Result<(), Abort> {
    user.save(tx)
}

fn save_most(tx: &mut Evaluation<'_>, id: u64, user: Added) -> Result<(), Abort> {
    if id == 30 { Ok(()) } else { user.save(tx) }
}

fn filled(level: u32) -> Stepped {
    let mut rows = Stepped::at(level);
    rows.deploy(&First::TABLE.into()).unwrap();
    rows.call(&fill()).unwrap();
    rows
}

fn after_adding() -> Stepped {
    let mut rows = filled(7);
    assert_eq!(rows.deploy_counting(&Added::TABLE.into(), "users"), NO_PASS);
    rows
}

fn row<V: DeserializeOwned>(rows: &Stepped, table: Table<u64, V>, id: u64) -> V {
    let key = table.key(id);
    table.decode_value(&key, &rows.rows[&key]).unwrap()
}

#[test]
fn options_are_added_at_any_depth_without_a_pass() {
    let mut rows = after_adding();
    rows.call(&call(20, Some("Bo".to_owned()))).unwrap();
    assert_eq!(rows.deploy_counting(&Twice::TABLE.into(), "users"), NO_PASS);
    let nicknames = [20, 21].map(|id| row(&rows, Twice::TABLE, id).nickname);
    assert_eq!(nicknames, [Some("Bo".to_owned()), None]);
    assert_eq!(row(&rows, Twice::TABLE, 21).pets.len(), 2);
}

#[test]
fn any_other_change_and_any_earlier_level_rewrites_all_rows() {
    let changes: [(u32, Definition); 5] = [
        (6, Added::TABLE.into()),
        (7, Defaulted::TABLE.into()),
        (7, Widened::TABLE.into()),
        (7, Indexed::TABLE.into()),
        (7, Opaque::TABLE.into()),
    ];
    for (number, (level, table)) in changes.into_iter().enumerate() {
        let [_, written] = filled(level).deploy_counting(&table, "users");
        assert!(written >= ROWS, "change {number} has written {written} rows");
    }
}

#[test]
fn a_large_row_without_names_at_an_end_of_the_table_is_reported() {
    let mut rows = filled(7);
    let large = First {
        city: "x".repeat(20_000),
        ..First::default()
    };
    let by_position = plimsoll_core::codec::encode_value(&large).unwrap();
    rows.rows.insert(First::TABLE.key(99), by_position);
    let problem = rows.deploy(&Added::TABLE.into()).unwrap_err();
    assert!(problem.contains("users[99]"), "{problem}");
}

#[test]
fn a_field_that_a_rollback_has_left_behind_is_not_added_unchecked() {
    let mut rows = after_adding();
    rows.call(&call(30, Some("Bo".to_owned()))).unwrap();
    rows.deploy(&First::TABLE.into()).unwrap();
    let problem = rows.deploy(&Numbered::TABLE.into()).unwrap_err();
    assert!(problem.contains("users[30]"), "{problem}");
}

#[test]
fn a_later_default_is_refused_until_a_migration_has_saved_every_row() {
    let mut rows = after_adding();
    let is_refused = |rows: &Stepped| {
        let deployed = rows.clone().deploy(&Defaulted::TABLE.into());
        deployed.is_err_and(|why| why.contains("`nickname`") && why.contains(REMEDY))
    };
    assert!(is_refused(&rows));
    // A lagging coordinator may still stamp a record with the level before.
    rows.level = 6;
    assert!(is_refused(&rows));
    rows.level = 7;
    // This is what a switch asks, and `table_ready` after a restore.
    let defaulted: Definition = Defaulted::TABLE.into();
    assert!(defaulted.is_unchanged_in(&rows.state(&defaulted)));
    assert!(defaulted.check_defaults(&rows.state(&defaulted)).is_err());
    rows.deploy(&Added::TABLE.migrating([("most", save_most)])).unwrap();
    assert!(is_refused(&rows));
    rows.deploy(&Added::TABLE.migrating([("all", save)])).unwrap();
    rows.deploy(&Defaulted::TABLE.into()).unwrap();
    assert_eq!(row(&rows, Defaulted::TABLE, 30).nickname, None);
}

#[test]
fn a_rollback_keeps_the_samples_of_older_rows_and_a_pass_that_rewrites_ends_them() {
    let mut rows = after_adding();
    rows.deploy(&Twice::TABLE.into()).unwrap();
    rows.deploy(&Added::TABLE.into()).unwrap();
    assert!(rows.deploy(&Defaulted::TABLE.into()).unwrap_err().contains(REMEDY));

    let mut rewritten = rows.clone();
    rewritten.deploy(&Twice::TABLE.into()).unwrap();
    rewritten.deploy(&Added::TABLE.into()).unwrap();
    rewritten.deploy(&Defaulted::TABLE.into()).unwrap();
    assert_eq!(row(&rewritten, Defaulted::TABLE, 30).nickname, None);

    // Under the first type the field does not exist, so it may come back with a default.
    rows.deploy(&First::TABLE.into()).unwrap();
    rows.deploy(&Defaulted::TABLE.into()).unwrap();
}

#[test]
fn a_conversion_never_misses_the_rows_that_lack_the_field() {
    let mut rows = after_adding();
    // Those rows look exactly like rows of the new type.
    let refusal = rows.deploy(&Months::TABLE.evolved_from::<Added>().into()).unwrap_err();
    assert!(refusal.contains(REMEDY), "{refusal}");
    let versioned = Months::TABLE.version(2).evolved_from_version::<Added>(1);
    rows.deploy(&versioned.into()).unwrap();
    assert_eq!(row(&rows, Months::TABLE.version(2), 30).age, 24);
}

#[test]
fn the_check_of_a_row_finds_the_same_with_and_without_the_merge() {
    let stored = |kinds: &[&str]| {
        let pets = || {
            kinds
                .iter()
                .map(|kind| Pet {
                    kind: (*kind).to_owned(),
                })
                .collect()
        };
        let first = First {
            pets: pets(),
            ..First::default()
        };
        let widened = Widened {
            pets: pets(),
            ..Widened::default()
        };
        [First::TABLE.encode_value(&first), Widened::TABLE.encode_value(&widened)].map(Result::unwrap)
    };
    let tables: [Definition; 6] = [
        First::TABLE.into(),
        Added::TABLE.into(),
        Twice::TABLE.into(),
        Widened::TABLE.into(),
        Ranked::TABLE.into(),
        Muted::TABLE.into(),
    ];
    let mut verdicts = BTreeSet::new();
    for table in &tables {
        let on_trial = table.applied_to(None).unwrap();
        let (build, program) = (0, 0);
        let check = OwnTable { table, build, program }.row_check(&on_trial);
        for kinds in [
            &[][..],
            &["cat"],
            &["cat", "eel"],
            &["cat", "dog", "cow", "eel", "hen"],
            &["cat"; 5],
        ] {
            for row in stored(kinds) {
                let verdict = check(&First::TABLE.key(0), &row);
                let _general = without_shortcuts();
                assert_eq!(verdict, check(&First::TABLE.key(0), &row), "{kinds:?}");
                verdicts.insert(verdict);
            }
        }
    }
    assert!(verdicts.contains(&Ok(false)) && verdicts.contains(&Ok(true)));
    assert!(
        verdicts
            .iter()
            .any(|one| one.as_ref().is_err_and(|why| why.contains("wider integers")))
    );
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "bills", key = id, history = "1d")]
struct Bill {
    id: u64,
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "bills", key = id, history = "1d")]
struct TippedBill {
    id: u64,
    tip: Option<u32>,
}

#[thunk]
fn open_bills(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    (0..2).try_for_each(|id| Bill { id }.save(tx))
}

#[thunk]
fn tip_bills(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    TippedBill { id: 0, tip: None }.save(tx)?;
    TippedBill { id: 1, tip: Some(0) }.save(tx)
}

#[tokio::test(flavor = "multi_thread")]
async fn storing_the_none_is_no_change_in_a_history() {
    let folder = tempfile::tempdir().unwrap();
    let first = builder().folder(folder.path()).table(Bill::TABLE);
    let database = first.thunk::<OpenBills>().open().await.unwrap();
    database.submit(&open_bills()).await.unwrap();
    database.shutdown().await;

    let second = builder().folder(folder.path()).table(TippedBill::TABLE);
    let database = second.thunk::<TipBills>().open().await.unwrap();
    database.submit(&tip_bills()).await.unwrap();
    for (id, changes) in [(0, 1), (1, 2)] {
        let history = database.history(STRICT, TippedBill::TABLE, id, None, 9).await.unwrap();
        assert_eq!(history.len(), changes, "bill {id}");
    }
    database.shutdown().await;
}

#[test]
fn a_write_over_a_row_that_lacks_the_field_merges_nothing() {
    let mut rows = after_adding();
    rows.call(&call(1, None)).unwrap();
    // A merge would encode the new row once more.
    let [over_saved, over_unsaved] = [1, 2].map(|id| {
        ENCODINGS.set(0);
        rows.call(&call(id, Some("Bo".to_owned()))).unwrap();
        ENCODINGS.get()
    });
    assert_eq!(over_unsaved, over_saved);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_adds_the_field_without_a_write_and_does_not_open_with_a_default() {
    let folder = tempfile::tempdir().unwrap();
    let open = |table: Definition| {
        let builder = builder().folder(folder.path()).thunks::<(Fill, Call)>();
        builder.table(table).open()
    };
    let database = open(First::TABLE.into()).await.unwrap();
    database.submit(&fill()).await.unwrap();
    let before = database.scan(First::TABLE.all(), ROWS).await.unwrap();
    database.shutdown().await;

    let database = open(Added::TABLE.into()).await.unwrap();
    database.table_ready("users").await.unwrap();
    assert_eq!(database.scan(First::TABLE.all(), ROWS).await.unwrap(), before);
    database.submit(&call(1, Some("Bo".to_owned()))).await.unwrap();
    database.shutdown().await;

    let refusal = open(Defaulted::TABLE.into()).await.err().unwrap().to_string();
    assert!(refusal.contains(REMEDY), "{refusal}");
    let database = open(Added::TABLE.migrating([("all", save)])).await.unwrap();
    database.table_ready("users").await.unwrap();
    database.shutdown().await;

    let database = open(Defaulted::TABLE.into()).await.unwrap();
    for (id, nickname) in [(1, Some("Bo")), (2, None)] {
        let user = database.row(STRICT, Defaulted::TABLE, id).await.unwrap().unwrap();
        assert_eq!(user.nickname.as_deref(), nickname);
    }
    database.shutdown().await;
}

also_with_groups!(a_database_adds_the_field_without_a_write_and_does_not_open_with_a_default);
