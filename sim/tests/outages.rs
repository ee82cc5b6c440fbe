//! Faults that hit a majority or all nodes alike, some within a tiny memory budget. Every check must
//! pass, commits must go on afterwards, and a node that reports ready must answer.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::collections::BTreeMap;
use std::ops::Range;

use plimsoll_sim::internal::report::Judgement;
use plimsoll_sim::internal::run::Finished;
use plimsoll_sim::scenario::Scenario;
use plimsoll_workload::history::Phase;
use plimsoll_workload::random::Seed;

use crate::some_of;

const LOAD_S: u64 = 14;

/// The kinds of outage, each with a count that shows that it happened.
const KINDS: [(&str, &str); 7] = [
    ("all clocks back", "clock-beyond-limit"),
    ("all clocks ahead and back", "clock-beyond-limit"),
    ("all disks full", "disk-full"),
    ("all syncs fail", "disk-sync-full"),
    ("an older copy is started again and again", "restore-disk"),
    ("disks hang", "slow-disk"),
    ("a node returns far behind", "restart"),
];
const OLDER_COPY: u64 = 4;

fn faults(seed: u64) -> String {
    let mut random = Seed(seed).stream("outage");
    let mut between = |from: f64, to: f64| from + (to - from) * random.below(1_000) as f64 / 1e3;
    let (at, lasts, step_ms) = (between(2.0, 3.0), between(1.0, 6.0), 10_f64.powf(between(3.0, 8.0)));
    let (until, count) = (at + lasts, between(1.0, 4.0) as u32);
    let each = |nodes: u32, fields: String| {
        (1..=nodes)
            .map(|node| format!("{{ place = {node}, {fields} }},"))
            .collect::<String>()
    };
    let step = |at: f64, by_ms: f64| each(3, format!("at_s = {at}, by_ms = {by_ms}"));
    match seed % KINDS.len() as u64 {
        0 if count == 1 => format!(
            "clock_step = [{}]\ncrash = [{}]",
            step(at, -step_ms),
            each(3, format!("at_s = {until}, restart_after_s = 0.3"))
        ),
        0 => format!("clock_step = [{}]", step(at, -step_ms)),
        1 => format!("clock_step = [{} {}]", step(at, step_ms), step(until + 1.0, -step_ms)),
        2 => format!(
            "disk = [{}]",
            each(3, format!("at_s = {at}, fault = 'full', for_s = {lasts}"))
        ),
        3 => format!(
            "disk = [{} {}]",
            each(3, format!("at_s = {at}, fault = 'sync-error'")),
            each(2, format!("at_s = {}, fault = 'sync-error'", until + 1.0))
        ),
        // Only 1 and 3 have the last writes, and 1 is down while the copy of 3 tries to join 2.
        OLDER_COPY => {
            let starts: String = (0..90)
                .map(|start| {
                    format!(
                        "{{ place = 3, at_s = {}, restart_after_s = 0.02 }},",
                        4.0 + 0.05 * f64::from(start)
                    )
                })
                .collect();
            format!(
                "cut = [{{ from = 2, to = 1, from_s = 2.6, until_s = 4 }}, {{ from = 1, to = 2, from_s = 2.6, until_s = 4 }},
                        {{ from = 3, to = 2, from_s = 2.6, until_s = 4 }}]
                crash = [{{ place = 1, at_s = 4, restart_after_s = 5 }}, {starts}]
                lose_disk = [{{ place = 3, at_s = 4.01, copied_s = {} }}]",
                between(1.6, 2.4)
            )
        }
        5 => format!(
            "slow = [{}]",
            each(
                count,
                format!(
                    "part = 'disk', factor = {}, from_s = {at}, until_s = {}",
                    lasts * 1e3,
                    at + 0.5
                )
            )
        ),
        _ => format!(
            "crash = [{{ place = 3, at_s = 0.5, restart_after_s = {} }}]\nslow = [{{ place = 3, part = 'cpu', factor = {}, from_s = 1, until_s = 11 }}]",
            lasts + 1.0,
            count * 10
        ),
    }
}

fn finish(seed: u64, bug: &str) -> Finished {
    let memory_bytes = [1 << 30, 256 << 10, 32 << 10][(seed % 3) as usize];
    let text = format!(
        "[world]
        regions = ['a', 'b', 'c']
        load_s = {LOAD_S}
        warm_up_s = 0
        rtt_ms = {{ a = {{ b = 2, c = 4 }}, b = {{ c = 3 }} }}
        profile = {{ base = 'lan' }}
        disk = {{ sync_us = 1000 }}
        memory_bytes = {memory_bytes}
        [checks]
        readiness = true
        [workload]
        kind = 'list-append'
        keys = 40
        clients_per_region = 2
        strict_reads = 0.2
        deadline_ms = 1500
        retry = 1
        arrivals = {{ closed = {{ think_ms = 40 }} }}
        [faults]
        beyond_budget = true
        {bug}
        {}",
        faults(seed)
    );
    let scenario = Scenario::parse("outage.toml", &text, &[]).unwrap_or_else(|error| panic!("{error}\n{text}"));
    crate::simulate(&scenario, seed)
}

fn sweep(seeds: Range<u64>) {
    let (mut happened, mut failed) = (BTreeMap::from(KINDS.map(|(kind, _)| (kind, 0))), Vec::new());
    for seed in seeds {
        let ((kind, sign), Finished { report, history, .. }) = (KINDS[seed as usize % KINDS.len()], finish(seed, ""));
        *happened.entry(kind).or_default() += u32::from(report.faults.get(sign).is_some_and(|count| *count > 0));
        let mut commits = history
            .entries
            .iter()
            .filter(|entry| entry.phase == Phase::Ok && entry.id.is_some());
        let times: Vec<u64> = commits.by_ref().map(|entry| entry.time_us).collect();
        let longest_us = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
        if report.judgement() == Judgement::Fail {
            failed.push(format!(
                "seed {seed}, {kind}: {:.600}",
                format!("{:?}", report.violations)
            ));
        } else if times.last() < Some(&((LOAD_S - 1) * 1_000_000)) || kind.contains("clocks") && longest_us > 3_000_000
        {
            failed.push(format!(
                "seed {seed}, {kind}: last commit at {:?} us, longest gap {longest_us} us",
                times.last()
            ));
        }
    }
    println!("{happened:?}");
    assert!(failed.is_empty(), "{} seeds fail:\n{}", failed.len(), failed.join("\n"));
    assert!(happened.values().all(|count| *count > 0), "{happened:?}");
}

#[test]
fn commits_go_on_after_every_kind_of_outage() {
    sweep(0..KINDS.len() as u64);
}

#[test]
#[ignore = "2,000 seeds: with --release in some minutes"]
fn two_thousand_seeds() {
    std::thread::scope(|scope| {
        scope.spawn(|| sweep(some_of(0..1_000)));
        sweep(some_of(1_000..2_000));
    });
}

#[test]
fn a_refusal_that_restarts_wear_down_is_caught() {
    let mut seeds = (0..10).map(|round| OLDER_COPY + round * KINDS.len() as u64);
    let fails = |seed, bug| finish(seed, bug).report.judgement() == Judgement::Fail;
    let caught = seeds.find(|seed| fails(*seed, "bug = 'refusal-worn-down'"));
    assert!(!fails(caught.expect("no seed shows the bug"), ""));
}
