//! Clusters of groups: the bundled scenarios keep their promises, and every planted bug is caught.
//! `docs/guide/simulator.md` describes how groups are simulated.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::path::Path;

use plimsoll::id::GroupId;
use plimsoll_core::groups::GroupBug;
use plimsoll_sim::internal::bundled;
use plimsoll_sim::internal::report::Judgement;
use plimsoll_sim::internal::run::Finished;
use plimsoll_sim::scenario::{Scenario, ScenarioError};

use crate::simulate;

/// Loads a bundled scenario. Blanks separate the settings.
pub(crate) fn load(name: &str, settings: &str) -> Result<Scenario, ScenarioError> {
    bundled::load(
        name,
        &settings.split_whitespace().map(str::to_owned).collect::<Vec<_>>(),
    )
}

/// Runs a bundled scenario. A swarm draws no features, which would make its runs several times as long.
pub(crate) fn finished(name: &str, settings: &str, seed: u64) -> Finished {
    simulate(&load(name, &format!("features.drawn=false {settings}")).unwrap(), seed)
}

pub(crate) fn passed(name: &str, settings: &str) -> Finished {
    let run = finished(name, settings, 1);
    assert_eq!(
        run.report.judgement(),
        Judgement::Pass,
        "{name} {settings}: {:#?}",
        run.report
    );
    run
}

#[test]
#[ignore = "for the long tier"]
fn a_transaction_that_waits_for_its_turn_leaves_a_node_that_is_cut_off() {
    let report = simulate(&load("groups-swarm", "").unwrap(), 398).report;
    assert!(report.faults.contains_key("lasting-cut"));
    assert_eq!(report.judgement(), Judgement::Pass, "{:?}", report.violations);
}

#[test]
fn commits_over_one_group_and_two_are_near_their_bounds() {
    let report = passed("groups-three-regions", "world.load_s=2 world.warm_up_s=1").report;
    assert_eq!(report.spans.len(), 6);
    for span in &report.spans {
        // With leads, a commit may beat its bound, but not the round trip to the nearest majority.
        let limit_ms = report.limit_ms[&span.region];
        assert_eq!(span.limit_ms, limit_ms, "all groups have replicas in the same regions");
        assert!((limit_ms..=1.1 * limit_ms).contains(&span.p50_ms), "{span:?}");
    }
    let spans = passed("groups-lan", "world.load_s=0.3 world.warm_up_s=0.1")
        .report
        .spans;
    assert_eq!(spans.len(), 2);
    assert!(
        spans.iter().all(|span| span.p50_ms <= span.bound_ms + 1.5),
        "{spans:#?}"
    );
}

#[test]
#[ignore = "for the long tier"]
fn between_transactions_groups_send_in_quiet_ticks() {
    let seldom = "world.load_s=4 world.warm_up_s=0.1 workload.arrivals.open.rate_per_s=2";
    let quiet = passed("groups-lan", seldom).report;
    let ticking = passed("groups-lan", &format!("{seldom} world.profile.quiet_tick_ms=1")).report;
    assert!(
        quiet.events * 2 < ticking.events,
        "{} and {} events",
        quiet.events,
        ticking.events
    );
    assert!(
        quiet.spans.iter().all(|span| span.p50_ms <= span.bound_ms + 1.5),
        "{:#?}",
        quiet.spans
    );
}

#[test]
fn code_is_declared_once_for_all_groups_of_a_process() {
    let declarations = |groups: u32| -> u64 {
        let brief = "world.load_s=0.5 world.warm_up_s=0 world.profile.active_tick_ms=30";
        let nodes = passed("three-regions", &format!("{brief} world.groups.count={groups}")).nodes;
        nodes.iter().map(|node| node.counters.declarations).sum()
    };
    let (of_two, of_eight) = (declarations(2), declarations(8));
    assert!(of_two > 0 && of_eight < of_two * 2, "{of_two} and {of_eight}");
}

#[test]
fn a_member_whose_contributions_are_deleted_takes_a_snapshot() {
    let run = passed("groups-forgotten", "");
    assert!(
        run.messages.forgotten > 0 && run.nodes[3].counters.snapshots_installed > 0,
        "{:?}",
        run.messages
    );
}

#[test]
#[ignore = "for the long tier"]
fn the_classics_pass_with_two_groups() {
    for file in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/classic")).unwrap() {
        let path = file.unwrap().path();
        let run = passed(
            path.to_str().unwrap(),
            "world.groups.count=2 world.profile.active_tick_ms=30",
        );
        assert!(run.report.spans.iter().any(|span| span.groups == 2), "{path:?}");
    }
}

#[test]
fn placed_keys_and_shares_decide_how_many_groups_a_transaction_touches() {
    let small = "world.load_s=1 world.warm_up_s=0 world.profile.active_tick_ms=30 workload.keys=90 workload.arrivals.open.rate_per_s=1";
    let groups =
        |settings: &str| Vec::from_iter(passed("micro-3", settings).report.spans.iter().map(|span| span.groups));
    assert_eq!(groups(small), [3; 3]);
    assert_eq!(
        groups(&format!("{small} world.groups.place=[{{from=0,until=90,group=2}}]")),
        [1; 3]
    );
}

#[test]
fn members_are_dealt_by_region_and_fronts_are_left_out() {
    let topology = load("groups-three-regions", "").unwrap().check().unwrap();
    let nodes = [0, 1, 4].map(|group| topology.nodes_of(GroupId::new(group)));
    assert_eq!(nodes, [[0, 5, 10], [1, 6, 11], [4, 9, 14]]);
}

#[test]
fn what_groups_cannot_do_is_refused_with_its_reason() {
    for (name, setting, reason) in [
        (
            "groups-lan",
            "faults.change=[{at_s=1,node=1,leaves=2}]",
            "members can change only with zones",
        ),
        ("groups-lan", "world.groups.fronts=[16]", "there is no node 16"),
        (
            "groups-lan",
            "world.groups.count=3",
            "n13 is not a front and holds no group",
        ),
        ("groups-lan", "world.groups.spans=[0.5]", "a sum of 1"),
        ("groups-one-dead", "world.groups.count=5", "4 lists for 5 groups"),
        ("lan", "faults.bug='no-verdict'", "set world.groups.count"),
    ] {
        let error = load(name, setting).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

/// Plants a bug, and looks for a violation in the first seeds. A wrong cluster may never settle,
/// so the runs are cut short.
fn assert_caught(bug: &str, (name, load_s): (&str, f64), message: &str) {
    let settings = format!("faults.bug='{bug}' world.load_s={load_s} world.drain_s=0.5 workload.deadline_ms=500");
    let is_caught = |run: &Finished| {
        run.report
            .violations
            .iter()
            .any(|found| found.violation.message.contains(message))
    };
    // With some seeds, an assertion of a node notices the bug first.
    let run = |seed| std::panic::catch_unwind(|| finished(name, &settings, seed));
    assert!(
        (1..=40).any(|seed| run(seed).is_ok_and(|run| is_caught(&run))),
        "{bug} in {name}: no {message}"
    );
}

#[test]
fn each_bug_between_groups_breaks_its_invariant() {
    let (brief, swarm, cut_off) = (("groups-swarm", 0.5), ("groups-swarm", 3.0), ("causal-reverse", 1.5));
    for bug in GroupBug::ALL {
        let (scenario, invariant) = match bug {
            GroupBug::ClockPerGroup => (brief, "I-20"),
            GroupBug::RootForgets => (brief, "I-21"),
            GroupBug::NoRootWatermark | GroupBug::RootCutIgnored => (cut_off, "I-22"),
            GroupBug::NoVerdict | GroupBug::HeldIsPresent | GroupBug::HomeIgnored => (swarm, "I-23"),
            GroupBug::TimeoutAbsent => (swarm, "I-24"),
            GroupBug::ReadLatest | GroupBug::IgnorePending => (swarm, "I-25"),
            // Void records are rare in a short run.
            GroupBug::VoidLedger => (("groups-swarm", 6.0), "I-27"),
            GroupBug::ForgottenEarly => (brief, "I-29"),
            GroupBug::OwnBounds => (swarm, "I-30"),
            // These show only where nodes have different code, as in the walks of the model.
            GroupBug::CrossZone | GroupBug::NoPairDigest => continue,
            // See `tests/groups/evaluation.rs` of the library.
            GroupBug::HomeByKey => continue,
            // See `moves.rs`.
            GroupBug::LearnerForgotten | GroupBug::EarlyDelete => continue,
            // See `chains.rs`, and the walks of the model.
            other if GroupBug::OF_CHAINS.contains(other) || GroupBug::OF_LATE_RULES.contains(other) => continue,
            other => panic!("no test catches {other}"),
        };
        assert_caught(&bug.to_string(), scenario, invariant);
    }
}

#[test]
fn clients_see_a_causal_reverse_without_the_root_watermark() {
    assert_caught(
        "no-root-watermark",
        ("causal-reverse", 2.0),
        "sees the second write and not the first",
    );
}

#[test]
fn bugs_within_a_group_are_caught_with_groups_too() {
    assert_caught("low-start", ("groups-swarm", 3.0), "I-6 ");
    assert_caught("continued-stream", ("groups-swarm", 4.0), "I-1 ");
    assert_caught("carried-read", ("causal-reverse", 3.2), "I-11");
}

#[test]
fn a_transaction_over_groups_is_skipped_only_if_no_replica_has_evaluated_it() {
    let poison = |nodes| {
        format!("swarm.classes=['duplicate'] world.load_s=8 faults.poison=[{{at_s=1,mended_s=7,nodes={nodes}}}]")
    };
    let is_skipped = |run: Finished| run.report.faults.contains_key("skip");
    assert!(is_skipped(passed("groups-poison", &poison("[1,2,3]"))));
    assert!(!is_skipped(passed("groups-poison", &poison("[1,2]"))));
    let planted = format!("{} faults.bug='skip-above-evaluated-ignored'", poison("[1,2]"));
    let violations = finished("groups-poison", &planted, 1).report.violations;
    assert!(
        violations.iter().any(|found| found.violation.message.contains("I-23")),
        "{violations:?}"
    );
}

/// One client makes one transfer over both groups after the other. A transfer takes fewer frames and
/// syncs of a node than are tried here.
#[test]
#[ignore = "for the long tier"]
fn a_transfer_over_two_groups_is_atomic_at_whichever_step_a_node_is_killed() {
    let world = "world.nodes_per_region=6 world.groups.count=2 world.groups.fronts=[] world.groups.spans=[0,1] \
                 world.load_s=0.8 world.warm_up_s=0 world.invariants='full' world.profile.active_tick_ms=25 \
                 workload.keys=8 workload.clients_per_region=1 workload.arrivals={closed={think_ms=0}} \
                 workload.strict_reads=0 workload.snapshot_reads=0 workload.resolve=1 workload.deadline_ms=500";
    let steps = (1..=24)
        .map(|frame| ("send", frame))
        .chain((1..=4).map(|sync| ("sync", sync)));
    for (what, count) in steps {
        for node in [1, 2, 4] {
            let crash = format!("faults.crash=[{{place={node},at_s=0.4,at_{what}={count},restart_after_s=0.3}}]");
            let faults = passed("groups-lan", &format!("{world} {crash}")).report.faults;
            assert_eq!(faults[&*format!("crash-at-{what}")], 1);
        }
    }
}
