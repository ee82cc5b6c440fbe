//! A world with a tape, which runs a piece at a time and can be looked at in between.
//!
//! It takes the same events in the same loop as [`World::run`], so it has the same trace.

use std::ops::Range;

use super::tape::Tape;
use super::{Crash, Glance, TraceEntry, World};
use crate::port::Clients;

/// A world that has begun.
pub(crate) struct Observed<C> {
    world: World<C>,
    now_us: u64,
    is_over: bool,
}

impl<C: Clients> Observed<C> {
    /// Starts a world. Its tape records the `window`, in virtual microseconds.
    pub(crate) fn begin(mut world: World<C>, window: Range<u64>) -> Self {
        world.outside.tape = Some(Box::new(Tape::new(world.outside.topology.clone(), window)));
        world.begin();
        Self {
            world,
            now_us: 0,
            is_over: false,
        }
    }

    /// Runs up to and with a moment, or to the end if that comes first.
    pub(crate) fn run_until(&mut self, until_us: u64) {
        if !self.is_over && until_us >= self.now_us {
            self.is_over = !self.world.advance(until_us, &mut |_| {});
            self.now_us = if self.is_over { self.world.last_us } else { until_us };
        }
    }

    /// Runs to the next microsecond in which something happens. Returns its events.
    pub(crate) fn step(&mut self) -> Vec<TraceEntry> {
        let before = self.events();
        while !self.is_over && self.events() == before {
            let next_us = self.world.outside.queue.next_us();
            self.run_until(next_us.expect("each sample plans the next one").max(self.now_us));
        }
        self.world.trace.after(before).collect()
    }

    pub(crate) fn now_us(&self) -> u64 {
        self.now_us
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_over
    }

    pub(crate) fn events(&self) -> u64 {
        self.world.trace.total()
    }

    /// The hash of all events so far, as a report writes it.
    pub(crate) fn trace_hash(&self) -> String {
        format!("{:016x}", self.world.trace.hash())
    }

    pub(crate) fn clients(&self) -> &C {
        &self.world.clients
    }

    pub(crate) fn crashes(&self) -> &[Crash] {
        &self.world.outside.crashes
    }

    /// When the first node was in each epoch after the first.
    pub(crate) fn epochs_us(&self) -> Vec<u64> {
        self.world.outside.epochs.iter().map(|(at_us, _)| *at_us).collect()
    }

    /// How each node stands, by its place; `None` for one that is down.
    pub(crate) fn glances(&self) -> Vec<Option<Glance>> {
        let hosts = &self.world.hosts[..self.world.outside.topology.node_count()];
        hosts.iter().map(|host| host.glance(self.now_us)).collect()
    }

    pub(crate) fn tape(&mut self) -> &mut Tape {
        self.world.outside.tape.as_mut().expect("it has begun with a tape")
    }

    pub(crate) fn into_tape(self) -> Tape {
        *self.world.outside.tape.expect("it has begun with a tape")
    }
}
