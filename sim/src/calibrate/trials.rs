//! The trials that are measured: some to fit prices, and others to judge the predictions.

use plimsoll_workload::trial::{Harm, Measured, Probes, Trial};
use serde::{Deserialize, Serialize};

/// The round trips from each node to those before it, in milliseconds.
const WAN: [&[u64]; 5] = [&[], &[40], &[80, 120], &[40, 80, 120], &[80, 40, 80, 120]];

/// What was measured on one machine.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Measurements {
    /// Its scheduler and its disk.
    pub probes: Probes,
    /// Trials with their results. A trial may be here several times.
    pub trials: Vec<(Trial, Measured)>,
}

impl Measurements {
    /// All results of a trial.
    pub fn of(&self, trial: &Trial) -> Vec<&Measured> {
        let same = self.trials.iter().filter(|(known, _)| known == trial);
        same.map(|(_, measured)| measured).collect()
    }

    /// The same, or an error if there is none.
    pub(super) fn some_of(&self, trial: &Trial) -> Result<Vec<&Measured>, String> {
        let found = Some(self.of(trial)).filter(|found| !found.is_empty());
        found.ok_or_else(|| format!("\"{}\" was not measured", name_of(trial)))
    }
}

/// Clients of one handle in one data centre. The measured time holds one flush of each node.
fn lan(nodes: usize, clients: usize) -> Trial {
    Trial {
        nodes,
        is_embedded: false,
        handles: 1,
        clients,
        think_ms: 0,
        rtt_ms: Vec::new(),
        loss: 0.0,
        harm: None,
        warm_up_ms: 700,
        measured_ms: 5_000,
    }
}

/// Each of these numbers of clients, embedded and over QUIC.
fn both_ways(nodes: usize, clients: &[usize]) -> Vec<Trial> {
    let way = |is_embedded| {
        clients.iter().map(move |clients| Trial {
            is_embedded,
            ..lan(nodes, *clients)
        })
    };
    way(true).chain(way(false)).collect()
}

/// The trials from which the prices come.
pub fn for_fitting() -> Vec<Trial> {
    both_ways(3, &[2, 32, 192])
}

/// The trials that are predicted. None of them is used for fitting.
pub fn for_validating() -> Vec<Trial> {
    let mut trials = Vec::new();
    for nodes in [3, 5] {
        let at_each = |clients| Trial {
            handles: nodes,
            warm_up_ms: 1_500,
            ..lan(nodes, clients)
        };
        trials.extend(both_ways(nodes, &[1, 16, 64, 256]));
        trials.extend([(2, 0.0), (64, 0.0), (2, 0.05)].map(|(clients, loss)| Trial {
            rtt_ms: WAN[..nodes].iter().map(|row| row.to_vec()).collect(),
            loss,
            // The first calls are hedged, and a handle returns to its own node after five seconds.
            warm_up_ms: 6_500,
            measured_ms: 3_500,
            ..at_each(clients)
        }));
        trials.extend([Harm::Kill, Harm::Nap, Harm::Starve].map(|harm| Trial {
            think_ms: 10,
            harm: Some(harm),
            ..at_each(4)
        }));
    }
    trials
}

/// A trial in a few words.
pub fn name_of(trial: &Trial) -> String {
    let what = match trial.harm {
        Some(Harm::Kill) => "one killed",
        Some(Harm::Nap) => "one stopped",
        Some(Harm::Starve) => "one starved",
        None if trial.is_embedded => "embedded",
        None if trial.loss > 0.0 => "WAN with loss",
        None if trial.rtt_ms.is_empty() => "QUIC",
        None => "WAN",
    };
    match trial.handles * trial.clients {
        1 => format!("{} nodes, {what}, 1 client", trial.nodes),
        clients => format!("{} nodes, {what}, {clients} clients", trial.nodes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_trial_that_is_predicted_was_fitted() {
        assert!(for_fitting().iter().all(|trial| !for_validating().contains(trial)));
    }
}
