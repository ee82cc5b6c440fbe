//! Tenants share a database with groups, through faults, moves and deploys. No thunk but one declares
//! its keys, and most keys come from sequences. The kit replays every transaction in one map.
#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::ops::Range;
use std::time::Duration;

use plimsoll::Stage;
use plimsoll::prelude::*;
use plimsoll::schedule::{JOBS, Job};
use plimsoll::time::Hlc;
use plimsoll_core::groups::implied::implied_rules;
use plimsoll_sim::Kit;
use plimsoll_sim::internal::bundled;
use plimsoll_sim::kit::{Passed, State};
use plimsoll_sim::scenario::ClientKind;
use serde::{Deserialize, Serialize};

use crate::{chosen_seeds, some_of};

const NEXT: Table<u64, u64> = Table::new("next").partitioned_by::<u64>();
const SHIPPED: Table<u64, u64> = Table::new("shipped").partitioned_by::<u64>();
const CASH: Table<u64, i64> = Table::new("cash").partitioned_by::<u64>();
pub(crate) const PRICES: Table<u64, i64> = Table::new("prices");
/// Hashed, and numbered for all tenants.
const LEDGER: Table<u64, i64> = Table::new("ledger");
const BY_PRICE: Table<(i64, u64), ()> = Table::new("ledger.by-price");
const INDEXED: plimsoll::table::IndexedTable<u64, i64> = LEDGER
    .indexed(|line, price: &i64, entries| entries.add(BY_PRICE, (*price, line)))
    .declaring(&[BY_PRICE.index(1)]);

#[derive(Serialize, Deserialize, Row)]
#[row(table = "orders", key = (tenant, number), partition = tenant)]
struct Order {
    tenant: u64,
    number: u64,
    #[row(unique)]
    code: u64,
    #[row(index)]
    price: i64,
    #[row(expires)]
    ends: Hlc,
}

fn count(tx: &mut Evaluation<'_>, table: Table<u64, u64>, tenant: u64) -> Result<u64, Abort> {
    let number = table.get(tx, tenant)?.unwrap_or(0);
    table.put(tx, tenant, &(number + 1)).map(|()| number)
}

#[thunk(writes(CASH.key(from), CASH.key(to)))]
fn pay(tx: &mut Evaluation<'_>, from: u64, to: u64, amount: i64) -> Result<(), Abort> {
    [(from, -amount), (to, amount)]
        .into_iter()
        .try_for_each(|(tenant, amount)| {
            let held = CASH.get(tx, tenant)?.unwrap_or(0);
            CASH.put(tx, tenant, &(held + amount))
        })
}

#[thunk]
fn sell(tx: &mut Evaluation<'_>, tenant: u64, buyer: u64) -> Result<u64, Abort> {
    let (number, now) = (count(tx, NEXT, tenant)?, tx.now().hlc);
    let price = PRICES.get(tx, number % 2)?.unwrap_or(1);
    Order {
        tenant,
        number,
        code: 4 * number + buyer,
        price,
        ends: now.plus(Duration::from_secs(2)),
    }
    .save(tx)?;
    tx.call(&pay(buyer, tenant, price))?;
    tx.schedule(now.plus(Duration::from_millis(300)), &ship(tenant, buyer))
        .map(|_| number)
}

/// Leaves its partition every other time.
#[thunk(partitions(tenant))]
fn ship(tx: &mut Evaluation<'_>, tenant: u64, buyer: u64) -> Result<(), Abort> {
    if count(tx, SHIPPED, tenant)? % 2 == 0 {
        tx.call(&pay(tenant, buyer, 1))
    } else {
        Ok(())
    }
}

#[thunk]
fn reprice(tx: &mut Evaluation<'_>, item: u64) -> Result<(), Abort> {
    let prices = PRICES.scan(tx, &PRICES.all(), 2, Direction::Forward)?;
    PRICES.put(tx, item, &(prices.iter().map(|(_, price)| price).sum::<i64>() % 5 + 1))
}

/// Notes the cheapest orders of all tenants. The second build has an index on the ledger.
#[derive(Serialize, Deserialize)]
struct Audit<const IS_INDEXED: bool>;

impl<const IS_INDEXED: bool> Thunk for Audit<IS_INDEXED> {
    const NAME: &'static str = "audit";
    const VERSION: u32 = 1;
    const FINDS_KEYS: bool = true;
    type Output = u64;

    fn evaluate(&self, tx: &mut Evaluation<'_>) -> Result<u64, Abort> {
        let mut line = LEDGER
            .scan(tx, &LEDGER.all(), 1, Direction::Backward)?
            .first()
            .map_or(0, |(line, _)| *line);
        for ((price, _), ()) in Order::BY_PRICE.scan(tx, &Order::BY_PRICE.all(), 3, Direction::Forward)? {
            line += 1;
            if IS_INDEXED {
                INDEXED.put(tx, line, &price)?
            } else {
                LEDGER.put(tx, line, &price)?
            }
        }
        Ok(line)
    }
}

pub(crate) fn check_books(state: &State<'_>) -> Result<(), String> {
    let sum = |table| Ok::<u64, String>(state.all_as::<u64>(table)?.iter().map(|(_, count)| count).sum());
    let jobs = state
        .range(&JOBS.all())
        .filter(|(_, job)| plimsoll::decode_value::<Job>(job).unwrap().name == "ship");
    assert_eq!(
        sum("next")?,
        sum("shipped")? + jobs.count() as u64,
        "a job is dropped, or has run twice"
    );
    assert_eq!(
        state.all_as::<i64>("cash")?.iter().map(|(_, held)| held).sum::<i64>(),
        0
    );
    Ok(())
}

pub(crate) fn build<const IS_INDEXED: bool>() -> Kit {
    let kit = if IS_INDEXED {
        Kit::new().registered(INDEXED)
    } else {
        Kit::new().registered(LEDGER)
    };
    kit.registered(Order::TABLE)
        .registered(NEXT)
        .registered(SHIPPED)
        .registered(CASH)
        .registered(PRICES)
        .thunk::<Ship>()
        .weighted(8, |random| sell(random.below(5), random.below(5)))
        .weighted(2, |random| pay(random.below(5), random.below(5), 3))
        .weighted(2, |_| Audit::<IS_INDEXED>)
        .workload(|random| reprice(random.below(2)))
        .staged(|random| {
            let tenant = random.below(5);
            async move |stage: Stage| Ok(sell(stage.row(NEXT, tenant).await?.unwrap_or(0) % 5, tenant))
        })
}

/// The tenants in the worlds of a bundled swarm, with deploys if its name begins with `deploy-`.
fn tenants(name: &str) -> Kit {
    let deploys = name.strip_prefix("deploy-");
    let (mut swarm, mut kit) = (bundled::load(deploys.unwrap_or(name), &[]).unwrap(), build::<false>());
    swarm.swarm.as_mut().unwrap().ticks_ms = Some([25.0, 30.0]);
    if deploys.is_some() {
        (kit, swarm.world.load_s) = (kit.deploying(build::<true>()), 12.0);
    }
    swarm.world.groups.as_mut().unwrap().rules = vec![PRICES.shared()];
    kit.clients(4)
        .at_end("the books agree", |state, _| check_books(state))
        .scenario(move |scenario| {
            swarm.world.clone_into(&mut scenario.world);
            scenario.world.client = ClientKind::Library;
            (scenario.swarm, scenario.workload.retry_wait_ms) = (swarm.swarm.clone(), 100.0);
        })
}

fn sweep(name: &str, seeds: Range<u64>) -> Passed {
    let passed = tenants(name).seeds(seeds).run();
    println!(
        "{name}: {} commits under {:?}; {} undecided",
        passed.committed,
        passed.faults,
        passed.undecided.len()
    );
    passed
}

#[test]
fn tenants_keep_their_books_in_the_swarms() {
    for (name, seeds) in chosen_seeds("groups-swarm:1..4,deploy-groups-swarm:4..6") {
        assert!(sweep(&name, seeds).committed > 0);
    }
}

#[test]
#[ignore = "for the long tier"]
fn a_moved_replica_passes_void_calls_without_a_snapshot() {
    let has_both = |seed| {
        let mut has_moved = false;
        let has_voided = crate::rare::logs("voiding transactions", || {
            has_moved = sweep("deploy-groups-swarm", seed..seed + 1).faults.contains_key("move");
        });
        has_moved && has_voided
    };
    assert!((1_591..1_691).any(has_both));
}

#[test]
#[ignore = "for the long tier"]
fn builds_take_turns_while_a_replica_moves_and_links_are_slow() {
    let has_all = |seed| {
        let faults = sweep("deploy-groups-swarm", seed..seed + 1).faults;
        faults.get("switch") > Some(&1) && faults.contains_key("move") && faults.contains_key("slow-link")
    };
    assert!((1_517..1_591).any(has_all));
}

#[test]
#[ignore = "a sweep of the long tier"]
fn tenants_keep_their_books_in_two_thousand_swarms() {
    assert!(sweep("groups-swarm", some_of(1..1_501)).committed > 0);
    assert!(sweep("deploy-groups-swarm", some_of(1_501..2_001)).faults["switch"] > 0);
}

#[test]
#[ignore = "for the long tier"]
fn an_index_is_deployed_while_its_table_is_written() {
    let passed = build::<false>()
        .deploying(build::<true>())
        .groups(3)
        .clients(6)
        .seeds([1])
        .run();
    assert!(passed.faults["switch"] >= 4, "{:?}", passed.faults);
}

#[thunk]
fn pad(tx: &mut Evaluation<'_>, rows: u64) -> Result<(), Abort> {
    const PADDING: Table<u64, String> = Table::new("padding");
    (0..rows).try_for_each(|row| PADDING.put(tx, row, &"x".repeat(10_000)))
}

#[test]
fn the_kit_reads_a_state_of_several_pages() {
    let kit = Kit::new().setup(pad(80)).workload(|random| reprice(random.below(2)));
    assert!(kit.groups(2).clients(2).seconds(1).seeds([1]).run().committed > 0);
}

#[test]
fn entries_lie_with_their_rows_unless_they_are_unique() {
    let mut registry = plimsoll::thunk::Registry::new();
    registry.table(Order::TABLE).unwrap();
    let map = plimsoll::groups::GroupMap::new(12, implied_rules(&registry, &[])).unwrap();
    let layout = plimsoll_core::groups::Layout::zoned(map.clone(), &[plimsoll::id::NodeId::new(1)], 1).unwrap();
    assert_eq!(plimsoll_core::groups::Layout::decode(&layout.encode()), Some(layout));
    for tenant in 0..50 {
        let entries = [
            Order::BY_PRICE.key((7, (tenant, 1))),
            Order::BY_ENDS.key((Hlc::MAX, (tenant, 2))),
        ];
        assert_eq!(
            entries.map(|entry| map.owner(&entry)),
            [map.owner(&Order::TABLE.key((tenant, 0))); 2]
        );
    }
    assert_eq!(map.owners(&Order::BY_PRICE.prefix((7_i64,))), map.all());
}

#[test]
#[ignore = "for the long tier"]
fn idle_groups_send_little() {
    let run = |count: u32| {
        let groups = format!("world.groups={{count={count}, replicas=3, place=[{{from=0, until=100, group=1}}]}}");
        let settings = [
            &groups,
            "world.nodes_per_region=6",
            "world.warm_up_s=1.2",
            "world.load_s=4",
            "world.network.bandwidth_mbit_per_s=100",
            "workload.keys=100",
            "workload.clients_per_region=2",
        ];
        let scenario = bundled::load("lan", &settings.map(str::to_owned)).unwrap();
        let finished = crate::simulate(&scenario, 1);
        assert_eq!(
            (finished.report.judgement(), finished.epoch_changes),
            (plimsoll_sim::internal::report::Judgement::Pass, 0)
        );
        finished
            .report
            .busiest
            .iter()
            .find(|busy| busy.part == "link")
            .unwrap()
            .share
    };
    let [few, many] = [2, 12].map(run);
    assert!(many < 1.8 * few, "a link is used for {many} of the time, against {few}");
}
