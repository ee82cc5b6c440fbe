//! Decides what happens to a record: whether its thunk runs, and whether its result may be applied.
//! The worker, its helpers and every tool that replays a log ask here, so they cannot differ.

use std::collections::BTreeSet;

use super::computed::Computed;
use super::serial::SerialExecutor;
use plimsoll_core::record::Voiding;
use plimsoll_core::thunk::Effects;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, Transaction};
use plimsoll_store::Versions;

/// What happens to a record. The first of these cases that applies is the decision.
///
/// A poison transaction and a thunk that is not registered are no cases, because they decide no
/// result. They only keep this process from running a thunk, and stop evaluation before all records
/// of that time: see [`BatchRun::stop_before`](super::BatchRun::stop_before) and
/// [`lacking`](super::lacking).
#[derive(Debug)]
pub(crate) enum Decision {
    /// The outcomes of ids decide it: its id is repeated, taken or too old, or it asks about
    /// another id. This comes first, so that a repeated id gets its first outcome even if the
    /// record is void.
    Settled(Computed),
    /// It is void or skipped, by a switch, the fence of a restore, or a decree. This comes before
    /// the journal, where a held result stays after the other members have voided it.
    Discarded(Effects),
    /// It waits for the result of this build, since only its own build may run it.
    Awaited(Build),
    /// Its result goes into the journal, and is not applied until a majority has it.
    Held(Source),
    /// Its result may be applied at once.
    Ready(Source),
}

/// Where the effects of a record's thunk come from. The first that applies is taken.
#[derive(Debug)]
pub(crate) enum Source {
    /// The thunk has run in an earlier process or on another replica, and does not run again.
    Journal(Effects),
    /// The thunk runs here, once the caller has written the crash marker.
    Thunk,
    /// The same, with this process standing in for the record's build.
    StandIn,
}

/// When this replica may apply the result of a record's thunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Release {
    AtOnce,
    AfterMajority,
}

impl Decision {
    /// Whether the result is known without a thunk.
    pub(crate) fn has_result(&self) -> bool {
        match self {
            Self::Settled(_) | Self::Discarded(_) => true,
            Self::Held(source) | Self::Ready(source) => matches!(source, Source::Journal(_)),
            Self::Awaited(_) => false,
        }
    }
}

/// What is known of records from before: by decrees, and from journals.
pub(crate) trait EarlierResults {
    fn decreed(&self, at: Timestamp, transaction: &Transaction) -> Option<Effects>;

    fn journalled(&self, at: Timestamp, transaction: &Transaction) -> Option<Effects>;

    /// Whether this process runs the record in place of its build.
    fn stands_in(&self, at: Timestamp, build: Build) -> bool;
}

impl<V: Versions> SerialExecutor<V> {
    /// What happens to a record if it is applied next. This only reads, and runs no thunk. The
    /// decision is worthless if the versions have failed meanwhile.
    #[inline]
    pub(crate) fn decide(
        &self,
        at: Timestamp,
        transaction: &Transaction,
        known: &impl EarlierResults,
        release: Release,
    ) -> Decision {
        match self.compute_without_thunk(at, transaction) {
            Some(computed) => Decision::Settled(computed),
            None => self.decide_after_id(at, transaction, known, release),
        }
    }

    /// The same without the case [`Decision::Settled`], for a caller that checks the id itself.
    /// With groups only the id's home can do that, and it tells the others in its contribution.
    #[inline]
    pub(crate) fn decide_after_id(
        &self,
        at: Timestamp,
        transaction: &Transaction,
        known: &impl EarlierResults,
        release: Release,
    ) -> Decision {
        if self.is_void(transaction) {
            return Decision::Discarded(Effects::void());
        }
        if let Some(effects) = known.decreed(at, transaction) {
            return Decision::Discarded(effects);
        }
        let source = match known.journalled(at, transaction) {
            Some(effects) => Source::Journal(effects),
            None => match self.registry().foreign(transaction) {
                None => Source::Thunk,
                Some(build) if known.stands_in(at, build) => Source::StandIn,
                Some(build) => return Decision::Awaited(build),
            },
        };
        // A voiding takes only records that name a build, so no other result needs a majority.
        if release == Release::AfterMajority && transaction.header.build.is_some() {
            return Decision::Held(source);
        }
        Decision::Ready(source)
    }

    #[inline]
    pub(super) fn is_void(&self, transaction: &Transaction) -> bool {
        transaction.is_void(self.active.as_ref().map(|active| active.build))
            || self.is_fenced && transaction.is_fenced_out()
    }
}

/// What the decrees of the root group have made of records.
#[derive(Debug, Default)]
pub(crate) struct Decreed {
    /// Each with the start of the epoch that its decree begins, ascending.
    voided: Vec<(Voiding, Hlc)>,
    skipped: BTreeSet<Timestamp>,
}

impl Decreed {
    pub(crate) fn void(&mut self, voiding: Voiding, start: Hlc) {
        assert!(
            self.voided.last().is_none_or(|(_, last)| *last <= start),
            "decrees come in their order"
        );
        self.voided.push((voiding, start));
    }

    pub(crate) fn skip(&mut self, record: Timestamp) {
        self.skipped.insert(record);
    }

    /// The effects that a decree has given a record, in place of those of its thunk.
    pub(crate) fn effects(&self, at: Timestamp, transaction: &Transaction) -> Option<Effects> {
        if self.skipped.contains(&at) {
            return Some(Effects::aborted(Abort::Skipped, 0));
        }
        let mut since = self.voided.iter().rev().take_while(|(_, start)| at.hlc <= *start);
        since
            .any(|(voiding, _)| voiding.covers(at, transaction))
            .then(Effects::void)
    }

    /// Whether an epoch that has ended with a voiding lies between two records.
    pub(super) fn has_voiding_between(&self, earlier: Timestamp, later: Timestamp) -> bool {
        let mut starts = self.voided.iter().map(|(_, start)| start);
        starts.any(|start| (earlier.hlc..later.hlc).contains(start))
    }
}
