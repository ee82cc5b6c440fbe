//! Thunks that end the process which evaluates them, or never end: a database of three replicas
//! gets over them by what its status says.
//!
//! Each test starts this program again as the process that is to die: `process` is what that does.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use plimsoll::Change;
use plimsoll::Known;
use plimsoll::Plimsoll;
use plimsoll::id::TransactionId;
use plimsoll::runtime::SubmitError;
use plimsoll::thunk::{Evaluation, Put, Resolution, Thunk};
use plimsoll::transaction::{Abort, Footprint, Outcome};
use plimsoll_protocol::node::{Standing, Stop};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Where the database is, for a process that is to open it.
const FOLDER: &str = "PLIMSOLL_POISON_FOLDER";
/// What it is to do there.
const TASK: &str = "PLIMSOLL_POISON_TASK";

/// The end of a task for a database with groups.
const GROUPS: &str = "-with-groups";

/// Three replicas share the process, and each has to find out for itself: by three ends at the
/// most.
const STARTS_MAX: usize = 9;

/// Ends whoever evaluates it, in one way or another.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Poison {
    Overflow,
    Exit,
    PanicTwice,
    Spin,
    /// Commits, and ends only the processes that evaluate it again.
    ExitAtReplay,
}

struct PanicsInDrop;

impl Drop for PanicsInDrop {
    fn drop(&mut self) {
        panic!("while another panic unwinds");
    }
}

#[allow(unconditional_recursion, reason = "that is what it is for")]
fn recurse(depth: u64) -> u64 {
    std::hint::black_box([depth; 64])[0] + recurse(std::hint::black_box(depth + 1))
}

impl Thunk for Poison {
    const NAME: &'static str = "poison";
    const VERSION: u32 = 1;
    type Output = u64;

    fn footprint(&self) -> Footprint {
        // These lie in several groups.
        ["a", "b", "c", "d"]
            .into_iter()
            .fold(Footprint::new(), Footprint::write)
            .read("e")
    }

    fn evaluate(&self, _: &mut Evaluation<'_>) -> Result<u64, Abort> {
        match self {
            Self::Overflow => Ok(recurse(0)),
            Self::ExitAtReplay if env::var(TASK).is_ok_and(|task| task == "commit") => Ok(1),
            Self::Exit | Self::ExitAtReplay => std::process::exit(7),
            Self::PanicTwice => {
                let _guard = PanicsInDrop;
                panic!("the first panic");
            }
            #[allow(
                clippy::disallowed_methods,
                reason = "it never ends, and leaves the processor to others"
            )]
            Self::Spin => loop {
                std::thread::sleep(Duration::from_millis(100));
            },
        }
    }
}

fn has_groups(folder: &Path) -> bool {
    folder.file_name().unwrap().to_string_lossy().contains(GROUPS)
}

async fn open(folder: &Path) -> Plimsoll {
    let groups = if has_groups(folder) { 4 } else { 1 };
    let builder = crate::shape::builder()
        .replicas(3)
        .groups(groups)
        .folder(folder)
        .thunk::<Poison>();
    let opened = builder.evaluate_once().deadline(Duration::from_secs(60)).open().await;
    opened.expect("the database opens, whatever it cannot evaluate")
}

fn put(key: &str) -> Put {
    Put {
        entries: vec![(key.into(), "value".into())],
    }
}

/// What a process does that may not come to its end. By itself it does nothing.
#[tokio::test(flavor = "multi_thread")]
async fn process() {
    let (Ok(folder), Ok(task)) = (env::var(FOLDER), env::var(TASK)) else {
        return;
    };
    if task == "lack" {
        let opened = crate::shape::builder()
            .replicas(3)
            .groups(4)
            .folder(folder)
            .open()
            .await;
        return opened.err().into_iter().for_each(|error| println!("{error}"));
    }
    let database = open(Path::new(&folder)).await;
    match task.as_str() {
        "begin" => drop(database.submit(&put("before")).await.expect("nothing is wrong yet")),
        "look" => {}
        "commit" => {
            database
                .submit(&Poison::ExitAtReplay)
                .await
                .expect("nothing is wrong yet");
            std::process::exit(0);
        }
        "skip" => {
            let (node, stop) = stop_of(&database).await;
            let refused = database.change_members(node, Change::Skip(stop.at)).await.unwrap_err();
            println!("{refused}");
        }
        _ => {
            let poison: Poison = match task.as_str() {
                "overflow" => Poison::Overflow,
                "exit" => Poison::Exit,
                "panic" => Poison::PanicTwice,
                _ => Poison::Spin,
            };
            let id = id_in(Path::new(&folder));
            let submitted = tokio::time::timeout(Duration::from_secs(4), database.submit_as(id, &poison));
            let meanwhile = async {
                until_named(&database, id).await;
                match has_groups(Path::new(&folder)) {
                    true => Ok(()),
                    false => go_on(&database).await,
                }
            };
            let (submitted, others) = tokio::join!(submitted, meanwhile);
            assert!(submitted.is_err(), "{submitted:?}");
            others.expect("they do not read what the poison writes");
        }
    }
    database.shutdown().await;
}

/// Waits until every replica says that it evaluates this transaction for long.
async fn until_named(database: &Plimsoll, poison: TransactionId) {
    let since = Instant::now();
    let names = |standing: &Standing| matches!(standing, Standing::Evaluating { id, .. } if *id == poison);
    while !database.replicas().await.iter().all(|status| names(&status.standing)) {
        assert!(since.elapsed() < Duration::from_secs(60), "no status names it");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until a replica has stopped before a transaction.
async fn stop_of(database: &Plimsoll) -> (u32, Stop) {
    let since = Instant::now();
    loop {
        for status in database.replicas().await {
            match status.standing {
                Standing::Blocked(stop) => return (status.node.number(), stop),
                other => assert!(since.elapsed() < Duration::from_secs(30), "{other:?}"),
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Commits something else while the poison is evaluated.
async fn go_on(database: &Plimsoll) -> Result<(), SubmitError> {
    for _ in 0..5 {
        tokio::time::sleep(Duration::from_millis(200)).await;
        database.submit(&put("meanwhile")).await?;
    }
    Ok(())
}

/// The id of the poison, kept beside the database.
fn id_in(folder: &Path) -> TransactionId {
    let path = folder.with_extension("id");
    let kept = std::fs::read_to_string(&path).ok();
    let id = kept.map_or_else(Plimsoll::new_id, |kept| TransactionId::from_u128(kept.parse().unwrap()));
    std::fs::write(path, id.as_u128().to_string()).unwrap();
    id
}

fn run(folder: &Path, task: &str) -> Output {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", "poison::process", "--nocapture"]);
    command.env(FOLDER, folder).env(TASK, task);
    command.output().unwrap()
}

/// Has a database evaluate it, starts it again as often as it takes, and has it skipped.
async fn survives(task: &str, starts_max: usize) {
    let folder = env::temp_dir().join(format!("plimsoll-poison-{task}-{}", std::process::id()));
    let task = task.trim_end_matches(GROUPS);
    let begun = run(&folder, "begin");
    assert!(begun.status.success(), "{begun:?}");
    let poisoned = run(&folder, task);
    let mut starts = 0;
    let is_ended = |output: &Output| !output.status.success();
    assert_eq!(is_ended(&poisoned), task != "spin", "{poisoned:?}");
    while is_ended(&run(&folder, "look")) {
        starts += 1;
        assert!(starts <= starts_max, "{task} ends the process at each start");
    }
    let database = open(&folder).await;
    assert!(database.submit(&put("a")).await.is_err());
    let (node, stop) = stop_of(&database).await;
    assert_eq!((stop.id, stop.is_registered), (id_in(&folder), true));
    database
        .change_members(node, Change::Skip(stop.at))
        .await
        .expect("nobody has evaluated it");
    database.submit(&put("a")).await.expect("all go on");
    assert!(database.get("before").await.unwrap().is_some());
    if task == "spin" && !has_groups(&folder) {
        assert!(
            database.get("meanwhile").await.unwrap().is_some(),
            "its client was told"
        );
    }
    // The replica that is asked may still come to it.
    let known = loop {
        match database.status(stop.id).await.unwrap().known {
            Known::NotYet => tokio::time::sleep(Duration::from_millis(10)).await,
            known => break known,
        }
    };
    let skipped = Outcome::Aborted(Abort::Skipped);
    assert!(
        matches!(&known, Known::Settled { outcome, .. } if *outcome == skipped),
        "{known:?}"
    );
    let resolved = database.resolve(stop.id).await.expect("all go on");
    assert!(
        matches!(
            resolved,
            Resolution::Aborted {
                abort: Abort::Skipped,
                ..
            }
        ),
        "{resolved:?}"
    );
    database.shutdown().await;
    remove(&folder);
}

fn remove(folder: &PathBuf) {
    std::fs::remove_dir_all(folder).unwrap();
    std::fs::remove_file(folder.with_extension("id")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thunk_that_overflows_the_stack_is_found_out_and_skipped() {
    survives("overflow", STARTS_MAX).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thunk_that_exits_is_found_out_and_skipped() {
    survives("exit", STARTS_MAX).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thunk_that_panics_while_it_unwinds_is_found_out_and_skipped() {
    survives("panic", STARTS_MAX).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thunk_that_never_ends_keeps_nobody_from_stopping_and_is_skipped() {
    survives("spin", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thunk_over_groups_that_exits_is_found_out_and_skipped() {
    // Each of four groups may be the one in which the process ends.
    survives("exit-with-groups", STARTS_MAX * 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thunk_over_groups_that_never_ends_is_named_and_skipped() {
    survives("spin-with-groups", 0).await;
}

/// Spoils the first frame of every journal, so that thunks must run again.
fn damage_journals(folder: &Path) {
    for replica in 1..=3 {
        let files = std::fs::read_dir(folder.join(format!("replica-{replica}"))).expect("it was written");
        for file in files
            .flatten()
            .filter(|file| file.file_name().to_string_lossy().starts_with("results-"))
        {
            let mut bytes = std::fs::read(file.path()).expect("it is there");
            if let Some(checksum) = bytes.get_mut(4) {
                *checksum ^= 1;
            }
            std::fs::write(file.path(), bytes).expect("it is there");
        }
    }
}

#[test]
fn a_commit_over_groups_is_not_skipped_if_its_thunk_is_missing_or_deadly_at_the_next_start() {
    let folder = env::temp_dir().join(format!("plimsoll-poison-told{GROUPS}-{}", std::process::id()));
    for attempt in 1.. {
        assert!(attempt <= 10 && run(&folder, "commit").status.success());
        damage_journals(&folder);
        // It opens if a flush has come between the commit and the end of the process.
        if String::from_utf8_lossy(&run(&folder, "lack").stdout).contains("thunk poison") {
            break;
        }
    }
    let mut starts = (0..=STARTS_MAX * 2).map(|_| run(&folder, "skip"));
    let said = starts.find(|output| output.status.code() != Some(7)).unwrap();
    assert!(
        String::from_utf8_lossy(&said.stdout).contains("was not skipped"),
        "{said:?}"
    );
    std::fs::remove_dir_all(folder).unwrap();
}
