//! Workers in virtual time, against the real steps over a map.

use serde::{Deserialize, Serialize};

use super::*;
use crate::client::{admit_call, arguments, output};
use crate::executor::Answer;
use plimsoll_core::action::steps::StepOf;
use plimsoll_core::action::{Action, ActionError, Failed, Run};
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::{Direction, Key, KeyRange};
use plimsoll_core::record::stamp;
use plimsoll_core::thunk::action_queue::{counted_range, due_entry, due_range};
use plimsoll_core::thunk::action_tally::{Tally, add_tally, tally_range};
use plimsoll_core::thunk::{Evaluation, Portion, Refuse, Thunk, View};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, ThunkId, Versioned};

/// The time that a commit or a read takes.
const CALL_MS: u64 = 50;
const HOUR_MS: u64 = 3_600_000;

/// What an attempt does.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Does {
    Lasts(u64),
    Crashes,
    AsksForPause(u64),
}

#[derive(Serialize, Deserialize)]
struct Effect<const KIND: usize> {
    does: Does,
}

impl<const KIND: usize> Action for Effect<KIND> {
    const NAME: &'static str = ["charge", "hook", "mail"][KIND];
    const THUNK: &'static str = ["plimsoll.action.charge", "plimsoll.action.hook", "plimsoll.action.mail"][KIND];
    const ATTEMPTS: u32 = [3, 3, 1][KIND];
    const TIMEOUT: Duration = Duration::from_millis(HOUR_MS);
    const THEN: Option<fn(Self, Result<(), Failed>) -> Refuse> = None;
    type State = ();
    type Output = ();
    type Then = Refuse;

    async fn run(self, _: Run<'_, ()>) -> Result<(), ActionError> {
        Ok(())
    }
}

const CHARGE: usize = 0;
const HOOK: usize = 1;
const MAIL: usize = 2;

#[derive(Serialize, Deserialize)]
struct Enqueue(usize, usize, Does);

impl Thunk for Enqueue {
    const NAME: &'static str = "enqueue";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = ();

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<(), Abort> {
        let Self(kind, count, does) = *self;
        (0..count).try_for_each(|_| match kind {
            CHARGE => Effect::<CHARGE> { does }.enqueue(tx).map(drop),
            HOOK => Effect::<HOOK> { does }.enqueue(tx).map(drop),
            _ => Effect::<MAIL> { does }.enqueue(tx).map(drop),
        })
    }
}

struct Rows(BTreeMap<Key, Versioned>);

impl View for Rows {
    fn get(&self, key: &Key) -> Option<Versioned> {
        self.0.get(key).cloned()
    }

    fn scan(&self, range: &KeyRange, portion: Portion, _: Direction) -> Vec<(Key, Versioned)> {
        let rows = self
            .0
            .range(range.start().clone()..)
            .take_while(|(key, _)| range.contains(key));
        portion.of(rows.map(|(key, found)| (key.clone(), found.clone())))
    }
}

struct Process {
    worker: Worker,
    /// Its tasks, with the times at which they end.
    tasks: Vec<(u64, Task)>,
}

struct World {
    registry: Registry,
    rows: Rows,
    now_ms: u64,
    commits: u128,
    is_down: bool,
    kinds: Vec<usize>,
    slots: usize,
    processes: Vec<Process>,
    /// The time and the action of each attempt.
    begun: Vec<(u64, ActionId)>,
}

impl World {
    fn new(kinds: &[usize], slots: usize, workers: usize) -> Self {
        let mut registry = Registry::with_builtins();
        registry.register::<Enqueue>().unwrap();
        registry.action::<Effect<CHARGE>>().unwrap();
        registry.action::<Effect<HOOK>>().unwrap();
        registry.action::<Effect<MAIL>>().unwrap();
        let mut world = Self {
            registry,
            rows: Rows(BTreeMap::new()),
            now_ms: 1_800_000_000_000,
            commits: 0,
            is_down: false,
            kinds: kinds.to_vec(),
            slots,
            processes: Vec::new(),
            begun: Vec::new(),
        };
        world.processes = (0..workers).map(|seed| world.process(seed as u64 * 1_000)).collect();
        world
    }

    fn process(&self, seed: u64) -> Process {
        let terms = [
            Terms::of::<Effect<CHARGE>>(),
            Terms::of::<Effect<HOOK>>(),
            Terms::of::<Effect<MAIL>>(),
        ];
        Process {
            worker: Worker::new(self.kinds.iter().map(|kind| terms[*kind]), self.slots, seed),
            tasks: Vec::new(),
        }
    }

    fn now(&self) -> Monotonic {
        Monotonic(self.now_ms * 1_000)
    }

    fn commit<T: Thunk>(&mut self, thunk: &T) -> T::Output {
        self.commits += 1;
        let id = TransactionId::from_u128(self.commits);
        let admitted = admit_call(&self.registry, id, &ThunkId::of::<T>(), &arguments(thunk).unwrap());
        let mut transaction = admitted.unwrap();
        stamp(&mut transaction, plimsoll_core::thunk::Level::CURRENT);
        let timestamp = Timestamp::last_at(Hlc::from_unix_millis(self.now_ms));
        let effects = self.registry.evaluate(&transaction, timestamp, &self.rows).unwrap();
        for (key, value) in effects.writes {
            match value {
                Some(value) => self.rows.0.insert(key, Versioned { timestamp, value }),
                None => self.rows.0.remove(&key),
            };
        }
        output::<T>(&effects.outcome).unwrap().unwrap()
    }

    fn all(&self, range: &KeyRange, limit: usize) -> Vec<(Key, Versioned)> {
        self.rows.scan(range, Portion::of_entries(limit), Direction::Forward)
    }

    fn tally(&self, name: &str) -> Tally {
        let mut tallies = BTreeMap::new();
        for (key, found) in self.all(&tally_range(), usize::MAX) {
            add_tally(&mut tallies, &key, &found.value);
        }
        tallies.remove(name).unwrap_or_default()
    }

    fn is_idle(&self) -> bool {
        self.all(&counted_range(), 1).is_empty()
    }

    fn run(&mut self, millis: u64) {
        for _ in 0..millis / 10 {
            self.now_ms += 10;
            for index in 0..self.processes.len() {
                let now_ms = self.now_ms;
                let ended = Vec::from_iter(self.processes[index].tasks.extract_if(.., |(at, _)| *at <= now_ms));
                if !ended.into_iter().all(|(_, task)| self.end(index, task)) {
                    self.processes[index] = self.process(self.now_ms);
                }
                let now = self.now();
                for task in self.processes[index].worker.poll(&self.registry, now) {
                    self.begin(index, task);
                }
            }
        }
    }

    fn does(lease: &Lease) -> Does {
        lease.begin::<Effect<CHARGE>, _>(&()).unwrap().0.does
    }

    fn begin(&mut self, index: usize, task: Task) {
        let now = self.now();
        let process = &mut self.processes[index];
        let takes_ms = match &task {
            Task::Look { look, .. } => CALL_MS + look.wait.map_or(0, |(_, wait)| 200.min(wait.as_millis() as u64)),
            Task::Submit { after, .. } => CALL_MS + after.as_millis() as u64,
            Task::Run { lease, .. } => {
                self.begun.push((self.now_ms, lease.id));
                match Self::does(lease) {
                    Does::Lasts(millis) => millis,
                    Does::Crashes | Does::AsksForPause(_) => 100,
                }
            }
            Task::Interrupt => {
                for (_, task) in process
                    .tasks
                    .extract_if(.., |(_, task)| matches!(task, Task::Run { .. }))
                {
                    let Task::Run { ticket, lease, .. } = task else {
                        continue;
                    };
                    process
                        .worker
                        .on_returned(now, ticket, lease.retry("interrupted".into()));
                }
                return;
            }
        };
        process.tasks.push((self.now_ms + takes_ms, task));
    }

    /// Returns whether the process survives it.
    fn end(&mut self, index: usize, task: Task) -> bool {
        let now = self.now();
        let reached = (!self.is_down).then_some(()).ok_or(Setback::Passing("down".into()));
        match task {
            Task::Look { action, look } => {
                let ranges = look.query.ranges.iter().map(|scan| self.all(&scan.range, scan.limit));
                let answer = Answer {
                    keys: Vec::new(),
                    ranges: ranges.collect(),
                };
                let survey = Survey::new(Hlc::from_unix_millis(self.now_ms), 0, answer);
                let worker = &mut self.processes[index].worker;
                worker.on_survey(&self.registry, now, action, reached.map(|()| survey));
            }
            Task::Submit {
                ticket, action, step, ..
            } => {
                let result = reached.map(|()| match self.kinds[action] {
                    CHARGE => self.commit(&StepOf::<Effect<CHARGE>>::from(step)),
                    HOOK => self.commit(&StepOf::<Effect<HOOK>>::from(step)),
                    _ => self.commit(&StepOf::<Effect<MAIL>>::from(step)),
                });
                let worker = &mut self.processes[index].worker;
                worker.on_submitted(&self.registry, now, ticket, result);
            }
            Task::Run { ticket, lease, .. } => {
                let result = match Self::does(&lease) {
                    Does::Crashes => return false,
                    Does::AsksForPause(millis) if lease.attempt == 1 => {
                        Err(ActionError::RetryAfter(Duration::from_millis(millis), "busy".into()))
                    }
                    _ => Ok(()),
                };
                let report = lease.report::<Effect<CHARGE>>(result);
                self.processes[index].worker.on_returned(now, ticket, report);
            }
            Task::Interrupt => unreachable!("it ends at once"),
        }
        true
    }
}

#[test]
fn a_stopped_worker_reports_what_runs_and_takes_nothing_new() {
    let mut world = World::new(&[MAIL], 10, 1);
    world.commit(&Enqueue(MAIL, 30, Does::Lasts(3_000)));
    world.run(1_000);
    let now = world.now();
    world.processes[0].worker.stop(now);
    world.run(2_500);
    assert!(world.processes[0].worker.is_done(world.now()));
    assert_eq!((world.begun.len(), world.tally("mail").succeeded), (10, 10));
}

#[test]
fn a_stopped_worker_interrupts_a_long_attempt_which_another_repeats_at_once() {
    let mut world = World::new(&[CHARGE], 1, 1);
    world.commit(&Enqueue(CHARGE, 1, Does::Lasts(HOUR_MS)));
    world.run(1_000);
    let now = world.now();
    world.processes[0].worker.stop(now);
    world.run(10_200);
    assert!(world.processes[0].worker.is_done(world.now()));
    world.processes[0] = world.process(1);
    world.run(2_000);
    assert_eq!((world.begun.len(), world.tally("charge").lost), (2, 0));
}

#[test]
fn a_long_attempt_keeps_its_lease_through_an_outage_and_loses_it_with_its_worker() {
    let mut world = World::new(&[CHARGE], 4, 2);
    world.commit(&Enqueue(CHARGE, 1, Does::Lasts(HOUR_MS)));
    for (is_down, millis) in [(false, 60_000), (true, 62_000), (false, 60_000)] {
        world.is_down = is_down;
        world.run(millis);
    }
    assert_eq!(world.begun.len(), 1);
    world.processes = vec![world.process(7)];
    world.run(21_000);
    assert_eq!((world.begun.len(), world.tally("charge").lost), (2, 1));
}

#[test]
fn a_last_attempt_has_a_full_lease() {
    let mut world = World::new(&[MAIL], 4, 1);
    world.commit(&Enqueue(MAIL, 1, Does::Lasts(HOUR_MS)));
    world.commit(&Enqueue(MAIL, 9, Does::Lasts(10)));
    world.run(2_000);
    world.processes = vec![world.process(7)];
    world.run(60_000);
    assert_eq!(world.begun.len(), 10);
    assert!(!world.is_idle());
}

/// It begins with full leases, until a dry run of an empty renewal has succeeded.
#[test]
fn what_a_worker_of_0_5_0_has_leased_is_left_to_it() {
    let mut world = World::new(&[CHARGE], 4, 1);
    world.commit(&Enqueue(CHARGE, 2, Does::Lasts(10)));
    let due = world.all(&due_range("charge"), usize::MAX);
    let ids = Vec::from_iter(due.iter().map(|(key, _)| due_entry(key).unwrap().1));
    let submit = |world: &mut World, step| world.commit(&StepOf::<Effect<CHARGE>>::from(step));
    let leases = submit(&mut world, Step::Lease(ids));
    assert_eq!(leases.len(), 2);
    assert!(submit(&mut world, Step::Renew(Vec::new())).is_empty());
    world.run(60_000);
    assert!(world.begun.is_empty() && !world.is_idle());
    let report = |lease: &Lease| lease.report::<Effect<CHARGE>>(Ok(()));
    submit(&mut world, Step::Finish(report(&leases[0])));
    submit(&mut world, Step::Defer(report(&leases[1])));
    assert!(world.is_idle());
}

#[test]
fn an_action_that_crashes_its_process_fails_alone() {
    for (slots, others) in [(16, 15), (16, 200), (100, 99)] {
        let mut world = World::new(&[CHARGE], slots, 1);
        world.commit(&Enqueue(CHARGE, others, Does::Lasts(400)));
        world.commit(&Enqueue(CHARGE, 1, Does::Crashes));
        world.run(120_000);
        assert_eq!(world.tally("charge").succeeded, others as u64);
    }
}

#[test]
fn providers_that_hang_leave_slots_to_another_name() {
    let mut world = World::new(&[CHARGE, HOOK, MAIL], 16, 1);
    world.commit(&Enqueue(HOOK, 300, Does::Lasts(HOUR_MS)));
    world.commit(&Enqueue(MAIL, 300, Does::Lasts(HOUR_MS)));
    world.run(1_000);
    assert!((12..16).contains(&world.begun.len()));
    world.commit(&Enqueue(CHARGE, 100, Does::Lasts(10)));
    world.run(10_000);
    assert_eq!(world.tally("charge").succeeded, 100);
}

#[test]
fn in_a_backlog_a_slot_waits_for_one_commit() {
    let mut world = World::new(&[CHARGE], 16, 1);
    world.commit(&Enqueue(CHARGE, 1_000, Does::Lasts(10)));
    world.run(1_000 / 16 * (CALL_MS + 10) * 6 / 5);
    assert!(world.is_idle());
    assert_eq!(world.begun.len(), 1_000);
}

#[test]
fn large_workers_share_a_backlog_within_a_few_commits() {
    let mut world = World::new(&[MAIL], 1_000, 4);
    for _ in 0..4 {
        world.commit(&Enqueue(MAIL, 1_000, Does::Lasts(HOUR_MS)));
    }
    world.run(14 * CALL_MS);
    assert_eq!(world.begun.len(), 4_000);
}

#[test]
fn an_attempt_says_when_to_try_again() {
    let mut world = World::new(&[CHARGE], 1, 1);
    world.commit(&Enqueue(CHARGE, 1, Does::AsksForPause(40_000)));
    world.run(60_000);
    let [(first, _), (second, _)] = world.begun[..] else {
        panic!("{:?}", world.begun);
    };
    assert!((40_000..51_000).contains(&(second - first)));
    let tally = world.tally("charge");
    assert_eq!((tally.failed, tally.succeeded, tally.millis), (1, 1, 200));
}
