//! An embedded database whose calls are only in its log, so that a later release has to evaluate
//! them again by the rules of their level. It compiles against every release from 0.1.0 on.
//!
//! `replayed write DIR` submits calls whose results differ between the levels, lists the answers
//! and the stored bytes, and ends without a flush. The recipe then deletes the journal.
//! `replayed check DIR` replays the log, and compares both.

mod answers;

use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::runtime::Snapshot;
#[cfg(not(level_2))]
use plimsoll::schedule::{FAILURES, JOBS, JobId};
use plimsoll::time::Hlc;
use serde::{Deserialize, Serialize};

use crate::answers::{Answers, Done, Lacks, answer};

const CALLS: u64 = if cfg!(level_2) { 6 } else { 11 };
const SHAPES: Table<u64, Shape> = Table::new("shapes");
const NOTES: Table<u64, String> = Table::new("notes");

/// One bit for each call that this process has evaluated.
static EVALUATED: AtomicU64 = AtomicU64::new(0);

#[derive(Serialize, Deserialize)]
enum Corner {
    Round,
    Cut { depth: u8 },
}

#[derive(Serialize, Deserialize)]
struct Shape {
    name: String,
    ratio: f64,
    wide: u128,
    corners: Vec<Option<Corner>>,
}

#[cfg(not(level_2))]
#[derive(Serialize, Deserialize, Row)]
#[row(table = "parts", key = number)]
struct Part {
    number: u64,
    #[row(unique)]
    name: String,
    #[row(index)]
    weight: i32,
}

/// It cannot be read by position, so only level 6 allows it as an output.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(u64),
    Text(String),
}

/// Stores all that a thunk can learn about its transaction.
fn note(tx: &mut Evaluation<'_>, number: u64) -> Result<(), Abort> {
    EVALUATED.fetch_or(1 << number, Relaxed);
    let seen = format!("{} {} {}", tx.id().as_u128(), tx.now().hlc.bits(), tx.uuid());
    NOTES.put(tx, number, &seen)
}

fn shape(ratio: f64) -> Shape {
    Shape {
        name: "東京".to_owned(),
        ratio,
        wide: u128::MAX - 1,
        corners: vec![Some(Corner::Round), None, Some(Corner::Cut { depth: 3 })],
    }
}

#[thunk(name = "replayed.declared", writes(SHAPES.key(number), NOTES.key(number)))]
fn declared(tx: &mut Evaluation<'_>, number: u64) -> Result<(), Abort> {
    note(tx, number)?;
    SHAPES.put(tx, number, &shape(0.5))
}

#[thunk(name = "replayed.loose")]
fn loose(tx: &mut Evaluation<'_>, number: u64) -> Result<Untagged, Abort> {
    note(tx, number)?;
    Ok(Untagged::Number(number))
}

#[thunk(name = "replayed.open")]
fn open(tx: &mut Evaluation<'_>, number: u64) -> Result<u64, Abort> {
    note(tx, number)?;
    match number {
        // Level 3 gives all NaNs one encoding.
        2 => SHAPES.put(tx, number, &shape(f64::from_bits(0xfff8_0000_0000_0123)))?,
        // Level 3 names the type of a reason.
        3 => return Err(Abort::because(&Lacks(3))),
        4 => return Ok(SHAPES.scan(tx, &SHAPES.all(), 9, Direction::Backward)?.len() as u64),
        5 => tx.put_as(&"typed".into(), &shape(1.5))?,
        #[cfg(not(level_2))]
        6 | 7 => Part {
            number: 1,
            name: format!("part {number}"),
            weight: -(number as i32),
        }
        .save(tx)?,
        // Level 4 protects the schedule, and level 5 lets a thunk delete a job's failure.
        #[cfg(not(level_2))]
        8 => JOBS.delete(tx, JobId::named("none"))?,
        #[cfg(not(level_2))]
        9 => FAILURES.delete(tx, JobId::named("none"))?,
        #[cfg(not(level_2))]
        10 => drop(tx.schedule(tx.now().hlc, &parent())?),
        _ => unreachable!(),
    }
    Ok(number)
}

/// From level 6 on, the id of the job that it schedules follows from its own.
#[cfg(not(level_2))]
#[thunk(name = "replayed.parent")]
fn parent(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    let century = Duration::from_secs(100 * 365 * 86_400);
    tx.schedule(tx.now().hlc.plus(century), &declared(0))?;
    note(tx, CALLS)
}

async fn submit(db: &Plimsoll, number: u64, id: TransactionId) -> Result<String, SubmitError> {
    match number {
        0 => answer(db.submit_as(id, &declared(number)).await),
        1 => answer(db.submit_as(id, &loose(number)).await),
        _ => answer(db.submit_as(id, &open(number)).await),
    }
}

async fn open_database(directory: &Path) -> Done<Plimsoll> {
    let builder = Plimsoll::builder().in_memory().thunks::<(Declared, Loose, Open)>();
    #[cfg(not(level_2))]
    let builder = builder.thunk::<Parent>().table(Part::TABLE);
    let builder = builder.folder(directory.join("data"));
    Ok(builder.deadline(Duration::from_secs(120)).open().await?)
}

/// The bytes of every key and value that the calls may have written.
async fn listing(snapshot: Snapshot) -> Done<String> {
    let mut ranges = vec![SHAPES.all(), NOTES.all(), KeyRange::prefix("typed".into())];
    #[cfg(not(level_2))]
    ranges.extend([
        Part::TABLE.all(),
        Part::BY_NAME.all(),
        Part::BY_WEIGHT.all(),
        JOBS.all(),
    ]);
    let mut lines = String::new();
    for range in ranges {
        let mut entries = snapshot.scan(Scan::forward(range, 1_000));
        while let Some((key, version)) = entries.next().await? {
            let value = version.value;
            let (key, value) = (key.as_bytes().escape_ascii(), value.as_bytes().escape_ascii());
            writeln!(lines, "{key}\t{value}")?;
        }
    }
    Ok(lines)
}

async fn write(directory: &Path) -> Done {
    fs::create_dir_all(directory)?;
    let answers = Answers::create(directory)?;
    let db = open_database(directory).await?;
    #[cfg(not(level_2))]
    db.table_ready("parts").await?;
    // The first write is flushed at once, and the next flush comes five seconds later.
    db.submit(&NOTES.putting(99, &"first".to_owned())?).await?;
    tokio::time::sleep(Duration::from_millis(500)).await;
    for number in 0..CALLS {
        let id = Plimsoll::new_id();
        answers.begin(number, id);
        answers.acknowledge(number, id, &submit(&db, number, id).await?);
    }
    #[cfg(not(level_2))]
    while db.row(ReadMode::Strict, NOTES, CALLS).await?.is_none() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let snapshot = db.snapshot(ReadMode::Strict).await?;
    fs::write(directory.join("moment"), snapshot.at().bits().to_string())?;
    fs::write(directory.join("expected.txt"), listing(snapshot).await?)?;
    answers::note_clock(directory)?;
    std::process::exit(0)
}

async fn check(directory: &Path) -> Done {
    #[cfg(not(any(level_2, level_3, level_4)))]
    Plimsoll::repair_trusting_code(directory.join("data/replica-1"))?;
    let db = open_database(directory).await?;
    // A later release may go on to rewrite the rows and indexes.
    let moment = Hlc::from_bits(fs::read_to_string(directory.join("moment"))?.parse()?);
    let snapshot = db.snapshot(ReadMode::At(moment)).await?;
    assert_eq!(
        listing(snapshot).await?,
        fs::read_to_string(directory.join("expected.txt"))?
    );
    let evaluated = EVALUATED.load(Relaxed);
    for (number, call) in answers::calls(directory)? {
        assert!(evaluated & (1 << number) != 0, "call {number} was not evaluated again");
        assert_eq!(Some(submit(&db, number, call.id).await?), call.answer, "call {number}");
    }
    db.shutdown().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Done {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match &arguments[..] {
        [task, directory] if task == "write" => write(directory.as_ref()).await,
        [task, directory] if task == "check" => check(directory.as_ref()).await,
        _ => Err("usage: replayed write|check DIR".into()),
    }
}
