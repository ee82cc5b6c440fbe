//! The report of a run: what was measured, what happened, and the verdicts of the checkers.
//!
//! [`Report`] has the keys of the JSON file, and its [`table`](Report::table) shows the same as
//! text. Nothing is measured here.

mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use plimsoll_workload::check::{Verdict, Violation};
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

pub(crate) use self::table::REGIONS_NOTE;
use crate::client::{Latencies, Recorder};

/// The result of a run. Serialized, it is the JSON report.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The name of the scenario.
    pub scenario: String,
    /// The seed of all draws.
    pub seed: u64,
    /// The hash of all events: the same for the same scenario and seed.
    pub trace_hash: String,
    /// How long the run took in virtual time.
    pub virtual_seconds: f64,
    /// How long the run took in real time, without the checks.
    pub wall_seconds: f64,
    /// Events of the simulated world.
    pub events: u64,
    /// Events per second of real time.
    pub events_per_second: f64,
    /// How the transactions ended.
    pub transactions: Transactions,
    /// Transactions that were answered as committed between the warm-up and the end of the load,
    /// per virtual second.
    pub throughput_per_virtual_second: f64,
    /// Like the `commit_ms` of the regions, over all of them.
    #[serde(skip)]
    pub commit_ms: Percentiles,
    /// The busiest processors, disk and link of all nodes.
    pub busiest: Vec<Busy>,
    /// The regions in the order of the scenario.
    #[serde(serialize_with = "as_map")]
    pub regions: Vec<(String, RegionReport)>,
    /// The round trip from each region to its nearest majority, in milliseconds.
    pub limit_ms: BTreeMap<String, f64>,
    /// The commits of each region by their number of groups; empty without groups.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub spans: Vec<Span>,
    /// How many times each kind of fault happened.
    pub faults: BTreeMap<String, u64>,
    /// The verdict of each checker.
    pub checks: BTreeMap<String, Judgement>,
    /// The violations behind the checks that failed.
    pub violations: Vec<CheckViolation>,
    /// For each checker that could not decide: why, and at what size.
    #[serde(skip)]
    pub undecided: BTreeMap<String, String>,
    /// What the table shows and the JSON does not.
    #[serde(skip)]
    pub asides: Asides,
}

/// How busy a part of a node was.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Busy {
    /// `"protocol"`, `"evaluation"`, `"disk"` or `"link"`. Calibrated machines also have `"cores"`
    /// and `"network"`.
    pub part: &'static str,
    /// The node, or `"all"` for cores that all share.
    pub node: String,
    /// The share of the load's time in which it worked, at most 1.
    pub share: f64,
}

impl Busy {
    /// From this share on, more load only waits.
    const SATURATED: f64 = 0.95;

    /// Whether it can do no more.
    pub fn is_saturated(&self) -> bool {
        self.share >= Self::SATURATED
    }
}

/// How the transactions of the whole run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Transactions {
    /// Sent by clients. Those that are in none of the following counts were refused by a node and
    /// did nothing.
    pub submitted: u64,
    /// Answered as committed.
    pub committed: u64,
    /// Aborted by the thunk.
    pub aborted: u64,
    /// Without an answer.
    pub unknown: u64,
}

/// What the clients of one region measured.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RegionReport {
    /// From the intended start of a transaction to its answer.
    pub commit_ms: Percentiles,
    /// The commit latency that the delays between the nodes would cause without leads.
    pub bound_ms: f64,
    /// Like `commit_ms`, for strict reads.
    pub strict_read_ms: Percentiles,
    /// Like `commit_ms`, for snapshot reads.
    pub snapshot_read_ms: Percentiles,
    /// Committed transactions per virtual second.
    #[serde(skip)]
    pub throughput: f64,
}

/// The measured commits of one region that touched the same number of groups.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Span {
    /// The region of their clients.
    pub region: String,
    /// How many groups each touched.
    pub groups: usize,
    /// How many there were.
    pub committed: usize,
    /// Their median latency.
    pub p50_ms: f64,
    /// At most this for 99 of 100.
    pub p99_ms: f64,
    /// The median of their limits. Each is the longest round trip to the nearest majority of a
    /// participant.
    pub limit_ms: f64,
    /// The median of their bounds. Each is over the participants and the root group.
    pub bound_ms: f64,
}

/// Latencies in milliseconds; `None` where nothing was measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Percentiles {
    /// The median.
    pub p50: Option<f64>,
    /// At most this for 90 of 100 calls.
    pub p90: Option<f64>,
    /// At most this for 99 of 100 calls.
    pub p99: Option<f64>,
    /// At most this for 999 of 1000 calls.
    pub p999: Option<f64>,
    /// The longest.
    pub max: Option<f64>,
}

/// The verdict of a checker in a word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Judgement {
    /// Nothing contradicts the promise.
    Pass,
    /// The promise was broken.
    Fail,
    /// It cannot be decided.
    Unknown,
}

/// A violation, and which check found it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CheckViolation {
    /// The check.
    pub check: String,
    /// The violation itself.
    #[serde(flatten)]
    pub violation: Violation,
}

/// What the table shows in addition to the JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Asides {
    /// Aborted transactions by reason.
    pub aborted: BTreeMap<String, u64>,
    /// Transactions that nodes refused.
    pub refused: u64,
    /// Reads outside transactions, and how many of them were answered.
    pub reads: (u64, u64),
    /// Answers that came after their client had given up.
    pub late: u64,
    /// Transactions with an unknown outcome that clients tried to learn, and those for which they
    /// did.
    pub doubts: (u64, u64),
    /// Transactions that were submitted to two nodes at once.
    pub doubled: u64,
    /// How many times stages were run again, and the most times that those of one transaction were
    /// run.
    pub stages: (u64, u32),
    /// Further answers to transactions that had ended for their client. An answer that differs from
    /// the first counts as wrong.
    pub echoes: u64,
}

/// The facts about a run that the clients did not record.
#[derive(Clone, Debug)]
pub struct RunFacts {
    /// The name of the scenario.
    pub scenario: String,
    /// The seed of all draws.
    pub seed: u64,
    /// The hash of all events.
    pub trace_hash: u64,
    /// Virtual microseconds from the beginning to the end.
    pub virtual_us: u64,
    /// Seconds of real time.
    pub wall_seconds: f64,
    /// Events of the simulated world.
    pub events: u64,
    /// The busiest parts of the nodes.
    pub busiest: Vec<Busy>,
    /// Each region with its latency bound in milliseconds.
    pub regions: Vec<(String, f64)>,
    /// The round trip from each region to its nearest majority, in milliseconds.
    pub limit_ms: BTreeMap<String, f64>,
    /// The commits by their number of groups.
    pub spans: Vec<Span>,
    /// How many times each kind of fault happened.
    pub faults: BTreeMap<String, u64>,
}

impl Report {
    /// Makes the report of a run. `facts` must have the regions of the recorder, in the same order.
    pub fn new(facts: RunFacts, recorder: &Recorder, verdicts: &BTreeMap<&'static str, Verdict>) -> Self {
        assert_eq!(
            facts.regions.len(),
            recorder.regions.len(),
            "a region is measured but not named"
        );
        let counts = &recorder.counts;
        let seconds = recorder.measured_seconds();
        let rate = |committed: u64| per(committed as f64, seconds);
        let measures = facts.regions.into_iter().zip(&recorder.regions);
        let regions = measures.map(|((name, bound_ms), measures)| {
            let region = RegionReport {
                commit_ms: Percentiles::of(&measures.commit),
                bound_ms,
                strict_read_ms: Percentiles::of(&measures.strict_read),
                snapshot_read_ms: Percentiles::of(&measures.snapshot_read),
                throughput: rate(measures.committed),
            };
            (name, region)
        });
        let violations = verdicts.iter().flat_map(|(check, verdict)| {
            verdict.violations().iter().map(|violation| CheckViolation {
                check: (*check).to_owned(),
                violation: violation.clone(),
            })
        });
        let undecided = verdicts.iter().filter_map(|(check, verdict)| match verdict {
            Verdict::Unknown { why, size } => Some(((*check).to_owned(), format!("{why} (size {size})"))),
            _ => None,
        });
        Self {
            trace_hash: format!("{:016x}", facts.trace_hash),
            virtual_seconds: facts.virtual_us as f64 / 1e6,
            wall_seconds: facts.wall_seconds,
            events: facts.events,
            events_per_second: per(facts.events as f64, facts.wall_seconds),
            transactions: Transactions {
                submitted: counts.submitted,
                committed: counts.committed,
                aborted: counts.aborted_all(),
                unknown: counts.unknown(),
            },
            commit_ms: Percentiles::of(&recorder.regions.iter().map(|region| &region.commit).collect()),
            busiest: facts.busiest,
            throughput_per_virtual_second: rate(recorder.regions.iter().map(|region| region.committed).sum()),
            regions: regions.collect(),
            limit_ms: facts.limit_ms,
            spans: facts.spans,
            faults: facts.faults,
            checks: verdicts
                .iter()
                .map(|(check, verdict)| ((*check).to_owned(), Judgement::of(verdict)))
                .collect(),
            violations: violations.collect(),
            undecided: undecided.collect(),
            asides: Asides {
                aborted: counts.aborted.clone(),
                refused: counts.refused,
                reads: (counts.reads, counts.reads_answered),
                late: counts.late,
                doubts: (counts.pursued, counts.cleared),
                doubled: counts.doubled,
                stages: (counts.reruns, counts.runs_max),
                echoes: counts.echoes,
            },
            scenario: facts.scenario,
            seed: facts.seed,
        }
    }

    /// The result of all checks: a failure if one failed, else unknown if one could not decide.
    pub fn judgement(&self) -> Judgement {
        let has = |wanted| self.checks.values().any(|judgement| *judgement == wanted);
        match (has(Judgement::Fail), has(Judgement::Unknown)) {
            (true, _) => Judgement::Fail,
            (false, true) => Judgement::Unknown,
            (false, false) => Judgement::Pass,
        }
    }
}

impl Percentiles {
    pub(crate) fn of(latencies: &Latencies) -> Self {
        Self {
            p50: latencies.quantile_ms(0.5),
            p90: latencies.quantile_ms(0.9),
            p99: latencies.quantile_ms(0.99),
            p999: latencies.quantile_ms(0.999),
            max: latencies.max_ms(),
        }
    }
}

impl Judgement {
    fn of(verdict: &Verdict) -> Self {
        match verdict {
            Verdict::Pass => Self::Pass,
            Verdict::Fail(_) => Self::Fail,
            Verdict::Unknown { .. } => Self::Unknown,
        }
    }

    /// The word for it: `pass`, `fail` or `unknown`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Fail => "fail",
            Self::Unknown => "unknown",
        }
    }
}

/// `amount` divided by `units`; 0 if there are no units.
fn per(amount: f64, units: f64) -> f64 {
    if units > 0.0 { amount / units } else { 0.0 }
}

fn as_map<S: Serializer>(regions: &[(String, RegionReport)], serializer: S) -> Result<S::Ok, S::Error> {
    let mut map = serializer.serialize_map(Some(regions.len()))?;
    for (name, region) in regions {
        map.serialize_entry(name, region)?;
    }
    map.end()
}
