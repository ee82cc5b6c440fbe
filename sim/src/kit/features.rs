//! What Plimsoll's own swarms add to a kit.

use plimsoll::time::Hlc;
use plimsoll_engine::internal::builds::Build;
use plimsoll_workload::check::Verdict;

use super::replay::Outcomes;
use super::words::seconds;
use super::{Kit, Passed};
use crate::run::judge::fail_if_any;
use crate::swarm;
use crate::world::rot::Spread;

/// Features of a kit's runs that its public methods do not offer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KitFeatures {
    /// A client keeps live queries over the keys `live/0` to `live/b`, which the workload should write.
    pub has_live_queries: bool,
    /// A consumer keeps a copy of this table through a feed.
    pub fed_table: Option<&'static str>,
    /// The stores are damaged again and again.
    pub damage: Option<Spread>,
    /// Nodes compile some releases themselves, so that each has a build of its own. With groups,
    /// the nodes of a zone share theirs, since a build needs a member in every group.
    pub is_compiled_separately: bool,
    /// There is a third release, deploys overlap and go in any order, and some follow the rules of
    /// a StatefulSet.
    pub deploys_freely: bool,
    /// At some step of a deploy, a node of the active build is lost, for seconds or for good.
    pub loses_evaluator: bool,
    /// The data is larger than the memory.
    pub is_cold: bool,
    /// One call crashes every node of its build.
    pub has_poison_call: bool,
    /// Every call of a deployed release crashes its node, and it is rolled back.
    pub has_bad_build: bool,
    /// One node gets a fault that lasts. See [`make_room_for_sickness`](crate::internal::make_room_for_sickness).
    pub has_sickness: bool,
    /// An operator places keys that are about to be written, if the groups have zones.
    pub has_late_rules: bool,
    /// One node is stopped while it runs a slow call.
    pub stops_in_call: bool,
    /// One replica diverges, and is restarted once it is quarantined.
    pub diverges: bool,
    /// The cluster is rebuilt on the side now and then, and the run goes on for so long in a database
    /// that is rebuilt or restored.
    pub afterlife: Option<std::time::Duration>,
    /// Nodes have no build unless they deploy, for seeds that tests have pinned for their trace.
    pub is_pinned: bool,
}

/// Gives a kit these features.
pub fn with_features(kit: Kit, features: KitFeatures) -> Kit {
    Kit { features, ..kit }
}

/// Runs one seed once, and does not shrink a failure.
///
/// # Errors
///
/// Each check that failed, and why.
pub fn run_once(kit: &Kit, seed: u64) -> Result<Passed, Vec<(String, String)>> {
    let run = kit.judged(&swarm::draw(&kit.undrawn(), seed), seed, None);
    let (failures, mut passed) = (run.failures(), Passed::default());
    passed.add(seed, run);
    if failures.is_empty() { Ok(passed) } else { Err(failures) }
}

/// Fails on a query that ran in another build than the one that is active in its snapshot. `runs`
/// are the snapshot and the build of each result.
pub(super) fn judge_queries(runs: &[(Hlc, Option<Build>)], outcomes: &Outcomes) -> Verdict {
    let mut mismatches = Vec::new();
    for (at, build) in runs {
        let switch = outcomes.switches.iter().rfind(|(switched, _)| switched <= at);
        let Some(((switched, active), build)) = switch.zip(*build).filter(|((_, active), build)| active != build)
        else {
            continue;
        };
        mismatches.push(format!(
            "a query ran in build {build} on the snapshot at {:.3} s, but build {active} is active since {:.3} s",
            seconds(*at),
            seconds(*switched)
        ));
    }
    fail_if_any("inactive-build", mismatches, 0)
}
