//! One flush: a layer, and the state that belongs to it, in one commit.

use std::sync::Arc;
use std::time::Duration;

use super::super::runs::Run;
use super::super::{OutcomeTable, StoreError};
use super::arena::Borrowed;
use super::erasure::Erasure;
use super::layer::{Layer, TOUCHED_AT_ONCE};
use super::packed::Packed;
use super::retained::Discarded;
use super::state::{Settled, State, outcome_key};
use super::store::Store;
use super::writing::Writing;
use plimsoll_core::id::TransactionId;
use plimsoll_core::limits::OUTCOME_WINDOW;
use plimsoll_core::time::Hlc;

/// How far the clock of a sound client may be ahead.
const CLOCKS_DIFFER: Duration = Duration::from_millis(100);

/// How many runs of outcomes one flush removes at most. After a long pause all have expired, and
/// the file of a removed run is open until the next flush.
const EXPIRED_AT_ONCE: usize = 4;

/// The content of a flush: the state at one evaluated bound.
#[derive(Debug)]
pub(super) struct Frozen {
    pub(super) layer: Layer,
    pub(super) state: State,
    /// The new outcomes since the last flush.
    pub(super) outcomes: OutcomeTable,
    /// The ranges that were deleted since the last flush.
    pub(super) erasures: Vec<Erasure>,
    /// The oldest snapshot that may still be read, also from memory.
    pub(super) oldest: Hlc,
    pub(super) covered: Covered,
}

/// Where the versions are kept that are covered within a layer, but can still be read.
#[derive(Clone, Copy, Debug)]
pub(super) enum Covered {
    /// Only in memory, packed. All lie above the bound of the flush before.
    Retained { above: Hlc },
    /// On disk.
    Written,
}

/// A flush that was begun. Another thread may write it.
#[derive(Debug)]
#[must_use = "the data is not durable until it is written and the flush is ended"]
pub struct Flush {
    pub(super) store: Arc<Store>,
    pub(super) frozen: Arc<Frozen>,
    /// Objects that are dropped with the flush.
    pub(super) discarded: Discarded,
    pub afterwards: Option<Box<dyn AfterFlush>>,
}

/// Further writes for the thread that has made a flush durable.
pub trait AfterFlush: std::fmt::Debug + Send + Sync {
    fn write(&self);
}

/// A flush that was written, or that failed. The caller passes it to
/// [`DiskVersions::end_flush`](super::DiskVersions::end_flush).
#[derive(Debug)]
#[must_use = "a flush has to be ended before the next one begins"]
pub struct Flushed {
    pub(super) result: Result<FlushReport, StoreError>,
    /// The versions to be retained, if covered ones were not written.
    pub(super) retained: Option<Packed>,
}

impl Flushed {
    pub fn has_failed(&self) -> bool {
        self.result.is_err()
    }
}

/// What a flush has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlushReport {
    /// The number of versions that were written.
    pub written: u64,
    /// The number of versions that were not written. No snapshot that may still be read can see
    /// them, or only snapshots that are kept in memory.
    pub dropped: u64,
    /// The number of earlier versions that merges left out, because no snapshot that may still be
    /// read can see them.
    pub collected: u64,
    /// The number of outcomes that were written.
    pub outcomes: u64,
    /// The number of expired outcomes that were removed from the disk.
    pub expired: u64,
}

impl Flush {
    /// Everything at or below this bound is durable once the flush is written.
    pub fn bound(&self) -> Hlc {
        self.frozen.state.evaluated
    }

    /// About how many bytes of versions it writes.
    pub fn bytes(&self) -> u64 {
        self.frozen.layer.bytes()
    }

    /// Writes the flush in one commit. It is durable once this returns without an error. It also
    /// merges runs on the disk.
    ///
    /// *Cost*: writes the rows, and reads and writes some times as many. This is the slow part. It
    /// may run on another thread than the one that evaluates.
    pub fn write(self) -> Flushed {
        let Self {
            store,
            frozen,
            discarded,
            afterwards,
        } = self;
        drop(discarded);
        let mut retained = match frozen.covered {
            Covered::Retained { above } => Some(Packed::above(above)),
            Covered::Written => None,
        };
        let result = store.write((frozen.oldest, &frozen.layer), |writing| {
            writing.next.state = frozen.state.clone();
            let flushed = frozen.state.evaluated;
            let erasures = frozen.erasures.iter().cloned();
            writing
                .next
                .erasures
                .extend(erasures.map(|erasure| Erasure { flushed, ..erasure }));
            let written = write_versions(writing, &frozen, retained.as_mut())?;
            Ok(FlushReport {
                written,
                dropped: frozen.layer.versions() - written,
                collected: 0,
                outcomes: write_outcomes(writing, &frozen.outcomes)?,
                expired: expire_outcomes(writing),
            })
        });
        if let Some(afterwards) = afterwards.filter(|_| result.is_ok()) {
            afterwards.write();
        }
        retained.iter_mut().for_each(Packed::shrink);
        Flushed {
            retained,
            result: result.map(|(report, collected)| FlushReport { collected, ..report }),
        }
    }
}

/// Writes the versions of a layer that are kept into a run, and returns how many there are. With
/// `retained` it writes only the newest version of each key. Keys that have more are added there.
fn write_versions(
    writing: &mut Writing<'_>,
    frozen: &Frozen,
    mut retained: Option<&mut Packed>,
) -> Result<u64, StoreError> {
    let layer = &frozen.layer;
    if layer.keys() == 0 {
        return Ok(0);
    }
    let is_first = writing.next.versions.is_empty();
    let (mut file, mut parts) = (writing.begin_versions(layer.keys() as u64)?, Vec::new());
    // The last run is the best guess at which tables are large in this one.
    let (last_run, stored) = (
        writing.next.versions.get(..1).unwrap_or_default(),
        writing.next.stored_bytes(),
    );
    let geometry = Some(writing.geometry).filter(|one| layer.bytes() >= one.kept_bytes(stored));
    let cuts = geometry.map_or_else(Vec::new, |geometry| geometry.cuts(last_run, stored));
    let mut cuts = &cuts[..];
    let (mut written, mut versions) = (0, Vec::new());
    let oldest = if retained.is_some() {
        frozen.oldest
    } else {
        frozen.state.oldest
    };
    // A deletion at or below the oldest snapshot is only needed to hide older rows. There are no
    // older rows below the first run.
    let is_void = |(at, value): &Borrowed<'_>| is_first && at.hlc <= frozen.oldest && value.is_none();
    let places = layer.ordered_places();
    for (index, place) in places.iter().enumerate() {
        if index.is_multiple_of(TOUCHED_AT_ONCE) {
            layer.touch(&places[index..places.len().min(index + TOUCHED_AT_ONCE)], oldest);
        }
        let (key, newest) = layer.newest_at(*place);
        if let Some(geometry) = &geometry
            && (file.is_full(geometry.file_bytes) || cuts.first().is_some_and(|cut| cut.as_bytes() <= key))
        {
            cuts = &cuts[cuts.partition_point(|cut| cut.as_bytes() <= key)..];
            if written > 0 {
                parts.extend(writing.end_file(file)?);
                file = writing.begin_versions(layer.keys() as u64)?;
            }
        }
        let mut writes_newest = !is_void(&newest.version());
        if newest.kept_before(oldest).is_some() {
            versions.clear();
            versions.extend(layer.kept_at(*place, oldest));
            versions.reverse();
            if let Some(retained) = &mut retained {
                retained.add(key, &versions);
            } else {
                for (at, value) in versions[..versions.len() - 1].iter().copied().skip_while(is_void) {
                    file.add(key, at, value)?;
                    written += 1;
                    writes_newest = true;
                }
            }
        }
        if writes_newest {
            file.add(key, newest.at, newest.value)?;
            written += 1;
        }
    }
    parts.extend(writing.end_file(file)?);
    if let Some(run) = Run::new(parts, false) {
        writing.next.versions.insert(0, run);
    }
    Ok(written)
}

/// Writes outcomes into a run. Returns how many there are.
fn write_outcomes(writing: &mut Writing<'_>, outcomes: &OutcomeTable) -> Result<u64, StoreError> {
    let count = outcomes.count() as u64;
    if count == 0 {
        return Ok(0);
    }
    // Ids begin with their time, so later ones lie behind the run, unless a client's clock is
    // ahead. Only then is a filter worth its memory, which it takes until the outcomes expire.
    let present_ms = writing.next.state.evaluated.plus(CLOCKS_DIFFER).unix_millis();
    let ahead = TransactionId::from_parts(present_ms, [u8::MAX; 10]);
    let is_ahead = outcomes.highest() > Some(ahead);
    let mut run = writing.begin_file(if is_ahead { count } else { 0 })?;
    let mut value = Vec::new();
    for (id, ended) in outcomes.behind(None) {
        let settled = Settled { id, ended };
        settled.write_value(&mut value);
        run.add(&outcome_key(settled.id), settled.ended.effective, Some(&value))?;
    }
    if let Some(run) = writing.end_outcomes(run)? {
        writing.next.outcomes.insert(0, run);
    }
    Ok(count)
}

/// Removes runs in which all outcomes are expired. Returns how many outcomes these are.
fn expire_outcomes(writing: &mut Writing<'_>) -> u64 {
    let evaluated_ms = writing.next.state.evaluated.unix_millis();
    let end_ms = evaluated_ms.saturating_sub(OUTCOME_WINDOW.as_millis() as u64);
    // An id begins with its 48 bits of milliseconds.
    let end = (u128::from(end_ms) << 80).to_be_bytes();
    let expired = writing
        .next
        .outcomes
        .extract_if(.., |run| run.last().as_bytes() < &end[..]);
    expired.take(EXPIRED_AT_ONCE).map(|run| run.totals.rows).sum()
}
