//! What the operators do, drawn from a seed.

use std::time::Duration;

use plimsoll_workload::random::{Seed, Stream};

/// A build of the shop.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Build {
    /// Also the price that it charges.
    pub(super) release: u64,
    /// Each zone compiles it, and so has a build name of its own.
    pub(super) is_separate: bool,
    /// The poison call crashes it.
    pub(super) is_broken: bool,
}

/// One action on nodes, which are given by their ids.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Start(u32, Build),
    Stop(u32),
    Kill(u32),
    /// Kills a node for good. Later steps pass over it.
    Lose(u32),
    Poison,
    Await(Goal),
}

/// What an operator waits for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Goal {
    Elapsed(Duration),
    Ready(u32),
    Commits,
    Crash,
    PoisonAnswered,
    /// All live nodes are ready, and this release is active.
    Deployed(u64),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operator {
    /// Highest ordinal first, with clean stops, waiting only for readiness. With groups, the pods of
    /// a zone have consecutive ordinals.
    StatefulSet,
    /// Zone by zone in any order, with kills too.
    AnyOrder,
    /// Stops or kills all nodes, and then starts them.
    Recreate,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rollout {
    Plain,
    Separate,
    /// The next release begins before this one has reached the last zone.
    Overtaken,
    RolledBack,
}

/// Draws the founding of a cluster and its rollouts. Every four of them include each kind.
pub(super) fn draw(seed: u64, zones: &[Vec<u32>], rollouts: u16) -> Vec<Step> {
    let random = &mut Seed(seed).stream("nemesis.deploys");
    let (nodes, mut release) = (zones.concat(), 0);
    let mut next = |is_separate, is_broken| {
        release += 1;
        Build {
            release,
            is_separate,
            is_broken,
        }
    };
    let deployed = |build: Build| Step::Await(Goal::Deployed(build.release));
    let mut good = next(random.chance(0.3), false);
    let mut steps = Vec::from_iter(nodes.iter().map(|node| Step::Start(*node, good)));
    steps.push(deployed(good));
    let (mut kinds, mut operators, mut loss_positions) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..rollouts {
        use {Operator::*, Rollout::*};
        let kind = deal(&mut kinds, &[Plain, Separate, Overtaken, RolledBack], random);
        let operator = deal(&mut operators, &[StatefulSet, AnyOrder, Recreate], random);
        let (order, first) = (operator.order(zones, random), steps.len());
        if kind == Overtaken {
            let rolling = if operator == Recreate { AnyOrder } else { operator };
            steps.extend(rolling.restarts(&order[..order.len() - 1], next(false, false), random));
        }
        let build = next(kind == Separate || random.chance(0.15), kind == RolledBack);
        steps.extend(operator.restarts(&order, build, random));
        steps.push(deployed(build));
        // A skip needs the consent of every trusted member. So no node is lost while the poison call
        // is pending, and one that was lost earlier has time to lose its trust.
        loss_positions.extend(first..steps.len());
        if build.is_broken {
            steps.extend([
                pause(4_000),
                Step::Poison,
                Step::Await(Goal::Crash),
                pause(random.below(5_000)),
            ]);
            steps.extend(operator.restarts(&operator.order(zones, random), good, random));
            steps.extend([deployed(good), Step::Await(Goal::PoisonAnswered)]);
        } else {
            good = build;
        }
    }
    if rollouts > 0 && random.chance(0.75) {
        steps.insert(
            shuffled(&loss_positions, random)[0],
            Step::Lose(shuffled(&nodes, random)[0]),
        );
    }
    steps
}

impl Operator {
    fn order(self, zones: &[Vec<u32>], random: &mut Stream) -> Vec<Vec<u32>> {
        match self {
            Self::StatefulSet => Vec::from_iter(zones.iter().rev().map(|zone| zone.iter().rev().copied().collect())),
            _ => Vec::from_iter(shuffled(zones, random).iter().map(|zone| shuffled(zone, random))),
        }
    }

    fn restarts(self, order: &[Vec<u32>], build: Build, random: &mut Stream) -> Vec<Step> {
        let (nodes, mut steps) = (order.concat(), Vec::new());
        for batch in nodes.chunks(if self == Self::Recreate { nodes.len() } else { 1 }) {
            let kills = self != Self::StatefulSet && random.chance(0.5);
            steps.extend(batch.iter().copied().map(if kills { Step::Kill } else { Step::Stop }));
            // Some nodes return at once, and some after a takeover.
            steps.push(pause(shuffled(&[0, 0, 500, 3_000], random)[0]));
            steps.extend(batch.iter().map(|node| Step::Start(*node, build)));
            steps.extend(batch.iter().map(|node| Step::Await(Goal::Ready(*node))));
            if self != Self::StatefulSet {
                // Otherwise the next restart could end a stall before it is noticed.
                steps.push(Step::Await(Goal::Commits));
            }
        }
        steps
    }
}

fn pause(ms: u64) -> Step {
    Step::Await(Goal::Elapsed(Duration::from_millis(ms)))
}

fn shuffled<T: Clone>(items: &[T], random: &mut Stream) -> Vec<T> {
    let mut items = items.to_vec();
    items.sort_by_cached_key(|_| random.bits());
    items
}

/// Draws without replacement, and refills an empty deck.
fn deal<T: Clone>(deck: &mut Vec<T>, all: &[T], random: &mut Stream) -> T {
    if deck.is_empty() {
        *deck = shuffled(all, random);
    }
    deck.remove(0)
}
