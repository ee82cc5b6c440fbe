//! What a process has written to its log, what of that is durable, and what waits for it.

use super::super::log::Write;
use super::super::unwritten::Unwritten;
use super::Effect;
use crate::protocol::{LogEntry, SyncMark};
use crate::store::versions::Flush;

#[derive(Debug, Default)]
pub(super) struct Durability {
    /// The last mark of the host, which covers everything in `unwritten`, and the last durable one.
    pub(super) mark: SyncMark,
    pub(super) durable: SyncMark,
    unwritten: Unwritten,
    /// Bytes of logged records since the driver last checked what the log can drop.
    pub(super) unpruned_bytes: usize,
    /// A flush that waits for this mark. Versions become durable no earlier than the log entries
    /// that were written before their batch.
    pub(super) flush: Option<(SyncMark, Flush)>,
}

impl Durability {
    pub(super) fn add(&mut self, mark: SyncMark, entries: Vec<LogEntry>) {
        assert!(self.mark < mark, "the node names {mark:?} after {:?}", self.mark);
        self.mark = mark;
        for entry in entries {
            self.unpruned_bytes += self.unwritten.add(entry);
        }
    }

    pub(super) fn write_out<C>(&mut self) -> Option<Effect<C>> {
        let (mark, entries) = (self.mark, self.unwritten.take());
        (!entries.is_empty()).then_some(Effect::Write(Write::Entries { mark, entries }))
    }

    pub(super) fn on_persisted<C>(&mut self, mark: SyncMark) -> Option<Effect<C>> {
        let open = self.durable..=self.mark;
        assert!(open.contains(&mark), "{mark:?} is durable, and not among {open:?}");
        self.durable = mark;
        let due = self.flush.take_if(|(behind, _)| *behind <= mark);
        due.map(|(_, flush)| Effect::Flush(flush))
    }

    pub(super) fn on_flush<C>(&mut self, flush: Flush, behind: SyncMark) -> Option<Effect<C>> {
        let before = self.flush.replace((behind, flush));
        assert!(before.is_none(), "the worker begins one flush at a time");
        self.on_persisted(self.durable)
    }
}
