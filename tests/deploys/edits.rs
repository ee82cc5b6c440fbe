//! An embedded database is opened by another build of its program.

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};

use plimsoll::prelude::*;
use plimsoll::runtime::OpenError;
use plimsoll_store::disk::FolderDisk;

use super::ledger::{BALANCES, Limited, Pay, Second, WithFee, balance, embedded, files, pay, pay_thousand, soon};

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_payments_outlive_an_edited_and_a_removed_thunk() {
    for (replicas, groups, is_clean) in [(1, 1, true), (1, 1, false), (3, 1, true), (3, 1, false), (3, 3, false)] {
        for edit in ["body", "arguments", "removed"] {
            let folder = tempfile::tempdir().unwrap();
            let builder = || embedded(folder.path(), replicas).groups(groups);
            let db = builder().thunk::<Pay>().open().await.unwrap();
            let last = pay_thousand(&db).await;
            if is_clean {
                db.shutdown().await
            } else {
                drop(db)
            }

            let edited = match edit {
                "body" => builder().thunk::<Limited>(),
                "arguments" => builder().thunk::<WithFee>(),
                _ => builder(),
            };
            let db = edited.open().await.unwrap();
            assert_eq!(balance(&db).await, Some(1000), "{replicas} {groups} {is_clean} {edit}");
            drop(db);

            let db = builder().thunk::<Pay>().open().await.unwrap();
            assert_eq!(
                db.submit_as(last.id, &pay(100)).await.unwrap(),
                last,
                "a retry gets the first answer"
            );
            assert_eq!(db.submit(&pay(1)).await.unwrap().output, 1001);
            db.shutdown().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_runs_no_thunk_again() {
    static RUNS: AtomicU64 = AtomicU64::new(0);

    /// Stores another value in each run, as a thunk does that reads the clock.
    #[thunk(writes(BALANCES.key(0)))]
    fn count_runs(tx: &mut Evaluation<'_>) -> Result<u64, Abort> {
        let runs = RUNS.fetch_add(1, Ordering::Relaxed) + 1;
        BALANCES.put(tx, 0, &runs).map(|()| runs)
    }

    let folder = tempfile::tempdir().unwrap();
    let open = || embedded(folder.path(), 1).thunk::<CountRuns>().evaluate_once().open();
    let acknowledged = open().await.unwrap().submit(&count_runs()).await.unwrap().output;
    assert_eq!(balance(&open().await.unwrap()).await, Some(acknowledged));
    assert_eq!(RUNS.load(Ordering::Relaxed), acknowledged);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_after_a_power_cut_is_refused_until_the_earlier_code_has_run() {
    // The payments must not be flushed yet, which a stalled machine may spoil.
    for _ in 0..5 {
        let folder = tempfile::tempdir().unwrap();
        let db = embedded(folder.path(), 1).thunk::<Pay>().open().await.unwrap();
        pay_thousand(&db).await;
        db.stop_replica(1).await.unwrap();
        drop(db);
        soon(async || FolderDisk::open(folder.path().join("replica-1")).ok()).await;
        for path in files(folder.path()).into_keys() {
            match path.file_name().unwrap().to_str().unwrap() {
                "evaluating" => fs::write(path, [7; 96]).unwrap(),
                name if name.starts_with("results-") => fs::remove_file(path).unwrap(),
                _ => {}
            }
        }
        match embedded(folder.path(), 1).thunk::<Limited>().open().await {
            Err(OpenError::Edited { thunk, .. }) => assert_eq!(&*thunk.name, "pay"),
            opened => {
                assert_eq!(balance(&opened.unwrap()).await, Some(1000));
                continue;
            }
        }
        embedded(folder.path(), 1)
            .thunk::<Pay>()
            .open()
            .await
            .unwrap()
            .shutdown()
            .await;
        let db = embedded(folder.path(), 1).thunk::<Limited>().open().await.unwrap();
        return assert_eq!(balance(&db).await, Some(1000));
    }
    panic!("no edit was refused");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_version_is_called_removable_once_nothing_needs_it() {
    let folder = tempfile::tempdir().unwrap();
    let db = embedded(folder.path(), 3)
        .thunks::<(Pay, Second)>()
        .open()
        .await
        .unwrap();
    pay_thousand(&db).await;
    let removable = async || {
        db.code()
            .await
            .into_values()
            .flat_map(|code| code.removable)
            .collect::<Vec<_>>()
    };
    let found = soon(async || Some(removable().await).filter(|found| found.len() == 3)).await;
    assert!(
        found
            .iter()
            .all(|(thunk, unused_s)| thunk.version == 1 && *unused_s >= 10),
        "{found:?}"
    );
    db.submit(&pay(1)).await.unwrap();
    soon(async || removable().await.is_empty().then_some(())).await;
    db.shutdown().await;
}
