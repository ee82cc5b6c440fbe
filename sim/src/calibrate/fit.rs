//! Finds the prices with which each simulated thread takes the processor time for a commit that the
//! real one took. One more number, the usable share of a core, is fitted to the mean of their
//! throughputs. No latency is fitted.
//!
//! How often a thread wakes depends on the prices of all threads. So the trials are simulated, the
//! prices are fitted to the efforts there, and both are done again.

use std::collections::BTreeMap;

use plimsoll_workload::trial::{Measured, Thread, Trial};

use super::predict::{Predicted, predict};
use super::trials::{Measurements, for_fitting, name_of};
use crate::calibration::{Calibration, Effort, Price};
use crate::jobs::side_by_side;

/// How often the trials are simulated.
const ROUNDS: u64 = 4;

/// How often the prices are corrected for one set of efforts.
const CORRECTIONS: usize = 200;

/// Among three nodes nearly every frame wakes a thread, so the trials cannot tell the two prices
/// apart. Without this limit frames come out nearly free for a thread that never sleeps.
const STEPS_PER_WAKE_MAX: f64 = 6.0;

/// The prices to begin with. A price of zero stays zero.
const GUESSES: [(Thread, [f64; 4]); 5] = [
    (Thread::Protocol, [15.0, 10.0, 2.0, 4.0]),
    (Thread::Log, [5.0, 25.0, 0.5, 0.0]),
    (Thread::Executor, [6.0, 2.0, 2.0, 0.0]),
    (Thread::Flush, [0.0, 0.0, 0.5, 0.0]),
    (Thread::Clients, [15.0, 0.0, 2.0, 0.0]),
];

/// Makes a calibration from the trials [`for_fitting`], with `jobs` simulations side by side.
///
/// # Errors
///
/// One of these trials was not measured or has committed nothing, or the probes cannot be right.
pub fn fit(measurements: &Measurements, jobs: usize) -> Result<Calibration, String> {
    let guesses = BTreeMap::from(GUESSES.map(|(thread, parts)| (thread, Price::new(parts))));
    let mut calibration = Calibration {
        usable: 0.9,
        probes: measurements.probes.clone(),
        embedded: guesses.clone(),
        quic: guesses.clone(),
    };
    calibration.check()?;
    let trials = for_fitting();
    let mut targets: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for round in 0..ROUNDS {
        // Later rounds count together, since each has other phases of the ticks.
        if round <= 2 {
            targets.clear();
        }
        let predicted = side_by_side(trials.len(), jobs, |one| predict(&trials[one], 0, &calibration, round))?;
        let mut ratios = Vec::new();
        for (trial, predicted) in trials.iter().zip(&predicted) {
            for measured in measurements.some_of(trial)? {
                ratios.push(measured.figures.commits_per_s / predicted.figures.commits_per_s.max(1.0));
                for (thread, target) in targets_of(trial, measured, predicted)? {
                    targets.entry((trial.is_embedded, thread)).or_default().push(target);
                }
            }
        }
        // The first round has only guessed prices.
        if round > 0 {
            calibration.usable =
                (calibration.usable * ratios.iter().sum::<f64>() / ratios.len() as f64).clamp(0.5, 1.0);
        }
        for ((is_embedded, thread), targets) in &targets {
            let prices = if *is_embedded {
                &mut calibration.embedded
            } else {
                &mut calibration.quic
            };
            prices.insert(*thread, solve(guesses[thread], targets));
        }
    }
    calibration.check().map(|()| calibration)
}

/// A simulated effort, and the microseconds that it should cost.
type Target = (Effort, f64);

fn targets_of(trial: &Trial, measured: &Measured, predicted: &Predicted) -> Result<Vec<(Thread, Target)>, String> {
    let commits = measured.figures.commits_per_s * trial.measured_ms as f64 / 1e3;
    if commits < 1.0 {
        return Err(format!("\"{}\" committed nothing; measure again", name_of(trial)));
    }
    let targets = predicted.threads.iter().filter_map(|one| {
        let used = match one.node {
            Some(node) => measured.nodes.get(node)?.get(&one.thread)?,
            None => &measured.clients,
        };
        Some((
            one.thread,
            (one.effort, used.cpu_us as f64 / commits * predicted.commits),
        ))
    });
    Ok(targets.collect())
}

/// The price that comes nearest to the targets, by the iteration of Richardson and Lucy. No part
/// becomes negative, and parts that the targets cannot tell apart keep the ratio of the guess.
fn solve(mut price: Price, targets: &[Target]) -> Price {
    for _ in 0..CORRECTIONS {
        price = Price::new(std::array::from_fn(|part| {
            let (mut wanted, mut amounts) = (0.0, 0.0);
            for (effort, cost_us) in targets.iter().filter(|(effort, _)| price.of(*effort) > 0.0) {
                wanted += effort.parts()[part] * cost_us / price.of(*effort);
                amounts += effort.parts()[part];
            }
            if amounts > 0.0 {
                price.parts()[part] * wanted / amounts
            } else {
                0.0
            }
        }));
        if price.step_us > 0.0 {
            price.step_us = price.step_us.max(price.wake_us / STEPS_PER_WAKE_MAX);
        }
    }
    price
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prices_are_found_again_from_the_costs_that_they_give() {
        let truth = Price::new([12.0, 0.0, 0.7, 0.0]);
        let efforts = [(900, 1_000), (700, 20_000), (200, 80_000)];
        let efforts = efforts.map(|(wakes, items)| Effort {
            wakes,
            ..Effort::items(items)
        });
        let found = solve(Price::new([3.0; 4]), &efforts.map(|effort| (effort, truth.of(effort))));
        let mut parts = found.parts().into_iter().zip(truth.parts());
        assert!(parts.all(|(found, truth)| (found - truth).abs() < 0.01), "{found:?}");
    }
}
