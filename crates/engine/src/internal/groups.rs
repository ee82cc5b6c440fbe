//! What shells and models need of partitions and claims.

pub use plimsoll_core::groups::implied::{implied_rules, rule_mistake};
use std::sync::Arc;

use crate::replica::DiskState;
pub use crate::replica::partition::{load_groups, save_groups};
use plimsoll_core::groups::seating::check_late;
use plimsoll_core::groups::{Claims, Given, GroupMap, Layout, Note, Rule};
use plimsoll_core::id::{GroupId, TransactionId};
use plimsoll_core::key::{Key, Value};
use plimsoll_core::record::{Header, Route};
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Footprint, ThunkId, Transaction};
use plimsoll_protocol::decree::Decree;

/// Where a call of the program belongs.
#[derive(Clone, Copy, Debug)]
pub struct Steering {
    /// The group at whose members it is best submitted.
    pub group: GroupId,
    /// An id whose home is that group.
    pub id: TransactionId,
    /// See [`Call::Submit`](super::engine::Call::Submit).
    pub partition: Option<u64>,
}

/// Finds that out, with an id near `id`. The thunk may run up to its first key.
pub fn destination(registry: &Registry, id: TransactionId, called: (&ThunkId, &Value)) -> Option<Steering> {
    let layout = Layout::of(registry)?;
    let (group, partition) = layout.destination(registry, id, called)?;
    let id = layout.id_at_home(id, group);
    Some(Steering { group, id, partition })
}

/// An id near `id` whose home is `group`, so that a call within that group involves no other.
pub fn id_at_home(layout: &Layout, id: TransactionId, group: GroupId) -> TransactionId {
    layout.id_at_home(id, group)
}

/// The partition that a handle would have sent along with a transaction.
pub fn first_partition(layout: &Layout, registry: &Registry, transaction: &Transaction) -> Option<u64> {
    let call = Some(Header::of(transaction).call).filter(|call| call.is_open() && call.is_of_program())?;
    layout
        .destination(registry, transaction.id, (&call.thunk, &call.arguments()))?
        .1
}

/// Whether the choice of an id can keep a call within its group.
pub fn steers_ids(registry: &Registry) -> bool {
    Layout::of(registry).is_some_and(|layout| !layout.is_uniform())
}

/// Gives a transaction the home that a front gives it in a cluster that began at the current level.
pub fn mark_home(layout: &Layout, transaction: &mut Transaction) {
    if !layout.is_uniform() && Header::of(transaction).call.is_declared_by_program() {
        layout.mark_home(transaction);
    }
}

/// Whether a logged call of the program has another home than its id gives (I-34).
pub fn has_wrong_home(layout: &Arc<Layout>, time: Hlc, transaction: &Transaction) -> bool {
    let call = Header::of(transaction).call;
    !layout.is_uniform()
        && call.is_of_program()
        && call.run().is_none()
        && Route::of(transaction, map_at(layout, time)).home != layout.home_of(transaction.id)
}

/// Marks a transaction as a front does after a dry run that has `touched` this, and these misses.
pub fn claim(layout: &Layout, transaction: &mut Transaction, touched: Footprint, missed: &[Key]) {
    let mut claims = Claims::default();
    claims.add(layout.map(), touched);
    for (number, key) in missed.iter().enumerate() {
        claims.widen(layout.map(), key, number == 0);
    }
    layout.mark_claims(transaction, &mut claims, None);
}

/// The late rules that the handles of `registry` have been told of.
pub fn late_rules(registry: &Registry) -> Vec<Rule> {
    Layout::of(registry).map_or(Vec::new(), |layout| layout.late_rules().to_vec())
}

/// The layout of a handle that learns of these late rules; `None` unless they are possible and new.
pub fn with_late_rules(layout: &Arc<Layout>, rules: &[Rule]) -> Option<Arc<Layout>> {
    let are_new = rules.len() > layout.late_rules().len() && check_late(rules, layout.map().all().len()).is_ok();
    are_new.then(|| Arc::clone(layout).remapped(Hlc::ZERO, rules))
}

/// The layout after the next decree of the root group, or after one that it has seen before.
pub fn after_decree(layout: &Arc<Layout>, decree: &Decree) -> Arc<Layout> {
    layout.after(decree.seating())
}

/// The map of the records at a time.
pub fn map_at(layout: &Arc<Layout>, time: Hlc) -> &GroupMap {
    layout.at(time).map()
}

/// For how many keys a runner has to look up its own writes, if these are start values.
pub fn start_values_in(given: &Given) -> Option<usize> {
    match given.note()? {
        Note::Starts(unsettled) => Some(unsettled.len()),
        _ => None,
    }
}

/// How many writes in other groups `group` may have to remember of a transaction.
pub fn remembered_of(layout: &Layout, group: GroupId, Transaction { footprint, .. }: &Transaction) -> usize {
    let is_foreign = |key: &&Key| layout.map().owner(key) != group;
    match Route::is_link(footprint, group) {
        true => footprint.writes.iter().filter(is_foreign).count(),
        false => 0,
    }
}

/// Gives the cache of a group's state another size.
pub fn resize_cache(state: &mut DiskState, bytes: usize) {
    state.resize_cache(bytes);
}
