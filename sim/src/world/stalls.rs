//! Finds stalls: long times in which clients submit to a healthy majority, and nothing is committed.
//!
//! Each group has a clock, which restarts when a transaction in that group gets its outcome. It runs
//! while a healthy member is asked for such a transaction and no [excuse](super::excuses) holds. A
//! further clock judges the cluster as a whole, and more leniently: any outcome restarts it, it stands
//! while any group has an excuse, and a node has time to catch up after each start.
//!
//! A *strict* run also wants each healthy node to become ready. Its load has a light tail, in which no
//! further fault is caused, and which lasts until all clocks have shown progress or run out.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::rc::Rc;

use plimsoll::id::{GroupId, NodeId};
use plimsoll::time::Hlc;
use plimsoll_core::thunk::build::Build;
use plimsoll_engine::engine::RESIGN_PATIENCE;
use plimsoll_protocol::node::Standing;

use super::excuses::Excuse;
use super::host::{Host, is_ready};
use super::outcome::Pauses;
use super::{Phase, SAMPLE_US, World};
use crate::cost::us;
use crate::port::{ClientRequest, ClientResponse, Clients, RequestBody, ResponseBody};
use crate::scenario::Scenario;
use crate::swarm::budget::{CATCHING_UP_S, Health};

/// This long without a commit is a stall. It leaves room for several failure timeouts and epoch
/// changes in a row, between distant regions that lose frames.
const STALL_US: u64 = 10_000_000;

/// Where all links lose more than this share of their frames, the time that recovery takes has a
/// long tail, so some seed would cross any limit. Such a run only has to go on afterwards.
const HEAVY_LOSS: f64 = 0.15;

/// A stream that loses one frame again and again holds up all behind it. From this delay on, it
/// counts as a poor link.
const BLOCKED_US: u64 = 2_000_000;

/// A node that has turned a transaction away counts as asked for this long.
const REFUSAL_US: u64 = 1_000_000;

/// A pause from this length on keeps the tail going, and counts as the use of an excuse.
const PAUSE_US: u64 = 1_000_000;

/// The tail has at least so many outcomes, and at most this length.
const TAIL_OUTCOMES: u64 = 8;
const TAIL_MAX_US: u64 = 60_000_000;

/// Who has made no progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Cluster,
    Group(GroupId),
    Node(NodeId),
}

/// One stall, in virtual microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stall {
    subject: Subject,
    since_us: u64,
    noticed_us: u64,
}

impl Stall {
    /// Whether the lenient clock has found it.
    pub(crate) fn is_of_cluster(&self) -> bool {
        self.subject == Subject::Cluster
    }
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const ASKED: &str = "clients submitted to a healthy, connected majority";
        let (what, although) = match self.subject {
            Subject::Cluster => ("nothing was committed".to_owned(), ASKED),
            Subject::Group(GroupId::ROOT) => ("no transaction got an outcome".to_owned(), ASKED),
            Subject::Group(group) => (format!("nothing was committed in {group}"), ASKED),
            Subject::Node(node) => (format!("{node} was not ready"), "it belonged to a healthy majority"),
        };
        write!(
            f,
            "{what} from {:.1} s to {:.1} s, although {although} for {} s of that time",
            self.since_us as f64 / 1e6,
            self.noticed_us as f64 / 1e6,
            STALL_US / 1_000_000
        )
    }
}

#[derive(Clone, Copy, Default)]
struct Clock {
    /// When there was progress last.
    since_us: u64,
    /// How much of the time since then counts.
    stalled_us: u64,
    /// The same, including times of heavy loss.
    unexcused_us: u64,
    /// When progress was awaited last, excused or not, and for how long since there was any.
    awaited_at_us: u64,
    awaited_us: u64,
}

/// A submission at a node.
struct Asked {
    node: usize,
    groups: Vec<GroupId>,
    /// When it stops counting.
    until_us: u64,
}

/// Watches the submissions of clients and their answers.
pub(super) struct StallMonitor {
    /// `None` if the faults are such that the cluster owes no progress.
    health: Option<Health>,
    pub(super) is_strict: bool,
    deadline_us: u64,
    /// When the last submission has arrived.
    asked_us: u64,
    /// The unanswered submissions by call, and those that were answered without an outcome.
    pending: BTreeMap<u64, Asked>,
    refused: Vec<Asked>,
    /// When each node was last seen down, paused or behind a blocked stream. The plan of faults does
    /// not say that: deploys and damage restart nodes too.
    down_us: BTreeMap<usize, u64>,
    /// How far each node had evaluated at the last sample.
    evaluated: BTreeMap<NodeId, Option<Hlc>>,
    clocks: BTreeMap<Subject, Clock>,
    used: BTreeSet<Excuse>,
    /// When all links lose many frames, in microseconds.
    heavy_loss_us: Range<u64>,
    /// The latest switch that any node has shown: its number, and its build.
    active: Option<(u32, Build)>,
    pub(super) pauses: Pauses,
    /// How many outcomes there were since the tail could have ended first.
    tail_outcomes: u64,
    stalls: Rc<RefCell<Vec<Stall>>>,
}

impl StallMonitor {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let faults = &scenario.faults;
        let mut heavy_loss_us = 0..0;
        if faults.loss > HEAVY_LOSS {
            // Loss that never ends is left to the clocks, since nothing else would judge it.
            heavy_loss_us = us(faults.from_s * 1e3)..faults.until_s.map_or(0, |until_s| us(until_s * 1e3));
        }
        Self {
            health: Health::of(scenario),
            is_strict: scenario.checks.strict,
            deadline_us: us(scenario.workload.deadline_ms),
            asked_us: 0,
            pending: BTreeMap::new(),
            refused: Vec::new(),
            down_us: BTreeMap::new(),
            evaluated: BTreeMap::new(),
            clocks: BTreeMap::new(),
            used: BTreeSet::new(),
            heavy_loss_us,
            active: None,
            pauses: Pauses::default(),
            tail_outcomes: 0,
            stalls: Rc::default(),
        }
    }

    pub(super) fn on_request(&mut self, time_us: u64, hosts: &[Host], node: usize, request: &ClientRequest) {
        // After a rollback, clients of the other build call thunks that no node has any more. Such a
        // call can never commit, however sound the cluster is.
        if let RequestBody::Submit { call, .. } = &request.body
            && hosts.iter().any(|host| host.has_thunk(&call.thunk))
        {
            let host = &hosts[node];
            let asked = Asked {
                node: host.place(),
                groups: host.groups_of(&request.body),
                until_us: time_us + self.deadline_us,
            };
            self.pending.insert(request.call, asked);
            self.asked_us = time_us;
        }
    }

    pub(super) fn on_response(&mut self, time_us: u64, response: &ClientResponse) {
        match (self.pending.remove(&response.call), &response.body) {
            (Some(asked), ResponseBody::Settled(_)) => {
                self.tail_outcomes += 1;
                for subject in asked.groups.into_iter().map(Subject::Group).chain([Subject::Cluster]) {
                    self.on_progress(subject, time_us);
                }
            }
            (Some(asked), answer) => {
                tracing::debug!(place = asked.node, ?answer, "a submission has got no outcome");
                self.refused.push(Asked {
                    until_us: time_us + REFUSAL_US,
                    ..asked
                });
            }
            (None, _) => {}
        }
    }

    fn on_progress(&mut self, subject: Subject, since_us: u64) {
        let restarted = Clock {
            since_us,
            ..Clock::default()
        };
        let ended = self.clocks.insert(subject, restarted).unwrap_or_default();
        if matches!(subject, Subject::Group(_)) && ended.unexcused_us > 0 {
            self.pauses.lengths_us.push(ended.unexcused_us);
        }
    }

    pub(super) fn has_commit_since(&self, time_us: u64) -> bool {
        self.clocks.get(&Subject::Cluster).map_or(0, |clock| clock.since_us) >= time_us
    }

    /// Whether the plan of faults spares every node during this time.
    pub(super) fn is_calm(&self, from_us: u64, for_us: u64) -> bool {
        let mut moments_us = (from_us..=from_us + for_us).step_by(SAMPLE_US as usize);
        let health = self.health.as_ref();
        health.is_some_and(|health| moments_us.all(|at_us| health.impaired_at(at_us as f64 / 1e6).is_empty()))
    }

    /// Whether no node has been impaired or down for so long.
    pub(super) fn has_been_calm(&self, time_us: u64, for_us: u64) -> bool {
        let from_us = time_us.saturating_sub(for_us);
        self.is_calm(from_us, time_us - from_us) && self.down_us.values().all(|at_us| *at_us < from_us)
    }

    /// Whether every group keeps its majority without these nodes.
    pub(super) fn can_spare(&self, nodes: &BTreeSet<usize>) -> bool {
        let health = self.health.as_ref();
        health.is_some_and(|health| health.has_majorities(nodes))
    }

    /// Gives a cluster that waits for its operator its full time again.
    pub(super) fn forgive(&mut self) {
        self.clocks.entry(Subject::Cluster).or_default().stalled_us = 0;
    }

    /// The nodes that are cut off now, or were down or paused within `grace_us`. Only these can
    /// excuse a stall.
    fn absent(&self, health: &Health, time_us: u64, grace_us: u64) -> BTreeSet<usize> {
        let mut absent = health.absent_at(time_us as f64 / 1e6);
        let down = self.down_us.iter().filter(|(_, at_us)| time_us < **at_us + grace_us);
        absent.extend(down.map(|(node, _)| node));
        absent
    }
}

impl<C: Clients> World<C> {
    /// Returns a list that the run fills with its stalls.
    pub(crate) fn note_stalls(&self) -> Rc<RefCell<Vec<Stall>>> {
        Rc::clone(&self.stalls.stalls)
    }

    /// Called at every sample.
    pub(super) fn look_for_a_stall(&mut self, time_us: u64) {
        let members = Vec::from_iter(self.members().map(Host::place));
        self.note_down_nodes(time_us, &members);
        let (monitor, hosts) = (&mut self.stalls, &self.hosts);
        monitor.pending.retain(|_, asked| hosts[asked.node].is_running());
        monitor.refused.retain(|asked| time_us < asked.until_us);
        if monitor.is_strict {
            self.note_ready_nodes(time_us, &members);
            self.stop_laggards(time_us, &members);
        }
        self.note_active_build(time_us);
        let awaited = self.awaited_progress(time_us, &members);
        let mut of_groups = awaited
            .iter()
            .filter(|(subject, _)| matches!(subject, Subject::Group(_)));
        if of_groups.any(|(_, excuse)| excuse.is_some()) {
            self.stalls.pauses.excused_us += SAMPLE_US;
        }
        for (subject, excuse) in awaited {
            self.run_clock(time_us, subject, excuse);
        }
    }

    /// A bad build crashes every node that could be asked, so the monitor remembers it.
    fn note_active_build(&mut self, time_us: u64) {
        if self.outside.poison_call.is_none() {
            return;
        }
        let shown = self.hosts.iter().filter_map(|host| host.inspect(time_us)?.1.active);
        let known = shown
            .map(|active| (active.switches, active.build))
            .chain(self.stalls.active);
        self.stalls.active = known.max_by_key(|(switches, _)| *switches);
    }

    /// The build that was last seen to be active.
    pub(super) fn last_active_build(&self) -> Option<Build> {
        self.stalls.active.map(|(_, build)| build)
    }

    /// A node that is behind but goes on evaluating is only slow. That is no help to a rollback, which
    /// waits for readiness.
    fn note_ready_nodes(&mut self, time_us: u64, members: &[usize]) {
        let may_be_slow = !self.is_rolling_back();
        for host in members.iter().map(|node| &self.hosts[*node]) {
            let before = self.stalls.evaluated.insert(host.id(), host.evaluated());
            let goes_on = may_be_slow && before.flatten() < host.evaluated();
            let Some((standing, _)) = host.inspect(time_us) else {
                continue;
            };
            if is_ready(&standing) || goes_on && matches!(standing, Standing::Behind { .. }) {
                self.stalls.on_progress(Subject::Node(host.id()), time_us);
            } else {
                tracing::debug!(node = %host.id(), ?standing, bounds = ?Vec::from_iter(host.bounds()), "a node is not ready");
            }
        }
    }

    /// A process stops after a while even if it has not resigned. Here only one does whose replica is
    /// too far behind to answer its calls, so that any other long resignation counts as a stall.
    fn stop_laggards(&mut self, time_us: u64, members: &[usize]) {
        for node in members {
            let host = &mut self.hosts[*node];
            let clock = self.stalls.clocks.get(&Subject::Node(host.id()));
            if clock.is_some_and(|clock| clock.since_us + (RESIGN_PATIENCE.as_micros() as u64) < time_us) {
                host.stop_if_behind(time_us, &mut self.outside);
            }
        }
    }

    /// A node that a call of its program has crashed does not count as down: that is the fault which
    /// the cluster must get over.
    fn note_down_nodes(&mut self, time_us: u64, members: &[usize]) {
        let is_blocked = |from: usize, to: &usize| self.outside.network.drained_us(from, *to) > time_us + BLOCKED_US;
        let is_down = |host: &&Host| match members.contains(&host.place()) {
            true if members.iter().any(|to| is_blocked(host.place(), to)) => true,
            true => !host.is_up(time_us) && !host.has_ended_itself(),
            false => self.is_given_up(host),
        };
        let nodes = self.hosts[..self.outside.topology.node_count()].iter();
        let down = Vec::from_iter(nodes.filter(is_down).map(|host| (host.place(), time_us)));
        self.stalls.down_us.extend(down);
    }

    /// Who should have made progress since the last sample and has not, each with its excuse.
    fn awaited_progress(&self, time_us: u64, members: &[usize]) -> BTreeMap<Subject, Option<Excuse>> {
        let (monitor, mut awaited) = (&self.stalls, BTreeMap::new());
        let Some(health) = &monitor.health else {
            return awaited;
        };
        let is_still = |subject: &Subject| {
            let clock = monitor.clocks.get(subject);
            clock.is_none_or(|clock| clock.since_us + SAMPLE_US <= time_us)
        };
        // The clients of a node that is merely slow are owed nothing, but it counts for a majority.
        let hindered = health.impaired_at(time_us as f64 / 1e6);
        let asked_among = |absent: &BTreeSet<usize>| {
            let impaired = &(absent | &hindered);
            let (all, stranded) = (
                monitor.pending.values().chain(&monitor.refused),
                self.stranded_by(impaired),
            );
            let is_healthy = |node| members.contains(node) && !impaired.contains(node) && !stranded.contains(node);
            let open = all.filter(|asked| time_us < asked.until_us && is_healthy(&asked.node));
            BTreeSet::from_iter(open.map(|asked| &asked.groups))
        };
        let all_groups = Vec::from_iter(self.outside.topology.groups());
        let catching_up = monitor.absent(health, time_us, us(CATCHING_UP_S * 1e3));
        if is_still(&Subject::Cluster) && !asked_among(&catching_up).is_empty() {
            awaited.insert(Subject::Cluster, self.excuse_for(&all_groups, health, &catching_up));
        }
        let absent = monitor.absent(health, time_us, SAMPLE_US);
        for groups in asked_among(&absent) {
            for subject in groups.iter().copied().map(Subject::Group).filter(is_still) {
                // One transaction without an excuse is enough.
                let excuse = self.excuse_for(groups, health, &absent);
                awaited.insert(
                    subject,
                    awaited.get(&subject).map_or(excuse, |other| excuse.min(*other)),
                );
            }
        }
        let impaired = &absent | &hindered;
        let unhealthy = &impaired | &self.stranded_by(&impaired);
        let healthy = self.members().filter(|host| !unhealthy.contains(&host.place()));
        for host in healthy.filter(|host| monitor.is_strict && is_still(&Subject::Node(host.id()))) {
            // A rollback of a bad build waits for the other nodes.
            let holds = |excuse: &Excuse| *excuse != Excuse::BadBuild || self.has_bad_build(host);
            let excuse = self.excuse_for(&all_groups, health, &absent).filter(holds);
            awaited.insert(Subject::Node(host.id()), excuse);
        }
        awaited
    }

    fn run_clock(&mut self, time_us: u64, subject: Subject, excuse: Option<Excuse>) {
        let monitor = &mut self.stalls;
        let clock = monitor.clocks.entry(subject).or_default();
        (clock.awaited_at_us, clock.awaited_us) = (time_us, clock.awaited_us + SAMPLE_US);
        if let Some(excuse) = excuse {
            let counts = monitor.is_strict && matches!(subject, Subject::Group(_)) && clock.awaited_us >= PAUSE_US;
            if counts && monitor.used.insert(excuse) {
                self.count(excuse.name());
            }
            return;
        }
        clock.unexcused_us += SAMPLE_US;
        if monitor.heavy_loss_us.contains(&time_us) {
            return;
        }
        clock.stalled_us += SAMPLE_US;
        if clock.stalled_us == STALL_US {
            monitor.stalls.borrow_mut().push(Stall {
                subject,
                since_us: clock.since_us,
                noticed_us: time_us,
            });
            self.count(match subject {
                Subject::Cluster => "stall",
                Subject::Group(_) => "group-stall",
                Subject::Node(_) => "never-ready",
            });
        }
    }

    /// Called at every sample. Ends the tail once it has shown what it can, and moves the run's limit
    /// along with it.
    pub(super) fn look_for_the_end_of_the_tail(&mut self, time_us: u64) {
        if self.phase != Phase::Tail || self.is_sickness_young(time_us) {
            self.stalls.tail_outcomes = 0;
        }
        if self.phase != Phase::Tail {
            return;
        }
        self.limit_us += SAMPLE_US;
        let monitor = &self.stalls;
        let is_paused = |clock: &Clock| clock.awaited_us >= PAUSE_US && time_us < clock.awaited_at_us + PAUSE_US;
        let has_progress = monitor.tail_outcomes >= TAIL_OUTCOMES
            && !monitor.clocks.values().any(is_paused)
            && !self.is_rolling_back();
        // The clients may only read, or have come to the end of a timetable.
        let is_idle = time_us >= self.load_us.max(monitor.asked_us) + STALL_US;
        let has_verdict = is_idle || monitor.health.is_none() || !monitor.stalls.borrow().is_empty();
        if has_progress || has_verdict || time_us >= self.load_us + TAIL_MAX_US {
            self.end_load();
        }
    }
}
