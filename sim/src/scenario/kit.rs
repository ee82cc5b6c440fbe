//! The part of a scenario that needs a kit's programs or its replay, and that no file can set.

use std::time::Duration;

/// What Plimsoll's own swarms add to a kit's run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KitConfig {
    /// Nodes compile some releases themselves, so that each has a build of its own. With groups,
    /// the nodes of a zone share theirs, since a build needs a member in every group.
    pub is_compiled_separately: bool,
    /// They do so with the first release, which is never replaced. So no build has a majority, and
    /// all results are held for the whole run.
    pub stays_separate: bool,
    /// There is a third release, deploys overlap and go in any order, and some follow the rules of
    /// a StatefulSet.
    pub deploys_freely: bool,
    /// At some step of a deploy, a node of the active build is lost, for seconds or for good.
    pub loses_evaluator: bool,
    /// One call crashes every node of its build.
    pub has_poison_call: bool,
    /// Every call of a deployed release crashes its node, and it is rolled back.
    pub has_bad_build: bool,
    /// One node is stopped while it runs a slow call.
    pub stops_in_call: bool,
    /// One replica diverges, and is restarted once it is quarantined.
    pub diverges: bool,
    /// In the end, each node captures its latest calls, and these are replayed.
    pub checks_captures: bool,
    /// The cluster is rebuilt on the side now and then, and the run goes on for so long in a database
    /// that is rebuilt or restored.
    pub afterlife: Option<Duration>,
}
