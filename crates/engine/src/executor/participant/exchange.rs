//! What a group that has run a record got from the others, and what a thunk sees of that.

use super::claimed::Claimed;
use super::views::{Own, Whole};
use plimsoll_core::capture::{Found, Read};
use plimsoll_core::codec::encoded_len;
use plimsoll_core::groups::{Given, GroupMap};
use plimsoll_core::id::GroupId;
use plimsoll_core::thunk::View;
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::{Footprint, Outcome, Transaction};

/// What an exchange takes in memory beside its rows: its fields, and its smallest allocations.
const OVERHEAD_BYTES: usize = 384;

/// The contributions to one record. With the group's own state they are all inputs of its thunk.
#[derive(Clone, Debug)]
pub(crate) struct Exchange {
    pub(crate) at: Timestamp,
    pub(crate) received: Vec<(GroupId, Given)>,
    /// Only the home keeps the outcome of the id, and that may be another group.
    pub(crate) outcome: Outcome,
}

impl Exchange {
    pub(crate) fn weight(&self) -> usize {
        let outcome = match &self.outcome {
            Outcome::Committed(output) => output.as_bytes().len(),
            Outcome::Aborted(abort) => encoded_len(abort),
        };
        OVERHEAD_BYTES + outcome + self.received.iter().map(|(_, given)| given.weight()).sum::<usize>()
    }
}

/// Shows `run` what the thunk of a record has seen in `group`, whose `state` is that below the
/// record.
pub(crate) fn as_seen_by<T>(
    (group, map): (GroupId, &GroupMap),
    transaction: &Transaction,
    received: &[(GroupId, Given)],
    state: &dyn View,
    run: impl FnOnce(&dyn View) -> T,
) -> T {
    let placement = &transaction.header.placement;
    let whole = Whole {
        own: Own { group, map, state },
        footprint: &transaction.footprint,
        is_open: placement.open_in == Some(group),
        received,
        given: None,
    };
    match placement.runner {
        Some(_) => run(&Claimed::new(whole, transaction, None)),
        None => run(&whole),
    }
}

/// What a thunk that may touch all keys of `group` finds in its `state`.
pub(crate) fn read_in((group, map): (GroupId, &GroupMap), state: &dyn View, read: &Read) -> Found {
    read.of(&Whole {
        own: Own { group, map, state },
        footprint: &Footprint::new(),
        is_open: true,
        received: &[],
        given: None,
    })
}
