//! Adapters for the public names that set the root group apart from the others.

use std::sync::Arc;

use super::{Caller, Driver, Pipeline, Prices, Report};
use crate::handoff::Batch;
use crate::id::GroupId;
use crate::protocol::Input;
use crate::protocol::host::{Host, News};

impl Report {
    /// The form in which shells know the news of the root group. Its flushes are in `Pressure`.
    pub(super) fn of_root(news: News, prices: &mut Prices) -> Option<Self> {
        match news {
            News::Node(Input::Evaluated(evaluated)) => Some(Self::Evaluated(evaluated, std::mem::take(prices))),
            News::Node(Input::ChunkTaken(taken)) => Some(Self::ChunkTaken(taken)),
            News::Node(Input::Restored { bound }) => Some(Self::Restored(bound)),
            _ => None,
        }
    }
}

impl Pipeline {
    /// Adds a batch of the root group that the driver hands out.
    pub fn push(&self, batch: Arc<Batch>) {
        self.hand_out(GroupId::ROOT, batch, &[]);
    }
}

impl<S: crate::replica::ReplicaState> super::Worker<S> {
    /// Simulates that the first record of a batch takes long: the worker is at this record until it
    /// gets the batch. Returns `false` if the record is not to be evaluated, or if a helper
    /// evaluates or has evaluated it. For simulators.
    #[cfg(feature = "planted")]
    pub fn hold(&self, batch: &Arc<Batch>) -> bool {
        self.hold_in(GroupId::ROOT, batch)
    }
}

impl<C: Caller> Driver<C> {
    /// The groups beside the root group, for inspection; none in a cluster without groups.
    pub fn host(&self) -> Option<&Host> {
        self.host.is_divided.then_some(&self.host)
    }
}
