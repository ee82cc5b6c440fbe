//! What the benchmarks of one embedded replica share: their commits, and the counts of the process.

use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::thunk::Thunk;

pub(crate) static REFUSED: AtomicU64 = AtomicU64::new(0);

unsafe extern "C" {
    pub(crate) fn syscall(number: i64, ...) -> i64;
}

/// A number that looks random, and differs for each argument.
pub(crate) fn mixed(number: u64) -> u64 {
    let one = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let two = (one ^ one >> 32).wrapping_mul(0xd6e8_feb8_6659_fd93);
    two ^ two >> 32
}

/// Repeats a transaction that is refused for overload, and counts that.
pub(crate) async fn commit(db: &Plimsoll, thunk: &impl Thunk) {
    while let Some(error) = db.submit(thunk).await.err() {
        assert!(format!("{error:?}").starts_with("Refused(Overloaded"), "{error}");
        REFUSED.fetch_add(1, Relaxed);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The size of the files below `path` that count.
pub(crate) fn bytes_in(path: &Path, counts: fn(&Path) -> bool) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path(), counts)).sum(),
        Err(_) if counts(path) => path.metadata().map_or(0, |file| file.len()),
        Err(_) => 0,
    }
}

/// The number after `label` in a file of `/proc`.
pub(crate) fn noted(file: &str, label: &str) -> u64 {
    let text = std::fs::read_to_string(file).unwrap();
    let (_, rest) = text.split_once(label).unwrap();
    rest.split_whitespace().next().unwrap().parse().unwrap()
}

/// The resident memory of this process in MiB, now and at its peak.
pub(crate) fn resident_mib() -> [u64; 2] {
    ["VmRSS:", "VmHWM:"].map(|label| noted("/proc/self/status", label) >> 10)
}

/// The processor time of this process in microseconds.
pub(crate) fn processor_us() -> u64 {
    const CLOCK_GETTIME: i64 = 228;
    const PROCESS_TIME: i64 = 2;
    let mut used = [0_u64; 2];
    unsafe { syscall(CLOCK_GETTIME, PROCESS_TIME, &mut used) };
    used[0] * 1_000_000 + used[1] / 1000
}

/// The median, the 99th percentile and the longest of these times, in milliseconds.
pub(crate) fn percentiles_ms(mut times: Vec<Duration>) -> [f64; 3] {
    times.sort();
    [0.5, 0.99, 1.0].map(|part| times[((times.len() - 1) as f64 * part) as usize].as_secs_f64() * 1e3)
}
