//! Makes a failing scenario smaller: delta debugging over its faults, then over its load.
//!
//! A change is kept if the run still fails by the same check. Every run uses the seed of the
//! failure, so the result is replayed with the same seed. A scenario within the [budget] stays
//! within it. Otherwise the result might only show that a cluster does not survive more than it
//! must.

use plimsoll_workload::Arrivals;

use crate::run::run;
use crate::scenario::{FaultsConfig, Scenario};
use crate::swarm::budget;

/// How many runs are made at most.
const RUNS_MAX: usize = 250;

/// A smaller scenario that fails like the original.
#[derive(Clone, Debug, PartialEq)]
pub struct Shrunk {
    /// The scenario, without a swarm.
    pub scenario: Scenario,
    /// The check that fails.
    pub check: String,
    /// How many runs were made.
    pub runs: usize,
}

/// Makes `scenario` smaller. Returns `None` if it does not fail with this seed. It must
/// already be drawn, see [`draw`](crate::swarm::draw).
pub fn shrink(scenario: &Scenario, seed: u64) -> Option<Shrunk> {
    let check = failing_check(scenario, seed)?;
    let mut fails = |smaller: &Scenario| failing_check(smaller, seed).as_ref() == Some(&check);
    let mut shrinker = Shrinker::new(scenario, RUNS_MAX, &mut fails);
    shrinker.runs = 1;
    shrinker.drop_faults();
    shrinker.quieten();
    shrinker.lighten();
    shrinker.drop_faults();
    Some(Shrunk {
        scenario: shrinker.scenario,
        runs: shrinker.runs,
        check,
    })
}

/// Like [`shrink`], for the faults alone and with at most `runs_max` runs. `scenario` must fail.
/// `fails` says whether another scenario fails in the same way.
pub fn shrink_faults(scenario: &Scenario, runs_max: usize, fails: &mut dyn FnMut(&Scenario) -> bool) -> Scenario {
    let mut shrinker = Shrinker::new(scenario, runs_max, fails);
    // Most mistakes in a thunk show without any fault.
    let mut calm = scenario.clone();
    let FaultsConfig {
        beyond_budget, planted, ..
    } = scenario.faults;
    calm.faults = FaultsConfig {
        beyond_budget,
        planted,
        ..FaultsConfig::default()
    };
    if !shrinker.attempt(calm) {
        shrinker.drop_faults();
        shrinker.quieten();
    }
    shrinker.scenario
}

/// Like [`shrink_faults`], for the length of the load and the number of clients.
pub fn shrink_load(scenario: &Scenario, runs_max: usize, fails: &mut dyn FnMut(&Scenario) -> bool) -> Scenario {
    let mut shrinker = Shrinker::new(scenario, runs_max, fails);
    shrinker.shorten();
    while shrinker.scenario.workload.clients_per_region > 1 {
        let clients = shrinker.scenario.workload.clients_per_region;
        let is_smaller = [clients / 2, clients - 1].into_iter().any(|fewer| {
            let mut smaller = shrinker.scenario.clone();
            smaller.workload.clients_per_region = fewer;
            shrinker.attempt(smaller)
        });
        if !is_smaller {
            break;
        }
        shrinker.shorten();
    }
    shrinker.scenario
}

/// The first check that fails.
fn failing_check(scenario: &Scenario, seed: u64) -> Option<String> {
    let finished = run("shrinking", scenario, seed, &mut |_| {}).ok()?;
    let first = finished.report.violations.first()?;
    Some(first.check.clone())
}

struct Shrinker<'a> {
    scenario: Scenario,
    fails: &'a mut dyn FnMut(&Scenario) -> bool,
    /// Whether the original scenario is within the budget.
    is_within: bool,
    runs: usize,
    runs_max: usize,
}

impl<'a> Shrinker<'a> {
    fn new(scenario: &Scenario, runs_max: usize, fails: &'a mut dyn FnMut(&Scenario) -> bool) -> Self {
        Self {
            scenario: scenario.clone(),
            fails,
            is_within: budget::check(scenario).is_ok(),
            runs: 0,
            runs_max,
        }
    }

    /// Keeps `smaller` if it still fails. Returns whether it does.
    fn attempt(&mut self, smaller: Scenario) -> bool {
        let is_beyond = smaller.check().is_err() || self.is_within && budget::check(&smaller).is_err();
        if self.runs >= self.runs_max || smaller == self.scenario || is_beyond {
            return false;
        }
        self.runs += 1;
        let fails = (self.fails)(&smaller);
        if fails {
            self.scenario = smaller;
        }
        fails
    }

    /// Removes ever smaller parts of the list of faults.
    fn drop_faults(&mut self) {
        let mut size = listed(&self.scenario.faults).div_ceil(2);
        while size > 0 {
            let mut begin = 0;
            while begin < listed(&self.scenario.faults) {
                let mut smaller = self.scenario.clone();
                leave_out(&mut smaller.faults, begin, begin + size);
                if !self.attempt(smaller) {
                    begin += size;
                }
            }
            size /= 2;
        }
    }

    /// Turns off the features, and the faults that stand in no list.
    fn quieten(&mut self) {
        let offs: [fn(&mut Scenario); 16] = [
            |scenario| scenario.faults.lasting = false,
            |scenario| scenario.faults.damage = None,
            |scenario| scenario.features.cold = false,
            |scenario| scenario.features.live_queries = false,
            |scenario| scenario.features.feed = None,
            |scenario| scenario.features.late_rules = false,
            |scenario| scenario.features.upgrade = false,
            |scenario| scenario.features.waiting = false,
            |scenario| scenario.faults.loss = 0.0,
            |scenario| scenario.faults.duplicate = 0.0,
            |scenario| scenario.faults.reorder = 0.0,
            |scenario| scenario.faults.late = 0.0,
            |scenario| scenario.world.network.jitter_ms = 0.0,
            |scenario| scenario.world.clock.offset_ms_max = 0.0,
            |scenario| scenario.world.clock.drift_ppm_max = 0.0,
            |scenario| {
                scenario.workload.retry = 0.0;
                scenario.workload.resolve = 0.0;
                scenario.workload.status = 0.0;
                scenario.workload.double_submit = 0.0;
            },
        ];
        for off in offs {
            let mut smaller = self.scenario.clone();
            off(&mut smaller);
            self.attempt(smaller);
        }
    }

    /// Looks for the shortest load that still fails, to a twentieth. What happens before its end is
    /// the same.
    fn shorten(&mut self) {
        let mut passes_s = self.scenario.world.warm_up_s;
        while self.scenario.world.load_s - passes_s > (self.scenario.world.load_s * 0.05).max(0.01) {
            let mut smaller = self.scenario.clone();
            let middle_s = f64::midpoint(passes_s, self.scenario.world.load_s);
            smaller.world.load_s = middle_s;
            if smaller.faults.from_s < middle_s {
                // What affects every frame must end with the load.
                smaller.faults.until_s = smaller.faults.until_s.map(|until_s| until_s.min(middle_s));
            }
            if !self.attempt(smaller) {
                passes_s = middle_s;
            }
        }
    }

    /// Tries fewer clients, slower clients and a shorter load.
    fn lighten(&mut self) {
        let lighter: [fn(&mut Scenario); 4] = [
            |scenario| {
                let workload = &mut scenario.workload;
                for clients in workload
                    .clients_in
                    .values_mut()
                    .chain([&mut workload.clients_per_region])
                {
                    *clients = clients.div_ceil(2);
                }
            },
            |scenario| {
                if let Arrivals::Closed { think_ms } = &mut scenario.workload.arrivals {
                    *think_ms = (*think_ms * 2.0).min(2_000.0);
                }
            },
            |scenario| scenario.workload.keys = scenario.workload.keys.div_ceil(2),
            |scenario| {
                // The faults keep their moments, so a fault may end after the load.
                scenario.world.load_s = (scenario.world.load_s * 0.8).max(scenario.world.warm_up_s + 0.5);
            },
        ];
        for step in lighter {
            for _ in 0..6 {
                let mut smaller = self.scenario.clone();
                step(&mut smaller);
                if !self.attempt(smaller) {
                    break;
                }
            }
        }
    }
}

/// How many faults there are in all lists.
fn listed(faults: &FaultsConfig) -> usize {
    faults.cut.len()
        + faults.link.len()
        + faults.crash.len()
        + faults.lose_disk.len()
        + faults.copy_disk.len()
        + faults.stranger.len()
        + faults.poison.len()
        + faults.disk.len()
        + faults.pause.len()
        + faults.slow.len()
        + faults.clock_step.len()
        + faults.change.len()
}

/// Removes the faults with these numbers, counted through all lists.
fn leave_out(faults: &mut FaultsConfig, begin: usize, end: usize) {
    let mut number = 0;
    let mut stays = || {
        number += 1;
        !(begin..end).contains(&(number - 1))
    };
    faults.cut.retain(|_| stays());
    faults.link.retain(|_| stays());
    faults.crash.retain(|_| stays());
    faults.lose_disk.retain(|_| stays());
    faults.copy_disk.retain(|_| stays());
    faults.stranger.retain(|_| stays());
    faults.poison.retain(|_| stays());
    faults.disk.retain(|_| stays());
    faults.pause.retain(|_| stays());
    faults.slow.retain(|_| stays());
    faults.clock_step.retain(|_| stays());
    faults.change.retain(|_| stays());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bundled;

    #[test]
    fn what_does_not_matter_is_left_out_and_what_is_left_still_fails() {
        let settings = [
            "world.load_s=6",
            "world.warm_up_s=0.5",
            "world.drain_s=10",
            "faults.planted=\"other-order\"",
            "faults.crash=[{place=5,at_s=2,restart_after_s=1},{place=4,at_s=4}]",
            "faults.pause=[{place=3,at_s=3,for_s=1}]",
            "faults.loss=0.05",
        ];
        let settings: Vec<String> = settings.iter().map(|setting| (*setting).to_owned()).collect();
        let scenario = bundled::load("crash", &settings).unwrap();
        let shrunk = shrink(&scenario, 1).expect("a planted bug fails");
        assert_eq!(listed(&shrunk.scenario.faults), 0, "{:?}", shrunk.scenario.faults);
        assert!(shrunk.scenario.world.load_s < 6.0);
        let text = toml::to_string(&shrunk.scenario).unwrap();
        let read = Scenario::parse("shrunk.toml", &text, &[]).unwrap();
        assert_eq!(read, shrunk.scenario);
        assert_eq!(failing_check(&read, 1), Some(shrunk.check));
    }

    #[test]
    fn a_scenario_that_passes_is_not_shrunk() {
        let settings = [
            "world.load_s=2".to_owned(),
            "world.warm_up_s=0".to_owned(),
            "faults.crash=[]".to_owned(),
        ];
        assert_eq!(shrink(&bundled::load("crash", &settings).unwrap(), 1), None);
    }
}
