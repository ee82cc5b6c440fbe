//! Trials: short loads that both real processes and the simulator can run, and what is measured.
//!
//! `plimsoll-nemesis` measures and `plimsoll-sim` predicts. Neither links the other, so they
//! exchange these types as JSON. Both compute their [`Figures`] by the one function here. See
//! `docs/guide/simulator.md`.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

/// A cluster under the default workload, in a closed loop.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Trial {
    /// How many nodes there are.
    pub nodes: usize,
    /// Whether nodes and clients are in one process. Otherwise each node has its own.
    pub is_embedded: bool,
    /// How many handles on the database there are. The n-th asks the n-th node first.
    pub handles: usize,
    /// How many clients share each handle.
    pub clients: usize,
    /// How long a client waits between an answer and its next call.
    pub think_ms: u64,
    /// For each node, the round trips to the nodes before it. Empty within one data centre.
    pub rtt_ms: Vec<Vec<u64>>,
    /// The share of the packets between nodes that is lost, 0 to 1.
    pub loss: f64,
    /// What happens to the last node during the measured time.
    pub harm: Option<Harm>,
    /// How long the load runs before it is measured.
    pub warm_up_ms: u64,
    /// How long it is measured.
    pub measured_ms: u64,
}

/// What happens to the process of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Harm {
    /// It is killed.
    Kill,
    /// It is stopped for the first second of every two.
    Nap,
    /// It has one millisecond of a processor in every twenty.
    Starve,
}

/// What the clients of a trial saw.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
pub struct Figures {
    /// Commits a second.
    pub commits_per_s: f64,
    /// The median latency; 0 without a commit.
    pub p50_ms: f64,
    /// The latency that one commit in a hundred exceeds; 0 without a commit.
    pub p99_ms: f64,
    /// The longest time in which no client had a commit.
    pub stall_ms: f64,
}

impl Figures {
    /// The figures of those commits that ended in the measured time. Each commit lasts from its
    /// call to its answer. All times are microseconds.
    pub fn of(commits: impl Iterator<Item = Range<u64>>, measured: &Range<u64>) -> Self {
        let counted = commits.filter(|commit| measured.contains(&commit.end));
        let (mut ends, mut latencies): (Vec<_>, Vec<_>) = counted.map(|one| (one.end, one.end - one.start)).unzip();
        ends.extend([measured.start, measured.end]);
        ends.sort_unstable();
        latencies.sort_unstable();
        let ms = |us: Option<u64>| us.unwrap_or(0) as f64 / 1e3;
        let percentile = |percent: usize| ms(latencies.get(latencies.len() * percent / 100).copied());
        Self {
            commits_per_s: latencies.len() as f64 * 1e6 / (measured.end - measured.start).max(1) as f64,
            p50_ms: percentile(50),
            p99_ms: percentile(99),
            stall_ms: ms(ends.windows(2).map(|pair| pair[1] - pair[0]).max()),
        }
    }
}

/// The kinds of threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Thread {
    /// Sends and receives the packets of a node.
    Network,
    /// Steps the protocol.
    Protocol,
    /// Writes and syncs the log.
    Log,
    /// Evaluates and reads.
    Executor,
    /// Writes versions to the disk.
    Flush,
    /// Makes the calls of clients.
    Clients,
}

/// What threads have used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Used {
    /// Processor time.
    pub cpu_us: u64,
    /// How often they went to sleep.
    pub sleeps: u64,
}

/// What a trial came to on real processes, in its measured time.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct Measured {
    /// What the clients saw.
    pub figures: Figures,
    /// What the threads of each node used. Empty if a node was harmed.
    pub nodes: Vec<BTreeMap<Thread, Used>>,
    /// What the clients used, together with the proxies that delay packets.
    pub clients: Used,
    /// How many frames all nodes sent.
    pub frames: u64,
    /// How often all nodes synced their logs.
    pub syncs: u64,
    /// How long these syncs took together.
    pub syncs_us: u64,
    /// How much longer than asked the proxies and the thinking clients waited, in the mean.
    pub late_us: u64,
}

/// The shares of all samples at which a [`Spread`] has its values.
pub const SHARES: [f64; 10] = [0.0, 0.1, 0.25, 0.5, 0.75, 0.9, 0.97, 0.99, 0.999, 1.0];

/// A distribution: its quantiles at [`SHARES`], with straight lines between them.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
pub struct Spread(pub [f64; SHARES.len()]);

impl Spread {
    /// The distribution of samples. The last value is not the greatest sample. It is chosen so that
    /// the last thousandth keeps its mean.
    ///
    /// # Panics
    ///
    /// There is no sample.
    pub fn of(mut samples: Vec<f64>) -> Self {
        const LAST: usize = SHARES.len() - 1;
        samples.sort_unstable_by(f64::total_cmp);
        let places = SHARES.map(|share| ((samples.len() - 1) as f64 * share) as usize);
        let mut values = places.map(|place| samples[place]);
        let tail = &samples[places[LAST - 1]..];
        values[LAST] = tail[0] + 2.0 * tail.iter().map(|sample| sample - tail[0]).sum::<f64>() / tail.len() as f64;
        Self(values)
    }

    /// The value below which this share of the samples lies, 0 to 1.
    pub fn at(&self, share: f64) -> f64 {
        let upper = SHARES.iter().filter(|known| **known <= share).count();
        let upper = upper.clamp(1, SHARES.len() - 1);
        let part = (share - SHARES[upper - 1]) / (SHARES[upper] - SHARES[upper - 1]);
        self.0[upper - 1] + part * (self.0[upper] - self.0[upper - 1])
    }

    /// The mean.
    pub fn mean(&self) -> f64 {
        let pieces = SHARES.windows(2).zip(self.0.windows(2));
        pieces
            .map(|(shares, values)| (shares[1] - shares[0]) * (values[0] + values[1]) / 2.0)
            .sum()
    }
}

/// What the scheduler and the disk of a machine take, measured without a database.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct Probes {
    /// How many processors there are.
    pub cores: usize,
    /// From the waking of a thread until it runs, while processors are idle.
    pub wake_us: Spread,
    /// How much longer than asked a thread sleeps.
    pub timer_us: Spread,
    /// What one small piece of work takes, each time that it is done.
    pub work_us: Spread,
    /// A small write with its sync, while one, two and more threads do that to their own files.
    pub sync_us: Vec<Spread>,
    /// The processor time within such a sync.
    pub sync_cpu_us: f64,
    /// What 1,024 more bytes add to a sync.
    pub sync_kib_us: f64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_count_what_ends_in_the_measured_time_and_a_stall_may_reach_its_end() {
        let commits = [0..900, 0..2_000, 2_000..3_000, 1_000..5_000, 5_000..20_000];
        let figures = Figures::of(commits.into_iter(), &(1_000..11_000));
        assert_eq!((figures.commits_per_s, figures.stall_ms), (300.0, 6.0));
        assert_eq!((figures.p50_ms, figures.p99_ms), (2.0, 4.0));
    }

    #[test]
    fn a_spread_keeps_the_quantiles_and_the_mean_of_samples_with_one_far_out() {
        let samples = (0..100_000).map(|number| f64::from(number) / 1e3);
        let spread = Spread::of(samples.chain([1e6]).collect());
        assert!((spread.at(0.6) - 60.0).abs() < 0.01, "{spread:?}");
        assert!((spread.mean() - 60.0).abs() < 0.5, "{}", spread.mean());
    }
}
