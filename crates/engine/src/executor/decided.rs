//! What a record's result is if its thunk is not to decide that. The engine and every tool that
//! replays a log ask here, so they cannot differ.

use std::collections::BTreeSet;

use super::serial::SerialExecutor;
use plimsoll_core::handoff::Voiding;
use plimsoll_core::record::Header;
use plimsoll_core::thunk::Effects;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, Transaction};
use plimsoll_store::Versions;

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

/// What is known of records from before: by decrees, and from journals.
pub(crate) trait EarlierResults {
    fn decreed(&self, at: Timestamp, transaction: &Transaction) -> Option<Effects>;

    fn journalled(&self, at: Timestamp, transaction: &Transaction) -> Option<Effects>;
}

impl<V: Versions> SerialExecutor<V> {
    /// The effects of the next record if it is void or skipped, or if a journal has its result.
    pub(crate) fn recall(&self, (at, header): (Timestamp, &Header<'_>), known: &dyn EarlierResults) -> Option<Effects> {
        if self.is_void(header) {
            return Some(Effects::void());
        }
        // A held result stays in its node's journal after the others have voided it, so the
        // decrees come first.
        let decreed = known.decreed(at, header.transaction);
        decreed.or_else(|| known.journalled(at, header.transaction))
    }

    #[inline]
    pub(super) fn is_void(&self, header: &Header<'_>) -> bool {
        header.is_void(self.active.as_ref().map(|active| active.build)) || self.is_fenced && header.is_fenced_out()
    }
}
