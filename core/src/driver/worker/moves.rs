//! The replicas that a worker begins and deletes as groups move.

use std::fmt;
use std::sync::Arc;

use super::Worker;
use crate::id::GroupId;
use crate::protocol::host::News;
use crate::replica::ReplicaState;
use crate::store::StoreError;
use crate::thunk::Registry;

/// Where a shell keeps the states of the groups that come and go.
#[doc(hidden)]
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
}

impl<S: ReplicaState> Worker<S> {
    /// Lets groups move to this process, and away from it. Deletes what a crash has left of the
    /// groups that it does not hold.
    ///
    /// # Errors
    ///
    /// The medium fails.
    #[doc(hidden)]
    pub fn moving(self, stores: Box<dyn GroupStores<S>>) -> Result<Self, StoreError> {
        let all = self
            .shared
            .layout()
            .map(|layout| layout.map().all())
            .unwrap_or_default();
        let mut elsewhere = all.iter().filter(|group| !self.parts.contains_key(group));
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
        let layout = Arc::clone(self.shared.layout().expect("only a root group has others"));
        self.add_part(group, &layout, state);
        self.shared.set_group(group, Some(self.parts[&group].worker.shared()));
        self.on_restored();
        Ok(())
    }

    /// Deletes the replicas that the host has given up, except one whose flush is being written.
    pub(super) fn delete_given_up(&mut self, news: &mut Vec<(GroupId, News)>) -> Result<(), StoreError> {
        for group in self.given_up.iter() {
            if self.flushing != Some(group) {
                self.given_up = self.given_up.without(group);
                self.shared.set_group(group, None);
                self.parts.remove(&group);
                self.findings.set_outlook(group, Default::default());
                self.closing
                    .iter_mut()
                    .for_each(|left| left.retain(|other| *other != group));
                self.stores().delete(group)?;
                self.note_table_sizes();
                news.push((group, News::Deleted));
            }
        }
        Ok(())
    }
}
