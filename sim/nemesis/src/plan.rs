//! The plan: which faults hit which seat and when, drawn from a seed.
//!
//! The same seed, size, time and classes give the same plan. What becomes of it depends on the
//! machine: a fault waits until the nodes that were hit before it are sound again.

use std::time::Duration;

use plimsoll_workload::random::{Seed, Stream};

use crate::budget::Budget;
use crate::fault::{Class, Fault, Harm, Way};

/// The mean time from one fault to the next. Those that the budget does not allow are left out.
const GAP_MEAN: Duration = Duration::from_millis(1_000);

/// How long a node is expected to need to recover.
const CONNECTING: Duration = Duration::from_millis(500);
const CATCHING_UP: Duration = Duration::from_millis(1_500);
const REPLACING: Duration = Duration::from_secs(10);

/// How far a clock is set, in milliseconds, forwards or backwards: 0.2 s, 1 s, an hour, a day, a
/// year.
const CLOCK_STEPS_MS: [i64; 5] = [200, 1_000, 3_600_000, 86_400_000, 31_536_000_000];

/// A clock may be left wrong for good from this share of the run on: the other seats are spared
/// from then on.
const FOR_GOOD_FROM: f64 = 0.7;

/// What a plan is drawn for.
#[derive(Clone, Debug)]
pub(crate) struct Outline {
    pub(crate) seed: u64,
    pub(crate) nodes: usize,
    pub(crate) groups: u32,
    /// No fault begins later.
    pub(crate) lasts: Duration,
    /// At least one.
    pub(crate) classes: Vec<Class>,
}

impl Outline {
    /// The faults, in the order in which they begin.
    pub(crate) fn draw(&self) -> Vec<Fault> {
        assert!(!self.classes.is_empty(), "there is a class to draw from");
        let mut random = Seed(self.seed).stream("nemesis.plan");
        let mut faults: Vec<Fault> = Vec::new();
        let mut budget = Budget::new(self.nodes, self.groups);
        // The faults whose nodes have not recovered, by their number.
        let mut open: Vec<usize> = Vec::new();
        // Classes that are still to come before any comes again: so a short run has most of them.
        let mut next: Vec<Class> = Vec::new();
        let mut at = Duration::ZERO;
        loop {
            at += GAP_MEAN.mul_f64(random.exponential());
            if at > self.lasts {
                return faults;
            }
            open.retain(|number| {
                let fault = &faults[*number];
                let is_open = recovered_at(fault).is_none_or(|recovered| recovered > at);
                if !is_open {
                    budget.give_back(fault.seat, fault.harm.class().parts());
                }
                is_open
            });
            if next.is_empty() {
                next.clone_from(&self.classes);
            }
            let class = next.swap_remove(random.below(next.len() as u64) as usize);
            let fault = self.fault(class, at, &mut random);
            if budget.take(fault.seat, class.parts()) {
                open.push(faults.len());
                faults.push(fault);
            } else {
                next.push(class);
            }
        }
    }

    fn fault(&self, class: Class, at: Duration, random: &mut Stream) -> Fault {
        let seat = random.below(self.nodes as u64) as usize;
        let harm = match class {
            Class::Kill => Harm::Kill,
            Class::Stop => Harm::Stop,
            Class::Restart => Harm::Restart,
            Class::Cut => Harm::Cut {
                way: *one_of(&[Way::Both, Way::In, Way::Out], random),
                peer: random.chance(0.3).then(|| self.other_seat(seat, random)),
            },
            Class::Loss => Harm::Loss {
                percent: 2 + random.below(59) as u32,
            },
            Class::Delay => Harm::Delay {
                by: Duration::from_millis(2 + random.below(299)),
            },
            Class::Clock => Harm::Clock {
                by_ms: clock_step(random),
                is_for_good: at >= self.lasts.mul_f64(FOR_GOOD_FROM) && random.chance(0.3),
            },
            Class::Boot => Harm::Boot {
                by_ms: clock_step(random),
                dies: random.chance(0.5),
            },
            Class::Replace => Harm::Replace,
            Class::Wipe => Harm::Wipe,
            Class::Restore => Harm::Restore,
            Class::Copy => Harm::Copy,
        };
        let lasts = duration(random);
        Fault { at, lasts, seat, harm }
    }

    fn other_seat(&self, seat: usize, random: &mut Stream) -> usize {
        let others = self.nodes as u64 - 1;
        (seat + 1 + random.below(others) as usize) % self.nodes
    }
}

/// When the node that a fault hits is expected to be sound again; absent: never.
fn recovered_at(fault: &Fault) -> Option<Duration> {
    let recovery = match fault.harm {
        Harm::Clock { is_for_good: true, .. } => return None,
        Harm::Cut { .. } | Harm::Loss { .. } | Harm::Delay { .. } | Harm::Clock { .. } => CONNECTING,
        Harm::Kill | Harm::Stop | Harm::Restart | Harm::Boot { .. } => CATCHING_UP,
        Harm::Replace | Harm::Wipe | Harm::Restore | Harm::Copy => REPLACING,
    };
    Some(fault.at + fault.lasts + recovery)
}

/// From 50 ms to 8 s, short ones as often as long ones.
fn duration(random: &mut Stream) -> Duration {
    let (shortest_ms, doublings) = (50, 7);
    let ms = shortest_ms << random.below(doublings);
    Duration::from_millis(ms + random.below(ms + 1) * 3 / 2)
}

fn clock_step(random: &mut Stream) -> i64 {
    let by_ms = *one_of(&CLOCK_STEPS_MS, random);
    if random.chance(0.5) { by_ms } else { -by_ms }
}

fn one_of<'a, T>(all: &'a [T], random: &mut Stream) -> &'a T {
    &all[random.below(all.len() as u64) as usize]
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    fn outline(seed: u64, nodes: usize) -> Outline {
        Outline {
            groups: 1,
            seed,
            nodes,
            lasts: Duration::from_secs(300),
            classes: Class::all(),
        }
    }

    /// The seats that are away at a moment, found without the budget.
    fn away(plan: &[Fault], moment: Duration) -> BTreeSet<usize> {
        let hit = |fault: &&Fault| fault.at <= moment && recovered_at(fault).is_none_or(|until| moment < until);
        plan.iter().filter(hit).map(|fault| fault.seat).collect()
    }

    #[test]
    fn no_plan_ever_takes_away_more_than_a_minority() {
        for nodes in [3, 5] {
            let mut most = 0;
            for seed in 0..300 {
                let plan = outline(seed, nodes).draw();
                // The number of seats only grows when a fault begins.
                for fault in &plan {
                    let away = away(&plan, fault.at).len();
                    assert!(2 * away < nodes, "seed {seed}, {:?}: {away} of {nodes}", fault.at);
                    most = most.max(away);
                }
            }
            assert_eq!(most, (nodes - 1) / 2, "the budget is used");
        }
    }

    #[test]
    fn a_seed_means_one_plan_in_which_every_class_happens() {
        let mut counts: BTreeMap<Class, usize> = BTreeMap::new();
        for seed in 0..20 {
            let plan = outline(seed, 3).draw();
            assert_eq!(plan, outline(seed, 3).draw());
            assert_ne!(plan, outline(seed + 1, 3).draw());
            assert!(plan.is_sorted_by_key(|fault| fault.at));
            for fault in plan {
                *counts.entry(fault.harm.class()).or_default() += 1;
            }
        }
        for class in Class::all() {
            assert!(
                counts.get(&class).is_some_and(|count| *count > 10),
                "{class:?}: {counts:?}"
            );
        }
    }

    #[test]
    fn a_run_of_a_minute_has_most_classes() {
        for seed in 0..100 {
            let lasts = Duration::from_secs(60);
            let plan = Outline {
                lasts,
                ..outline(seed, 5)
            }
            .draw();
            let classes: BTreeSet<Class> = plan.iter().map(|fault| fault.harm.class()).collect();
            assert!(classes.len() >= 8, "seed {seed}: {classes:?}");
        }
    }

    #[test]
    fn only_the_selected_classes_are_drawn_and_no_seat_is_cut_off_from_itself() {
        let plan = Outline {
            classes: vec![Class::Cut],
            ..outline(1, 5)
        };
        let plan = plan.draw();
        assert!(plan.len() > 30, "{}", plan.len());
        for fault in plan {
            assert!(
                matches!(fault.harm, Harm::Cut { peer, .. } if peer != Some(fault.seat)),
                "{fault}"
            );
        }
    }
}
