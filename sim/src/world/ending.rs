//! The end of a run: when it has come, and what the machines hold then.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use plimsoll::id::{GroupId, NodeId};
use plimsoll::time::Hlc;
use plimsoll_core::capture::Capture;
use plimsoll_workload::check::ReplicaTrace;

use super::host::Host;
use super::outcome::{Content, Ending, Run};
use super::waiting::WaitingClient;
use super::{Phase, World};
use crate::port::Clients;

/// What the nodes have captured in the end, or why one could not.
pub(crate) type Captures = Rc<RefCell<Vec<Result<Capture, String>>>>;

impl<C: Clients> World<C> {
    /// Has each node capture its latest calls when the run ends.
    pub(crate) fn note_captures(&mut self) -> Captures {
        Rc::clone(self.captures.get_or_insert_default())
    }

    /// The machines of the last epoch's members. The run does not wait for nodes that have left,
    /// have not joined yet, have lost their disk, or are given up.
    pub(super) fn members(&self) -> impl Iterator<Item = &Host> {
        let sound = self.hosts.iter().filter(|host| host.is_counted_on());
        let memberships = sound.filter_map(Host::membership);
        let last = memberships.max_by_key(|membership| membership.epoch);
        let is_fixed = self
            .outside
            .topology
            .layout()
            .is_some_and(|layout| layout.seating().is_none());
        let is_member = move |host: &&Host| {
            host.is_counted_on()
                && !self.is_given_up(host)
                && (is_fixed || last.is_some_and(|last| last.is_member(host.id())))
        };
        self.hosts.iter().filter(is_member)
    }

    /// Whether a machine was made to diverge, or has a fault that lasts.
    pub(super) fn is_given_up(&self, host: &Host) -> bool {
        host.has_diverged() || self.is_sick(host.place())
    }

    /// The groups that have left out every member that could submit their jobs.
    fn groups_without_jobs(&self) -> BTreeSet<GroupId> {
        let all = || self.members().flat_map(Host::job_groups);
        let is_served = |group| all().any(|served| served == (group, true));
        BTreeSet::from_iter(all().map(|(group, _)| group).filter(|group| !is_served(*group)))
    }

    pub(super) fn begin_tail(&mut self) {
        self.clients.lighten();
        self.phase = Phase::Tail;
    }

    pub(super) fn end_load(&mut self) {
        self.clients.stop();
        self.phase = Phase::Finish;
        self.look_for_the_end();
    }

    /// Goes on to the next phase if the clients are done, or the replicas are.
    pub(super) fn look_for_the_end(&mut self) {
        if matches!(self.phase, Phase::Load | Phase::Tail) || self.phase == Phase::Finish && !self.clients.is_idle() {
            return;
        }
        let bounds: Vec<Hlc> = self.members().flat_map(Host::bounds).map(|(_, bound)| bound).collect();
        if self.phase == Phase::Finish {
            self.phase = Phase::Settle(bounds.iter().copied().max().unwrap_or_default());
        }
        if let Phase::Settle(bound) = self.phase
            && self.rot.as_ref().is_none_or(|rot| rot.damaged.is_empty())
            && self
                .subscriber
                .as_ref()
                .is_none_or(|subscriber| subscriber.is_current_at(bound))
            && self.feed_copy.as_ref().is_none_or(|copy| copy.is_current_at(bound))
            && self.waiting_client.as_ref().is_none_or(WaitingClient::is_done)
            && !self.has_unnoticed_divergence()
            && bounds.iter().all(|evaluated| *evaluated >= bound)
            && self.groups_without_jobs().is_empty()
            && !self
                .hosts
                .iter()
                .any(|host| host.is_counted_on() && host.is_changing() && !self.is_sick(host.place()))
        {
            self.phase = Phase::Settled(bound);
        }
    }

    pub(super) fn finish(mut self, time_us: u64, on_end: &mut dyn FnMut(NodeId, &Content)) -> (Run, C) {
        let ending = match self.phase {
            Phase::Settled(bound) => Ending::Settled { at_us: time_us, bound },
            _ => Ending::OutOfTime {
                awaited: self.awaited(time_us),
            },
        };
        if let Some(captures) = &self.captures {
            captures.replace(self.members().flat_map(Host::captures).collect());
        }
        let mut nodes = Vec::new();
        let replicas: Vec<_> = self.hosts.iter_mut().flat_map(Host::take_replicas).collect();
        self.show_contents(&replicas, on_end);
        let mut breaches = Vec::new();
        for host in self.hosts {
            for (kind, times) in host.disk_faults() {
                *self.outside.faults.entry(kind).or_default() += times;
            }
            let region = self.outside.topology.region_of(host.place());
            let (summary, broken) = host.finish(time_us, region);
            nodes.push(summary);
            breaches.extend(broken);
        }
        breaches.sort_by_key(|breach| breach.time_us);
        let run = Run {
            lasting_faults: (self.sickness.iter())
                .flat_map(|sickness| sickness.faults(&self.outside.topology))
                .collect(),
            pauses: self.stalls.pauses,
            trace_hash: self.trace.hash(),
            events: self.trace.total(),
            event_counts: self.trace.counts().to_vec(),
            network: self.outside.network.counts(),
            links_busy_us: self.outside.network.busy_us(),
            threads: self.outside.machines.map(|all| all.summaries()).unwrap_or_default(),
            cut_frames: self.outside.network.cut_frames().to_vec(),
            faults: self.outside.faults,
            epochs: self.outside.epochs,
            proposers: self.outside.proposers,
            crashes: self.outside.crashes,
            messages: self.outside.messages,
            nodes,
            watermarks: self.watermarks,
            disks: self.disks,
            logs: self.logs,
            replicas,
            ending,
            breaches,
            last_events: self.trace.last(),
        };
        (run, self.clients)
    }

    /// Says what an unfinished run was waiting for.
    fn awaited(&self, time_us: u64) -> Vec<String> {
        let mut awaited = Vec::new();
        if !self.clients.is_idle() {
            awaited.push("clients still wait for answers".to_owned());
        }
        for host in self.members().filter(|host| host.is_changing()) {
            let name = self.outside.topology.name_of(host.place());
            awaited.push(format!("{name} has not said what became of a change of the members"));
        }
        if let (Phase::Settle(bound), Some(subscriber)) = (self.phase, &self.subscriber)
            && !subscriber.is_current_at(bound)
        {
            awaited.push("a live query is not current".to_owned());
        }
        if let (Phase::Settle(bound), Some(copy)) = (self.phase, &self.feed_copy)
            && !copy.is_current_at(bound)
        {
            awaited.push("the copy that a feed keeps differs from its table".to_owned());
        }
        if self.waiting_client.as_ref().is_some_and(|client| !client.is_done()) {
            awaited.push("a call that needs the migrated table and the emptied range has not committed".to_owned());
        }
        if self.has_unnoticed_divergence() {
            awaited.push("a replica has diverged, and is not quarantined".to_owned());
        }
        for group in self.groups_without_jobs() {
            awaited.push(format!(
                "no member of {group} is its coordinator, so its jobs do not run"
            ));
        }
        for machine in self.rot.iter().flat_map(|rot| &rot.damaged) {
            awaited.push(format!(
                "{} has not healed",
                self.outside.topology.name_of(self.hosts[*machine].place())
            ));
        }
        let ahead = self
            .members()
            .flat_map(Host::bounds)
            .map(|(_, bound)| bound)
            .max()
            .unwrap_or_default();
        for host in self.members() {
            let name = self.outside.topology.name_of(host.place());
            for (group, evaluated) in host.bounds().filter(|(_, evaluated)| *evaluated < ahead) {
                let what = if group == GroupId::ROOT {
                    String::new()
                } else {
                    format!(" {group}")
                };
                awaited.push(format!(
                    "{name} has evaluated{what} to {evaluated}, {} ms behind the furthest; {}",
                    ahead.unix_millis() - evaluated.unix_millis(),
                    host.standing(group, time_us)
                ));
            }
            if !host.is_running() {
                awaited.push(format!("{name} is not running"));
            }
        }
        awaited
    }

    /// Shows the whole database several times, so that each replica is part of it at least once.
    fn show_contents(&self, replicas: &[ReplicaTrace], on_end: &mut dyn FnMut(NodeId, &Content)) {
        let topology = &self.outside.topology;
        let mut groups = BTreeMap::<GroupId, Vec<(&Host, Hlc)>>::new();
        for replica in replicas {
            let host = &self.hosts[topology.node_of(replica.node).expect("a machine has made the trace")];
            if self.is_sick(host.place()) {
                continue;
            }
            // The versions of a group may lag its node where no record lies between.
            let reached = host
                .bounds()
                .find(|(group, _)| *group == replica.group && *group != GroupId::ROOT);
            groups
                .entry(replica.group)
                .or_default()
                .push((host, reached.map_or(replica.end, |(_, bound)| bound)));
        }
        if topology
            .layout()
            .is_some_and(|layout| groups.len() < layout.map().all().len())
        {
            return;
        }
        for turn in 0..groups.values().map(Vec::len).max().unwrap_or_default() {
            let chosen: Vec<_> = groups
                .iter()
                .map(|(group, hosts)| (*group, hosts[turn % hosts.len()]))
                .collect();
            let (_, (last, at)) = *chosen
                .iter()
                .min_by_key(|(_, (_, bound))| *bound)
                .expect("there is a group");
            let parts: Option<Vec<_>> = chosen
                .iter()
                .map(|(group, (host, _))| host.entries(*group, at))
                .collect();
            if let Some(parts) = parts {
                on_end(
                    last.id(),
                    &Content {
                        at,
                        entries: parts.concat(),
                    },
                );
            }
        }
    }
}
