//! Which transactions are on the disks of a majority: every answer must rest on that.
//!
//! This module looks at disks, memberships and answers, and knows nothing of how nodes reach them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use plimsoll::id::{Epoch, GroupId, NodeId, TransactionId};
use plimsoll_core::groups::{Layout, Route};
use plimsoll_core::transaction::{Outcome, Record};
use plimsoll_protocol::LogEntry;

/// Nodes by their places, one bit each.
type Nodes = u128;

/// An epoch of one group.
type Part = (GroupId, Epoch);

fn bits(nodes: &[NodeId]) -> Nodes {
    nodes.iter().map(|node| 1 << (node.number() - 1)).sum()
}

/// For every transaction, the nodes whose disks have synced it, by the epoch of the record.
#[derive(Default)]
pub(super) struct Durability {
    /// There is nearly always only one epoch.
    held: BTreeMap<TransactionId, Vec<(Part, Nodes)>>,
    members: BTreeMap<Part, Nodes>,
    /// With groups: their first members, and the groups of each transaction.
    /// With the late rules of all decrees that are on some disk.
    pub(super) layout: Rc<RefCell<Option<Arc<Layout>>>>,
    /// Its records differ in them if it was submitted again under another build.
    routes: BTreeMap<TransactionId, Vec<Route>>,
}

impl Durability {
    pub(super) fn new(layout: Option<Arc<Layout>>) -> Self {
        Self {
            layout: Rc::new(RefCell::new(layout)),
            ..Self::default()
        }
    }

    /// Notes the members of an epoch. Panics beyond 128 nodes.
    pub(super) fn on_epoch(&mut self, epoch: Epoch, members: impl Iterator<Item = usize>) {
        let members = || members.fold(0, |nodes, node| nodes | 1 << node);
        self.members.entry((GroupId::ROOT, epoch)).or_insert_with(members);
    }

    /// Notes the members that the decrees among these entries give to groups that own keys.
    pub(super) fn on_decrees(&mut self, entries: &[LogEntry]) {
        for entry in entries {
            if let (LogEntry::Decree(decree), Some(layout)) = (entry, &mut *self.layout.borrow_mut()) {
                *layout = layout.after(decree.seating());
            }
            if let LogEntry::Of(group, entry) = entry
                && let LogEntry::Decree(decree) = &**entry
            {
                self.members.insert((*group, decree.epoch), bits(&decree.members));
            }
        }
    }

    /// Notes that the disk of `node` has synced a record of the transaction.
    pub(super) fn on_record(&mut self, node: usize, part: Part, Record { hlc, transaction }: &Record) {
        if let Some(layout) = &*self.layout.borrow() {
            let (routes, route) = (
                self.routes.entry(transaction.id).or_default(),
                Route::of(transaction, layout.at(*hlc).map()),
            );
            if routes
                .iter()
                .all(|known| (known.home, known.participants) != (route.home, route.participants))
            {
                routes.push(route);
            }
        }
        self.on_synced(node, part, transaction.id);
    }

    fn on_synced(&mut self, node: usize, part: Part, id: TransactionId) {
        let held = self.held.entry(id).or_default();
        match held.iter_mut().find(|(of, _)| *of == part) {
            Some((_, nodes)) => *nodes |= 1 << node,
            None => held.push((part, 1 << node)),
        }
    }

    /// How many disks hold a transaction.
    pub(super) fn holders(&self, id: TransactionId) -> usize {
        self.nodes(id).count_ones() as usize
    }

    /// Whether the disk of `node` holds a transaction.
    pub(super) fn is_on(&self, node: usize, id: TransactionId) -> bool {
        self.nodes(id) & (1 << node) != 0
    }

    fn nodes(&self, id: TransactionId) -> Nodes {
        let held = self.held.get(&id).into_iter().flatten();
        held.fold(0, |all, (_, nodes)| all | nodes)
    }

    /// Checks a transaction that is being answered, in all groups on which its outcome rests. The
    /// home alone may abort it for its id.
    pub(super) fn check(&self, id: TransactionId, outcome: &Outcome) -> Result<(), String> {
        let checked = self
            .routes
            .get(&id)
            .into_iter()
            .flatten()
            .map(|route| self.check_along(route, id, outcome));
        checked
            .reduce(Result::or)
            .unwrap_or_else(|| self.check_in(GroupId::ROOT, id))
    }

    fn check_along(&self, route: &Route, id: TransactionId, outcome: &Outcome) -> Result<(), String> {
        let counts = |group: &GroupId| *group == route.home || matches!(outcome, Outcome::Committed(_));
        route
            .participants
            .iter()
            .filter(counts)
            .try_for_each(|group| self.check_in(group, id).map_err(|what| format!("in {group}: {what}")))
    }

    /// Returns an error if there is no epoch in which a majority of the group's members holds a
    /// record of the transaction. The error says how many disks hold it.
    fn check_in(&self, group: GroupId, id: TransactionId) -> Result<(), String> {
        let mut counts = Vec::new();
        for ((_, epoch), nodes) in self
            .held
            .get(&id)
            .into_iter()
            .flatten()
            .filter(|((of, _), _)| *of == group)
        {
            let first = self
                .layout
                .borrow()
                .as_ref()
                .map_or(0, |layout| bits(layout.members(group)));
            let members = self.members.get(&(group, *epoch)).copied().unwrap_or(first);
            let (disks, of) = ((nodes & members).count_ones(), members.count_ones());
            if 2 * disks > of {
                return Ok(());
            }
            counts.push(format!("{disks} of {of} disks hold it in {epoch}"));
        }
        let counts = match counts.is_empty() {
            true => "no disk holds it".to_owned(),
            false => counts.join(", "),
        };
        Err(format!("answers {id} while {counts}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: TransactionId = TransactionId::from_u128(7);

    #[test]
    fn an_answer_rests_on_a_majority_of_disks() {
        let mut durability = Durability::default();
        durability.on_epoch(Epoch::FIRST, 0..3);
        assert!(durability.check_in(GroupId::ROOT, ID).is_err());
        durability.on_synced(1, (GroupId::ROOT, Epoch::FIRST), ID);
        durability.on_synced(1, (GroupId::ROOT, Epoch::FIRST), ID);
        let counts = format!("answers {ID} while 1 of 3 disks hold it in {}", Epoch::FIRST);
        assert_eq!(durability.check_in(GroupId::ROOT, ID), Err(counts));
        durability.on_synced(0, (GroupId::ROOT, Epoch::FIRST), ID);
        assert_eq!(durability.check_in(GroupId::ROOT, ID), Ok(()));
    }

    #[test]
    fn disks_of_nodes_that_are_no_members_do_not_count_and_neither_do_those_of_two_epochs_together() {
        let second = Epoch::FIRST.next();
        let mut durability = Durability::default();
        durability.on_epoch(Epoch::FIRST, 0..3);
        durability.on_epoch(second, 1..4);
        durability.on_synced(0, (GroupId::ROOT, Epoch::FIRST), ID);
        durability.on_synced(3, (GroupId::ROOT, Epoch::FIRST), ID);
        durability.on_synced(1, (GroupId::ROOT, second), ID);
        assert!(durability.check_in(GroupId::ROOT, ID).is_err());
        durability.on_synced(3, (GroupId::ROOT, second), ID);
        assert_eq!(durability.check_in(GroupId::ROOT, ID), Ok(()));
        assert_eq!((durability.holders(ID), durability.is_on(2, ID)), (3, false));
    }
}
