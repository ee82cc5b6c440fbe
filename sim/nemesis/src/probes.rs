//! Measures the scheduler and the disk of this machine, without a database.

#![allow(
    clippy::disallowed_methods,
    reason = "real threads and real time are what is measured"
)]

use std::collections::BTreeMap;
use std::hint::black_box;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Barrier, mpsc};
use std::time::{Duration, Instant};
use std::{io, thread};

use plimsoll_workload::random::Seed;
use plimsoll_workload::trial::{Probes, Spread};

use crate::trouble::Trouble;
use crate::usage::of_thread;

/// How long each probe runs.
const LASTS: Duration = Duration::from_millis(700);

/// The most threads that sync at once.
const WRITERS_MAX: usize = 5;

/// The sizes of a small write, a large one, and the file that they go round in.
const SMALL_BYTES: usize = 512;
const LARGE_BYTES: usize = 128 << 10;
const FILE_BYTES: usize = 4 << 20;

/// Measures for some seconds. The disk is that of `folder`.
///
/// # Errors
///
/// Files cannot be written there, or the system does not tell the processor time of threads.
pub fn probes(folder: &Path) -> Result<Probes, Trouble> {
    let synced = |writers, bytes| syncs(folder, writers, bytes).map_err(Trouble::at(folder));
    let small = (1..=WRITERS_MAX).map(|writers| synced(writers, SMALL_BYTES));
    let small = small.collect::<Result<Vec<_>, _>>()?;
    let (large, _) = synced(1, LARGE_BYTES)?;
    let (timer_us, wake_us) = wakes();
    Ok(Probes {
        cores: thread::available_parallelism().map_or(1, usize::from),
        wake_us,
        timer_us,
        work_us: work(),
        sync_cpu_us: small[0].1,
        sync_kib_us: (large.at(0.5) - small[0].0.at(0.5)).max(0.0) / (LARGE_BYTES >> 10) as f64,
        sync_us: small.into_iter().map(|(spread, _)| spread).collect(),
    })
}

fn us_since(began: Instant) -> f64 {
    began.elapsed().as_nanos() as f64 / 1e3
}

/// Takes samples for the time of a probe, and one at least.
fn sampled<T>(mut sample: impl FnMut() -> T) -> Vec<T> {
    let (began, mut samples) = (Instant::now(), vec![sample()]);
    while began.elapsed() < LASTS {
        samples.push(sample());
    }
    samples
}

/// One thread sleeps and then wakes another one. Returns how late each of them runs.
fn wakes() -> (Spread, Spread) {
    const SLEEP_US: u64 = 100;
    let (sender, receiver) = mpsc::channel();
    let woken = thread::spawn(move || receiver.iter().map(us_since).collect());
    let slept = sampled(move || {
        let began = Instant::now();
        thread::sleep(Duration::from_micros(SLEEP_US));
        let late_us = us_since(began) - SLEEP_US as f64;
        sender.send(Instant::now()).expect("the other thread ends later");
        late_us
    });
    let woken = woken.join().expect("it only reads the clock");
    (Spread::of(slept), Spread::of(woken))
}

/// Replaces values in a tree, which is the kind of work that a node does.
fn work() -> Spread {
    const KEYS: u64 = 100_000;
    let mut tree: BTreeMap<u64, Vec<u8>> = (0..KEYS).map(|key| (key, vec![1; 64])).collect();
    let mut random = Seed(0).stream("nemesis.probes");
    Spread::of(sampled(|| {
        let began = Instant::now();
        for _ in 0..64 {
            black_box(tree.insert(random.below(KEYS), vec![1; 64]));
        }
        us_since(began)
    }))
}

/// What a write with its sync takes while several threads make them, and its mean processor time.
fn syncs(folder: &Path, writers: usize, bytes: usize) -> io::Result<(Spread, f64)> {
    let ready = Barrier::new(writers);
    let written: io::Result<Vec<_>> = thread::scope(|scope| {
        let start = |_| scope.spawn(|| write(folder, bytes, &ready));
        let threads: Vec<_> = (0..writers).map(start).collect();
        let ended = threads.into_iter().map(|thread| thread.join());
        ended.map(|ended| ended.expect("it returns its errors")).collect()
    });
    let (samples, cpu_us): (Vec<_>, Vec<_>) = written?.into_iter().unzip();
    let samples = samples.concat();
    let mean_cpu_us = cpu_us.iter().sum::<u64>() as f64 / samples.len() as f64;
    Ok((Spread::of(samples), mean_cpu_us))
}

/// Writes into a file that has its blocks already, as a log does. Returns what each write took, and
/// the processor time of all.
fn write(folder: &Path, bytes: usize, ready: &Barrier) -> io::Result<(Vec<f64>, u64)> {
    const PAGE: [u8; 4_096] = [0; 4_096];
    let file = tempfile::tempfile_in(folder).and_then(|file| {
        let mut pages = (0..FILE_BYTES as u64).step_by(PAGE.len());
        pages.try_for_each(|offset| file.write_all_at(&PAGE, offset))?;
        file.sync_all().map(|()| file)
    });
    ready.wait();
    let cpu_us = || of_thread(Path::new("/proc/thread-self")).map(|used| used.cpu_us);
    let (file, content, before_us, mut offset) = (file?, vec![1; bytes], cpu_us()?, 0);
    let samples = sampled(|| {
        let began = Instant::now();
        offset = (offset + bytes) % FILE_BYTES;
        file.write_all_at(&content, offset as u64)?;
        file.sync_data().map(|()| us_since(began))
    });
    Ok((samples.into_iter().collect::<Result<_, _>>()?, cpu_us()? - before_us))
}
