//! The test kit: runs your own thunks, workload and invariants in a simulated cluster with faults,
//! from a `#[test]`.
//!
//! [`Kit`] puts the user's closures in the place of the simulator's own workloads. The world, the
//! clients, the faults and the checks are the same. The checks that know nothing of a workload are
//! those of every run: invariants of the protocol, agreement of replicas, durability, liveness,
//! real time, and so on. In addition the kit replays the thunks, which shows that every output is
//! that of a serial execution. `docs/guide/testing.md` describes the kit. Its tests are in
//! `tests/kit.rs`.

mod actions;
mod afterlife;
mod captures;
mod failure;
mod invariant;
mod kinds;
mod memory;
mod prepared;
mod reached;
mod replay;
mod scripts;
pub(crate) mod seed;
mod seen;
mod smallest;
mod state;
mod story;
mod timetable;
mod told;
mod trace;
mod words;

use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use plimsoll::action::{Action, ActionError, Run};
use plimsoll::groups::Rule;
use plimsoll::key::{Key, Value};
use plimsoll::table::{Definition, Table, TableKey};
use plimsoll::thunk::{Registry, Thunk};
use plimsoll::transaction::{Abort, ThunkId};
use plimsoll::{Stage, Staging};
use plimsoll_core::action::steps::StepOf;
use plimsoll_core::record::Submitted;
use plimsoll_core::table::checking::{check_shares, check_table};
use plimsoll_engine::client::arguments;
use plimsoll_workload::check::Verdict;
use serde::de::DeserializeOwned;

// Names that a test needs: the random numbers of its closures, and when the clients of its scenario
// call.
pub use plimsoll_workload::{Arrivals, random::Stream};

pub use crate::report::Percentiles;
pub use failure::{Failed, Passed};
use invariant::{AtEnd, Invariant};
use kinds::Kinds;
pub use memory::Memory;
pub use reached::sometimes;
use scripts::{Draw, Drawn, Source};
use seed::SeedRun;
pub use state::State;
use timetable::Departure;
pub use told::{Call, CallEnd, Told};

use crate::client::Latencies;
use crate::panic::panic_in_words;
use crate::scenario::{ChecksConfig, FaultsConfig, GroupsConfig, Problem, Scenario, SwarmConfig};
use crate::swarm;

/// The share of the clients' calls that read everything, for each of three kinds of reads.
const LOOKS: f64 = 0.04;

/// A change of the scenario.
type Adjust = Box<dyn Fn(&mut Scenario)>;

/// A simulated cluster with your own thunks, and the rules that must hold in it.
///
/// The defaults are 3 nodes, 6 clients that submit for 6 virtual seconds, no faults, and the seeds
/// 1 to 10.
///
/// ```
/// use plimsoll::thunk::Increment;
/// use plimsoll_sim::Kit;
///
/// let passed = Kit::new()
///     .workload(|random| Increment { key: format!("counter-{}", random.below(3)).as_str().into(), amount: 1 })
///     .invariant("few keys", |state| match state.len() {
///         0..=3 => Ok(()),
///         more => Err(format!("{more} counters")),
///     })
///     .seeds(1..=2)
///     .run();
/// assert!(passed.committed > 50);
/// ```
pub struct Kit {
    name: Option<String>,
    nodes: usize,
    spares: usize,
    groups: Option<GroupsConfig>,
    clients: usize,
    load_s: f64,
    kinds: Kinds,
    /// Those of the build that is deployed.
    next: Option<Kinds>,
    setup: Vec<Drawn>,
    sources: Rc<Vec<Source>>,
    staging: Staging,
    invariants: Vec<Invariant>,
    at_end: Vec<AtEnd>,
    faults: FaultsConfig,
    swarm: Option<SwarmConfig>,
    adjust: Vec<Adjust>,
    seeds: Vec<u64>,
    sometimes: Vec<&'static str>,
    checks: ChecksConfig,
}

impl Default for Kit {
    fn default() -> Self {
        Self::new()
    }
}

impl Kit {
    /// A kit with three nodes and no workload yet.
    pub fn new() -> Self {
        Self {
            name: None,
            nodes: 3,
            spares: 0,
            groups: None,
            clients: 6,
            load_s: 6.0,
            kinds: Kinds::default(),
            next: None,
            setup: Vec::new(),
            sources: Rc::new(Vec::new()),
            staging: Staging::default(),
            invariants: Vec::new(),
            at_end: Vec::new(),
            faults: FaultsConfig::default(),
            swarm: None,
            adjust: Vec::new(),
            seeds: (1..=10).collect(),
            sometimes: Vec::new(),
            checks: ChecksConfig::default(),
        }
    }

    /// Sets the name of the test in the command that replays a seed. Use it where the harness does
    /// not give the name, as with `--test-threads=1`.
    #[must_use]
    pub fn name(mut self, name: &str) -> Self {
        self.name = Some(name.to_owned());
        self
    }

    /// Sets how many nodes there are from the start, each a replica: 1 to 31.
    #[must_use]
    pub fn nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        self
    }

    /// Sets how many spare nodes there are. Changes of the members may let them join.
    #[must_use]
    pub fn spares(mut self, spares: usize) -> Self {
        self.spares = spares;
        self
    }

    /// Divides the keys among so many groups, each with a replica on every node. Keys are hashed,
    /// unless [`Kit::place`] says otherwise.
    #[must_use]
    pub fn groups(mut self, count: u32) -> Self {
        self.groups.get_or_insert_default().count = count;
        self
    }

    /// Places tables or ranges in the [groups](Kit::groups). Where rules overlap, the later one
    /// counts.
    #[must_use]
    pub fn place(mut self, rules: impl IntoIterator<Item = Rule>) -> Self {
        self.groups.get_or_insert_default().rules.extend(rules);
        self
    }

    /// Sets how many clients there are, each with one open call at a time.
    #[must_use]
    pub fn clients(mut self, clients: usize) -> Self {
        self.clients = clients;
        self
    }

    /// Sets for how many virtual seconds clients submit. Faults of a swarm are between the first
    /// second and the last, so set at least 4.
    #[must_use]
    pub fn seconds(mut self, seconds: impl Into<f64>) -> Self {
        self.load_s = seconds.into();
        self
    }

    /// Registers a whole program: the registry with which its database is opened. Its tables become
    /// steps of the set-up, as with [`Kit::registered`]. An action runs only if [`Kit::action`] says
    /// what it answers.
    #[must_use]
    pub fn registry(mut self, registry: Registry) -> Self {
        for table in registry.tables() {
            self = self.registered(table.clone());
        }
        self.kinds.program = Some(registry);
        self
    }

    /// Registers a thunk that others [call](plimsoll::thunk::Evaluation::call). Thunks of the
    /// workload and the set-up are registered anyway.
    ///
    /// # Panics
    ///
    /// Another type has the same name and version. All methods that name a thunk panic then.
    #[must_use]
    pub fn thunk<T: Thunk>(mut self) -> Self {
        self.kinds.add::<T>();
        self
    }

    /// Names a table, so that the page and the trace of a failure show its rows with their types.
    /// Other rows are shown as bytes.
    #[must_use]
    pub fn table<K, V, I>(mut self, table: Table<K, V, I>) -> Self
    where
        K: TableKey + Debug,
        V: Debug + DeserializeOwned + 'static,
        I: 'static,
    {
        self.kinds.tables.add(table);
        self
    }

    /// Registers a table, as a step of the set-up. Its indexes are then built and its migrations run
    /// while the clients work, over the rows that earlier steps have written. If it has totals or
    /// references, an invariant compares those and its indexes with the rows.
    #[must_use]
    pub fn registered(mut self, table: impl Into<Definition>) -> Self {
        let table = table.into();
        self.setup.push(scripts::Drawn {
            name: table.name(),
            call: Submitted::bare(table.thunk(), Default::default()),
            finds_keys: true,
        });
        if table.has_totals_or_references() {
            let checked = table.clone();
            self = self.invariant("indexes, totals and references agree with the rows", move |state| {
                let owned = |(key, value): (&Key, &Value)| (key.clone(), value.clone());
                check_table(checked.name(), &|range| state.range(range).map(owned).collect())?;
                check_shares(&checked, &|range| state.range(range).map(owned).collect())
            });
        }
        self.kinds.tables.add_registered(table.clone());
        self.kinds.registered.push(table);
        self
    }

    /// Submits a transaction and waits for its answer before the clients begin. Several are
    /// submitted in the given order. The invariants are checked after the last one.
    #[must_use]
    pub fn setup<T: Thunk>(mut self, thunk: T) -> Self {
        self.kinds.add::<T>();
        self.setup.push(drawn(&thunk));
        self
    }

    /// Sets what clients submit: `draw` gets random numbers and returns the next transaction. If
    /// there are several workloads, each is used equally often.
    ///
    /// `draw` must take its random numbers from its argument only. Otherwise two runs of a seed
    /// differ.
    #[must_use]
    pub fn workload<T: Thunk>(self, draw: impl Fn(&mut Stream) -> T + 'static) -> Self {
        self.weighted(1, draw)
    }

    /// Like [`Kit::workload`], but used `weight` times as often as one of weight 1.
    ///
    /// # Panics
    ///
    /// The weight is 0.
    #[must_use]
    pub fn weighted<T: Thunk>(self, weight: u32, draw: impl Fn(&mut Stream) -> T + 'static) -> Self {
        self.remembering(weight, move |random, _| Some(draw(random)))
    }

    /// Like [`Kit::weighted`], for transactions that depend on what the same client did before:
    /// `draw` also gets the client's [`Memory`].
    ///
    /// If `draw` returns `None`, another workload is asked. If none has a transaction, the client
    /// rests for 50 ms.
    ///
    /// # Panics
    ///
    /// The weight is 0.
    #[must_use]
    pub fn remembering<T: Thunk>(
        mut self,
        weight: u32,
        draw: impl Fn(&mut Stream, &Memory<'_>) -> Option<T> + 'static,
    ) -> Self {
        self.kinds.add::<T>();
        let draw = Draw::Thunk(Box::new(move |random, memory| draw(random, memory).as_ref().map(drawn)));
        self.asking(weight, draw)
    }

    /// Sets a workload in [stages](plimsoll_engine::client::staged): `draw` gets random numbers and
    /// returns the stages of the next transaction.
    ///
    /// `draw` must take its random numbers from its argument only. The stages may be run several
    /// times. They may await only what they read through their [`Stage`].
    ///
    /// ```
    /// use plimsoll::Stage;
    /// use plimsoll::key::{Key, KeyRange};
    /// use plimsoll::thunk::Increment;
    /// use plimsoll::transaction::Abort;
    /// use plimsoll_sim::Kit;
    ///
    /// /// Counts in a key of its own, if nobody has; else in the one that all share.
    /// async fn count(stage: Stage, number: u64) -> Result<Increment, Abort> {
    ///     let own = Key::from(format!("counter-{number}").as_str());
    ///     let key = match stage.get(own.clone()).await {
    ///         None => own,
    ///         Some(_) => Key::from("all"),
    ///     };
    ///     Ok(Increment { key, amount: 1 })
    /// }
    ///
    /// let passed = Kit::new()
    ///     .staged(|random| {
    ///         let number = random.below(100);
    ///         move |stage| count(stage, number)
    ///     })
    ///     .invariant("own keys are counted in once", |state| {
    ///         let counters = state.range(&KeyRange::prefix(Key::from("counter-")));
    ///         let more = counters.into_iter().find(|(_, value)| value.as_bytes() != 1_i64.to_le_bytes());
    ///         more.map_or(Ok(()), |(key, _)| Err(format!("{key} was counted in again")))
    ///     })
    ///     .seeds(1..=2)
    ///     .run();
    /// assert!(passed.committed > 50);
    /// ```
    #[must_use]
    pub fn staged<T, F>(self, draw: impl Fn(&mut Stream) -> F + 'static) -> Self
    where
        T: Thunk,
        F: AsyncFn(Stage) -> Result<T, Abort> + 'static,
    {
        self.weighted_staged(1, draw)
    }

    /// Like [`Kit::staged`], but used `weight` times as often as a workload of weight 1.
    ///
    /// # Panics
    ///
    /// The weight is 0.
    #[must_use]
    pub fn weighted_staged<T, F>(mut self, weight: u32, draw: impl Fn(&mut Stream) -> F + 'static) -> Self
    where
        T: Thunk,
        F: AsyncFn(Stage) -> Result<T, Abort> + 'static,
    {
        self.kinds.add::<T>();
        self.asking(weight, Draw::stages(draw))
    }

    /// Registers an action and its `then`, and lets the clients work on it between their own calls.
    /// The simulator does no I/O, so `answer` stands for each attempt. It must take its random
    /// numbers from its last argument only.
    ///
    /// Results are delayed, and a quarter of the attempts time out after they have run, so that the
    /// action is repeated and the first result comes late or never. Now and then the worker
    /// crashes. Actions may still be pending when the load ends.
    #[must_use]
    pub fn action<A: Action>(
        mut self,
        answer: impl Fn(A, Run<'_, ()>, &mut Stream) -> Result<A::Output, ActionError> + 'static,
    ) -> Self {
        self.kinds.add_action::<A>();
        let mock = Rc::new(actions::Mock::of(answer));
        self.asking(1, Draw::Action(mock, |step| drawn(&StepOf::<A>::from(step))))
    }

    /// Rehearses a deploy. The nodes begin with this kit's program, and go to that of `next` and back
    /// for as long as the load lasts: one by one or all at once, shut down or killed. Clients of both
    /// programs call all the time, and the test fails if a switch is refused.
    ///
    /// The thunks, registered tables, workloads and rules of `next` count, and nothing else of it.
    /// The load lasts 16 s, unless [`Kit::seconds`] is called after this.
    #[must_use]
    pub fn deploying(mut self, next: Self) -> Self {
        let (own, theirs) = Rc::get_mut(&mut self.sources)
            .zip(Rc::into_inner(next.sources))
            .expect("nobody else holds the sources before a run");
        own.extend(theirs.into_iter().map(|source| Source { build: 1, ..source }));
        self.invariants.extend(next.invariants);
        self.at_end.extend(next.at_end);
        self.sometimes.extend(next.sometimes);
        (self.next, self.load_s) = (Some(next.kinds), self.load_s.max(16.0));
        self
    }

    /// Sets the options of staged transactions. A transaction that is stale in all of its runs
    /// counts as aborted.
    #[must_use]
    pub fn staging(mut self, staging: Staging) -> Self {
        self.staging = staging;
        self
    }

    fn asking(mut self, weight: u32, draw: Draw) -> Self {
        assert!(weight > 0, "a workload of weight 0 is never asked");
        let weight = u64::from(weight);
        let sources = Rc::get_mut(&mut self.sources).expect("nobody else holds the sources before a run");
        sources.push(Source { weight, draw, build: 0 });
        self
    }

    /// Adds a rule that must hold at every moment. It is checked on every snapshot that a client
    /// reads, and on every replica at the end. It is also checked after the transactions of the
    /// replay, so that the first one that breaks it is named.
    ///
    /// `holds` says why the rule is broken, by an error or a panic.
    #[must_use]
    pub fn invariant(mut self, name: &'static str, holds: impl Fn(&State<'_>) -> Result<(), String> + 'static) -> Self {
        let holds = Box::new(holds);
        self.invariants.push(Invariant { name, holds });
        self
    }

    /// Adds a rule about what clients were told and what the database holds at the end, as a strict
    /// read sees it.
    #[must_use]
    pub fn at_end(
        mut self,
        name: &'static str,
        holds: impl Fn(&State<'_>, &Told<'_>) -> Result<(), String> + 'static,
    ) -> Self {
        let holds = Box::new(holds);
        self.at_end.push(AtEnd { name, holds });
        self
    }

    /// Names a branch that the seeds together must reach: [`sometimes`] is called there. A test that
    /// never comes to a refusal does not test it.
    #[must_use]
    pub fn sometimes(mut self, name: &'static str) -> Self {
        self.sometimes.push(name);
        self
    }

    /// Lets each seed draw its own faults, of all classes and within what a cluster must survive.
    #[must_use]
    pub fn swarm_faults(self) -> Self {
        self.swarm(SwarmConfig::default())
    }

    /// Lets each seed draw its own faults, of these classes.
    #[must_use]
    pub fn swarm(mut self, swarm: SwarmConfig) -> Self {
        self.swarm = Some(swarm);
        self
    }

    /// Adds these faults, the same for every seed. Those that a swarm draws come in addition.
    #[must_use]
    pub fn faults(mut self, faults: FaultsConfig) -> Self {
        self.faults = faults;
        self
    }

    /// Fails a seed in which clients submit to a healthy, connected majority for 10 virtual seconds
    /// and nothing is committed. Without this, such a stall is only printed and counted as `stall`
    /// in [`Passed::faults`].
    #[must_use]
    pub fn fail_on_stall(mut self) -> Self {
        self.checks.fail_on_stall = true;
        self
    }

    /// Like [`Kit::fail_on_stall`], but also fails a seed in which one group stalls, or a healthy
    /// node stays unready for as long. The load goes on until each has shown progress, and a
    /// [deploy](Kit::deploying) waits for readiness.
    #[must_use]
    pub fn fail_on_any_stall(mut self) -> Self {
        self.checks.strict = true;
        self.fail_on_stall()
    }

    /// Changes anything else in the scenario: delays, clocks, disks, or what clients do when an
    /// outcome is unknown.
    #[must_use]
    pub fn scenario(mut self, adjust: impl Fn(&mut Scenario) + 'static) -> Self {
        self.adjust.push(Box::new(adjust));
        self
    }

    /// Sets the seeds to run, unless `PLIMSOLL_SEED` in the environment names one.
    #[must_use]
    pub fn seeds(mut self, seeds: impl IntoIterator<Item = u64>) -> Self {
        self.seeds = seeds.into_iter().collect();
        self
    }

    /// Runs every seed. Returns their results together.
    ///
    /// # Panics
    ///
    /// A check fails for a seed: the message has the failed checks, the faults that are needed for
    /// the failure, and the command that replays the seed. Or no seed has reached a branch that
    /// [`Kit::sometimes`] names. Or the kit cannot be run, see [`Kit::check`].
    #[track_caller]
    pub fn run(&self) -> Passed {
        let passed = self.check().unwrap_or_else(|failed| panic!("{failed}"));
        let never = passed.reached.iter().filter(|(_, times)| **times == 0);
        let never: Vec<&str> = never.map(|(name, _)| *name).collect();
        assert!(
            never.is_empty() || failure::seed_asked_for().is_some(),
            "never reached in {} seeds: {}",
            passed.seeds,
            never.join(", ")
        );
        passed
    }

    /// Runs every seed. The first seed is run twice, because two runs of one seed must be the same.
    /// Stalls, and checks that could not decide, are written to standard error.
    ///
    /// # Errors
    ///
    /// A check fails for a seed. The error describes the first such seed.
    ///
    /// # Panics
    ///
    /// The kit cannot be run: it has no workload, client or seed, its scenario is invalid, or
    /// `PLIMSOLL_SEED` is not a number.
    #[track_caller]
    pub fn check(&self) -> Result<Passed, Box<Failed>> {
        assert!(
            !self.sources.is_empty(),
            "a kit without a workload: say what clients submit"
        );
        assert!(!self.seeds.is_empty(), "a kit without seeds runs nothing");
        let asked = failure::seed_asked_for();
        let seeds = asked.map_or_else(|| self.seeds.clone(), |seed| vec![seed]);
        let (mut passed, mut latencies) = (Passed::default(), Latencies::default());
        reached::take();
        for (place, seed) in seeds.iter().enumerate() {
            let scenario = swarm::draw(&self.undrawn(), *seed);
            let mut run = self.judged(&scenario, *seed, None);
            if place == 0
                && run.failures().is_empty()
                && let Some(why) = differs(&run, &self.judged(&scenario, *seed, None))
            {
                run.fail("same-twice", why);
            }
            if !run.failures().is_empty() {
                return Err(Box::new(self.failed(&scenario, *seed, run)));
            }
            if asked.is_some()
                && let Some(path) = failure::write_file(*seed, self.test().as_deref(), "txt", &run.trace)
            {
                eprintln!("seed {seed} passed; everything that happened: {}", path.display());
            }
            run.warn(*seed, self.test().as_deref());
            latencies = [&latencies, &run.latencies].into_iter().collect();
            passed.add(*seed, run);
        }
        passed.commits_per_s = passed.committed as f64 / (passed.seeds as f64 * self.undrawn().world.load_s);
        passed.commit_ms = Percentiles::of(&latencies);
        passed.reached = self.sometimes.iter().map(|name| (*name, 0)).collect();
        passed.reached.extend(reached::take());
        Ok(passed)
    }

    fn test(&self) -> Option<String> {
        self.name.clone().or_else(failure::test_name)
    }

    /// The scenario of all seeds, without drawn faults.
    fn undrawn(&self) -> Scenario {
        let node = "{ region = \"here\" }";
        let spare = "{ region = \"here\", is_spare = true }";
        let nodes: Vec<&str> = [vec![node; self.nodes], vec![spare; self.spares]].concat();
        // A round trip of 20 ms. So transactions overlap, and there are few enough ticks for a fast
        // run.
        let text = format!(
            "[world]
            regions = [\"here\"]
            node = [{}]
            rtt_ms = {{ here = {{ here = 20.0 }} }}
            load_s = {:?}
            invariants = \"full\"
            [world.profile]
            suspect_after_ms = 800
            [workload]
            clients_per_region = {}
            arrivals = {{ closed = {{ think_ms = 50 }} }}
            strict_reads = {LOOKS}
            snapshot_reads = {LOOKS}
            after_reads = {LOOKS}
            deadline_ms = 3000
            retry = 0.5
            resolve = 0.4
            status = 0.1
            double_submit = 0.05",
            nodes.join(", "),
            self.load_s,
            self.clients,
        );
        let scenario = Scenario::parse("the kit", &text, &[]);
        let mut scenario = scenario.unwrap_or_else(|error| panic!("the kit cannot be run: {error}"));
        scenario.world.groups.clone_from(&self.groups);
        scenario.faults = self.faults.clone();
        if self.next.is_some() {
            // Handles find the nodes of the active build.
            scenario.world.client = crate::scenario::ClientKind::Library;
        }
        scenario.swarm.clone_from(&self.swarm);
        for adjust in &self.adjust {
            adjust(&mut scenario);
        }
        // These come last, because an adjustment may have replaced the whole scenario.
        scenario.checks.fail_on_stall |= self.checks.fail_on_stall;
        scenario.checks.strict |= self.checks.strict;
        scenario.features.quorum_reads = true;
        if let Err(problems) = scenario.check() {
            panic!("the kit cannot be run: {}", in_words(&problems));
        }
        scenario
    }

    /// Makes one run with all verdicts. A panic in it counts as a failed check.
    fn judged(&self, scenario: &Scenario, seed: u64, timetable: Option<&[Departure]>) -> SeedRun {
        let run = catch_unwind(AssertUnwindSafe(|| self.simulate(scenario, seed, timetable)));
        match run {
            Ok(Ok(run)) => run,
            Ok(Err(problems)) => panic!("the kit cannot be run with seed {seed}: {}", in_words(&problems)),
            Err(panic) => {
                let mut run = SeedRun::default();
                run.fail("panic", panic_in_words(&*panic));
                run
            }
        }
    }
}

/// Encodes a thunk. Panics if serde refuses the type, which the author of the thunk must correct.
fn drawn<T: Thunk>(thunk: &T) -> Drawn {
    let arguments = arguments(thunk).unwrap_or_else(|error| panic!("{} cannot be encoded: {error}", T::NAME));
    Drawn {
        name: T::NAME,
        call: Submitted::bare(ThunkId::of::<T>(), arguments),
        finds_keys: T::FINDS_KEYS,
    }
}

fn in_words(problems: &[Problem]) -> String {
    let each: Vec<String> = problems
        .iter()
        .map(|problem| format!("{}: {}", problem.key, problem.message))
        .collect();
    each.join("; ")
}

/// Says how two runs of one seed differ.
fn differs(first: &SeedRun, second: &SeedRun) -> Option<String> {
    (first.trace_hash != second.trace_hash).then(|| {
        format!(
            "two runs of this seed differ (traces {:016x} and {:016x}): a thunk, or a workload closure, depends on \
             more than its arguments, its reads and the random numbers that it is given",
            first.trace_hash, second.trace_hash
        )
    })
}

impl Passed {
    fn add(&mut self, seed: u64, run: SeedRun) {
        self.seeds += 1;
        self.virtual_seconds += run.virtual_us as f64 / 1e6;
        self.committed += run.committed;
        self.reruns += run.reruns;
        self.runs_max = self.runs_max.max(run.runs_max);
        for (thunk, cost) in run.costs {
            let most = self.costs.entry(thunk).or_default();
            *most = cost.max(*most);
        }
        for (kind, times) in run.faults {
            *self.faults.entry(kind).or_default() += times;
        }
        for (name, verdict) in run.verdicts {
            if let Verdict::Unknown { why, .. } = verdict {
                self.undecided.push(format!("{name} of seed {seed}: {why}"));
            }
        }
    }
}
