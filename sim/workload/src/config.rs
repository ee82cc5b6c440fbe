//! The description of a workload: the `[workload]` block of a scenario.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// The sizes that the value of a register may have, in bytes.
pub const REGISTER_BYTES: RangeInclusive<usize> = 8..=65_536;

/// What the clients do during the load phase.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct WorkloadConfig {
    /// Which transactions are run.
    pub kind: WorkloadKind,
    /// How many keys there are: accounts, users, records, lists or counters. At least 1.
    pub keys: u64,
    /// How many clients each region has, at least 1. Each uses a node of its own region.
    pub clients_per_region: usize,
    /// Regions that have another number of clients, which may be 0.
    pub clients_in: BTreeMap<String, usize>,
    /// How many further clients go from node to node, through all regions: each call goes to the
    /// next node. So they see both sides of every change. Their calls count among those of the
    /// first region.
    pub roaming_clients: usize,
    /// Regions whose nodes have no clients.
    pub quiet_regions: Vec<String>,
    /// When a client sends.
    pub arrivals: Arrivals,
    /// How keys are chosen.
    pub distribution: Distribution,
    /// The share of calls that are strict reads, 0 to 1.
    pub strict_reads: f64,
    /// The share of calls that are snapshot reads, 0 to 1.
    pub snapshot_reads: f64,
    /// The share of calls that are reads after everything that the client has seen, 0 to 1. A
    /// client that has seen nothing yet makes a snapshot read.
    pub after_reads: f64,
    /// The share of calls that are reads of bounded age, 0 to 1. All four shares together are at
    /// most 1; the rest are transactions.
    pub bounded_reads: f64,
    /// The greatest age of the snapshot of such a read, in milliseconds.
    pub bounded_age_ms: f64,
    /// How long a client waits for an answer, in milliseconds. After that the outcome of the call
    /// is unknown to it.
    pub deadline_ms: f64,
    /// How long a client of a closed loop waits after a call that was refused or has an unknown
    /// outcome, and between attempts to learn an outcome, in milliseconds.
    pub retry_wait_ms: f64,
    /// The share of transactions with an unknown outcome, 0 to 1, that their client submits again.
    /// It uses the same id, and one node after the other, until it gets an answer.
    pub retry: f64,
    /// The share of transactions with an unknown outcome, 0 to 1, for which their client sends a
    /// `resolve` until it gets an answer.
    pub resolve: f64,
    /// The share of transactions with an unknown outcome, 0 to 1, whose status their client asks
    /// for, for as long again as it had waited. The three shares together are at most 1. The others
    /// stay unknown.
    pub status: f64,
    /// The share of transactions, 0 to 1, that are submitted to two nodes at once under the same
    /// id.
    pub double_submit: f64,
    /// The greatest age of a transaction id when it is submitted, in milliseconds. Half of the ids
    /// are new. Among the others, short ages are as frequent as long ones. An id that is older than
    /// the time for which outcomes are kept has an unknown outcome.
    pub id_age_ms_max: f64,
    /// How the `counter` workload increments.
    pub counter: CounterMode,
    /// The balance of every account at the start of `transfer`.
    pub initial_balance: u64,
    /// The most operations in one transaction of `list-append`. Their number is uniform, from 1.
    pub operations_max: usize,
    /// After how many stale runs a transaction in stages reserves what it reads; 0 for never.
    pub reserve_after: u32,
    /// The size of each value that is written to a register, within [`REGISTER_BYTES`]; `None` for
    /// the least.
    pub value_bytes: Option<usize>,
    /// Further workloads of the same clients, see [`WorkloadConfig::parts`].
    pub also: Vec<FurtherWorkload>,
}

/// A workload beside the first one. What it does not say is as in the first one.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct FurtherWorkload {
    /// Which transactions are run.
    pub kind: WorkloadKind,
    /// Its share of all calls, between 0 and 1.
    pub share: f64,
    /// How many keys it has.
    pub keys: Option<u64>,
    /// How they are chosen.
    pub distribution: Option<Distribution>,
}

/// What a workload stores. Workloads with different data have no key in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data {
    /// Numbers that are added to.
    Counters,
    /// Lists that are appended to.
    Lists,
    /// Values that are replaced.
    Registers,
}

/// Which transactions are run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum WorkloadKind {
    /// Move money between accounts; the total never changes.
    Transfer,
    /// The mix of a small social network.
    Retwis,
    /// Four read-modify-writes per transaction.
    #[serde(rename = "ycsb+t")]
    YcsbT,
    /// Two blind writes per transaction, of one value to both keys of a pair.
    Put2,
    /// Append unique elements to lists, and read lists: for the serializability checker.
    ListAppend,
    /// Increment counters.
    Counter,
    /// Turn a ring piece by piece, in stages: three reads that depend on each other, and three
    /// writes.
    Cycle,
    /// Increment three counters, each by a read and a write.
    #[serde(rename = "micro-3")]
    Micro3,
    /// Write new registers, and read the newest ones: for the order of writes to different groups.
    CausalReverse,
    /// Insert a row under the next number of a sequence, in an open transaction.
    Sequence,
    /// Push to queues and pop from them, in open transactions.
    Queue,
    /// Update a row and its entry in an index, in an open transaction.
    Indexed,
    /// Open, declared and staged transactions on the same queues.
    Mixed,
}

/// How the `counter` workload increments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CounterMode {
    /// By a merge operator, which reads nothing.
    Merge,
    /// By a read, and a write of the value plus one.
    ReadModifyWrite,
}

/// When a client sends.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Arrivals {
    /// A client sends its next call this long after the answer to the one before.
    #[serde(rename_all = "snake_case")]
    Closed {
        /// The pause, in milliseconds.
        think_ms: f64,
    },
    /// Calls arrive by a Poisson process, whether or not earlier ones have been answered.
    #[serde(rename_all = "snake_case")]
    Open {
        /// Calls per second of one client.
        rate_per_s: f64,
    },
}

/// How keys are chosen.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Distribution {
    /// Every key is equally likely.
    Uniform,
    /// By Zipf's law.
    Zipf {
        /// The exponent, above 0; the Yahoo benchmark has 0.99.
        theta: f64,
    },
    /// All on the same few keys.
    Hot {
        /// How many keys.
        keys: u64,
    },
    /// A share of the keys gets a share of the operations.
    Hotspot {
        /// The share of the keys, 0 to 1.
        data: f64,
        /// The share of the operations that they get, 0 to 1.
        operations: f64,
    },
}

impl WorkloadKind {
    /// Whether it has open transactions.
    pub fn is_open(self) -> bool {
        matches!(self, Self::Sequence | Self::Queue | Self::Indexed | Self::Mixed)
    }

    /// What it stores.
    #[doc(hidden)]
    pub fn data(self) -> Data {
        match self {
            Self::Transfer | Self::Counter | Self::Cycle | Self::Micro3 => Data::Counters,
            Self::Sequence | Self::Queue | Self::Indexed | Self::Mixed => Data::Counters,
            Self::ListAppend => Data::Lists,
            Self::Retwis | Self::YcsbT | Self::Put2 | Self::CausalReverse => Data::Registers,
        }
    }
}

impl WorkloadConfig {
    /// Each workload by itself with its share of the calls, this one first. [`build`](crate::build)
    /// and [`judged_as`](crate::judged_as) take one of them.
    pub fn parts(&self) -> Vec<(f64, Self)> {
        let first = Self {
            also: Vec::new(),
            ..self.clone()
        };
        let part = |further: &FurtherWorkload| Self {
            kind: further.kind,
            keys: further.keys.unwrap_or(first.keys),
            distribution: further.distribution.unwrap_or(first.distribution),
            ..first.clone()
        };
        let rest = 1.0 - self.also.iter().map(|further| further.share).sum::<f64>();
        let further = self.also.iter().map(|further| (further.share, part(further)));
        std::iter::once((rest, first.clone())).chain(further).collect()
    }

    /// Whether a region has no clients of its own.
    pub fn is_quiet(&self, region: &str) -> bool {
        self.quiet_regions.iter().any(|quiet| quiet == region) || self.clients_in.get(region) == Some(&0)
    }
}

impl Default for WorkloadConfig {
    fn default() -> Self {
        Self {
            kind: WorkloadKind::Transfer,
            keys: 1_000,
            clients_per_region: 1,
            clients_in: BTreeMap::new(),
            roaming_clients: 0,
            quiet_regions: Vec::new(),
            arrivals: Arrivals::Closed { think_ms: 0.0 },
            distribution: Distribution::Uniform,
            strict_reads: 0.0,
            snapshot_reads: 0.0,
            after_reads: 0.0,
            bounded_reads: 0.0,
            bounded_age_ms: 1_000.0,
            deadline_ms: 10_000.0,
            retry_wait_ms: 20.0,
            retry: 0.0,
            resolve: 0.0,
            status: 0.0,
            double_submit: 0.0,
            id_age_ms_max: 0.0,
            counter: CounterMode::Merge,
            initial_balance: 1_000,
            operations_max: 4,
            reserve_after: 3,
            value_bytes: None,
            also: Vec::new(),
        }
    }
}
