//! A restart costs neither disk space nor time.

use std::time::UNIX_EPOCH;

use super::ledger::{Pay, balance, embedded, files, pay};

#[tokio::test(flavor = "multi_thread")]
async fn short_lives_add_no_files_and_do_not_move_time() {
    for is_clean in [true, false] {
        let folder = tempfile::tempdir().unwrap();
        let open = async || embedded(folder.path(), 1).thunk::<Pay>().open().await.unwrap();
        for life in 0..30 {
            let db = open().await;
            let at_ms = db.submit(&pay(1)).await.unwrap().timestamp.hlc.unix_millis();
            let lead_ms = at_ms.saturating_sub(UNIX_EPOCH.elapsed().unwrap().as_millis() as u64);
            assert!(lead_ms < 5_000, "life {life}: timestamps are {lead_ms} ms ahead");
            if is_clean { db.shutdown().await } else { drop(db) }
        }
        let db = open().await;
        assert_eq!(balance(&db).await, Some(30));
        db.shutdown().await;
        let mut files = files(folder.path());
        // Each flush leaves a run with its outcomes, until their ids expire.
        files.retain(|path, bytes| !(path.extension().is_some_and(|kind| kind == "run") && *bytes < 1024));
        let files_max = 20 * crate::shape::groups() as usize;
        assert!(
            files.len() < files_max && files.values().sum::<u64>() < 64 << 20,
            "{files:#?}"
        );
    }
}
