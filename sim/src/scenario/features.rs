//! The `[features]` block: what a run uses of the product beside its workload.

use serde::{Deserialize, Serialize};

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
    /// Whether plain clients run the library's state machines for quorum reads and paging, as the
    /// library's client and those of a kit always do. Otherwise each read is one request, and a strict
    /// one takes a promise.
    pub quorum_reads: bool,
}
