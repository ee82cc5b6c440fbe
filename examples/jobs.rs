//! Background work as actions: `cargo run --example jobs`.
//!
//! Each upload enqueues the making of a thumbnail. The queue survives a restart, several workers
//! share it, and attempts that fail or stall are repeated. Each result is committed exactly once.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use plimsoll::action::{Action, ActionError, Failed, Run, action};
use plimsoll::prelude::*;

const PHOTOS: u32 = 40;

/// The thumbnail of each photo, once it is made.
const THUMBNAILS: Table<u32, Option<String>> = Table::new("photos.thumbnails");

#[thunk(name = "photos.upload")]
fn upload(tx: &mut Evaluation<'_>, photo: u32) -> Result<(), Abort> {
    THUMBNAILS.put(tx, photo, &None)?;
    resize(photo).enqueue(tx).map(drop)
}

/// The work itself. The worker's state is its number.
#[action(name = "photos.resize", timeout = "1s", backoff = "100ms", then = resized)]
async fn resize(run: Run<'_, u32>, photo: u32) -> Result<String, ActionError> {
    println!("worker {}: photo {photo}, attempt {}", run.state(), run.attempt());
    match (photo % 10, run.attempt()) {
        (0, 1) => return Err(ActionError::Retry("the image service is busy".into())),
        (5, 1) => std::future::pending().await,
        _ => tokio::time::sleep(Duration::from_millis(10)).await,
    }
    // A repeated attempt overwrites the same file.
    Ok(format!("{}.jpg", run.key()))
}

#[thunk(name = "photos.resized")]
fn resized(tx: &mut Evaluation<'_>, call: Resize, result: Result<String, Failed>) -> Result<(), Abort> {
    THUMBNAILS.put(
        tx,
        call.photo,
        &Some(result.unwrap_or_else(|_| "placeholder.jpg".into())),
    )
}

#[query(name = "photos.unfinished")]
fn unfinished(db: &mut Evaluation<'_>) -> Result<usize, Abort> {
    let all = THUMBNAILS.scan(db, &THUMBNAILS.all(), usize::MAX, Direction::Forward)?;
    Ok(all.iter().filter(|(_, thumbnail)| thumbnail.is_none()).count())
}

async fn open(directory: &Path) -> Result<Plimsoll, Box<dyn Error>> {
    let builder = Plimsoll::builder().folder(directory).deadline(Duration::from_secs(60));
    let builder = builder
        .table(THUMBNAILS)
        .thunk::<Upload>()
        .action::<Resize>()
        .query::<Unfinished>();
    Ok(builder.open().await?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let database = open(directory.path()).await?;
    for photo in 1..=PHOTOS {
        database.submit(&upload(photo)).await?;
    }
    database.shutdown().await;

    let database = open(directory.path()).await?;
    let workers = [1, 2, 3].map(|number| tokio::spawn(database.worker(number).action::<Resize>().at_once(4).run()));
    let mut left = database.live(&unfinished()).await?;
    while left.next().await?.output > 0 {}
    println!("each of {PHOTOS} photos has its thumbnail");
    database.shutdown().await;
    for worker in workers {
        worker.await??;
    }
    Ok(())
}
