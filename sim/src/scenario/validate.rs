//! Checks whether a scenario can be run. Finds all problems at once, and says where the nodes are.

mod deployment;
mod groups;

use plimsoll_core::groups::GroupBug;
use plimsoll_core::thunk::Level;
use plimsoll_engine::engine::SpeculationBug;
use plimsoll_protocol::{Bug, Placement};
use plimsoll_workload::{Arrivals, Distribution, WorkloadKind};

use super::{CrashConfig, DiskFault, Place, Problem, Scenario, WorldConfig};
use crate::client::scripts;
use crate::delays::{Delays, SAME_REGION_RTT_MS, between};
use crate::topology::Topology;

/// The longest duration in a scenario: a day, so that microseconds never overflow.
const SECONDS_MAX: f64 = 86_400.0;

/// The largest change of a clock, in milliseconds: two years.
const CLOCK_MS_MAX: f64 = 2.0 * 365.0 * 86_400_000.0;

/// The least memory budget with which nodes are tested.
const MEMORY_BYTES_MIN: usize = 32 << 10;

pub(super) fn validate(scenario: &Scenario) -> Result<Topology, Vec<Problem>> {
    let mut problems = Problems::default();
    check_world(&scenario.world, &mut problems);
    check_workload(scenario, &mut problems);
    deployment::check(scenario, &mut problems);
    check_faults(scenario, &mut problems);
    check_features(scenario, &mut problems);
    check_expectations(scenario, &mut problems);
    if let Some(swarm) = &scenario.swarm {
        problems.share("swarm.share", swarm.share);
        if let Some([least_ms, most_ms]) = swarm.ticks_ms {
            // Longer ticks do not go with the time-outs that a seed draws.
            problems.number("swarm.ticks_ms", least_ms, 0.1, 30.0);
            problems.number("swarm.ticks_ms", most_ms, least_ms, 30.0);
        }
    }
    let topology = lay_out(&scenario.world, &mut problems);
    let layout = topology
        .as_ref()
        .and_then(|topology| groups::lay_out(scenario, topology, &mut problems));
    match topology {
        Some(topology) if problems.0.is_empty() => Ok(topology.with_layout(layout)),
        _ => Err(problems.0),
    }
}

#[derive(Default)]
struct Problems(Vec<Problem>);

impl Problems {
    fn add(&mut self, key: impl Into<String>, message: impl Into<String>) {
        self.0.push(Problem {
            line: None,
            key: key.into(),
            message: message.into(),
        });
    }

    fn number(&mut self, key: impl Into<String>, value: f64, low: f64, high: f64) {
        // Written so that a NaN fails too.
        if !(value >= low && value <= high) {
            self.add(key, format!("{value} is outside {low} to {high}"));
        }
    }

    fn millis(&mut self, key: &str, value: f64) {
        self.number(key, value, 0.0, SECONDS_MAX * 1_000.0);
    }

    fn seconds(&mut self, key: impl Into<String>, value: f64) {
        self.number(key, value, 0.0, SECONDS_MAX);
    }

    fn share(&mut self, key: &str, value: f64) {
        self.number(key, value, 0.0, 1.0);
    }
}

fn check_world(world: &WorldConfig, problems: &mut Problems) {
    problems.seconds("world.load_s", world.load_s);
    problems.seconds("world.warm_up_s", world.warm_up_s);
    problems.seconds("world.drain_s", world.drain_s);
    if let Some(bytes) = world.memory_bytes.filter(|bytes| *bytes < MEMORY_BYTES_MIN) {
        problems.add("world.memory_bytes", format!("{bytes} is less than {MEMORY_BYTES_MIN}"));
    }
    if let Some(number) = world
        .first_level
        .filter(|number| !(Level::OLDEST..=Level::CURRENT).contains(&Level::new(*number)))
    {
        let message = format!("{number} is outside {} to {}", Level::OLDEST, Level::CURRENT);
        problems.add("world.first_level", message);
    }
    if world.warm_up_s > world.load_s {
        problems.add(
            "world.warm_up_s",
            format!(
                "{} s of warm-up do not fit into {} s of load",
                world.warm_up_s, world.load_s
            ),
        );
    }
    problems.millis("world.network.jitter_ms", world.network.jitter_ms);
    problems.millis("world.network.client_delay_ms", world.network.client_delay_ms);
    problems.number(
        "world.network.bandwidth_mbit_per_s",
        world.network.bandwidth_mbit_per_s,
        0.0,
        1e9,
    );
    problems.millis("world.clock.offset_ms_max", world.clock.offset_ms_max);
    problems.number("world.clock.drift_ppm_max", world.clock.drift_ppm_max, 0.0, 100_000.0);
    for (name, micros) in [
        ("cpu.frame_us", world.cpu.frame_us),
        ("cpu.kib_us", world.cpu.kib_us),
        ("cpu.record_us", world.cpu.record_us),
        ("cpu.call_us", world.cpu.call_us),
        ("cpu.evaluation_us", world.cpu.evaluation_us),
        ("cpu.read_us", world.cpu.read_us),
        ("disk.sync_us", world.disk.sync_us),
        ("disk.kib_us", world.disk.kib_us),
    ] {
        problems.number(format!("world.{name}"), micros, 0.0, 1e9);
    }
    let profile = &world.profile;
    for (name, millis) in [
        ("active_tick_ms", profile.active_tick_ms),
        ("quiet_tick_ms", profile.quiet_tick_ms),
        ("idle_tick_ms", profile.idle_tick_ms),
        ("calm_tick_ms", profile.calm_tick_ms),
        ("active_for_ms", profile.active_for_ms),
        ("clock_offset_max_ms", profile.clock_offset_max_ms),
        ("ceiling_ahead_ms", profile.ceiling_ahead_ms),
        ("retransmit_min_ms", profile.retransmit_min_ms),
        ("retransmit_max_ms", profile.retransmit_max_ms),
        ("gap_grace_ms", profile.gap_grace_ms),
        ("fetch_after_ms", profile.fetch_after_ms),
        ("relay_for_ms", profile.relay_for_ms),
        ("suspect_after_ms", profile.suspect_after_ms),
    ] {
        // With zero, a node would never finish its work within one moment.
        if let Some(millis) = millis {
            problems.number(format!("world.profile.{name}"), millis, 0.001, SECONDS_MAX * 1_000.0);
        }
    }
}

fn check_workload(scenario: &Scenario, problems: &mut Problems) {
    let workload = &scenario.workload;
    if workload.keys == 0 {
        problems.add("workload.keys", "there must be at least 1 key");
    }
    problems.millis("workload.id_age_ms_max", workload.id_age_ms_max);
    if workload.clients_per_region == 0 {
        problems.add(
            "workload.clients_per_region",
            "there must be at least 1 client in a region",
        );
    }
    let places = Places::new(&scenario.world);
    for (number, region) in workload.quiet_regions.iter().enumerate() {
        let key = format!("workload.quiet_regions.{number}");
        places.check(key, &Place::Region(region.clone()), problems);
    }
    let is_quiet = |region: &String| workload.is_quiet(region);
    let regions = &scenario.world.regions;
    if workload.roaming_clients == 0 && !regions.is_empty() && regions.iter().all(is_quiet) {
        problems.add("workload.quiet_regions", "at least one region must have clients");
    }
    if workload.operations_max == 0 {
        problems.add(
            "workload.operations_max",
            "a transaction must have at least 1 operation",
        );
    }
    let mut reads = 0.0;
    for (key, share) in [
        ("workload.strict_reads", workload.strict_reads),
        ("workload.snapshot_reads", workload.snapshot_reads),
        ("workload.after_reads", workload.after_reads),
        ("workload.bounded_reads", workload.bounded_reads),
    ] {
        problems.share(key, share);
        reads += share;
        // The shares are decimal fractions, so their sum may be a little above 1.
        if reads > 1.0 + 1e-9 {
            problems.add(
                key,
                format!("the shares of reads add up to {reads}, but must be at most 1"),
            );
            break;
        }
    }
    let mut pursued = 0.0;
    for (key, share) in [
        ("workload.retry", workload.retry),
        ("workload.resolve", workload.resolve),
        ("workload.status", workload.status),
    ] {
        problems.share(key, share);
        pursued += share;
        if pursued > 1.0 + 1e-9 {
            problems.add(
                key,
                format!("retry, resolve and status add up to {pursued}, but must be at most 1"),
            );
            break;
        }
    }
    problems.share("workload.double_submit", workload.double_submit);
    problems.millis("workload.bounded_age_ms", workload.bounded_age_ms);
    problems.number(
        "workload.deadline_ms",
        workload.deadline_ms,
        0.001,
        SECONDS_MAX * 1_000.0,
    );
    // Without a wait, a refused client would call again within the same moment, without end.
    problems.number(
        "workload.retry_wait_ms",
        workload.retry_wait_ms,
        0.001,
        SECONDS_MAX * 1_000.0,
    );
    if workload.initial_balance > i64::MAX as u64 / workload.keys.max(1) {
        problems.add(
            "workload.initial_balance",
            "the total of all accounts is more than 2^63",
        );
    }
    match workload.arrivals {
        Arrivals::Closed { think_ms } => problems.millis("workload.arrivals.closed.think_ms", think_ms),
        Arrivals::Open { rate_per_s } => {
            problems.number("workload.arrivals.open.rate_per_s", rate_per_s, 0.001, 1e6);
        }
    }
    match workload.distribution {
        Distribution::Uniform => {}
        Distribution::Zipf { theta } => problems.number("workload.distribution.zipf.theta", theta, 0.01, 5.0),
        Distribution::Hot { keys } => {
            problems.number("workload.distribution.hot.keys", keys as f64, 1.0, workload.keys as f64);
        }
        Distribution::Hotspot { data, operations } => {
            // A share must not be 0.
            problems.number("workload.distribution.hotspot.data", data, 1e-9, 1.0);
            problems.number("workload.distribution.hotspot.operations", operations, 1e-9, 1.0);
        }
    }
    if workload.kind == WorkloadKind::Transfer && workload.keys == 1 {
        problems.add("workload.keys", "a transfer needs at least 2 accounts");
    }
    if problems.0.is_empty()
        && let Err(error) = scripts(&workload.parts()[0].1, None)
    {
        problems.add("workload.distribution", error.to_string());
    }
}

fn check_faults(scenario: &Scenario, problems: &mut Problems) {
    let faults = &scenario.faults;
    problems.share("faults.loss", faults.loss);
    problems.share("faults.duplicate", faults.duplicate);
    problems.share("faults.reorder", faults.reorder);
    problems.millis("faults.reorder_extra_ms", faults.reorder_extra_ms);
    if faults.reorder > 0.0 && faults.reorder_extra_ms == 0.0 {
        problems.add(
            "faults.reorder",
            "reordering needs a delay: set faults.reorder_extra_ms",
        );
    }
    check_window("faults", faults.from_s, faults.until_s, problems);
    problems.share("faults.late", faults.late);
    problems.millis("faults.late_ms_max", faults.late_ms_max);
    if faults.late > 0.0 && faults.late_ms_max == 0.0 {
        problems.add("faults.late", "late duplicates need a delay: set faults.late_ms_max");
    }
    let places = Places::of_nodes(&scenario.world);
    for (number, cut) in faults.cut.iter().enumerate() {
        let key = format!("faults.cut.{number}");
        check_window(&key, cut.from_s, cut.until_s, problems);
        places.check(format!("{key}.from"), &cut.from, problems);
        places.check(format!("{key}.to"), &cut.to, problems);
        if cut.from == cut.to {
            problems.add(
                format!("{key}.to"),
                format!("a cut needs two different ends, but both are {}", cut.to),
            );
        }
    }
    for (number, crash) in faults.crash.iter().enumerate() {
        check_crash(&format!("faults.crash.{number}"), crash, &places, problems);
    }
    for (number, loss) in faults.lose_disk.iter().enumerate() {
        let key = format!("faults.lose_disk.{number}");
        places.check(format!("{key}.place"), &loss.place, problems);
        problems.seconds(format!("{key}.at_s"), loss.at_s);
        if let Some(copied_s) = loss.copied_s {
            problems.number(format!("{key}.copied_s"), copied_s, 0.0, loss.at_s);
            if loss.begins_anew {
                problems.add(
                    format!("{key}.begins_anew"),
                    "a new cluster must start from an empty disk, not from a copy",
                );
            }
        }
    }
    for (number, copy) in faults.copy_disk.iter().enumerate() {
        let key = format!("faults.copy_disk.{number}");
        places.check(format!("{key}.place"), &copy.place, problems);
        problems.seconds(format!("{key}.at_s"), copy.at_s);
        problems.number(format!("{key}.copied_s"), copy.copied_s, 0.0, copy.at_s);
    }
    for (number, stranger) in faults.stranger.iter().enumerate() {
        let key = format!("faults.stranger.{number}");
        places.check(format!("{key}.place"), &stranger.place, problems);
        problems.seconds(format!("{key}.at_s"), stranger.at_s);
    }
    for (number, poison) in faults.poison.iter().enumerate() {
        let key = format!("faults.poison.{number}");
        for node in &poison.nodes {
            places.check(format!("{key}.nodes"), &Place::Node(*node), problems);
        }
        problems.seconds(format!("{key}.mended_s"), poison.mended_s);
        problems.number(format!("{key}.at_s"), poison.at_s, 0.0, poison.mended_s);
    }
    for (number, disk) in faults.disk.iter().enumerate() {
        let key = format!("faults.disk.{number}");
        places.check(format!("{key}.place"), &disk.place, problems);
        problems.seconds(format!("{key}.at_s"), disk.at_s);
        let key = format!("{key}.for_s");
        match (disk.fault, disk.for_s) {
            (DiskFault::Full, Some(for_s)) => problems.seconds(key, for_s),
            (DiskFault::Full, None) => problems.add(key, "missing: how long the disk stays full, in seconds"),
            (_, Some(_)) => problems.add(key, "only a full disk has a duration"),
            (_, None) => {}
        }
    }
    for (number, pause) in faults.pause.iter().enumerate() {
        let key = format!("faults.pause.{number}");
        places.check(format!("{key}.place"), &pause.place, problems);
        problems.seconds(format!("{key}.at_s"), pause.at_s);
        problems.seconds(format!("{key}.for_s"), pause.for_s);
    }
    for (number, slow) in faults.slow.iter().enumerate() {
        let key = format!("faults.slow.{number}");
        places.check(format!("{key}.place"), &slow.place, problems);
        check_window(&key, slow.from_s, Some(slow.until_s), problems);
        problems.number(format!("{key}.factor"), slow.factor, 1.0, 100_000.0);
    }
    for (number, step) in faults.clock_step.iter().enumerate() {
        let key = format!("faults.clock_step.{number}");
        places.check(format!("{key}.place"), &step.place, problems);
        problems.seconds(format!("{key}.at_s"), step.at_s);
        problems.number(format!("{key}.by_ms"), step.by_ms, -CLOCK_MS_MAX, CLOCK_MS_MAX);
    }
    let is_known = faults.core_bug().is_some() || faults.group_bug().is_some() || faults.speculation_bug().is_some();
    if faults.bug.is_some() && !is_known {
        let mut names: Vec<String> = Bug::ALL.iter().map(ToString::to_string).collect();
        names.extend(GroupBug::ALL.iter().map(ToString::to_string));
        names.extend(SpeculationBug::ALL.map(|bug| bug.name().to_owned()));
        problems.add("faults.bug", format!("no such bug; there are {}", names.join(", ")));
    }
    for (number, change) in faults.change.iter().enumerate() {
        let key = format!("faults.change.{number}");
        problems.seconds(format!("{key}.at_s"), change.at_s);
        let nodes = [
            ("node", Some(change.node)),
            ("joins", change.joins),
            ("leaves", change.leaves),
        ];
        for (end, node) in nodes {
            if let Some(node) = node {
                places.check(format!("{key}.{end}"), &Place::Node(node), problems);
            }
        }
        let is_of_members = change.joins.is_some() || change.leaves.is_some();
        match &change.coordinators {
            Some(_) if is_of_members => problems.add(&key, "`coordinators` cannot be combined with another change"),
            Some(wish) => {
                if let Err(error) = wish.parse::<Placement>() {
                    problems.add(format!("{key}.coordinators"), error.to_string());
                }
            }
            None if is_of_members => {}
            None => problems.add(
                &key,
                "nothing is changed: name a node that joins or one that leaves, or coordinators",
            ),
        }
    }
}

fn check_features(scenario: &Scenario, problems: &mut Problems) {
    if let Some(obstacle) = scenario.obstacle_to_waiting().filter(|_| scenario.features.waiting) {
        problems.add("features.waiting", obstacle);
    }
}

fn check_expectations(scenario: &Scenario, problems: &mut Problems) {
    if let Some(unknown_max) = scenario.expect.unknown_max {
        problems.share("expect.unknown_max", unknown_max);
    }
    let places = Places::new(&scenario.world);
    if let Some(gap) = &scenario.expect.gap {
        let bounds = [("max_ms", Some(gap.max_ms)), ("harmed_max_ms", gap.harmed_max_ms)];
        for (key, bound) in bounds {
            problems.number(format!("expect.gap.{key}"), bound.unwrap_or(1.0), 0.001, 1e9);
        }
        for (number, region) in gap.harmed.iter().enumerate() {
            places.check(
                format!("expect.gap.harmed.{number}"),
                &Place::Region(region.clone()),
                problems,
            );
        }
    }
    let Some(throughput) = &scenario.expect.throughput else {
        return;
    };
    problems.number("expect.throughput.share", throughput.share, 0.001, 100.0);
    let load_s = scenario.world.load_s;
    for (key, [from_s, until_s]) in [("before_s", throughput.before_s), ("after_s", throughput.after_s)] {
        let key = format!("expect.throughput.{key}");
        check_window(&key, from_s, Some(until_s), problems);
        problems.number(key, until_s, 0.0, load_s);
    }
    for (number, region) in throughput.without.iter().enumerate() {
        let key = format!("expect.throughput.without.{number}");
        places.check(key, &Place::Region(region.clone()), problems);
    }
}

fn check_crash(key: &str, crash: &CrashConfig, places: &Places<'_>, problems: &mut Problems) {
    places.check(format!("{key}.place"), &crash.place, problems);
    problems.seconds(format!("{key}.at_s"), crash.at_s);
    if let Some(after_s) = crash.restart_after_s {
        problems.seconds(format!("{key}.restart_after_s"), after_s);
    }
    let triggers =
        usize::from(crash.at_sync.is_some()) + usize::from(crash.at_send.is_some()) + usize::from(crash.resign);
    if triggers > 1 {
        problems.add(
            key,
            "a crash happens at a sync, at a frame or after a resignation: set only one of them",
        );
    }
    if crash.at_sync == Some(0) || crash.at_send == Some(0) {
        problems.add(key, "syncs and frames are counted from 1");
    }
}

/// The places where faults can happen.
struct Places<'a> {
    regions: &'a [String],
    nodes: usize,
    /// Regions that cannot be named, because they have no node.
    barred: Vec<&'a String>,
}

impl<'a> Places<'a> {
    fn new(world: &'a WorldConfig) -> Self {
        Self {
            regions: &world.regions,
            nodes: world.node_count() as usize,
            barred: Vec::new(),
        }
    }

    /// Only the places that have nodes.
    fn of_nodes(world: &'a WorldConfig) -> Self {
        let barred = world
            .regions
            .iter()
            .filter(|region| world.lacks_nodes(region))
            .collect();
        Self {
            barred,
            ..Self::new(world)
        }
    }

    fn check(&self, key: String, place: &Place, problems: &mut Problems) {
        match place {
            Place::Region(region) if !self.regions.contains(region) => {
                let known = self.regions.iter().map(String::as_str);
                problems.add(key, unknown_region(region, "world.regions", known));
            }
            Place::Region(region) if self.barred.contains(&region) => {
                problems.add(
                    key,
                    format!("{region} has no node, and faults apply only to nodes: choose another region or a node"),
                );
            }
            Place::Node(number) if *number == 0 || *number as usize > self.nodes => {
                problems.add(
                    key,
                    format!("there is no node {number}: they are numbered from 1 to {}", self.nodes),
                );
            }
            Place::Region(_) | Place::Node(_) => {}
        }
    }
}

fn check_window(key: &str, from_s: f64, until_s: Option<f64>, problems: &mut Problems) {
    problems.seconds(format!("{key}.from_s"), from_s);
    if let Some(until_s) = until_s {
        problems.seconds(format!("{key}.until_s"), until_s);
        if until_s <= from_s {
            problems.add(
                format!("{key}.until_s"),
                format!("ends at {until_s} s, not after it begins at {from_s} s"),
            );
        }
    }
}

/// Returns `None` only after it has added a problem.
fn lay_out(world: &WorldConfig, problems: &mut Problems) -> Option<Topology> {
    let before = problems.0.len();
    check_regions(world, problems);
    let nodes = place_nodes(world, problems);
    let rtt_ms = measure(world, problems);
    (problems.0.len() == before).then(|| Topology::new(world.regions.clone(), nodes, rtt_ms))
}

fn check_regions(world: &WorldConfig, problems: &mut Problems) {
    if world.regions.is_empty() {
        problems.add("world.regions", "a world must have at least one region");
    }
    for (place, region) in world.regions.iter().enumerate() {
        let key = format!("world.regions.{place}");
        if world.regions[..place].contains(region) {
            problems.add(&key, format!("{region} is listed twice"));
        }
        let is_explicit =
            world.rtt_ms.contains_key(region) || world.rtt_ms.values().any(|row| row.contains_key(region));
        if let Some(table) = world.delays
            && !is_explicit
            && Delays::of(table).rtt_ms(region, region).is_none()
        {
            let known = Delays::of(table).regions().iter().copied();
            problems.add(&key, unknown_region(region, &format!("the {table:?} table"), known));
        }
    }
    for (from, row) in &world.rtt_ms {
        let ends = row.keys().map(|to| (format!("world.rtt_ms.{from}.{to}"), to));
        for (key, region) in ends.chain([(format!("world.rtt_ms.{from}"), from)]) {
            if !world.regions.contains(region) {
                let known = world.regions.iter().map(String::as_str);
                problems.add(key, unknown_region(region, "world.regions", known));
            }
        }
        for (to, rtt_ms) in row {
            problems.millis(&format!("world.rtt_ms.{from}.{to}"), *rtt_ms);
        }
    }
}

fn place_nodes(world: &WorldConfig, problems: &mut Problems) -> Vec<usize> {
    let (mut nodes, nodes_max) = (Vec::new(), world.nodes_max());
    if world.node.is_empty() {
        let each = world.nodes_per_region.unwrap_or(1);
        if each == 0 {
            problems.add(
                "world.nodes_per_region",
                "there must be at least 1 node: for regions without one, list the nodes in world.node",
            );
        }
        nodes.extend((0..world.regions.len()).flat_map(|region| std::iter::repeat_n(region, each.min(nodes_max + 1))));
    } else {
        if world.nodes_per_region.is_some() {
            problems.add(
                "world.nodes_per_region",
                "world.node also lists the nodes: keep one of the two",
            );
        }
        for (place, node) in world.node.iter().enumerate() {
            match world.regions.iter().position(|region| *region == node.region) {
                Some(region) => nodes.push(region),
                None => {
                    let known = world.regions.iter().map(String::as_str);
                    problems.add(
                        format!("world.node.{place}.region"),
                        unknown_region(&node.region, "world.regions", known),
                    );
                }
            }
        }
    }
    if nodes.len() > nodes_max {
        let key = if world.node.is_empty() {
            "world.nodes_per_region"
        } else {
            "world.node"
        };
        problems.add(
            key,
            format!("{} nodes exceed a cluster's limit of {nodes_max}", nodes.len()),
        );
    }
    nodes
}

fn measure(world: &WorldConfig, problems: &mut Problems) -> Vec<f64> {
    let mut rtt_ms = Vec::with_capacity(world.regions.len() * world.regions.len());
    for (row, from) in world.regions.iter().enumerate() {
        for (column, to) in world.regions.iter().enumerate() {
            match between(&world.rtt_ms, world.delays, from, to) {
                Some(given) => rtt_ms.push(given),
                None => {
                    rtt_ms.push(SAME_REGION_RTT_MS);
                    if row < column {
                        problems.add("world.regions", no_delay(world, from, to));
                    }
                }
            }
        }
    }
    rtt_ms
}

fn no_delay(world: &WorldConfig, from: &str, to: &str) -> String {
    let table = match world.delays {
        None => "no table is named by world.delays (\"aws\" or \"gcp\")".to_owned(),
        Some(table) => format!(
            "the {table:?} table (sim/data/rtt-{}.csv) lacks it",
            format!("{table:?}").to_lowercase()
        ),
    };
    format!("no delay between {from} and {to}: {table}, and world.rtt_ms.\"{from}\".\"{to}\" is not set")
}

/// The message for an unknown region: the nearest names, or all names if there are few.
fn unknown_region<'a>(region: &str, place: &str, known: impl Iterator<Item = &'a str>) -> String {
    const ALL_UP_TO: usize = 5;
    const NEAREST: usize = 3;
    let mut known: Vec<&str> = known.collect();
    let is_long = known.len() > ALL_UP_TO;
    if is_long {
        known.sort_by_key(|name| strsim::levenshtein(region, name));
        known.truncate(NEAREST);
    }
    let said = if is_long { "the nearest names are" } else { "it has" };
    format!("{region} is not in {place}: {said} {}", known.join(", "))
}
