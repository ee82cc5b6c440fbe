//! One run of a kit with one seed: the simulator's world with the user's thunks, and all verdicts
//! on it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::rc::Rc;
use std::sync::Arc;

use plimsoll::id::{NodeId, TransactionId};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_core::groups::implied::implied_rules;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::transaction::{Abort, Outcome, ThunkId, Transaction};
use plimsoll_invariants::placement::has_wrong_home;
use plimsoll_workload::check::{self, Checks, Verdict, Violation};
use plimsoll_workload::random::Seed;

use super::actions::{Crew, unregistered};
use super::afterlife::{Data, Origin, Remains, backups, restore};
use super::captures::of_captures;
use super::invariant::{Invariants, guarded};
use super::kinds::Kinds;
use super::prepared::Prepared;
use super::replay::{Outcomes, Replay, is_switch};
use super::scripts::{Drawn, FINAL_READ, KitScripts, Setting};
use super::seen::{Seen, Sent, Sight};
use super::state::State;
use super::timetable::Departure;
use super::told::Told;
use super::words::seconds;
use super::{Kit, Passed};
use super::{story, trace};
use crate::client::{Fleet, Latencies};
use crate::page::{Story, faults_of};
use crate::port::Clients;
use crate::run::judge::{fail_if_any, judge_by, require_progress};
use crate::run::{faults, settings};
use crate::scenario::{Problem, Scenario};
use crate::swarm;
use crate::world::poison_call::PoisonCall;
use crate::world::stalls::Stall;
use crate::world::subscriber::Neighbours;
use crate::world::{Content, Release, World};
use crate::world::{divergence, is_of_nodes};

/// The result of one run.
#[derive(Default)]
pub(super) struct SeedRun {
    pub(super) trace_hash: u64,
    pub(super) virtual_us: u64,
    pub(super) committed: u64,
    /// How many times stages were run again, and the most times that those of one transaction were
    /// run.
    pub(super) reruns: u64,
    pub(super) runs_max: u32,
    /// How long clients waited for commits.
    pub(super) latencies: Latencies,
    /// The highest cost of a transaction of each thunk.
    pub(super) costs: BTreeMap<ThunkId, u64>,
    pub(super) faults: BTreeMap<String, u64>,
    pub(super) verdicts: Vec<(String, Verdict)>,
    pub(super) stalls: Vec<Stall>,
    /// Warnings of jobs and actions that cannot run.
    pub(super) unregistered: BTreeSet<String>,
    /// What happened, as text for people.
    pub(super) trace: String,
    /// What the page of a failure shows; empty if no check failed.
    pub(super) story: Story,
    /// The transactions that clients began.
    pub(super) departures: Vec<Departure>,
}

impl SeedRun {
    /// Adds a check that has failed.
    pub(super) fn fail(&mut self, check: &'static str, why: String) {
        self.verdicts.push((check.to_owned(), fail_if_any(check, vec![why], 0)));
    }

    /// Says what a run that has passed leaves open. The test harness hides what `eprintln!` prints in
    /// a test that passes, so this writes to standard error itself.
    pub(super) fn warn(&self, seed: u64, test: Option<&str>) {
        let undecided = self.verdicts.iter().filter_map(|(name, verdict)| match verdict {
            Verdict::Unknown { why, .. } => Some(format!("{name} could not decide: {why}")),
            Verdict::Pass | Verdict::Fail(_) => None,
        });
        let stalls = self.stalls.iter().map(Stall::to_string);
        for warning in stalls.chain(undecided).chain(self.unregistered.iter().cloned()) {
            let _ = writeln!(
                std::io::stderr(),
                "warning: seed {seed} of {}: {warning}",
                test.unwrap_or("a kit")
            );
        }
    }

    /// Returns each check that failed, and why.
    pub(super) fn failures(&self) -> Vec<(String, String)> {
        let failed = |(name, verdict): &(String, Verdict)| {
            let why = match verdict {
                Verdict::Pass => return None,
                // A run without work, or without a final read, shows nothing, so it counts as
                // failed.
                Verdict::Unknown { why, .. } if matches!(&name[..], "work" | "final-reads") => why.clone(),
                Verdict::Unknown { .. } => return None,
                Verdict::Fail(violations) => {
                    let all: Vec<String> = violations.iter().map(in_words).collect();
                    all.join("\n")
                }
            };
            Some((name.clone(), why))
        };
        self.verdicts.iter().filter_map(failed).collect()
    }
}

impl Kit {
    /// Runs a scenario whose faults are all listed in it, and judges the run. With a timetable,
    /// clients begin only the transactions in it.
    pub(super) fn simulate(
        &self,
        scenario: &Scenario,
        seed: u64,
        timetable: Option<&[Departure]>,
    ) -> Result<SeedRun, Vec<Problem>> {
        let (mut run, remains) = self.live(scenario, seed, timetable, None)?;
        if let Some(load) = scenario.kit.afterlife.filter(|_| run.failures().is_empty()) {
            let mut calm = scenario.clone();
            (calm.faults, calm.world.load_s) = (Default::default(), load.as_secs_f64());
            self.live_on(&calm, seed, &mut run, remains)?;
        }
        Ok(run)
    }

    /// One life of the database: its first, or the one that begins with `origin`.
    pub(super) fn live(
        &self,
        scenario: &Scenario,
        seed: u64,
        timetable: Option<&[Departure]>,
        origin: Option<&Origin>,
    ) -> Result<(SeedRun, Remains), Vec<Problem>> {
        let (is_first, later_us) = (origin.is_none(), origin.map_or(0, |origin| origin.later_us));
        let regrouped = self.regrouped(scenario, seed).filter(|_| is_first);
        let placed = self.placed(scenario);
        let (scenario, topology) = (&placed, placed.check()?);
        let compile = |kinds: &Kinds, number: u64| {
            let mut registry = kinds.registry();
            topology.layout().inspect(|layout| layout.divide(&mut registry));
            if scenario.features.live_queries {
                registry.query::<Neighbours>().expect("its name is free");
            }
            // A kit that registers nothing but its workloads does not stand for a whole program.
            if kinds.program.is_some() || !kinds.registered.is_empty() {
                registry.seal();
            }
            if self.has_builds() {
                registry.set_build(number);
            }
            Arc::new(registry)
        };
        let setting = |(kinds, number): (&Kinds, u64)| {
            Rc::new(Setting {
                registry: compile(kinds, number),
                meets_other_builds: self.next.is_some(),
                staging: self.staging.clone(),
                kinds: kinds.clone(),
            })
        };
        let builds = Vec::from_iter([&self.kinds].into_iter().chain(&self.next).zip(0..).map(setting));
        let mut registries = Vec::from_iter(builds.iter().map(|build| Arc::clone(&build.registry)));
        let seen = Rc::new(RefCell::new(Seen::default()));
        let scripts = KitScripts {
            sources: Rc::clone(&self.sources),
            crews: self.sources.iter().map(|_| Crew::default()).collect(),
            seen: Rc::clone(&seen),
            timetable: timetable.map(<[_]>::to_vec),
            builds: builds.clone(),
        };
        let mut settings = settings(scenario, &topology, Seed(seed));
        settings.wall_start_us += later_us;
        let start_unix_ms = settings.wall_start_us / 1_000;
        let mut fleet = Fleet::new(settings, scripts);
        if self.next.is_some() {
            fleet.retries_max = 3;
        }
        let members = scenario.first_members().len();
        let random = Seed(seed).stream("kit.setup");
        let tables = self.setup.iter().filter(|step| self.is_table(step)).cloned();
        let steps = match origin.map(|origin| &origin.data) {
            None => self.setup.clone(),
            // The rebuild may predate a declaration. Nodes with builds make up for that in their
            // upkeep, and an embedded database declares its tables whenever it opens.
            Some(Data::Rebuilt(_)) if self.has_builds() => Vec::new(),
            Some(Data::Rebuilt(_)) => tables.collect(),
            Some(Data::Backup(rows)) => tables.chain(restore(rows, scenario)).collect(),
        };
        let mut setup = Vec::from_iter(steps.into_iter().map(|drawn| drawn.with_terms(&registries[0])));
        // A switch declares the tables.
        setup.retain(|drawn| {
            self.next.is_none() || registries[0].tables().all(|table| table.thunk() != drawn.call.thunk)
        });
        setup.iter_mut().for_each(|drawn| builds[0].name(&mut drawn.call));
        let mut clients = Prepared::new(fleet, Rc::clone(&seen), &setup, members, start_unix_ms, random);
        self.next.as_ref().inspect(|_| clients.await_switch());
        let mut world = World::new(scenario, Seed(seed), clients, &registries[0])?;
        world.keep_up_tables();
        if let Some(next) = &self.next {
            let (mut random, mut releases) = (Seed(seed).stream("kit.releases"), Vec::new());
            let third = [&self.kinds, next][random.below(2) as usize];
            let programs = [&self.kinds, next]
                .into_iter()
                .chain(scenario.kit.deploys_freely.then_some(third));
            for (index, kinds) in programs.enumerate() {
                let is_separate = scenario.kit.stays_separate
                    || scenario.kit.is_compiled_separately && (index == 1 || random.chance(0.5));
                let mut builds = Vec::from_iter(registries[..2].get(index).cloned());
                while builds.len() < if is_separate { topology.node_count() } else { 1 } {
                    builds.push(compile(kinds, registries.len() as u64));
                    registries.extend(builds.last().cloned());
                }
                releases.push(Release::new(&builds, &topology));
            }
            let (seen, count) = (Rc::clone(&seen), setup.len());
            world.deploy_in_turns(
                releases,
                !scenario.faults.crash.is_empty(),
                Seed(seed).stream("kit.deploys"),
                Box::new(move || seen.borrow().replies.len() >= count),
            );
            if scenario.kit.stays_separate {
                world.deploy_nothing();
            }
            if scenario.kit.deploys_freely {
                world.deploy_freely();
            }
            if scenario.kit.loses_evaluator {
                world.lose_an_evaluator(Seed(seed).stream("kit.loss"));
            }
        }
        if let Some(origin) = origin {
            world.begin_afterlife(later_us, origin.rebuilt());
        }
        let wrong_upto =
            (scenario.kit.diverges && is_first).then(|| world.let_diverge(Seed(seed).stream("divergence")));
        let rebuilds = (scenario.kit.afterlife.is_some() && is_first).then(|| {
            let new_map = regrouped.map(|(_, map)| map);
            world.rebuild_on_the_side(registries.clone(), new_map, Seed(seed).stream("rebuilds"))
        });
        let sink = origin.map(|origin| Rc::clone(&origin.sink)).unwrap_or_default();
        if let Some(table) = &scenario.features.feed {
            world.add_consumer(table, Rc::clone(&sink), Seed(seed).stream("consumer"));
        }
        let queries =
            (scenario.features.live_queries).then(|| world.add_reading_subscriber(Seed(seed).stream("subscriber")));
        let poison = add_trouble(&mut world, scenario, Seed(seed), is_first);
        let (jobs, positions, stalls) = (world.note_jobs(), world.note_positions(), world.note_stalls());
        let captures = scenario.kit.checks_captures.then(|| world.note_captures());
        let (layout, mut ends) = (world.note_layout(), Vec::new());
        let mut on_end = |node, content: &Content| ends.push(sight_of(format!("replica {node}, in the end,"), content));
        let mut virtual_us = 0;
        let (mut run, clients) = world.run(&mut |progress| virtual_us = progress.time_us, &mut on_end);

        let layout = layout.take();
        let (fleet, unprepared) = clients.into_fleet();
        let unanswered = fleet.final_reads_unanswered();
        let recorder = fleet.into_recorder();
        let mut seen = seen.borrow_mut();
        (seen.records, seen.positions) = (jobs.take(), positions.take());
        if let Some(upto) = wrong_upto.and_then(|upto| upto.get()) {
            // Until its quarantine, a replica answers with the rows that it has.
            let early = seen.sights.iter_mut().filter(|sight| sight.at <= upto);
            for row in early.filter_map(|sight| sight.entries.get_mut(&divergence::KEY.into())) {
                row.value = divergence::RIGHT.into();
            }
        }
        let mut rebuilds = rebuilds.map(|all| all.take()).unwrap_or_default();
        seen.skipped = poison.map(|calls| calls.skipped()).unwrap_or_default();
        let skipped = seen.skipped.len() as u64;
        run.faults.extend((skipped > 0).then_some(("call-skipped", skipped)));
        let own = seen.records.values().filter(|one| is_of_nodes(one)).cloned();
        let own = BTreeMap::from_iter(own.map(|Transaction { id, call, .. }| (id, Sent::Call(call))));
        let job_ids: Vec<_> = own.keys().copied().collect();
        seen.submitted.extend(own);
        let checks = Checks::new(check::Workload::Mixed).without("strict-serializability");
        let (mut verdicts, stalls) = (
            judge_by(checks, scenario, &run, &recorder, unanswered, &[]),
            stalls.take(),
        );
        // The replay checks that only poison calls were skipped.
        let skipped = (skipped > 0).then(|| Abort::Skipped.to_string());
        if skipped.is_some_and(|text| {
            verdicts["answers"]
                .violations()
                .iter()
                .all(|one| one.message.ends_with(&text))
        }) {
            verdicts.remove("answers");
        }
        require_progress(&mut verdicts, scenario, &recorder, &stalls);
        let mut verdicts = Vec::from_iter(verdicts.into_iter().map(|(name, verdict)| (name.to_owned(), verdict)));
        let unprepared: Vec<String> = unprepared.into_iter().collect();
        verdicts.push(("set-up".to_owned(), fail_if_any("not-prepared", unprepared, 0)));
        if let Some(layout) = layout.as_ref().filter(|_| scenario.kit.deploys_freely) {
            // Few calls are repeated across a switch, so a second effect would seldom show this.
            let strays = seen
                .records
                .iter()
                .filter(|(at, one)| has_wrong_home(layout, at.hlc, one));
            let strays = strays.map(|(_, one)| format!("{} has another home than its id gives (I-34)", one.id));
            verdicts.push(("homes".to_owned(), fail_if_any("wrong-home", strays.collect(), 0)));
        }
        let unregistered = unregistered(&ends, |thunk| {
            registries.iter().any(|registry| registry.contains(thunk))
        });
        run.faults
            .extend((!unregistered.is_empty()).then_some(("unregistered", unregistered.len() as u64)));
        seen.sights.extend(ends);
        seen.sights.extend(
            rebuilds
                .iter()
                .map(|one| sight_of("a rebuild".to_owned(), &one.content)),
        );
        seen.sights.sort_by_key(|sight| sight.at);
        let replay = Replay {
            registries: &registries,
            kinds: &self.kinds,
            seen: &seen,
            replicas: &run.replicas,
            layout: layout.as_ref(),
            initial: origin.and_then(Origin::rebuilt).map_or(&[], |rebuilt| &rebuilt.entries),
        };
        let (outcomes, by_invariant) = self.judge(&replay);
        verdicts.extend(of_replay(&outcomes));
        verdicts.push(("jobs".to_owned(), of_jobs(&job_ids, &replay, &outcomes)));
        verdicts.extend(
            self.next
                .as_ref()
                .map(|_| ("deploy".to_owned(), of_switches(&seen, &outcomes))),
        );
        verdicts.extend(queries.map(|runs| ("queries".to_owned(), of_queries(&runs.take(), &outcomes))));
        if let Some(captures) = captures {
            let verdict = of_captures(captures.take(), &replay, &outcomes, &mut run.faults);
            verdicts.push(("captures".to_owned(), verdict));
        }
        verdicts.extend(by_invariant);
        let planned = faults_of(scenario, f64::INFINITY);
        let has_failed = verdicts.iter().any(|(_, verdict)| verdict.is_fail());
        let remains = Remains {
            sink,
            rebuilt: rebuilds.pop().filter(|last| !last.needs_late_rules),
            backups: match scenario.kit.afterlife.is_some() && is_first {
                true => backups(&replay, &outcomes),
                false => Vec::new(),
            },
        };
        let run = SeedRun {
            trace_hash: run.trace_hash,
            virtual_us,
            committed: recorder.counts.committed,
            reruns: recorder.counts.reruns,
            runs_max: recorder.counts.runs_max,
            latencies: recorder.regions.iter().map(|region| &region.commit).collect(),
            costs: outcomes.costs.clone(),
            faults: faults(scenario, &run),
            trace: trace::write(&replay, &outcomes, &recorder, &run.last_events, &planned),
            story: match has_failed {
                true => story::tell(&replay, &outcomes, planned),
                false => Story::default(),
            },
            departures: seen.departures.clone(),
            verdicts,
            stalls,
            unregistered,
        };
        Ok((run, remains))
    }

    /// The scenario with the rules that the tables imply.
    pub(super) fn placed(&self, scenario: &Scenario) -> Scenario {
        let mut placed = scenario.clone();
        if let Some(groups) = &mut placed.world.groups {
            groups.rules = [
                implied_rules(&self.kinds.registry(), &groups.rules),
                groups.rules.clone(),
            ]
            .concat();
        }
        placed
    }

    fn is_table(&self, step: &Drawn) -> bool {
        self.kinds
            .registered
            .iter()
            .any(|table| table.thunk() == step.call.thunk)
    }

    /// Whether the nodes have builds. The first switch declares all tables at once, so a set-up that
    /// writes rows before it registers a table runs without, like an embedded database.
    fn has_builds(&self) -> bool {
        let is_table = |step: &Drawn| self.is_table(step);
        let are_tables_first = !self.setup.iter().skip_while(|step| is_table(step)).any(is_table);
        self.next.is_some() || are_tables_first
    }

    /// Replays the run. Returns also the verdict of each of the user's own rules.
    fn judge(&self, replay: &Replay<'_>) -> (Outcomes, Vec<(String, Verdict)>) {
        let seen = replay.seen;
        let mut invariants = Invariants::new(&self.invariants);
        let sights: Vec<&Sight> = seen.sights.iter().collect();
        let outcomes = replay.run(&sights, &mut invariants);
        let is_prepared = |sight: &&Sight| seen.prepared.is_none_or(|at| at <= Timestamp::last_at(sight.at));
        for sight in sights.into_iter().filter(is_prepared) {
            invariants.on_sight(sight);
        }
        let mut verdicts: Vec<(String, Verdict)> = Vec::new();
        for (name, broken) in invariants.broken() {
            verdicts.push((name.to_owned(), fail_if_any("invariant", Vec::from_iter(broken), 0)));
        }
        let end = seen.sights.iter().rfind(|sight| sight.whose == FINAL_READ);
        for rule in &self.at_end {
            let verdict = match end {
                Some(sight) => {
                    let state = State::new(&sight.entries, sight.at);
                    let broken = guarded(|| (rule.holds)(&state, &Told::new(seen))).err();
                    fail_if_any("at-end", Vec::from_iter(broken), 0)
                }
                None => Verdict::Unknown {
                    why: "the strict read at the end was not answered".to_owned(),
                    size: 1,
                },
            };
            verdicts.push((rule.name.to_owned(), verdict));
        }
        (outcomes, verdicts)
    }
}

/// Runs one seed once, and does not shrink a failure.
///
/// # Errors
///
/// Each check that failed, and why.
pub fn run_once(kit: &Kit, seed: u64) -> Result<Passed, Vec<(String, String)>> {
    let run = kit.judged(&swarm::draw(&kit.undrawn(), seed), seed, None);
    let (failures, mut passed) = (run.failures(), Passed::default());
    passed.add(seed, run);
    if failures.is_empty() { Ok(passed) } else { Err(failures) }
}

/// Adds the faults that strike a call of the kit. Returns the poison calls, if there are any.
fn add_trouble<C: Clients>(
    world: &mut World<C>,
    scenario: &Scenario,
    seed: Seed,
    is_first: bool,
) -> Option<Rc<PoisonCall>> {
    if scenario.kit.stops_in_call {
        world.stop_in_a_call(seed.stream("slow-stop"));
    }
    if scenario.kit.has_bad_build && is_first {
        return Some(world.deploy_a_bad_build());
    }
    if !scenario.kit.has_poison_call {
        return None;
    }
    let mut random = seed.stream("kit.poison");
    let from_us = 2_000_000 + random.below(4_000_000);
    let survivor = random.chance(0.3).then_some(NodeId::new(1));
    Some(world.poison_a_call(from_us, survivor))
}

/// The verdicts of the checks `replay` and `exactly-once`.
fn of_replay(outcomes: &Outcomes) -> [(String, Verdict); 2] {
    let explained = fail_if_any("unexplained", outcomes.unexplained.clone(), 0);
    let placed = fail_if_any("misplaced", outcomes.misplaced.clone(), 0);
    [("replay".to_owned(), explained), ("exactly-once".to_owned(), placed)]
}

/// Fails on a job or migration that has aborted by a mistake in its code, of which no client hears.
fn of_jobs(jobs: &[TransactionId], replay: &Replay<'_>, outcomes: &Outcomes) -> Verdict {
    let mistakes = jobs.iter().filter_map(|id| match outcomes.outcomes.get(id)? {
        (
            at,
            Outcome::Aborted(abort @ (Abort::Panicked { .. } | Abort::Malformed(_) | Abort::NotDeterministic { .. })),
        ) => Some(format!("{}: {abort}", replay.told(*at, *id))),
        _ => None,
    });
    fail_if_any("job-failed", mistakes.collect(), 0)
}

/// A violation with its evidence, if it has any.
fn in_words(violation: &Violation) -> String {
    match violation.operations.is_empty() {
        true => violation.message.clone(),
        false => violation.to_string(),
    }
}

fn sight_of(whose: String, content: &Content) -> Sight {
    Sight {
        whose,
        at: content.at,
        entries: content.entries.iter().cloned().collect(),
    }
}

/// Fails if the tables of a build were refused.
fn of_switches(seen: &Seen, outcomes: &Outcomes) -> Verdict {
    let switches = seen.records.values().filter(|one| is_switch(one));
    let refusals = switches.filter_map(|switch| match &outcomes.outcomes.get(&switch.id)?.1 {
        Outcome::Aborted(Abort::Refused(why)) => Some(format!("a switch was refused: {why}")),
        _ => None,
    });
    fail_if_any("switch-refused", refusals.take(1).collect(), 0)
}

/// Fails on a query that ran in another build than the one that is active in its snapshot. `runs`
/// are the snapshot and the build of each result.
fn of_queries(runs: &[(Hlc, Option<Build>)], outcomes: &Outcomes) -> Verdict {
    let mut mismatches = Vec::new();
    for (at, build) in runs {
        let switch = outcomes.switches.iter().rfind(|(switched, _)| switched <= at);
        let Some(((switched, active), build)) = switch.zip(*build).filter(|((_, active), build)| active != build)
        else {
            continue;
        };
        mismatches.push(format!(
            "a query ran in build {build} on the snapshot at {:.3} s, but build {active} is active since {:.3} s",
            seconds(*at),
            seconds(*switched)
        ));
    }
    fail_if_any("inactive-build", mismatches, 0)
}
