//! Where the keys of a workload lie in a database with groups, and which transactions are drawn.

use plimsoll::groups::{GroupMap, Rule};
use plimsoll::key::{Key, KeyRange};
use plimsoll_workload::random::Stream;
use plimsoll_workload::{Call, Workload, WorkloadKind};

/// After so many draws it is taken for impossible that a transaction has the wanted groups.
const DRAWS_MAX: usize = 10_000;

/// The rules for a workload with these last reads. The pairs of `put2` lie in equal ranges, so each
/// is in one group. All other keys are hashed.
pub(super) fn rules(kind: WorkloadKind, reads: &[Call], groups: u32) -> Vec<Rule> {
    if kind != WorkloadKind::Put2 || groups == 1 {
        return Vec::new();
    }
    let keys: Vec<Key> = reads.iter().flat_map(|read| read.query().keys).collect();
    let starts = keys.iter().step_by(2 * keys.len().div_ceil(2 * groups as usize));
    starts
        .zip(1..)
        .map(|(start, group)| Rule::in_group(KeyRange::from(start.clone()), group))
        .collect()
}

/// The transactions of a workload that touch a certain number of groups.
pub(super) struct Touching {
    workload: Box<dyn Workload>,
    map: GroupMap,
    parts: usize,
}

impl Touching {
    /// Returns `None` if the workload has hardly any such transactions.
    pub(super) fn new(workload: Box<dyn Workload>, map: GroupMap, parts: usize, random: &mut Stream) -> Option<Self> {
        let mut touching = Self { workload, map, parts };
        touching.draw(random).map(|_| touching)
    }

    /// The next such transaction; `None` if there are hardly any.
    fn draw(&mut self, random: &mut Stream) -> Option<Call> {
        let mut drawn = (0..DRAWS_MAX).map(|_| self.workload.transaction(random));
        drawn.find(|call| self.map.read_by(&call.query()).len() == self.parts)
    }
}

impl Workload for Touching {
    fn transaction(&mut self, random: &mut Stream) -> Call {
        std::iter::repeat_with(|| self.draw(random))
            .flatten()
            .next()
            .expect("the draws have no end")
    }

    fn read(&mut self, random: &mut Stream) -> Call {
        self.workload.read(random)
    }

    fn final_reads(&mut self) -> Vec<Call> {
        self.workload.final_reads()
    }
}
