//! A shop is deployed and rolled back under load and faults. Its second build has another price in
//! a called function, another footprint, more arguments, outputs and fields, an index, a job and a
//! migration.
#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::ops::Range;
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::schedule::{FAILURES, JOBS};
use plimsoll_sim::Kit;
use plimsoll_sim::internal::bundled;
use plimsoll_sim::kit::{Passed, State, sometimes};
use plimsoll_sim::scenario::{ClientKind, FaultClass};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{chosen_seeds, some_of};

/// By payment: its price, and how often its job has run.
const RECEIPTS: Table<u64, (u64, u32)> = Table::new("receipts");
const COUNTERS: Table<u64, u64> = Table::new("counters");
const PRICES: Table<u64, u64> = Table::new("prices");

fn add(tx: &mut Evaluation<'_>, counter: u64) -> Result<(), Abort> {
    let count = COUNTERS.get(tx, counter)?.unwrap_or(0);
    COUNTERS.put(tx, counter, &(count + 1))
}

fn note_job(tx: &mut Evaluation<'_>, payment: u64) -> Result<(), Abort> {
    let (price, runs) = RECEIPTS.get(tx, payment)?.unwrap();
    RECEIPTS.put(tx, payment, &(price, runs + 1))
}

#[thunk]
fn stock(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    (0..8).try_for_each(|item| PRICES.put(tx, item, &1))
}

/// Counts in so many counters, which it declares. `SHIFT` moves the least of them.
#[derive(Serialize, Deserialize)]
struct Count<const WIDTH: u64, const SHIFT: u64 = 0> {
    first: u64,
}

impl<const WIDTH: u64, const SHIFT: u64> Thunk for Count<WIDTH, SHIFT> {
    const NAME: &'static str = "count";
    const VERSION: u32 = 1;
    type Output = ();

    fn footprint(&self) -> Footprint {
        Footprint::new().write_all((self.first..self.first + WIDTH).map(|counter| COUNTERS.key(counter + SHIFT)))
    }

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<(), Abort> {
        (self.first..self.first + WIDTH).try_for_each(|counter| add(tx, counter + SHIFT))
    }
}

mod a {
    use super::*;

    #[derive(Default, Serialize, Deserialize, Row)]
    #[row(table = "accounts", key = id)]
    pub(super) struct Account {
        id: u64,
        cents: u64,
    }

    #[derive(Serialize, Deserialize)]
    pub(super) struct Paid {
        price: u64,
    }

    #[thunk]
    pub(super) fn pay(tx: &mut Evaluation<'_>, id: u64, payment: u64) -> Result<Paid, Abort> {
        let mut account = Account::load(tx, id)?.unwrap_or(Account { id, cents: 0 });
        account.cents += 100;
        account.save(tx)?;
        RECEIPTS.put(tx, payment, &(100, 0))?;
        tx.schedule(
            tx.now().hlc.plus(Duration::from_millis(payment % 2_000)),
            &remind(payment),
        )?;
        Ok(Paid { price: 100 })
    }

    #[thunk]
    pub(super) fn remind(tx: &mut Evaluation<'_>, payment: u64) -> Result<(), Abort> {
        note_job(tx, payment)
    }
}

mod b {
    use super::*;

    #[derive(Default, Serialize, Deserialize, Row)]
    #[row(table = "accounts", key = id)]
    pub(super) struct Account {
        #[serde(default)]
        pub(super) points: u64,
        id: u64,
        #[row(index)]
        pub(super) cents: u64,
    }

    #[derive(Serialize, Deserialize)]
    pub(super) struct Paid {
        points: Option<u64>,
        price: u64,
    }

    #[thunk]
    pub(super) fn pay(tx: &mut Evaluation<'_>, payment: u64, coupon: Option<String>, id: u64) -> Result<Paid, Abort> {
        assert!(id < 8, "the arguments are read by position");
        let mut account = Account::load(tx, id)?.unwrap_or(Account {
            id,
            ..Account::default()
        });
        (account.cents, account.points) = (account.cents + 103, account.points + 1);
        account.save(tx)?;
        RECEIPTS.put(tx, payment, &(103, 0))?;
        let due = tx.now().hlc.plus(Duration::from_millis(payment % 2_000));
        match coupon {
            Some(_) => tx.schedule(due, &thank(payment))?,
            None => tx.schedule(due, &remind(None, payment))?,
        };
        Ok(Paid {
            points: Some(account.points),
            price: 103,
        })
    }

    #[thunk]
    pub(super) fn remind(tx: &mut Evaluation<'_>, text: Option<String>, payment: u64) -> Result<(), Abort> {
        assert_eq!(text, None);
        note_job(tx, payment)
    }

    #[thunk]
    pub(super) fn thank(tx: &mut Evaluation<'_>, payment: u64) -> Result<(), Abort> {
        note_job(tx, payment)
    }

    pub(super) fn to_cents(tx: &mut Evaluation<'_>, item: u64, euros: u64) -> Result<(), Abort> {
        sometimes("a row is migrated", true);
        PRICES.put(tx, item, &(euros * 100))
    }
}

fn values<T: DeserializeOwned>(state: &State<'_>, range: KeyRange) -> Vec<T> {
    state
        .range(&range)
        .map(|(_, value)| plimsoll::decode_value(value).unwrap())
        .collect()
}

fn check_books(state: &State<'_>) -> Result<(), String> {
    let (receipts, accounts) = (
        values::<(u64, u32)>(state, RECEIPTS.all()),
        values::<b::Account>(state, b::Account::TABLE.all()),
    );
    let sum = |of: fn(&b::Account) -> u64| accounts.iter().map(of).sum::<u64>();
    assert_eq!(
        sum(|account| account.cents),
        receipts.iter().map(|(price, _)| price).sum::<u64>()
    );
    assert_eq!(
        sum(|account| account.points),
        receipts.iter().filter(|(price, _)| *price == 103).count() as u64,
        "a field is lost"
    );
    let jobs = values::<plimsoll::schedule::Job>(state, JOBS.all());
    let waiting = jobs.iter().filter(|job| !job.name.starts_with("plimsoll.")).count();
    assert_eq!(
        waiting,
        receipts.iter().filter(|(_, runs)| *runs != 1).count(),
        "a job is dropped, or has run twice"
    );
    for failure in values::<plimsoll::schedule::Failure>(state, FAILURES.all()) {
        assert!(failure.will_retry, "{failure:?}");
    }
    assert!(
        values::<u64>(state, PRICES.all())
            .iter()
            .all(|price| [1, 100].contains(price))
    );
    Ok(())
}

fn shop() -> Kit {
    shop_with_coupons::<0>(0.3)
}

/// The first build refuses the payments that have a coupon.
pub(crate) fn shop_with_coupons<const SHIFT: u64>(share: f64) -> Kit {
    let second = Kit::new()
        .registered(b::Account::TABLE)
        .registered(RECEIPTS)
        .registered(COUNTERS)
        .registered(PRICES.migrating([("to-cents", b::to_cents)]).online())
        .thunk::<Stock>()
        .thunk::<b::Remind>()
        .thunk::<b::Thank>()
        .workload(move |random| {
            b::pay(
                random.bits(),
                random.chance(share).then(|| "spring".to_owned()),
                random.below(8),
            )
        })
        .weighted(4, |random| Count::<2, SHIFT> {
            first: random.below(16),
        });
    Kit::new()
        .registered(a::Account::TABLE)
        .registered(RECEIPTS)
        .registered(COUNTERS)
        .registered(PRICES)
        .setup(stock())
        .thunk::<a::Remind>()
        .workload(|random| a::pay(random.below(8), random.bits()))
        .weighted(4, |random| Count::<1> {
            first: random.below(16),
        })
        .at_end("the books agree", |state, _| check_books(state))
        .deploying(second)
        .clients(4)
}

/// The shop in the world of a bundled swarm. Before the swarm's name, `calm-` leaves out its crashes
/// and partitions.
fn sweep(name: &str, seeds: Range<u64>) -> Passed {
    let world = name.strip_prefix("calm-");
    let (mut swarm, is_calm) = (bundled::load(world.unwrap_or(name), &[]).unwrap(), world.is_some());
    // A run costs by its ticks, so these are few and long.
    let config = swarm.swarm.as_mut().unwrap();
    config.ticks_ms = Some(if swarm.world.groups.is_some() {
        [25.0, 30.0]
    } else {
        [15.0, 20.0]
    });
    if is_calm {
        config.classes = vec![FaultClass::Loss, FaultClass::SlowCpu];
    }
    let kit = shop().scenario(move |scenario| {
        swarm.world.clone_into(&mut scenario.world);
        (scenario.world.load_s, scenario.world.client) = (12.0, ClientKind::Library);
        (scenario.swarm, scenario.workload.retry_wait_ms) = (swarm.swarm.clone(), 100.0);
    });
    let passed = kit.seeds(seeds).run();
    println!(
        "{name}: {} commits, {:?} under {:?}; {} undecided",
        passed.committed,
        passed.reached,
        passed.faults,
        passed.undecided.len()
    );
    // with all members and whole journals, no earlier build is ever needed.
    assert!(!is_calm || !passed.faults.contains_key("build-recalled"));
    passed
}

#[test]
fn builds_take_turns_unaided() {
    for kit in [shop(), shop().groups(2)] {
        let passed = kit.sometimes("a row is migrated").seeds(1..=2).run();
        assert!(
            passed.faults["switch"] >= 4 * 2 && !passed.faults.contains_key("build-recalled"),
            "{:?}",
            passed.faults
        );
        let ahead = passed.faults.get("outcome-ahead-of-node").unwrap_or(&0);
        assert!(passed.faults["relayed-call"] > 20 * ahead, "{:?}", passed.faults);
    }
}

#[test]
fn builds_take_turns_in_the_swarms() {
    for (name, seeds) in chosen_seeds("swarm:1..6,swarm:23..24,groups-swarm:1..3,calm-groups-swarm:1..2") {
        sweep(&name, seeds);
    }
}

#[test]
#[ignore = "a sweep of the long tier"]
fn builds_take_turns_in_two_thousand_swarms() {
    for (name, end) in [
        ("swarm", 1_001),
        ("calm-swarm", 301),
        ("groups-swarm", 201),
        ("calm-groups-swarm", 101),
    ] {
        let passed = sweep(name, some_of(1..end));
        assert!(passed.faults["switch"] >= 2 * passed.seeds);
    }
}

#[test]
fn a_build_whose_table_is_refused_fails_the_test() {
    const RETYPED: Table<String, u64> = Table::new("prices");
    let kit = |kit: Kit| {
        kit.registered(COUNTERS)
            .workload(|_| Count::<1> { first: 0 })
            .clients(1)
            .seeds([1])
    };
    let failed = kit(Kit::new().registered(PRICES))
        .deploying(kit(Kit::new().registered(RETYPED)))
        .seconds(8)
        .check()
        .unwrap_err()
        .to_string();
    assert!(
        failed.contains("a switch was refused") && failed.contains("prices"),
        "{failed}"
    );
}
