//! Which incarnation of which storage a process is, and what it knows of the identities of its
//! peers. `door` applies the rules of `docs/internals/protocol.md#node-identity` to this state.

use std::collections::BTreeMap;

use super::super::config::{NodeConfig, Start};
use super::super::hello::{Acquaintance, Run, Unwelcome};
use super::super::peers::Peers;
use super::super::{LogEntry, Recovered, SyncMark};
use super::Node;
use plimsoll_core::id::NodeId;
use plimsoll_core::maps::IntoMap;

/// The identity of a process, and what it knows of the identities of the others.
#[derive(Clone, Debug, Hash)]
pub(super) struct Identity {
    pub(super) run: Run,
    /// The last mark in the log with which the run began.
    pub(super) began: SyncMark,
    /// The last mark that is durable and counts.
    pub(super) written: SyncMark,
    /// The first and the last mark of this run that count, see [`Identity::count`].
    counted: Option<(SyncMark, SyncMark)>,
    /// The member that has shown the storage to be an older copy, and how.
    pub(super) outdated: Option<(NodeId, Unwelcome)>,
    entry: Entry,
    pub(super) peers: Peers,
    /// The nodes that take nothing from this run, and why.
    pub(super) refused_by: BTreeMap<NodeId, Unwelcome>,
}

/// Whether the run may say anything to other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Entry {
    /// The log does not say yet that the run has begun.
    Unwritten,
    /// The run may speak once this mark is durable.
    Awaited(SyncMark),
    Open,
}

impl Node {
    /// The storages that this node has met or was told of, one for each node id.
    pub fn acquaintances(&self) -> impl Iterator<Item = Acquaintance> {
        self.process.identity.peers.acquaintances()
    }
}

impl Identity {
    /// The state at the start of a run. `recovered` holds what earlier runs wrote, and is empty for
    /// a new storage.
    pub(super) fn new(config: &NodeConfig, recovered: &Recovered) -> Self {
        Self {
            run: Run {
                number: recovered.run() + 1,
                session: config.seed,
            },
            began: recovered.written(),
            written: recovered.written(),
            counted: None,
            outdated: recovered.outdated(),
            entry: match config.start {
                Start::Asking => Entry::Unwritten,
                Start::AtOnce => Entry::Open,
            },
            peers: Peers::recover(recovered.acquaintances()),
            refused_by: recovered.outdated().into_iter().into_map(),
        }
    }

    /// Returns, once, the entry which says that this run has begun. The caller writes it under
    /// `mark`.
    pub(super) fn begin_run(&mut self, mark: SyncMark) -> Option<LogEntry> {
        (self.entry == Entry::Unwritten).then(|| {
            self.entry = Entry::Awaited(mark);
            LogEntry::Run(self.run.number)
        })
    }

    /// Returns the entry with which the write under `mark` counts towards the length of the log.
    ///
    /// Writes count only once the run takes part. Otherwise each refused start would lengthen the
    /// log of an older copy, until it was as long as the original's. Nothing is promised,
    /// acknowledged or voted for before then, so no peer relies on the writes that do not count.
    pub(super) fn count(&mut self, mark: SyncMark, takes_part: bool) -> Option<LogEntry> {
        let first = self.counted.map(|(first, _)| first).or(takes_part.then_some(mark))?;
        self.counted = Some((first, mark));
        Some(LogEntry::Written(mark))
    }

    /// The last mark that counts, durable or not.
    pub(super) fn last_counted(&self) -> SyncMark {
        self.counted.map_or(self.began, |(_, last)| last)
    }

    /// Notes that everything up to `mark` is durable. Returns whether frames may leave from now on.
    pub(super) fn on_persisted(&mut self, mark: SyncMark) -> bool {
        if self.counted.is_some_and(|(first, _)| first <= mark) {
            self.written = mark;
        }
        let opens = matches!(self.entry, Entry::Awaited(awaited) if awaited <= mark);
        if opens {
            self.entry = Entry::Open;
        }
        opens
    }

    /// What must survive a restart, besides what the log holds in any case.
    pub(super) fn restate(&self) -> impl Iterator<Item = LogEntry> {
        let run = matches!(self.entry, Entry::Awaited(_) | Entry::Open).then_some(LogEntry::Run(self.run.number));
        let outdated = self.outdated.map(|(by, why)| LogEntry::Outdated { by, why });
        run.into_iter().chain(outdated).chain(self.acquaintances())
    }

    /// What this node remembers of its peers, for the log.
    pub(super) fn acquaintances(&self) -> impl Iterator<Item = LogEntry> {
        self.peers.acquaintances().map(LogEntry::Met)
    }

    /// Whether frames may leave.
    pub(super) fn is_open(&self) -> bool {
        self.entry == Entry::Open
    }
}
