//! Runs many seeds of one scenario on several threads, and sums up the results.
//!
//! Each run is as deterministic as it is alone. Only which thread makes it depends on the machine,
//! and the summary does not.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use plimsoll_protocol::node::Counters;
use serde::Serialize;

use crate::jobs::side_by_side;
use crate::panic::panic_in_words;
use crate::report::Judgement;
use crate::run::{Finished, run};
use crate::scenario::{Problem, Scenario, SwarmMode};
use crate::swarm::{budget, draw_faults};

/// From this many seeds on, every class of faults that can be drawn must have happened.
const SEEDS_FOR_EVERY_KIND: u64 = 50;

/// How many of the slowest recoveries are named.
const SLOWEST_MAX: usize = 5;

/// The result of a sweep. The names of the fields are those of its JSON.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Summary {
    /// The name of the scenario.
    pub scenario: String,
    /// How many seeds were run.
    pub seeds: u64,
    /// Runs in which every check passed.
    pub passed: u64,
    /// Runs in which a check failed, or that panicked.
    pub failed: u64,
    /// Runs in which no check failed, but one could not decide.
    pub unknown: u64,
    /// Runs in which a whole minority got faults that lasted to the end.
    pub sick_minorities: u64,
    /// Virtual time of all runs together.
    pub virtual_hours: f64,
    /// Epochs begun after the first, in all runs together.
    pub epoch_changes: u64,
    /// Transactions that took effect, in all runs together.
    pub committed: u64,
    /// How many times the stages of transactions were run again, in all runs together.
    pub stages_run_again: u64,
    /// The most times that the stages of one transaction were run.
    pub stages_runs_max: u32,
    /// How many times each kind of fault really happened.
    pub faults: BTreeMap<String, u64>,
    /// How many times each rare state happened, in all nodes of all runs together.
    pub rare_states: BTreeMap<&'static str, u64>,
    /// The time from the crash of a coordinator to the first answer of the next epoch, over all
    /// runs.
    pub recovery_ms: Recovery,
    /// The times in which the clients of healthy nodes got no outcome from a group, without an excuse.
    pub pause_ms: Recovery,
    /// The share of the virtual time in which a pause was excused.
    pub excused_share: f64,
    /// The longest recovery of each of the runs with the longest ones, longest first.
    pub slowest_recoveries: Vec<SlowRecovery>,
    /// The verdict of each run, by seed.
    #[serde(skip)]
    pub judgements: Vec<(u64, Judgement)>,
    /// The runs that failed, by seed.
    pub failures: Vec<Failure>,
    /// The commands that make the undecided runs again, by seed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub undecided: Vec<String>,
    /// Kinds of faults that may be drawn but never happened in a sweep of many seeds. Such a sweep
    /// has not tested everything that it should.
    #[serde(skip)]
    pub never_happened: Vec<&'static str>,
    /// How many recoveries were measured.
    #[serde(skip)]
    pub recoveries: usize,
}

/// How long recovery took, in virtual milliseconds; all 0 if there was no recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Recovery {
    /// The median.
    pub p50: f64,
    /// The longest of the fastest 99 %.
    pub p99: f64,
    /// The longest.
    pub max: f64,
}

impl Recovery {
    fn of(mut times_us: Vec<u64>) -> Self {
        times_us.sort_unstable();
        let at = |share: f64| {
            let place = (times_us.len() as f64 * share).ceil() as usize;
            times_us.get(place.saturating_sub(1)).map_or(0.0, |us| *us as f64 / 1e3)
        };
        Self {
            p50: at(0.5),
            p99: at(0.99),
            max: at(1.0),
        }
    }
}

/// One recovery from the crash of a coordinator.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SlowRecovery {
    /// The seed of its run.
    pub seed: u64,
    /// When the coordinator crashed, in virtual seconds.
    pub at_s: f64,
    /// How long it took, in virtual milliseconds.
    pub took_ms: f64,
    /// The command that makes the run again.
    pub replay: String,
}

/// A run that failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Failure {
    /// Its seed.
    pub seed: u64,
    /// The first violation, with the check that found it.
    pub violation: String,
    /// The command that makes the run again.
    pub replay: String,
}

/// The result of one run.
struct Outcome {
    seed: u64,
    finished: Finished,
}

/// The result of a run, or else its seed and its panic.
type End = Result<Outcome, (u64, String)>;

/// Runs `scenario` with every seed of `seeds` on `jobs` threads.
///
/// `replay` returns the command that replays a seed. `on_done` is called after each run, with
/// whether that run has failed. A run that panics has failed, and the others go on.
///
/// # Errors
///
/// The scenario cannot be run, or the faults that a seed draws exceed the budget.
pub fn sweep(
    name: &str,
    scenario: &Scenario,
    seeds: Range<u64>,
    jobs: usize,
    replay: impl Fn(u64) -> String,
    on_done: &(dyn Fn(bool) + Sync),
) -> Result<Summary, Vec<Problem>> {
    let is_within = |seed| match &scenario.swarm {
        Some(swarm) if swarm.mode == SwarmMode::Budget => budget::check(&draw_faults(scenario, seed)),
        _ => Ok(()),
    };
    let count = (seeds.end - seeds.start) as usize;
    let ends = side_by_side(count, jobs, |number| {
        let seed = seeds.start + number as u64;
        is_within(seed).map_err(|problem| vec![problem])?;
        let end = end_of(seed, || run(name, scenario, seed, &mut |_| {}))?;
        on_done(
            end.as_ref()
                .map_or(true, |ran| ran.finished.report.judgement() == Judgement::Fail),
        );
        Ok::<_, Vec<Problem>>(end)
    })?;
    Ok(summarize(name, scenario, ends, replay))
}

/// Makes the run of a seed, and keeps what a summary needs of it.
fn end_of(seed: u64, run: impl FnOnce() -> Result<Finished, Vec<Problem>>) -> Result<End, Vec<Problem>> {
    let mut finished = match catch_unwind(AssertUnwindSafe(run)) {
        Ok(finished) => finished?,
        Err(panic) => return Ok(Err((seed, panic_in_words(&*panic)))),
    };
    // The history is long, and only its verdict counts here.
    finished.history.entries = Vec::new();
    finished.last_events = Vec::new();
    finished.watermarks = Vec::new();
    Ok(Ok(Outcome { seed, finished }))
}

fn summarize(name: &str, scenario: &Scenario, ends: Vec<End>, replay: impl Fn(u64) -> String) -> Summary {
    let seeds = ends.len() as u64;
    let (mut outcomes, mut judgements, mut failures) = (Vec::new(), Vec::new(), Vec::new());
    for end in ends {
        let (seed, judgement, violation) = match &end {
            Ok(Outcome { seed, finished }) => {
                let first = finished.report.violations.first();
                let first = first.map(|first| format!("{}: {}", first.check, first.violation));
                (*seed, finished.report.judgement(), first)
            }
            Err((seed, panic)) => (*seed, Judgement::Fail, Some(panic.clone())),
        };
        judgements.push((seed, judgement));
        failures.extend(violation.map(|violation| Failure {
            seed,
            violation,
            replay: replay(seed),
        }));
        outcomes.extend(end.ok());
    }
    let outcomes = &outcomes[..];
    let judged = |judgement| judgements.iter().filter(|(_, of)| *of == judgement).count() as u64;
    let mut faults = BTreeMap::new();
    for (kind, times) in outcomes.iter().flat_map(|outcome| &outcome.finished.report.faults) {
        *faults.entry(kind.clone()).or_default() += times;
    }
    let recoveries: Vec<u64> = outcomes
        .iter()
        .flat_map(|outcome| &outcome.finished.recoveries_us)
        .map(|recovery| recovery.end - recovery.start)
        .collect();
    let pauses = || outcomes.iter().map(|outcome| &outcome.finished.pauses);
    let excused_us: u64 = pauses().map(|pauses| pauses.excused_us).sum();
    let virtual_us: u64 = outcomes.iter().map(|outcome| outcome.finished.virtual_us).sum();
    let expected = scenario.swarm.iter().flat_map(|swarm| &swarm.classes).filter(|class| {
        // No node can join where there is no spare node.
        class.is_possible(scenario)
    });
    let never_happened = match seeds >= SEEDS_FOR_EVERY_KIND {
        true => expected
            .map(|class| class.counted_as())
            .filter(|kind| !faults.contains_key(*kind))
            .collect(),
        false => Vec::new(),
    };
    let reports = || outcomes.iter().map(|outcome| &outcome.finished.report);
    let undecided = reports().filter(|report| report.judgement() == Judgement::Unknown);
    let sick = reports().filter(|report| report.faults.keys().any(|kind| kind.starts_with("lasting-")));
    Summary {
        scenario: name.to_owned(),
        seeds,
        passed: judged(Judgement::Pass),
        failed: judged(Judgement::Fail),
        unknown: judged(Judgement::Unknown),
        sick_minorities: sick.count() as u64,
        virtual_hours: virtual_us as f64 / 3.6e9,
        epoch_changes: outcomes.iter().map(|outcome| outcome.finished.epoch_changes).sum(),
        committed: reports().map(|report| report.transactions.committed).sum(),
        stages_run_again: reports().map(|report| report.asides.stages.0).sum(),
        stages_runs_max: reports().map(|report| report.asides.stages.1).max().unwrap_or_default(),
        faults,
        rare_states: rare_states(outcomes),
        recoveries: recoveries.len(),
        recovery_ms: Recovery::of(recoveries),
        pause_ms: Recovery::of(pauses().flat_map(|pauses| pauses.lengths_us.clone()).collect()),
        excused_share: excused_us as f64 / virtual_us.max(1) as f64,
        slowest_recoveries: slowest_recoveries(outcomes, &replay),
        judgements,
        failures,
        undecided: undecided.map(|report| replay(report.seed)).collect(),
        never_happened,
    }
}

fn slowest_recoveries(outcomes: &[Outcome], replay: impl Fn(u64) -> String) -> Vec<SlowRecovery> {
    let longest = outcomes.iter().filter_map(|Outcome { seed, finished }| {
        let recovery = finished.recoveries_us.iter().max_by_key(|us| us.end - us.start)?;
        Some(SlowRecovery {
            seed: *seed,
            at_s: recovery.start as f64 / 1e6,
            took_ms: (recovery.end - recovery.start) as f64 / 1e3,
            replay: replay(*seed),
        })
    });
    let mut slowest: Vec<SlowRecovery> = longest.collect();
    slowest.sort_by(|one, other| other.took_ms.total_cmp(&one.took_ms));
    slowest.truncate(SLOWEST_MAX);
    slowest
}

/// Counts in one line.
fn counted<K: Display>(counts: &BTreeMap<K, u64>) -> String {
    let counts: Vec<String> = counts.iter().map(|(kind, times)| format!("{kind} {times}")).collect();
    counts.join(", ")
}

/// Counts the rare states of all nodes, which show how far the runs went beyond ordinary ones.
fn rare_states(outcomes: &[Outcome]) -> BTreeMap<&'static str, u64> {
    let mut all = Counters::default();
    for node in outcomes.iter().flat_map(|outcome| &outcome.finished.nodes) {
        all += node.counters;
    }
    let contested = outcomes.iter().map(|outcome| outcome.finished.contested_epochs).sum();
    let mut of_groups = BTreeMap::new();
    for messages in outcomes
        .iter()
        .map(|outcome| outcome.finished.messages)
        .filter(|messages| messages.contributions > 0)
    {
        for (state, times) in [
            ("contributions-asked-for", messages.wanted),
            ("contributions-absent", messages.absent),
            ("contributions-forgotten", messages.forgotten),
        ] {
            *of_groups.entry(state).or_default() += times;
        }
    }
    let of_nodes = [
        ("epochs-with-rival-proposers", contested),
        ("appends-after-the-fence", all.fenced),
        ("answered-ahead", all.answered_ahead),
        ("appends-beyond-the-clock", all.ahead_of_clock),
        ("messages-of-another-epoch", all.other_epoch),
        ("messages-for-nobody", all.not_for_us),
        ("gaps", all.gaps),
        ("fetches", all.fetches),
        ("transactions-issued-again", all.reissued),
        ("snapshot-pieces", all.chunks_served),
        ("snapshots-installed", all.snapshots_installed),
        ("bytes-dropped-for-room", all.bytes_dropped_for_room),
    ];
    of_groups.into_iter().chain(of_nodes).collect()
}

impl Summary {
    /// Whether no run failed and every fault happened that should.
    pub fn is_pass(&self) -> bool {
        self.failed == 0 && self.never_happened.is_empty()
    }

    /// The result of all runs: a failure if one failed or a fault never happened, else unknown if
    /// one could not be decided.
    pub fn judgement(&self) -> Judgement {
        match (self.is_pass(), self.unknown) {
            (false, _) => Judgement::Fail,
            (true, 0) => Judgement::Pass,
            (true, _) => Judgement::Unknown,
        }
    }

    /// The summary as text for people.
    pub fn table(&self) -> String {
        let faults = counted(&self.faults);
        let rare = counted(&self.rare_states);
        let Recovery { p50, p99, max } = self.recovery_ms;
        let mut text = format!(
            "scenario       {}\nseeds          {}: {} passed, {} failed, {} undecided\ntime           {:.2} virtual hours\n\
             epochs         {} begun after the first\nfaults         {faults}\nrare states    {rare}\nrecovery       p50 {p50:.0} ms, p99 {p99:.0} ms, max {max:.0} ms, of {}\n",
            self.scenario,
            self.seeds,
            self.passed,
            self.failed,
            self.unknown,
            self.virtual_hours,
            self.epoch_changes,
            self.recoveries,
        );
        let Recovery { p50, p99, max } = self.pause_ms;
        text += &format!(
            "pauses         p50 {p50:.0} ms, p99 {p99:.0} ms, max {max:.0} ms; {:.1} % of the time is excused\n",
            100.0 * self.excused_share
        );
        if self.sick_minorities > 0 {
            text += &format!("sick minority  in {} seeds\n", self.sick_minorities);
        }
        if self.stages_runs_max > 1 {
            text += &format!(
                "stages         run again {} times for {} transactions that committed; those of one run {} times at most\n",
                self.stages_run_again, self.committed, self.stages_runs_max
            );
        }
        for replay in &self.undecided {
            text += &format!("undecided      {replay}\n");
        }
        for failure in &self.failures {
            text += &format!("\nseed {}: {}\n  {}\n", failure.seed, failure.violation, failure.replay);
        }
        if !self.never_happened.is_empty() {
            text += &format!(
                "\nnever happened in {} seeds: {}\n",
                self.seeds,
                self.never_happened.join(", ")
            );
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_panics_is_a_failure_with_its_seed() {
        let scenario = crate::bundled::load("lan", &[]).expect("it is bundled");
        let ends = (1..4).map(|seed| end_of(seed, || panic!("in {seed}")).expect("a panic is an end"));
        let summary = summarize("lan", &scenario, ends.collect(), |seed| format!("run {seed}"));
        assert_eq!((summary.failed, summary.judgement()), (3, Judgement::Fail));
        assert!(summary.table().contains("seed 2: panicked: in 2\n  run 2"));
    }
}
