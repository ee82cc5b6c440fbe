//! A trial in the simulator.

use std::collections::BTreeMap;
use std::sync::Arc;

use plimsoll_workload::history::Phase;
use plimsoll_workload::random::Seed;
use plimsoll_workload::trial::{Figures, Harm, Trial};

use crate::calibration::Calibration;
use crate::cost::us;
use crate::run::world;
use crate::scenario::{Layout, MachineConfig, NamedCalibration, Scenario};
use crate::world::ThreadSummary;

/// What all trials have in common. Loopback takes no time beside that of the threads.
const COMMON: &str = r#"
[world]
client = "library"
network = { transport = "quic", client_delay_ms = 0, bandwidth_mbit_per_s = 0 }
profile = { base = "lan" }
[faults]
hosts_live = true
"#;

/// What a trial came to in the simulator.
pub(super) struct Predicted {
    pub(super) figures: Figures,
    /// How many transactions were committed in the measured time.
    pub(super) commits: f64,
    /// Their shares are processor time, as the system would tell it.
    pub(super) threads: Vec<ThreadSummary>,
}

/// Simulates a trial, and judges nothing. `late_us` is how much longer than asked the real
/// trial's proxies and clients waited: that belongs to its conditions.
pub(super) fn predict(trial: &Trial, late_us: u64, calibration: &Calibration, seed: u64) -> Result<Predicted, String> {
    let settings = settings(trial, late_us as f64 / 1e3);
    let mut scenario = Scenario::parse("a trial", COMMON, &settings).map_err(|error| error.to_string())?;
    scenario.world.machine = Some(MachineConfig {
        calibration: NamedCalibration {
            name: String::new(),
            costs: Arc::new(calibration.clone()),
        },
        cores: None,
        layout: if trial.is_embedded {
            Layout::Embedded
        } else {
            Layout::Together
        },
    });
    let world = scenario
        .check()
        .and_then(|topology| world(&scenario, &topology, Seed(seed)));
    let (mut run, fleet) = world.expect("it was checked").run(&mut |_| {}, &mut |_, _| {});
    let (history, mut called) = (fleet.into_recorder().history, BTreeMap::new());
    let commits = history.entries.iter().filter_map(|entry| {
        let called_us = called.insert(entry.process, entry.time_us)?;
        (entry.phase == Phase::Ok).then_some(called_us..entry.time_us)
    });
    let (from_s, until_s) = (scenario.world.warm_up_s, scenario.world.load_s);
    let figures = Figures::of(commits, &(us(from_s * 1e3)..us(until_s * 1e3)));
    run.threads.iter_mut().for_each(|one| one.share *= calibration.usable);
    Ok(Predicted {
        commits: figures.commits_per_s * (until_s - from_s),
        figures,
        threads: run.threads,
    })
}

/// The keys of the scenario. Each node has a region of its own, so that it can have its clients.
fn settings(trial: &Trial, late_ms: f64) -> Vec<String> {
    // A steady load needs no more time than holds one flush, and simulated nodes flush each second.
    let (from_s, until_s) = match trial.rtt_ms.is_empty() && trial.harm.is_none() {
        true => (0.15, 1.15),
        false => (
            trial.warm_up_ms as f64 / 1e3,
            (trial.warm_up_ms + trial.measured_ms) as f64 / 1e3,
        ),
    };
    let regions: Vec<String> = (0..trial.nodes).map(|node| format!("r{node}")).collect();
    let mut settings = vec![
        format!("world.regions={regions:?}"),
        format!("world.warm_up_s={from_s}"),
        format!("world.load_s={until_s}"),
        format!("workload.quiet_regions={:?}", &regions[trial.handles..]),
        format!("workload.clients_per_region={}", trial.clients),
        format!("faults.loss={}", trial.loss),
    ];
    for (one, other) in (0..trial.nodes).flat_map(|one| (0..one).map(move |other| (one, other))) {
        let rtt_ms = trial
            .rtt_ms
            .get(one)
            .map_or(0.002, |row| row[other] as f64 + 2.0 * late_ms);
        settings.push(format!("world.rtt_ms.r{one}.r{other}={rtt_ms}"));
    }
    if trial.think_ms > 0 {
        settings.push(format!(
            "workload.arrivals.closed.think_ms={}",
            trial.think_ms as f64 + late_ms
        ));
    }
    if trial.is_embedded {
        settings.push("world.profile={ base = 'lan', active_tick_ms = 0.5, suspect_after_ms = 2000 }".to_owned());
    } else if !trial.rtt_ms.is_empty() {
        settings.push("world.profile.base=wan".to_owned());
    }
    settings.extend(trial.harm.map(|harm| fault(harm, trial.nodes, from_s, until_s)));
    settings
}

fn fault(harm: Harm, node: usize, from_s: f64, until_s: f64) -> String {
    match harm {
        Harm::Kill => format!("faults.crash=[{{ place = {node}, at_s = {from_s} }}]"),
        Harm::Nap => {
            let starts = (0..)
                .map(|nap| from_s + 2.0 * f64::from(nap))
                .take_while(|at_s| *at_s < until_s);
            let naps: Vec<_> = starts
                .map(|at_s| format!("{{ place = {node}, at_s = {at_s}, for_s = 1 }}"))
                .collect();
            format!("faults.pause=[{}]", naps.join(", "))
        }
        Harm::Starve => {
            let time = format!("from_s = {from_s}, until_s = {until_s}");
            format!("faults.slow=[{{ place = {node}, part = 'quota', factor = 20, {time} }}]")
        }
    }
}
