//! Scenarios: TOML files that describe a run.
//!
//! There are these blocks: `[world]` (regions, nodes, delays, clocks, costs), `[workload]` (what
//! the clients do), `[features]` (what else of the product is used), `[faults]`, `[checks]` (the
//! optional ones), `[expect]` (how well the cluster must continue) and `[swarm]` (faults that each
//! seed draws). Unknown keys are refused, and every duration has its unit in its name. Settings
//! beside the file override it. A scenario and a seed are all that a run depends on.

mod checks;
mod expect;
mod faults;
mod features;
mod groups;
pub(crate) mod kit;
mod machine;
mod matrix;
mod problem;
mod source;
mod swarm;
mod validate;
mod world;

use std::path::Path;

use serde::{Deserialize, Serialize};

pub use checks::ChecksConfig;
pub use expect::{ExpectConfig, GapConfig, ThroughputConfig};
pub use faults::{
    ChangeConfig, ClockStepConfig, CopyDiskConfig, CrashConfig, CutConfig, Damage, DiskFault, DiskFaultConfig,
    FaultsConfig, LinkConfig, LoseDiskConfig, PauseConfig, Place, Planted, PoisonConfig, SlowConfig, SlowPart,
    StrangerConfig,
};
pub use features::FeaturesConfig;
pub use groups::{GroupsConfig, PlacedKeys};
pub use machine::{ClientKind, Layout, MachineConfig, NamedCalibration};
pub use plimsoll_workload::{Arrivals, CounterMode, Distribution, FurtherWorkload, WorkloadConfig, WorkloadKind};
pub use problem::{Problem, ScenarioError};
pub use swarm::{FaultClass, SwarmConfig, SwarmMode, SwarmWorld};
pub use world::{
    ClockConfig, CpuConfig, DelayTable, DiskConfig, InvariantsConfig, NetworkConfig, NodePlace, ProfileBase,
    ProfileConfig, Transport, WorldConfig,
};

use crate::topology::Topology;

/// The description of a run.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// What the scenario shows, in one sentence.
    #[serde(default)]
    pub description: String,
    /// Where the nodes are, and their properties.
    pub world: WorldConfig,
    /// What the clients do.
    #[serde(default)]
    pub workload: WorkloadConfig,
    /// What else of the product is used.
    #[serde(default)]
    pub features: FeaturesConfig,
    /// The faults.
    #[serde(default)]
    pub faults: FaultsConfig,
    /// The checks that are made only on request.
    #[serde(default)]
    pub checks: ChecksConfig,
    /// How well the cluster must continue. It must be correct in any case.
    #[serde(default)]
    pub expect: ExpectConfig,
    /// What each seed draws; `None` for nothing.
    pub swarm: Option<SwarmConfig>,
    /// What Plimsoll's own swarms add to a kit's run.
    #[doc(hidden)]
    #[serde(skip)]
    pub kit: kit::KitConfig,
}

impl Scenario {
    /// Reads the scenario in a file. `settings` have the form `key.path=value`, and override the
    /// file.
    ///
    /// # Errors
    ///
    /// The file cannot be read, or is no valid scenario: see [`Scenario::parse`].
    pub fn load(path: &Path, settings: &[String]) -> Result<Self, ScenarioError> {
        let file = path.display().to_string();
        match plimsoll::internal::text::read(path) {
            Ok(text) => Self::parse(&file, &text, settings),
            Err(error) => Err(ScenarioError {
                problems: vec![Problem {
                    line: None,
                    key: String::new(),
                    message: format!("cannot be read: {error}"),
                }],
                file,
            }),
        }
    }

    /// Reads the scenario in a text. `file` is the name of its file, for errors. `settings` have
    /// the form `key.path=value`, and override the text.
    ///
    /// # Errors
    ///
    /// The error has the first syntax error or unknown key, or else everything that
    /// [`Scenario::check`] finds.
    pub fn parse(file: &str, text: &str, settings: &[String]) -> Result<Self, ScenarioError> {
        let fail = |problems| ScenarioError {
            file: file.to_owned(),
            problems,
        };
        let mut scenario = deserialize(text, settings).map_err(|problem| fail(vec![problem]))?;
        let included = include_delays(&mut scenario, file, settings);
        included.and_then(|()| scenario.check()).map_err(|mut problems| {
            for problem in &mut problems {
                if is_set(settings, &problem.key) {
                    problem.message.push_str(" (given by a setting)");
                } else {
                    problem.line = source::line_of(text, &problem.key);
                }
            }
            fail(problems)
        })?;
        Ok(scenario)
    }

    /// The numbers of the nodes that are members of the first epoch, counted from 1.
    pub fn first_members(&self) -> Vec<u32> {
        let is_spare = |number: &u32| {
            self.world
                .node
                .get(*number as usize - 1)
                .is_some_and(|node| node.is_spare)
        };
        (1..=self.world.node_count())
            .filter(|number| !is_spare(number))
            .collect()
    }

    /// The numbers of the other nodes, which may join later.
    pub fn spares(&self) -> Vec<u32> {
        let first = self.first_members();
        (1..=self.world.node_count())
            .filter(|number| !first.contains(number))
            .collect()
    }

    /// Checks whether the scenario can be run. Returns where its nodes are.
    ///
    /// # Errors
    ///
    /// The error has every problem, each with its key but without a line.
    #[doc(hidden)]
    pub fn check(&self) -> Result<Topology, Vec<Problem>> {
        validate::validate(self)
    }
}

/// Reads the file of delays. It lies beside the scenario's `file`, unless a setting names it.
fn include_delays(scenario: &mut Scenario, file: &str, settings: &[String]) -> Result<(), Vec<Problem>> {
    let (key, line) = ("world.delays_file".to_owned(), None);
    let folder = Path::new(file).parent().filter(|_| !is_set(settings, &key));
    let included = matrix::include(&mut scenario.world, folder.unwrap_or(Path::new("")));
    included.map_err(|message| vec![Problem { line, key, message }])
}

/// Without settings the text is parsed directly, so that an error has its line.
fn deserialize(text: &str, settings: &[String]) -> Result<Scenario, Problem> {
    let in_file = |error: &toml::de::Error| Problem {
        line: error.span().map(|span| source::line_at(text, span.start)),
        key: String::new(),
        message: error.to_string().trim_end().to_owned(),
    };
    if settings.is_empty() {
        return toml::from_str(text).map_err(|error| in_file(&error));
    }
    let mut table: toml::Table = toml::from_str(text).map_err(|error| in_file(&error))?;
    for setting in settings {
        source::set(&mut table, setting).map_err(|message| Problem {
            line: None,
            key: String::new(),
            message,
        })?;
    }
    Scenario::deserialize(table).map_err(|error| match toml::from_str::<Scenario>(text) {
        Err(error) => in_file(&error),
        Ok(_) => Problem {
            line: None,
            key: String::new(),
            message: format!("with {}: {}", settings.join(" "), error.to_string().trim_end()),
        },
    })
}

fn is_set(settings: &[String], key: &str) -> bool {
    let mut paths = settings
        .iter()
        .filter_map(|setting| setting.split_once('='))
        .map(|(path, _)| path.trim());
    paths.any(|path| key == path || key.strip_prefix(path).is_some_and(|rest| rest.starts_with('.')))
}

#[cfg(test)]
mod tests;
