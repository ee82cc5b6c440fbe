//! Random writes, deletions in batches, expiry, deploys with other types and indexes, and crashes,
//! against a plain map. After each step every reader must agree with it at its own timestamp.

mod derived;

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::table::{Definition, IndexedTable, Taken};
use plimsoll::time::Hlc;
use plimsoll_core::table::deletion::DeleteLater;
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{STRICT, builder, now, until};

/// A row, whatever its type: a name, a group and an end.
type Fact = (String, u8, Hlc);
type Facts = BTreeMap<u64, Fact>;

const BY_NAME: Table<String, ()> = Table::new("items.by-name");
const BY_GROUP: Table<(u8, u64), ()> = Table::new("items.by-group");
const ENDS: Table<(Hlc, u64), ()> = Table::new("items.ends");

/// One version of the program.
trait Schema: Serialize + DeserializeOwned + From<Fact> + Into<Fact> + 'static {
    const TABLE: IndexedTable<u64, Self>;
    /// The group by which a row is indexed, if it is.
    const GROUP: Option<fn(u8) -> u8>;
}

macro_rules! schema {
    ($name:ident { $($field:tt)* } $text:ident, $table:expr, $group:expr, $version:expr) => {
        #[derive(Serialize, Deserialize)]
        struct $name { $($field)* }

        impl From<Fact> for $name {
            fn from(($text, group, end): Fact) -> Self {
                serde_json::from_value(serde_json::json!({ stringify!($text): $text, "group": group, "end": end })).unwrap()
            }
        }

        impl From<$name> for Fact {
            fn from(row: $name) -> Self {
                (row.$text, u64::from(row.group) as u8, row.end)
            }
        }

        impl Schema for $name {
            const GROUP: Option<fn(u8) -> u8> = $group;
            const TABLE: IndexedTable<u64, Self> = $table
                .indexed(|id, row: &Self, entries| {
                    entries.unique(BY_NAME, &row.$text, &());
                    entries.ends(ENDS, row.end, id);
                    Self::GROUP.inspect(|group| entries.add(BY_GROUP, (group(u64::from(row.group) as u8), id)));
                })
                .declaring(match Self::GROUP {
                    Some(_) => const { &[BY_NAME.index(1), ENDS.index(1), BY_GROUP.index($version)] },
                    None => const { &[BY_NAME.index(1), ENDS.index(1)] },
                });
        }
    };
}

schema!(One { name: String, group: u8, end: Hlc } name, Table::new("items"), None, 0);
schema!(Two { end: Hlc, group: u16, name: String, note: Option<String> } name, Table::new("items"), Some(|group| group), 1);
schema!(Three { end: Hlc, group: u32, #[serde(alias = "name")] title: String, note: Option<String> } title, Table::new("items"), Some(|group| group / 2), 2);
schema!(Four { label: String, group: u32, end: Hlc } label, Table::new("items").evolved_from::<Three>(), None, 0);
schema!(Five { name: String, group: u8, end: Hlc } name, Table::new("items"), Some(|group| group), 1);
schema!(Six { name: String, note: Option<String>, group: u8, end: Hlc } name, Table::new("items"), Some(|group| group), 1);
schema!(Seven { name: String, note: Option<String>, group: u8, end: Hlc } name, Table::new("items"), None, 0);

impl From<Three> for Four {
    fn from(row: Three) -> Self {
        Fact::from(row).into()
    }
}

macro_rules! with_schema {
    ($version:expr, $call:ident($($argument:expr),*) $($rest:tt)*) => {
        match $version {
            1 => $call::<One>($($argument),*)$($rest)*,
            2 => $call::<Two>($($argument),*)$($rest)*,
            3 => $call::<Three>($($argument),*)$($rest)*,
            4 => $call::<Four>($($argument),*)$($rest)*,
            5 => $call::<Five>($($argument),*)$($rest)*,
            6 => $call::<Six>($($argument),*)$($rest)*,
            _ => $call::<Seven>($($argument),*)$($rest)*,
        }
    };
}

fn facts<S: Schema>(rows: Vec<(u64, S)>) -> Facts {
    rows.into_iter().map(|(id, row)| (id, row.into())).collect()
}

fn apply<S: Schema>(tx: &mut Evaluation<'_>, writes: &[(u64, Option<Fact>)]) -> Result<Facts, Abort> {
    for (id, fact) in writes {
        match fact {
            Some(fact) => S::TABLE.put(tx, *id, &fact.clone().into())?,
            None => S::TABLE.delete(tx, *id)?,
        }
    }
    let seen = facts(S::TABLE.scan(tx, &S::TABLE.all(), usize::MAX, Direction::Backward)?);
    let names = BY_NAME.range("n"..);
    let expected = BTreeMap::from_iter(seen.iter().map(|(id, fact)| (fact.0.as_str(), *id))).split_off("n");
    assert_eq!(S::TABLE.count(tx, &names, 3)?, expected.len().min(3));
    assert_eq!(
        S::TABLE.keys_by(tx, &names, 9, Direction::Forward)?,
        Vec::from_iter(expected.into_values())
    );
    Ok(seen)
}

fn delete_later<S: Schema>(tx: &mut Evaluation<'_>, range: KeyRange) -> Result<(), Abort> {
    S::TABLE.delete_later(tx, range)
}

#[thunk]
fn purge(tx: &mut Evaluation<'_>, version: u8, range: KeyRange) -> Result<(), Abort> {
    with_schema!(version, delete_later(tx, range))
}

/// Returns all rows as the thunk then sees them.
#[thunk]
fn change(tx: &mut Evaluation<'_>, version: u8, writes: &[(u64, Option<Fact>)]) -> Result<Facts, Abort> {
    with_schema!(version, apply(tx, writes))
}

fn definition<S: Schema>() -> Definition {
    S::TABLE.into()
}

fn live(model: &Facts, at: Hlc) -> Facts {
    model
        .iter()
        .filter(|(_, (.., end))| at < *end)
        .map(|(id, fact)| (*id, fact.clone()))
        .collect()
}

async fn compare<S: Schema>(database: &Plimsoll, model: &Facts) {
    let snapshot = database.snapshot(STRICT).await.unwrap();
    let (at, mode) = (snapshot.at(), ReadMode::At(snapshot.at()));
    let (expected, everything) = (live(model, at), |range| Scan::forward(range, usize::MAX));
    assert_eq!(
        facts(database.rows(mode, S::TABLE, everything(S::TABLE.all())).await.unwrap()),
        expected
    );
    let raw = snapshot
        .read(Query::scan(everything(S::TABLE.all())))
        .await
        .unwrap()
        .ranges
        .remove(0);
    assert!(
        raw.into_iter()
            .map(|(key, _)| key)
            .eq(expected.keys().map(|id| S::TABLE.key(*id)))
    );
    let state = snapshot
        .row(plimsoll::table::catalog::TABLES, "items")
        .await
        .unwrap()
        .unwrap();
    assert_eq!(state.problems, [] as [String; 0]);
    assert_eq!(
        facts(
            database
                .rows_by(mode, S::TABLE, everything(BY_NAME.all()))
                .await
                .unwrap()
        ),
        expected
    );
    let by_group = database.rows_by(mode, S::TABLE, everything(BY_GROUP.all())).await;
    // An index is complete before the build rewrites rows.
    let is_built = state.building.is_none()
        || state
            .indexes
            .iter()
            .any(|index| index.name == BY_GROUP.name() && index.is_ready);
    assert_eq!(by_group.is_ok(), S::GROUP.is_some() && is_built);
    let count = snapshot.count(S::TABLE, everything(S::TABLE.all())).await;
    assert_eq!(count.unwrap(), expected.len());
    let keys = snapshot
        .keys_by(S::TABLE, Scan::backward(BY_GROUP.between((20,)..=(90,)), 100))
        .await;
    assert_eq!(keys.is_ok(), by_group.is_ok());
    if is_built {
        let entries = database.rows(mode, BY_GROUP, everything(BY_GROUP.all())).await.unwrap();
        let mut wanted: Vec<_> = expected
            .iter()
            .filter_map(|(id, fact)| Some(((S::GROUP?(fact.1), *id), ())))
            .collect();
        wanted.sort_unstable();
        assert_eq!(entries, wanted);
        let within = wanted.iter().rev().filter(|((group, _), ())| (20..=90).contains(group));
        assert_eq!(
            keys.unwrap_or_default(),
            Vec::from_iter(within.map(|((_, id), ())| *id).take(100))
        );
    }
}

/// The versions that are deployed one after the other.
struct History {
    versions: &'static [u8],
    deploys_every: usize,
    /// Whether a deploy waits for the table to be ready. Only then does it skip the pass over the rows.
    is_patient: bool,
}

const CONVERSIONS: History = History {
    versions: &[1, 2, 3, 4],
    deploys_every: 20,
    is_patient: false,
};

/// An index is dropped and added again over rows that still list its entries. A field is added, so
/// that rows of both shapes meet the same two changes, and is rolled back.
const SHORTCUTS: History = History {
    versions: &[5, 1, 5, 6, 7, 6, 5, 1],
    deploys_every: 10,
    is_patient: true,
};

async fn run(seed: u64, history: &History) {
    let (mut random, folder) = (Xoshiro256PlusPlus::seed_from_u64(seed), tempfile::tempdir().unwrap());
    let open = |version| {
        builder()
            .folder(folder.path())
            .evaluate_once()
            .thunks::<(Change, Purge)>()
            .table(with_schema!(version, definition()))
            .open()
    };
    let mut versions = history.versions.iter().copied();
    let mut version = versions.next().unwrap();
    let mut database = open(version).await.unwrap();
    // Enough rows for a build to take several batches.
    let mut model: Facts = (100..400)
        .map(|id| (id, (id.to_string(), id as u8, Hlc::MAX)))
        .collect();
    let all: Vec<_> = model.iter().map(|(id, fact)| (*id, Some(fact.clone()))).collect();
    database.submit(&change(version, all)).await.unwrap();
    let (mut refused, mut expired) = (0, 0);
    for step in 1..=80 {
        // At least every other deletion meets a crash and a deploy.
        let purges = step % 10 == 0;
        if purges {
            let first = random.random_range(100..390_u64);
            let range = match random.random() {
                true => One::TABLE.range(first..first + 6),
                false => BY_NAME.range(first.to_string().as_str()..(first + 6).to_string().as_str()),
            };
            model.retain(|id, fact| !range.contains(&One::TABLE.key(*id)) && !range.contains(&BY_NAME.key(&fact.0)));
            database.submit(&purge(version, range)).await.unwrap();
        }
        let deploys = (step + 10) % history.deploys_every == 0;
        if deploys || random.random_bool(0.05) {
            // A conversion may go only once the rows are converted, and version 4 has none from 2.
            if version == 3 || deploys && history.is_patient {
                database.table_ready("items").await.unwrap();
            }
            if deploys {
                version = versions.next().unwrap_or(version);
            }
            database.stop_replica(1).await.unwrap();
            drop(database);
            database = open(version).await.unwrap();
        }
        if purges {
            until("the deletion ends", async || {
                let jobs = super::all(&database, plimsoll::schedule::JOBS).await;
                jobs.iter().all(|(_, job)| job.name != DeleteLater::NAME)
            })
            .await;
        }
        let id = [random.random_range(0..8), random.random_range(100..400)][usize::from(random.random_bool(0.3))];
        let end = now(&database)
            .await
            .plus(Duration::from_millis([0, 20, 200, 1 << 30][random.random_range(0..4)]));
        let fact = random
            .random_bool(0.8)
            .then(|| (format!("n{}", random.random_range(0..4)), random.random(), end));
        let ended = database.submit(&change(version, [(id, fact.clone())])).await;
        let (Ok(Committed { timestamp, .. }) | Err(SubmitError::Aborted { timestamp, .. })) = ended else {
            panic!("seed {seed}: {ended:?}");
        };
        let before = live(&model, timestamp.hlc);
        expired += model.len() - before.len();
        let is_taken = before
            .iter()
            .any(|(other, known)| *other != id && fact.as_ref().is_some_and(|fact| fact.0 == known.0));
        assert_eq!(
            ended.as_ref().is_err_and(|error| error.reason::<Taken>().is_some()),
            is_taken,
            "seed {seed}: {ended:?}"
        );
        refused += usize::from(is_taken);
        if !is_taken {
            model.remove(&id);
            model.extend(fact.map(|fact| (id, fact)));
            assert_eq!(ended.unwrap().output, live(&model, timestamp.hlc), "seed {seed}");
        }
        with_schema!(version, compare(&database, &model).await);
    }
    database.table_ready("items").await.unwrap();
    until("no job is left", async || {
        database
            .scan(plimsoll::schedule::JOBS.all(), 1)
            .await
            .unwrap()
            .is_empty()
    })
    .await;
    assert_eq!(database.check_indexes("items").await.unwrap().faults, 0);
    assert!(
        refused > 0 && expired > 0,
        "seed {seed}: {refused} refused, {expired} expired"
    );
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_reader_agrees_with_the_model() {
    for seed in 0..2 {
        run(seed, &CONVERSIONS).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_reader_agrees_after_dropped_indexes_and_added_fields() {
    run(0, &SHORTCUTS).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "100 seeds: with --release in some minutes"]
async fn a_hundred_seeds() {
    for seed in 0..100 {
        run(seed, &CONVERSIONS).await;
        let is_patient = seed % 2 == 0;
        run(
            seed,
            &History {
                is_patient,
                ..SHORTCUTS
            },
        )
        .await;
    }
}

super::also_with_groups!(
    every_reader_agrees_with_the_model,
    every_reader_agrees_after_dropped_indexes_and_added_fields,
);
