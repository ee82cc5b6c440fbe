//! The loss of a node of the active build, with results that have reached no other node.

use plimsoll_workload::random::Stream;

use super::{FIRST_US, HOLD_US, Operator};
use crate::port::Clients;
use crate::world::World;
use crate::world::faults::{Fault, Trigger};
use crate::world::host::Host;

/// A node takes the results of so long a time with it when it is lost.
const WITHHELD_US: u64 = 400_000;

/// When the node is lost, and for how long if it returns.
#[derive(Clone, Copy)]
pub(super) struct Loss {
    at_us: u64,
    down_us: Option<u64>,
    /// How much later it may be, if that finds the build on one node.
    waits_us: u64,
}

impl<C: Clients> World<C> {
    /// Has a node of the active build lost during the first deploys.
    pub(crate) fn lose_an_evaluator(&mut self, mut random: Stream) {
        let operator = self.operator.as_mut().expect("there are deploys");
        operator.loss = Some(Loss {
            at_us: FIRST_US + HOLD_US + random.below(3_000_000),
            down_us: random.chance(0.5).then(|| 500_000 + random.below(4_000_000)),
            waits_us: random.below(2) * 3_000_000,
        });
    }

    pub(super) fn step_loss(&mut self, time_us: u64, operator: &mut Operator) {
        let is_due = |loss: &&mut Loss| loss.at_us <= time_us && self.outside.withholding.is_none();
        if let Some(loss) = operator.loss.as_mut().filter(is_due) {
            // Half of the losses wait for the worst moment, at which no other node has the build.
            let active = self.members().filter(|host| host.has_active_build(time_us));
            let active = Vec::from_iter(active.map(Host::place));
            let is_alone = active.len() == 1 && self.members().all(|host| host.is_up(time_us));
            if let Some(node) = active
                .last()
                .filter(|_| is_alone || loss.at_us + loss.waits_us <= time_us)
            {
                (self.outside.withholding, loss.at_us) = (Some(*node), time_us + WITHHELD_US);
            }
        }
        if let Some(node) = self.outside.withholding
            && let Some(Loss { down_us, .. }) = operator.loss.take_if(|loss| loss.at_us <= time_us)
        {
            self.outside.withholding = None;
            self.count("evaluator-lost");
            let lost = down_us.is_none().then(|| self.hosts[node].id());
            self.outside.poison_call.iter().for_each(|call| call.lost.set(lost));
            let crash = Fault::Crash {
                node,
                trigger: Trigger::Now,
                restart_after_us: down_us,
            };
            self.on_fault(time_us, crash);
        }
        // The poison call is chosen once it is known which node it must not trust.
        if let Some(call) = self.outside.poison_call.as_ref().filter(|_| operator.loss.is_some()) {
            call.from_us
                .update(|from_us| from_us.map(|from_us| from_us.max(time_us + HOLD_US)));
        }
    }
}
