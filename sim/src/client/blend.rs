//! Several workloads at once: each call of a client belongs to one of them, drawn by their shares.

use plimsoll::query::ReadMode;
use plimsoll_workload::random::Stream;

use super::script::{Script, Scripts};

/// The weight of a share of 1.
const WEIGHT_OF_ALL: f64 = 1e9;

/// Workloads with their weights, in the same order.
#[derive(Default)]
pub(super) struct Blend {
    parts: Vec<Box<dyn Scripts>>,
    weights: Vec<u64>,
}

impl Blend {
    /// Adds a workload that makes this share of the calls.
    pub(super) fn add(&mut self, share: f64, part: Box<dyn Scripts>) {
        self.weights.push((share * WEIGHT_OF_ALL) as u64);
        self.parts.push(part);
    }
}

impl Scripts for Blend {
    fn transaction(&mut self, random: &mut Stream) -> Box<dyn Script> {
        self.parts[random.weighted(&self.weights)].transaction(random)
    }

    fn read(&mut self, mode: ReadMode, random: &mut Stream) -> Box<dyn Script> {
        self.parts[random.weighted(&self.weights)].read(mode, random)
    }

    fn final_reads(&mut self) -> Vec<Box<dyn Script>> {
        self.parts.iter_mut().flat_map(Scripts::final_reads).collect()
    }
}
