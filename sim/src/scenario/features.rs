//! The `[features]` block: what a run uses of the product beside its workload.

use serde::{Deserialize, Serialize};

use super::{Layout, Scenario};

/// The features of a run. All are off by default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct FeaturesConfig {
    /// Whether each seed turns on features of its own, and perhaps a
    /// [fault that lasts](super::FaultsConfig::lasting). This also makes the run
    /// [strict](super::ChecksConfig::strict).
    pub drawn: bool,
    /// Whether the data is larger than the memory.
    pub cold: bool,
    /// Whether a client keeps live queries over the keys `live/0` to `live/b`. It writes them itself,
    /// except in a kit, whose workload should.
    pub live_queries: bool,
    /// The table of which a consumer keeps a copy through a feed. If that is `fed`, the consumer also
    /// writes it.
    pub feed: Option<String>,
    /// Whether an operator places keys that are about to be written, if the groups have zones.
    pub late_rules: bool,
    /// Whether the cluster begins at the level of the last release, unless `world.first_level` names
    /// an earlier one, and each node supports this release's only from some moment of the load on.
    pub upgrade: bool,
    /// Whether a deploy brings a migration that calls wait for, and a client empties a long list with
    /// `delete_later` while it also writes there. A kit ignores this, since it has its own program.
    pub waiting: bool,
    /// Whether plain clients run the library's state machines for quorum reads and paging, as the
    /// library's client and those of a kit always do. Otherwise each read is one request, and a strict
    /// one takes a promise.
    pub quorum_reads: bool,
}

impl Scenario {
    /// Why this scenario cannot have [`FeaturesConfig::waiting`], if it cannot.
    pub(crate) fn obstacle_to_waiting(&self) -> Option<&'static str> {
        let world = &self.world;
        if self.features.upgrade || world.first_level.is_some() {
            Some("calls do not wait at earlier levels; leave out features.upgrade and world.first_level")
        } else if world.machine.as_ref().is_some_and(|one| one.layout == Layout::Embedded) {
            Some("an embedded database has no deploys; choose another world.machine.layout")
        } else if world.groups.as_ref().is_some_and(|groups| !groups.fronts.is_empty()) {
            Some("a deploy needs every node as a front; set world.groups.fronts = []")
        } else {
            None
        }
    }
}
