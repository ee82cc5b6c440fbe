//! Counts reads and writes, and models a cloud disk: a read that misses the page cache takes 1 ms
//! more, any number may overlap, and writes pass at 125 MB/s. A page that was announced to the
//! kernel costs nothing, which flatters declared keys, index lookups and scans.

use std::ffi::c_int;
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use crate::embedded::syscall;

pub(crate) static IS_CLOUD: AtomicBool = AtomicBool::new(false);
pub(crate) static COLD: AtomicU64 = AtomicU64::new(0);
pub(crate) static WRITTEN: AtomicU64 = AtomicU64::new(0);

#[unsafe(no_mangle)]
unsafe extern "C" fn pread64(file: c_int, to: *mut u8, bytes: u64, at: u64) -> i64 {
    const CACHESTAT: i64 = 451;
    let (range, mut found) = ([at, bytes], [0_u64; 5]);
    assert!(
        unsafe { syscall(CACHESTAT, file, &range, &mut found, 0) } == 0,
        "this needs Linux 6.5"
    );
    if found[0] < (at + bytes).div_ceil(4096) - at / 4096 {
        COLD.fetch_add(1, Relaxed);
        if IS_CLOUD.load(Relaxed) {
            std::thread::sleep(Duration::from_millis(1))
        }
    }
    unsafe { syscall(17, file, to, bytes, at) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pwrite64(file: c_int, from: *const u8, bytes: u64, at: u64) -> i64 {
    static FREE_AT: Mutex<Option<Instant>> = Mutex::new(None);
    WRITTEN.fetch_add(bytes, Relaxed);
    if IS_CLOUD.load(Relaxed) {
        let (now, mut free_at) = (Instant::now(), FREE_AT.lock().unwrap());
        let done = free_at.map_or(now, |at| at.max(now)) + Duration::from_nanos(8 * bytes);
        *free_at = Some(done);
        drop(free_at);
        // A short burst passes at once.
        std::thread::sleep((done - now).saturating_sub(Duration::from_millis(20)));
    }
    unsafe { syscall(18, file, from, bytes, at) }
}
