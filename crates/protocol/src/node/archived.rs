//! What a driver asks of a node when streams are fetched from a log on disk.

use super::super::message::Fetch;
use super::Node;
use plimsoll_core::id::NodeId;
use plimsoll_core::time::Hlc;

impl Node {
    /// The streams of the oldest epoch that is not whole here, each with whether there is memory
    /// for more of it. The one that is furthest behind holds up evaluation, so it may take more.
    pub fn streams_lacking(&self) -> Vec<(Fetch, bool)> {
        let state = &self.state;
        let has_room = !state
            .epochs
            .has_above(state.evaluated(), state.replica.allowance.records_bytes);
        let mut epochs = state.epochs.periods().filter(|period| period.stores()).map(|period| {
            let epoch = period.membership().epoch;
            let all = period.streams().iter().map(|(node, stream)| Fetch {
                epoch,
                coordinator: *node,
                after: stream.received(),
            });
            let lacking = Vec::from_iter(all.filter(|fetch| {
                fetch.after
                    < period
                        .ended_by()
                        .map_or(Hlc::MAX, |decree| decree.cut_of(fetch.coordinator))
                    && (fetch.coordinator != self.id() || period.is_resumed())
            }));
            let lowest = lacking.iter().map(|fetch| fetch.after).min();
            let is_swamped = |coordinator| {
                if period.is_open() {
                    state.is_swamped_by(coordinator)
                } else {
                    state.is_swamped()
                }
            };
            let fits = |fetch: &Fetch| has_room || Some(fetch.after) == lowest && !is_swamped(fetch.coordinator);
            Vec::from_iter(lacking.iter().map(|fetch| (fetch.clone(), fits(fetch))))
        });
        epochs.find(|lacking| !lacking.is_empty()).unwrap_or_default()
    }

    /// How far this node has made the stream durable, with no record that a decree could void.
    pub fn settled_upto(&self, fetch: &Fetch) -> Hlc {
        let end = self.decrees().iter().find(|decree| decree.ends() == fetch.epoch);
        match end {
            Some(end) if end.start <= self.flushed() => end.cut_of(fetch.coordinator),
            Some(end) => end.cut_of(fetch.coordinator).min(self.flushed()),
            None => self.flushed(),
        }
    }

    pub fn flushed(&self) -> Hlc {
        self.state.flushed()
    }

    /// The other nodes that hold the data, ascending.
    pub fn holders(&self) -> Vec<NodeId> {
        self.state.other_members()
    }

    /// Whether a snapshot is being fetched.
    pub fn is_transferring(&self) -> bool {
        self.state.replica.transfer.is_pending()
    }
}
