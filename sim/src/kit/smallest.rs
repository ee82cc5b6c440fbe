//! Looks for the smallest run that fails like a seed: fewer faults, a shorter load, fewer clients,
//! and then fewer transactions. Every attempt is a whole run of the cluster.

use std::collections::BTreeSet;

use plimsoll_workload::Arrivals;

use super::Kit;
use super::failure::{self, Failed};
use super::seed::SeedRun;
use super::timetable::{Departure, thin_out};
use crate::page;
use crate::scenario::Scenario;
use crate::shrink::{shrink_faults, shrink_load};

/// How many runs may be made to find out which faults a failure needs, and as many for its clients
/// and its length.
const SHRINK_RUNS_MAX: usize = 40;

/// How many runs may be made to find out which transactions it needs.
const THINNING_RUNS_MAX: usize = 120;

/// The smallest run so far in which a check fails.
struct Smallest<'a> {
    kit: &'a Kit,
    seed: u64,
    check: String,
    run: SeedRun,
}

impl Kit {
    /// Describes a failed run by the smallest one that fails in the same way.
    pub(super) fn failed(&self, scenario: &Scenario, seed: u64, run: SeedRun) -> Failed {
        let transactions_drawn = run.departures.len();
        let mut smallest = Smallest {
            kit: self,
            seed,
            check: run.failures().swap_remove(0).0,
            run,
        };
        let smaller = smallest.shrink(scenario);
        let (test, run) = (self.test(), smallest.run);
        let clients: BTreeSet<usize> = run.departures.iter().map(|departure| departure.client).collect();
        let mut failed = Failed {
            seed,
            checks: run.failures(),
            clients: clients.len(),
            transactions: run.departures.len(),
            transactions_drawn,
            load_s: smaller.world.load_s,
            faults: smaller.faults,
            faults_drawn: scenario.faults.count(),
            trace: failure::write_file(seed, test.as_deref(), "txt", &run.trace),
            page: None,
            replay: failure::replay(seed, test.as_deref()),
        };
        let page = page::of_story(&failed.heading(), &run.story);
        failed.page = failure::write_file(seed, test.as_deref(), "html", &page);
        failed
    }
}

impl Smallest<'_> {
    /// Returns the smallest scenario.
    fn shrink(&mut self, scenario: &Scenario) -> Scenario {
        let mut smaller = scenario.clone();
        if scenario.faults.count() > 0 {
            smaller = shrink_faults(scenario, SHRINK_RUNS_MAX, &mut |smaller| self.attempt(smaller, None));
        }
        // A rule about the end may ask for something that only enough load brings about.
        if !self.kit.at_end.iter().any(|rule| rule.name == self.check) {
            smaller = shrink_load(&smaller, SHRINK_RUNS_MAX, &mut |smaller| self.attempt(smaller, None));
            self.drop_transactions(smaller.clone());
        }
        smaller
    }

    fn drop_transactions(&mut self, mut scenario: Scenario) {
        let (workload, all) = (&mut scenario.workload, self.run.departures.clone());
        // The clients of an open loop do not choose their moments.
        if all.is_empty() || matches!(workload.arrivals, Arrivals::Open { .. }) {
            return;
        }
        // A read would make its client late for the next transaction.
        (workload.strict_reads, workload.snapshot_reads) = (0.0, 0.0);
        (workload.after_reads, workload.bounded_reads) = (0.0, 0.0);
        if self.attempt(&scenario, Some(&all)) {
            thin_out(all, THINNING_RUNS_MAX, |fewer| self.attempt(&scenario, Some(fewer)));
        }
    }

    /// Makes a run, and keeps it if the check fails. Returns whether it does.
    fn attempt(&mut self, scenario: &Scenario, timetable: Option<&[Departure]>) -> bool {
        let run = self.kit.judged(scenario, self.seed, timetable);
        let is_alike = run.failures().iter().any(|(name, _)| *name == self.check);
        if is_alike {
            self.run = run;
        }
        is_alike
    }
}
