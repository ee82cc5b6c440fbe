//! A look at a running node from outside. It changes nothing.

use serde::Serialize;

use super::super::tape::position_ms;
use super::Host;

/// How a node stands at one moment. Positions are in milliseconds since the start of the run.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Glance {
    pub(crate) is_paused: bool,
    /// What keeps it from serving, in its own words; `None` if nothing does.
    pub(crate) trouble: Option<String>,
    pub(crate) epoch: u64,
    pub(crate) watermark_ms: f64,
    pub(crate) calls_open: usize,
    /// The place of each coordinator, and how far a majority holds its stream as this node knows.
    pub(crate) streams: Vec<(usize, f64)>,
}

impl Glance {
    /// The place of the coordinator whose stream is furthest behind: the watermark waits for it.
    pub(crate) fn waits_for(&self) -> Option<usize> {
        let lowest = self.streams.iter().min_by(|one, other| one.1.total_cmp(&other.1));
        lowest.map(|(coordinator, _)| *coordinator)
    }
}

impl Host {
    /// Looks at the node; `None` if none runs.
    pub(in crate::world) fn glance(&self, time_us: u64) -> Option<Glance> {
        let engine = &self.running.as_ref()?.engine;
        let node = engine.node();
        let standing = node.standing(self.clock.now(time_us).monotonic);
        // A stream of which nothing is known yet stands at the start of its epoch.
        let at_ms = |position| position_ms(node.epoch_start().max(position)).max(0.0);
        let streams = node.coordinators_reached();
        Some(Glance {
            is_paused: !self.is_up(time_us),
            trouble: (!standing.is_sound()).then(|| standing.to_string()),
            epoch: node.membership().epoch.number(),
            watermark_ms: at_ms(node.watermark()),
            calls_open: engine.calls_open(),
            streams: streams.map(|(id, at)| (id.number() as usize - 1, at_ms(at))).collect(),
        })
    }
}
