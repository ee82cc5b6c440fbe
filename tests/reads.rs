//! Reads beside evaluation: what they may cost a replica, and what they may keep from it.

use crate::loopback;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use loopback::Cluster;
use plimsoll::Known;
use plimsoll::Plimsoll;
use plimsoll::Refusal;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::limits::QUERY_PARTS_MAX;
use plimsoll::query::{Query, ReadMode, Scan};
use plimsoll::runtime::{ReadError, Unavailable};
use plimsoll::table::Table;
use plimsoll::thunk::{Evaluation, Get, Put, Thunk};
use plimsoll::transaction::{Abort, Footprint};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Longer than a read takes on a machine that has other things to do, and far shorter than [`Slow`]
/// runs.
const SOON: Duration = Duration::from_secs(5);

fn put(key: &str, value: &str) -> Put {
    Put {
        entries: vec![(key.into(), value.into())],
    }
}

/// Is evaluated until it is let go.
#[derive(Serialize, Deserialize)]
struct Slow;

static RUNNING: AtomicUsize = AtomicUsize::new(0);
static IS_LET_GO: AtomicBool = AtomicBool::new(false);

impl Thunk for Slow {
    const NAME: &'static str = "slow";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().write(Key::from("slow"))
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        RUNNING.fetch_add(1, Ordering::SeqCst);
        while !IS_LET_GO.load(Ordering::SeqCst) {
            thread::yield_now();
        }
        evaluation.put(&Key::from("slow"), "done".into())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn while_a_thunk_runs_for_long_snapshots_are_read_and_dry_runs_made() {
    let database = crate::shape::builder()
        .replicas(3)
        .thunk::<Slow>()
        .evaluation_threads(2)
        .deadline(Duration::from_secs(60))
        .open()
        .await
        .expect("threads and memory");
    let committed = database.submit(&put("a", "1")).await.expect("nothing is in the way");
    // A replica that got both transactions in one batch has no snapshot between them.
    let lags = async || {
        let replicas = database.replicas().await;
        replicas.iter().any(|status| status.evaluated < committed.timestamp.hlc)
    };
    while lags().await {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let id = database.next_id();
    let slow = {
        let database = database.clone();
        tokio::spawn(async move { database.submit_as(id, &Slow).await })
    };
    while RUNNING.load(Ordering::SeqCst) < 3 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let passing = timeout(SOON, database.submit(&put("b", "2"))).await;
    let passing = passing.expect("it does not wait").expect("alive");
    let get = |key: &str| Get { keys: vec![key.into()] };
    let waiting = {
        let (database, get) = (database.clone(), get("slow"));
        tokio::spawn(async move { database.dry_run(&get).await })
    };
    // Each replica has its turn.
    for _ in 0..6 {
        let reading = database.read(ReadMode::Snapshot, Query::keys(["a".into(), "slow".into()]));
        let rows = timeout(SOON, reading).await.expect("it does not wait").expect("alive");
        let found: Vec<bool> = rows.answer.keys.iter().map(Option::is_some).collect();
        assert_eq!(found, [true, false]);
        for mode in [ReadMode::After(passing.timestamp), ReadMode::Strict] {
            let run = timeout(SOON, database.dry_run_at(mode, &get("b"))).await;
            let run = run.expect("it does not wait").expect("alive");
            assert_eq!(run.outcome, Ok(vec![Some("2".into())]));
        }
        let run = timeout(SOON, database.dry_run(&put("c", "3"))).await;
        assert_eq!(run.expect("it does not wait").expect("alive").writes.len(), 1);
        let asking = database.status(id);
        let status = timeout(SOON, asking).await.expect("it does not wait").expect("alive");
        assert_eq!(status.known, Known::NotYet);
    }
    IS_LET_GO.store(true, Ordering::SeqCst);
    slow.await.expect("no panic").expect("it was let go");
    let waited = waiting.await.expect("no panic").expect("alive");
    assert_eq!(waited.outcome, Ok(vec![Some("done".into())]));
    assert_eq!(database.get("slow").await.expect("alive"), Some("done".into()));
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_of_a_process_show_their_callers_in_every_snapshot_what_they_have_written() {
    for replicas in [1, 3] {
        let database = crate::shape::builder().replicas(replicas).open().await;
        read_each_write(database.expect("threads and memory")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_of_a_transaction_that_was_just_answered_is_its_outcome() {
    let database = crate::shape::builder()
        .replicas(3)
        .open()
        .await
        .expect("threads and memory");
    for _ in 0..200 {
        let committed = database.submit(&put("a", "1")).await.expect("nothing is in the way");
        let status = database.status(committed.id).await.expect("alive");
        let is_before_its_turn = status.evaluated < committed.timestamp.hlc && has_answered_ahead(&database).await;
        assert!(
            matches!(status.known, Known::Settled { .. }) || is_before_its_turn,
            "{status:?} after {committed:?}"
        );
    }
    database.shutdown().await;
}

/// If the machine pauses in the middle of a batch, callers are answered before its end.
async fn has_answered_ahead(database: &Plimsoll) -> bool {
    let replicas = database.replicas().await;
    replicas.iter().any(|replica| replica.counters.answered_ahead > 0)
}

async fn read_each_write(database: Plimsoll) {
    for number in 0..200 {
        let text = number.to_string();
        let committed = database.submit(&put("a", &text)).await.expect("nothing is in the way");
        let rows = database.read(ReadMode::Snapshot, Query::keys(["a".into()])).await;
        let rows = rows.expect("alive");
        if rows.at < committed.timestamp.hlc {
            assert!(has_answered_ahead(&database).await, "{rows:?} after {committed:?}");
            continue;
        }
        let found = rows.answer.keys[0].as_ref().expect("it was written");
        assert_eq!(found.value, text.as_str().into());
    }
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_is_not_evaluated_yet_is_waited_for() {
    let database = crate::shape::builder()
        .replicas(3)
        .open()
        .await
        .expect("threads and memory");
    for number in 0..100 {
        let text = number.to_string();
        let committed = database.submit(&put("a", &text)).await.expect("nothing is in the way");
        let later = committed.timestamp.hlc.plus(Duration::from_millis(2));
        for mode in [ReadMode::After(committed.timestamp), ReadMode::At(later)] {
            let rows = database.read(mode, Query::keys(["a".into()])).await.expect("alive");
            let found = rows.answer.keys[0].as_ref().expect("it was written");
            assert_eq!(found.value, text.as_str().into(), "{mode:?}");
            assert!(!matches!(mode, ReadMode::At(at) if at != rows.at));
        }
    }
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_has_stopped_is_not_read() {
    let database = crate::shape::builder()
        .replicas(3)
        .open()
        .await
        .expect("threads and memory");
    database.submit(&put("a", "old")).await.expect("nothing is in the way");
    database.stop_replica(1).await.expect("it is there");
    database.submit(&put("a", "new")).await.expect("two are a majority");
    let is_new = async || {
        let rows = database.read(ReadMode::Snapshot, Query::keys(["a".into()])).await;
        rows.expect("two are there").answer.keys[0]
            .as_ref()
            .map(|found| found.value.clone())
            == Some("new".into())
    };
    let all_are_new = async {
        let mut in_a_row = 0;
        while in_a_row < 9 {
            in_a_row = if is_new().await { in_a_row + 1 } else { 0 };
        }
    };
    timeout(SOON, all_are_new).await.expect("nobody reads what has stopped");
    for replica in [2, 3] {
        database.stop_replica(replica).await.expect("it is there");
    }
    let read = database.read(ReadMode::Snapshot, Query::keys(["a".into()])).await;
    assert_eq!(read, Err(ReadError::Unavailable(Unavailable::Stopped)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_of_much_goes_on_from_page_to_page_while_others_write() {
    const ENTRIES: usize = 2_000;
    let database = crate::shape::builder()
        .replicas(3)
        .open()
        .await
        .expect("threads and memory");
    let text = "x".repeat(300);
    let write = async |text: &str| {
        let entries = (0..ENTRIES).map(|number| (Key::from(format!("{number:04}").as_str()), text.into()));
        let entries = entries.collect();
        database.submit(&Put { entries }).await.expect("nothing is in the way")
    };
    let committed = write(&text).await;
    let all = Query::scan(Scan::forward(KeyRange::from(Key::default()), usize::MAX));
    let reading = async {
        for mode in [
            ReadMode::Strict,
            ReadMode::After(committed.timestamp),
            ReadMode::At(committed.timestamp.hlc),
        ] {
            let rows = database.read(mode, all.clone()).await.expect("alive");
            let entries = &rows.answer.ranges[0];
            assert!(entries.len() == ENTRIES && entries.is_sorted_by(|(one, _), (next, _)| one < next));
            let first = &entries[0].1;
            assert!(
                entries.iter().all(|(_, found)| found == first),
                "they were written together"
            );
        }
    };
    let writing = async {
        for _ in 0..5 {
            write(&text).await;
        }
    };
    tokio::join!(reading, writing);
    database.shutdown().await;
}

/// Is evaluated until the process ends, in dry runs alone.
#[derive(Serialize, Deserialize)]
struct Endless;

impl Thunk for Endless {
    const NAME: &'static str = "endless";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new()
    }

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<(), Abort> {
        loop {
            thread::park_timeout(Duration::from_secs(1));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_that_does_not_end_keeps_nobody_from_writing_and_reading() {
    let builder = crate::shape::builder().thunk::<Endless>();
    let database = builder.open().await.expect("a thread and memory");
    let trying = database.dry_run(&Endless);
    assert!(timeout(Duration::from_millis(200), trying).await.is_err());
    for number in 0..10 {
        let text = number.to_string();
        let writing = put("a", &text);
        let writing = database.submit(&writing);
        timeout(SOON, writing).await.expect("it does not wait").expect("alive");
        let reading = timeout(SOON, database.get("a")).await;
        assert_eq!(
            reading.expect("it does not wait").expect("alive"),
            Some(text.as_str().into())
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_of_too_many_keys_is_refused_at_once_with_the_limit() {
    let database = crate::shape::builder().open().await.expect("a thread and memory");
    let keys = Query::keys(vec![Key::from("a"); QUERY_PARTS_MAX + 1]);
    let refused = database.read(ReadMode::Strict, keys).await.expect_err("it is too much");
    assert!(matches!(
        &refused,
        ReadError::Refused(Refusal::TooLarge {
            limit: QUERY_PARTS_MAX,
            ..
        })
    ));
    assert_eq!(
        refused.to_string(),
        "not read: the query has 10001 keys and ranges, but the limit is 10000; request less at a time"
    );
    let keys = Query::keys(vec![Key::from("a"); QUERY_PARTS_MAX]);
    let rows = database.read(ReadMode::Strict, keys).await.expect("it is not too much");
    assert_eq!(rows.answer.keys.len(), QUERY_PARTS_MAX);
}

const ACCOUNTS: Table<u32, i64> = Table::new("accounts");
const NOTES: Table<u32, String> = Table::new("notes");

/// Moves one from an account to the next, and notes it.
#[derive(Serialize, Deserialize)]
struct Move(u32);

const ROWS: u32 = 10_000;

impl Thunk for Move {
    const NAME: &'static str = "move";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        let next = (self.0 + 1) % ROWS;
        let footprint = Footprint::new().write(ACCOUNTS.key(self.0)).write(ACCOUNTS.key(next));
        footprint.write(NOTES.key(self.0))
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(), Abort> {
        for (account, change) in [(self.0, -1), ((self.0 + 1) % ROWS, 1)] {
            let balance = ACCOUNTS.get(evaluation, account)?.unwrap_or_default();
            ACCOUNTS.put(evaluation, account, &(balance + change))?;
        }
        NOTES.put(evaluation, self.0, &"x".repeat(1_000))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_two_tables_come_one_after_the_other_as_they_were_at_one_moment() {
    let builder = crate::shape::builder()
        .replicas(3)
        .thunk::<Move>()
        .table(ACCOUNTS)
        .table(NOTES);
    let database = builder.open().await.expect("threads and memory");
    let all: Vec<_> = (0..ROWS).collect();
    for part in all.chunks(1_000) {
        let accounts = part
            .iter()
            .map(|row| ACCOUNTS.entry(*row, &0).expect("it has an encoding"));
        let entries = accounts.collect();
        database.submit(&Put { entries }).await.expect("nothing is in the way");
    }
    let writing = {
        let database = database.clone();
        tokio::spawn(async move {
            for number in 0.. {
                if database.submit(&Move(number * 7 % ROWS)).await.is_err() {
                    return number;
                }
            }
            unreachable!("it is shut down before")
        })
    };
    for _ in 0..5 {
        let snapshot = database.snapshot(ReadMode::Strict).await.expect("alive");
        let notes = database.rows(
            ReadMode::At(snapshot.at()),
            NOTES,
            Scan::forward(NOTES.all(), usize::MAX),
        );
        let notes = notes.await.expect("alive").len();
        let (mut rows, mut sum, mut moved) = (snapshot.rows(ACCOUNTS, Scan::forward(ACCOUNTS.all(), usize::MAX)), 0, 0);
        for expected in 0..ROWS {
            let (account, balance) = rows.next().await.expect("alive").expect("there are more");
            assert_eq!(account, expected);
            sum += balance;
            moved += u32::from(balance != 0);
        }
        assert_eq!((rows.next().await.expect("alive"), sum), (None, 0));
        assert!(
            moved as usize <= 2 * notes,
            "{moved} accounts have changed, and {notes} notes were made"
        );
        let row = snapshot.row(ACCOUNTS, 0).await.expect("alive");
        assert_eq!(row, snapshot.row(ACCOUNTS, 0).await.expect("alive"));
    }
    database.shutdown().await;
    assert!(writing.await.expect("no panic") > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_scans_at_once_over_one_connection_wait_for_room_and_are_answered() {
    const VALUES: u32 = 5;
    const VALUE_BYTES: usize = 900_000;
    let cluster = Cluster::new("scans", 3);
    let mut nodes = Vec::new();
    for node in 1..=3 {
        let builder = cluster.node(node, cluster.credentials(Some(node)));
        nodes.push(
            builder
                .deadline(crate::loopback::PATIENCE)
                .open()
                .await
                .expect("it opens"),
        );
    }
    for number in 0..VALUES {
        let entries = vec![(
            Key::from(format!("{number:02}").as_str()),
            Value::new(vec![7; VALUE_BYTES]),
        )];
        nodes[0].submit(&Put { entries }).await.expect("a majority is there");
    }
    let client = cluster.client(&[1]).await;
    let snapshot = client.snapshot(ReadMode::Strict).await.expect("alive");
    let mut scans = JoinSet::new();
    for _ in 0..30 {
        let mut entries = snapshot.scan(Scan::forward(KeyRange::from(Key::default()), usize::MAX));
        scans.spawn(async move {
            let mut bytes = 0;
            while let Some((_, found)) = entries.next().await.expect("alive") {
                bytes += found.value.as_bytes().len();
            }
            bytes
        });
    }
    while let Some(bytes) = scans.join_next().await {
        assert_eq!(bytes.expect("no panic"), VALUES as usize * VALUE_BYTES);
    }
    client.shutdown().await;
    for node in nodes {
        node.shutdown().await;
    }
}

/// The runs of a node's versions that hold this.
fn runs_with(folder: &Path, content: &[u8]) -> Vec<PathBuf> {
    let files = fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let holds = |path: &PathBuf| {
        let bytes = fs::read(path).unwrap_or_default();
        path.extension().is_some_and(|name| name == "run") && bytes.windows(content.len()).any(|part| part == content)
    };
    let all = files.flat_map(|path| {
        if path.is_dir() {
            runs_with(&path, content)
        } else {
            vec![path]
        }
    });
    all.filter(holds).collect()
}

/// Flips the bytes of this in a file.
fn damage(file: &Path, content: &[u8]) {
    let mut bytes = fs::read(file).expect("it is there");
    let place = bytes.windows(content.len()).position(|part| part == content);
    let place = place.expect("it was found there");
    bytes[place..place + content.len()]
        .iter_mut()
        .for_each(|byte| *byte ^= 0xff);
    fs::write(file, bytes).expect("there is room");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_node_with_damaged_versions_cannot_read_is_read_from_another_one() {
    const COUNT: usize = 100;
    let cluster = Cluster::new("damaged", 3);
    let mut nodes = Vec::new();
    for node in 1..=3 {
        nodes.push(cluster.open(node).await);
    }
    let value = |number: usize| format!("the value {number:03}, which is long enough to lie in a page").repeat(200);
    let entries = (0..COUNT).map(|number| {
        (
            Key::from(format!("{number:03}").as_str()),
            Value::from(value(number).as_str()),
        )
    });
    let entries = entries.collect();
    nodes[0].submit(&Put { entries }).await.expect("a majority is there");
    let folder = cluster.folder.join("node-1");
    let marker = value(50).as_bytes()[..60].to_vec();
    // Versions are flushed as time passes.
    for _ in 0..100 {
        if !runs_with(&folder, &marker).is_empty() {
            break;
        }
        nodes[0].submit(&put("a", "1")).await.expect("a majority is there");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    nodes.remove(0).shutdown().await;
    let runs = runs_with(&folder, &marker);
    assert!(!runs.is_empty(), "it was flushed");
    runs.iter().for_each(|run| damage(run, &marker));
    nodes.insert(0, cluster.open(1).await);

    // Its own handle asks no other node, and waits until the block is mended.
    let rows = nodes[0]
        .read(ReadMode::Snapshot, Query::keys(["050".into()]))
        .await
        .expect("it heals");
    assert_eq!(
        rows.answer.keys[0].as_ref().map(|found| &found.value),
        Some(&value(50).as_str().into())
    );
    nodes.remove(0).shutdown().await;
    nodes.insert(0, cluster.open(1).await);

    let client = cluster.client(&[1, 2, 3]).await;
    let all = client.read(
        ReadMode::Snapshot,
        Query::scan(Scan::forward(KeyRange::prefix("0".into()), COUNT)),
    );
    assert_eq!(all.await.expect("others can read it").answer.ranges[0].len(), COUNT);
    client.shutdown().await;
    for node in nodes {
        node.shutdown().await;
    }
}
