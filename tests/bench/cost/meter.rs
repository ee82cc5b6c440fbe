//! Tells callgrind where a figure begins and ends, and counts what that cannot: sends and syncs.
#![allow(unsafe_code)]

use std::ffi::{c_int, c_void};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use crate::callgrind::{DUMP, FORGET, INSTRUMENT, IS_VALGRIND, request};

unsafe extern "C" {
    fn clock_gettime(clock: c_int, time: *mut [i64; 2]) -> c_int;
    fn syscall(number: i64, ...) -> i64;
}

/// Begins a figure in which each sync takes as long as on a cloud disk.
pub(crate) const BEGIN_SLOW: &str = "begin-slow";
const SLOW_SYNC: Duration = Duration::from_millis(2);

static IS_SLOW: AtomicBool = AtomicBool::new(false);
static SENDS: AtomicU64 = AtomicU64::new(0);
static SYNCS: AtomicU64 = AtomicU64::new(0);

/// Takes the place of the C library's.
#[unsafe(no_mangle)]
extern "C" fn sendmsg(socket: c_int, message: *const c_void, flags: c_int) -> isize {
    const SENDMSG: i64 = 46;
    SENDS.fetch_add(1, Relaxed);
    unsafe { syscall(SENDMSG, socket, message, flags) as isize }
}

/// Takes the place of the C library's.
#[unsafe(no_mangle)]
extern "C" fn fdatasync(file: c_int) -> c_int {
    const FDATASYNC: i64 = 75;
    SYNCS.fetch_add(1, Relaxed);
    if IS_SLOW.load(Relaxed) {
        #[allow(clippy::disallowed_methods, reason = "a disk blocks its thread")]
        std::thread::sleep(SLOW_SYNC);
    }
    unsafe { syscall(FDATASYNC, file) as c_int }
}

/// `begin` and [`BEGIN_SLOW`] forget the counts. Any other label, `NAME OPERATIONS WORD`, writes them out.
/// Without valgrind it prints the processor time so far, in microseconds.
pub(crate) fn mark(who: &str, label: &str) {
    const COUNTERS: c_int = 99;
    IS_SLOW.store(label == BEGIN_SLOW, Relaxed);
    let (is_counted, mut read) = (request(IS_VALGRIND, 0) > 0, [0; 2]);
    unsafe { clock_gettime(if is_counted { COUNTERS } else { 2 }, &mut read) };
    if !is_counted {
        return eprintln!("{who} {} {label}", read[0] * 1_000_000 + read[1] / 1_000);
    }
    // Twelve nodes start uninstrumented, which is faster.
    request(INSTRUMENT, 0);
    let [sends, syncs] = [&SENDS, &SYNCS].map(|count| count.swap(0, Relaxed));
    let text = format!("{who} {label} {} {} {sends} {syncs}\0", read[0], read[1]);
    let begins = matches!(label, "begin" | BEGIN_SLOW);
    request(if begins { FORGET } else { DUMP }, text.as_ptr() as usize);
}
