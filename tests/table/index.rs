//! Entries that a table keeps with its rows: they agree with the rows, whatever is written.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::table::{IndexedTable, Taken};
use plimsoll::time::Hlc;
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct User {
    email: Option<String>,
    cities: BTreeSet<u8>,
    ends: Option<Hlc>,
}

const BY_CITY: Table<(u8, u64), ()> = Table::new("users.by-city");
const BY_EMAIL: Table<String, u64> = Table::new("users.by-email");
const ENDS: Table<(Hlc, u64), ()> = Table::new("users.ends");

const USERS: IndexedTable<u64, User> = Table::new("users")
    .indexed(|id, user: &User, entries| {
        user.cities.iter().for_each(|city| entries.add(BY_CITY, (*city, id)));
        if let Some(email) = &user.email {
            entries.unique(BY_EMAIL, email, &id);
        }
        if let Some(ends) = user.ends {
            entries.ends(ENDS, ends, id);
        }
    })
    .declaring(&[BY_CITY.index(1), BY_EMAIL.index(1), ENDS.index(1)]);

#[thunk]
fn save(tx: &mut Evaluation<'_>, id: u64, user: &User) -> Result<(), Abort> {
    USERS.put(tx, id, user)
}

#[thunk]
fn remove(tx: &mut Evaluation<'_>, id: u64) -> Result<(), Abort> {
    USERS.delete(tx, id)
}

/// Declares its keys, which can be named as there is no such user yet.
#[thunk(writes(..USERS.keys(id, user)))]
fn begin(tx: &mut Evaluation<'_>, id: u64, user: &User) -> Result<(), Abort> {
    USERS.put(tx, id, user)
}

/// A user for so many milliseconds of timestamp time; none ends it that long ago.
#[thunk]
fn save_for(tx: &mut Evaluation<'_>, id: u64, lasts_ms: i64) -> Result<(), Abort> {
    let now = tx.now().hlc;
    let lasts = Duration::from_millis(lasts_ms.unsigned_abs());
    let ends = Some(if lasts_ms < 0 {
        now.minus(lasts)
    } else {
        now.plus(lasts)
    });
    USERS.put(tx, id, &User { ends, ..user(None, []) })
}

#[thunk]
fn seen(tx: &mut Evaluation<'_>, limit: usize) -> Result<(Vec<u64>, bool), Abort> {
    let rows = USERS.scan(tx, &USERS.all(), limit, Direction::Forward)?;
    Ok((rows.into_iter().map(|(id, _)| id).collect(), USERS.contains(tx, 1)?))
}

fn user(email: Option<&str>, cities: impl IntoIterator<Item = u8>) -> User {
    User {
        email: email.map(str::to_owned),
        cities: cities.into_iter().collect(),
        ends: None,
    }
}

async fn open() -> Plimsoll {
    let builder = crate::shape::builder()
        .thunks::<(Save, Remove, Begin, SaveFor, Seen)>()
        .table(USERS);
    builder.open().await.unwrap()
}

/// What the indexes hold: pairs of a city and a user, and the user of each address.
async fn indexes(database: &Plimsoll) -> (Vec<(u8, u64)>, Vec<(String, u64)>) {
    let snapshot = database.snapshot(ReadMode::Strict).await.unwrap();
    let mut found = (Vec::new(), Vec::new());
    let mut cities = snapshot.rows(BY_CITY, Scan::forward(BY_CITY.all(), usize::MAX));
    while let Some((entry, ())) = cities.next().await.unwrap() {
        found.0.push(entry);
    }
    let mut emails = snapshot.rows(BY_EMAIL, Scan::forward(BY_EMAIL.all(), usize::MAX));
    while let Some(entry) = emails.next().await.unwrap() {
        found.1.push(entry);
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn indexes_hold_what_the_rows_say_after_every_write() {
    let database = open().await;
    let mut random = Xoshiro256PlusPlus::seed_from_u64(7);
    let mut model = BTreeMap::<u64, User>::new();
    let mut refused = 0;
    for _ in 0..200 {
        let id = random.random_range(0..6);
        if random.random_bool(0.2) {
            database.submit(&remove(id)).await.unwrap();
            model.remove(&id);
        } else {
            let email = random
                .random_bool(0.7)
                .then(|| format!("{}@x", random.random_range(0..5)));
            let cities = (0..4).filter(|_| random.random_bool(0.4));
            let user = user(email.as_deref(), cities.collect::<Vec<_>>());
            let others = model.iter().filter(|(other, _)| **other != id);
            let is_taken = email.is_some() && others.clone().any(|(_, other)| other.email == email);
            match database.submit(&save(id, user.clone())).await {
                Ok(_) => {
                    assert!(!is_taken, "{email:?} belongs to another one");
                    model.insert(id, user);
                }
                Err(error) => {
                    refused += 1;
                    let taken: Taken = error.reason().expect("it is refused for one reason only");
                    assert!(is_taken && taken.key == BY_EMAIL.key(&email.unwrap()), "{taken}");
                }
            }
        }
        let cities = model
            .iter()
            .flat_map(|(id, user)| user.cities.iter().map(|city| (*city, *id)));
        let cities: BTreeSet<_> = cities.collect();
        let emails = model.iter().filter_map(|(id, user)| Some((user.email.clone()?, *id)));
        let emails: BTreeSet<_> = emails.collect();
        let found = indexes(&database).await;
        assert_eq!(found, (cities.into_iter().collect(), emails.into_iter().collect()));
    }
    assert!(refused > 10, "{refused}");
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_row_can_be_written_under_declared_keys() {
    let database = open().await;
    let begun = database.submit(&begin(5, user(Some("b"), [1, 2]))).await;
    begun.expect("it has declared all that a new row needs");
    assert_eq!(indexes(&database).await.0, [(1, 5), (2, 5)]);
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_groups_a_row_that_has_ended_is_not_seen() {
    let builder = crate::shape::builder()
        .groups(2)
        .thunks::<(SaveFor, Seen)>()
        .table(USERS);
    let database = builder.open().await.unwrap();
    for (id, lasts_ms) in [(1, -60_000), (2, 600_000), (3, -1), (4, -60_000), (5, 600_000)] {
        database.submit(&save_for(id, lasts_ms)).await.unwrap();
    }
    assert_eq!(database.submit(&seen(1)).await.unwrap().output, (vec![2], false));
    assert_eq!(database.submit(&seen(9)).await.unwrap().output, (vec![2, 5], false));
    assert_eq!(database.row(ReadMode::Strict, USERS, 1).await.unwrap(), None);
    let first = database
        .rows(ReadMode::Strict, USERS, Scan::forward(USERS.all(), 2))
        .await
        .unwrap();
    assert_eq!(first.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [2, 5]);
    database.shutdown().await;
}
