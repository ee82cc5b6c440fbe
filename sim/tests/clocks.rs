//! One machine's clock is wrong, and the others keep their throughput.

use plimsoll_sim::internal::report::Judgement;
use plimsoll_sim::scenario::Scenario;

/// What a clock can show, in milliseconds from the truth.
const OFFSETS_MS: [i64; 10] = [
    200,
    -200,
    1_000,
    -1_000,
    3_600_000,
    -3_600_000,
    86_400_000,
    -86_400_000,
    31_536_000_000,
    -31_536_000_000,
];

/// When a clock is wrong.
#[derive(Clone, Copy, Debug, PartialEq)]
enum When {
    /// From a moment on, while its node runs.
    InFlight,
    /// When its node starts.
    AtBoot,
}

/// Runs with the clock of the last machine off by so much from 6 s on, for two seconds or for ever.
/// The clients of the other machines must be answered as fast from 3 s after it as they were
/// before, and nobody ever wrongly.
fn check(nodes: usize, off_ms: i64, is_for_ever: bool, when: When) {
    let regions: Vec<String> = (1..=nodes).map(|number| format!("\"r{number}\"")).collect();
    let delays: Vec<String> = (1..=nodes)
        .flat_map(|from| (from + 1..=nodes).map(move |to| format!("r{from}.r{to} = 20")))
        .collect();
    let mut steps = format!("{{ place = {nodes}, at_s = 6, by_ms = {off_ms} }}");
    if !is_for_ever {
        steps += &format!(", {{ place = {nodes}, at_s = 8, by_ms = {} }}", -off_ms);
    }
    let crash = match when {
        When::InFlight => String::new(),
        When::AtBoot => format!("crash = [{{ place = {nodes}, at_s = 5.9, restart_after_s = 0.2 }}]"),
    };
    let text = format!(
        "
        [world]
        regions = [{}]
        load_s = 16
        warm_up_s = 1
        [world.rtt_ms]
        {}
        [workload]
        kind = \"list-append\"
        keys = 20
        clients_per_region = 4
        strict_reads = 0.2
        deadline_ms = 3000
        retry = 1
        arrivals = {{ closed = {{ think_ms = 20 }} }}
        [faults]
        clock_step = [{steps}]
        {crash}
        [expect]
        unknown_max = 0.02
        [expect.throughput]
        share = 0.9
        before_s = [1, 5]
        after_s = [9, 16]
        without = [\"r{nodes}\"]
        ",
        regions.join(", "),
        delays.join("\n"),
    );
    let scenario = Scenario::parse("clocks.toml", &text, &[]).unwrap_or_else(|error| panic!("{error}"));
    let report = crate::simulate(&scenario, 1).report;
    assert_eq!(
        report.judgement(),
        Judgement::Pass,
        "{nodes} nodes, {off_ms} ms {when:?}, for ever: {is_for_ever}: {:?} {:?}",
        report.violations,
        report.undecided
    );
}

#[test]
fn a_clock_that_is_wrong_costs_the_others_nothing() {
    check(3, 3_600_000, false, When::InFlight);
    check(3, -1_000, true, When::InFlight);
    check(3, 86_400_000, true, When::AtBoot);
    check(5, 1_000, true, When::InFlight);
}

#[test]
#[ignore = "eighty runs: with --release in a minute"]
fn whatever_it_shows_whenever_and_for_how_long() {
    for nodes in [3, 5] {
        for off_ms in OFFSETS_MS {
            for is_for_ever in [false, true] {
                for when in [When::InFlight, When::AtBoot] {
                    check(nodes, off_ms, is_for_ever, when);
                }
            }
        }
    }
}
