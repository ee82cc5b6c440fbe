//! A replica's state at its evaluated bound: everything that it needs to continue from there.
//!
//! A checkpoint is the snapshot of `docs/internals/protocol.md#catching-up`, and the state from
//! which a replica restarts. The content of a checkpoint, its *entries*, is a function of what was
//! evaluated up to the bound. Two replicas at the same bound have equal entries, however their
//! batches were cut and whatever they have collected. So either can continue a transfer that the
//! other began. For the transfer a checkpoint is cut into pieces, see [`chunk`](super::chunk), and
//! [`assembly`](super::assembly) puts them together. Tests: `tests/checkpoint.rs`.

use std::ops::ControlFlow;
use std::sync::OnceLock;

use plimsoll_core::encoding::{Decode, Encode};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::digest::DigestFold;
use super::outcomes::{Ledger, Outcomes};
use plimsoll_core::codec;
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::{Key, Value};
use plimsoll_core::limits::VERSION_RETENTION;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::Ended;
use plimsoll_store::{History, MemoryVersions};

/// The state of a replica at its evaluated bound.
///
/// A checkpoint holds three things:
///
/// - Every version that a snapshot within [`VERSION_RETENTION`] of the bound can see, deletions
///   included. The disk may have only the newest versions of what was flushed.
/// - The outcomes of transaction ids that are not expired.
/// - The fold of the digest.
///
/// A replica that was [restored](super::SerialExecutor::restore) from it gives the same outcomes,
/// reads and digests as if it had evaluated everything itself.
///
/// *Cost*: a clone copies the trees of the versions, whose values are shared. Outcomes are shared
/// by the second.
#[derive(Clone, Debug)]
pub struct Checkpoint<V = MemoryVersions> {
    pub(super) versions: V,
    pub(super) outcomes: Outcomes,
    pub(super) digest: DigestFold,
    pub(super) last: Timestamp,
    heading: OnceLock<Heading>,
}

/// What every piece of a checkpoint says of the whole. Equal checkpoints have equal headings, and
/// only they.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Heading {
    /// The evaluated bound.
    pub bound: Hlc,
    /// The last record evaluated. It does not lie above the bound.
    pub last: Timestamp,
    /// The oldest snapshot that can be read.
    pub oldest: Hlc,
    /// The digest boundary that was noted last.
    pub noted: Hlc,
    /// The running value of the digest.
    pub fold: u64,
    /// How many entries there are.
    pub entries: u64,
    /// The hash of all other fields of the heading and of all entries, in order.
    pub hash: u64,
}

/// One entry of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(super) enum Entry {
    /// The value that was written to a key; none is a deletion.
    Version {
        key: Key,
        at: Timestamp,
        value: Option<Value>,
    },
    /// The first outcome of an id.
    Outcome { id: TransactionId, ended: Ended },
}

/// The place of an entry. Entries ascend.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(super) enum Place {
    /// In front of all entries.
    #[default]
    Front,
    Version(Key, Timestamp),
    Outcome(TransactionId),
}

impl Entry {
    pub(super) fn place(&self) -> Place {
        match self {
            Self::Version { key, at, .. } => Place::Version(key.clone(), *at),
            Self::Outcome { id, .. } => Place::Outcome(*id),
        }
    }
}

impl<V: History> Checkpoint<V> {
    /// `versions` must be at their evaluated bound. The other arguments belong to the same bound.
    pub(super) fn new(versions: V, outcomes: Outcomes, digest: DigestFold, last: Timestamp) -> Self {
        Self {
            versions,
            outcomes,
            digest,
            last,
            heading: OnceLock::new(),
        }
    }

    /// The evaluated bound. The checkpoint holds everything at or below it.
    pub fn bound(&self) -> Hlc {
        self.versions.evaluated()
    }

    /// The versions.
    pub fn versions(&self) -> &V {
        &self.versions
    }

    /// The heading, which distinguishes this checkpoint from others.
    ///
    /// *Cost*: the first call reads all entries.
    pub fn heading(&self) -> V::Checked<Heading> {
        self.versions.checked(self.heading_found())
    }

    /// The heading, which the caller has to [check](History::checked). A heading that was made of
    /// entries that could not be read is never returned to a user.
    pub(super) fn heading_found(&self) -> Heading {
        *self.heading.get_or_init(|| {
            let mut heading = Heading {
                bound: self.bound(),
                last: self.last,
                oldest: self.oldest(),
                noted: self.digest.noted(),
                fold: self.digest.value(),
                entries: 0,
                hash: 0,
            };
            let mut hasher = EntryHasher::default();
            self.entries(&Place::Front, &mut |entry| {
                hasher.add(&entry);
                heading.entries += 1;
                ControlFlow::Continue(())
            });
            heading.hash = hasher.finish(&heading);
            heading
        })
    }

    /// The oldest snapshot that is kept, whatever older versions still exist.
    fn oldest(&self) -> Hlc {
        self.bound().minus(VERSION_RETENTION).max(self.versions.oldest())
    }

    /// Shows the entries behind `after` until `visit` breaks.
    pub(super) fn entries(&self, after: &Place, visit: &mut dyn FnMut(Entry) -> ControlFlow<()>) {
        let (version, outcome) = match after {
            Place::Front => (None, None),
            Place::Version(key, at) => (Some((key, *at)), None),
            Place::Outcome(id) => (None, Some(*id)),
        };
        let mut flow = ControlFlow::Continue(());
        if outcome.is_none() {
            self.versions.history(self.oldest(), version, &mut |key, at, value| {
                flow = visit(Entry::Version {
                    key: key.clone(),
                    at,
                    value: value.cloned(),
                });
                flow
            });
        }
        if flow.is_break() {
            return;
        }
        let ledger = Ledger {
            outcomes: &self.outcomes,
            versions: &self.versions,
        };
        ledger.history(outcome, &mut |id, ended| {
            let ended = ended.clone();
            visit(Entry::Outcome { id, ended })
        });
    }
}

/// The hash of entries, one after the other. It does not depend on how they are cut into pieces.
#[derive(Clone, Debug, Default)]
pub(super) struct EntryHasher {
    hash: u64,
    buffer: Vec<u8>,
}

impl EntryHasher {
    pub(super) fn add(&mut self, entry: &Entry) {
        self.fold(entry);
    }

    /// The hash of all that was added under `heading`. The hash in the heading itself does not
    /// count.
    pub(super) fn finish(mut self, heading: &Heading) -> u64 {
        self.fold(&Heading { hash: 0, ..*heading });
        self.hash
    }

    fn fold<T: Encode>(&mut self, value: &T) {
        self.buffer.clear();
        codec::encode_plain(value, &mut self.buffer);
        self.hash = xxh3_64_with_seed(&self.buffer, self.hash);
    }
}
