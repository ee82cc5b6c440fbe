//! Hot keys across groups: their calls form a chain at one runner, which needs only start values.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use plimsoll::prelude::*;
use plimsoll_core::groups::GroupBug;
use plimsoll_sim::Kit;
use plimsoll_sim::internal::report::Judgement;
use plimsoll_sim::internal::run_once;
use plimsoll_sim::kit::State;
use plimsoll_sim::scenario::{ClientKind, FaultClass, Scenario, SwarmConfig};

use crate::groups::{load, passed};
use crate::{chosen_seeds, show_chosen_logs, simulate};

/// Three groups on nine nodes of one data centre. An exchange between them takes about 0.7 ms.
const NINE_NODES: &str = "world.nodes_per_region=9 world.groups.count=3 world.groups.fronts=[] world.groups.spans=[] \
                          world.load_s=0.3 world.warm_up_s=0.2 world.invariants='full' workload.clients_per_region=90 \
                          workload.strict_reads=0 workload.snapshot_reads=0";

#[test]
fn transfers_among_a_few_accounts_wait_no_longer_than_those_among_many() {
    let [few, many] = [12, 100_000].map(|keys| {
        let run = passed("groups-lan", &format!("{NINE_NODES} workload.keys={keys}"));
        run.report.spans.iter().map(|span| span.p99_ms).fold(0.0, f64::max)
    });
    assert!(0.0 < few && few < 1.5 * many, "{few} ms and {many} ms");
}

#[test]
fn each_bug_of_start_values_breaks_i_25() {
    for bug in GroupBug::OF_CHAINS {
        let settings = format!(
            "{NINE_NODES} faults.bug='{bug}' workload.kind='list-append' workload.keys=12 \
             workload.arrivals.open.rate_per_s=60"
        );
        let is_caught = |seed| {
            let violations = simulate(&load("groups-lan", &settings).unwrap(), seed)
                .report
                .violations;
            violations.iter().any(|found| found.violation.message.contains("I-25"))
        };
        assert!((1..=5).any(is_caught), "{bug}");
    }
}

#[test]
fn calls_that_have_waited_for_a_majority_commit_together() {
    let settings = "world.nodes_per_region=1 world.load_s=2.5 world.warm_up_s=0 world.network.client_delay_ms=0.1 \
                    workload.clients_per_region=50 workload.arrivals.open.rate_per_s=4 workload.deadline_ms=10000 \
                    workload.quiet_regions=['eu','asia'] \
                    faults.crash=[{place='eu',at_s=0.5,restart_after_s=2},{place='asia',at_s=0.5,restart_after_s=2}]";
    let spans = passed("groups-hot-keys", settings).report.spans;
    assert!(spans.iter().map(|span| span.committed).sum::<usize>() > 300);
    assert!(spans.iter().all(|span| span.p99_ms < 3_500.0), "{spans:#?}");
}

const CASH: Table<u64, i64> = Table::new("cash").partitioned_by::<u64>();
const RECEIPTS: Table<(u64, u64), i64> = Table::new("receipts").partitioned_by::<u64>();
const TENANTS: u64 = 6;

/// Deletes an empty account, and refuses to go far into debt.
fn add(tx: &mut Evaluation<'_>, tenant: u64, amount: i64) -> Result<i64, Abort> {
    match CASH.get(tx, tenant)?.unwrap_or(0) + amount {
        ..-6 => Err(Abort::Refused("the credit is used up".into())),
        0 => CASH.delete(tx, tenant).map(|()| 0),
        held => CASH.put(tx, tenant, &held).map(|()| held),
    }
}

#[thunk(writes(CASH.key(from), CASH.key(to)))]
fn pay(tx: &mut Evaluation<'_>, from: u64, to: u64) -> Result<i64, Abort> {
    add(tx, from, -1)?;
    add(tx, to, 1)
}

/// Claims both partitions, and reads a row there that the call before it has not named.
#[thunk]
fn bill(tx: &mut Evaluation<'_>, from: u64, to: u64, receipt: u64) -> Result<i64, Abort> {
    let (before, held) = (RECEIPTS.get(tx, (to, receipt))?, add(tx, to, 1)?);
    RECEIPTS.put(tx, (to, receipt), &(before.unwrap_or(0) + held))?;
    add(tx, from, -1)
}

/// Reads a row that its dry run cannot foresee, and so has to fetch it.
#[thunk]
fn look_up(tx: &mut Evaluation<'_>, from: u64, to: u64) -> Result<Option<i64>, Abort> {
    let receipt = tx.call(&pay(from, to))?.unsigned_abs();
    RECEIPTS.get(tx, (to, receipt))
}

/// Stays in one partition, so it needs no dry run unless that is hot.
#[thunk(partitions(tenant))]
fn file(tx: &mut Evaluation<'_>, tenant: u64, receipt: u64) -> Result<(), Abort> {
    let held = CASH.get(tx, tenant)?.unwrap_or(0);
    RECEIPTS.put(tx, (tenant, receipt), &held)
}

fn build(fetches: bool) -> Kit {
    let kit = Kit::new()
        .registered(CASH)
        .registered(RECEIPTS)
        .weighted(8, |random| pay(random.below(TENANTS), random.below(TENANTS)))
        .weighted(8, |random| {
            bill(random.below(TENANTS), random.below(TENANTS), random.below(8))
        })
        .weighted(4, |random| file(random.below(TENANTS), random.below(8)));
    match fetches {
        true => kit.workload(|random| look_up(random.below(TENANTS), random.below(TENANTS))),
        false => kit,
    }
}

/// On six nodes that are 10 ms apart, so that an exchange for each call would allow 50 a second.
fn on_six_nodes(kit: Kit) -> Kit {
    let is_balanced = |state: &State<'_>| match state.all_as::<i64>("cash")?.iter().map(|(_, held)| held).sum() {
        0_i64 => Ok(()),
        sum => Err(format!("the accounts have {sum}")),
    };
    in_three_groups(kit).at_end("no money is made", move |state, _| is_balanced(state))
}

fn in_three_groups(kit: Kit) -> Kit {
    kit.nodes(6).groups(3).fail_on_any_stall().scenario(|scenario| {
        scenario.world.groups.as_mut().unwrap().members = vec![vec![1, 2, 3], vec![4, 5, 6], vec![4, 2, 6]];
        (scenario.world.client, scenario.workload.retry_wait_ms) = (ClientKind::Library, 100.0);
        scenario.world.profile.active_tick_ms = Some(10.0);
    })
}

#[test]
fn thunks_without_declared_keys_join_chains_too() {
    let passed = run_once(&on_six_nodes(build(false)).clients(96).seconds(3), 1).unwrap();
    assert!(passed.committed > 3 * 300, "{passed:?}");
}

/// Only reads the other tenant's receipts, which nobody writes.
#[thunk]
fn buy(tx: &mut Evaluation<'_>, tenant: u64, catalogue: u64) -> Result<(), Abort> {
    let number = CASH.get(tx, tenant)?.unwrap_or(0);
    let price = RECEIPTS.get(tx, (catalogue, 0))?.unwrap_or(1);
    RECEIPTS.put(tx, (tenant, number as u64), &price)?;
    CASH.put(tx, tenant, &(number + 1))
}

#[test]
fn calls_whose_hot_keys_lie_in_one_group_stay_there_although_their_keys_depend_on_each_other() {
    let kit = Kit::new().registered(CASH).registered(RECEIPTS);
    let kit = kit.workload(|random| buy(random.below(TENANTS), TENANTS + random.below(100)));
    let passed = run_once(&in_three_groups(kit).clients(96).seconds(3), 1).unwrap();
    assert!(passed.committed > 3 * 300, "{passed:?}");
}

/// Odd seeds have fetches, and every third one a deploy.
#[test]
fn chains_hold_through_faults_and_deploys() {
    use FaultClass::*;
    show_chosen_logs();
    let swarm = SwarmConfig {
        classes: vec![
            Loss,
            Duplicate,
            Reorder,
            Late,
            Crash,
            CrashAtSend,
            Resign,
            Pause,
            CutSymmetric,
            SlowLink,
        ],
        share: 0.3,
        ticks_ms: Some([15.0, 25.0]),
        ..SwarmConfig::default()
    };
    let seeds = chosen_seeds("chains:1..4").into_iter().flat_map(|(_, seeds)| seeds);
    let failed = Vec::from_iter(seeds.filter(|seed| {
        let (fetches, deploys) = (seed % 2 == 1, seed % 3 == 0);
        let kit = match deploys {
            true => build(fetches).deploying(build(fetches)).seconds(10),
            false => build(fetches).seconds(5),
        };
        let run = run_once(&on_six_nodes(kit).clients(48).swarm(swarm.clone()), *seed);
        println!(
            "{seed}: {:.600?}",
            run.as_ref()
                .map(|passed| (passed.committed, &passed.undecided, &passed.faults))
        );
        !run.is_ok_and(|passed| passed.undecided.is_empty())
    }));
    assert_eq!(failed, [0; 0]);
}

/// Each zone spans regions, so every repetition that is logged costs a slow exchange.
#[test]
fn retries_behind_a_backlog_do_not_outrun_evaluation() {
    let text = "
        [world]
        regions = ['af-south-1', 'ap-southeast-2', 'eu-west-2']
        nodes_per_region = 2
        delays = 'aws'
        load_s = 6
        drain_s = 40
        client = 'library'
        profile.active_tick_ms = 20
        groups = { count = 2, members = [[1, 2, 3], [4, 5, 6]] }
        [workload]
        kind = 'list-append'
        keys = 4
        clients_per_region = 50
        deadline_ms = 1500
        retry_wait_ms = 100
        retry = 0.4
        resolve = 0.3
        [checks]
        fail_on_stall = true
        [faults]
        crash = [{ place = 1, at_s = 0.5, restart_after_s = 3 }, { place = 2, at_s = 0.5, restart_after_s = 3 }]";
    let scenario = Scenario::parse("backlog.toml", text, &[]).unwrap();
    let report = simulate(&scenario, 1).report;
    assert_eq!(report.judgement(), Judgement::Pass, "{:?}", report.violations);
}
