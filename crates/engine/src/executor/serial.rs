//! The serial executor: it evaluates one record after the other. Every other executor must agree
//! with it.
//!
//! This file has its state and the reads of it. `steps.rs` has the evaluation of a batch.

use plimsoll_core::encoding::{Decode, Encode};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::checkpoint::Checkpoint;
use super::digest::DigestFold;
use super::feeds::Feeds;
use super::leases::{Lease, Leases};
use super::outcomes::{Ledger, Outcomes};
use super::recent::Recent;
use super::resolve::Status;
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::Direction;
use plimsoll_core::key::{Key, KeyRange, Value, WriteSet};
use plimsoll_core::query::{Query, Scan};
use plimsoll_core::thunk::build::Active;
use plimsoll_core::thunk::{Effects, Registry, Resolve, Restoring, UnknownThunk, View};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Footprint, Outcome, Transaction, Versioned};
use plimsoll_store::{Portion, Versions};

/// Evaluates records in order over versions that it owns.
///
/// If versions can fail, every result is [checked](plimsoll_store::History::checked). No result
/// that depends on a failed read is returned, and after the first failure no result at all.
pub struct SerialExecutor<V> {
    registry: Arc<Registry>,
    pub(super) versions: V,
    pub(super) outcomes: Outcomes,
    pub(super) digest: DigestFold,
    /// The last record evaluated. A batch that is handed out again after a stop begins above it.
    pub(super) last: Timestamp,
    pub(super) leases: Leases,
    pub(super) feeds: Feeds,
    /// The last changes, if a watch asks for them. A watch changes this state when it asks, while
    /// others read the versions.
    recent: Mutex<Recent>,
    /// How many transactions may have changed the schedule since this executor began.
    pub(super) schedule_changes: u64,
    /// When a place is due that is certainly in the queue of expiries, and has counted as a change.
    pub(super) queued_expiry: Option<Hlc>,
    /// What the last applied switch has stored. Nothing is evaluated behind one before it is
    /// applied.
    pub(crate) active: Option<Arc<Active>>,
    /// The time of that switch.
    pub(crate) switched_at: Hlc,
    /// Whether a restore keeps everyone else out.
    pub(crate) is_fenced: bool,
    /// When a restore began, or ended if it has. Earlier cursors may be those of another database.
    pub(super) restored_at: Option<Hlc>,
}

/// What a read found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Answer {
    /// The value for each key of the query, in the order of the query.
    pub keys: Vec<Option<Versioned>>,
    /// For each range of the query, in the order of the query, the entries in the direction of the
    /// scan.
    pub ranges: Vec<Vec<(Key, Versioned)>>,
}

impl Answer {
    /// Adds what the next page has found. `is_within_range` says whether its first range continues
    /// the last range here.
    pub fn append(&mut self, next: Self, is_within_range: bool) {
        match self.keys.is_empty() {
            true => self.keys = next.keys,
            false => self.keys.extend(next.keys),
        }
        let mut ranges = next.ranges.into_iter();
        if is_within_range && let Some(begun) = self.ranges.last_mut() {
            begun.extend(ranges.next().unwrap_or_default());
        }
        self.ranges.extend(ranges);
    }
}

/// What a transaction would do at a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct DryRun {
    /// Its outcome.
    pub outcome: Outcome,
    /// What it would write; none means a deletion. Empty if it aborts.
    pub writes: BTreeMap<Key, Option<Value>>,
    /// The bytes that it touches, as [`EVALUATION_COST_MAX`](plimsoll_core::limits::EVALUATION_COST_MAX)
    /// counts them.
    pub cost: u64,
    /// The keys that it touches, if the thunk has to
    /// [find](plimsoll_core::thunk::Thunk::FINDS_KEYS) them; otherwise none.
    pub found: Footprint,
}

impl From<(Effects, Footprint)> for DryRun {
    fn from((effects, found): (Effects, Footprint)) -> Self {
        let Effects { outcome, writes, cost } = effects;
        Self {
            outcome,
            writes: writes.into(),
            cost,
            found,
        }
    }
}

/// Why a snapshot cannot be read. Nothing happened. The caller reads at another snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Encode, Decode)]
#[non_exhaustive]
pub enum SnapshotError {
    /// Its versions were collected.
    #[error("the snapshot at {at} is no longer kept: the oldest that can be read is at {oldest}")]
    Collected {
        /// The snapshot.
        at: Hlc,
        /// The oldest one kept.
        oldest: Hlc,
    },
    /// The versions can no longer be read; [`History::failure`](plimsoll_store::History::failure)
    /// says why.
    #[error("this node's store has failed; ask another node")]
    Failed,
}

impl<V: Versions> SerialExecutor<V> {
    /// An executor of a replica that has evaluated nothing beyond what `versions` hold.
    ///
    /// `versions` must be empty, or no caller may ask for the outcomes of their transactions. The
    /// outcomes of ids and the digest are kept beside the versions, and they are empty here. So an
    /// executor over the versions of an earlier run would forget its earlier answers. To continue
    /// an earlier run, [restore](SerialExecutor::restore) its checkpoint.
    pub fn new(registry: Arc<Registry>, versions: V) -> Self {
        let last = Timestamp::last_at(versions.evaluated());
        let checkpoint = Checkpoint::new(versions, Outcomes::default(), DigestFold::default(), last);
        Self::restore(registry, checkpoint)
    }

    /// An executor that continues at the place at which `checkpoint` was taken from another one.
    ///
    /// Every thunk that the other executor has evaluated must behave alike in `registry`.
    pub fn restore(registry: Arc<Registry>, checkpoint: Checkpoint<V>) -> Self {
        let Checkpoint {
            versions,
            outcomes,
            digest,
            last,
            ..
        } = checkpoint;
        let mut executor = Self {
            registry,
            versions,
            outcomes,
            digest,
            last,
            leases: Leases::default(),
            feeds: Feeds::default(),
            recent: Mutex::default(),
            schedule_changes: 0,
            queued_expiry: None,
            active: None,
            switched_at: Hlc::ZERO,
            is_fenced: false,
            restored_at: None,
        };
        executor.read_marks();
        executor
    }

    /// Takes from the versions what the executor keeps at hand.
    pub(crate) fn read_marks(&mut self) {
        self.queued_expiry = None;
        for key in [Restoring::key(), Active::key()] {
            if let Some(mark) = self.versions.get(&key, self.applied()) {
                self.obey(mark.timestamp, &key, &mark.value);
            }
        }
        self.look_for_fence();
        self.feeds = Feeds::stored_in(&self.versions, self.applied());
    }

    /// The state at the evaluated bound.
    ///
    /// *Cost*: that of cloning it, see [`Checkpoint`].
    ///
    /// # Panics
    ///
    /// Panics in the middle of a batch, see
    /// [`is_between_batches`](SerialExecutor::is_between_batches).
    pub fn checkpoint(&self) -> Checkpoint<V>
    where
        V: Clone,
    {
        assert!(
            self.is_between_batches(),
            "a checkpoint at {} holds what was evaluated up to {}",
            self.versions.evaluated(),
            self.last
        );
        let digest = DigestFold::resume(self.digest.noted(), self.digest.value());
        Checkpoint::new(self.versions.clone(), self.outcomes.clone(), digest, self.last)
    }

    /// Whether the executor is between two batches, and not in the middle of
    /// [one](SerialExecutor::compute). Only then can a [checkpoint](SerialExecutor::checkpoint) be
    /// taken.
    pub fn is_between_batches(&self) -> bool {
        self.last.hlc <= self.versions.evaluated()
    }

    /// The versions.
    pub fn versions(&self) -> &V {
        &self.versions
    }

    pub(crate) fn versions_mut(&mut self) -> &mut V {
        &mut self.versions
    }

    /// The thunks that this replica knows.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// The same registry, to share it with another executor.
    pub fn shared_registry(&self) -> Arc<Registry> {
        Arc::clone(&self.registry)
    }

    /// Evaluates the following records with other thunks. A replica calls this after an unknown
    /// thunk has stopped it.
    ///
    /// A thunk that both registries hold, by name and version, must behave alike in both.
    pub fn set_registry(&mut self, registry: Arc<Registry>) {
        self.registry = registry;
    }

    /// Where `id` took effect here, and its outcome. Absent if it was not evaluated, or longer ago
    /// than outcomes are kept.
    pub fn outcome(&self, id: TransactionId) -> V::Checked<Option<(Timestamp, Outcome)>> {
        let is_expired = Outcomes::is_expired(id, self.versions.evaluated());
        let ended = if is_expired { None } else { self.ledger().first(id) };
        self.versions
            .checked(ended.map(|ended| (ended.effective, ended.outcome)))
    }

    /// What is known of `id` here. This knowledge never decreases as the evaluated bound rises, see
    /// [`Known`](super::Known).
    ///
    /// A client that has an answer from one replica and asks another one compares the bounds: a
    /// replica with a lower bound may know less.
    pub fn status(&self, id: TransactionId) -> V::Checked<Status> {
        self.versions.checked(self.ledger().status(id))
    }

    /// Reads the snapshot at `at`.
    ///
    /// Everything up to `at` must be evaluated. `at` may lie above the last batch, if there is no
    /// record between.
    ///
    /// # Errors
    ///
    /// The snapshot is older than those that are kept, or the versions have failed.
    pub fn read(&self, at: Hlc, query: &Query) -> Result<Answer, SnapshotError> {
        let keys = query.keys.iter().map(|key| self.get(at, key));
        let scan = |scan: &Scan| {
            let portion = Portion::of_entries(scan.limit);
            self.scan(at, &scan.range.of_users(), portion, scan.direction)
        };
        Ok(Answer {
            keys: keys.collect::<Result<_, _>>()?,
            ranges: query.ranges.iter().map(scan).collect::<Result<_, _>>()?,
        })
    }

    /// Keeps the snapshot at `at`, and all newer ones, until the lease is dropped. An executor that
    /// is [restored](SerialExecutor::restore) in the place of this one knows nothing of it.
    ///
    /// *Cost*: no version that is replaced after `at` is collected meanwhile.
    ///
    /// # Errors
    ///
    /// The snapshot is older than those that are kept.
    pub fn lease(&self, at: Hlc) -> Result<Lease, SnapshotError> {
        self.check_kept(at)?;
        Ok(self.leases.take(at))
    }

    /// The value at one key of the snapshot at `at`, see [`read`](SerialExecutor::read).
    pub fn get(&self, at: Hlc, key: &Key) -> Result<Option<Versioned>, SnapshotError> {
        let at = self.check_kept(at)?;
        self.unless_failed(self.versions.get(key, at))
    }

    /// The first portion of a range in the snapshot at `at`, see [`read`](SerialExecutor::read). It
    /// includes keys that belong to Plimsoll.
    pub fn scan(
        &self,
        at: Hlc,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
    ) -> Result<Vec<(Key, Versioned)>, SnapshotError> {
        self.scan_skipping(at, range, portion, direction, None)
    }

    /// The same, see [`View::scan_skipping`].
    pub(crate) fn scan_skipping(
        &self,
        at: Hlc,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
        expired_at: Option<Hlc>,
    ) -> Result<Vec<(Key, Versioned)>, SnapshotError> {
        let at = self.check_kept(at)?;
        self.unless_failed(
            self.versions
                .portion_skipping(range, at, portion, direction, expired_at),
        )
    }

    /// Evaluates `transaction` over the snapshot at `at`, and keeps no result.
    ///
    /// # Errors
    ///
    /// The snapshot is no longer kept, or the versions have failed. The inner error says that the
    /// thunk is not registered here.
    pub fn dry_run(&self, transaction: &Transaction, at: Hlc) -> Result<Result<DryRun, UnknownThunk>, SnapshotError> {
        let at = self.check_kept(at)?;
        let tried = match Resolve::is(&transaction.call.thunk) {
            true => {
                let effects = Effects {
                    outcome: self.ledger().resolve(transaction, at).0,
                    writes: WriteSet::new(),
                    cost: 0,
                };
                Ok((effects, Footprint::new()))
            }
            false => self.registry.try_out(transaction, at, &self.view(at)),
        };
        self.unless_failed(tried.map(DryRun::from))
    }

    /// A count that rises whenever the schedule may have changed.
    pub(crate) fn schedule_changes(&self) -> u64 {
        self.schedule_changes
    }

    pub(crate) fn unless_failed<T>(&self, found: T) -> Result<T, SnapshotError> {
        match self.versions.failure() {
            None => Ok(found),
            Some(_) => Err(SnapshotError::Failed),
        }
    }

    /// Bounds the bytes of the changes that are at hand for watches, and of those that a search
    /// finds.
    pub(crate) fn limit_changes(&self, bytes_max: usize) {
        self.recent().bytes_max = bytes_max;
    }

    /// The changes that are at hand for watches.
    pub(super) fn recent(&self) -> MutexGuard<'_, Recent> {
        // Each change is one step, so the state is whole even if a thread has panicked.
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The same for the only holder of the lock, which does not wait.
    pub(super) fn recent_mut(&mut self) -> &mut Recent {
        self.recent.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn ledger(&self) -> Ledger<'_, V> {
        Ledger {
            outcomes: &self.outcomes,
            versions: &self.versions,
        }
    }

    /// What a transaction that takes effect at `at` sees.
    pub fn view(&self, at: Timestamp) -> impl View {
        let versions = &self.versions;
        Snapshot { versions, at }
    }

    fn check_kept(&self, at: Hlc) -> Result<Timestamp, SnapshotError> {
        let oldest = self.versions.oldest();
        if at < oldest {
            Err(SnapshotError::Collected { at, oldest })
        } else {
            Ok(Timestamp::last_at(at))
        }
    }
}

/// The versions at or below one timestamp.
struct Snapshot<'a, V> {
    versions: &'a V,
    at: Timestamp,
}

impl<V: Versions> View for Snapshot<'_, V> {
    fn announce(&self, keys: &[Key]) {
        self.versions.expect(keys.iter());
    }

    fn get(&self, key: &Key) -> Option<Versioned> {
        self.versions.get(key, self.at)
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        self.versions.portion(range, self.at, portion, direction)
    }

    fn scan_skipping(
        &self,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
        expired_at: Option<Hlc>,
    ) -> Vec<(Key, Versioned)> {
        self.versions
            .portion_skipping(range, self.at, portion, direction, expired_at)
    }
}
