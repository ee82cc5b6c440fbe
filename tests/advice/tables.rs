//! The remedies for tables, types, conversions and indexes, each in the state that it is for and in
//! those that look the same.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

mod site;

use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;

use plimsoll::prelude::*;
use plimsoll::table::{Definition, IndexedTable, Indexing};
use plimsoll_core::codec::encode_value;
use plimsoll_core::thunk::protected::is_protected;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use self::Outcome::{Refuses, Works};
use self::Source::{Error, Manual};
use crate::stepped::Stepped;
use crate::table::look_alikes::{Cents, Date, Euros, Field, Oldest, Role, Text, WideCents, WideEuros, table};

type Read = Rc<dyn Fn(&Key, &Value) -> Json>;

/// A definition, how it shows a row, and what it writes once its table is ready.
#[derive(Clone)]
struct Program {
    table: Definition,
    is_registered: bool,
    read: Read,
    write: Option<Write>,
}

impl Program {
    fn reading(self, read: Read) -> Self {
        Self { read, ..self }
    }

    fn writing(self, edit: Edit) -> Self {
        let write = Some(write(edit));
        Self { write, ..self }
    }

    fn unregistered(self) -> Self {
        let is_registered = false;
        Self { is_registered, ..self }
    }
}

fn program<K, V, I>(table: Table<K, V, I>) -> Program
where
    K: TableKey,
    V: Serialize + DeserializeOwned + 'static,
    I: Indexing<K, V> + Send + Sync + 'static,
{
    Program {
        table: table.into(),
        is_registered: true,
        read: Rc::new(move |key, value| json!(table.decode_value(key, value).unwrap())),
        write: None,
    }
}

const INDEX: Table<u32, ()> = Table::new("index");
const RULE: IndexedTable<u64, Euros> = table().indexed(|_, row: &Euros, entries| entries.unique(INDEX, row.field, &()));
const UNIQUE: IndexedTable<u64, Euros> = RULE.declaring(&[INDEX.index(1)]);
const UNIQUE_2: IndexedTable<u64, Euros> = RULE.declaring(&[INDEX.index(2)]);

/// A later type of `Euros`.
#[derive(Serialize, Deserialize)]
struct Defaulted {
    #[serde(default)]
    field: u32,
    #[serde(default)]
    tax: u32,
}

const LISTS: Table<u64, Field<Vec<Euros>>> = table();
const TAXED_LISTS: Table<u64, Field<Vec<Defaulted>>> = table();

/// How a program changes the amount in the first row to 4.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Edit {
    Plain,
    Unique,
    Unique2,
    List,
    ListAfterDeleting,
    TaxedList,
}

#[thunk]
fn write(tx: &mut Evaluation<'_>, edit: Edit) -> Result<(), Abort> {
    let four = Euros { field: 4 };
    match edit {
        Edit::Plain => table().put(tx, 1, &four),
        Edit::Unique => UNIQUE.put(tx, 1, &four),
        Edit::Unique2 => UNIQUE_2.put(tx, 1, &four),
        Edit::List => LISTS.put(tx, 1, &Field { field: vec![four] }),
        Edit::ListAfterDeleting => {
            LISTS.delete(tx, 1)?;
            LISTS.put(tx, 1, &Field { field: vec![four] })
        }
        Edit::TaxedList => {
            let mut row = TAXED_LISTS.get(tx, 1)?.unwrap();
            row.field[0].field = four.field;
            TAXED_LISTS.put(tx, 1, &row)
        }
    }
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
        rows.deploy(&next.table).unwrap();
        Self(rows, next.clone())
    }

    /// It has stopped before any row was rewritten.
    fn begun(&self, next: &Program) -> Self {
        let mut rows = self.0.clone();
        rows.declare(&next.table).unwrap();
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
    /// The first row then reads so. After a write, the keys in `INDEX` stand beside it.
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
            assert_eq!(rows.deploy(&state.1.table).is_err(), level == 4);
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
        rows.deploy(&euros.1.table).unwrap_err();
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
            Program {
                table: copying,
                ..euros.1.clone()
            },
            vec![(euros, works(3))],
        ),
    ]
}

/// Serde buffers a flattened struct, and drops the fields that it lacks without an error.
fn hidden_fields() -> Vec<Remedy> {
    #[derive(Serialize, Deserialize)]
    struct Flat<T> {
        #[serde(flatten)]
        fields: T,
    }
    #[derive(Serialize, Deserialize)]
    struct Total {
        cents: u32,
    }
    impl From<Flat<Euros>> for Total {
        fn from(old: Flat<Euros>) -> Self {
            let cents = 100 * old.fields.field;
            Self { cents }
        }
    }
    impl From<Flat<Defaulted>> for Total {
        fn from(Flat { fields }: Flat<Defaulted>) -> Self {
            let cents = 100 * (fields.field + fields.tax);
            Self { cents }
        }
    }
    fn flat<T: Serialize + DeserializeOwned + 'static>(fields: T) -> State {
        State::of(5, table(), Flat { fields })
    }
    let (taxed, untaxed) = (flat(Defaulted { field: 3, tax: 1 }), flat(Euros { field: 3 }));
    let lacking = program(table::<Total>().evolved_from::<Flat<Euros>>());
    let cents = |cents: u32| Works(json!({ "cents": cents }));
    vec![
        Remedy(
            Error(lacking.clone(), "`tax`, which the earlier type lacks; add it there"),
            program(table::<Total>().evolved_from::<Flat<Defaulted>>()),
            vec![
                (taxed.clone(), cents(400)),
                (untaxed.clone(), cents(300)),
                (untaxed.then(&lacking), cents(300)),
                (flat(json!({ "field": 3, "tax": 1, "tip": 2 })), Refuses("`tip`")),
            ],
        ),
        Remedy(
            Error(lacking, "evolved_from_version::<Old>(1)`, which drops it"),
            program(table::<Total>().version(2).evolved_from_version::<Flat<Euros>>(1)),
            vec![(taxed, cents(300)), (untaxed, cents(300))],
        ),
    ]
}

fn varying_defaults() -> Vec<Remedy> {
    fn random() -> u64 {
        RandomState::new().hash_one(0)
    }
    #[derive(Serialize, Deserialize)]
    struct Random {
        field: u32,
        #[serde(default = "random")]
        token: u64,
    }
    #[derive(Serialize, Deserialize)]
    struct Fixed {
        field: u32,
        #[serde(default)]
        token: u64,
    }
    fn set_token(tx: &mut Evaluation<'_>, id: u64, mut row: Fixed) -> Result<(), Abort> {
        row.token += 7;
        table().put(tx, id, &row)
    }
    let migrating = Program {
        table: table::<Fixed>().migrating([("t", set_token)]),
        ..program(table::<Fixed>())
    };
    let euros = State::of(5, table(), Euros { field: 3 });
    let once = || Works(json!({ "field": 3, "token": 7 }));
    vec![Remedy(
        Error(program(table::<Random>()), "set such a field in a migration"),
        migrating.clone(),
        vec![
            (euros.clone(), once()),
            (euros.begun(&migrating), once()),
            (euros.then(&migrating), once()),
            (euros.then(&migrating).then(&euros.1), once()),
            (State::of(5, table(), Defaulted { field: 3, tax: 1 }), Refuses("`tax`")),
        ],
    )]
}

fn writes() -> Vec<Remedy> {
    let taxed = || Field {
        field: vec![Defaulted { field: 3, tax: 1 }],
    };
    let untaxed = Field {
        field: vec![Euros { field: 3 }],
    };
    // All of these show the tax, also the programs that do not know it.
    let (later, untaxed) = (program(TAXED_LISTS), State::of(5, LISTS, untaxed));
    let earlier = program(LISTS).reading(later.read.clone());
    let rolled_back = untaxed
        .then(&later)
        .edited(|rows| rows.rows.extend([TAXED_LISTS.entry(1, &taxed()).unwrap()]))
        .then(&earlier);
    let losing = |words| Error(earlier.clone().writing(Edit::List), words);
    let list = |tax: u32| Works(json!([{ "field": [{ "field": 4, "tax": tax }] }, []]));

    let plain = State::of(5, table(), Euros { field: 3 });
    let (indexed, unique) = (plain.then(&program(UNIQUE)), program(UNIQUE).writing(Edit::Unique));
    let mut uncatalogued = State(Stepped::at(5), program(UNIQUE).unregistered());
    uncatalogued.0.rows.extend(indexed.0.rows.clone());
    uncatalogued.0.rows.retain(|key, _| !is_protected(key));
    let bypassing = plain.1.clone().writing(Edit::Plain);
    let entries = |keys: &[u32]| Works(json!([{ "field": 4 }, keys]));
    let other_version = "has version 1 of the index index, which this write would bypass";
    vec![
        Remedy(
            losing("this change would lose; use the program that wrote it"),
            later.writing(Edit::TaxedList),
            vec![(rolled_back.clone(), list(1)), (untaxed.clone(), list(0))],
        ),
        Remedy(
            losing("would lose; use the program that wrote it, or delete the row first"),
            earlier.clone().writing(Edit::ListAfterDeleting),
            vec![(rolled_back, list(0)), (untaxed, list(0))],
        ),
        Remedy(
            Error(
                bypassing.clone().unregistered(),
                "would bypass; write through the indexed table",
            ),
            unique.clone().unregistered(),
            vec![
                (uncatalogued.clone(), entries(&[4])),
                (indexed.clone(), entries(&[4])),
                (plain.then(&program(UNIQUE_2)), Refuses("would bypass")),
            ],
        ),
        Remedy(
            Error(
                bypassing.clone().unregistered(),
                "register the table without indexes to drop them",
            ),
            bypassing.clone(),
            vec![(uncatalogued, entries(&[])), (indexed.clone(), entries(&[]))],
        ),
        Remedy(
            Error(program(UNIQUE).writing(Edit::Unique2), other_version),
            unique.clone(),
            vec![
                (indexed.clone(), entries(&[4])),
                (plain.then(&program(UNIQUE_2)), entries(&[4])),
            ],
        ),
        Remedy(
            Error(
                program(UNIQUE).writing(Edit::Plain),
                "use the definition of the table that is registered",
            ),
            unique,
            vec![(indexed, entries(&[4])), (plain.begun(&program(UNIQUE)), entries(&[4]))],
        ),
    ]
}

fn indexes() -> Vec<Remedy> {
    const OTHER: Table<u32, ()> = Table::new("other");
    let unique = program(UNIQUE);
    let plain = State::of(5, table(), Euros { field: 3 });
    let indexed = plain.then(&unique);
    let twin = |rows: &mut Stepped| rows.rows.extend([table().entry(2, &Euros { field: 3 }).unwrap()]);
    let failed = plain.edited(twin).begun(&unique);
    let renamed = table().indexed(|_, row: &Euros, entries| entries.unique(OTHER, row.field, &()));
    let beside = |other: Table<u32, ()>| plain.edited(|rows| rows.rows.extend([other.entry(7, &()).unwrap()]));
    vec![
        Remedy(
            Manual("a new version of the index repairs it"),
            program(UNIQUE_2),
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

async fn apply_all(groups: Option<u32>) {
    let mut wrong = Vec::new();
    for (kind, remedies) in [
        ("conversions", conversions(5)),
        ("conversions of earlier releases", conversions(4)),
        ("fields", fields()),
        ("hidden fields", hidden_fields()),
        ("varying defaults", varying_defaults()),
        ("writes", writes()),
        ("indexes", indexes()),
    ] {
        for (number, remedy) in remedies.iter().enumerate() {
            for position in 0..remedy.2.len() {
                let found = site::apply(remedy, position, groups).await;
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
