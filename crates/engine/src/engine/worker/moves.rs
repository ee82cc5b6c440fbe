//! The replicas that a worker begins beside that of the root group, and deletes as groups move.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::Worker;
use super::replica::Replica;
use crate::engine::state::shared::Shared;
use crate::executor::Computed;
use crate::replica::ReplicaState;
use plimsoll_core::groups::Layout;
use plimsoll_core::handoff::Batch;
use plimsoll_core::id::GroupId;
use plimsoll_core::maps::IntoMap;
use plimsoll_core::thunk::Registry;
use plimsoll_core::time::Hlc;
use plimsoll_protocol::host::News;
use plimsoll_store::StoreError;

/// Where a shell keeps the states of the groups that come and go.
pub trait GroupStores<S>: fmt::Debug + Send {
    /// Makes an empty state for a group that has none.
    ///
    /// # Errors
    ///
    /// The medium fails.
    fn create(&self, group: GroupId, registry: Arc<Registry>) -> Result<S, StoreError>;

    /// Durably removes whatever there is of a group.
    ///
    /// # Errors
    ///
    /// The medium fails.
    fn delete(&self, group: GroupId) -> Result<(), StoreError>;

    /// Gives a state its share of the cache, now that the process holds so many groups.
    fn divide(&self, _state: &mut S, _groups: usize) {}
}

impl<S: ReplicaState> Worker<S> {
    /// Makes this the worker of a process with groups, before anything else is done with it. Its
    /// own state is the root group's, and gets the map if it is new.
    ///
    /// # Errors
    ///
    /// The root group's state has failed.
    ///
    /// # Panics
    ///
    /// `states` are not those of the groups that the layout gives to this node.
    pub fn with_groups(mut self, layout: &Arc<Layout>, states: BTreeMap<GroupId, S>) -> Result<Self, StoreError> {
        let may_move = layout.seating().is_some();
        let are_those_held = layout.held_by(self.node) == states.keys().copied().collect();
        assert!(may_move || are_those_held, "each group has a state");
        let is_lost = self.state().on_disk().is_some_and(|state| state.is_unusable());
        if self.evaluated() == Hlc::ZERO && !is_lost && (may_move || layout.fronts().contains(&self.node)) {
            let (mut root, map) = (self.shared.write(), Computed::of_map(layout.map(), Hlc::ZERO));
            let (records, upto) = (Vec::new(), map.settlement().record.hlc);
            let bound = Batch { records, upto };
            let mut run = root.executor().begin(&bound);
            root.apply(&mut run, map);
            root.finish(run)?;
        }
        self.shared.pipeline().set_layout(Arc::clone(layout));
        let add = |(group, state)| (group, self.add(group, state));
        let states = states.into_iter().map(add).into_map();
        self.shared.set_groups(Arc::clone(layout), states);
        Ok(self)
    }

    fn add(&mut self, group: GroupId, state: S) -> Arc<Shared<S>> {
        if let Some((state, alarm)) = state.on_disk().zip(self.shared.pipeline().damage.alarm()) {
            state.versions().tolerate(alarm);
        }
        let shared = Shared::new(group, state, self.pipeline());
        let replica = Replica::start(self.node, Arc::clone(&shared));
        assert!(self.replicas.insert(group, replica).is_none(), "{group} is here twice");
        self.on_replicas_changed();
        shared
    }

    /// Lets groups move to this process, and away from it. Deletes what a crash has left of the
    /// groups that it does not hold.
    ///
    /// # Errors
    ///
    /// The medium fails.
    pub fn moving(self, stores: Box<dyn GroupStores<S>>) -> Result<Self, StoreError> {
        let layout = self.shared.layout();
        let all = layout.map(|layout| layout.map().all()).unwrap_or_default();
        let mut elsewhere = all.iter().filter(|group| !self.replicas.contains_key(group));
        elsewhere.try_for_each(|group| stores.delete(group))?;
        let stores = Some(stores);
        Ok(Self { stores, ..self })
    }

    fn stores(&self) -> &dyn GroupStores<S> {
        self.stores
            .as_deref()
            .expect("a shell whose groups move has given their stores")
    }

    pub(super) fn create(&mut self, group: GroupId) -> Result<(), StoreError> {
        let registry = self.state().executor().shared_registry();
        let state = self.stores().create(group, registry)?;
        let shared = self.add(group, state);
        self.shared.set_group(group, Some(shared));
        Ok(())
    }

    /// Deletes the replicas that the host has given up, except one whose flush is being written.
    pub(super) fn delete_given_up(&mut self, news: &mut Vec<(GroupId, News)>) -> Result<(), StoreError> {
        for group in self.given_up.iter() {
            if self.flushes.under_way != Some(group) {
                self.given_up = self.given_up.without(group);
                self.shared.set_group(group, None);
                self.shared.pipeline().remove(group);
                self.replicas.remove(&group);
                self.findings.set_outlook(group, Default::default());

                self.stores().delete(group)?;
                self.shared.pipeline().notes().lift_quarantine(group);
                self.on_replicas_changed();
                news.push((group, News::Deleted));
            }
        }
        Ok(())
    }
}
