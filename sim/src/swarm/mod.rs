//! Swarms: each seed draws which classes of faults there are, how severe they are, and when they
//! happen.
//!
//! The result is an ordinary scenario with every fault and feature listed. So it can be read,
//! checked against the [budget], and shrunk. Faults end with the load. In the drain that follows,
//! everything must be answered, and every replica must reach one bound.

pub mod budget;
mod features;
mod groups;
mod moves;
mod world;

use std::ops::Range;

use plimsoll_workload::Arrivals;
use plimsoll_workload::random::{Seed, Stream};

use crate::scenario::{
    ChangeConfig, ClockStepConfig, CopyDiskConfig, CrashConfig, CutConfig, DiskFault, DiskFaultConfig, FaultClass,
    LoseDiskConfig, PauseConfig, Place, PoisonConfig, Scenario, SlowConfig, SlowPart, StrangerConfig, SwarmConfig,
    SwarmMode, SwarmWorld, Transport,
};
use crate::world::sickness::make_room_for_sickness;
use budget::Ledger;

/// There are no faults before this time, in seconds, so that clusters can start.
const BEGIN_S: f64 = 1.0;

/// All faults end this long before the end of the load, in seconds.
const END_BEFORE_S: f64 = 1.0;

/// The failure timeouts that are drawn. A scenario that sets a longer one keeps it.
const SUSPECT_AFTER_MS: Range<f64> = 600.0..1_500.0;

const YEAR_MS: f64 = 365.0 * 86_400_000.0;

/// The least age of a disk's copy when its node crashes, in seconds. In this time the node has told
/// others of later writes.
const RESTORED_AGE_S: f64 = 0.3;

/// How many attempts are made to find a place and time for one fault within the budget.
const ATTEMPTS: usize = 20;

/// Returns the scenario of one seed, which leaves nothing more to draw. `scenario` must be valid.
pub fn draw(scenario: &Scenario, seed: u64) -> Scenario {
    let mut drawn = draw_faults(scenario, seed);
    if scenario.swarm.is_some() && scenario.faults.lasting {
        make_room_for_sickness(&mut drawn.faults);
    }
    if scenario.features.drawn {
        let world = scenario.swarm.as_ref().map_or(SwarmWorld::Given, |swarm| swarm.world);
        features::draw(&mut drawn, world, Seed(seed));
    }
    drawn
}

/// Draws what `[swarm]` asks for. These are the faults that the [budget] applies to.
pub(crate) fn draw_faults(scenario: &Scenario, seed: u64) -> Scenario {
    let Some(swarm) = &scenario.swarm else {
        return scenario.clone();
    };
    let mut drawn = scenario.clone();
    drawn.swarm = None;
    let mut random = Seed(seed).stream("swarm");
    if swarm.world == SwarmWorld::Drawn {
        world::draw(&mut drawn, &mut random);
        if drawn.world.groups.is_some() {
            groups::draw(&mut drawn, &mut random);
            if swarm.classes.contains(&FaultClass::MembershipChange) {
                groups::draw_zones(&mut drawn, &mut Seed(seed).stream("swarm.zones"));
            }
            if drawn.features.drawn && drawn.faults.damage.is_none() {
                groups::draw_singles(&mut drawn, &mut Seed(seed).stream("swarm.sole-members"));
            }
        }
    }
    draw_conditions(&mut drawn, swarm, &mut random);
    if swarm.world == SwarmWorld::Drawn {
        world::draw_open(&mut drawn, &mut Seed(seed).stream("swarm.open"));
    }
    let mut classes = swarm.classes.clone();
    // Every seed with zones has moves.
    classes.retain(|class| drawn.world.groups.is_none() || *class != FaultClass::MembershipChange);
    thin_out(&mut classes, swarm.share, &mut random);
    classes.retain(|class| drawn.world.groups.is_none() || class.is_possible(&drawn));
    let mut draw = Draw {
        ledger: Ledger::new(&drawn),
        nodes: drawn.first_members(),
        spares: drawn.spares(),
        last_s: (drawn.world.load_s - END_BEFORE_S).max(BEGIN_S + 0.1),
        scenario: drawn,
        random,
    };
    for class in classes {
        draw.add(class);
    }
    if draw.scenario.world.groups.is_some() && swarm.classes.contains(&FaultClass::MembershipChange) {
        draw.moves();
    }
    if swarm.mode == SwarmMode::Exceed {
        draw.exceed();
    }
    draw_ways(&mut draw.scenario, &mut Seed(seed).stream("swarm.ways"));
    draw.scenario
}

/// Draws how frames travel, and where single transactions take long, which impairs no node. It uses
/// random numbers of its own, so that the other draws of a seed do not depend on it.
fn draw_ways(scenario: &mut Scenario, random: &mut Stream) {
    if random.chance(0.125) {
        scenario.world.network.transport = Transport::Stream;
    }
    scenario.faults.hosts_live = random.chance(0.5);
    // Helpers speculate only while a transaction takes long.
    let slow_share = if scenario.workload.kind.is_open() { 0.75 } else { 0.25 };
    if random.chance(slow_share) {
        let (last_s, nodes) = (
            scenario.faults.until_s.unwrap_or(scenario.world.load_s),
            scenario.first_members(),
        );
        let slow = nodes.into_iter().filter(|_| random.chance(0.6)).collect::<Vec<_>>();
        // Up to half a second, if an evaluation takes 5 microseconds.
        let factor = libm::exp((0.4 + 0.6 * random.unit()) * libm::log(100_000.0));
        scenario.faults.slow.extend(slow.into_iter().map(|number| SlowConfig {
            place: Place::Node(number),
            part: SlowPart::Thunk,
            factor,
            from_s: BEGIN_S,
            until_s: last_s,
        }));
    }
    // As in a data centre, nodes then send little that no request waits for.
    if random.chance(0.5) {
        scenario.world.profile.quiet_tick_ms.get_or_insert(15.0);
    }
}

fn draw_conditions(scenario: &mut Scenario, swarm: &SwarmConfig, random: &mut Stream) {
    let world = &mut scenario.world;
    world.network.jitter_ms = random.unit() * 3.0;
    world.clock.offset_ms_max = random.unit() * 100.0;
    world.clock.drift_ppm_max = random.unit() * 100.0;
    // From 0.1 to 10 ms, where small values are as likely as large ones.
    world.disk.sync_us = 100.0 * libm::exp(random.unit() * libm::log(100.0));
    // From 16 KiB to 4 MiB. With a small value, a node that is behind for long needs a snapshot.
    // Groups share the records of a shorter load, so each keeps less.
    let least_bytes = if world.groups.is_some() { 1_024.0 } else { 16_384.0 };
    let kept_bytes = least_bytes * libm::exp(random.unit() * libm::log(256.0));
    let profile = &mut world.profile;
    profile.records_kept_bytes = Some(kept_bytes as usize);
    let suspect_after_ms = SUSPECT_AFTER_MS.start + random.unit() * (SUSPECT_AFTER_MS.end - SUSPECT_AFTER_MS.start);
    let longer_ms = profile
        .suspect_after_ms
        .filter(|given_ms| *given_ms > SUSPECT_AFTER_MS.end);
    profile.suspect_after_ms = longer_ms.or(Some(suspect_after_ms));
    profile.ceiling_ahead_ms = Some(200.0 + random.unit() * 1_800.0);
    // With groups a tick costs several times as much to simulate.
    let usual_ms = if world.groups.is_some() {
        [10.0, 30.0]
    } else {
        [2.0, 10.0]
    };
    let [least_ms, most_ms] = swarm.ticks_ms.unwrap_or(usual_ms);
    profile.active_tick_ms = Some(least_ms + random.unit() * (most_ms - least_ms));
    scenario.workload.keys = 3 + random.below(28);
    scenario.workload.arrivals = Arrivals::Closed {
        think_ms: 20.0 + random.unit() * 180.0,
    };
}

fn thin_out(classes: &mut Vec<FaultClass>, share: f64, random: &mut Stream) {
    const NONE_AT_ALL: f64 = 1.0 / 16.0;
    let is_calm = random.chance(NONE_AT_ALL);
    classes.retain(|_| random.chance(share) && !is_calm);
}

/// One scenario while it is being drawn.
struct Draw {
    scenario: Scenario,
    random: Stream,
    ledger: Ledger,
    /// The numbers of the first members.
    nodes: Vec<u32>,
    /// The numbers of the nodes that may join.
    spares: Vec<u32>,
    /// When the last fault ends.
    last_s: f64,
}

impl Draw {
    fn add(&mut self, class: FaultClass) {
        match class {
            FaultClass::Loss => self.scenario.faults.loss = self.random.unit() * 0.2,
            FaultClass::Duplicate => self.scenario.faults.duplicate = self.random.unit() * 0.2,
            FaultClass::Reorder => {
                self.scenario.faults.reorder = self.random.unit() * 0.2;
                self.scenario.faults.reorder_extra_ms = 1.0 + self.random.unit() * 300.0;
            }
            FaultClass::Late => {
                self.scenario.faults.late = self.random.unit() * 0.02;
                self.scenario.faults.late_ms_max = 500.0 + self.random.unit() * 6_000.0;
            }
            FaultClass::MajorityGone => self.majority_gone(),
            FaultClass::MembershipChange => self.membership_change(),
            FaultClass::NumberReused => self.number_reused(),
            FaultClass::Placement => self.placement(),
            FaultClass::Poison => self.poison(),
            _ => {
                for _ in 0..=self.random.below(3) {
                    self.add_one(class);
                }
            }
        }
        self.scenario.faults.until_s = Some(self.last_s);
    }

    fn add_one(&mut self, class: FaultClass) {
        for _ in 0..ATTEMPTS {
            let fault = self.propose(class);
            let mut with = self.scenario.clone();
            fault.add_to(&mut with);
            if self.ledger.allows(&with) {
                self.scenario = with;
                return;
            }
        }
    }

    fn node(&mut self) -> u32 {
        let place = self.random.below(self.nodes.len() as u64) as usize;
        self.nodes[place]
    }

    /// Draws two different nodes.
    fn pair(&mut self) -> (u32, u32) {
        let first = self.node();
        loop {
            let second = self.node();
            if second != first {
                return (first, second);
            }
        }
    }

    fn within(&mut self, range: Range<f64>) -> f64 {
        range.start + self.random.unit() * (range.end - range.start)
    }

    /// Draws a window that ends in time.
    fn window(&mut self, longest_s: f64) -> (f64, f64) {
        let from_s = self.within(BEGIN_S..self.last_s);
        let for_s = self.within(0.05..longest_s);
        (from_s, (from_s + for_s).min(self.last_s))
    }

    fn propose(&mut self, class: FaultClass) -> Proposed {
        let place = Place::Node(self.node());
        match class {
            FaultClass::Crash | FaultClass::CrashAtSync | FaultClass::CrashAtSend | FaultClass::Resign => {
                let at_s = self.within(BEGIN_S..self.last_s);
                let for_good = class == FaultClass::Crash && self.random.chance(0.25);
                let restart_after_s = (!for_good).then(|| self.within(0.0..3.0));
                let count = 1 + self.random.below(40) as u32;
                Proposed::Crash(CrashConfig {
                    place,
                    at_s,
                    restart_after_s,
                    at_sync: (class == FaultClass::CrashAtSync).then_some(count),
                    at_send: (class == FaultClass::CrashAtSend).then_some(count),
                    resign: class == FaultClass::Resign,
                })
            }
            FaultClass::Pause => {
                let (at_s, until_s) = self.window(4.0);
                let for_s = until_s - at_s;
                Proposed::Pauses(vec![PauseConfig { place, at_s, for_s }])
            }
            FaultClass::Stutter => {
                const EVERY_S: f64 = 0.5;
                let (from_s, until_s) = self.window(6.0);
                let for_s = self.within(0.5..0.9) * EVERY_S;
                let pause = |number: u32| PauseConfig {
                    place: place.clone(),
                    at_s: from_s + f64::from(number) * EVERY_S,
                    for_s,
                };
                let pauses = (0..).map(pause).take_while(|pause| pause.at_s < until_s);
                Proposed::Pauses(pauses.collect())
            }
            FaultClass::CutSymmetric => {
                let (from_s, until_s) = self.window(5.0);
                let minority = self.nodes.len().div_ceil(2) as u64 - 1;
                let size = 1 + self.random.below(minority.max(1)) as usize;
                let mut apart = self.nodes.clone();
                while apart.len() > size {
                    let place = self.random.below(apart.len() as u64) as usize;
                    apart.remove(place);
                }
                let rest = self.nodes.iter().filter(|node| !apart.contains(node));
                let pairs = rest.flat_map(|to| apart.iter().map(move |from| (*from, *to)));
                Proposed::Cuts(pairs.map(|pair| cut(pair, true, from_s, until_s)).collect())
            }
            FaultClass::CutOneWay | FaultClass::CutNonTransitive => {
                let (from_s, until_s) = self.window(6.0);
                let both = class == FaultClass::CutNonTransitive;
                Proposed::Cuts(vec![cut(self.pair(), both, from_s, until_s)])
            }
            FaultClass::DiskWriteError | FaultClass::DiskSyncError | FaultClass::DiskFull | FaultClass::DiskRot => {
                let (at_s, until_s) = self.window(4.0);
                let (fault, for_s) = match class {
                    FaultClass::DiskWriteError => (DiskFault::WriteError, None),
                    FaultClass::DiskSyncError => (DiskFault::SyncError, None),
                    FaultClass::DiskFull => (DiskFault::Full, Some(until_s - at_s)),
                    _ => (DiskFault::Rot, None),
                };
                Proposed::Disk(DiskFaultConfig {
                    place,
                    at_s,
                    fault,
                    for_s,
                })
            }
            FaultClass::SlowLink => self.slow(place, SlowPart::Link, 2.0..30.0),
            FaultClass::SlowDisk => self.slow(place, SlowPart::Disk, 2.0..200.0),
            // With a slower processor, the frames of five seconds would take longer than the drain:
            // work keeps the price that it had when it was booked.
            FaultClass::SlowCpu => self.slow(place, SlowPart::Cpu, 2.0..200.0),
            FaultClass::ClockStep | FaultClass::ClockBeyondLimit => {
                let (from_s, until_s) = self.window(5.0);
                let is_far = class == FaultClass::ClockBeyondLimit;
                let size_ms = match is_far {
                    false => self.within(1.0..200.0),
                    // Seconds are as likely as hours or months.
                    true => 700.0 * libm::exp(self.random.unit() * libm::log(YEAR_MS / 700.0)).round(),
                };
                let is_for_ever = is_far && self.random.chance(0.3);
                let by_ms = if self.random.chance(0.5) { size_ms } else { -size_ms };
                let step = |at_s, by_ms| ClockStepConfig {
                    place: place.clone(),
                    at_s,
                    by_ms,
                };
                let mut steps = vec![step(from_s, by_ms), step(until_s, -by_ms)];
                steps.truncate(if is_for_ever { 1 } else { 2 });
                Proposed::ClockSteps(steps)
            }
            FaultClass::DiskLost | FaultClass::DiskRestored | FaultClass::OtherGenesis | FaultClass::DiskCopied => {
                self.disk_gone(class, place)
            }
            FaultClass::Stranger => {
                let at_s = self.within(BEGIN_S..self.last_s);
                Proposed::Stranger(StrangerConfig { place, at_s })
            }
            FaultClass::Loss
            | FaultClass::Duplicate
            | FaultClass::Reorder
            | FaultClass::Late
            | FaultClass::MajorityGone
            | FaultClass::MembershipChange
            | FaultClass::NumberReused
            | FaultClass::Placement
            | FaultClass::Poison => unreachable!("drawn for the whole run"),
        }
    }

    /// A node crashes, and comes back with another disk, or twice.
    fn disk_gone(&mut self, class: FaultClass, place: Place) -> Proposed {
        let is_restored = class == FaultClass::DiskRestored;
        let copied_s = is_restored.then(|| self.within(BEGIN_S..self.last_s));
        let earliest_s = copied_s.map_or(BEGIN_S, |copied_s| copied_s + RESTORED_AGE_S);
        let at_s = self.within(earliest_s..self.last_s.max(earliest_s + 0.1));
        let crash = CrashConfig {
            place: place.clone(),
            at_s,
            restart_after_s: Some(0.2 + self.random.unit()),
            at_sync: None,
            at_send: None,
            resign: false,
        };
        let at_s = at_s + 0.1;
        match class {
            FaultClass::DiskCopied => {
                let copied_s = at_s;
                // By then the node runs again.
                let at_s = at_s + 3.0;
                Proposed::DiskCopied(crash, CopyDiskConfig { place, copied_s, at_s })
            }
            _ => {
                let begins_anew = class == FaultClass::OtherGenesis;
                let loss = LoseDiskConfig {
                    place,
                    at_s,
                    copied_s,
                    begins_anew,
                };
                Proposed::DiskGone(crash, loss)
            }
        }
    }

    /// A node that has left tries to join again.
    fn number_reused(&mut self) {
        let changes = &self.scenario.faults.change;
        let Some(left) = changes.iter().rfind(|change| change.leaves.is_some()).cloned() else {
            return;
        };
        let at_s = self.within(left.at_s..self.last_s.max(left.at_s + 0.1));
        self.scenario.faults.change.push(ChangeConfig {
            at_s,
            node: left.node,
            joins: left.leaves,
            leaves: None,
            coordinators: None,
        });
    }

    /// Other members are chosen as coordinators, once or twice.
    fn placement(&mut self) {
        for _ in 0..=self.random.below(2) {
            let (node, other) = self.pair();
            let coordinators = match self.random.below(4) {
                0 => "auto".to_owned(),
                1 => "1".to_owned(),
                2 => "2".to_owned(),
                _ => format!("n{other}"),
            };
            let change = ChangeConfig {
                at_s: self.within(BEGIN_S..self.last_s),
                node,
                joins: None,
                leaves: None,
                coordinators: Some(coordinators),
            };
            self.scenario.faults.change.push(change);
        }
    }

    /// Half of these transactions end every node. The others end some nodes: then the rest
    /// evaluates them, and they may not be skipped.
    fn poison(&mut self) {
        const MENDED_AFTER_S: f64 = 6.0;
        for _ in 0..ATTEMPTS {
            let at_s = self.within(BEGIN_S..(self.last_s - MENDED_AFTER_S).max(BEGIN_S + 0.1));
            let is_for_all = self.random.chance(0.5);
            let mut nodes = self.nodes.clone();
            nodes.retain(|_| is_for_all || self.random.chance(0.5));
            let mended_s = at_s + MENDED_AFTER_S;
            let mut with = self.scenario.clone();
            with.faults.poison.push(PoisonConfig { at_s, nodes, mended_s });
            if self.ledger.allows(&with) {
                self.scenario = with;
                return;
            }
        }
    }

    fn slow(&mut self, place: Place, part: SlowPart, factors: Range<f64>) -> Proposed {
        let (from_s, until_s) = self.window(6.0);
        let factor = self.within(factors);
        Proposed::Slow(SlowConfig {
            place,
            part,
            factor,
            from_s,
            until_s,
        })
    }

    /// A majority or more crash almost at once, and all start again.
    fn majority_gone(&mut self) {
        for _ in 0..ATTEMPTS {
            let at_s = self.within(BEGIN_S..(self.last_s - 3.0).max(BEGIN_S + 0.1));
            let majority = self.nodes.len() / 2 + 1;
            let size = majority + self.random.below((self.nodes.len() - majority + 1) as u64) as usize;
            let mut gone = self.nodes.clone();
            while gone.len() > size {
                let place = self.random.below(gone.len() as u64) as usize;
                gone.remove(place);
            }
            let mut with = self.scenario.clone();
            for node in gone {
                with.faults.crash.push(CrashConfig {
                    place: Place::Node(node),
                    at_s: at_s + self.random.unit() * 0.1,
                    restart_after_s: Some(0.1 + self.random.unit()),
                    at_sync: None,
                    at_send: None,
                    resign: false,
                });
            }
            if self.ledger.allows(&with) {
                self.scenario = with;
                return;
            }
        }
    }

    /// Each spare node joins once, alone or as the replacement of another. After a node that joined
    /// alone, another may leave.
    fn membership_change(&mut self) {
        for joins in self.spares.clone() {
            let at_s = self.within(BEGIN_S..(self.last_s / 2.0).max(BEGIN_S + 0.1));
            let (node, leaves) = self.pair();
            let is_replacement = self.random.chance(0.5);
            let mut changes = vec![ChangeConfig {
                at_s,
                node,
                joins: Some(joins),
                leaves: is_replacement.then_some(leaves),
                coordinators: None,
            }];
            if !is_replacement && self.random.chance(0.5) {
                changes.push(ChangeConfig {
                    at_s: self.within(at_s..self.last_s),
                    node,
                    joins: None,
                    leaves: Some(leaves),
                    coordinators: None,
                });
            }
            let mut with = self.scenario.clone();
            with.faults.change.extend(changes);
            if self.ledger.allows(&with) {
                self.scenario = with;
            }
        }
    }

    /// Faults that no cluster survives: a majority is gone or cut off for ever, or has wrong
    /// clocks.
    fn exceed(&mut self) {
        self.scenario.faults.beyond_budget = true;
        let majority = self.nodes.len() / 2 + 1;
        let most: Vec<u32> = self.nodes[..majority].to_vec();
        let at_s = self.within(BEGIN_S..self.last_s);
        match self.random.below(3) {
            0 => self
                .scenario
                .faults
                .crash
                .extend(most.into_iter().map(|node| CrashConfig {
                    place: Place::Node(node),
                    at_s,
                    restart_after_s: None,
                    at_sync: None,
                    at_send: None,
                    resign: false,
                })),
            1 => {
                let pairs = self
                    .nodes
                    .iter()
                    .flat_map(|from| self.nodes.iter().map(move |to| (*from, *to)));
                let cuts = pairs.filter(|(from, to)| from < to).map(|(from, to)| CutConfig {
                    until_s: None,
                    ..cut((from, to), true, at_s, at_s)
                });
                self.scenario.faults.cut.extend(cuts);
            }
            _ => {
                for node in most {
                    let by_ms = (self.random.unit() - 0.5) * 40_000.0;
                    let place = Place::Node(node);
                    self.scenario
                        .faults
                        .clock_step
                        .push(ClockStepConfig { place, at_s, by_ms });
                }
            }
        }
    }
}

fn cut((from, to): (u32, u32), both: bool, from_s: f64, until_s: f64) -> CutConfig {
    CutConfig {
        from: Place::Node(from),
        to: Place::Node(to),
        both,
        from_s,
        until_s: Some(until_s),
    }
}

/// A fault that may be added.
enum Proposed {
    Crash(CrashConfig),
    Disk(DiskFaultConfig),
    Pauses(Vec<PauseConfig>),
    Cuts(Vec<CutConfig>),
    Slow(SlowConfig),
    ClockSteps(Vec<ClockStepConfig>),
    DiskGone(CrashConfig, LoseDiskConfig),
    DiskCopied(CrashConfig, CopyDiskConfig),
    Stranger(StrangerConfig),
}

impl Proposed {
    fn add_to(self, scenario: &mut Scenario) {
        let faults = &mut scenario.faults;
        match self {
            Self::Crash(crash) => faults.crash.push(crash),
            Self::Disk(disk) => faults.disk.push(disk),
            Self::Pauses(pauses) => faults.pause.extend(pauses),
            Self::Cuts(cuts) => faults.cut.extend(cuts),
            Self::Slow(slow) => faults.slow.push(slow),
            Self::ClockSteps(steps) => faults.clock_step.extend(steps),
            Self::DiskGone(crash, loss) => {
                faults.crash.push(crash);
                faults.lose_disk.push(loss);
            }
            Self::DiskCopied(crash, copy) => {
                faults.crash.push(crash);
                faults.copy_disk.push(copy);
            }
            Self::Stranger(stranger) => faults.stranger.push(stranger),
        }
    }
}

#[cfg(test)]
mod tests;
