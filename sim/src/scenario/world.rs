//! The `[world]` block: where the nodes are, and the properties of their network, clocks,
//! processors and disks.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use plimsoll::Profile;
use plimsoll::limits::MEMBERS_MAX;
use plimsoll_invariants::Thoroughness;
use serde::{Deserialize, Serialize};

use super::groups::GroupsConfig;
use super::machine::{ClientKind, MachineConfig};

/// Where the nodes are, and their properties.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct WorldConfig {
    /// The regions, by the names of the delay table. Each has clients.
    pub regions: Vec<String>,
    /// How many nodes each region has. The default is 1, if `node` is not given either.
    pub nodes_per_region: Option<usize>,
    /// The nodes one by one, instead of `nodes_per_region`. A region may have none.
    #[serde(default)]
    pub node: Vec<NodePlace>,
    /// The groups; `None` if every node stores all keys in one.
    pub groups: Option<GroupsConfig>,
    /// The table of measured delays.
    pub delays: Option<DelayTable>,
    /// A file of round trips, which override the table. Reading the scenario moves them to `rtt_ms`.
    pub delays_file: Option<PathBuf>,
    /// Round trips in milliseconds, from one region to another. They override the table. A pair
    /// that is given in only one direction has the same delay in the other.
    #[serde(default)]
    pub rtt_ms: BTreeMap<String, BTreeMap<String, f64>>,
    /// How long clients send, in seconds.
    pub load_s: f64,
    /// How much of the beginning is not measured, in seconds.
    #[serde(default)]
    pub warm_up_s: f64,
    /// How long after the load everything must be answered and all replicas must agree, in seconds.
    #[serde(default = "default_drain_s")]
    pub drain_s: f64,
    /// The network between the nodes.
    #[serde(default)]
    pub network: NetworkConfig,
    /// How wrong the nodes' wall clocks are.
    #[serde(default)]
    pub clock: ClockConfig,
    /// What work costs.
    #[serde(default)]
    pub cpu: CpuConfig,
    /// What writing costs.
    #[serde(default)]
    pub disk: DiskConfig,
    /// Measured costs, in place of `cpu` and `disk`.
    pub machine: Option<MachineConfig>,
    /// How the requests of clients reach the nodes.
    #[serde(default)]
    pub client: ClientKind,
    /// The memory budget of each node, whose disk then also tells its free space; `None` for no limit.
    pub memory_bytes: Option<usize>,
    /// The level at which the cluster began, and from which it rises; `None` for that of this release.
    pub first_level: Option<u32>,
    /// The nodes' own time constants.
    #[serde(default)]
    pub profile: ProfileConfig,
    /// How closely the invariants of the protocol are watched.
    #[serde(default)]
    pub invariants: InvariantsConfig,
}

/// How closely the invariants of the protocol are watched, after every step of every node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum InvariantsConfig {
    /// What nodes receive, send, evaluate and answer.
    #[default]
    Cheap,
    /// In addition what they believe of every stream, and the content of all that they send. This
    /// costs some time, and is for sweeps.
    Full,
}

impl InvariantsConfig {
    /// The name of this option in the core.
    #[doc(hidden)]
    pub fn resolve(self) -> Thoroughness {
        match self {
            Self::Cheap => Thoroughness::Cheap,
            Self::Full => Thoroughness::Full,
        }
    }
}

impl WorldConfig {
    /// Whether a region has clients only.
    pub fn lacks_nodes(&self, region: &str) -> bool {
        !self.node.is_empty() && self.node.iter().all(|node| node.region != region)
    }

    /// Whether clients pay the delays between regions: the scenario says so, or a region has no
    /// node.
    pub fn has_client_distances(&self) -> bool {
        self.network.client_distances || self.regions.iter().any(|region| self.lacks_nodes(region))
    }

    /// How many nodes there may be. With groups, the limit is that of the checks of the simulator.
    pub(super) fn nodes_max(&self) -> usize {
        if self.groups.is_some() {
            u128::BITS as usize
        } else {
            MEMBERS_MAX
        }
    }

    /// How many nodes there are.
    pub fn node_count(&self) -> u32 {
        match self.node.len() {
            0 => (self.regions.len() * self.nodes_per_region.unwrap_or(1)) as u32,
            count => count as u32,
        }
    }
}

fn default_drain_s() -> f64 {
    30.0
}

/// One node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NodePlace {
    /// Its region.
    pub region: String,
    /// Whether it is a spare node: no member of the first epoch, and started when a change lets it
    /// join.
    #[serde(default)]
    pub is_spare: bool,
}

/// The tables of measured delays that come with the simulator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DelayTable {
    /// 19 regions of Amazon Web Services.
    Aws,
    /// 20 regions of Google Cloud Platform.
    Gcp,
}

/// The network between the nodes.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct NetworkConfig {
    /// The mean extra time of a frame over half a round trip, in milliseconds. It is exponentially
    /// distributed: most frames are hardly late, and a few are late by several times the mean. With
    /// 0 there is no jitter.
    pub jitter_ms: f64,
    /// The bandwidth of one directed link between two nodes, in megabits per second. With 0 there
    /// is no limit.
    pub bandwidth_mbit_per_s: f64,
    /// The one-way delay between a client and a node of its region, in milliseconds.
    pub client_delay_ms: f64,
    /// Whether a client pays the round trip to a node of another region, and tries the nearest
    /// first. It always does in a world with a region that has no node.
    pub client_distances: bool,
    /// How frames travel from node to node.
    pub transport: Transport,
}

/// How frames travel from node to node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Transport {
    /// Each frame alone: a lost frame delays no other one.
    #[default]
    Datagrams,
    /// An ordered stream on each link. A lost frame is sent again once the loss is noticed, and all
    /// frames behind it wait. No frame arrives twice.
    Stream,
    /// As between real nodes. A frame that fits into a packet is a datagram, and arrives with the
    /// next one if it is lost, but without its number. Larger frames go in the stream.
    Quic,
}

impl Default for NetworkConfig {
    /// One way within a region takes about 0.1 ms in both tables. Small cloud instances sustain 1
    /// Gbit/s.
    fn default() -> Self {
        Self {
            jitter_ms: 0.0,
            bandwidth_mbit_per_s: 1_000.0,
            client_delay_ms: 0.1,
            client_distances: false,
            transport: Transport::default(),
        }
    }
}

/// How wrong the nodes' wall clocks are.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClockConfig {
    /// No wall clock is ever further from true time than this, in milliseconds.
    pub offset_ms_max: f64,
    /// The most by which a wall clock runs fast or slow, in millionths. At the largest offset the
    /// drift changes direction, as with a clock that is kept by a time service.
    pub drift_ppm_max: f64,
}

/// What work costs on a node. A node has one processor for the protocol and one for evaluation and
/// reads.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct CpuConfig {
    /// Microseconds for one frame in or out, apart from its bytes.
    pub frame_us: f64,
    /// Microseconds for 1,024 bytes of a frame, in or out.
    pub kib_us: f64,
    /// Microseconds for one record written to the log.
    pub record_us: f64,
    /// Microseconds for one call of a client.
    pub call_us: f64,
    /// Microseconds for evaluating one transaction.
    pub evaluation_us: f64,
    /// Microseconds for one key of a read, and for 20 entries of a range.
    pub read_us: f64,
}

impl Default for CpuConfig {
    /// From measurements on two cores of x86-64, rounded up:
    ///
    /// - a 128-byte round trip on one long stream of the transport costs 1 us at 64 in flight, both
    ///   ways together;
    /// - encoding 411 bytes costs 70 ns and decoding them 150 to 550 ns, so 1.4 us for a KiB
    ///   decoded at worst;
    /// - a record in the segment log costs 0.7 us;
    /// - a client's call is a frame in and a frame out, and its footprint;
    /// - a transaction of four version writes, in memory, costs 4.9 to 5.5 us;
    /// - a read of a B-tree of version chains costs 1.1 us, and a scan 35 ns per entry.
    fn default() -> Self {
        Self {
            frame_us: 1.0,
            kib_us: 1.4,
            record_us: 0.7,
            call_us: 3.0,
            evaluation_us: 5.5,
            read_us: 1.1,
        }
    }
}

/// What writing costs.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct DiskConfig {
    /// Microseconds for one sync, apart from its bytes.
    pub sync_us: f64,
    /// Microseconds for 1,024 bytes of a sync.
    pub kib_us: f64,
}

impl Default for DiskConfig {
    /// A recycled segment and `fdatasync` on an idle machine: 0.13 ms, and 2.9 million records of
    /// 300 bytes a second. Beside other work a sync takes several milliseconds.
    fn default() -> Self {
        Self {
            sync_us: 130.0,
            kib_us: 1.2,
        }
    }
}

/// The nodes' own time constants: a production profile, and changes to it.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct ProfileConfig {
    /// The profile to begin with.
    pub base: ProfileBase,
    /// At most one frame goes to a peer in this time.
    pub active_tick_ms: Option<f64>,
    /// How often an active node sends while no request waits for it.
    pub quiet_tick_ms: Option<f64>,
    /// How often an idle node sends its row and promise.
    pub idle_tick_ms: Option<f64>,
    /// How often a node sends them for some seconds after it was active.
    pub calm_tick_ms: Option<f64>,
    /// How long a node counts as active after the last traffic.
    pub active_for_ms: Option<f64>,
    /// A position that is this far ahead of the node's own wall clock is refused.
    pub clock_offset_max_ms: Option<f64>,
    /// How far ahead of the time the durable ceiling is kept.
    pub ceiling_ahead_ms: Option<f64>,
    /// The shortest time after which records without an acknowledgement are sent again.
    pub retransmit_min_ms: Option<f64>,
    /// The longest time between two retransmissions.
    pub retransmit_max_ms: Option<f64>,
    /// How long a gap in a stream may be caused by reordering only.
    pub gap_grace_ms: Option<f64>,
    /// How long others may hold more of a stream before the node fetches it.
    pub fetch_after_ms: Option<f64>,
    /// How long a fetched stream continues to be relayed.
    pub relay_for_ms: Option<f64>,
    /// If a coordinator is silent for this long, others propose to remove it from the coordinators.
    pub suspect_after_ms: Option<f64>,
    /// Bytes of records that a node keeps for members that are behind.
    pub records_kept_bytes: Option<usize>,
    /// How many of a node's own transactions may wait for their evaluation.
    pub submissions_max: Option<usize>,
}

/// The production profiles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ProfileBase {
    /// For nodes within a data centre.
    Lan,
    /// For nodes in several regions.
    #[default]
    Wan,
}

impl ProfileConfig {
    /// The profile that every node gets. The durations must be finite and not negative, which
    /// validation checks.
    pub fn resolve(&self) -> Profile {
        let base = match self.base {
            ProfileBase::Lan => Profile::lan(),
            ProfileBase::Wan => Profile::wan(),
        };
        let or = |ms: Option<f64>, base: Duration| ms.map_or(base, |ms| Duration::from_secs_f64(ms / 1_000.0));
        Profile {
            active_tick: or(self.active_tick_ms, base.active_tick),
            quiet_tick: or(self.quiet_tick_ms, base.quiet_tick),
            idle_tick: or(self.idle_tick_ms, base.idle_tick),
            calm_tick: or(self.calm_tick_ms, base.calm_tick),
            active_for: or(self.active_for_ms, base.active_for),
            clock_offset_max: or(self.clock_offset_max_ms, base.clock_offset_max),
            ceiling_ahead: or(self.ceiling_ahead_ms, base.ceiling_ahead),
            retransmit_min: or(self.retransmit_min_ms, base.retransmit_min),
            retransmit_max: or(self.retransmit_max_ms, base.retransmit_max),
            gap_grace: or(self.gap_grace_ms, base.gap_grace),
            fetch_after: or(self.fetch_after_ms, base.fetch_after),
            suspect_after: or(self.suspect_after_ms, base.suspect_after),
            relay_for: or(self.relay_for_ms, base.relay_for),
            records_kept_bytes: self.records_kept_bytes.unwrap_or(base.records_kept_bytes),
            submissions_max: self.submissions_max.unwrap_or(base.submissions_max),
        }
    }
}
