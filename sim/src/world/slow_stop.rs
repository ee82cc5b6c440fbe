//! A node that is asked to stop while it runs a call which is slow there, and which another node has
//! finished. It gives the call up, as a process does after SIGTERM, and must become ready again.

use plimsoll_workload::random::Stream;

use super::faults::{Fault, Trigger};
use super::host::Host;
use super::{Phase, World};
use crate::port::Clients;
use crate::scenario::SlowPart;

/// How long a slow call takes.
const SLOW_NS: f64 = 1.5e9;

pub(super) struct SlowStop {
    random: Stream,
    from_us: u64,
    /// The node whose calls are slow.
    victim: Option<usize>,
}

impl<C: Clients> World<C> {
    /// Has one node stopped in a call, unless there are groups.
    pub(crate) fn stop_in_a_call(&mut self, mut random: Stream) {
        self.slow_stop = self.outside.topology.layout().is_none().then(|| SlowStop {
            from_us: self.load_us / 5 + random.below(self.load_us / 2),
            victim: None,
            random,
        });
    }

    /// Called at every sample.
    pub(super) fn step_slow_stop(&mut self, time_us: u64) {
        let Some(mut own) = self.slow_stop.take_if(|own| own.from_us <= time_us) else {
            return;
        };
        let Some(node) = own.victim else {
            let evaluators = Vec::from_iter(self.members().filter(|host| host.has_active_build(time_us)));
            if evaluators.len() > 1 && !self.is_about_to_diverge() {
                let node = evaluators[own.random.below(evaluators.len() as u64) as usize].place();
                let factor = SLOW_NS / self.outside.prices.evaluation.max(1) as f64;
                self.hosts[node].slow(SlowPart::Thunk, factor, &mut self.outside);
                own.victim = Some(node);
            }
            self.slow_stop = (self.phase == Phase::Load).then_some(own);
            return;
        };
        let Some(record) = self.hosts[node].held_at() else {
            let goes_on = self.phase == Phase::Load && self.hosts[node].has_active_build(time_us);
            if goes_on {
                self.slow_stop = Some(own);
            } else {
                self.hosts[node].slow(SlowPart::Thunk, 1.0, &mut self.outside);
            }
            return;
        };
        self.hosts[node].slow(SlowPart::Thunk, 1.0, &mut self.outside);
        if !self
            .members()
            .filter_map(Host::evaluated)
            .any(|bound| bound >= record.hlc)
        {
            self.slow_stop = Some(own);
            return;
        }
        tracing::info!(time_us, node = %self.hosts[node].id(), %record, "stopping within a call");
        self.hosts[node].give_up(record);
        self.count("stop-in-call");
        let crash = Fault::Crash {
            node,
            trigger: Trigger::Now,
            restart_after_us: Some(100_000),
        };
        self.on_fault(time_us, crash);
    }
}
