//! Tries placements in simulated runs: once whole, and once with each region dead.
//!
//! The cluster is not tuned, and the load is light. Clients ask the nearest node, and fail over
//! like handles of the library. The computed latencies assume the best choice of coordinators and
//! of the nodes to ask, so a run may be well above them.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_workload::history::Phase;
use serde_json::json;

use super::{Map, Proposal, Service, Wish};
use crate::jobs::side_by_side;
use crate::recording::operations;
use crate::report::Judgement;
use crate::run::{Finished, run};
use crate::scenario::{Scenario, ScenarioError};

/// When the region dies, from when on latencies are measured, and when the load ends, in seconds.
/// Handles that have left their own node during the stall try it again only after 5 s.
pub(crate) const DEATH_S: f64 = 4.0;
pub(crate) const CALM_S: f64 = 12.0;
pub(crate) const LOAD_S: f64 = 14.0;

/// Into how many pieces a second is divided for the course of a run.
const PIECES: f64 = 10.0;

/// The most nodes of a present cluster: every set of them is tried as the coordinators.
const PRESENT_MAX: usize = 15;

/// The runs of one placement.
#[derive(Clone, Debug)]
pub struct Trial {
    /// `"proposed"` or `"present"`.
    pub name: &'static str,
    /// How many nodes each region has.
    pub nodes: BTreeMap<String, usize>,
    /// The run without a death, and then one for each region that the cluster can lose.
    pub cases: Vec<Case>,
    /// The regions whose death leaves no majority.
    pub vital: Vec<String>,
}

/// One run. Latencies are in milliseconds; one that could not be measured is infinite.
#[derive(Clone, Debug)]
pub struct Case {
    /// The region that dies.
    pub dead: Option<String>,
    /// The least latencies that the delays allow.
    pub least: Service,
    /// The median commit latency of each region of clients, some seconds after the death.
    pub medians_ms: Vec<f64>,
    /// The longest that a client waited at or after the death.
    pub longest_ms: f64,
    /// Seconds of the run, each with the longest latency of the transactions that began then.
    pub course: Vec<(f64, f64)>,
    /// The verdict of all checks.
    pub judgement: Judgement,
    /// The scenario, which was run with seed 1.
    pub scenario: Scenario,
}

/// Tries a proposal, and the present cluster if the wish has one, on `jobs` threads.
///
/// # Errors
///
/// The error says what in the wish cannot be simulated.
pub fn try_out(wish: &Wish, proposal: &Proposal, jobs: usize) -> Result<Vec<Trial>, String> {
    let counts = || wish.present.values();
    if counts().any(|count| !(1..=PRESENT_MAX).contains(count)) || counts().sum::<usize>() > PRESENT_MAX {
        return Err(format!(
            "present: list regions with at least 1 node each, and at most {PRESENT_MAX} nodes in total"
        ));
    }
    let proposed = proposal.replicas.iter().map(|region| (region.clone(), 1)).collect();
    let both = [("proposed", proposed), ("present", wish.present.clone())].into_iter();
    both.filter(|(_, nodes)| !nodes.is_empty())
        .map(|(name, nodes)| Trial::of(name, wish, nodes, jobs))
        .collect()
}

impl Trial {
    fn of(name: &'static str, wish: &Wish, nodes: BTreeMap<String, usize>, jobs: usize) -> Result<Self, String> {
        let wish = &Wish {
            regions: Some(nodes.keys().cloned().collect()),
            ..wish.clone()
        };
        let map = Map::of(wish)?;
        let members: Vec<usize> = nodes
            .values()
            .enumerate()
            .flat_map(|(place, count)| vec![place; *count])
            .collect();
        let regions: Vec<&str> = members.iter().map(|place| map.places[*place]).collect();
        let (mut plans, mut vital) = (Vec::new(), Vec::new());
        for place in [None].into_iter().chain((0..nodes.len()).map(Some)) {
            let dead = place.map(|place| map.places[place].to_owned());
            match map.service(&members, place) {
                Some(least) => plans.push((dead, least)),
                None => vital.extend(dead),
            }
        }
        let cases = side_by_side(plans.len(), jobs, |number| {
            let (dead, least) = plans[number].clone();
            let scenario = scenario(wish, &map.clients, &regions, dead.as_deref());
            let file = format!("the {name} cluster");
            let finished = run(name, &scenario, 1, &mut |_| {})
                .map_err(|problems| ScenarioError { file, problems }.to_string())?;
            Ok::<_, String>(Case::of(dead, least, scenario, &finished))
        })?;
        Ok(Self {
            name,
            nodes,
            cases,
            vital,
        })
    }

    /// The placement in words.
    pub fn title(&self) -> String {
        let regions = self.nodes.iter().map(|(region, count)| match count {
            1 => region.clone(),
            _ => format!("{count} × {region}"),
        });
        format!("The {} cluster: {}", self.name, regions.collect::<Vec<_>>().join(", "))
    }

    /// The worst verdict of all runs.
    pub fn judgement(trials: &[Self]) -> Judgement {
        let cases = || trials.iter().flat_map(|trial| &trial.cases);
        let mut bad = [Judgement::Fail, Judgement::Unknown].into_iter();
        bad.find(|bad| cases().any(|case| case.judgement == *bad))
            .unwrap_or(Judgement::Pass)
    }
}

/// About 200 transactions a second in all, and at least 10 from each region of clients.
fn scenario(wish: &Wish, clients: &[(&str, f64)], nodes: &[&str], dead: Option<&str>) -> Scenario {
    let mut clients_in: BTreeMap<&str, u64> = nodes.iter().map(|region| (*region, 0)).collect();
    clients_in.extend(
        clients
            .iter()
            .map(|(region, share)| (*region, (share * 100.0).round().max(5.0) as u64)),
    );
    let regions: BTreeSet<&str> = clients_in.keys().copied().collect();
    let mut rtt_ms = wish.rtt_ms.clone();
    rtt_ms.retain(|from, row| {
        row.retain(|to, _| regions.contains(to.as_str()));
        regions.contains(from.as_str())
    });
    let nodes: Vec<_> = nodes.iter().map(|region| json!({ "region": region })).collect();
    let crashes = Vec::from_iter(dead.map(|region| json!({ "place": region, "at_s": DEATH_S })));
    let scenario = json!({
        "world": {
            "regions": regions,
            "node": nodes,
            "delays": wish.delays,
            "rtt_ms": rtt_ms,
            "load_s": LOAD_S,
            "warm_up_s": CALM_S,
            "client": "library",
            "network": { "jitter_ms": 0.2, "client_distances": true },
        },
        "workload": { "clients_in": clients_in, "arrivals": { "open": { "rate_per_s": 2.0 } } },
        "faults": { "crash": crashes },
    });
    serde_json::from_value(scenario).expect("these are keys of a scenario")
}

impl Case {
    fn of(dead: Option<String>, least: Service, scenario: Scenario, finished: &Finished) -> Self {
        let median_ms = |wanted: &String| {
            let (_, region) = finished.report.regions.iter().find(|(name, _)| name == wanted)?;
            region.commit_ms.p50
        };
        let medians_ms = least
            .clients
            .iter()
            .map(|asked| median_ms(&asked.region).unwrap_or(f64::INFINITY));
        let (mut longest_ms, mut pieces) = (0.0_f64, BTreeMap::<u64, f64>::new());
        for one in operations(&finished.history)
            .iter()
            .filter(|one| one.invoked.id.is_some())
        {
            let ended_us = if one.last().phase == Phase::Invoke {
                finished.virtual_us
            } else {
                one.last().time_us
            };
            let took_ms = (ended_us - one.invoked.time_us) as f64 / 1e3;
            let piece = pieces
                .entry((one.invoked.time_us as f64 / 1e6 * PIECES) as u64)
                .or_default();
            *piece = piece.max(took_ms);
            if ended_us as f64 / 1e6 >= DEATH_S {
                longest_ms = longest_ms.max(took_ms);
            }
        }
        Self {
            medians_ms: medians_ms.collect(),
            longest_ms,
            course: pieces
                .into_iter()
                .map(|(piece, ms)| ((piece as f64 + 0.5) / PIECES, ms))
                .collect(),
            judgement: finished.report.judgement(),
            dead,
            least,
            scenario,
        }
    }

    /// The dead region, or `"none"`.
    pub fn name(&self) -> &str {
        self.dead.as_deref().unwrap_or("none")
    }

    /// The mean of the medians, by the shares of the regions.
    pub fn mean_ms(&self) -> f64 {
        let regions = self.least.clients.iter().zip(&self.medians_ms);
        regions.map(|(asked, ms)| asked.share * ms).sum()
    }
}
