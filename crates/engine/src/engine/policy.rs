//! The settings of the engine: how much accumulates before the log is pruned or versions are
//! flushed.

use std::time::Duration;

/// When a replica prunes its log and flushes its versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// After so many bytes of new records in the log, the engine checks what can be dropped.
    pub prune_bytes: usize,
    /// So many bytes of new versions and outcomes are worth a flush. They are in memory until then.
    pub flush_bytes: u64,
    /// After this much timestamp time anything new is worth a flush. A restart evaluates again what
    /// came after the last one.
    pub flush_after: Duration,
    /// The same after this much processor time of the worker, as far as the shell
    /// [reports](crate::engine::Pipeline::note_effort) it. A restart takes that time once more.
    pub flush_effort: Duration,
}

impl Default for Policy {
    /// The settings of production: 8 MiB of records, 64 MiB of versions, 5 seconds, and 0.75 s of
    /// processor time.
    fn default() -> Self {
        Self {
            prune_bytes: 8 << 20,
            flush_bytes: 64 << 20,
            flush_after: Duration::from_secs(5),
            flush_effort: Duration::from_millis(750),
        }
    }
}
