//! The workloads of open transactions as scripts. Such a transaction takes one request, unless it
//! yields to a reservation.

use std::sync::Arc;

use plimsoll::query::ReadMode;
use plimsoll::thunk::Registry;
use plimsoll::{Stage, Staging};
use plimsoll_workload::open::{count_items, push_declared, push_open, staged_push};
use plimsoll_workload::random::Stream;
use plimsoll_workload::{Choice, ChoiceError, Work, Workload, WorkloadConfig, WorkloadKind, build, choice};

use super::script::{Script, Scripts};
use super::staged::{Noted, StagedScript, new_id, staging_of};

/// The shares of declared and of staged transactions in `mixed`. The rest are open.
const DECLARED: f64 = 0.15;
const STAGED: f64 = 0.1;

pub(super) struct OpenScripts {
    workload: Box<dyn Workload>,
    /// The choice among the queues, if other transactions than open ones use them too.
    mixed: Option<Choice>,
    registry: Arc<Registry>,
    staging: Staging,
}

impl OpenScripts {
    /// Returns an error if a parameter of the distribution is outside its range.
    pub(super) fn new(config: &WorkloadConfig, registry: Registry) -> Result<Self, ChoiceError> {
        let is_mixed = config.kind == WorkloadKind::Mixed;
        let kind = if is_mixed { WorkloadKind::Queue } else { config.kind };
        Ok(Self {
            workload: build(&WorkloadConfig { kind, ..config.clone() })?,
            mixed: is_mixed.then(|| choice(config)).transpose()?,
            registry: Arc::new(registry),
            staging: staging_of(config),
        })
    }

    fn staged(&self, queue: u64, random: &mut Stream) -> StagedScript {
        let (call, id) = (staged_push(queue), new_id(random));
        let (registry, staging, noted) = (&self.registry, self.staging.clone(), Noted::default());
        let script = if random.chance(0.5) {
            let stages = move |stage: Stage| push_declared(stage, queue);
            StagedScript::new(call.function, registry, id, staging, noted, stages)
        } else {
            let stages = move |stage: Stage| push_open(stage, queue);
            StagedScript::new(call.function, registry, id, staging, noted, stages)
        };
        script.carrying_out(call)
    }
}

impl Scripts for OpenScripts {
    fn transaction(&mut self, random: &mut Stream) -> Box<dyn Script> {
        let call = match self.mixed.as_ref().map(|queues| (queues.draw(random), random.unit())) {
            Some((queue, drawn)) if drawn < STAGED => return Box::new(self.staged(queue, random)),
            Some((queue, drawn)) if drawn < STAGED + DECLARED => count_items(queue),
            _ => Workload::transaction(self.workload.as_mut(), random),
        };
        let Work::Transaction { thunk, arguments } = call.work.clone() else {
            unreachable!("a workload draws a read as a transaction")
        };
        let (id, staging) = (new_id(random), self.staging.clone());
        let script = StagedScript::alone(call.function, &self.registry, id, staging, (thunk, arguments));
        Box::new(script.carrying_out(call))
    }

    fn read(&mut self, mode: ReadMode, random: &mut Stream) -> Box<dyn Script> {
        Scripts::read(&mut self.workload, mode, random)
    }

    fn final_reads(&mut self) -> Vec<Box<dyn Script>> {
        Scripts::final_reads(&mut self.workload)
    }
}
