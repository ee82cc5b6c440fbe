//! The workload on one embedded replica.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use plimsoll::prelude::*;

use crate::embedded::commit;
use crate::setting::setting;
use crate::workload::{BATCH, Call, Document, ROWS, Step, document, draw, owner};

#[thunk]
fn add(tx: &mut Evaluation<'_>, rows: &[Document]) -> Result<(), Abort> {
    rows.iter().try_for_each(|row| row.save(tx))
}
#[thunk]
fn edit(tx: &mut Evaluation<'_>, id: u64) -> Result<(), Abort> {
    let row = Document::load(tx, id)?.ok_or_else(|| Abort::Refused("no such row".into()))?;
    Document {
        edits: row.edits + 1,
        ..row
    }
    .save(tx)
}
#[thunk(writes(Document::TABLE.key(id), Document::BY_OWNER.key((owner(id), id))))]
fn edit_declared(tx: &mut Evaluation<'_>, id: u64) -> Result<(), Abort> {
    tx.call(&edit(id))
}
#[thunk]
fn purge(tx: &mut Evaluation<'_>, first: u64) -> Result<(), Abort> {
    (first..first + BATCH)
        .filter(|id| id % 10 != 0)
        .try_for_each(|id| Document::TABLE.delete(tx, id).map(drop))
}

pub(crate) async fn open(folder: &str) -> Plimsoll {
    let builder = Plimsoll::builder()
        .replicas(1)
        .folder(folder)
        .memory((setting("BUDGET_MIB", 128) as usize) << 20)
        .deadline(Duration::from_secs(60));
    let db = builder
        .table(Document::TABLE)
        .thunks::<(Add, Edit, EditDeclared, Purge)>()
        .open()
        .await
        .unwrap();
    db.table_ready("documents").await.unwrap();
    db
}

/// Returns how long each call took.
pub(crate) async fn ours(db: &Plimsoll, step: Step) -> Vec<Duration> {
    let (mut clients, began, next) = (
        tokio::task::JoinSet::new(),
        Instant::now(),
        std::sync::Arc::new(AtomicU64::new(0)),
    );
    if let (Step::Calls(Call::Beside, _, lasts), db, runtime) = (step, db.clone(), tokio::runtime::Handle::current()) {
        std::thread::spawn(move || {
            while began.elapsed() < lasts {
                runtime
                    .block_on(db.row(ReadMode::Snapshot, Document::TABLE, draw()))
                    .unwrap();
            }
        });
    }
    for _ in 0..if let Step::Calls(_, clients, _) = step {
        clients
    } else {
        2
    } {
        let (db, next, mut times) = (db.clone(), next.clone(), Vec::new());
        clients.spawn(async move {
            loop {
                let (first, id, asked, strict) =
                    (next.fetch_add(BATCH, Relaxed), draw(), Instant::now(), ReadMode::Strict);
                match step {
                    Step::Load | Step::Purge if first >= ROWS.load(Relaxed) => return times,
                    Step::Load => commit(&db, &add(Vec::from_iter((first..first + BATCH).map(document)))).await,
                    Step::Purge => commit(&db, &purge(first)).await,
                    Step::Calls(.., lasts) if began.elapsed() > lasts => return times,
                    Step::Calls(call, ..) => match call {
                        Call::Get => assert_eq!(db.row(strict, Document::TABLE, id).await.unwrap().unwrap().id, id),
                        Call::Index => assert_eq!(
                            db.rows_by(
                                strict,
                                Document::TABLE,
                                Scan::forward(Document::BY_OWNER.prefix((owner(id),)), 20)
                            )
                            .await
                            .unwrap()
                            .len(),
                            20
                        ),
                        Call::Scan => assert_eq!(
                            db.rows(
                                strict,
                                Document::TABLE,
                                Scan::forward(Document::TABLE.range(id..), 1000)
                            )
                            .await
                            .unwrap()[999]
                                .0,
                            id + 999
                        ),
                        Call::Back => assert_eq!(
                            db.rows(
                                strict,
                                Document::TABLE,
                                Scan::backward(Document::TABLE.range(..id + 1000), 1000)
                            )
                            .await
                            .unwrap()[999]
                                .0,
                            id
                        ),
                        Call::Update => commit(&db, &edit(id)).await,
                        Call::Declared => commit(&db, &edit_declared(id)).await,
                        Call::Hot | Call::Beside => commit(&db, &edit(id % 100)).await,
                    },
                }
                tokio::task::yield_now().await;
                times.push(asked.elapsed());
            }
        });
    }
    clients.join_all().await.concat()
}
