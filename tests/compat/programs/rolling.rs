//! A node and a client that compile against releases 0.4.0 and 0.5.0 and this tree, for
//! `tests/rolling.rs`. Both run until their standard input ends.
//!
//! `rolling node DIR N ADDRESS...` serves, and prints its log if it is of this tree.
//! `rolling client DIR N ADDRESS...` prints a line when a call begins and when it ends. A call
//! appends to one list and reads another, with declared keys, without them, or in stages. The lists
//! are indexed by their length.

#![allow(missing_docs)]

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use plimsoll::Stage;
use plimsoll::net::{Credentials, CredentialsFiles};
use plimsoll::prelude::*;
use plimsoll::table::IndexedTable;

type Failure = Box<dyn std::error::Error>;

pub const BY_LENGTH: Table<(u64, u64), ()> = Table::new("lists.by-length");
pub const LISTS: IndexedTable<u64, Vec<u64>> = Table::new("lists")
    .indexed(|key, list: &Vec<u64>, entries| {
        entries.add(BY_LENGTH, (list.len() as u64, key));
    })
    .declaring(&[BY_LENGTH.index(1)]);
const PLAIN: Table<u64, Vec<u64>> = Table::new("plain");

/// Clients use a few lists at a time, and move on before these get long.
const HOT_LISTS: u64 = 4;
const CALLERS: u64 = 3;

/// Odd lists have no index, so that their keys can be declared.
fn list(tx: &mut Evaluation<'_>, key: u64) -> Result<Vec<u64>, Abort> {
    Ok(if key % 2 == 0 {
        LISTS.get(tx, key)?
    } else {
        PLAIN.get(tx, key)?
    }
    .unwrap_or_default())
}

fn append(tx: &mut Evaluation<'_>, key: u64, element: u64) -> Result<(), Abort> {
    let longer = [list(tx, key)?, vec![element]].concat();
    if key % 2 == 0 {
        LISTS.put(tx, key, &longer)
    } else {
        PLAIN.put(tx, key, &longer)
    }
}

#[thunk(name = "rolling.declared", reads(LISTS.key(read), PLAIN.key(read)), writes(PLAIN.key(key)))]
fn declared(tx: &mut Evaluation<'_>, read: u64, key: u64, element: u64) -> Result<Vec<u64>, Abort> {
    let seen = list(tx, read)?;
    append(tx, key, element).map(|()| seen)
}

#[thunk(name = "rolling.found")]
fn found(tx: &mut Evaluation<'_>, read: u64, key: u64, element: u64) -> Result<Vec<u64>, Abort> {
    let seen = list(tx, read)?;
    append(tx, key, element).map(|()| seen)
}

/// The last stage. It returns what the stages saw, which must still hold.
#[thunk(name = "rolling.last", writes(PLAIN.key(key)))]
fn last(tx: &mut Evaluation<'_>, seen: Vec<u64>, key: u64, element: u64) -> Result<Vec<u64>, Abort> {
    append(tx, key, element).map(|()| seen)
}

async fn transact(db: &Plimsoll, turn: u64, read: u64, key: u64, element: u64) -> Result<Committed<Vec<u64>>, Failure> {
    let stages = move |stage: Stage| async move {
        let seen = if read % 2 == 0 {
            stage.row(LISTS, read).await?
        } else {
            stage.row(PLAIN, read).await?
        };
        Ok(last(seen.unwrap_or_default(), key, element))
    };
    Ok(match (key % 2, turn % 2) {
        (0, _) => db.submit(&found(read, key, element)).await?,
        (_, 0) => db.submit(&declared(read, key, element)).await?,
        _ => db.staged(stages).await?.committed,
    })
}

fn now_us() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_micros() as u64
}

async fn call(db: Plimsoll, caller: u64, is_over: Arc<AtomicBool>) {
    for turn in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        let (drawn, first) = (
            Plimsoll::new_id().as_u128() as u64,
            now_us() / 2_000_000 % 1_000 * HOT_LISTS,
        );
        let (read, key, element) = (
            first + drawn % HOT_LISTS,
            first + (drawn >> 8) % HOT_LISTS,
            turn * 100 + caller,
        );
        println!("{} {caller} {read} {key} {element} invoke", now_us());
        let end = match transact(&db, turn, read, key, element).await {
            Ok(Committed { timestamp, output, .. }) => {
                let seen: String = output.iter().map(|element| format!(" {element}")).collect();
                format!("ok {} {}{seen}", timestamp.hlc.bits(), timestamp.node.number())
            }
            Err(error) => format!("failed: {error}"),
        };
        println!("{} {caller} {read} {key} {element} {end}", now_us());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

pub fn credentials(folder: &Path) -> Credentials {
    let [certificate, key, authority] = ["certificate.pem", "key.pem", "authority.pem"].map(|name| folder.join(name));
    Credentials::read(&CredentialsFiles {
        certificate,
        key,
        authority,
    })
    .unwrap()
}

async fn input_ends() {
    tokio::task::spawn_blocking(|| std::io::stdin().lines().count())
        .await
        .unwrap();
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (directory, own, addresses) = (Path::new(&arguments[1]), arguments[2].parse::<u32>()?, &arguments[3..]);
    match arguments[0].as_str() {
        "begin" => Plimsoll::begin((1..=own).map(|node| (node, directory.join(format!("data-{node}")))))?,
        "begin-groups" => Plimsoll::cluster()
            .groups(2)
            .place([LISTS.hashed_by::<u64>(), PLAIN.hashed_by::<u64>()])
            .begin((1..=own).map(|node| (node, directory.join(format!("data-{node}")))))?,
        "node" => {
            #[cfg(not(any(level_5, level_6)))]
            tracing_subscriber::fmt().with_ansi(false).init();
            let mut builder = Plimsoll::node(credentials(&directory.join(format!("node-{own}"))));
            for (node, address) in (1..).zip(addresses) {
                builder = if node == own {
                    builder.listen(address.parse()?)
                } else {
                    builder.peer(node, address.parse()?)
                };
            }
            let db = builder
                .folder(directory.join(format!("data-{own}")))
                .table(PLAIN)
                .table(LISTS)
                .thunks::<(Declared, Found, Last)>()
                .open()
                .await?;
            input_ends().await;
            db.shutdown().await;
        }
        _ => {
            let (is_over, mut callers) = (Arc::new(AtomicBool::new(false)), Vec::new());
            for first in 0..CALLERS {
                let mut builder =
                    Plimsoll::remote(credentials(&directory.join("client"))).deadline(Duration::from_secs(30));
                let mut nodes: Vec<(u32, &String)> = (1..).zip(addresses).collect();
                nodes.rotate_left(first as usize);
                for (node, address) in nodes {
                    builder = builder.node(node, address.parse()?);
                }
                let db = builder.thunks::<(Declared, Found, Last)>().open().await?;
                callers.push(tokio::spawn(call(
                    db,
                    u64::from(own) * CALLERS + first,
                    Arc::clone(&is_over),
                )));
            }
            input_ends().await;
            is_over.store(true, Ordering::Relaxed);
            for caller in callers {
                caller.await?;
            }
        }
    }
    Ok(())
}
