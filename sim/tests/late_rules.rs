//! A deploy adds a partitioned table with an index, which the cluster places by late rules. The
//! model's walks catch the planted bugs of these rules.
#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use plimsoll::prelude::*;
use plimsoll_sim::Kit;
use plimsoll_sim::internal::run_once;
use plimsoll_sim::scenario::{ClientKind, Scenario};
use serde::{Deserialize, Serialize};

use crate::{chosen_seeds, show_chosen_logs};

const WRITTEN: Table<u64, u64> = Table::new("written").partitioned_by::<u64>();

#[derive(Serialize, Deserialize, Row)]
#[row(table = "reviews", key = (tenant, number), partition = tenant)]
struct Review {
    tenant: u64,
    number: u64,
    #[row(index)]
    stars: u64,
}

/// Its output says how many reviews before it were as good.
#[thunk]
fn rate(tx: &mut Evaluation<'_>, tenant: u64, stars: u64) -> Result<usize, Abort> {
    let number = WRITTEN.get(tx, tenant)?.unwrap_or(0);
    WRITTEN.put(tx, tenant, &(number + 1))?;
    let earlier = Review::TABLE.scan(
        tx,
        &Review::TABLE.range((tenant, 0)..(tenant + 1, 0)),
        8,
        Direction::Backward,
    )?;
    Review { tenant, number, stars }.save(tx)?;
    Ok(earlier.iter().filter(|(_, one)| one.stars == stars).count())
}

/// The release that adds reviews.
pub(crate) fn with_reviews(kit: Kit) -> Kit {
    kit.registered(WRITTEN)
        .registered(Review::TABLE)
        .weighted(3, |random| rate(random.below(5), random.below(3)))
}

/// Whether a seed of the swarm of groups passes with these settings, and how many rules it has added.
fn swarm(seed: u64, settings: &str) -> (bool, u64) {
    let scenario = crate::groups::load("groups-swarm", settings).unwrap();
    let run = crate::simulate(&scenario, seed);
    let placed = run.report.faults.get("late-rule").copied();
    (run.report.violations.is_empty(), placed.unwrap_or_default())
}

const VISITS: Table<u64, u64> = Table::new("visits");

#[thunk]
fn visit(tx: &mut Evaluation<'_>, tenant: u64) -> Result<u64, Abort> {
    let before = VISITS.get(tx, tenant)?.unwrap_or(0);
    VISITS.put(tx, tenant, &(before + 1)).map(|()| before)
}

#[test]
fn a_deploy_places_its_new_tables_under_load() {
    show_chosen_logs();
    let first = || Kit::new().registered(VISITS).workload(|random| visit(random.below(5)));
    // Only a cluster that can get further nodes has zones, as one of processes does.
    let kit = first().deploying(with_reviews(first())).nodes(6).spares(1).groups(2);
    let kit = kit.fail_on_any_stall().seconds(10).scenario(|scenario| {
        scenario.world.groups.as_mut().unwrap().members = vec![vec![1, 2, 3], vec![4, 5, 6]];
        (scenario.world.client, scenario.workload.retry_wait_ms) = (ClientKind::Library, 100.0);
        scenario.world.profile.active_tick_ms = Some(15.0);
    });
    let passed = run_once(&kit, 1).unwrap();
    assert!(passed.faults.contains_key("new-map"), "{passed:?}");
}

/// Nodes 4 and 5 hold no group, so they must ask another node which build is active.
#[test]
fn a_front_without_groups_runs_queries_only_in_the_active_build() {
    let first = || Kit::new().registered(VISITS).workload(|random| visit(random.below(5)));
    let kit = first().deploying(with_reviews(first())).nodes(5).groups(2);
    let kit = kit.seconds(8).scenario(|scenario| {
        scenario.world.groups.as_mut().unwrap().members = vec![vec![1, 2, 3]; 2];
        (scenario.world.client, scenario.workload.retry_wait_ms) = (ClientKind::Library, 100.0);
        scenario.world.profile.active_tick_ms = Some(15.0);
        scenario.features.live_queries = true;
    });
    for seed in 1..=3 {
        assert!(run_once(&kit, seed).unwrap().faults.contains_key("live-result"));
    }
}

/// Six nodes in zones, whose clients' keys count up, so that a rule races with their first writes.
const COUNTING: &str = "swarm.world='given' world.groups.fronts=[] world.groups.members=[[1,3,5],[2,4,6],[1,4,5]] \
                        faults.change=[{at_s=1,node=3,joins=2,leaves=1}]";

#[test]
fn rules_are_added_beside_writes_and_faults() {
    show_chosen_logs();
    let seeds = chosen_seeds("late:1..7").into_iter().flat_map(|(_, seeds)| seeds);
    let runs = Vec::from_iter(seeds.map(|seed| (seed, swarm(seed, COUNTING))));
    assert!(runs.iter().all(|(_, (has_passed, _))| *has_passed), "{runs:?}");
    assert!(runs.iter().any(|(_, (_, placed))| *placed > 0), "{runs:?}");
}

/// Node 6 closes a range just before 5.4 s. No other rule can be added until that is reopened, and
/// its own may yet be added when the load and the faults have ended.
#[test]
fn a_range_is_reopened_soon_if_the_node_that_has_closed_it_goes_deaf() {
    let cuts = [1, 2, 3, 4, 5].map(|from| format!("{{ from = {from}, to = 6, from_s = 5.4, until_s = 20 }}"));
    let text = format!(
        "[world]
        regions = ['us-east-1', 'us-west-2', 'eu-west-1']
        nodes_per_region = 2
        delays = 'aws'
        load_s = 14
        client = 'library'
        profile.active_tick_ms = 20
        groups = {{ count = 2, members = [[1, 3, 5], [2, 4, 6]] }}
        [workload]
        kind = 'queue'
        clients_per_region = 2
        [features]
        late_rules = true
        [faults]
        # Only a cluster whose members can change has zones.
        change = [{{ at_s = 14, node = 3, joins = 2, leaves = 1 }}]
        cut = [{}]",
        cuts.join(", ")
    );
    let finished = crate::simulate(&Scenario::parse("deaf.toml", &text, &[]).unwrap(), 1);
    let report = &finished.report;
    assert!(
        report.violations.is_empty() && report.faults["late-rule"] > 1,
        "{report:#?}"
    );
    // One epoch closes the range, one removes the deaf node, and one reopens the range.
    let soon = finished
        .epochs_us
        .iter()
        .filter(|at_us| (5_000_000..10_000_000).contains(*at_us));
    assert!(soon.count() >= 3, "{:?}", finished.epochs_us);
}
