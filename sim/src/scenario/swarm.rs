//! The `[swarm]` block: each seed draws its own faults.

use serde::{Deserialize, Serialize};

use super::Scenario;

/// What each seed draws.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct SwarmConfig {
    /// How much may go wrong.
    pub mode: SwarmMode,
    /// Whether the nodes and their network are drawn too.
    pub world: SwarmWorld,
    /// The classes of faults to draw from. A class that is impossible in this world is never drawn.
    pub classes: Vec<FaultClass>,
    /// The probability that a class is on, 0 to 1.
    pub share: f64,
    /// The shortest and the longest tick, in milliseconds. The default is 2 to 10, and 10 to 30
    /// with groups.
    pub ticks_ms: Option<[f64; 2]>,
}

impl Default for SwarmConfig {
    fn default() -> Self {
        Self {
            mode: SwarmMode::Budget,
            world: SwarmWorld::Given,
            classes: FaultClass::ALL.to_vec(),
            share: 0.5,
            ticks_ms: None,
        }
    }
}

/// How much may go wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum SwarmMode {
    /// What a cluster must survive: at most a minority is impaired at a time.
    Budget,
    /// More than that, on purpose: then only safety is judged.
    Exceed,
}

/// Where the world comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum SwarmWorld {
    /// The world of the scenario. Jitter, clocks, disks and some time constants are drawn.
    Given,
    /// In addition the number of nodes, their regions, their profile and their clients are drawn.
    Drawn,
}

/// A class of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultClass {
    /// Frames are lost by chance.
    Loss,
    /// Frames arrive twice.
    Duplicate,
    /// Frames overtake each other.
    Reorder,
    /// Frames arrive once more seconds later.
    Late,
    /// Nodes crash; most start again.
    Crash,
    /// Nodes crash just before a sync is done.
    CrashAtSync,
    /// Nodes crash between two frames.
    CrashAtSend,
    /// Nodes resign, stop and start again.
    Resign,
    /// Processes are paused.
    Pause,
    /// A minority is cut off.
    CutSymmetric,
    /// Frames from one node to another are lost.
    CutOneWay,
    /// Two nodes reach each other only through others.
    CutNonTransitive,
    /// All links of a node are slow.
    SlowLink,
    /// A disk is slow.
    SlowDisk,
    /// A write fails, and the node with it.
    DiskWriteError,
    /// A sync fails, and the node with it.
    DiskSyncError,
    /// A disk has no space for a while.
    DiskFull,
    /// A bit of a disk is flipped.
    DiskRot,
    /// A processor is slow.
    SlowCpu,
    /// Wall clocks are set forward and back.
    ClockStep,
    /// A wall clock is far ahead or behind, by up to a year, for a while or for ever.
    ClockBeyondLimit,
    /// A node comes back with an empty disk.
    DiskLost,
    /// A node comes back with an older copy of its disk.
    DiskRestored,
    /// A node runs twice, from copies of one disk.
    DiskCopied,
    /// A node comes back as the only member of a cluster of its own.
    OtherGenesis,
    /// A stranger with a node's certificate speaks for others.
    Stranger,
    /// A majority, or all, crash at once and start again.
    MajorityGone,
    /// Nodes join, leave and are replaced.
    MembershipChange,
    /// A node that has left tries to join again under its number.
    NumberReused,
    /// Operators choose which members coordinate.
    Placement,
    /// A process is paused again and again.
    Stutter,
    /// A transaction ends every process that evaluates it, until it is skipped or its thunk is
    /// repaired. It stops the whole cluster for seconds, so it is drawn only if a scenario names
    /// it.
    Poison,
}

impl FaultClass {
    /// The default classes: all but [`Poison`](FaultClass::Poison).
    pub const ALL: [Self; 31] = [
        Self::Loss,
        Self::Duplicate,
        Self::Reorder,
        Self::Late,
        Self::Crash,
        Self::CrashAtSync,
        Self::CrashAtSend,
        Self::Resign,
        Self::Pause,
        Self::CutSymmetric,
        Self::CutOneWay,
        Self::CutNonTransitive,
        Self::SlowLink,
        Self::SlowDisk,
        Self::DiskWriteError,
        Self::DiskSyncError,
        Self::DiskFull,
        Self::DiskRot,
        Self::SlowCpu,
        Self::ClockStep,
        Self::ClockBeyondLimit,
        Self::DiskLost,
        Self::DiskRestored,
        Self::DiskCopied,
        Self::OtherGenesis,
        Self::Stranger,
        Self::MajorityGone,
        Self::MembershipChange,
        Self::NumberReused,
        Self::Placement,
        Self::Stutter,
    ];

    /// Whether this class is possible in the scenario's world.
    pub fn is_possible(self, scenario: &Scenario) -> bool {
        match self {
            Self::MembershipChange | Self::NumberReused => !scenario.spares().is_empty(),
            Self::OtherGenesis | Self::Placement => scenario.world.groups.is_none(),
            _ => true,
        }
    }

    /// The name under which a fault of this class is counted when it has happened.
    pub const fn counted_as(self) -> &'static str {
        match self {
            Self::Loss => "loss",
            Self::Duplicate => "duplicate",
            Self::Reorder => "reorder",
            Self::Late => "late",
            Self::Crash => "crash",
            Self::CrashAtSync => "crash-at-sync",
            Self::CrashAtSend => "crash-at-send",
            Self::Resign => "resign",
            Self::Pause | Self::Stutter => "pause",
            Self::CutSymmetric => "cut-symmetric",
            Self::CutOneWay => "cut-one-way",
            Self::CutNonTransitive => "cut-non-transitive",
            Self::SlowLink => "slow-link",
            Self::SlowDisk => "slow-disk",
            Self::DiskWriteError => "disk-write-error",
            Self::DiskSyncError => "disk-sync-error",
            Self::DiskFull => "disk-full",
            Self::DiskRot => "disk-rot",
            Self::SlowCpu => "slow-cpu",
            Self::ClockStep => "clock-step",
            Self::ClockBeyondLimit => "clock-beyond-limit",
            Self::DiskLost => "lose-disk",
            Self::DiskRestored => "restore-disk",
            Self::DiskCopied => "copy-disk",
            Self::OtherGenesis => "other-genesis",
            Self::Stranger => "stranger",
            Self::MajorityGone => "majority-gone",
            Self::MembershipChange => "membership-change",
            Self::NumberReused => "number-reused",
            Self::Placement => "placement",
            Self::Poison => "skip",
        }
    }
}
