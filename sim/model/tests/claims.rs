//! P-6 to P-9 on the real evaluation of groups, against one serial executor.
//!
//! A walk draws programs whose keys depend on what they read, and gives them claims from stale or
//! useless dry runs. Two replicas of each group advance at their own pace, and get contributions
//! late, twice, out of order, and from either replica of the giver.
#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::sync::Arc;

use plimsoll_core::groups::steering::claim;
use plimsoll_core::groups::{Given, GroupId, GroupMap, Layout, Route};
use plimsoll_core::handoff::Batch;
use plimsoll_core::id::{NodeId, TransactionId};
use plimsoll_core::key::{Direction, Key, KeyRange};
use plimsoll_core::table::Table;
use plimsoll_core::thunk::{Evaluation, Registry, Thunk};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, Footprint, Outcome, Record, Settlement, ThunkId, Transaction};
use plimsoll_engine::client::{admit_call, admit_dry_run, arguments};
use plimsoll_engine::executor::{Participant, SerialExecutor};
use plimsoll_store::{MemoryVersions, Versions};
use serde::{Deserialize, Serialize};

#[path = "../src/dice.rs"]
mod dice;
use dice::Dice;

const NOW_MS: u64 = 1_800_000_000_000;
const END: Hlc = Hlc::from_unix_millis(NOW_MS + 1_000);

/// Two are partitioned, one is hashed, one lies in a group, and one is shared.
const TABLES: [Table<(u8, u8), u64>; 5] = [
    Table::new("a"),
    Table::new("b"),
    Table::new("c"),
    Table::new("d"),
    Table::new("e"),
];

/// Each step has an action, a table, a tenant and a row. Without the last two, they follow from what
/// was read.
#[derive(Serialize, Deserialize)]
struct Program(Vec<(u64, usize, Option<u8>, Option<u8>)>);

impl Thunk for Program {
    const NAME: &'static str = "program";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = u64;

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<u64, Abort> {
        let mut seen = 1_u64;
        for &(action, table, tenant, row) in &self.0 {
            let (table, tenant) = (TABLES[table], tenant.unwrap_or(seen as u8 % 4));
            let key = table.key((tenant, row.unwrap_or(seen as u8 % 7)));
            let found = match action {
                0..=2 => Vec::from_iter(tx.get(&key)?.map(|value| (key, value))),
                3 => tx.scan(&table.prefix((tenant,)), 2, Direction::Backward)?,
                4 => tx.scan(&table.all().beyond(&key, Direction::Forward), 5, Direction::Forward)?,
                5 => tx.delete(&key).map(|()| Vec::new())?,
                _ => tx.put_as(&key, &(seen ^ tx.now().hlc.bits())).map(|()| Vec::new())?,
            };
            let bytes = found
                .iter()
                .flat_map(|(key, value)| key.as_bytes().iter().chain(value.as_bytes()));
            seen = bytes.fold(seen, |seen, byte| seen.wrapping_mul(31) ^ u64::from(*byte));
        }
        Ok(seen)
    }
}

/// Has declared keys, which lie in partitions that others claim.
#[derive(Serialize, Deserialize)]
struct Assign(Key, Key);

impl Thunk for Assign {
    const NAME: &'static str = "assign";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().read(self.0.clone()).write(self.1.clone())
    }

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<(), Abort> {
        let value = tx.get(&self.0)?.unwrap_or_default();
        tx.put(&self.1, value)
    }
}

type Executor = SerialExecutor<MemoryVersions>;

#[derive(Clone)]
struct Call {
    transaction: Transaction,
    /// `None` with declared keys.
    touched: Option<Footprint>,
    missed: Vec<Key>,
}

struct World {
    dice: Dice,
    registry: Arc<Registry>,
    layout: Arc<Layout>,
    replicas: Vec<(GroupId, Participant, Executor)>,
    /// With the replica that gets it, and the giver.
    in_flight: Vec<(usize, GroupId, Timestamp, Given)>,
    ended: Vec<Settlement>,
    serial: Executor,
    now: Hlc,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut registry = Registry::with_builtins();
        registry.register::<Program>().unwrap().register::<Assign>().unwrap();
        let (registry, [a, b, _, d, e]) = (Arc::new(registry), TABLES);
        let map = GroupMap::new(3, [a.hashed_by::<u8>(), b.hashed_by::<u8>(), d.in_group(2), e.shared()]).unwrap();
        let layout = Arc::new(Layout::zoned(map, &[1, 2, 3].map(NodeId::new), 1).unwrap());
        let executor = || SerialExecutor::new(Arc::clone(&registry), MemoryVersions::default());
        let replica = |group| (group, Participant::new(group, Arc::clone(&layout)), executor());
        Self {
            replicas: [1, 2, 3, 1, 2, 3].map(GroupId::new).map(replica).into(),
            serial: executor(),
            dice: Dice(seed),
            registry,
            layout,
            in_flight: Vec::new(),
            ended: Vec::new(),
            now: Hlc::from_unix_millis(NOW_MS),
        }
    }

    fn draw(&mut self, number: u8, has_index: bool) -> Call {
        let (dice, id) = (
            &mut self.dice,
            TransactionId::from_parts(NOW_MS - u64::from(number), [number; 10]),
        );
        let (is_declared, steps) = (dice.one_in(4), 1 + dice.below(7));
        let (thunk, arguments) = if is_declared {
            let mut key = || dice.pick(&TABLES).key((dice.below(4) as u8, dice.below(2) as u8));
            (ThunkId::of::<Assign>(), arguments(&Assign(key(), key())).unwrap())
        } else if has_index {
            // Tenants write blindly where their sequences say, and others scan that table.
            let (tenant, first) = (Some(dice.below(4) as u8), Some(0));
            let appends = vec![(0, 0, tenant, first), (6, 0, tenant, first), (6, 2, first, None)];
            (
                ThunkId::of::<Program>(),
                arguments(&Program(if dice.one_in(4) {
                    vec![(4, 2, first, first)]
                } else {
                    appends
                }))
                .unwrap(),
            )
        } else {
            let fixed =
                |dice: &mut Dice, count| Some(dice.below(count + 1) as u8).filter(|drawn| u64::from(*drawn) < count);
            let step = |_| {
                (
                    dice.below(9),
                    dice.pick(&[0, 0, 0, 0, 1, 2, 2, 2, 3, 4]),
                    fixed(dice, 4),
                    fixed(dice, 2),
                )
            };
            (
                ThunkId::of::<Program>(),
                arguments(&Program((0..steps).map(step).collect())).unwrap(),
            )
        };
        let tried = admit_dry_run(&self.registry, id, &thunk, &arguments).unwrap();
        let found = self.serial.dry_run(&tried, self.now).unwrap().unwrap().found;
        Call {
            transaction: admit_call(&self.registry, id, &thunk, &arguments).unwrap(),
            touched: (!is_declared).then(|| if dice.one_in(12) { Footprint::new() } else { found }),
            missed: Vec::new(),
        }
    }

    /// Hands a record to its participants, and returns it unless one of them has lost it.
    fn issue(
        &mut self,
        Call {
            transaction,
            touched,
            missed,
        }: &Call,
    ) -> Option<Batch> {
        let mut marked = transaction.clone();
        match touched {
            Some(touched) => claim(&self.layout, &mut marked, touched.clone(), missed),
            None => _ = self.layout.mark(&mut marked),
        }
        self.now = self.now.next();
        let (hlc, node, lost) = (self.now, NodeId::new(1), GroupId::new(self.dice.below(40) as u32));
        let batch = |transaction| Batch {
            records: vec![(Timestamp { hlc, node }, Arc::new(Record { hlc, transaction }))],
            upto: hlc,
        };
        let (groups, logged) = (Route::of(&marked, self.layout.map()).participants, batch(marked));
        for (_, participant, _) in self
            .replicas
            .iter_mut()
            .filter(|(group, ..)| groups.without(lost).contains(*group))
        {
            participant.add(&logged, &[]);
        }
        (!groups.contains(lost)).then(|| batch(transaction.clone()))
    }

    /// Lets one of the first `count` replicas take some messages, evaluate, and ask one of them.
    fn step(&mut self, count: u64) {
        let index = self.dice.below(count) as usize;
        let (_, participant, executor) = &mut self.replicas[index];
        for (_, giver, at, given) in self
            .in_flight
            .extract_if(.., |(to, ..)| *to == index && self.dice.one_in(2))
        {
            participant.receive(giver, at, given);
        }
        participant.go_ahead();
        let bound = Batch {
            records: Vec::new(),
            upto: END,
        };
        while let Some(computed) = participant.next(executor, END, drop) {
            executor.apply(&mut executor.begin(&bound), computed);
        }
        self.ended.extend(participant.take_ended());
        let (missing, (giver, asked, state)) = (participant.missing(), &self.replicas[self.dice.below(count) as usize]);
        let answers = missing
            .get(giver)
            .into_iter()
            .flat_map(|records| asked.answer(state, records));
        self.in_flight
            .extend(answers.map(|(at, given)| (index, *giver, at, given)));
    }

    fn settle(&mut self, count: u64) {
        for _ in 0..50_000 {
            if self.replicas[..count as usize]
                .iter()
                .all(|(_, participant, _)| participant.first().is_none())
            {
                return;
            }
            self.step(count);
        }
        panic!("evaluation stands still");
    }

    /// Issues and evaluates some calls. Returns those that need another record.
    fn round(&mut self, calls: Vec<Call>) -> Vec<Call> {
        let issued = Vec::from_iter(calls.into_iter().map(|call| (self.issue(&call), call)));
        // In some rounds the second replicas lag, and have only what the first ones have kept.
        let count = self.dice.pick(&[3, 6]);
        self.settle(count);
        let judge = |(batch, mut call): (Option<Batch>, Call)| {
            let Some(batch) = batch else { return Some(call) };
            let ended = self.ended.iter().find(|ended| ended.record.hlc == batch.upto).unwrap();
            if let Outcome::Aborted(Abort::Void { unclaimed, .. }) = &ended.outcome {
                call.missed.push(unclaimed.clone().unwrap());
                assert!(call.missed.len() <= 2, "P-9: a call misses {:?}", call.missed);
                return Some(call);
            }
            assert_eq!(self.serial.evaluate(&batch).settlements[0], *ended);
            self.dice.one_in(10).then_some(call)
        };
        issued.into_iter().filter_map(judge).collect()
    }
}

/// Returns how many records were issued after no, one and two misses.
fn walk(seed: u64) -> [usize; 3] {
    let (mut world, mut calls, mut counts) = (World::new(seed), Vec::new(), [0; 3]);
    for round in 0..6 {
        world.serial.evaluate(&Batch {
            records: Vec::new(),
            upto: world.now,
        });
        calls.extend((0..8).map(|number| world.draw(8 * round + number, seed.is_multiple_of(3))));
        calls.iter().for_each(|call| counts[call.missed.len()] += 1);
        let first = world.dice.below(calls.len() as u64);
        calls.rotate_left(first as usize);
        calls = world.round(calls);
    }
    world.settle(6);
    let rows = |executor: &Executor| {
        executor.versions().scan(
            &KeyRange::from(Key::default()),
            Timestamp::last_at(END),
            usize::MAX,
            Direction::Forward,
        )
    };
    let held = Vec::from_iter(world.replicas.iter().map(|(.., executor)| rows(executor)));
    assert!(held[..3] == held[3..], "seed {seed}: two replicas of a group differ");
    let mut all = Vec::from_iter(held[..3].concat().into_iter().filter(|(key, _)| !key.is_system()));
    all.sort_by(|(one, _), (other, _)| one.cmp(other));
    assert_eq!(all, rows(&world.serial), "seed {seed}");
    counts
}

#[test]
fn claimed_records_come_to_what_one_executor_comes_to() {
    let counts = Vec::from_iter((0..200).map(walk));
    assert!((0..3).all(|misses| counts.iter().map(|one| one[misses]).sum::<usize>() > 100));
}

#[test]
#[ignore = "a sweep of the long tier"]
fn claimed_records_do_so_in_five_thousand_walks() {
    (200..5_000).for_each(|seed| _ = walk(seed));
}
