//! What a process has written to its log, what of that is durable, and what waits for it.
//!
//! Entries accumulate until the shell has no more inputs, so that one sync covers all of them.

use super::unwritten::Unwritten;
use super::writer::Write;
use plimsoll_protocol::{LogEntry, SyncMark};
use plimsoll_store::versions::Flush;

#[derive(Debug)]
pub(crate) struct Durability {
    /// The last mark of the host, which covers everything in `unwritten`.
    mark: SyncMark,
    durable: SyncMark,
    unwritten: Unwritten,
    /// Bytes of records that were logged since the last prune, and after how many the next is due.
    unpruned_bytes: usize,
    prune_bytes: usize,
    /// A flush that waits for this mark. Versions become durable no earlier than the log entries
    /// that were written before their batch.
    flush: Option<(SyncMark, Flush)>,
    /// Whether entries were left out, so that later ones would stand behind a gap.
    is_abandoned: bool,
}

impl Durability {
    pub(crate) fn new(prune_bytes: usize) -> Self {
        Self {
            mark: SyncMark::default(),
            durable: SyncMark::default(),
            unwritten: Unwritten::default(),
            unpruned_bytes: 0,
            prune_bytes,
            flush: None,
            is_abandoned: false,
        }
    }

    pub(crate) fn mark(&self) -> SyncMark {
        self.mark
    }

    pub(crate) fn durable(&self) -> SyncMark {
        self.durable
    }

    pub(crate) fn add(&mut self, mark: SyncMark, entries: Vec<LogEntry>) {
        assert!(self.mark < mark, "the node names {mark:?} after {:?}", self.mark);
        self.mark = mark;
        for entry in entries {
            self.unpruned_bytes += self.unwritten.add(entry);
        }
    }

    /// Writes nothing more, as if the process had crashed.
    pub(crate) fn abandon(&mut self) {
        self.is_abandoned = true;
    }

    pub(crate) fn write_out(&mut self) -> Option<Write> {
        if self.is_abandoned {
            return None;
        }
        let (mark, entries) = (self.mark, self.unwritten.take());
        (!entries.is_empty()).then_some(Write::Entries { mark, entries })
    }

    /// Returns the flush that may be written now.
    pub(crate) fn on_persisted(&mut self, mark: SyncMark) -> Option<Flush> {
        let open = self.durable..=self.mark;
        assert!(open.contains(&mark), "{mark:?} is durable, and not among {open:?}");
        self.durable = mark;
        let due = self.flush.take_if(|(behind, _)| *behind <= mark);
        due.map(|(_, flush)| flush)
    }

    /// Returns the flush, unless it has to wait for the log.
    pub(crate) fn on_flush(&mut self, flush: Flush, behind: SyncMark) -> Option<Flush> {
        let before = self.flush.replace((behind, flush));
        assert!(before.is_none(), "the worker begins one flush at a time");
        self.on_persisted(self.durable)
    }

    pub(crate) fn holds_flush(&self) -> bool {
        self.flush.is_some()
    }

    /// Makes a prune due, however little was logged.
    pub(crate) fn prune_soon(&mut self) {
        self.unpruned_bytes = self.prune_bytes;
    }

    /// If a prune is due, counts it as done and returns the bytes that were logged since the last.
    pub(crate) fn take_prune(&mut self) -> Option<usize> {
        let is_due = self.unpruned_bytes >= self.prune_bytes && !self.is_abandoned;
        is_due.then(|| std::mem::take(&mut self.unpruned_bytes))
    }
}
