//! What benches of whole databases share.

#![allow(dead_code, reason = "each bench uses a part of it")]

use std::path::Path;

/// Draws numbers below `end` evenly. *Given* what was drawn last: a generator of full period, whose
/// high bits are the good ones.
pub(crate) fn draw(state: &mut u64, end: u64) -> u64 {
    *state = state
        .wrapping_mul(6_364_136_223_846_793_005)
        .wrapping_add(1_442_695_040_888_963_407);
    (*state >> 33) % end
}

/// Processor seconds that this process has used, of all its threads; 0 where the system does not
/// say it like Linux.
pub(crate) fn processor_seconds() -> f64 {
    seconds_in("/proc/self/stat".as_ref())
}

fn seconds_in(file: &Path) -> f64 {
    const TICKS_PER_SECOND: f64 = 100.0;
    let status = std::fs::read_to_string(file).unwrap_or_default();
    // The name of the process may hold spaces; behind it the times in user and in kernel mode are
    // the twelfth and the next.
    let behind_name = status.rsplit(')').next().unwrap_or_default();
    let times = behind_name.split_whitespace().skip(11).take(2);
    times.filter_map(|ticks| ticks.parse::<f64>().ok()).sum::<f64>() / TICKS_PER_SECOND
}
