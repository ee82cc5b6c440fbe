//! Calibrated machines: each node is a process with the threads of a real one.
//!
//! Work becomes a [`Job`] of a thread, and takes effect when the scheduler has let that thread work
//! off its cost. This module knows threads, timers and disks. `host/threads.rs` carries the jobs
//! out. See `docs/reference/scenarios.md#worldmachine`; tests are in `tests/calibrated.rs`.

use std::sync::Arc;

use plimsoll_engine::engine::{Input, Question, Work};
use plimsoll_protocol::SyncMark;
use plimsoll_workload::random::{Seed, Stream};
use plimsoll_workload::trial::Thread;

use super::caller::Caller;
use super::event::Event;
use super::outside::Packet;
use crate::calibration::{Calibration, Effort, Price};
use crate::cost::{ns, us};
use crate::port::{ClientRequest, ClientResponse};
use crate::queue::Queue;
use crate::scenario::{Layout, Scenario, SlowPart};
use crate::scheduler::Scheduler;

/// The threads of each process, in the order of their numbers.
const THREADS: [Thread; 6] = [
    Thread::Network,
    Thread::Protocol,
    Thread::Log,
    Thread::Executor,
    Thread::Flush,
    Thread::Clients,
];

/// The process of all clients. Those of the hosts follow it.
const CLIENTS: usize = 0;

/// A thread with this many jobs takes no frame, as a full buffer takes none.
const WAITING_MAX: usize = 4_096;

/// The rule by which a real log syncs less often while records keep all cores busy. The values are
/// those of the library's `runtime/threads/log.rs`.
const SYNC_EVERY_US: u64 = 2_000;
const RECORD_COSTS_US: u64 = 45;
const JUDGED_EVERY_US: u64 = 20_000;

/// The quantile of syncs above which the whole disk is taken to stall.
const STALLS_FROM: f64 = 0.99;

/// What a thread of a node does.
pub(super) enum Job {
    /// Receives an input from the network. The protocol will have this effort with it.
    Receive(Effort, Input<Caller>),
    /// Sends a frame to the node at this place.
    Send(usize, Packet),
    /// Sends an answer to this client.
    Respond(usize, ClientResponse),
    /// Receives the call of a handle. The engine takes it with those that wait behind it.
    Call,
    Step(Input<Caller>),
    Work(Work),
    Read(Question<Caller>),
    /// Takes all writes that wait for the log.
    Gather,
    /// Hands this many bytes to the disk, which are the writes up to this mark.
    Sync(SyncMark, usize),
    /// Learns that they are durable.
    Synced,
    /// Hands this many bytes of versions to the disk.
    Flush(usize),
}

/// A job, and whose it is.
#[allow(clippy::large_enum_variant, reason = "most are jobs, and a box would cost each one")]
pub(super) enum Owned {
    Host(usize, Job),
    /// A client sends a request to the node at this place.
    Request(usize, ClientRequest),
    /// This client receives an answer.
    Response(usize, ClientResponse),
}

/// What a node has not handed to its disk yet, and how its log is paced.
#[derive(Default)]
pub(super) struct Backlog {
    /// The last write that waits for the log, with the records and bytes of all that wait.
    pub(super) mark: Option<SyncMark>,
    pub(super) records: u64,
    pub(super) bytes: usize,
    /// Whether the log is between the first write of a group and the end of its sync.
    pub(super) is_busy: bool,
    /// Records that were evaluated since the last flush.
    pub(super) unflushed: u64,
    began_us: u64,
    synced_us: u64,
    /// Since when records are counted, and how many there were.
    counted: (u64, u64),
    is_loaded: bool,
}

/// What one thread of a calibrated machine did between the warm-up and the end of the load.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ThreadSummary {
    /// Its node, as a place in [`Run::nodes`](super::Run::nodes); `None` for clients.
    pub node: Option<usize>,
    /// Its kind.
    pub thread: Thread,
    /// The work that it was given.
    pub effort: Effort,
    /// The share of the time in which it worked.
    pub share: f64,
}

/// All machines of a world.
pub(super) struct Machines {
    /// The moment of the event that the world handles.
    pub(super) now_us: u64,
    pub(super) layout: Layout,
    /// The thread that sends and receives. It is the protocol's, unless the calibration was made with a
    /// release that had another one.
    pub(super) network: Thread,
    /// By host.
    pub(super) backlogs: Vec<Backlog>,
    scheduler: Scheduler<Owned>,
    calibration: Arc<Calibration>,
    cores: usize,
    random: Stream,
}

impl Machines {
    /// The machines of a scenario, without nodes so far; `None` if it names no calibration.
    pub(super) fn new(scenario: &Scenario, seed: Seed) -> Option<Self> {
        let (world, config) = (&scenario.world, scenario.world.machine.as_ref()?);
        let calibration = Arc::clone(&config.calibration.costs);
        let counted_us = us(world.warm_up_s * 1e3)..us(world.load_s * 1e3);
        let mut machines = Self {
            now_us: 0,
            layout: config.layout,
            network: if calibration.quic.contains_key(&Thread::Network) {
                Thread::Network
            } else {
                Thread::Protocol
            },
            backlogs: Vec::new(),
            scheduler: Scheduler::new(&calibration.probes, counted_us, seed.stream("scheduler")),
            calibration,
            cores: config.core_count(),
            random: seed.stream("machines"),
        };
        machines.scheduler.add_machine(machines.cores);
        machines.add_process();
        Some(machines)
    }

    fn add_process(&mut self) {
        let prices = match self.layout {
            Layout::Embedded => &self.calibration.embedded,
            Layout::Apart | Layout::Together => &self.calibration.quic,
        };
        let prices = THREADS.map(|thread| prices.get(&thread).copied().unwrap_or_default());
        let prices = prices.map(|price| Price::new(price.parts().map(|us| us / self.calibration.usable)));
        self.scheduler.add_process(&prices);
    }

    /// Makes sure that a host has its process.
    pub(super) fn add_host(&mut self, host: usize) {
        while self.backlogs.len() <= host {
            if self.layout == Layout::Apart {
                self.scheduler.add_machine(self.cores);
            }
            self.add_process();
            self.backlogs.push(Backlog::default());
        }
    }

    /// How far the ticks of a node are shifted at a start. Replicas of one process are spread evenly
    /// over a tick, as the library spreads them.
    pub(super) fn phase_us(&mut self, host: usize, nodes: usize, tick_us: u64) -> u64 {
        match self.layout {
            Layout::Embedded => tick_us * host as u64 / nodes as u64,
            Layout::Apart | Layout::Together => self.random.below(tick_us.max(1)),
        }
    }

    /// Gives a job to a thread of a host.
    pub(super) fn post(&mut self, host: usize, thread: Thread, effort: Effort, job: Job) {
        let job = Owned::Host(host, job);
        self.scheduler.post(self.now_us, number(host + 1, thread), effort, job);
    }

    /// Gives a job to the thread of the clients.
    pub(super) fn post_to_clients(&mut self, job: Owned) {
        let thread = number(CLIENTS, Thread::Clients);
        self.scheduler.post(self.now_us, thread, Effort::items(1), job);
    }

    /// Gives a host an input from outside, by way of its network thread if it has one.
    pub(super) fn receive(&mut self, host: usize, effort: Effort, input: Input<Caller>) {
        match self.layout != Layout::Embedded && self.network == Thread::Network {
            true => self.post(host, Thread::Network, effort, Job::Receive(effort, input)),
            false => self.post(host, Thread::Protocol, effort, Job::Step(input)),
        }
    }

    /// Whether a host has so much to do that it loses frames.
    pub(super) fn is_flooded(&self, host: usize) -> bool {
        let waiting = |thread| self.scheduler.waiting(number(host + 1, thread));
        waiting(Thread::Network) + waiting(Thread::Protocol) >= WAITING_MAX
    }

    /// See [`Scheduler::on_due`].
    pub(super) fn on_due(&mut self, thread: u16) -> Option<Owned> {
        self.scheduler.on_due(self.now_us, thread.into())
    }

    /// See [`Scheduler::go_on`].
    pub(super) fn go_on(&mut self, thread: u16) {
        self.scheduler.go_on(thread.into());
    }

    /// Puts the moments into the queue that the scheduler has asked for.
    pub(super) fn plan(&mut self, queue: &mut Queue<Event>) {
        for (due_us, thread) in self.scheduler.dues.drain(..) {
            queue.push(due_us, Event::Thread { thread: thread as u16 });
        }
    }

    /// Draws how late a timer wakes its thread. The scheduler adds the start of the core.
    pub(super) fn late_us(&mut self) -> u64 {
        let probes = &self.calibration.probes;
        (probes.timer_us.at(self.random.unit()) - probes.wake_us.at(0.5)).max(0.0) as u64
    }

    /// Until when the log of a host waits for more writes; `None` if it does not.
    pub(super) fn gathers_until_us(&mut self, host: usize) -> Option<u64> {
        let backlog = &mut self.backlogs[host];
        let (since_us, records) = backlog.counted;
        if self.now_us - since_us >= JUDGED_EVERY_US {
            backlog.is_loaded = RECORD_COSTS_US * records / self.cores as u64 > self.now_us - since_us;
            backlog.counted = (self.now_us, 0);
        }
        Some(backlog.began_us + SYNC_EVERY_US).filter(|until_us| backlog.is_loaded && *until_us > self.now_us)
    }

    /// The log of a host begins to write all that waits.
    pub(super) fn write_group(&mut self, host: usize) {
        let backlog = &mut self.backlogs[host];
        let mark = backlog.mark.take().expect("a write has woken the log");
        let (records, bytes) = (std::mem::take(&mut backlog.records), std::mem::take(&mut backlog.bytes));
        backlog.began_us = self.now_us;
        backlog.counted.1 += records;
        self.post(host, Thread::Log, Effort::step(records), Job::Sync(mark, bytes));
    }

    /// Draws how long a host waits for its disk. That depends on how many others sync there, and
    /// it ends no sooner than they do.
    pub(super) fn sync_ns(&mut self, host: usize, bytes: usize) -> u64 {
        let probes = &self.calibration.probes;
        let sharing = match self.layout {
            Layout::Apart => &self.backlogs[host..=host],
            Layout::Together | Layout::Embedded => &self.backlogs,
        };
        let others = sharing.iter().filter(|other| other.synced_us > self.now_us).count();
        let busy_us = sharing.iter().map(|other| other.synced_us).fold(self.now_us, u64::max) - self.now_us;
        let mut share = self.random.unit();
        // One stall of the disk is in the samples of all its writers, so only one of them draws it.
        if share > STALLS_FROM && self.random.below(others as u64 + 1) > 0 {
            share = STALLS_FROM;
        }
        let whole_us = probes.sync_us[others.min(probes.sync_us.len() - 1)].at(share);
        // The probe includes what the scheduler charges: the processor time, and the wake.
        let waits_us = (whole_us - probes.sync_cpu_us - probes.wake_us.at(0.5)).max(0.0);
        let waits_ns = ns(waits_us + probes.sync_kib_us * bytes as f64 / 1_024.0).max(busy_us * 1_000);
        self.backlogs[host].synced_us = self.now_us + waits_ns / 1_000;
        waits_ns
    }

    /// The process of a host has ended.
    pub(super) fn kill(&mut self, host: usize) {
        self.scheduler.kill(self.now_us, host + 1);
        self.backlogs[host] = Backlog::default();
    }

    /// The process of a host stands still until then.
    pub(super) fn pause(&mut self, host: usize, until_us: u64) {
        self.scheduler.stop(host + 1, until_us);
    }

    /// Slows down a part of a host. Returns whether that part is one of the scheduler.
    pub(super) fn slow(&mut self, host: usize, part: SlowPart, factor: f64) -> bool {
        match part {
            SlowPart::Cpu => self.scheduler.slow(host + 1, factor),
            SlowPart::Quota => self.scheduler.ration(host + 1, factor),
            SlowPart::Link | SlowPart::Disk | SlowPart::Thunk => return false,
        }
        true
    }

    /// What the threads did that had any work.
    pub(super) fn summaries(&self) -> Vec<ThreadSummary> {
        let summary = |process: usize, thread| {
            let (node, (effort, share)) = (process.checked_sub(1), self.scheduler.used(number(process, thread)));
            ThreadSummary {
                node,
                thread,
                effort,
                share,
            }
        };
        let all = (0..=self.backlogs.len()).flat_map(|process| THREADS.map(|thread| summary(process, thread)));
        all.filter(|one| one.share > 0.0).collect()
    }
}

/// The number by which the scheduler knows a thread.
fn number(process: usize, thread: Thread) -> usize {
    process * THREADS.len() + thread as usize
}
