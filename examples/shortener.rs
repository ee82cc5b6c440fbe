//! A shortener of links: `cargo run --example shortener`.
//!
//! Two transactions, two tables, and a refusal that a program can act on.

use std::error::Error;

use plimsoll::prelude::*;
use serde::{Deserialize, Serialize};

const LINKS: Table<String, String> = Table::new("links");
const VISITS: Table<String, u64> = Table::new("visits");

/// Why a link is not added.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("it leads to {target} already")]
struct Taken {
    target: String,
}

/// Gives a link a short name, unless that has another one.
#[thunk(name = "links.add", version = 1, writes(LINKS.key(name)))]
fn add(tx: &mut Evaluation<'_>, name: &str, target: &str) -> Result<(), Abort> {
    match LINKS.get(tx, name)? {
        Some(before) if before != target => Err(Abort::because(&Taken { target: before })),
        _ => LINKS.put(tx, name, &target.to_owned()),
    }
}

/// Gives what a name stands for, and counts the visit.
#[thunk(name = "links.follow", version = 1, reads(LINKS.key(name)), writes(VISITS.key(name)))]
fn follow(tx: &mut Evaluation<'_>, name: &str) -> Result<Option<String>, Abort> {
    let visits = VISITS.get(tx, name)?.unwrap_or(0);
    VISITS.put(tx, name, &(visits + 1))?;
    LINKS.get(tx, name)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let builder = Plimsoll::builder()
        .in_memory()
        .replicas(3)
        .table(LINKS)
        .table(VISITS)
        .thunks::<(Add, Follow)>();
    let database = builder.open().await?;
    database.submit(&add("docs", "https://example.org/docs")).await?;
    if let Err(error) = database.submit(&add("docs", "https://example.org/other")).await {
        match error.reason() {
            Some(Taken { target }) => println!("docs is taken, and leads to {target}"),
            None => return Err(error.into()),
        }
    }
    for _ in 0..3 {
        let target = database.submit(&follow("docs")).await?.output;
        println!("docs leads to {}", target.unwrap_or_default());
    }
    let visits = database.row(ReadMode::Strict, VISITS, "docs").await?;
    println!("{} visits", visits.unwrap_or(0));
    database.shutdown().await;
    Ok(())
}
