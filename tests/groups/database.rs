//! Databases with groups in this process, as a program uses them.

use std::time::Duration;

use plimsoll::Known;
use plimsoll::groups::Rule;
use plimsoll::limits::VALUE_BYTES_MAX;
use plimsoll::prelude::*;
use plimsoll::runtime::{Builder, ChangeMembersError, OpenError, ReadError};
use plimsoll::thunk::Resolution;
use plimsoll::{Stage, Staging};
use plimsoll_engine::replica::Repair;
use plimsoll_protocol::{Change, Placement, Refusal};
use tokio::task::JoinSet;

use super::{ACCOUNTS, Audit, Pay, audit, by_tens, pay};

fn builder(replicas: u32) -> Builder {
    let builder = Plimsoll::builder()
        .in_memory()
        .replicas(replicas)
        .groups(4)
        .place(by_tens(4));
    builder
        .thunks::<(Pay, Audit)>()
        .table(ACCOUNTS)
        .deadline(Duration::from_secs(120))
}

async fn accounts(database: &Plimsoll, mode: ReadMode) -> Vec<(u64, i64)> {
    let rows = database
        .read(mode, Query::scan(Scan::forward(ACCOUNTS.all(), usize::MAX)))
        .await
        .unwrap();
    rows.answer.ranges[0]
        .iter()
        .map(|(key, found)| ACCOUNTS.decode_row(key, &found.value).unwrap())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_total_stays_in_every_read_while_a_replica_dies() {
    let database = builder(3).open().await.unwrap();
    let mut clients = JoinSet::new();
    for client in 0..16 {
        let database = database.clone();
        clients.spawn(async move {
            for round in 0..50 {
                database.submit(&pay((client + round) % 45, 49, 1)).await.unwrap();
                let mode = if client % 2 == 0 {
                    ReadMode::Strict
                } else {
                    ReadMode::Snapshot
                };
                assert_eq!(
                    accounts(&database, mode)
                        .await
                        .iter()
                        .map(|(_, held)| held)
                        .sum::<i64>(),
                    0
                );
                if (client, round) == (0, 20) {
                    database.stop_replica(1).await.unwrap();
                }
            }
        });
    }
    clients.join_all().await;
    assert_eq!(database.submit(&audit(1)).await.unwrap().output, [(49, 800)]);
    for status in database.replicas().await {
        assert_eq!(status.groups.len(), 4);
        assert!(status.divergence.is_none() && status.groups.iter().all(|group| group.records > 0));
    }
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_takes_effect_once_and_an_abort_in_no_group() {
    let database = builder(1).open().await.unwrap();
    let (id, cancelled) = (database.next_id(), database.next_id());
    let first = database.submit_as(id, &pay(30, 40, 7)).await.unwrap();
    assert_eq!(database.submit_as(id, &pay(30, 40, 7)).await.unwrap(), first);
    // By its keys this call has another home.
    database.submit_as(id, &pay(10, 20, 7)).await.unwrap_err();
    assert!(
        matches!(database.resolve(id).await.unwrap(), Resolution::Committed { effective, .. } if effective == first.timestamp)
    );
    assert!(matches!(
        database.status(id).await.unwrap().known,
        Known::Settled { .. }
    ));
    assert!(matches!(
        database.resolve(cancelled).await.unwrap(),
        Resolution::Cancelled { .. }
    ));
    let late = database.submit_as(cancelled, &pay(20, 40, 1)).await;
    assert!(matches!(
        late,
        Err(SubmitError::Aborted {
            abort: Abort::Cancelled { .. },
            ..
        })
    ));
    assert!(matches!(
        database.submit(&pay(10, 40, 1_000)).await,
        Err(SubmitError::Aborted { .. })
    ));
    assert_eq!(database.dry_run(&pay(10, 40, 1)).await.unwrap().outcome, Ok(8));
    assert_eq!(accounts(&database, ReadMode::Strict).await, [(30, -7), (40, 7)]);
    let change = database.change_members(1, Change::Place(Placement::All)).await;
    assert!(matches!(
        change,
        Err(ChangeMembersError::Refused(Refusal::NotWithGroups { .. }))
    ));
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_starts_of_a_staged_transaction_with_keys_in_different_groups_take_effect_once() {
    let database = builder(1).open().await.unwrap();
    let id = database.next_id();
    for from in [20, 30] {
        let stages = async |_: Stage| Ok(pay(from, from + 1, 5));
        database.staged_as(id, Staging::default(), stages).await.unwrap();
    }
    assert_eq!(accounts(&database, ReadMode::Strict).await, [(20, -5), (21, 5)]);
    database.shutdown().await;
}

/// Reads the account whose number another one holds.
#[thunk]
fn follow(tx: &mut Evaluation<'_>, first: u64) -> Result<Option<i64>, Abort> {
    let second = ACCOUNTS.get(tx, first)?.unwrap_or(0);
    ACCOUNTS.get(tx, second.unsigned_abs())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thunk_that_is_registered_later_finds_its_keys_in_other_groups() {
    let database = builder(3).open().await.unwrap();
    database.submit(&pay(30, 20, 30)).await.unwrap();
    database.register::<Follow>().await.unwrap();
    assert_eq!(database.submit(&follow(20)).await.unwrap().output, Some(-30));
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_has_whole_transactions_in_order_while_other_groups_are_idle() {
    for replicas in [1, 3] {
        let database = builder(replicas).open().await.unwrap();
        let mut live = database.watch(ACCOUNTS.all());
        let mut late = database
            .watch(ACCOUNTS.all())
            .after(live.begin().await.unwrap())
            .limit(1);
        let mut batches = Vec::new();
        for (from, to) in [(10, 40), (20, 21), (30, 40)] {
            let payment = pay(from, to, 1);
            let (batch, committed) = tokio::join!(live.next(), database.submit(&payment));
            let (changes, at) = (batch.unwrap().changes, committed.unwrap().timestamp);
            let seen: Vec<_> = changes
                .iter()
                .map(|change| (change.timestamp, change.row(ACCOUNTS).unwrap().0))
                .collect();
            assert_eq!(seen, [(at, from), (at, to)]);
            batches.push(changes);
        }
        for changes in batches {
            assert_eq!(late.next().await.unwrap().changes, changes);
        }
        database.shutdown().await;
    }
}

/// Writes the largest value, and returns how many bytes the accounts held before.
#[thunk(writes(..accounts.iter().map(|account| ACCOUNTS.key(*account))))]
fn fill(tx: &mut Evaluation<'_>, accounts: &[u64]) -> Result<usize, Abort> {
    let mut bytes = 0;
    for key in accounts.iter().map(|account| ACCOUNTS.key(*account)) {
        bytes += tx.get(&key)?.map_or(0, |value| value.as_bytes().len());
        tx.put(&key, Value::new(vec![7; VALUE_BYTES_MAX]))?;
    }
    Ok(bytes)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_aborts_if_one_group_would_have_to_give_too_much() {
    let database = builder(1).thunk::<Fill>().open().await.unwrap();
    for before in [0, 4] {
        assert_eq!(
            database.submit(&fill([20, 21, 22, 23])).await.unwrap().output,
            before * VALUE_BYTES_MAX
        );
    }
    assert_eq!(
        database.submit(&fill([10, 20, 21, 22])).await.unwrap().output,
        3 * VALUE_BYTES_MAX
    );
    // The group with the most keys runs the thunk, and gives none of them.
    database.submit(&fill([11, 20, 21, 22, 23])).await.unwrap();
    let wide = database.submit(&fill([20, 21, 22, 23, 30, 31, 32, 33, 34])).await;
    assert!(matches!(
        wide,
        Err(SubmitError::Aborted {
            abort: Abort::TooWide { .. },
            ..
        })
    ));
    assert_eq!(database.get(ACCOUNTS.key(30)).await.unwrap(), None);
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_opens_after_a_crash_with_its_own_groups_only() {
    for replicas in [1, 3] {
        let folder = tempfile::tempdir().unwrap();
        let builder = || builder(replicas).folder(folder.path());
        for round in 1..=3 {
            let database = builder().open().await.unwrap();
            assert_eq!(database.submit(&pay(10, 40, 1)).await.unwrap().output, round);
            if round > 1 {
                database.shutdown().await;
            }
        }
        let without = Plimsoll::builder().replicas(replicas).folder(folder.path());
        for other in [builder().groups(5), builder().place([ACCOUNTS.in_group(2)]), without] {
            assert!(matches!(
                other.open().await,
                Err(OpenError::OtherGroups { found: 4, .. })
            ));
        }
        let replica = folder.path().join("replica-1");
        assert!(matches!(Plimsoll::repair(&replica).unwrap().repair, Repair::Sound));
        assert!(Plimsoll::compact(&replica).unwrap().bytes > 0);
        let database = builder().open().await.unwrap();
        assert_eq!(accounts(&database, ReadMode::Strict).await, [(10, -3), (40, 3)]);
        database.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_says_how_its_keys_are_placed_if_the_rules_differ() {
    let folder = tempfile::tempdir().unwrap();
    let builder = || builder(1).folder(folder.path());
    let refusal = async |other: Builder| other.open().await.err().unwrap().to_string();
    let moved = || builder().place([Rule::hashed(ACCOUNTS.range(25..27), 8)]);
    let difference = format!(
        "its keys from {} on are in group 2, and not hashed in 8 buckets",
        ACCOUNTS.key(25)
    );
    // The first flush of the root group may come after a short run has ended.
    for attempt in 0.. {
        let database = builder().open().await.unwrap();
        database.submit(&pay(10, 40, 1)).await.unwrap();
        tokio::time::sleep(Duration::from_millis(200 * attempt)).await;
        database.shutdown().await;
        let said = refusal(moved()).await;
        if said.contains(&difference) {
            break;
        }
        assert!(attempt < 15, "{said}");
    }
    assert!(
        refusal(builder().groups(5))
            .await
            .contains("was created with `groups(4)`, and not with `groups(5)`")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_has_lost_a_group_or_its_map_must_be_replaced() {
    let folder = tempfile::tempdir().unwrap();
    builder(3).folder(folder.path()).open().await.unwrap().shutdown().await;
    std::fs::remove_dir_all(folder.path().join("replica-1/group-2")).unwrap();
    std::fs::write(folder.path().join("replica-2/groups"), [7; 64]).unwrap();
    for replica in ["replica-1", "replica-2"] {
        let repair = Plimsoll::repair(folder.path().join(replica)).unwrap().repair;
        assert!(matches!(repair, Repair::Replace(_)), "{replica}: {repair:?}");
    }
}

/// Takes so many milliseconds to evaluate.
#[derive(serde::Serialize, serde::Deserialize)]
struct Slow<const MS: u64>;

impl<const MS: u64> Thunk for Slow<MS> {
    const NAME: &'static str = "test.slow";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().write(ACCOUNTS.key(1))
    }

    #[expect(clippy::disallowed_methods, reason = "the thunk is meant to take long")]
    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        std::thread::sleep(Duration::from_millis(MS));
        ACCOUNTS.put(evaluation, 1, &7)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_opens_although_its_log_takes_longer_than_the_deadline_to_evaluate() {
    for groups in [1, 2] {
        let folder = tempfile::tempdir().unwrap();
        let builder = || {
            Plimsoll::builder()
                .groups(groups)
                .evaluate_once()
                .folder(folder.path())
                .table(ACCOUNTS)
        };
        let database = builder().thunk::<Slow<0>>().open().await.unwrap();
        for _ in 0..4 {
            database.submit(&Slow::<0>).await.unwrap();
        }
        drop(database);
        let impatient = builder().thunk::<Slow<900>>().deadline(Duration::from_secs(1));
        impatient.open().await.unwrap().shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_without_groups_gets_none() {
    let folder = tempfile::tempdir().unwrap();
    Plimsoll::builder()
        .folder(folder.path())
        .open()
        .await
        .unwrap()
        .shutdown()
        .await;
    assert!(matches!(
        builder(1).folder(folder.path()).open().await,
        Err(OpenError::OtherGroups { found: 1, .. })
    ));
    Plimsoll::builder()
        .groups(1)
        .folder(folder.path())
        .open()
        .await
        .unwrap()
        .shutdown()
        .await;
}

/// The key under which the first group keeps what it gave for a transaction.
fn kept_at(at: Timestamp) -> Key {
    Key::new(
        [
            &b"\xff\xffg"[..],
            &at.hlc.bits().to_be_bytes(),
            &at.node.number().to_be_bytes(),
            &[0],
        ]
        .concat(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_with_a_scope_cannot_read_contributions() {
    let database = builder(1).open().await.unwrap();
    let mut shop: plimsoll::role::Client = "shop".parse().unwrap();
    shop.scope.keys.push("orders/".into());
    let kept = kept_at(database.submit(&pay(10, 20, 1)).await.unwrap().timestamp);
    assert!(matches!(
        database.limited_to(shop).get(kept).await,
        Err(ReadError::Refused(Refusal::OutOfScope { .. }))
    ));
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_database_deletes_the_contributions_of_a_burst() {
    let folder = tempfile::tempdir().unwrap();
    let database = builder(1).folder(folder.path()).open().await.unwrap();
    let burst = std::iter::repeat_n(database.clone(), 4_000)
        .map(|database| async move { database.submit(&pay(10, 20, 0)).await.unwrap().timestamp });
    let last = burst
        .collect::<JoinSet<_>>()
        .join_all()
        .await
        .into_iter()
        .max()
        .unwrap();
    let is_kept = async |mode| {
        database
            .read(mode, Query::keys([kept_at(last)]))
            .await
            .unwrap()
            .answer
            .keys[0]
            .is_some()
    };
    assert!(is_kept(ReadMode::At(last.hlc)).await);
    // A snapshot read does not wake the replica.
    let deleted = async {
        while is_kept(ReadMode::After(last)).await {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), deleted).await.unwrap();
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lost_folder_of_a_group_is_named() {
    let folder = tempfile::tempdir().unwrap();
    builder(1).folder(folder.path()).open().await.unwrap().shutdown().await;
    std::fs::remove_dir_all(folder.path().join("replica-1/group-2")).unwrap();
    let error = builder(1).folder(folder.path()).open().await.unwrap_err();
    assert!(error.to_string().contains("group-2"), "{error}");
}
