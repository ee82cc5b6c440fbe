//! Where records belong in a database with groups, as checkers and models work it out.

use plimsoll_core::groups::{Given, Layout, Note};
use plimsoll_core::id::GroupId;
use plimsoll_core::key::Key;
use plimsoll_core::record::Route;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::Transaction;
use std::sync::Arc;

/// Whether a logged call of the program has another home than its id gives (I-34).
pub fn has_wrong_home(layout: &Arc<Layout>, time: Hlc, transaction: &Transaction) -> bool {
    let call = &transaction.call;
    !layout.is_uniform()
        && call.is_of_program()
        && call.run().is_none()
        && Route::of(transaction, layout.at(time).map()).home != layout.home_of(transaction.id)
}

/// For how many keys a runner has to look up its own writes, if these are start values.
pub fn start_values_in(given: &Given) -> Option<usize> {
    match given.note()? {
        Note::Starts(unsettled) => Some(unsettled.len()),
        _ => None,
    }
}

/// How many writes in other groups `group` may have to remember of a transaction.
pub fn remembered_of(layout: &Layout, group: GroupId, transaction: &Transaction) -> usize {
    if !transaction.is_link() || transaction.header.placement.runner != Some(group) {
        return 0;
    }
    let is_foreign = |key: &&Key| layout.map().owner(key) != group;
    transaction.footprint.writes.iter().filter(is_foreign).count()
}
