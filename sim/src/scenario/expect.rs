//! The `[expect]` block: how well a cluster must continue. It must be correct in any case.

use serde::{Deserialize, Serialize};

/// The requirements for the cluster. A key that is absent requires nothing.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct ExpectConfig {
    /// How much of its throughput it keeps.
    pub throughput: Option<ThroughputConfig>,
    /// How long its clients may wait.
    pub gap: Option<GapConfig>,
    /// The largest share of transactions whose outcome stays unknown to their client, 0 to 1.
    pub unknown_max: Option<f64>,
}

/// The rate of commits in one part of the load, compared with another part.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ThroughputConfig {
    /// The least share of the earlier rate that must remain, above 0.
    pub share: f64,
    /// The time in which the earlier rate is measured, in seconds since the start.
    pub before_s: [f64; 2],
    /// The time in which the later rate is measured, in seconds since the start.
    pub after_s: [f64; 2],
    /// Regions whose clients do not count: those near the machines with faults.
    #[serde(default)]
    pub without: Vec<String>,
    /// Groups whose transactions do not count, by their numbers.
    #[serde(default)]
    pub without_groups: Vec<u32>,
}

/// The longest time in which no client of a region gets a commit, while there is load.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct GapConfig {
    /// The limit for all regions except those of `harmed`, in milliseconds.
    pub max_ms: f64,
    /// The limit for the regions of `harmed`, in milliseconds; `None` for no limit.
    pub harmed_max_ms: Option<f64>,
    /// The regions near the machines with faults.
    #[serde(default)]
    pub harmed: Vec<String>,
}
