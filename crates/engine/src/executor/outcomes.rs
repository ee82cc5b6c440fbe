//! The outcomes of transaction ids. They make it harmless to submit an id twice.
//!
//! Everything here depends on ids and timestamps alone, so every replica decides alike (invariant
//! I-10). An outcome may be forgotten once every id of that age is refused.

use std::ops::ControlFlow;

use plimsoll_core::id::TransactionId;
use plimsoll_core::limits::{ID_AHEAD_MAX, OUTCOME_WINDOW};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Abort, Ended};
use plimsoll_store::versions::{DiskVersions, Flush, FlushReport, Flushed, Standing};
use plimsoll_store::{History, OutcomeTable, OutcomeVisitor, StoreError, Versions};

/// The first outcome of every id within the window, except those that are on disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outcomes {
    /// The outcomes that no flush has received yet.
    unflushed: OutcomeTable,
    /// The outcomes in the flush that has not ended.
    flushing: OutcomeTable,
    /// The outcomes of the last flush. They are dropped slice by slice, so that no batch waits for
    /// all of them.
    spent: OutcomeTable,
    /// Where a restore has marked the database, and the time in milliseconds before which ids are
    /// not taken from there on.
    restored: Option<(Hlc, u64)>,
}

impl Outcomes {
    /// The first outcome of `id` and where it took effect.
    fn first(&self, id: TransactionId) -> Option<Ended> {
        self.unflushed.get(id).or_else(|| self.flushing.get(id))
    }

    /// Whether `id` may take effect at `at`: it is neither older than outcomes are kept nor from
    /// the future.
    ///
    /// The caller must check this before it calls [`first`](Outcomes::first), which says nothing
    /// reliable of an id that is too old.
    pub(crate) fn check_age(id: TransactionId, at: Hlc) -> Result<(), Abort> {
        let (made_ms, at_ms) = (id.unix_millis(), at.unix_millis());
        let window_ms = OUTCOME_WINDOW.as_millis() as u64;
        if made_ms.saturating_add(window_ms) < at_ms {
            return Err(Abort::Expired {
                age_ms: at_ms - made_ms,
                window_ms,
            });
        }
        let limit_ms = ID_AHEAD_MAX.as_millis() as u64;
        if made_ms > at_ms.saturating_add(limit_ms) {
            return Err(Abort::FromFuture {
                ahead_ms: made_ms - at_ms,
                limit_ms,
            });
        }
        Ok(())
    }

    /// Whether `id` would be refused as expired at every timestamp above `evaluated`.
    pub(crate) fn is_expired(id: TransactionId, evaluated: Hlc) -> bool {
        matches!(Self::check_age(id, evaluated), Err(Abort::Expired { .. }))
    }

    /// Notes the mark of a [restore](plimsoll_core::thunk::Restoring) at `at`.
    pub(super) fn on_restored(&mut self, at: Hlc, since_ms: u64) {
        self.restored = Some((at, since_ms.min(at.unix_millis())));
    }

    /// Why `id` is refused at `at` unless it has an outcome: it was made before a restore.
    pub(super) fn before_restore(&self, id: TransactionId, at: Hlc) -> Option<Abort> {
        let (_, since_ms) = self
            .restored
            .filter(|(marked, since_ms)| *marked <= at && id.unix_millis() < *since_ms)?;
        Some(Abort::Expired {
            age_ms: at.unix_millis() - id.unix_millis(),
            window_ms: at.unix_millis() - since_ms,
        })
    }

    /// Keeps the first outcome of `id`.
    pub(crate) fn insert(&mut self, id: TransactionId, ended: Ended) {
        self.unflushed.insert(id, ended);
    }

    /// About how many bytes a flush of these outcomes would write.
    pub(super) fn unflushed_bytes(&self) -> u64 {
        self.unflushed.bytes()
    }

    /// Begins a flush of `versions`, with the new outcomes since the last one.
    pub(super) fn begin_flush(&mut self, versions: &mut DiskVersions, standing: Standing) -> Flush {
        assert_eq!(self.flushing.count(), 0, "a flush begins before the last one has ended");
        self.flushing = std::mem::take(&mut self.unflushed);
        versions.begin_flush(self.flushing.clone(), standing)
    }

    /// Ends the flush. Its outcomes are found on disk from now on, or else go with the next flush.
    pub(super) fn end_flush(
        &mut self,
        versions: &mut DiskVersions,
        flushed: Flushed,
    ) -> Result<FlushReport, StoreError> {
        let (report, outcomes) = (versions.end_flush(flushed), std::mem::take(&mut self.flushing));
        match report {
            Ok(_) => self.spent = outcomes,
            Err(_) => {
                let newer = std::mem::replace(&mut self.unflushed, outcomes);
                self.unflushed.absorb(&newer);
            }
        }
        report
    }

    /// Forgets outcomes of ids that would be refused as expired at every timestamp above
    /// `evaluated`, and some of those that are on disk.
    pub(crate) fn expire(&mut self, evaluated: Hlc) {
        while self.unflushed.drop_first_slice_if(|id| Self::is_expired(id, evaluated)) {}
        self.spent.drop_first_slice_if(|_| true);
    }

    /// The outcomes that count at the evaluated bound `evaluated`, by id, beginning behind `after`.
    /// They do not depend on when [`expire`](Outcomes::expire) was called.
    fn history(&self, evaluated: Hlc, after: Option<TransactionId>) -> impl Iterator<Item = (TransactionId, Ended)> {
        assert_eq!(self.flushing.count(), 0, "no checkpoint has a flush under way");
        let outcomes = self.unflushed.behind(after);
        outcomes.skip_while(move |(id, _)| Self::is_expired(*id, evaluated))
    }
}

/// All known outcomes: those in memory, and those on disk beside the versions.
pub(super) struct Ledger<'a, V> {
    pub(super) outcomes: &'a Outcomes,
    pub(super) versions: &'a V,
}

impl<V: Versions> Ledger<'_, V> {
    /// The first outcome of `id` and where it took effect, see [`Outcomes::check_age`].
    pub(super) fn first(&self, id: TransactionId) -> Option<Ended> {
        self.outcomes.first(id).or_else(|| self.versions.outcome(id))
    }
}

impl<V: History> Ledger<'_, V> {
    /// Shows the outcomes that count at the evaluated bound, by id, beginning behind `after`, until
    /// `visit` breaks.
    pub(super) fn history(&self, after: Option<TransactionId>, visit: &mut OutcomeVisitor<'_>) {
        let evaluated = self.versions.evaluated();
        let mut in_memory = self.outcomes.history(evaluated, after).peekable();
        let mut flow = ControlFlow::Continue(());
        self.versions.settled(after, &mut |id, ended| {
            while let Some((young, ended)) = in_memory.next_if(|(young, _)| *young <= id) {
                flow = visit(young, &ended);
                if flow.is_break() || young == id {
                    return flow;
                }
            }
            if !Outcomes::is_expired(id, evaluated) {
                flow = visit(id, ended);
            }
            flow
        });
        if flow.is_continue() {
            let _ = in_memory.try_for_each(|(id, ended)| visit(id, &ended));
        }
    }
}
