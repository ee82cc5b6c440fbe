//! Which part of the log may be dropped, and what must first be written again.
//!
//! When no node needs the oldest records any more, they are dropped from the front of the log. The
//! small state stands between these records, so it is first written again behind them. See
//! `docs/internals/storage.md#the-log`. Tests: `tests/pruning.rs`.

use super::super::config::Start;
use super::super::{Acceptor, LogEntry};
use super::Node;
use plimsoll_core::time::Hlc;

impl Node {
    /// No record at or below this bound is needed from the log. This node has flushed the versions
    /// of all of them, and keeps none for another node.
    ///
    /// Entries that hold only such records may be dropped, once the entries that [`Node::restate`]
    /// returns are durable behind them.
    pub fn log_floor(&self) -> Hlc {
        let flushed = self.state.flushed().min(self.evaluated());
        let kept = self.streams_held().filter_map(|(_, _, stream)| stream.first_kept());
        kept.map(Hlc::prev).fold(flushed, Hlc::min)
    }

    /// The bound up to which a snapshot of this run may have left a hole in the log.
    pub fn last_snapshot(&self) -> Hlc {
        self.state.replica.last_snapshot
    }

    /// The small state. It must be written behind everything that was to be persisted until now.
    /// Together with the records above [`Node::log_floor`], it is all that a restart needs of the
    /// log.
    pub fn restate(&self) -> Vec<LogEntry> {
        // This includes a ceiling that is still being written, since it may stand in the part that
        // is dropped.
        let ceiling = self.process.ceiling_asked.map_or(Hlc::ZERO, |(_, asked, _)| asked);
        let mut entries = vec![LogEntry::Ceiling(ceiling.max(self.process.clock.ceiling()))];
        entries.extend(self.process.identity.restate());
        if self.state.config.start == Start::Asking {
            entries.push(LogEntry::Written(self.process.identity.last_counted()));
        }
        entries.extend(self.state.epochs.decrees.iter().cloned().map(LogEntry::Decree));
        let vote = self.state.epochs.succession.acceptor();
        if *vote != Acceptor::default() {
            entries.push(LogEntry::Vote {
                epoch: self.membership().epoch,
                acceptor: vote.clone(),
            });
        }
        entries.extend(self.state.epochs.periods().map(|period| LogEntry::Held {
            epoch: period.membership().epoch,
            positions: period.positions(),
        }));
        // No record lies between the last dropped one and the floor. A member that was down needs
        // only the records that are there. With the lower bound, this node can still serve them
        // after a restart. With the floor as the bound, it would say that records are gone, and the
        // member would ask for a snapshot.
        let dropped = self.streams_held().map(|(_, _, stream)| stream.dropped()).max();
        let bound = self.log_floor().min(dropped.unwrap_or_default());
        entries.push(LogEntry::Covered { bound });
        entries
    }
}
