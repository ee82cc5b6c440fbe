//! Finds stalls: long times in which clients submit to a healthy majority, and nothing is committed.
//!
//! The clock of a stall restarts whenever a submitted transaction gets its outcome. It stands still
//! while some group lacks a healthy majority, and while no healthy member has been asked, so neither
//! an outage beyond the [budget](crate::swarm::budget) nor a client that waits for a dead node counts.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use super::host::Host;
use super::rot::Rot;
use super::{SAMPLE_US, World};
use crate::cost::us;
use crate::port::{ClientRequest, ClientResponse, Clients, RequestBody, ResponseBody};
use crate::scenario::Scenario;
use crate::swarm::budget::{CATCHING_UP_S, Health};

/// This long without a commit is a stall. It leaves room for several failure timeouts and epoch
/// changes in a row, between distant regions that lose a fifth of their frames.
const STALL_US: u64 = 10_000_000;

/// A stream that loses one frame again and again holds up all behind it. From this delay on, it
/// counts as a poor link.
const BLOCKED_US: u64 = 2_000_000;

/// A node that has turned a transaction away counts as asked for this long.
const REFUSAL_US: u64 = 1_000_000;

/// The name of a stall among the counts of faults and their consequences.
pub(crate) const STALL: &str = "stall";

/// One stall, in virtual microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stall {
    last_commit_us: u64,
    noticed_us: u64,
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "nothing was committed from {:.1} s to {:.1} s, although clients submitted to a healthy, connected \
             majority for {} s of that time",
            self.last_commit_us as f64 / 1e6,
            self.noticed_us as f64 / 1e6,
            STALL_US / 1_000_000
        )
    }
}

/// Watches the submissions of clients and their answers.
pub(super) struct StallMonitor {
    /// `None` if the faults are such that the cluster owes no progress.
    health: Option<Health>,
    deadline_us: u64,
    /// The unanswered submissions by call, each with its node and the time of its arrival.
    pending: BTreeMap<u64, (usize, u64)>,
    /// When each node last answered a submission without an outcome.
    refused_us: BTreeMap<usize, u64>,
    /// When each node was last seen down, paused or behind a blocked stream. The plan of faults does
    /// not say that: deploys and damage restart nodes too.
    down_us: BTreeMap<usize, u64>,
    last_commit_us: u64,
    /// How much of the time since then counts.
    stalled_us: u64,
    stalls: Rc<RefCell<Vec<Stall>>>,
}

impl StallMonitor {
    pub(super) fn new(scenario: &Scenario) -> Self {
        Self {
            health: Health::of(scenario),
            deadline_us: us(scenario.workload.deadline_ms),
            pending: BTreeMap::new(),
            refused_us: BTreeMap::new(),
            down_us: BTreeMap::new(),
            last_commit_us: 0,
            stalled_us: 0,
            stalls: Rc::default(),
        }
    }

    pub(super) fn on_request(&mut self, time_us: u64, node: usize, request: &ClientRequest) {
        if let RequestBody::Submit { .. } = request.body {
            self.pending.insert(request.call, (node, time_us));
        }
    }

    pub(super) fn on_response(&mut self, time_us: u64, response: &ClientResponse) {
        match (self.pending.remove(&response.call), &response.body) {
            (Some(_), ResponseBody::Settled(_)) => (self.last_commit_us, self.stalled_us) = (time_us, 0),
            (Some((node, _)), _) => drop(self.refused_us.insert(node, time_us)),
            (None, _) => {}
        }
    }

    pub(super) fn has_commit_since(&self, time_us: u64) -> bool {
        self.last_commit_us >= time_us
    }

    /// Whether the plan of faults spares every node during this time.
    pub(super) fn is_calm(&self, from_us: u64, for_us: u64) -> bool {
        let mut moments_us = (from_us..=from_us + for_us).step_by(SAMPLE_US as usize);
        let health = self.health.as_ref();
        health.is_some_and(|health| moments_us.all(|at_us| health.impaired_at(at_us as f64 / 1e6).is_empty()))
    }

    /// Notes that the cluster waits for its operator, as the manual allows.
    pub(super) fn excuse(&mut self) {
        self.stalled_us = 0;
    }

    /// Whether the cluster owes a commit now: it has its majorities, and a healthy member is asked.
    fn is_commit_due(&self, time_us: u64, members: &[usize], rot: Option<&Rot>) -> bool {
        let Some(health) = &self.health else { return false };
        let is_within = |since_us: &u64, span_us: u64| time_us < since_us + span_us;
        let mut impaired = health.impaired_at(time_us as f64 / 1e6);
        let was_down = |node: &&usize| {
            self.down_us
                .get(node)
                .is_some_and(|at| is_within(at, us(CATCHING_UP_S * 1e3)))
        };
        impaired.extend(members.iter().filter(was_down));
        impaired.extend(rot.map(|rot| rot.stranded_by(&impaired)).unwrap_or_default());
        let waiting = self.pending.values().filter(|(_, at)| is_within(at, self.deadline_us));
        let refusing = self.refused_us.iter().filter(|(_, at)| is_within(at, REFUSAL_US));
        let mut asked = waiting.map(|(node, _)| node).chain(refusing.map(|(node, _)| node));
        health.has_majorities(&impaired) && asked.any(|node| members.contains(node) && !impaired.contains(node))
    }
}

impl<C: Clients> World<C> {
    /// Returns a list that the run fills with its stalls.
    pub(crate) fn note_stalls(&self) -> Rc<RefCell<Vec<Stall>>> {
        Rc::clone(&self.stalls.stalls)
    }

    /// Called at every sample.
    pub(super) fn look_for_a_stall(&mut self, time_us: u64) {
        let (monitor, nodes) = (&mut self.stalls, &self.hosts[..self.outside.topology.node_count()]);
        let down = nodes.iter().filter(|host| !host.is_up(time_us) || host.has_diverged());
        monitor.down_us.extend(down.map(|host| (host.place(), time_us)));
        monitor.pending.retain(|_, (node, _)| nodes[*node].is_running());
        if time_us < monitor.last_commit_us + SAMPLE_US {
            return;
        }
        let members = Vec::from_iter(self.members().map(Host::place));
        let monitor = &mut self.stalls;
        let is_blocked = |from, to| self.outside.network.drained_us(from, to) > time_us + BLOCKED_US;
        let blocked = members
            .iter()
            .filter(|from| members.iter().any(|to| is_blocked(**from, *to)));
        monitor.down_us.extend(blocked.map(|node| (*node, time_us)));
        if !monitor.is_commit_due(time_us, &members, self.rot.as_ref()) {
            return;
        }
        monitor.stalled_us += SAMPLE_US;
        if monitor.stalled_us == STALL_US {
            monitor.stalls.borrow_mut().push(Stall {
                last_commit_us: monitor.last_commit_us,
                noticed_us: time_us,
            });
            self.count(STALL);
        }
    }
}
