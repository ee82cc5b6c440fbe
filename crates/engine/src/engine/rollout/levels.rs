//! How the engine raises the level of its cluster.

use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::state::pipeline::Pipeline;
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
    pub(crate) fn prepare_for(&mut self, pipeline: &Pipeline, entries: &[LogEntry]) -> Result<(), StoreError> {
        if self.prepared == Encoding::at(Level::CURRENT) {
            return Ok(());
        }
        let needed = entries.iter().map(LogEntry::encoding).max().unwrap_or_default();
        if needed > self.prepared {
            pipeline.notes().try_raise_level(needed.level())?;
            self.prepared = needed;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::replica::{Format, Identity, Notes};
    use plimsoll_core::id::{ClusterId, Epoch, GroupId, NodeId, StorageId};
    use plimsoll_core::record::{Skip, Voiding};
    use plimsoll_core::time::{Hlc, Timestamp};
    use plimsoll_core::transaction::Record;
    use plimsoll_protocol::Acceptor;
    use plimsoll_store::disk::SimulatedDisk;

    /// The level of a directory of 0.5.0 once it has been prepared for this entry.
    fn level_after(entry: LogEntry) -> u32 {
        let disk = Arc::new(SimulatedDisk::new(1));
        let identity = Identity {
            cluster: ClusterId::new(1),
            node: NodeId::new(1),
            storage: StorageId::new(1),
        };
        identity.create(&*disk).unwrap();
        Identity::raise_format(&*disk, Format::of(Level::FLOOR)).unwrap();
        let notes = Notes::with_journal(Arc::clone(&disk) as _, Hlc::ZERO, None, Hlc::ZERO).unwrap();
        let pipeline = Pipeline::new(Arc::default(), notes);
        Levels::default().prepare_for(&pipeline, &[entry]).unwrap();
        Identity::format(&*disk).unwrap().unwrap().level().number()
    }

    #[test]
    fn the_format_rises_before_the_first_entry_that_the_last_release_cannot_read() {
        let at = Timestamp::last_at(Hlc::from_bits(9));
        for (encoding, level) in [(Encoding::Legacy, 6), (Encoding::Tagged, 7)] {
            let mut transaction = crate::testing::transaction(1);
            transaction.header.encoding = encoding;
            let records = LogEntry::Records {
                epoch: Epoch::FIRST,
                coordinator: at.node,
                records: vec![Arc::new(Record {
                    hlc: at.hlc,
                    transaction,
                })],
            };
            assert_eq!(level_after(LogEntry::Of(GroupId::FIRST, Box::new(records))), level);

            let acceptor = Acceptor {
                waits_before: Some(Skip::voiding(Voiding::Record(at), encoding)),
                ..Acceptor::new()
            };
            let epoch = Epoch::FIRST;
            assert_eq!(level_after(LogEntry::Vote { epoch, acceptor }), level);
        }
    }
}
