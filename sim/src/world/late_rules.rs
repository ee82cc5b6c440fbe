//! An operator who gives keys other owners just before clients first write them.
//!
//! Many workloads count their keys up. So the operator takes a key that is being written, and places
//! some of the next ones. The rule then races with their first writes.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use plimsoll::key::{Key, KeyRange};
use plimsoll_core::groups::{Layout, Rule};
use plimsoll_workload::random::Stream;

use super::{Phase, World};
use crate::port::Clients;

/// The longest pause between two rules. Each takes two epoch changes, in which nothing commits.
const PAUSE_MAX_US: u64 = 3_000_000;

pub(super) struct Placer {
    random: Stream,
    due_us: u64,
}

impl Placer {
    fn rule(&mut self, written: &Key, groups: u64) -> Option<Rule> {
        let (last, rest) = written.as_bytes().split_last()?;
        let first = last.checked_add(self.random.below(8) as u8)?;
        let end = first.checked_add(1 + self.random.below(4) as u8)?;
        let [start, end] = [first, end].map(|last| Key::new([rest, &[last]].concat()));
        let range = KeyRange::new(start, end);
        Some(match self.random.below(8) {
            0 => Rule::hashed(range, 4),
            _ => Rule::in_group(range, 1 + self.random.below(groups) as u32),
        })
    }
}

impl<C: Clients> World<C> {
    /// Has late rules added now and then, if the cluster can take any.
    pub(super) fn add_rules_late(&mut self, random: Stream) {
        let has_zones = self
            .outside
            .topology
            .layout()
            .is_some_and(|all| all.seating().is_some());
        self.placer = has_zones.then_some(Placer { random, due_us: 0 });
    }

    /// Returns the layout, to which the run adds the late rules.
    pub(crate) fn note_layout(&self) -> Rc<RefCell<Option<Arc<Layout>>>> {
        Rc::clone(&self.outside.durability.layout)
    }

    /// Called at every sample.
    pub(super) fn step_placer(&mut self, time_us: u64) {
        let Some(mut own) = self.placer.take_if(|own| own.due_us <= time_us) else {
            return;
        };
        let groups = self.outside.topology.layout().map_or(1, |all| all.map().all().len());
        let node = own.random.below(self.hosts.len() as u64) as usize;
        let written = self.hosts[node].keys_being_written();
        if let Some(key) = written.get(own.random.below(written.len().max(1) as u64) as usize)
            && let Some(rule) = own.rule(key, groups as u64)
        {
            self.hosts[node].add_rule(time_us, rule, &mut self.outside);
            own.due_us = time_us + own.random.below(PAUSE_MAX_US);
        }
        self.placer = (self.phase == Phase::Load).then_some(own);
    }
}
