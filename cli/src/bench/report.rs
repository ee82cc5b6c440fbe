//! The printed report of a measurement.

use std::collections::BTreeMap;
use std::fmt::Write;

use plimsoll_workload::Distribution;
use serde::Serialize;

use super::load::{Ends, Latencies};
use super::target::{Durability, EmbeddedSettings, Where};
use super::{Outcome, Plan, Verdict};

/// One measurement. Counts are for the measured time, unless stated otherwise.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    workload: String,
    keys: u64,
    distribution: String,
    clients: u32,
    place: &'static str,
    replicas: u32,
    groups: u32,
    /// How many groups each transaction touched; `None` if that was left to the workload.
    parts: Option<usize>,
    durability: &'static str,
    /// Calls that arrived per second; `None` in a closed loop.
    rate: Option<f64>,
    /// The tick of the replicas, in milliseconds; `None` for the library's default.
    tick_ms: Option<f64>,
    seed: u64,
    warm_up_seconds: f64,
    seconds: f64,
    committed: u64,
    aborted: u64,
    aborted_by: BTreeMap<String, u64>,
    refused: u64,
    refused_by: BTreeMap<String, u64>,
    unknown: u64,
    unsent: u64,
    /// Commits per second.
    throughput: f64,
    latency_ms: LatencyMs,
    /// Reads outside of transactions; `None` if there were to be none.
    reads: Option<Reads>,
    /// Processor time of this process, with the clients and all its replicas, for each commit;
    /// `None` without a commit.
    cpu_us_per_txn: Option<f64>,
    /// How many processors were busy on average.
    cpus_busy: f64,
    /// Syncs of all replicas per second, over the whole run; `None` for a cluster elsewhere.
    syncs_per_s: Option<f64>,
    /// `holds`, `broken`, `undecided`, or `none` for a workload without an invariant.
    invariant: &'static str,
    invariant_detail: String,
    /// Counted over the whole run.
    pub(crate) wrong_answers: u64,
    wrong_answer_first: Option<String>,
    whole_run: WholeRun,
}

/// Reads outside of transactions.
#[derive(Debug, Serialize)]
struct Reads {
    mode: String,
    answered: u64,
    failed: u64,
    /// Per second.
    throughput: f64,
    latency_ms: LatencyMs,
}

/// The time from the call, or from its arrival in an open loop, to the answer that it has
/// committed. `None` if nothing has committed.
#[derive(Debug, Serialize)]
struct LatencyMs {
    p50: Option<f64>,
    p90: Option<f64>,
    p99: Option<f64>,
    p999: Option<f64>,
    max: Option<f64>,
}

/// Counts from the start of the warm-up to the last answer.
#[derive(Debug, Serialize)]
struct WholeRun {
    committed: u64,
    aborted: u64,
    refused: u64,
    unknown: u64,
}

impl Report {
    pub(crate) fn new(plan: &Plan, outcome: Outcome) -> Self {
        let Outcome {
            measured,
            measured_for,
            cpu,
            whole,
            replicas,
            verdict,
            syncs_per_s,
            history: _,
        } = outcome;
        let seconds = measured_for.as_secs_f64();
        let (invariant, invariant_detail) = match verdict {
            Verdict::Holds(detail) => ("holds", detail),
            Verdict::Broken(detail) => ("broken", detail),
            Verdict::Undecided(detail) => ("undecided", detail),
            Verdict::None => ("none", "the workload has none that its end state shows".to_owned()),
        };
        Self {
            workload: plan.workload_name.clone(),
            keys: plan.workload.keys,
            distribution: distribution(plan.workload.distribution),
            clients: plan.clients,
            place: match plan.place {
                Where::Here(_) => "embedded",
                Where::There(_) => "remote",
            },
            replicas,
            durability: match plan.place {
                Where::Here(EmbeddedSettings {
                    durability: Durability::None,
                    ..
                }) => "none",
                Where::Here(_) | Where::There(_) => "fsync",
            },
            groups: plan.groups,
            parts: plan.parts,
            syncs_per_s,
            rate: plan.rate,
            tick_ms: match &plan.place {
                Where::Here(settings) => settings.tick.map(|tick| tick.as_secs_f64() * 1e3),
                Where::There(_) => None,
            },
            seed: plan.seed,
            warm_up_seconds: plan.warm_up.as_secs_f64(),
            seconds,
            committed: measured.committed,
            aborted: measured.aborted_all(),
            refused: measured.refused_all(),
            unknown: measured.unknown,
            unsent: measured.unsent,
            throughput: measured.committed as f64 / seconds,
            latency_ms: LatencyMs::of(&measured.latencies),
            reads: (plan.reads > 0.0).then(|| Reads {
                mode: plan.mode.to_string(),
                answered: measured.read,
                failed: measured.unread,
                throughput: measured.read as f64 / seconds,
                latency_ms: LatencyMs::of(&measured.read_latencies),
            }),
            cpu_us_per_txn: (measured.committed > 0).then(|| cpu.as_secs_f64() * 1e6 / measured.committed as f64),
            cpus_busy: cpu.as_secs_f64() / seconds,
            aborted_by: measured.aborted,
            refused_by: measured.refused.by_text(),
            invariant,
            invariant_detail,
            wrong_answers: whole.wrong_answers,
            whole_run: WholeRun::of(&whole),
            wrong_answer_first: whole.wrong_first,
        }
    }

    /// The report as one JSON object, with a line break at the end.
    pub(crate) fn json(&self) -> Vec<u8> {
        let mut json = serde_json::to_vec_pretty(self).expect("names, numbers and texts have a form in JSON");
        json.push(b'\n');
        json
    }

    /// The report as a short table.
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        let loop_kind = self
            .rate
            .map_or("closed loop".to_owned(), |rate| format!("{rate} calls/s arriving"));
        let mut line = |name: &str, value: String| {
            writeln!(text, "{name:<12}{value}").expect("a string takes any text");
        };
        line(
            &self.workload,
            format!(
                "{} keys {}, {} clients, {loop_kind}, {} replicas, durability {}",
                self.keys, self.distribution, self.clients, self.replicas, self.durability
            ),
        );
        if self.groups > 1 {
            let parts = self.parts.map(|parts| format!(", {parts} in each transaction"));
            line("groups", format!("{}{}", self.groups, parts.unwrap_or_default()));
        }
        let Self {
            seconds, throughput, ..
        } = self;
        line(
            "committed",
            format!("{} in {seconds} s: {throughput:.0}/s", self.committed),
        );
        line("aborted", counted(self.aborted, &self.aborted_by));
        line("unknown", self.unknown.to_string());
        if self.refused > 0 {
            line("refused", counted(self.refused, &self.refused_by));
        }
        if self.unsent > 0 {
            line(
                "unsent",
                format!(
                    "{} arrivals that no client came to; the latencies are without them",
                    self.unsent
                ),
            );
        }
        line("latency ms", self.latency_ms.text());
        if let Some(reads) = &self.reads {
            let Reads {
                mode,
                answered,
                failed,
                throughput,
                latency_ms,
            } = reads;
            let failed = match failed {
                0 => String::new(),
                _ => format!(", {failed} failed"),
            };
            line("reads", format!("{answered} {mode}: {throughput:.0}/s{failed}"));
            line("latency ms", latency_ms.text());
        }
        let per_commit = self.cpu_us_per_txn.map_or("-".to_owned(), |cpu| format!("{cpu:.1}"));
        line(
            "processor",
            format!("{per_commit} us per commit, {:.2} processors busy", self.cpus_busy),
        );
        line("invariant", format!("{}: {}", self.invariant, self.invariant_detail));
        if let Some(first) = &self.wrong_answer_first {
            line("wrong", format!("{} answers; the first: {first}", self.wrong_answers));
        }
        text
    }

    /// Says in a sentence which check has failed.
    pub(crate) fn what_is_wrong(&self) -> String {
        match &self.wrong_answer_first {
            Some(first) => format!("{} answers are wrong; the first: {first}", self.wrong_answers),
            None => format!("the invariant is {}: {}", self.invariant, self.invariant_detail),
        }
    }
}

impl LatencyMs {
    fn of(latencies: &Latencies) -> Self {
        Self {
            p50: latencies.quantile_ms(0.5),
            p90: latencies.quantile_ms(0.9),
            p99: latencies.quantile_ms(0.99),
            p999: latencies.quantile_ms(0.999),
            max: latencies.quantile_ms(1.0),
        }
    }

    fn text(&self) -> String {
        let Self {
            p50,
            p90,
            p99,
            p999,
            max,
        } = *self;
        let [p50, p90, p99, p999, max] =
            [p50, p90, p99, p999, max].map(|value| value.map_or("-".to_owned(), |value| format!("{value:.2}")));
        format!("p50 {p50}  p90 {p90}  p99 {p99}  p99.9 {p999}  max {max}")
    }
}

impl WholeRun {
    fn of(whole: &Ends) -> Self {
        Self {
            committed: whole.committed,
            aborted: whole.aborted_all(),
            refused: whole.refused_all(),
            unknown: whole.unknown,
        }
    }
}

/// Writes a distribution in the form of the argument.
fn distribution(distribution: Distribution) -> String {
    match distribution {
        Distribution::Uniform => "uniform".to_owned(),
        Distribution::Zipf { theta } => format!("zipf:{theta}"),
        Distribution::Hot { keys } => format!("hot:{keys}"),
        Distribution::Hotspot { data, operations } => format!("hotspot:{data}:{operations}"),
    }
}

fn counted(all: u64, by_reason: &BTreeMap<String, u64>) -> String {
    let reasons: Vec<String> = by_reason
        .iter()
        .map(|(reason, count)| format!("{count} {reason}"))
        .collect();
    match reasons.is_empty() {
        true => all.to_string(),
        false => format!("{all} ({})", reasons.join("; ")),
    }
}
