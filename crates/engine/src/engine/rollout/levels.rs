//! How the engine raises the level of its cluster.

use std::time::Duration;

use crate::engine::context::Context;
use plimsoll_core::record::Encoding;
use plimsoll_core::thunk::Level;
use plimsoll_core::time::{Monotonic, Now};
use plimsoll_core::transaction::{Outcome, Transaction};
use plimsoll_protocol::{LogEntry, Reply};
use plimsoll_store::StoreError;

/// The pause between two attempts.
const RAISE_AGAIN: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct Levels {
    raise_at: Monotonic,
    is_raising: bool,
    /// The latest encoding for which this process has made its data directory fit.
    prepared: Encoding,
}

impl Levels {
    /// The record that raises the level by one, once every member supports that level.
    pub(crate) fn next_raise(&mut self, cx: &Context, now: Now) -> Option<(Level, Transaction)> {
        let next = cx.level().above().next()?;
        if self.is_raising || now.monotonic < self.raise_at {
            return None;
        }
        if !cx.root.is_member() || !cx.root.is_everywhere(&next.thunk(), now.monotonic) {
            self.raise_at = now.monotonic.plus(RAISE_AGAIN);
            return None;
        }
        self.is_raising = true;
        let seed = [cx.id().number().into(), now.wall.0].map(u64::to_le_bytes);
        Some((next, next.raising(cx.own_id(seed.as_flattened(), now))))
    }

    /// Takes the reply to that record, which is how a node that holds no group learns of the level.
    pub(crate) fn on_raised(&mut self, cx: &Context, level: Level, reply: &Reply, now: Monotonic) {
        assert!(self.is_raising, "only a record that was submitted is answered");
        (self.is_raising, self.raise_at) = (false, now.plus(RAISE_AGAIN));
        if matches!(reply, Reply::Settled(settlement) if matches!(settlement.outcome, Outcome::Committed(_))) {
            cx.pipeline.notes().raise_level(level);
            cx.findings.raise_to(level);
        }
    }

    /// Raises the format of the data directory before its log gets these entries. A peer that has
    /// learnt of a level first may send what an earlier release cannot read, and that release must
    /// refuse the directory rather than take the log for damaged.
    #[inline]
    pub(crate) fn prepare_for(&mut self, cx: &Context, entries: &[LogEntry]) -> Result<(), StoreError> {
        if self.prepared == Encoding::at(Level::CURRENT) {
            return Ok(());
        }
        let needed = entries.iter().map(LogEntry::encoding).max().unwrap_or_default();
        if needed > self.prepared {
            cx.pipeline.notes().try_raise_level(needed.level())?;
            self.prepared = needed;
        }
        Ok(())
    }
}
