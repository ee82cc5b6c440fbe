//! Embedded databases of 0.1.0, with and without groups, whose process died with records in its logs
//! that no flush covers: declared keys, key discovery, staged transactions, indexes and aborts.
//!
//! `killed DIR GROUPS` replays the logs, and compares every byte with `DIR/expected.txt`.

use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use plimsoll::prelude::*;
use plimsoll::table::IndexedTable;
use plimsoll::{Stage, Staging};
use serde::{Deserialize, Serialize};

type Failure = Box<dyn std::error::Error>;

const ACCOUNTS: Table<u64, i64> = Table::new("accounts");
const NOTES: Table<(String, u64), String> = Table::new("notes");
const BY_EMAIL: Table<String, u64> = Table::new("users.by-email");
const BY_CITY: Table<(String, u64), ()> = Table::new("users.by-city");
const USERS: IndexedTable<u64, User> = Table::new("users").indexed(|id, user: &User, entries| {
    entries.unique(BY_EMAIL, &user.email, &id);
    entries.add(BY_CITY, (&user.city, id));
}).declaring(&[BY_EMAIL.index(1), BY_CITY.index(1)]);
const ACCOUNT_COUNT: u64 = 4;

#[derive(Serialize, Deserialize)]
struct User {
    email: String,
    city: String,
}

/// Stores all that a thunk can learn about its transaction, so that a replay must reproduce it.
fn note(tx: &mut Evaluation<'_>, kind: &str, number: u64) -> Result<(), Abort> {
    let seen = format!("{} {} {}", tx.id(), tx.now(), tx.uuid());
    NOTES.put(tx, (kind, number), &seen)
}

fn shift(tx: &mut Evaluation<'_>, from: u64, to: u64, amount: i64) -> Result<(), Abort> {
    let left = ACCOUNTS.get(tx, from)?.unwrap_or(1000) - amount;
    ACCOUNTS.put(tx, from, &left)?;
    if left < 0 {
        return Err(Abort::Refused("too little".into()));
    }
    let more = ACCOUNTS.get(tx, to)?.unwrap_or(1000) + amount;
    ACCOUNTS.put(tx, to, &more)
}

#[thunk(name = "killed.declared", writes(ACCOUNTS.key(from), ACCOUNTS.key(to), NOTES.key((kind, number))))]
fn declared(tx: &mut Evaluation<'_>, kind: &str, number: u64, from: u64, to: u64, amount: i64) -> Result<(), Abort> {
    note(tx, kind, number)?;
    shift(tx, from, to, amount)
}

/// The payee depends on a balance, so concurrent transactions make the discovered keys stale.
#[thunk(name = "killed.found")]
fn found(tx: &mut Evaluation<'_>, number: u64, amount: i64) -> Result<(), Abort> {
    note(tx, "found", number)?;
    let to = 1 + ACCOUNTS.get(tx, 0)?.unwrap_or(1000) as u64 % (ACCOUNT_COUNT - 1);
    shift(tx, 0, to, amount)
}

#[thunk(name = "killed.save")]
fn save(tx: &mut Evaluation<'_>, id: u64, email: &str, city: &str) -> Result<(), Abort> {
    USERS.put(tx, id, &User { email: email.into(), city: city.into() })
}

/// Stores the text of an error that names a type of the library.
#[thunk(name = "killed.misread", reads(ACCOUNTS.key(0)), writes(NOTES.key(("misread", number))))]
fn misread(tx: &mut Evaluation<'_>, number: u64) -> Result<(), Abort> {
    let error = tx.get_as::<(Key, Timestamp)>(&ACCOUNTS.key(0)).expect_err("it is a number");
    NOTES.put(tx, ("misread", number), &error.to_string())
}

async fn tithe(stage: Stage, number: u64) -> Result<Declared, Abort> {
    let held = stage.row(ACCOUNTS, 1).await?.unwrap_or(1000);
    stage.rows(ACCOUNTS, Scan::forward(ACCOUNTS.all(), 10)).await?;
    Ok(declared("staged", number, 1, 2, held / 10))
}

fn builder(directory: &Path, groups: u32) -> plimsoll::runtime::Builder {
    let mut builder = Plimsoll::builder().replicas(3).folder(directory.join("data"));
    if groups > 0 {
        builder = builder.groups(groups).place([ACCOUNTS.hashed(16), NOTES.hashed(16), BY_EMAIL.in_group(groups)]);
    }
    let builder = builder.deadline(Duration::from_secs(60));
    builder.thunks::<(Declared, Found, Save, Misread)>()
}

async fn transact(db: &Plimsoll, round: u64) -> Result<(), Failure> {
    let numbers = || round * 10..round * 10 + 3;
    db.submit(&declared("declared", round, 0, 3, 7)).await?;
    assert!(db.submit(&declared("refused", round, 3, 0, 9999)).await.is_err());
    assert!(db.submit(&found(round * 10 + 9, 9999)).await.is_err());
    db.submit(&misread(round)).await?;
    db.submit(&save(1, &format!("ann{round}@x"), &format!("city {round}"))).await?;
    db.submit(&save(2 + round, &format!("bob{round}@x"), "Rome")).await?;
    assert!(db.submit(&save(99, "bob0@x", "Oslo")).await.is_err());
    let discovering = numbers().map(async |number| db.submit(&found(number, 1)).await);
    for committed in join_all(discovering).await {
        committed?;
    }
    let staging = || Staging { reserve_after: Some(1), ..Staging::default() };
    let staged = numbers()
        .map(async |number| db.staged_as(Plimsoll::new_id(), staging(), async |stage| tithe(stage, number).await).await);
    let mut has_reserved = false;
    for committed in join_all(staged).await {
        has_reserved |= committed?.has_reserved;
    }
    println!("round {round}: a staged transaction has reserved keys: {has_reserved}");
    Ok(())
}

/// Every row of the tables, as the bytes of its key and value.
async fn listing(db: &Plimsoll) -> Result<String, Failure> {
    let mut lines = String::new();
    for range in [ACCOUNTS.all(), NOTES.all(), USERS.all(), BY_EMAIL.all(), BY_CITY.all()] {
        for (key, value) in db.scan(range, 1000).await? {
            writeln!(lines, "{}\t{}", key.as_bytes().escape_ascii(), value.as_bytes().escape_ascii())?;
        }
    }
    Ok(lines)
}

async fn read(directory: &Path, groups: u32) -> Result<(), Failure> {
    let db = builder(directory, groups).open().await?;
    let expected = std::fs::read_to_string(directory.join("expected.txt"))?;
    assert_eq!(listing(&db).await?, expected);
    db.shutdown().await;

    // The release has not registered the tables. Doing so describes their rows, which changes the bytes.
    let db = builder(directory, groups).table(ACCOUNTS).table(NOTES).table(USERS).open().await?;
    transact(&db, 2).await?;
    let accounts = db.rows(ReadMode::Strict, ACCOUNTS, Scan::forward(ACCOUNTS.all(), 10)).await?;
    assert!(accounts.len() as u64 == ACCOUNT_COUNT && accounts.iter().map(|(_, held)| held).sum::<i64>() == 4000);
    assert!(db.replicas().await.iter().all(|replica| replica.divergence.is_none()));
    db.shutdown().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [directory, groups] => read(directory.as_ref(), groups.parse()?).await,
        _ => Err("usage: killed DIR GROUPS".into()),
    }
}
