//! The executor over versions on disk: it is opened as the last flush left it, and it is flushed.
//!
//! See `docs/internals/storage.md#crash-recovery`. Tests: `tests/flush.rs`.

use std::sync::Arc;

use super::checkpoint::Checkpoint;
use super::computed::Computed;
use super::digest::DigestFold;
use super::outcomes::Outcomes;
use super::serial::SerialExecutor;
use plimsoll_core::key::{Direction, KeyRange, history};
use plimsoll_core::thunk::{Order, Registry, expiry, restore};
use plimsoll_store::versions::{DiskVersions, Flush, FlushReport, Flushed, FlushedVersions, Standing};
use plimsoll_store::{History, Portion, StoreError, Versions};

impl SerialExecutor<DiskVersions> {
    /// An executor that continues at the place of the last flush of `versions`. It equals one that
    /// was [restored](SerialExecutor::restore) from a checkpoint at that place.
    ///
    /// Every thunk that the earlier executor has evaluated must behave alike in `registry`.
    ///
    /// # Errors
    ///
    /// The store has failed.
    pub fn open(registry: Arc<Registry>, versions: DiskVersions) -> Result<Self, StoreError> {
        versions.checked(())?;
        Ok(Self::over(registry, versions))
    }

    /// The same, also if they have failed.
    pub(crate) fn over(registry: Arc<Registry>, versions: DiskVersions) -> Self {
        let Standing { last, noted, fold } = *versions.standing();
        let checkpoint = Checkpoint::new(versions, Outcomes::default(), DigestFold::resume(noted, fold), last);
        Self::restore(registry, checkpoint)
    }

    /// Reads what applying a result will read, since that cannot be taken back halfway.
    pub(crate) fn rehearse(&self, computed: &Computed) {
        let at = computed.settlement().record;
        let scan = |range: &KeyRange| {
            let (mut rest, portion) = (
                range.clone(),
                Portion {
                    entries: 1_024,
                    bytes: 1 << 20,
                },
            );
            while let Some((last, _)) = self.versions.portion(&rest, at, portion, Direction::Forward).pop() {
                rest = rest.beyond(&last, Direction::Forward);
            }
        };
        if !self.feeds.is_empty() {
            let dropped = self.feeds.rehearse(&self.versions, computed.written());
            dropped
                .iter()
                .filter(|range| self.versions.deletes_each(range))
                .for_each(scan);
        }
        let mut may_move_fence = false;
        for (key, value) in computed.writes().iter().skip(computed.ordinary_writes) {
            may_move_fence |= restore::may_move_fence(key);
            let Some(value) = value else { continue };
            match key.is_system().then(|| Order::of(key, value)).flatten() {
                Some(Order::Dequeue(last)) => scan(&KeyRange::new(expiry::queue().start().clone(), last.next())),
                Some(Order::Delete(ranges)) => ranges
                    .iter()
                    .filter(|range| self.versions.deletes_each(range))
                    .for_each(scan),
                _ if history::is_entry_at(key, at) => {}
                _ if expiry::place_of(key, value, at.hlc).is_some() => drop(self.versions.get(key, at)),
                _ => {}
            }
        }
        if may_move_fence {
            restore::is_fenced(|key| Some(self.versions.get(key, at)?.value));
        }
    }

    /// About how many bytes of versions and outcomes a flush would write. A transaction that writes
    /// nothing counts too: its record stays in the log until its outcome is flushed.
    pub fn unflushed_bytes(&self) -> u64 {
        self.outcomes.unflushed_bytes() + self.versions.unflushed_bytes()
    }

    /// About how much memory these versions and outcomes take.
    pub(crate) fn unflushed_memory_bytes(&self) -> u64 {
        self.outcomes.unflushed_bytes() + self.versions.unflushed_memory_bytes()
    }

    /// Begins to flush everything evaluated so far. The caller writes the flush, on another thread
    /// if that helps, and [ends](SerialExecutor::end_flush) it. Evaluation continues in the
    /// meantime.
    ///
    /// # Panics
    ///
    /// Panics if a flush was begun and has not ended.
    pub fn begin_flush(&mut self) -> Flush {
        let standing = Standing {
            last: self.last,
            noted: self.digest.noted(),
            fold: self.digest.value(),
        };
        self.outcomes.begin_flush(&mut self.versions, standing)
    }

    /// Ends a flush. What was evaluated before the flush began is then durable.
    ///
    /// # Errors
    ///
    /// - [`StoreError::Full`]: nothing is lost, and the state is as if the flush had not begun.
    ///   Begin another flush when there is room.
    /// - All others: the store has failed. Stop the node.
    ///
    /// # Panics
    ///
    /// Panics if no flush was begun.
    pub fn end_flush(&mut self, flushed: Flushed) -> Result<FlushReport, StoreError> {
        self.outcomes.end_flush(&mut self.versions, flushed)
    }

    /// The state at the bound of the last flush, to send it to other replicas while evaluation
    /// continues.
    ///
    /// *Cost*: nothing is copied, see [`DiskVersions::snapshot`].
    ///
    /// # Errors
    ///
    /// The store has failed.
    pub fn flushed_checkpoint(&self) -> Result<Checkpoint<FlushedVersions>, StoreError> {
        let versions = self.versions.snapshot()?;
        let Standing { last, noted, fold } = *versions.standing();
        let outcomes = Outcomes::default();
        Ok(Checkpoint::new(
            versions,
            outcomes,
            DigestFold::resume(noted, fold),
            last,
        ))
    }
}
