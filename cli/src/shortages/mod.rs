//! One table of what the host can withhold for a while, against what is under way meanwhile.
//!
//! Every call must end with one outcome, every replica must stay sound, and work must go on
//! afterwards. Limits belong to a process, so each row runs this test again in a process of its
//! own. It is a test of this crate because one row needs the command's log.
//!
//! - `rows`: how each resource is withheld
//! - `columns`: the databases, and the work that meets the shortage

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]
#![allow(clippy::disallowed_methods, reason = "these are real processes and threads")]

mod columns;
#[path = "../../../tests/shape/ports.rs"]
pub(crate) mod ports;
mod rows;

use std::io::{BufRead, BufReader, Read};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{env, thread};

use rows::Shortage;

const TEST: &str = "shortages::no_shortage_of_the_host_changes_an_outcome_or_ends_a_database";

/// Tells a process which row it runs.
const ROW: &str = "PLIMSOLL_SHORTAGE";

/// What a row's process prints when its shortage is over, and when all its cells have passed.
const RESTORED: &str = "the shortage is over";
const PASSED: &str = "the row has passed";

/// Longer than a row takes on a busy machine.
const TIME_MAX: Duration = Duration::from_secs(240);

#[test]
fn no_shortage_of_the_host_changes_an_outcome_or_ends_a_database() {
    if let Ok(name) = env::var(ROW) {
        let row = Shortage::ALL.into_iter().find(|row| format!("{row:?}") == name);
        return run_here(row.unwrap());
    }
    let mut failures = Vec::new();
    // A row mostly waits, but all of them at once would starve each other on a busy machine.
    for rows in Shortage::ALL.chunks(3) {
        let children = Vec::from_iter(rows.iter().map(|&row| thread::spawn(move || run_in_child(row))));
        failures.extend(children.into_iter().filter_map(|child| child.join().unwrap().err()));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

fn run_in_child(row: Shortage) -> Result<(), String> {
    // `/tmp` is often in memory, where no read is cold.
    let folder = tempfile::tempdir_in("/var/tmp").unwrap();
    let Some(mut command) = row.command(folder.path()) else {
        println!("{row:?} is left out, because this machine does not allow the mounts that it needs");
        return Ok(());
    };
    command.args(["--exact", TEST, "--nocapture"]);
    command.env(ROW, format!("{row:?}")).current_dir(folder.path());
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();

    let mut stderr = child.stderr.take().unwrap();
    let (may_read, reads) = std::sync::mpsc::channel::<()>();
    let mut unread = (row == Shortage::LogReader).then_some(may_read);
    let log = thread::spawn(move || {
        let _ = reads.recv();
        let mut log = Vec::new();
        stderr.read_to_end(&mut log).unwrap();
        String::from_utf8_lossy(&log[log.len().saturating_sub(8 << 10)..]).into_owned()
    });
    let mut said = String::new();
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        said += &(line.unwrap() + "\n");
        unread.take_if(|_| said.contains(RESTORED));
    }
    drop(unread);
    let status = child.wait().unwrap();
    let log = log.join().unwrap();
    match status.success() && said.contains(PASSED) {
        true => Ok(()),
        false => Err(format!("{row:?}: {status}\n{said}\nthe end of its log:\n{log}")),
    }
}

fn run_here(row: Shortage) {
    static HAS_PANICKED: AtomicBool = AtomicBool::new(false);
    // Standard error may be blocked. A panic that the library catches is a failure too.
    std::panic::set_hook(Box::new(|panic| {
        HAS_PANICKED.store(true, Ordering::Relaxed);
        println!("{panic}");
    }));
    thread::spawn(|| {
        thread::sleep(TIME_MAX);
        println!("the row has not ended in time");
        std::process::exit(1);
    });
    crate::serve::log::begin(&Default::default(), Default::default())
        .ok()
        .unwrap();
    // With one thread, a read that waits for its own caller would show.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.unwrap().block_on(columns::run(row));
    assert!(!HAS_PANICKED.load(Ordering::Relaxed));
    println!("{PASSED}");
}
