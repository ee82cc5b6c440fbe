//! The workload `cycle` as scripts. Its transactions run in stages, which need several requests.
//!
//! What the stages do, and why the ring must stay one, is in [`plimsoll_workload::ring`]. This
//! module decides how often they are run, and when.

use std::sync::Arc;

use plimsoll::query::ReadMode;
use plimsoll::thunk::Registry;
use plimsoll::{Stage, Staging};
use plimsoll_workload::random::Stream;
use plimsoll_workload::ring::turn;
use plimsoll_workload::{Choice, ChoiceError, Workload, WorkloadConfig, WorkloadKind, build, choice};

use super::script::{Script, Scripts};
use super::staged::{Noted, StagedScript, new_id, staging_of};

pub(super) struct Cycle {
    choice: Choice,
    registry: Arc<Registry>,
    staging: Staging,
    /// The workload's reads of all places, or of some.
    reads: Box<dyn Workload>,
}

impl Cycle {
    /// Returns an error if a parameter of the distribution is outside its range, or if there are
    /// too few places for three different ones.
    pub(super) fn new(config: &WorkloadConfig, registry: Registry) -> Result<Self, ChoiceError> {
        let choice = choice(config)?;
        if choice.size() < 3 {
            return Err(ChoiceError {
                what: "the number of places",
                value: choice.size() as f64,
                accepted: "at least 3: a transaction turns three of them",
            });
        }
        // A place is stored as a counter, so it is read as one.
        let counters = WorkloadConfig {
            kind: WorkloadKind::Counter,
            ..config.clone()
        };
        Ok(Self {
            reads: build(&counters)?,
            registry: Arc::new(registry),
            choice,
            staging: staging_of(config),
        })
    }
}

impl Scripts for Cycle {
    fn transaction(&mut self, random: &mut Stream) -> Box<dyn Script> {
        let first = self.choice.draw(random);
        let places = self.choice.size();
        let id = new_id(random);
        let noted = Noted::default();
        let notes = noted.clone();
        let stages = async move |stage: Stage| {
            let turned = turn(&stage, first, places).await?;
            notes.note(turned.steps);
            Ok(turned.thunk)
        };
        let staging = Staging {
            first_read: ReadMode::Snapshot,
            ..self.staging.clone()
        };
        Box::new(StagedScript::new("turn", &self.registry, id, staging, noted, stages))
    }

    fn read(&mut self, mode: ReadMode, random: &mut Stream) -> Box<dyn Script> {
        Scripts::read(&mut self.reads, mode, random)
    }

    fn final_reads(&mut self) -> Vec<Box<dyn Script>> {
        Scripts::final_reads(&mut self.reads)
    }
}
