//! The checkers that fit a workload, run together.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll::id::TransactionId;
use plimsoll::time::Timestamp;

use super::witness::witness_beside;
use super::{
    FinalCounters, ReplicaTrace, Verdict, WatermarkSample, causal_reverse, counter_sums, list_append, liveness,
    monotone_watermarks, one_ring, registers, replica_agreement, strict_serializability, transfer_total, well_formed,
};
use crate::history::History;

/// All observations of one run. Leave empty what was not observed: its checkers are then skipped.
#[derive(Clone, Copy, Debug)]
pub struct Observed<'a> {
    /// What clients saw.
    pub history: &'a History,
    /// What replicas evaluated.
    pub replicas: &'a [ReplicaTrace],
    /// The bounds that nodes showed, in the order of time.
    pub watermarks: &'a [WatermarkSample],
    /// The final values of the counters on each replica.
    pub finals: &'a [FinalCounters],
}

impl<'a> Observed<'a> {
    /// A history alone.
    pub fn history(history: &'a History) -> Self {
        Self {
            history,
            replicas: &[],
            watermarks: &[],
            finals: &[],
        }
    }
}

/// The kind of workload, which decides which checkers fit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Appends to lists and reads of them.
    ListAppend,
    /// Writes of registers and reads of them.
    Registers,
    /// The same, where each register is written once.
    Inserts,
    /// Lists, registers, and anything else. Only reads and the claimed order are judged.
    Mixed,
    /// Additions to counters.
    Counters {
        /// The values at the start, by key; 0 for a counter that is not listed.
        initial: BTreeMap<u64, i64>,
    },
    /// Moves between counters.
    Transfer {
        /// All counters with their values at the start, by key.
        accounts: BTreeMap<u64, i64>,
    },
    /// Counters that say which place of a ring follows each place.
    Ring {
        /// How many places there are.
        places: u64,
    },
}

/// A user's own check.
type Hook = Box<dyn Fn(&Observed<'_>) -> Verdict>;

/// The checkers that fit a workload.
pub struct Checks {
    workload: Workload,
    skipped: BTreeSet<&'static str>,
    hooks: BTreeMap<&'static str, Hook>,
    commits: BTreeMap<TransactionId, Timestamp>,
}

impl Checks {
    /// All checkers for `workload`. Every workload has `well-formed`, `liveness` and `witness`.
    /// Those with lists and registers have `list-append`, `registers` or `strict-serializability`.
    /// Others have `transfer`, `counters` or `ring`. Where they were observed, `replica-agreement`
    /// and `monotone-watermarks` are added.
    pub fn new(workload: Workload) -> Self {
        Self {
            workload,
            skipped: BTreeSet::new(),
            hooks: BTreeMap::new(),
            commits: BTreeMap::new(),
        }
    }

    /// Tells `witness` where the system claims to have committed each transaction. That can decide
    /// a history with many unsure operations. A wrong claim leaves it undecided.
    pub fn with_commits(mut self, commits: BTreeMap<TransactionId, Timestamp>) -> Self {
        self.commits = commits;
        self
    }

    /// Adds a check, or replaces the one of the same name.
    pub fn with(mut self, name: &'static str, check: impl Fn(&Observed<'_>) -> Verdict + 'static) -> Self {
        self.skipped.remove(name);
        self.hooks.insert(name, Box::new(check));
        self
    }

    /// Leaves out a check: for example `liveness`, if faults continue to the end.
    pub fn without(mut self, name: &'static str) -> Self {
        self.hooks.remove(name);
        self.skipped.insert(name);
        self
    }

    /// Runs the checks, and returns the verdict of each by its name.
    pub fn run(&self, observed: &Observed<'_>) -> BTreeMap<&'static str, Verdict> {
        let mut verdicts = BTreeMap::new();
        let mut run = |name: &'static str, check: &dyn Fn() -> Verdict| {
            if !self.skipped.contains(name) && !self.hooks.contains_key(name) {
                verdicts.insert(name, check());
            }
        };
        let history = observed.history;
        run("well-formed", &|| well_formed(history));
        run("liveness", &|| liveness(history));
        match &self.workload {
            Workload::ListAppend => run("list-append", &|| list_append(history)),
            Workload::Registers => run("registers", &|| registers(history)),
            Workload::Inserts => {
                run("registers", &|| registers(history));
                run("causal-reverse", &|| causal_reverse(history));
            }
            Workload::Mixed => run("strict-serializability", &|| strict_serializability(history)),
            Workload::Transfer { accounts } => {
                run("transfer", &|| transfer_total(history, accounts, observed.finals));
            }
            Workload::Counters { initial } if !observed.finals.is_empty() => {
                run("counters", &|| counter_sums(history, initial, observed.finals));
            }
            Workload::Counters { .. } => {}
            Workload::Ring { places } => run("ring", &|| one_ring(history, *places, observed.finals)),
        }
        let counters = match &self.workload {
            Workload::Counters { initial } => initial,
            Workload::Transfer { accounts } => accounts,
            _ => &BTreeMap::new(),
        };
        run("witness", &|| witness_beside(history, counters, &self.commits));
        if !observed.replicas.is_empty() {
            run("replica-agreement", &|| replica_agreement(observed.replicas));
        }
        if !observed.watermarks.is_empty() {
            run("monotone-watermarks", &|| monotone_watermarks(observed.watermarks));
        }
        for (name, hook) in &self.hooks {
            verdicts.insert(name, hook(observed));
        }
        verdicts
    }
}
