//! Lets the planned faults happen to the machines.

use std::sync::Arc;

use plimsoll::id::GroupId;
use plimsoll::time::Hlc;

use super::World;
use super::event::Event;
use super::faults::{Fault, Trigger};
use super::host::Host;
use super::journal::Results;
use super::outside::{Outside, Twin};
use crate::port::Clients;
use crate::scenario::SlowPart;

impl<C: Clients> World<C> {
    pub(super) fn on_fault(&mut self, time_us: u64, fault: Fault) {
        const CLOCK_LIMIT_NS: u64 = 500_000_000;
        if self.would_cure(&fault) {
            return;
        }
        let count = |outside: &mut Outside, kind| *outside.faults.entry(kind).or_default() += 1;
        let outside = &mut self.outside;
        match fault {
            Fault::Crash {
                node,
                trigger: Trigger::Now,
                restart_after_us,
            } => {
                if self.hosts[node].crash(time_us, outside) {
                    count(outside, Trigger::Now.name());
                    outside.fallen.push((node, restart_after_us));
                }
            }
            Fault::Crash {
                node,
                trigger,
                restart_after_us,
            } => {
                self.hosts[node].arm(trigger, restart_after_us);
                if trigger == Trigger::Resigned {
                    self.hosts[node].resign(time_us, outside);
                }
            }
            Fault::Restart { node } => {
                // A node with new code fetches the results of the others before it evaluates.
                let others = self
                    .hosts
                    .iter()
                    .filter(|host| self.operator.is_none() && self.hosts[node].has_new_code() && host.is_counted_on());
                let mut inherited: Results = others.flat_map(Host::results).collect();
                if !self.keeps_journals.unwrap_or(self.hosts[node].keeps_journal()) {
                    self.hosts[node].lose_journal();
                    inherited.clear();
                }
                if self.hosts[node].restart(time_us, inherited, outside) {
                    count(outside, "restart");
                }
            }
            Fault::LoseDisk { node, by } => {
                if self.hosts[node].lose_disk(by, outside) {
                    count(outside, by.name());
                }
            }
            Fault::KeepCopy { node } => self.hosts[node].keep_copy(),
            Fault::CopyDisk { node } => self.hosts[node].copy_disk(),
            Fault::Twin { node } => {
                let machine = self.hosts.len();
                if let Some(mut twin) = self.hosts[node].twin(machine) {
                    outside.twins.insert(node, Twin { machine, is_next: true });
                    outside.watcher.on_copied(self.hosts[node].id());
                    twin.restart(time_us, Vec::new(), outside);
                    self.hosts.push(twin);
                    count(outside, "copy-disk");
                }
            }
            Fault::Stranger { node } => {
                if let Some(said) = self.hosts[node].forged(time_us) {
                    outside.forge(time_us, node, said);
                    count(outside, "stranger");
                }
            }
            Fault::Deadly { node, is_deadly } => self.hosts[node].set_deadly(time_us, is_deadly, outside),
            Fault::Poison => {
                let taken = self.hosts.iter_mut().find_map(|host| host.poison(time_us, outside));
                if taken.is_some() {
                    count(outside, "poison");
                }
            }
            Fault::Skip => {
                let standing = |host: &&mut Host| host.is_counted_on() && host.stands_before().is_some();
                if let Some(host) = self.hosts.iter_mut().find(standing) {
                    host.skip(time_us, outside);
                }
            }
            Fault::Disk { node, fault } => self.hosts[node].befall(fault),
            Fault::Room { node } => self.hosts[node].make_room(),
            Fault::Pause { node, for_us } => {
                if self.hosts[node].pause(time_us + for_us, outside) {
                    count(outside, "pause");
                }
            }
            Fault::Slow { node, part, factor } => {
                self.hosts[node].slow(part, factor, outside);
                if factor > 1.0 {
                    let name = match part {
                        SlowPart::Disk => "slow-disk",
                        SlowPart::Thunk => "slow-thunk",
                        SlowPart::Cpu | SlowPart::Quota | SlowPart::Link => "slow-cpu",
                    };
                    count(outside, name);
                }
            }
            Fault::ClockStep { node, by_ns } => {
                let off_ns = self.hosts[node].set_clock(time_us, by_ns);
                let is_beyond = off_ns.unsigned_abs() > CLOCK_LIMIT_NS;
                count(outside, if is_beyond { "clock-beyond-limit" } else { "clock-step" });
            }
            Fault::Install { node, registry } => {
                self.hosts[node].install(Arc::clone(&self.registries[registry]));
                count(outside, "install");
            }
            Fault::Upgrade { node } => {
                self.hosts[node].upgrade(time_us, outside);
                count(outside, "upgrade");
            }
            Fault::Change { node, change } => {
                if self.hosts[node].change(time_us, change, outside) {
                    count(outside, "membership-change-asked");
                }
            }
        }
        for group in outside.topology.groups() {
            let nodes = outside.topology.nodes_of(group);
            let sound = nodes
                .iter()
                .map(|node| &self.hosts[*node])
                .filter(|host| !host.has_lost_disk());
            let (kind, members) = match group {
                GroupId::ROOT => ("majority-gone", self.members),
                _ => ("group-majority-gone", nodes.len()),
            };
            if 2 * sound.filter(|host| host.is_up(time_us)).count() <= members {
                *outside.faults.entry(kind).or_default() += 1;
            }
        }
        self.look_for_the_end();
    }

    /// Plans the restart of nodes that have crashed by their own trigger.
    pub(super) fn pick_up(&mut self, time_us: u64) {
        let others: Vec<Hlc> = self.hosts.iter().filter_map(Host::evaluated).collect();
        let fallen = self.outside.crashes.iter_mut();
        for crash in fallen.rev().take_while(|crash| crash.others_evaluated.is_empty()) {
            crash.others_evaluated.clone_from(&others);
        }
        for (node, restart_after_us) in std::mem::take(&mut self.outside.fallen) {
            if let Some(after_us) = restart_after_us {
                let number = self.plan.len() as u32;
                let at_us = time_us + after_us;
                self.plan.push((at_us, Fault::Restart { node }));
                self.outside.queue.push(at_us, Event::Fault { number });
            }
        }
    }
}
