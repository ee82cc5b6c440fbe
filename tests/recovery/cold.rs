//! Rows that are in no cache, on a real disk. `benches/large/run` measures how their reads overlap.

use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join_all;
use plimsoll::prelude::*;
use serde::{Deserialize, Serialize};

const ROWS: u64 = 400;

/// How often a function has got no row in place of one that exists.
static MISLED: AtomicU64 = AtomicU64::new(0);

#[derive(Serialize, Deserialize, Row)]
#[row(table = "notes", key = id)]
struct Note {
    id: u64,
    #[row(index)]
    owner: u64,
    edits: u64,
    text: String,
}

/// Unwinding through a function would poison it.
static HELD: Mutex<()> = Mutex::new(());

fn load(tx: &mut Evaluation<'_>, id: u64) -> Result<Note, Abort> {
    let _held = HELD.lock();
    Note::load(tx, id)?.ok_or_else(|| {
        MISLED.fetch_add(1, Relaxed);
        Abort::Refused("no such note".into())
    })
}

#[thunk]
fn write_all(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    (0..ROWS).try_for_each(|id| {
        Note {
            id,
            owner: id % 10,
            edits: 0,
            text: "x".repeat(4_000),
        }
        .save(tx)
    })
}

#[thunk]
fn edit(tx: &mut Evaluation<'_>, id: u64) -> Result<u64, Abort> {
    let mut note = load(tx, id)?;
    note.edits += 1;
    note.save(tx).map(|()| note.edits)
}

#[query]
fn owner_of(db: &mut Evaluation<'_>, id: u64) -> Result<u64, Abort> {
    Ok(load(db, id)?.owner)
}

fn evict(path: &Path) {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().for_each(|entry| evict(&entry.path())),
        Err(_) => {
            drop(std::fs::File::open(path).map(|file| rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)))
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_read_finds_cold_rows_and_the_directory_is_free_after_a_shutdown() {
    for groups in [1, 2] {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let open = async || {
            let builder = Plimsoll::builder()
                .replicas(1)
                .groups(groups)
                .folder(folder.path())
                .deadline(Duration::from_secs(60));
            let db = builder
                .table(Note::TABLE)
                .thunks::<(WriteAll, Edit)>()
                .query::<OwnerOf>()
                .open()
                .await
                .unwrap();
            db.table_ready("notes").await.unwrap();
            evict(folder.path());
            db
        };
        let mut db = open().await;
        db.submit(&write_all()).await.unwrap();
        for kind in 0..5 {
            db.shutdown().await;
            db = open().await;
            let (strict, table) = (ReadMode::Strict, Note::TABLE);
            join_all((30..ROWS).step_by(37).map(async |id| match kind {
                0 => assert_eq!(db.row(strict, table, id).await.unwrap().unwrap().id, id),
                1 => assert_eq!(db.query(&owner_of(id)).await.unwrap(), id % 10),
                2 => assert_eq!(db.submit(&edit(id)).await.unwrap().output, 1),
                3 => {
                    let rows = db
                        .rows(strict, table, Scan::backward(table.range(..id), 30))
                        .await
                        .unwrap();
                    assert!(rows.iter().map(|(id, _)| *id).eq((id - 30..id).rev()));
                }
                _ => {
                    let scan = Scan::forward(Note::BY_OWNER.prefix((id % 10,)), 100);
                    let rows = db.rows_by(strict, table, scan).await.unwrap();
                    assert!(rows.iter().map(|(id, _)| *id).eq((id % 10..ROWS).step_by(10)));
                }
            }))
            .await;
        }
        db.shutdown().await;
    }
    assert_eq!(MISLED.load(Relaxed), 0);
    assert!(!HELD.is_poisoned());
}
