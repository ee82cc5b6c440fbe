//! Where a handle or a front sends a call, so that it involves as few groups as possible.

use crate::groups::seating::check_late;
use crate::groups::{Claims, Layout, Rule};
use crate::id::{GroupId, TransactionId};
use crate::key::{Key, Value};
use crate::thunk::Registry;
use crate::time::Hlc;
use crate::transaction::{Footprint, ThunkId, Transaction};
use std::sync::Arc;

/// Where a call of the program belongs.
#[derive(Clone, Copy, Debug)]
pub struct Steering {
    /// The group at whose members it is best submitted.
    pub group: GroupId,
    /// An id whose home is that group.
    pub id: TransactionId,
    /// The partition of its first key, which the handle sends along with the call.
    pub partition: Option<u64>,
}

/// Finds where a call belongs, with an id near `id`. The thunk may run up to its first key.
pub fn destination(registry: &Registry, id: TransactionId, called: (&ThunkId, &Value)) -> Option<Steering> {
    let layout = Layout::of(registry)?;
    let (group, partition) = layout.destination(registry, id, called)?;
    let id = layout.id_at_home(id, group);
    Some(Steering { group, id, partition })
}

/// The partition that a handle would have sent along with a transaction.
pub fn first_partition(layout: &Layout, registry: &Registry, transaction: &Transaction) -> Option<u64> {
    let call = &transaction.call;
    if !call.is_open() || !call.is_of_program() {
        return None;
    }
    layout
        .destination(registry, transaction.id, (&call.thunk, &call.arguments))?
        .1
}

/// Whether the choice of an id can keep a call within its group.
pub fn steers_ids(registry: &Registry) -> bool {
    Layout::of(registry).is_some_and(|layout| !layout.is_uniform())
}

/// Gives a transaction the home that a front gives it in a cluster that began at the current level.
pub fn mark_home(layout: &Layout, transaction: &mut Transaction) {
    if !layout.is_uniform() && transaction.call.is_declared_by_program() {
        layout.mark_home(transaction);
    }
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
