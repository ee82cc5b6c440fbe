//! The `[faults]` block: the faults, and when they happen.

use std::fmt;

use plimsoll_core::groups::GroupBug;
use plimsoll_engine::engine::SpeculationBug;
use plimsoll_protocol::Bug;
use serde::{Deserialize, Serialize};

/// The faults of a run. Each probability is drawn separately for every frame.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct FaultsConfig {
    /// The probability that a frame is lost, 0 to 1.
    pub loss: f64,
    /// The probability that a frame arrives twice, 0 to 1; the second time up to a round trip
    /// later, uniformly.
    pub duplicate: f64,
    /// The probability that a frame is held back, so that later ones overtake it, 0 to 1.
    pub reorder: f64,
    /// The longest time for which a frame is held back, drawn uniformly.
    pub reorder_extra_ms: f64,
    /// When loss, duplication, reordering and lateness begin, in seconds since the start.
    pub from_s: f64,
    /// When they end, in seconds since the start; `None` for never.
    pub until_s: Option<f64>,
    /// Links that are cut.
    pub cut: Vec<CutConfig>,
    /// Links that lose or delay frames.
    pub link: Vec<LinkConfig>,
    /// The probability that a frame arrives once more much later, 0 to 1. Such a frame may come
    /// from an epoch that ended long ago.
    pub late: f64,
    /// The longest such delay, in milliseconds, drawn uniformly.
    pub late_ms_max: f64,
    /// Nodes that crash.
    pub crash: Vec<CrashConfig>,
    /// Whether a machine goes on when its process has ended. Then it tells the others that nothing
    /// listens there any more.
    pub hosts_live: bool,
    /// Disks that are replaced by empty ones.
    pub lose_disk: Vec<LoseDiskConfig>,
    /// Disks that are copied, and run twice.
    pub copy_disk: Vec<CopyDiskConfig>,
    /// Strangers that send messages.
    pub stranger: Vec<StrangerConfig>,
    /// Transactions that end every process that evaluates them.
    pub poison: Vec<PoisonConfig>,
    /// Disks that fail.
    pub disk: Vec<DiskFaultConfig>,
    /// Nodes that are paused.
    pub pause: Vec<PauseConfig>,
    /// Nodes with a slow part.
    pub slow: Vec<SlowConfig>,
    /// Wall clocks that are set.
    pub clock_step: Vec<ClockStepConfig>,
    /// Changes of the members.
    pub change: Vec<ChangeConfig>,
    /// Whether a minority gets faults that last to the end: a hung or full disk, a crash loop, or
    /// links that fail. A swarm then leaves out the faults that need these nodes to be healthy.
    pub lasting: bool,
    /// Which stores are damaged again and again. The run does not end before they have healed.
    pub damage: Option<Damage>,
    /// Whether there are more faults than a cluster must survive. Then only safety is judged.
    pub beyond_budget: bool,
    /// A bug that is planted to show that the checks catch it; `None` for no bug.
    pub planted: Option<Planted>,
    /// The name of a bug of the core that is planted in every node; `None` for no bug.
    pub bug: Option<String>,
}

impl FaultsConfig {
    /// The bug of the core that is planted.
    pub(crate) fn core_bug(&self) -> Option<Bug> {
        let name = self.bug.as_deref()?;
        Bug::ALL.into_iter().find(|bug| bug.name() == name)
    }

    /// The bug in the rules between groups that is planted.
    pub(crate) fn group_bug(&self) -> Option<GroupBug> {
        self.bug.as_deref()?.parse().ok()
    }

    /// The bug in the validation of speculative results that is planted.
    pub(crate) fn speculation_bug(&self) -> Option<SpeculationBug> {
        let name = self.bug.as_deref()?;
        SpeculationBug::ALL.into_iter().find(|bug| bug.name() == name)
    }
}

impl FaultsConfig {
    /// How many faults there are. Each probability for the whole network counts as one.
    pub fn count(&self) -> usize {
        self.planned() + usize::from(self.lasting) + usize::from(self.damage.is_some())
    }

    /// The same without those whose places and times are chosen during the run.
    pub(crate) fn planned(&self) -> usize {
        let chances = [self.loss, self.duplicate, self.reorder, self.late];
        chances.iter().filter(|chance| **chance > 0.0).count()
            + self.cut.len()
            + self.link.len()
            + self.crash.len()
            + self.lose_disk.len()
            + self.copy_disk.len()
            + self.stranger.len()
            + self.poison.len()
            + self.disk.len()
            + self.pause.len()
            + self.slow.len()
            + self.clock_step.len()
            + self.change.len()
    }
}

/// Where a fault happens. `"us-east-1"` is every node of the region, and `3` is the node with that
/// number, counted from 1.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(untagged)]
pub enum Place {
    /// One node, by its number.
    Node(u32),
    /// All nodes of a region.
    Region(String),
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(number) => write!(f, "n{number}"),
            Self::Region(region) => f.write_str(region),
        }
    }
}

/// Nodes stop at once. What they hold in memory and have not synced is gone, and what is sent to
/// them is lost.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct CrashConfig {
    /// The nodes.
    pub place: Place,
    /// When, in seconds since the start.
    pub at_s: f64,
    /// After how many seconds they start again with what their disks hold; `None` for never.
    pub restart_after_s: Option<f64>,
    /// Crashes not at that moment, but when the given sync after it would be done, counted from 1.
    /// What that sync carries is lost.
    pub at_sync: Option<u32>,
    /// Crashes not at that moment, but just before the given frame after it is sent, counted
    /// from 1.
    pub at_send: Option<u32>,
    /// Not at once: the nodes are told to resign, and stop when they have resigned.
    #[serde(default)]
    pub resign: bool,
}

/// The disks of nodes that are down are replaced by empty ones, or by older copies of themselves.
/// The other nodes then accept nothing from them, and they count as failed.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct LoseDiskConfig {
    /// The nodes. A node that runs at that moment keeps its disk.
    pub place: Place,
    /// When, in seconds since the start.
    pub at_s: f64,
    /// Replaces the disk not by an empty one, but by a copy of what was durable at this moment, in
    /// seconds since the start.
    pub copied_s: Option<f64>,
    /// With the empty disk the node begins a cluster of its own, as if an operator named it as the
    /// only member.
    #[serde(default)]
    pub begins_anew: bool,
}

/// The disks of nodes that are down are copied. Each copy is started on another machine while the
/// node runs again. Then two processes are one node, and the cluster uses neither any more.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct CopyDiskConfig {
    /// The nodes.
    pub place: Place,
    /// When the disks are copied, in seconds since the start. A disk is not copied if a node runs
    /// on it then.
    pub copied_s: f64,
    /// When the copies start, in seconds since the start. If the node of a copy does not run then,
    /// the copy never starts: it would simply be that node.
    pub at_s: f64,
}

/// A stranger with a node's certificate, which does not belong to the cluster, sends false messages
/// to nodes. It says that streams have ended, that members have acknowledged what they have not,
/// and that it is now the only coordinator.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct StrangerConfig {
    /// The nodes that get its messages.
    pub place: Place,
    /// When, in seconds since the start.
    pub at_s: f64,
}

/// A transaction ends the processes of some nodes each time that they evaluate it, and they start
/// again. An operator skips it if a node has stopped before it. Later its thunk is repaired, and
/// nodes that still wait before the transaction evaluate it.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PoisonConfig {
    /// When it is submitted, in seconds since the start.
    pub at_s: f64,
    /// The numbers of the nodes whose processes it ends.
    pub nodes: Vec<u32>,
    /// When the thunk is repaired, in seconds since the start.
    pub mended_s: f64,
}

/// The faults of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskFault {
    /// The next write fails, and is done only in part. The node stops, and is started again a
    /// second later.
    WriteError,
    /// The next sync fails. Only some of what it would have made durable is durable. The node
    /// stops, and is started again a second later.
    SyncError,
    /// There is no space left.
    Full,
    /// A durable bit is flipped. In the versions the damage is found when they are read, and the
    /// node stops. If the log is whole, the node then drops the versions and evaluates the log
    /// again. Other damage cannot be repaired, and the node counts as failed.
    Rot,
    /// A bit of the last durable entry of the log is flipped. After a crash that has lost the mark
    /// behind the entry, the node starts without it, as from an older copy of its disk.
    RotLast,
}

/// Which stores are damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Damage {
    /// Logs, manifests, indexes and blocks of all replicas. Each range keeps one good copy.
    Everywhere,
    /// For worlds with crashes: of logs only what is flushed, just before a crash, and one replica of
    /// each group stays whole.
    AllButOne,
}

/// The disks of nodes fail.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DiskFaultConfig {
    /// The nodes.
    pub place: Place,
    /// When, in seconds since the start.
    pub at_s: f64,
    /// The kind of fault.
    pub fault: DiskFault,
    /// How long a disk is full, in seconds. For full disks only.
    pub for_s: Option<f64>,
}

/// Processes are paused for a while and then go on. What arrives meanwhile waits for them.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PauseConfig {
    /// The nodes.
    pub place: Place,
    /// When, in seconds since the start.
    pub at_s: f64,
    /// How long, in seconds.
    pub for_s: f64,
}

/// The parts that can be slow without being broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SlowPart {
    /// All links from and to the nodes.
    Link,
    /// Their disks.
    Disk,
    /// Their processors.
    Cpu,
    /// Their processes have only one part in `factor` of one core, renewed every 20 ms. Without a
    /// calibrated machine this is the same as `Cpu`.
    Quota,
    /// Single transactions: in one of four batches, the first transaction takes this many times as
    /// long to evaluate.
    Thunk,
}

/// A part takes several times as long for a while.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SlowConfig {
    /// The nodes.
    pub place: Place,
    /// The slow part.
    pub part: SlowPart,
    /// How many times as long it takes, above 1.
    pub factor: f64,
    /// When it begins, in seconds since the start.
    pub from_s: f64,
    /// When it ends, in seconds since the start.
    pub until_s: f64,
}

/// A wall clock is set forward or back.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ClockStepConfig {
    /// The nodes.
    pub place: Place,
    /// When, in seconds since the start.
    pub at_s: f64,
    /// By how many milliseconds it is set forward; negative for back.
    pub by_ms: f64,
}

/// Members are changed, or which of them coordinate. If a node joins that is no member of the first
/// epoch, it starts as a learner at that moment.
///
/// With groups, `joins` may be a member already. It then takes over the first group of `leaves`,
/// which stays in the cluster.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ChangeConfig {
    /// When the change is requested, in seconds since the start.
    pub at_s: f64,
    /// The number of the node that is asked.
    pub node: u32,
    /// The number of the node that joins.
    pub joins: Option<u32>,
    /// The number of the node that leaves.
    pub leaves: Option<u32>,
    /// The members that are to coordinate, in the form of `plimsoll member coordinators`. This must
    /// be the only change.
    pub coordinators: Option<String>,
}

/// A bug that the checks must catch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Planted {
    /// The first node's watermark needs no majority: it answers what only its own disk holds.
    MinorityWatermark,
    /// The first node answers transactions before they are evaluated, with the result that they
    /// would have at that moment.
    EarlyReply,
    /// Strict reads get the present snapshot of their node.
    StaleStrictRead,
    /// The first node evaluates neighbouring transactions in the opposite order.
    OtherOrder,
    /// A client that also submits a transaction to another node gives it another id there.
    HedgeNewId,
}

/// All links from one place to another are cut for a while. A frame that is sent meanwhile is lost.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct CutConfig {
    /// The place whose outgoing frames are lost.
    pub from: Place,
    /// The place to which they were sent.
    pub to: Place,
    /// Whether the other direction is cut as well.
    #[serde(default)]
    pub both: bool,
    /// When the cut begins, in seconds since the start.
    #[serde(default)]
    pub from_s: f64,
    /// When the cut ends, in seconds since the start; `None` for never.
    #[serde(default)]
    pub until_s: Option<f64>,
}

/// All links from one place to another lose or delay frames for a while, in addition to other
/// faults.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct LinkConfig {
    /// The place that sends the frames.
    pub from: Place,
    /// The place to which they are sent.
    pub to: Place,
    /// Whether the other direction has the fault as well.
    #[serde(default)]
    pub both: bool,
    /// When it begins, in seconds since the start.
    #[serde(default)]
    pub from_s: f64,
    /// When it ends, in seconds since the start; `None` for never.
    pub until_s: Option<f64>,
    /// The probability that a frame is lost, 0 to 1.
    #[serde(default)]
    pub loss: f64,
    /// How much longer each frame takes, in milliseconds.
    #[serde(default)]
    pub delay_ms: f64,
}
