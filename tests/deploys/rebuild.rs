//! New databases from the folders of old ones.

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::join_all;
use plimsoll::Change;
use plimsoll::id::NodeId;
use plimsoll::prelude::*;
use plimsoll::runtime::NodeBuilder;
use plimsoll::thunk::Put;

use super::clusters::{node, three};
use super::ledger::{BALANCES, Pay, balance, embedded, files, pay, pay_thousand, soon};
use crate::loopback::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn one_replica_becomes_three_with_its_rows_and_outcomes() {
    for (groups, is_clean) in [(1, true), (1, false), (3, true)] {
        let folder = tempfile::tempdir().unwrap();
        let (one, three) = (folder.path().join("one"), folder.path().join("three"));
        let db = embedded(&one, 1).groups(groups).thunk::<Pay>().open().await.unwrap();
        let last = pay_thousand(&db).await;
        db.submit(&BALANCES.putting(7, &7).unwrap()).await.unwrap();
        if is_clean {
            db.shutdown().await
        } else {
            drop(db)
        }

        assert_eq!(Plimsoll::rebuild([&one]).into_embedded(&three, 3).unwrap().missing, []);
        let db = embedded(&three, 3).groups(groups).thunk::<Pay>().open().await.unwrap();
        db.stop_replica(1).await.unwrap();
        assert_eq!(db.submit_as(last.id, &pay(100)).await.unwrap(), last);
        let next = db.submit(&pay(1)).await.unwrap();
        assert!(next.output == 1001 && next.timestamp > last.timestamp, "{next:?}");
        assert_eq!(db.row(ReadMode::Strict, BALANCES, 7).await.unwrap(), Some(7));
        drop(db);
        let db = embedded(&three, 3).groups(groups).thunk::<Pay>().open().await.unwrap();
        assert_eq!(balance(&db).await, Some(1001));
        db.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_database_becomes_a_cluster_that_takes_new_members_and_goes_back() {
    let (cluster, folder) = (Cluster::new("rebuilt", 4), tempfile::tempdir().unwrap());
    let (one, back) = (folder.path().join("one"), folder.path().join("back"));
    let db = embedded(&one, 1).thunk::<Pay>().open().await.unwrap();
    pay_thousand(&db).await;
    db.shutdown().await;

    fs::remove_dir_all(&cluster.folder).unwrap();
    let data = |number: u32| cluster.folder.join(format!("node-{number}"));
    Plimsoll::rebuild([&one])
        .into_nodes((1..=3).map(|number| (number, data(number))))
        .unwrap();
    let mut nodes = three(&cluster, NodeBuilder::thunk::<Pay>).await;
    assert_eq!(pay_thousand(&nodes[1]).await.output, 2000);
    nodes.push(node(&cluster, 4).thunk::<Pay>().open().await.unwrap());
    soon(async || nodes[0].change_members(1, Change::Join(NodeId::new(4))).await.ok()).await;
    assert_eq!(balance(&nodes[3]).await, Some(2000));
    join_all(nodes.into_iter().map(Plimsoll::shutdown)).await;

    let minority = || Plimsoll::rebuild([4, 1].map(data));
    let refusal = minority().into_embedded(&back, 1).unwrap_err().to_string();
    assert!(refusal.contains("[n2, n3] were not given"), "{refusal}");
    let accepted = minority()
        .accept_loss()
        .into_embedded(back.with_extension("partial"), 1);
    assert_eq!(accepted.unwrap().missing.len(), 2);
    let rebuilt = Plimsoll::rebuild([4, 1, 2].map(data)).into_embedded(&back, 1).unwrap();
    assert_eq!(rebuilt.missing, [NodeId::new(3)]);
    assert_eq!(balance(&embedded(&back, 1).open().await.unwrap()).await, Some(2000));
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_all_disagree_name_the_thunk_and_go_on_from_the_one_that_is_kept() {
    static RUNS: AtomicU64 = AtomicU64::new(0);

    #[thunk(writes(BALANCES.key(1)))]
    fn read_clock(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
        BALANCES.put(tx, 1, &RUNS.fetch_add(1, Ordering::Relaxed))
    }

    let folder = tempfile::tempdir().unwrap();
    let old = folder.path().join("old");
    let builder = |folder| embedded(folder, 3).thunks::<(Pay, ReadClock)>().evaluate_once();
    let db = builder(&old).open().await.unwrap();
    pay_thousand(&db).await;
    db.submit(&read_clock()).await.unwrap();
    let (put, mut acknowledged) = (
        |turn: u64| Put {
            entries: vec![("turn".into(), turn.to_string().as_str().into())],
        },
        0,
    );
    let refusal = soon(async || match db.submit(&put(acknowledged + 1)).await {
        Ok(_) => {
            acknowledged += 1;
            None
        }
        Err(error) => Some(error.to_string()).filter(|text| text.contains("read_clock")),
    })
    .await;
    assert!(refusal.contains("rebuild"), "{refusal}");
    db.shutdown().await;

    let mut kept = Vec::new();
    for first in [1, 2] {
        let new = folder.path().join(format!("new-{first}"));
        let sources = [first, 3 - first, 3].map(|number| old.join(format!("replica-{number}")));
        Plimsoll::rebuild(sources).into_embedded(&new, 3).unwrap();
        let db = embedded(&new, 3).thunk::<Pay>().open().await.unwrap();
        assert_eq!(db.submit(&pay(1)).await.unwrap().output, 1001);
        let turn = db
            .get("turn")
            .await
            .unwrap()
            .map_or(0, |turn| str::from_utf8(turn.as_bytes()).unwrap().parse().unwrap());
        assert!(turn >= acknowledged, "{turn} of {acknowledged}");
        kept.push(db.row(ReadMode::Strict, BALANCES, 1).await.unwrap().unwrap());
        db.shutdown().await;
    }
    assert_ne!(kept[0], kept[1], "each has the state of its first source");
}

#[tokio::test(flavor = "multi_thread")]
async fn sources_and_targets_that_do_not_fit_are_refused_and_left_as_they_are() {
    let folder = tempfile::tempdir().unwrap();
    let [one, other, running, absent, new] =
        ["one", "other", "running", "absent", "new"].map(|name| folder.path().join(name));
    for folder in [&one, &other] {
        embedded(folder, 1).open().await.unwrap().shutdown().await;
    }
    let _running = embedded(&running, 1).open().await.unwrap();
    let before = (files(&one), files(&other));
    for (sources, target, says) in [
        (vec![&one], &other, "not empty"),
        (vec![&one, &other], &new, "another database"),
        (vec![&running], &new, "has this store open"),
        (vec![&absent], &new, "absent"),
    ] {
        let error = Plimsoll::rebuild(sources)
            .into_embedded(target, 3)
            .unwrap_err()
            .to_string();
        assert!(error.contains(says), "{says}: {error}");
    }
    assert_eq!((files(&one), files(&other)), before);
    assert!(!absent.exists());
}
