//! Captures through the library: explaining and replaying calls, the captures of panics, and a new
//! build tried on real calls. The simulator's `captures` checks replays under faults.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use plimsoll::Refusal;
use plimsoll::capture::{Capture, CaptureError, CapturedPanic, ExplainError, Verdict};
use plimsoll::id::TransactionId;
use plimsoll::limits::CAPTURE_BYTES_MAX;
use plimsoll::net::Caller;
use plimsoll::prelude::*;
use plimsoll::role::{Client, Scope};
use plimsoll::runtime::Builder;
use plimsoll::thunk::{Put, Registry};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::loopback::{Cluster, PATIENCE};

const RATES: Table<String, i64> = Table::new("captures.rates");
const REBATES: Table<u64, i64> = Table::new("captures.rebates");

#[thunk]
fn set_rate(tx: &mut Evaluation<'_>, room: String, cents: i64) -> Result<(), Abort> {
    REBATES.put(tx, 1, &10)?;
    RATES.put(tx, &room, &cents)
}

mod first {
    use super::*;

    #[derive(Serialize, Deserialize, Row)]
    #[row(table = "captures.stays", key = id)]
    pub(super) struct Stay {
        id: u64,
        room: String,
        cents: i64,
        code: u32,
    }

    #[thunk(name = "book")]
    pub(super) fn book(tx: &mut Evaluation<'_>, id: u64, room: String) -> Result<i64, Abort> {
        if Stay::TABLE.contains(tx, id)? {
            return Err(Abort::Refused(format!("stay {id} is booked")));
        }
        let code = tx.rng().random_range(0..u32::MAX);
        let Some(cents) = RATES.get(tx, &room)? else {
            panic!("no rate for {room}");
        };
        Stay { id, room, cents, code }.save(tx)?;
        Ok(cents)
    }

    #[thunk(name = "quote")]
    pub(super) fn quote(tx: &mut Evaluation<'_>, id: u64) -> Result<i64, Abort> {
        Ok(Stay::load(tx, id)?.map_or(0, |stay| stay.cents))
    }

    #[thunk(name = "share")]
    pub(super) fn share(_: &mut Evaluation<'_>, guests: i64) -> Result<i64, Abort> {
        Ok(100 / guests.max(1))
    }

    pub(super) fn registry() -> Registry {
        let mut registry = common_registry();
        registry.table(Stay::TABLE).unwrap().register::<Book>().unwrap();
        registry.register::<Quote>().unwrap().register::<Share>().unwrap();
        registry
    }
}

/// Has a further field, mends `book`, reads another row in `quote`, and breaks `share`.
mod second {
    use super::*;

    #[derive(Serialize, Deserialize, Row)]
    #[row(table = "captures.stays", key = id)]
    pub(super) struct Stay {
        id: u64,
        room: String,
        cents: i64,
        code: u32,
        note: Option<String>,
    }

    #[thunk(name = "book")]
    pub(super) fn book(tx: &mut Evaluation<'_>, id: u64, room: String) -> Result<i64, Abort> {
        if Stay::TABLE.contains(tx, id)? {
            return Err(Abort::Refused(format!("stay {id} is booked")));
        }
        let code = tx.rng().random_range(0..u32::MAX);
        let cents = RATES.get(tx, &room)?.unwrap_or(50);
        let stay = Stay {
            id,
            room,
            cents,
            code,
            note: None,
        };
        stay.save(tx)?;
        Ok(cents)
    }

    #[thunk(name = "quote")]
    pub(super) fn quote(tx: &mut Evaluation<'_>, id: u64) -> Result<i64, Abort> {
        let rebate = REBATES.get(tx, id)?.unwrap_or(0);
        Ok(Stay::load(tx, id)?.map_or(0, |stay| stay.cents) - rebate)
    }

    #[thunk(name = "share")]
    pub(super) fn share(_: &mut Evaluation<'_>, guests: i64) -> Result<i64, Abort> {
        Ok(100 / guests)
    }

    pub(super) fn registry() -> Registry {
        let mut registry = common_registry();
        registry.table(Stay::TABLE).unwrap().register::<Book>().unwrap();
        registry.register::<Quote>().unwrap().register::<Share>().unwrap();
        registry
    }
}

fn common_registry() -> Registry {
    let mut registry = Registry::with_builtins();
    registry.table(RATES).unwrap().table(REBATES).unwrap();
    registry.register::<SetRate>().unwrap();
    registry
}

fn hotel(groups: u32) -> Builder {
    let builder = Plimsoll::builder().in_memory().registry(first::registry());
    match groups {
        1 => builder,
        _ => builder
            .groups(groups)
            .place([RATES.in_group(1), first::Stay::TABLE.in_group(2)]),
    }
}

/// Books a room that has no rate, and returns the id of the call.
async fn panicking(database: &Plimsoll, room: &str) -> TransactionId {
    match database.submit(&first::book(9, room.to_owned())).await {
        Err(SubmitError::Aborted {
            id,
            abort: Abort::Panicked { .. },
            ..
        }) => id,
        other => panic!("it has not panicked: {other:?}"),
    }
}

/// The captured panics, once this one is among them.
async fn panics_with(database: &Plimsoll, id: TransactionId) -> Vec<CapturedPanic> {
    let captured = async {
        loop {
            let panics = database.explain_panics().await.unwrap();
            if panics.iter().any(|panic| panic.id == id) {
                return panics;
            }
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, captured).await.expect("the panic is captured")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_saved_capture_replays_without_a_database_on_the_rows_of_its_time() {
    for groups in [1, 2] {
        let database = hotel(groups).open().await.unwrap();
        database.submit(&set_rate("attic".to_owned(), 80)).await.unwrap();
        let booked = database.submit(&first::book(1, "attic".to_owned())).await.unwrap();
        database.submit(&set_rate("attic".to_owned(), 95)).await.unwrap();
        let quoted = database.submit(&first::quote(1)).await.unwrap();

        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("booked.json");
        let capture = database.explain(booked.id).await.unwrap();
        capture.save(&path).unwrap();
        let quote = database.explain(quoted.id).await.unwrap();
        let unknown = Plimsoll::new_id();
        assert_eq!(database.explain(unknown).await, Err(ExplainError::NotFound(unknown)));
        database.shutdown().await;

        let shown = capture.to_string();
        for part in [
            "committed with 80",
            r#"captures.rates "attic"  80"#,
            "inserted   captures.stays 1",
        ] {
            assert!(shown.contains(part), "{groups} groups: {part}\n{shown}");
        }
        let loaded = Capture::load(&path).unwrap();
        let replay = loaded.replay(&first::registry()).unwrap();
        assert_eq!(
            (replay.outcome(), replay.writes()),
            (capture.outcome(), capture.writes())
        );
        assert_eq!(replay.output::<first::Book>(), Ok(80));
        // The new field has its default, and the random code is the same.
        assert_eq!(loaded.replay(&second::registry()).unwrap().differences(), [""; 0]);
        let missed = quote.replay(&second::registry()).unwrap_err().to_string();
        assert!(missed.contains("now reads the key captures.rebates 1"), "{missed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_capture_of_a_panic_outlives_a_restart_and_shows_the_fix() {
    for groups in [1, 2] {
        let folder = tempfile::tempdir().unwrap();
        let database = hotel(groups).folder(folder.path()).open().await.unwrap();
        let id = panicking(&database, "cellar").await;
        panics_with(&database, id).await;
        database.shutdown().await;

        let database = hotel(groups).folder(folder.path()).open().await.unwrap();
        let panics = database.explain_panics().await.unwrap();
        let listed = Vec::from_iter(panics.iter().map(|panic| (panic.id, panic.message.as_str())));
        assert_eq!(listed, [(id, "no rate for cellar")]);
        let capture = database.explain(id).await.unwrap();
        database.shutdown().await;

        assert_eq!(capture.replay(&first::registry()).unwrap().differences(), [""; 0]);
        let fixed = capture.replay(&second::registry()).unwrap();
        assert_eq!(fixed.output::<second::Book>(), Ok(50));
        assert_eq!(
            fixed.differences(),
            ["panicked: no rate for cellar -> committed with 50"]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thunk_that_panics_constantly_leaves_a_few_private_files() {
    let cluster = Cluster::new("captures-disk", 3);
    let mut nodes = Vec::new();
    for node in 1..=3 {
        let builder = cluster.node(node, cluster.credentials(Some(node)));
        nodes.push(builder.registry(first::registry()).open().await.unwrap());
    }
    let began = tokio::time::Instant::now();
    let id = panicking(&nodes[0], "cellar").await;
    for _ in 0..20 {
        futures_util::future::join_all((0..10).map(|_| panicking(&nodes[0], "cellar"))).await;
    }
    let allowed = 3 * (1 + began.elapsed().as_secs() as usize / 50);
    panics_with(&nodes[0], id).await;
    for database in nodes {
        database.shutdown().await;
    }

    let files = fs::read_dir(cluster.folder.join("node-1/captures")).unwrap();
    let files = Vec::from_iter(files.map(|file| file.unwrap().metadata().unwrap()));
    assert!((1..=allowed).contains(&files.len()), "{} files", files.len());
    #[cfg(unix)]
    for file in files {
        assert_eq!(
            std::os::unix::fs::PermissionsExt::mode(&file.permissions()) & 0o777,
            0o600
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_keeps_a_hundred_captures_and_the_only_one_of_a_thunk_among_them() {
    let cluster = Cluster::begun("captures-kept", 1, 1, Plimsoll::cluster().replicas(1));
    let open = async || {
        let builder = cluster.node(1, cluster.credentials(Some(1)));
        builder.registry(second::registry()).open().await.unwrap()
    };
    // Earlier processes have left 100 captures of one thunk, and one that a power cut has torn.
    let kept = cluster.folder.join("node-1/captures");
    fs::create_dir(&kept).unwrap();
    let database = hotel(1).open().await.unwrap();
    for _ in 0..100 {
        let id = panicking(&database, "cellar").await;
        let capture = database.explain(id).await.unwrap();
        capture.save(kept.join(format!("{id}.json"))).unwrap();
    }
    database.shutdown().await;
    fs::write(kept.join(format!("{}.json", Plimsoll::new_id())), "{ \"form").unwrap();

    let database = open().await;
    let Err(SubmitError::Aborted { id, .. }) = database.submit(&second::share(0)).await else {
        panic!("it divides by zero");
    };
    assert_eq!(panics_with(&database, id).await.len(), 100);
    assert_eq!(fs::read_dir(&kept).unwrap().count(), 100);
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_is_no_whole_capture_of_this_program_says_what_it_is() {
    let database = hotel(1).open().await.unwrap();
    let id = panicking(&database, "cellar").await;
    let capture = database.explain(id).await.unwrap();
    database.shutdown().await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("capture.json");
    capture.save(&path).unwrap();

    let whole = fs::read_to_string(&path).unwrap();
    let files = [
        (whole[..whole.len() / 2].to_owned(), "has been cut off"),
        (whole.replace("\"data\": \"", "\"data\": \"00"), "has been damaged"),
        (whole.replace("capture 1", "capture 2"), "of a later release"),
        (whole.clone() + &" ".repeat(3 * CAPTURE_BYTES_MAX), "is too large"),
        (String::new(), "is not a capture"),
    ];
    for (content, says) in files {
        fs::write(&path, content).unwrap();
        let error = Capture::load(&path).unwrap_err().to_string();
        assert!(error.contains("capture.json is") && error.contains(says), "{error}");
    }
    assert!(matches!(
        Capture::load(folder.path().join("none")),
        Err(CaptureError::File { .. })
    ));
    let error = capture.replay(&common_registry()).unwrap_err().to_string();
    assert!(
        error.contains("of another program: this one has no thunk book"),
        "{error}"
    );
}

#[thunk]
fn weigh(tx: &mut Evaluation<'_>, keys: u8) -> Result<usize, Abort> {
    let mut bytes = 0;
    for key in 0..keys {
        bytes += tx
            .get(&Key::new([b'w', key]))?
            .map_or(0, |value| value.as_bytes().len());
    }
    Ok(bytes)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_has_read_too_much_for_a_capture_says_so() {
    const VALUE_BYTES: usize = 512 << 10;
    let keys = (CAPTURE_BYTES_MAX / VALUE_BYTES + 1) as u8;
    let database = hotel(1).thunk::<Weigh>().open().await.unwrap();
    for key in 0..keys {
        let entries = vec![(Key::new([b'w', key]), Value::new(vec![key; VALUE_BYTES]))];
        database.submit(&Put { entries }).await.unwrap();
    }
    let weighed = database.submit(&weigh(keys)).await.unwrap();
    let error = database.explain(weighed.id).await.unwrap_err().to_string();
    assert!(error.contains("bytes that a capture may hold"), "{error}");
    database.shutdown().await;
}

#[thunk]
fn count_runs(_: &mut Evaluation<'_>) -> Result<u64, Abort> {
    static RUNS: AtomicU64 = AtomicU64::new(0);
    Ok(RUNS.fetch_add(1, Ordering::Relaxed))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_capture_of_a_thunk_that_is_not_deterministic_warns() {
    let database = hotel(1).replicas(1).thunk::<CountRuns>().open().await.unwrap();
    let id = Plimsoll::new_id();
    // A debug build repeats each run, and may abort the call.
    drop(database.submit_as(id, &count_runs()).await);
    let shown = database.explain(id).await.unwrap().to_string();
    assert!(shown.contains("not deterministic"), "{shown}");
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_users_text_stays_text() {
    let database = hotel(1).open().await.unwrap();
    let id = panicking(&database, "\x1b[2J\u{9b}\u{202e}\noutcome    committed").await;
    let capture = database.explain(id).await.unwrap();
    database.shutdown().await;
    let replay = capture.replay(&second::registry()).unwrap();
    for shown in [capture.to_string(), replay.to_string()] {
        assert!(
            shown.contains("[2J") && !shown.contains(['\x1b', '\u{9b}', '\u{202e}']),
            "{shown:?}"
        );
        assert_eq!(
            shown.lines().filter(|line| line.starts_with("outcome")).count(),
            1,
            "{shown}"
        );
    }
}

/// Three nodes of the first build, and the calls that they have run, with the id of the last.
async fn running_hotel(cluster: &Cluster) -> (Vec<Plimsoll>, TransactionId) {
    let mut handles = Vec::new();
    for node in 1..=3 {
        let builder = cluster.node(node, cluster.credentials(Some(node)));
        handles.push(builder.registry(first::registry()).open().await.unwrap());
    }
    let writer = remote(cluster, &Caller::Writer("desk".parse().unwrap()), first::registry()).await;
    writer.submit(&set_rate("attic".to_owned(), 80)).await.unwrap();
    for id in [1, 2] {
        writer.submit(&first::book(id, "attic".to_owned())).await.unwrap();
        writer.submit(&first::quote(id)).await.unwrap();
    }
    writer.submit(&first::share(4)).await.unwrap();
    let last = writer.submit(&first::share(0)).await.unwrap().id;
    handles.push(writer);
    (handles, last)
}

async fn remote(cluster: &Cluster, caller: &Caller, registry: Registry) -> Plimsoll {
    let builder = Plimsoll::remote(cluster.credentials_of(caller)).registry(registry);
    let builder = builder.node(1, cluster.address(1)).deadline(PATIENCE);
    builder.open().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_build_is_tried_on_the_latest_calls_and_fetches_what_it_newly_reads() {
    for groups in [1, 2] {
        let layout = Plimsoll::cluster().replicas(3).groups(groups);
        let cluster = Cluster::begun("captures-trial", 3, 3, layout);
        let (mut handles, last) = running_hotel(&cluster).await;
        let admin = remote(&cluster, &Caller::Admin("ann".parse().unwrap()), second::registry()).await;
        // This waits until a replica has finished the last call.
        let shown = admin.explain(last).await.unwrap().to_string();
        assert!(shown.contains("caller     desk"), "{shown}");

        let lines = admin.deploy_replay(100).await.unwrap();
        let counts = lines
            .iter()
            .map(|one| (one.thunk.name.as_str(), one.verdict, one.calls, one.tried));
        let expected = [
            ("share", Verdict::Panics, 1, 2),
            ("quote", Verdict::Differs, 1, 2),
            ("book", Verdict::Same, 2, 2),
            ("set_rate", Verdict::Same, 1, 1),
        ];
        assert_eq!(Vec::from_iter(counts), expected, "{groups} groups: {lines:#?}");
        assert_eq!(lines[0].example, Some((last, "attempt to divide by zero".to_owned())));
        assert!(lines[1].to_string().contains("1 of 2 calls: output 80 -> 70, as in "));

        handles.push(admin);
        for database in handles {
            database.shutdown().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_administrator_sees_captures() {
    let cluster = Cluster::new("captures-roles", 3);
    let (mut handles, id) = running_hotel(&cluster).await;
    let scoped = Client {
        name: "ann".parse().unwrap(),
        scope: Scope {
            keys: vec!["orders/".into()],
            thunks: Vec::new(),
        },
    };
    let mut others = vec![handles[0].limited_to(scoped.clone())];
    for caller in [
        Caller::Reader("ann".parse().unwrap()),
        Caller::Writer("desk".parse().unwrap()),
        Caller::Writer(scoped),
    ] {
        others.push(remote(&cluster, &caller, first::registry()).await);
    }
    for other in &others {
        let errors = [
            other.explain(id).await.err(),
            other.explain_panics().await.err(),
            other.deploy_replay(10).await.err(),
        ];
        for error in errors {
            let is_refused = matches!(error, Some(ExplainError::Refused(Refusal::NotAllowed { .. })));
            assert!(is_refused, "{error:?}");
        }
    }
    handles.extend(others.into_iter().skip(1));
    for database in handles {
        database.shutdown().await;
    }
}
