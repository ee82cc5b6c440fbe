//! The remedies for tables, types, conversions and indexes, each in the state that it is for and in
//! those that look the same.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::rc::Rc;
use std::time::Duration;

use plimsoll::codec::{encode_value, without_annex};
use plimsoll::prelude::*;
use plimsoll::table::{Definition, IndexedTable, Indexing, range_of};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tempfile::TempDir;

use self::Outcome::{Refuses, Works};
use self::Source::{Error, Manual};
use crate::stepped::Stepped;
use crate::table::look_alikes::{Cents, Date, Euros, Field, Oldest, Role, Text, WideCents, WideEuros, table};

const MANUAL: &str = include_str!("../../docs/guide/tables.md");

type Read = Rc<dyn Fn(&Key, &Value) -> Json>;

/// A definition, and how it shows a row.
#[derive(Clone)]
struct Program(Definition, Read);

fn program<K, V, I>(table: Table<K, V, I>) -> Program
where
    K: TableKey,
    V: Serialize + DeserializeOwned + 'static,
    I: Indexing<K, V> + Send + Sync + 'static,
{
    Program(
        table.into(),
        Rc::new(move |key, value| json!(table.decode_value(key, value).unwrap())),
    )
}

/// A database with one row, and the program that it runs.
#[derive(Clone)]
struct State(Stepped, Program);

impl State {
    fn of<V: Serialize + DeserializeOwned + 'static>(level: u32, table: Table<u64, V>, row: V) -> Self {
        let mut rows = Stepped::at(level);
        rows.rows.extend([table.entry(1, &row).unwrap()]);
        Self(rows, program(table)).then(&program(table))
    }

    fn then(&self, next: &Program) -> Self {
        let mut rows = self.0.clone();
        rows.deploy(&next.0).unwrap();
        Self(rows, next.clone())
    }

    /// It has stopped before any row was rewritten.
    fn begun(&self, next: &Program) -> Self {
        let mut rows = self.0.clone();
        rows.declare(&next.0).unwrap();
        Self(rows, next.clone())
    }

    fn edited(&self, edit: impl FnOnce(&mut Stepped)) -> Self {
        let mut state = self.clone();
        edit(&mut state.0);
        state
    }
}

/// Who gives the advice, in these words.
#[allow(clippy::large_enum_variant, reason = "the table has a few rows")]
enum Source {
    /// The error of this program, in the remedy's first state.
    Error(Program, &'static str),
    Manual(&'static str),
}

#[derive(Debug)]
enum Outcome {
    /// The first row then reads so.
    Works(Json),
    /// With these words. No row changes, and the previous program goes on.
    Refuses(&'static str),
}

/// The advice, the program that follows it, and what comes of that in each state.
struct Remedy(Source, Program, Vec<(State, Outcome)>);

fn works(field: impl Serialize) -> Outcome {
    Works(json!({ "field": field }))
}

fn conversions(level: u32) -> Vec<Remedy> {
    let euros = State::of(level, table(), Euros { field: 3 });
    let text = |level, text: &str| State::of(level, table(), Text { field: text.into() });
    let to_role = program(table::<Field<Role>>().evolved_from::<Text>());
    let to_date = program(table::<Field<Date>>().evolved_from::<Text>());
    let to_wide = program(table::<WideCents>().evolved_from::<Euros>());
    let to_cents = program(table::<Cents>().version(2).evolved_from_version::<Euros>(1));
    // 0.3.0 could not make these two conversions, and gave its advice over the rows of 0.2.0.
    let able = if level == 4 { 3 } else { level };
    let upgraded = |state: State| {
        state.edited(|rows| {
            rows.level = level;
            assert_eq!(rows.deploy(&state.1.0).is_err(), level == 4);
        })
    };
    let (admin, date) = (
        text(able, "admin").then(&to_role),
        text(able, "31.12.2020").then(&to_date),
    );
    let oldest = State::of(level, table().evolved_from::<Oldest>(), Euros { field: 3 });
    let rolled_back = |wide| oldest.then(&program(wide)).then(&oldest.1);
    let again = || Refuses("converted a second time");
    vec![
        Remedy(
            Error(
                program(table::<Cents>().evolved_from::<Euros>()),
                "(1)`, which converts every row, also one that was converted before",
            ),
            to_cents.clone(),
            vec![
                (euros.clone(), works(300)),
                (euros.begun(&to_cents), works(300)),
                (euros.then(&to_cents), works(300)),
            ],
        ),
        Remedy(
            Error(
                program(table::<Cents>().evolved_from::<Euros>()),
                "remove the conversion, after which none is converted",
            ),
            program(table::<Cents>()),
            vec![
                (State::of(level, table(), Cents { field: 300 }), works(300)),
                (euros.then(&to_cents), Refuses("version 2")),
            ],
        ),
        Remedy(
            Error(to_wide.clone(), "`.version(2).evolved_from_version::<Old>(1)`"),
            program(table::<WideCents>().version(2).evolved_from_version::<Euros>(1)),
            vec![
                (rolled_back(table::<WideEuros>().evolved_from::<Oldest>()), works(300)),
                (euros.begun(&to_wide), Refuses("cannot be read as its new type")),
                (euros.then(&to_wide), Refuses("cannot be read as its new type")),
            ],
        ),
        Remedy(
            Manual("Never add a version to a conversion that has run"),
            program(table::<Field<Role>>().version(2).evolved_from_version::<Text>(1)),
            vec![
                (text(level, "admin"), works("Admin")),
                (admin.clone(), again()),
                (upgraded(admin.clone()), again()),
                (admin.then(&program(table::<Field<Role>>())), again()),
            ],
        ),
        Remedy(
            Manual("Never add a version to a conversion that has run"),
            program(table::<Field<Date>>().version(2).evolved_from_version::<Text>(1)),
            vec![
                (text(level, "31.12.2020"), works("2020-12-31")),
                (date.clone(), again()),
                (upgraded(date.clone()), again()),
            ],
        ),
        Remedy(
            Manual("you can remove conversions and aliases"),
            program(table::<Field<Role>>()),
            vec![
                (upgraded(admin.clone()), works("Admin")),
                (text(5, "admin").begun(&to_role), Refuses("has not finished")),
            ],
        ),
        Remedy(
            Manual("you can remove conversions and aliases"),
            program(table::<WideCents>()),
            vec![
                (euros.then(&to_wide), works(300)),
                (euros.begun(&to_wide), Refuses("has not finished")),
            ],
        ),
        Remedy(
            Manual("roll back"),
            program(table::<Text>()),
            vec![
                (text(5, "admin").begun(&to_role), works("admin")),
                (text(5, "admin").then(&to_role), Refuses("would misread it")),
            ],
        ),
        Remedy(
            Manual("roll back"),
            to_date.clone(),
            vec![(upgraded(date.clone()).then(&program(table::<Field<Date>>())), again())],
        ),
        Remedy(
            Manual("roll back"),
            to_role.clone(),
            vec![(upgraded(admin).then(&program(table::<Field<Role>>())), works("Admin"))],
        ),
    ]
}

fn fields() -> Vec<Remedy> {
    #[derive(Serialize, Deserialize)]
    struct Renamed {
        amount: u32,
    }
    #[derive(Serialize, Deserialize)]
    struct Aliased {
        #[serde(alias = "field")]
        amount: u32,
    }
    #[derive(Serialize, Deserialize)]
    struct Taxed {
        field: u32,
        tax: u32,
    }
    #[derive(Serialize, Deserialize)]
    struct Defaulted {
        #[serde(default)]
        field: u32,
        #[serde(default)]
        tax: u32,
    }
    impl From<Taxed> for WideCents {
        fn from(Taxed { field, tax }: Taxed) -> Self {
            Euros { field: field + tax }.into()
        }
    }
    const COPY: Table<i64, Euros> = Table::new("copy");
    let euros = State::of(5, table(), Euros { field: 3 });
    let taxed = State::of(5, table(), Taxed { field: 3, tax: 1 });
    let (aliased, defaulted) = (program(table::<Aliased>()), program(table::<Defaulted>()));
    let renamed = || Works(json!({ "amount": 3 }));
    let by_position = euros.edited(|rows| {
        // The build stops at a row that it cannot read, so the table is never described.
        let row = |id| (table::<Euros>().key(id), encode_value(&Euros { field: 3 }).unwrap());
        rows.rows = (1..10).map(row).collect();
        rows.rows.insert(row(5).0, "?".into());
        rows.deploy(&euros.1.0).unwrap_err();
        rows.rows.extend([row(5)]);
    });
    let copying = table::<Euros>().migrating([("copy", |tx, id, row| COPY.put(tx, id as i64, &row))]);
    vec![
        Remedy(
            Error(program(table::<Taxed>()), "give a new field a default"),
            defaulted.clone(),
            vec![
                (euros.clone(), Works(json!({ "field": 3, "tax": 0 }))),
                (State::of(5, table(), Renamed { amount: 3 }), Refuses("`amount`")),
            ],
        ),
        Remedy(
            Error(program(table::<Renamed>()), "keep an old name as an alias"),
            aliased.clone(),
            vec![(euros.clone(), renamed()), (taxed.clone(), Refuses("`tax`"))],
        ),
        Remedy(
            Manual("you can remove conversions and aliases"),
            program(table::<Renamed>()),
            vec![
                (euros.then(&aliased), renamed()),
                (euros.begun(&aliased), Refuses("`field`")),
            ],
        ),
        Remedy(
            Error(
                program(table::<WideCents>()),
                "convert from the earlier type with `evolved_from`",
            ),
            program(table::<WideCents>().evolved_from::<Taxed>()),
            vec![(taxed, works(400)), (euros.then(&aliased), Refuses("`amount`"))],
        ),
        Remedy(
            Error(defaulted, "run the program with the earlier type"),
            euros.1.clone(),
            vec![(by_position, works(3))],
        ),
        Remedy(
            Error(
                program(Table::<i64, Euros>::new("t")),
                "a new key type needs a new table",
            ),
            Program(copying, euros.1.1.clone()),
            vec![(euros, works(3))],
        ),
    ]
}

fn indexes() -> Vec<Remedy> {
    const INDEX: Table<u32, ()> = Table::new("index");
    const OTHER: Table<u32, ()> = Table::new("other");
    const RULE: IndexedTable<u64, Euros> =
        table().indexed(|_, row: &Euros, entries| entries.unique(INDEX, row.field, &()));
    let unique = program(RULE.declaring(const { &[INDEX.index(1)] }));
    let plain = State::of(5, table(), Euros { field: 3 });
    let indexed = plain.then(&unique);
    let twin = |rows: &mut Stepped| rows.rows.extend([table().entry(2, &Euros { field: 3 }).unwrap()]);
    let failed = plain.edited(twin).begun(&unique);
    let renamed = table().indexed(|_, row: &Euros, entries| entries.unique(OTHER, row.field, &()));
    let beside = |other: Table<u32, ()>| plain.edited(|rows| rows.rows.extend([other.entry(7, &()).unwrap()]));
    vec![
        Remedy(
            Manual("a new version of the index repairs it"),
            program(RULE.declaring(const { &[INDEX.index(2)] })),
            vec![
                (indexed.edited(|rows| drop(rows.rows.remove(&INDEX.key(3)))), works(3)),
                (
                    indexed.edited(|rows| drop(rows.rows.insert(INDEX.key(4), "raw".into()))),
                    works(3),
                ),
                (plain.edited(twin), Refuses("both have the unique key")),
            ],
        ),
        Remedy(
            Manual("Correct or delete those rows"),
            unique.clone(),
            // A raw deletion of the first row leaves its entry behind.
            [1, 2]
                .map(|id| (failed.edited(|rows| drop(rows.rows.remove(&RULE.key(id)))), works(3)))
                .into(),
        ),
        Remedy(
            Manual("roll back"),
            plain.1.clone(),
            vec![(failed, works(3)), (indexed, works(3))],
        ),
        Remedy(
            Error(
                unique.clone(),
                "rename the index, or drop that table first, which deletes its rows",
            ),
            program(renamed.declaring(const { &[OTHER.index(1)] })),
            vec![
                (beside(INDEX), works(3)),
                (beside(OTHER), Refuses("the name of another table")),
            ],
        ),
        Remedy(
            Error(program(RULE), "name them with `declaring`"),
            unique,
            vec![(plain.clone(), works(3))],
        ),
    ]
}

/// Where programs are deployed.
enum Site {
    Memory(Stepped),
    /// A real database with so many groups.
    Disk(TempDir, u32),
}

fn builder(directory: &TempDir, groups: u32) -> plimsoll::runtime::Builder {
    Plimsoll::builder()
        .folder(directory.path())
        .groups(groups)
        .deadline(Duration::from_secs(120))
}

/// The rows of a table.
fn rows_of<'a>(rows: &'a Stepped, table: &str) -> Vec<(&'a Key, &'a Value)> {
    rows.rows
        .iter()
        .filter(|(key, _)| range_of(table).contains(key))
        .collect()
}

impl Site {
    async fn holding(mut rows: Stepped, groups: Option<u32>) -> Self {
        rows.level = plimsoll::thunk::Level::CURRENT.number();
        let Some(groups) = groups else {
            return Self::Memory(rows);
        };
        let directory = tempfile::tempdir().unwrap();
        let database = builder(&directory, groups).open().await.unwrap();
        rows.load_into(&database).await;
        database.shutdown().await;
        Self::Disk(directory, groups)
    }

    /// Returns the first row as the program reads it once its table is ready.
    async fn deploy(&mut self, Program(definition, read): &Program) -> Result<Json, String> {
        match self {
            Self::Memory(rows) => rows.deploy(definition)?,
            Self::Disk(directory, groups) => {
                let opened = builder(directory, *groups).table(definition.clone()).open().await;
                let database = opened.map_err(|error| error.to_string())?;
                let ready = database.table_ready("t").await;
                database.shutdown().await;
                ready.map_err(|error| error.to_string())?;
            }
        }
        let all = self.contents().await;
        let (rows, state) = (rows_of(&all, "t"), all.state(definition));
        // A migration fills the table of its own name.
        let indexes = state.indexes.iter().map(|index| &index.name);
        for filled in indexes.chain(state.migrations.iter().map(|migration| &migration.name)) {
            assert_eq!(rows_of(&all, filled).len(), rows.len(), "{filled}");
        }
        Ok(read(rows[0].0, rows[0].1))
    }

    async fn contents(&self) -> Stepped {
        match self {
            Self::Memory(rows) => rows.clone(),
            Self::Disk(directory, groups) => {
                let (database, mut all) = (builder(directory, *groups).open().await.unwrap(), Stepped::at(5));
                all.rows
                    .extend(database.scan(KeyRange::from(Key::default()), 99).await.unwrap());
                database.shutdown().await;
                all
            }
        }
    }
}

/// Applies a remedy in one of its states, and returns what was not as expected.
async fn apply(Remedy(source, remedy, states): &Remedy, position: usize, groups: Option<u32>) -> Vec<String> {
    let (State(before, previous), outcome) = &states[position];
    let mut site = Site::holding(before.clone(), groups).await;
    let mut wrong = Vec::new();
    let mut check = |found: Result<Json, String>, outcome: &Outcome| match (&found, outcome) {
        (Ok(row), Works(wanted)) if row == wanted => {}
        (Err(why), Refuses(words)) if why.contains(words) => {}
        _ => wrong.push(format!("{found:?} instead of {outcome:?}")),
    };
    match source {
        Error(faulty, words) if position == 0 => check(site.deploy(faulty).await, &Refuses(words)),
        Error(..) => {}
        Manual(words) => assert!(
            Vec::from_iter(MANUAL.split_whitespace()).join(" ").contains(words),
            "{words}"
        ),
    }
    let found = site.deploy(remedy).await;
    if found.is_err() {
        let after = site.contents().await;
        for (key, row) in before.rows.iter().filter(|(key, _)| !key.as_bytes().starts_with(b"~")) {
            assert_eq!(
                without_annex(after.rows[key].as_bytes()),
                without_annex(row.as_bytes()),
                "{key}"
            );
        }
        let (key, row) = rows_of(before, "t")[0];
        check(site.deploy(previous).await, &Works(previous.1(key, row)));
    }
    check(found, outcome);
    wrong
}

async fn apply_all(groups: Option<u32>) {
    let mut wrong = Vec::new();
    for (kind, remedies) in [
        ("conversions", conversions(5)),
        ("conversions of earlier releases", conversions(4)),
        ("fields", fields()),
        ("indexes", indexes()),
    ] {
        for (number, remedy) in remedies.iter().enumerate() {
            for position in 0..remedy.2.len() {
                let found = apply(remedy, position, groups).await;
                wrong.extend(
                    found
                        .iter()
                        .map(|what| format!("remedy {number} for {kind}, state {position}: {what}")),
                );
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
async fn each_remedy_works_or_changes_nothing() {
    apply_all(None).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "part of the long tier"]
async fn each_remedy_does_the_same_in_a_real_database() {
    apply_all(Some(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "part of the long tier"]
async fn each_remedy_does_the_same_with_groups() {
    apply_all(Some(3)).await;
}
