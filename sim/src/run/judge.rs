//! All verdicts on a run: the checkers that fit the workload, and the checks of the run itself.

use std::collections::BTreeMap;

use plimsoll::id::TransactionId;
use plimsoll::time::Timestamp;
use plimsoll_workload::check::{
    Checks, FinalCounters, Observed, Verdict, Violation, causal_reverse, list_append, registers,
};
use plimsoll_workload::history::{Entry, Phase};
use plimsoll_workload::{Data, WorkloadConfig, WorkloadKind, groups_of, judged_as};

use crate::client::Recorder;
use crate::scenario::{CutConfig, GapConfig, Scenario, ThroughputConfig};
use crate::world::stalls::Stall;
use crate::world::{Ending, Rule, Run};

/// How many violations one check of this module names. The last one says how many more there are.
const NAMED_MAX: usize = 10;

/// What the replicas say of a run, whether or not a client has heard of it.
#[derive(Default)]
pub(super) struct Replicated {
    pub(super) finals: Vec<FinalCounters>,
    /// Where each transaction was committed.
    pub(super) commits: BTreeMap<TransactionId, Timestamp>,
}

/// Returns the verdict of each check by its name.
///
/// In addition to those of [`Checks`] there are:
///
/// - `answers`: no client got an answer that did not fit its call.
/// - `nodes`: no node broke a rule that the world checks, or found itself different from a
///   majority.
/// - `durability`: everything that was answered was on the disks of a majority.
/// - `invariants`: no invariant of the protocol was broken, as an observer of all nodes sees it.
/// - `storage`: what a disk had reported durable was there after a crash, and no store had an error
///   on a disk without faults.
/// - `settled`: everything was answered, and all replicas reached one bound.
/// - `throughput`, `gap` and `doubt`: the cluster continued as well as the scenario requires.
/// - `final-reads`: the final reads were answered.
/// - `work`: there was something to judge.
pub(super) fn judge(
    scenario: &Scenario,
    run: &Run,
    recorder: &Recorder,
    final_reads_unanswered: Option<usize>,
    replicated: Replicated,
) -> BTreeMap<&'static str, Verdict> {
    let finals = comparable(scenario, run, replicated.finals);
    let checks = checks_of(&scenario.workload).with_commits(replicated.commits);
    judge_by(checks, scenario, run, recorder, final_reads_unanswered, &finals)
}

/// The same, with given checkers, for any kind of clients.
pub(crate) fn judge_by(
    mut checks: Checks,
    scenario: &Scenario,
    run: &Run,
    recorder: &Recorder,
    final_reads_unanswered: Option<usize>,
    finals: &[FinalCounters],
) -> BTreeMap<&'static str, Verdict> {
    let is_beyond = scenario.faults.beyond_budget;
    if cut_for_ever(scenario).is_some() || is_beyond {
        // A client that is cut off until the end may never get an answer.
        checks = checks.without("liveness");
    }
    let mut verdicts = checks.run(&Observed {
        history: &recorder.history,
        replicas: &run.replicas,
        watermarks: &run.watermarks,
        finals,
    });
    verdicts.insert("answers", answers(recorder));
    verdicts.insert("nodes", nodes(run));
    verdicts.insert("durability", broken(run, Rule::Durability));
    verdicts.insert("invariants", broken(run, Rule::Invariant));
    verdicts.insert("storage", broken(run, Rule::Storage));
    if let Some(throughput) = &scenario.expect.throughput {
        verdicts.insert("throughput", kept(throughput, scenario, recorder));
    }
    if let Some(gap) = &scenario.expect.gap {
        verdicts.insert("gap", waited(gap, scenario, recorder));
    }
    if let Some(unknown_max) = scenario.expect.unknown_max {
        verdicts.insert("doubt", doubt(unknown_max, recorder));
    }
    if !is_beyond {
        // Beyond the budget a cluster may stop, but it must not be wrong.
        verdicts.insert("settled", settled(scenario, &run.ending));
        verdicts.insert("final-reads", final_reads(final_reads_unanswered));
        verdicts.insert("work", work(recorder));
    }
    verdicts
}

/// If the scenario asks for it, adds the check `progress`, which fails on a stall, and fails a run
/// whose final reads were not answered or that did no work. Beyond the budget a cluster may stop, so
/// nothing is required there.
/// Unless the run is strict, only a stall of the whole cluster counts.
pub(crate) fn require_progress(
    verdicts: &mut BTreeMap<&'static str, Verdict>,
    scenario: &Scenario,
    recorder: &Recorder,
    stalls: &[Stall],
) {
    if !scenario.checks.fail_on_stall || scenario.faults.beyond_budget {
        return;
    }
    let stalls = stalls
        .iter()
        .filter(|stall| scenario.checks.strict || stall.is_of_cluster());
    verdicts.insert(
        "progress",
        fail_if_any("stall", stalls.map(Stall::to_string).collect(), 0),
    );
    let counts = &recorder.counts;
    if counts.submitted > 0 && counts.committed == 0 {
        let why = format!("none of {} transactions was committed", counts.submitted);
        verdicts.insert("work", fail_if_any("no-work", vec![why], 0));
    }
    // A reader that is cut off until the end may never get an answer.
    let reads = cut_for_ever(scenario)
        .is_none()
        .then_some(("final-reads", "unanswered"));
    for (check, anomaly) in reads.into_iter().chain([("work", "no-work")]) {
        if let Some(Verdict::Unknown { why, .. }) = verdicts.get(check) {
            verdicts.insert(check, fail_if_any(anomaly, vec![why.clone()], 0));
        }
    }
}

/// The checkers of all workloads of a run. Each looks at its own kind of data only.
fn checks_of(workload: &WorkloadConfig) -> Checks {
    let mut parts = workload.parts();
    // The witness judges all data, and must know the values with which counters begin.
    parts.sort_by_key(|(_, part)| part.kind.data() != Data::Counters);
    let first = Checks::new(judged_as(&parts[0].1));
    parts[1..]
        .iter()
        .fold(first, |checks, (_, part)| match part.kind.data() {
            Data::Lists => checks.with("list-append", |observed| list_append(observed.history)),
            Data::Registers if part.kind == WorkloadKind::CausalReverse => {
                checks.with("causal-reverse", |observed| causal_reverse(observed.history))
            }
            Data::Registers => checks.with("registers", |observed| registers(observed.history)),
            Data::Counters => unreachable!("a valid scenario has one workload of counters at most"),
        })
}

/// The counters that can be compared with the answers to clients: those of replicas that reached
/// the end. An account that was never written has the value with which all begin.
fn comparable(scenario: &Scenario, run: &Run, mut finals: Vec<FinalCounters>) -> Vec<FinalCounters> {
    if !matches!(run.ending, Ending::Settled { .. }) {
        return Vec::new();
    }
    let parts = scenario.workload.parts();
    if let Some((_, workload)) = parts.iter().find(|(_, part)| part.kind == WorkloadKind::Transfer) {
        for replica in &mut finals {
            for account in 0..workload.keys {
                replica.values.entry(account).or_insert(workload.initial_balance as i64);
            }
        }
    }
    finals
}

fn answers(recorder: &Recorder) -> Verdict {
    let more = recorder.wrong_answers_count - recorder.wrong_answers.len() as u64;
    fail_if_any("wrong-answer", recorder.wrong_answers.clone(), more)
}

/// The violations of one kind of rule.
fn breaches(run: &Run, rule: Rule) -> Vec<String> {
    let of_rule = run.breaches.iter().filter(|breach| breach.rule == rule);
    of_rule
        .map(|breach| format!("{} at {} us: {}", breach.node, breach.time_us, breach.what))
        .collect()
}

fn broken(run: &Run, rule: Rule) -> Verdict {
    fail_if_any("broken-rule", breaches(run, rule), 0)
}

fn nodes(run: &Run) -> Verdict {
    let mut broken = breaches(run, Rule::Conduct);
    let diverged = run
        .nodes
        .iter()
        .filter_map(|node| Some((node.node, node.divergence.as_ref()?)));
    broken.extend(diverged.map(|(node, divergence)| {
        format!(
            "{node} differs from {:?}: its digest is {:?}, theirs {:?}",
            divergence.peers, divergence.own, divergence.majority
        )
    }));
    fail_if_any("broken-rule", broken, 0)
}

fn settled(scenario: &Scenario, ending: &Ending) -> Verdict {
    let Ending::OutOfTime { awaited } = ending else {
        return Verdict::Pass;
    };
    if let Some(cut) = cut_for_ever(scenario) {
        return Verdict::Unknown {
            why: format!(
                "the links from {} to {} stay cut, so replicas may never converge; set until_s to see whether they do",
                cut.from, cut.to
            ),
            size: awaited.len(),
        };
    }
    fail_if_any("not-settled", awaited.clone(), 0)
}

/// A cut that never heals.
fn cut_for_ever(scenario: &Scenario) -> Option<&CutConfig> {
    scenario.faults.cut.iter().find(|cut| cut.until_s.is_none())
}

fn final_reads(unanswered: Option<usize>) -> Verdict {
    match unanswered {
        Some(0) => Verdict::Pass,
        Some(size) => Verdict::Unknown {
            why: "the final reads were not answered, so the final state was not checked".to_owned(),
            size,
        },
        None => Verdict::Unknown {
            why: "the run ended before the final reads: calls were still open".to_owned(),
            size: 0,
        },
    }
}

/// Checks whether transactions were committed as fast in one part of the load as in another.
fn kept(expected: &ThroughputConfig, scenario: &Scenario, recorder: &Recorder) -> Verdict {
    let layout = scenario.check().ok().and_then(|topology| topology.layout().cloned());
    let is_left_out = |entry: &Entry| {
        let mut groups = layout
            .iter()
            .flat_map(|layout| groups_of(&entry.value, layout.map()).iter());
        groups.any(|group| expected.without_groups.contains(&group.number()))
    };
    let counts = |entry: &&Entry| {
        let region = &scenario.world.regions[entry.region];
        entry.phase == Phase::Ok && entry.id.is_some() && !expected.without.contains(region) && !is_left_out(entry)
    };
    let rate = |[from_s, until_s]: [f64; 2]| {
        let entries = recorder.history.entries.iter().filter(counts);
        let moments = entries.map(|entry| entry.time_us as f64 / 1e6);
        moments.filter(|moment| (from_s..until_s).contains(moment)).count() as f64 / (until_s - from_s)
    };
    let (before, after) = (rate(expected.before_s), rate(expected.after_s));
    let least = expected.share * before;
    let slow = (after < least).then(|| {
        format!(
            "throughput is {after:.1} transactions a second, but at least {least:.1} are required; it was \
             {before:.1} before"
        )
    });
    fail_if_any("slow", slow.into_iter().collect(), 0)
}

/// Checks whether no region's clients waited too long.
fn waited(expected: &GapConfig, scenario: &Scenario, recorder: &Recorder) -> Verdict {
    let regions = scenario.world.regions.iter().enumerate();
    let busy = regions.filter(|(_, name)| !scenario.workload.is_quiet(name));
    let gaps = busy.filter_map(|(region, name)| {
        let max_ms = match expected.harmed.contains(name) {
            true => expected.harmed_max_ms?,
            false => expected.max_ms,
        };
        let (gap_ms, at_s) = longest_gap(scenario, recorder, region);
        (gap_ms > max_ms).then(|| {
            format!(
                "{name}: nothing was committed for {gap_ms:.1} ms from {at_s:.3} s on, but at most {max_ms} ms are \
                 allowed"
            )
        })
    });
    fail_if_any("gap", gaps.collect(), 0)
}

/// Returns the longest time without a commit for the clients of a region while there was load, in
/// milliseconds, and when it began, in seconds.
pub(super) fn longest_gap(scenario: &Scenario, recorder: &Recorder, region: usize) -> (f64, f64) {
    let (from_s, until_s) = (scenario.world.warm_up_s, scenario.world.load_s);
    let counts = |entry: &&Entry| entry.phase == Phase::Ok && entry.id.is_some() && entry.region == region;
    let moments = recorder
        .history
        .entries
        .iter()
        .filter(counts)
        .map(|entry| entry.time_us as f64 / 1e6);
    let mut last_s = from_s;
    let mut longest = (0.0, from_s);
    for moment in moments
        .filter(|moment| (from_s..until_s).contains(moment))
        .chain([until_s])
    {
        if (moment - last_s) * 1e3 > longest.0 {
            longest = ((moment - last_s) * 1e3, last_s);
        }
        last_s = moment;
    }
    longest
}

/// Checks whether few enough outcomes stayed unknown.
fn doubt(unknown_max: f64, recorder: &Recorder) -> Verdict {
    let (unknown, submitted) = (recorder.counts.unknown(), recorder.counts.submitted.max(1));
    let share = unknown as f64 / submitted as f64;
    let many = (share > unknown_max).then(|| {
        format!("{unknown} of {submitted} outcomes are unknown, more than the allowed share of {unknown_max}")
    });
    fail_if_any("doubtful", many.into_iter().collect(), 0)
}

fn work(recorder: &Recorder) -> Verdict {
    if recorder.counts.committed > 0 || recorder.counts.reads_answered > 0 {
        return Verdict::Pass;
    }
    Verdict::Unknown {
        why: "nothing was committed or read, so there was nothing to check".to_owned(),
        size: recorder.history.entries.len(),
    }
}

pub(crate) fn fail_if_any(anomaly: &'static str, messages: Vec<String>, mut more: u64) -> Verdict {
    more += messages.len().saturating_sub(NAMED_MAX) as u64;
    let mut violations: Vec<Violation> = messages
        .into_iter()
        .take(NAMED_MAX)
        .map(|message| Violation::new(anomaly, message, Vec::new()))
        .collect();
    match violations.last_mut() {
        None => Verdict::Pass,
        Some(last) => {
            if more > 0 {
                last.message.push_str(&format!(" (and {more} more)"));
            }
            Verdict::Fail(violations)
        }
    }
}

#[cfg(test)]
mod tests {
    use plimsoll::id::NodeId;

    use super::*;
    use crate::network::NetworkCounts;
    use crate::world::{Breach, MessageCounts};

    const SCENARIO: &str = "[world]\nregions = [\"a\", \"b\"]\nload_s = 1\nrtt_ms = { a = { b = 10 } }\n";

    fn scenario(more: &str) -> Scenario {
        Scenario::parse("test.toml", &format!("{SCENARIO}{more}"), &[]).unwrap()
    }

    fn run(ending: Ending, breaches: Vec<Breach>) -> Run {
        Run {
            pauses: Default::default(),
            lasting_faults: BTreeMap::new(),
            links_busy_us: Vec::new(),
            threads: Vec::new(),
            trace_hash: 0,
            events: 0,
            event_counts: Vec::new(),
            network: NetworkCounts::default(),
            cut_frames: Vec::new(),
            faults: BTreeMap::new(),
            epochs: Vec::new(),
            proposers: BTreeMap::new(),
            crashes: Vec::new(),
            messages: MessageCounts::default(),
            nodes: Vec::new(),
            disks: Vec::new(),
            watermarks: Vec::new(),
            logs: None,
            replicas: Vec::new(),
            ending,
            breaches,
            last_events: Vec::new(),
        }
    }

    fn settled_run() -> Run {
        let ending = Ending::Settled {
            at_us: 5,
            bound: plimsoll::time::Hlc::ZERO,
        };
        run(ending, Vec::new())
    }

    fn out_of_time() -> Ending {
        Ending::OutOfTime {
            awaited: vec!["clients still wait for answers".to_owned()],
        }
    }

    #[test]
    fn a_run_without_work_is_not_called_sound() {
        let verdicts = judge(
            &scenario(""),
            &settled_run(),
            &Recorder::new(2, 0..1),
            Some(0),
            Replicated::default(),
        );
        assert!(matches!(verdicts["work"], Verdict::Unknown { .. }));
        assert!(
            verdicts
                .iter()
                .all(|(name, verdict)| *name == "work" || verdict.is_pass()),
            "{verdicts:#?}"
        );
    }

    #[test]
    fn where_progress_is_required_no_work_and_unanswered_final_reads_are_failures() {
        let failing = |scenario: &Scenario, recorder: &Recorder, unanswered| {
            let mut verdicts = judge(scenario, &settled_run(), recorder, unanswered, Replicated::default());
            let mut asking = scenario.clone();
            asking.checks.fail_on_stall = true;
            require_progress(&mut verdicts, &asking, recorder, &[]);
            verdicts.retain(|_, verdict| verdict.is_fail());
            Vec::from_iter(verdicts.into_keys())
        };
        let (within, mut recorder) = (scenario(""), Recorder::new(2, 0..1));
        assert_eq!(failing(&within, &recorder, Some(0)), ["work"]);
        assert_eq!(
            failing(&scenario("[faults]\nbeyond_budget = true"), &recorder, None),
            [""; 0]
        );
        (recorder.counts.reads_answered, recorder.counts.submitted) = (1, 1);
        assert_eq!(failing(&within, &recorder, Some(0)), ["work"]);
        recorder.counts.committed = 1;
        assert_eq!(failing(&within, &recorder, Some(0)), [""; 0]);
        assert_eq!(failing(&within, &recorder, Some(2)), ["final-reads"]);
        assert_eq!(failing(&within, &recorder, None), ["final-reads"]);
    }

    #[test]
    fn a_broken_rule_and_a_wrong_answer_are_failures() {
        let breach = Breach {
            time_us: 9,
            node: NodeId::new(2),
            rule: Rule::Conduct,
            what: "answered twice".to_owned(),
        };
        let mut recorder = Recorder::new(2, 0..1);
        recorder.wrong_answers = (0..20).map(|number| format!("wrong {number}")).collect();
        recorder.wrong_answers_count = 50;
        let broken = run(settled_run().ending, vec![breach]);
        let verdicts = judge(&scenario(""), &broken, &recorder, Some(0), Replicated::default());
        assert_eq!(verdicts["nodes"].violations()[0].message, "n2 at 9 us: answered twice");
        let wrong = verdicts["answers"].violations();
        assert_eq!((wrong.len(), &wrong[9].message[..]), (10, "wrong 9 (and 40 more)"));
    }

    #[test]
    fn a_run_that_does_not_settle_fails_unless_a_cut_never_heals() {
        let recorder = Recorder::new(2, 0..1);
        let run = run(out_of_time(), Vec::new());
        let verdicts = judge(&scenario(""), &run, &recorder, None, Replicated::default());
        assert_eq!(verdicts["settled"].violations()[0].anomaly, "not-settled");
        assert!(matches!(verdicts["final-reads"], Verdict::Unknown { .. }));
        let cut = scenario("[[faults.cut]]\nfrom = \"a\"\nto = \"b\"\n");
        let verdicts = judge(&cut, &run, &recorder, Some(3), Replicated::default());
        assert!(matches!(verdicts["settled"], Verdict::Unknown { size: 1, .. }));
        assert!(matches!(verdicts["final-reads"], Verdict::Unknown { size: 3, .. }));
        let healed = scenario("[[faults.cut]]\nfrom = \"a\"\nto = \"b\"\nuntil_s = 0.5\n");
        assert!(judge(&healed, &run, &recorder, None, Replicated::default())["settled"].is_fail());
    }

    #[test]
    fn end_states_count_only_where_the_replicas_came_to_the_end_and_untouched_accounts_hold_their_start() {
        let finals = |value| Replicated {
            finals: vec![FinalCounters {
                node: NodeId::new(1),
                values: BTreeMap::from([(3, value)]),
            }],
            ..Replicated::default()
        };
        let (scenario, recorder) = (scenario(""), Recorder::new(2, 0..1));
        let verdict = |run: &Run, value| judge(&scenario, run, &recorder, Some(0), finals(value))["transfer"].clone();
        assert!(verdict(&settled_run(), 1_000).is_pass());
        assert!(verdict(&settled_run(), 1_001).is_fail());
        assert!(verdict(&run(out_of_time(), Vec::new()), 1_001).is_pass());
    }
}
