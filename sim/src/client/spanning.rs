//! A workload with given shares of transactions over one group, over two, and so on.

use std::sync::Arc;

use plimsoll_core::groups::Layout;
use plimsoll_workload::random::Stream;
use plimsoll_workload::{Call, Workload, groups_of};

/// After so many draws a transaction is taken as it is. The workload may have none that fits.
const DRAWS_MAX: usize = 256;

/// Draws the transactions of a workload again until one touches as many groups as it should.
pub(crate) struct Spanning {
    workload: Box<dyn Workload>,
    layout: Arc<Layout>,
    weights: Vec<u64>,
}

impl Spanning {
    /// `shares` begin with that of the transactions within one group.
    pub(crate) fn over(workload: Box<dyn Workload>, layout: &Arc<Layout>, shares: &[f64]) -> Box<dyn Workload> {
        Box::new(Self {
            workload,
            layout: Arc::clone(layout),
            weights: shares.iter().map(|share| (share * 1e9) as u64).collect(),
        })
    }
}

impl Workload for Spanning {
    fn transaction(&mut self, random: &mut Stream) -> Call {
        let span = 1 + random.weighted(&self.weights);
        let mut calls = (0..DRAWS_MAX).map(|_| self.workload.transaction(random));
        let fitting = calls.find(|call| groups_of(&call.steps, self.layout.map()).len() == span);
        fitting.unwrap_or_else(|| self.workload.transaction(random))
    }

    fn read(&mut self, random: &mut Stream) -> Call {
        self.workload.read(random)
    }

    fn final_reads(&mut self) -> Vec<Call> {
        self.workload.final_reads()
    }
}
