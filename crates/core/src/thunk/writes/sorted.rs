//! Writes in a sorted list, for keys that roughly ascend.

use crate::key::{Key, Value, WriteSet};

/// A sorted list is given up for a change that would move more writes than this.
const MOVED_MAX: usize = 32;

#[derive(Default)]
pub(super) struct Sorted {
    pub(super) writes: WriteSet,
    /// Where the last new key went. A loop over rows goes on there, whatever keys lie behind them.
    last_added: usize,
}

impl From<WriteSet> for Sorted {
    fn from(writes: WriteSet) -> Self {
        let last_added = writes.len().saturating_sub(1);
        Self { writes, last_added }
    }
}

impl Sorted {
    #[inline]
    pub(super) fn get(&self, key: &Key) -> Option<&Option<Value>> {
        let position = self.writes.position_near(self.last_added, key).ok()?;
        Some(self.writes.value_at(position))
    }

    /// The position for [`insert_at`](Self::insert_at); `None` if that would move too many writes.
    #[inline]
    pub(super) fn position_for(&self, key: &Key) -> Option<Result<usize, usize>> {
        match self.writes.position_near(self.last_added, key) {
            Err(position) if self.is_far_from_end(position) => None,
            position => Some(position),
        }
    }

    /// Returns the write that it replaces.
    #[inline]
    pub(super) fn insert_at(
        &mut self,
        position: Result<usize, usize>,
        key: Key,
        value: Option<Value>,
    ) -> Option<Option<Value>> {
        if let Err(position) = position {
            self.last_added = position;
        }
        self.writes.insert_at(position, key, value)
    }

    #[inline]
    pub(super) fn is_far_from_end(&self, position: usize) -> bool {
        self.writes.len().saturating_sub(position) > MOVED_MAX
    }
}
