//! A machine's worker and reader. They take turns on the executor's processor, in the order in
//! which the engine hands out the work.
//!
//! So neither ever waits for the state that they share, and the same seed gives the same order. The
//! work itself is done at once. Its result is there for others when the processor has worked off
//! the cost. Installing a snapshot is the exception: it happens at the end of its cost, so that a
//! crash may interrupt it. Whatever comes meanwhile waits.

use std::collections::VecDeque;
use std::sync::Arc;

use plimsoll::id::GroupId;
use plimsoll::key::Key;
use plimsoll_core::groups::Layout;
use plimsoll_core::handoff::Batch;
use plimsoll_core::record::Rules;
use plimsoll_engine::engine::{self, Answer, Done, Input, Question, Report, Work};
use plimsoll_invariants::placement::{remembered_of, start_values_in};
use plimsoll_protocol as protocol;
use plimsoll_protocol::host::News;

use super::super::event::{Event, content_of};
use super::super::outside::{Noted, Outside};
use super::super::storage::{Bounds, snapshots_in};
use super::replicas::Trail;
use super::{Caller, Host};
use crate::cost::bytes_ns;

/// Work in transit to the worker or from it.
#[derive(Default)]
pub(super) struct Desk {
    /// Finished work that the engine does not know of yet, in the order in which it will be told.
    reports: VecDeque<Finished>,
    /// Tasks that wait until a snapshot is installed.
    waiting: VecDeque<Task>,
    /// The snapshots that are being installed.
    pub(super) installing: Bounds,
    /// The bytes of the pieces of a snapshot that have arrived.
    snapshot_bytes: usize,
    /// The transaction that blocks the worker because it takes long, and the work that waits for
    /// it. Empty if there is none.
    pub(super) held_up: VecDeque<Work>,
    pub(super) disk_threads: Option<super::cold::DiskThreads>,
    pub(super) done: Vec<Done<Caller>>,
}

/// A task for the worker or the reader.
pub(super) enum Task {
    Work(Work),
    Question(Question<Caller>),
}

/// Work that the processor has finished.
enum Finished {
    Report(Report),
    /// The cost of installing a snapshot is worked off.
    Install(Work),
}

impl Desk {
    /// The work that installs snapshots, if it is under way.
    pub(super) fn into_installation(self) -> Option<Work> {
        self.reports.into_iter().find_map(|finished| match finished {
            Finished::Install(work) => Some(work),
            Finished::Report(_) => None,
        })
    }
}

/// What tasks cost. A record counts in each of its groups, and a contribution that is
/// taken in or looked up counts as a read. So does each write that a runner remembers, and each
/// start value that it completes.
#[derive(Default)]
pub(super) struct Load {
    pub(super) records: usize,
    pub(super) reads: usize,
    /// How many of the reads are contributions that are taken in.
    pub(super) received: usize,
    snapshot_bytes: usize,
}

impl Load {
    pub(super) fn of(tasks: &[(GroupId, engine::Task)], layout: Option<&Arc<Layout>>) -> Self {
        let mut load = Self::default();
        for (group, task) in tasks {
            match task {
                engine::Task::Evaluate { batch, .. } => {
                    load.records += batch.records.len();
                    if let Some(layout) = layout {
                        let all = batch.records.iter().map(|(_, record)| &record.transaction);
                        load.reads += all.map(|one| remembered_of(layout, *group, one)).sum::<usize>();
                    }
                }
                engine::Task::Receive(_, given) => {
                    let completed: usize = given.iter().filter_map(|(_, given)| start_values_in(given)).sum();
                    load.reads += given.len() + completed;
                    load.received += given.len();
                }
                engine::Task::Answer(_, records) => load.reads += records.len(),
                engine::Task::Read { query, .. } => {
                    let owned = query
                        .keys
                        .iter()
                        .filter(|key| layout.is_some_and(|layout| layout.map().owner(key) == *group));
                    load.reads += owned.count() + query.ranges.len();
                }
                engine::Task::AddChunk(bytes) => load.snapshot_bytes += bytes.len(),
                _ => {}
            }
        }
        load
    }
}

pub(super) fn batches_in(work: &Work) -> Vec<(GroupId, &Batch)> {
    match work {
        Work::Tasks { tasks, .. } => Vec::from_iter(tasks.iter().filter_map(|(group, task)| match task {
            engine::Task::Evaluate { batch, .. } => Some((*group, &**batch)),
            _ => None,
        })),
        _ => Vec::new(),
    }
}

/// Adds an event to the hash of a report.
fn content_of_news(folded: u64, (group, news): &(GroupId, News)) -> u64 {
    match (*group, news) {
        (GroupId::ROOT, News::Node(protocol::Input::Evaluated(evaluated))) => {
            content_of(&(evaluated.upto, &evaluated.settlements))
        }
        (GroupId::ROOT, News::Node(protocol::Input::ChunkServed { bytes, .. })) => content_of(bytes),
        (GroupId::ROOT, news) => content_of(&format!("{news:?}")),
        (_, News::Ended(settlements)) => content_of(&(folded, group, settlements)),
        _ => content_of(&(folded, group)),
    }
}

/// Notes the transactions of a batch that nodes have submitted by themselves, or have marked.
fn note_own(batch: &Batch, noted: Option<&Noted>) {
    if let Some(noted) = noted {
        let all = batch.records.iter().map(|(at, record)| (*at, &record.transaction));
        let own = all.filter(|(_, one)| {
            let header = &one.header;
            let is_marked = header.content.is_some() || !header.placement.is_empty() || header.seed.is_some();
            // A replay would evaluate a bare call by today's rules.
            let is_marked = is_marked || header.rules < Rules::Level7;
            crate::world::is_of_nodes(one) || is_marked || one.footprint.reads.last().is_some_and(Key::is_system)
        });
        // A record that is skipped comes again without its thunk.
        own.for_each(|(at, one)| _ = noted.borrow_mut().entry(at).or_insert_with(|| one.clone()));
    }
}

impl Host {
    /// The engine hands out a task.
    pub(super) fn work(&mut self, task: Task, outside: &mut Outside) {
        if let Some(machines) = &mut outside.machines {
            return self.post_task(task, machines);
        }
        let issued_us = self.protocol.work(0);
        self.work_at(issued_us, task, outside);
    }

    pub(super) fn work_at(&mut self, issued_us: u64, task: Task, outside: &mut Outside) {
        let Some(running) = &mut self.running else {
            return;
        };
        if !running.desk.installing.is_empty() {
            running.desk.waiting.push_back(task);
            return;
        }
        let Some(task) = self.hold_up(issued_us, task, outside) else {
            return;
        };
        self.do_task(issued_us, task, outside);
    }

    pub(super) fn do_task(&mut self, issued_us: u64, mut task: Task, outside: &mut Outside) {
        if let Task::Work(work) = &task {
            self.doom(issued_us, work, outside);
        }
        let Some(running) = &mut self.running else {
            return;
        };
        self.executor.begin(issued_us);
        let prices = &outside.prices;
        match &mut task {
            Task::Question(Question::Read { query, .. }) => {
                self.executor.work(query.parts() as u64 * prices.read);
            }
            Task::Question(Question::Part { query, .. }) => {
                self.executor.work(query.parts() as u64 * prices.read);
            }
            Task::Question(Question::DryRun { .. } | Question::Trial(..)) => {
                self.executor.work(prices.evaluation);
            }
            Task::Work(Work::Tasks { tasks, .. }) => {
                for (group, task) in tasks.iter_mut() {
                    if let engine::Task::Evaluate { batch, .. } = task {
                        note_own(batch, outside.of_schedule.as_ref());
                        if let Some(faulty) = &mut outside.faulty_memory
                            && faulty.corrupt(self.place, batch)
                        {
                            outside.watcher.in_group(*group, |watcher| watcher.on_diverged(self.id));
                        }
                        if let Some(planted) = outside.planted.filter(|_| *group == GroupId::ROOT) {
                            planted.reorder(self.place, Arc::make_mut(batch));
                        }
                    } else if let (GroupId::ROOT, engine::Task::DiscardChunks) = (*group, task) {
                        running.desk.snapshot_bytes = 0;
                    }
                }
                let load = Load::of(tasks, self.storage.layout());
                running.desk.snapshot_bytes += load.snapshot_bytes;
                self.executor.work(
                    load.records as u64 * prices.evaluation
                        + load.reads as u64 * prices.read
                        + bytes_ns(load.snapshot_bytes, prices.kib),
                );
            }
            _ => {}
        }
        match task {
            Task::Work(work) if !snapshots_in(&work).is_empty() => {
                let bytes = std::mem::take(&mut running.desk.snapshot_bytes);
                let done_us = self.executor.work(bytes_ns(bytes, prices.kib));
                running.desk.installing = snapshots_in(&work);
                self.finish_at(done_us, Finished::Install(work), outside);
            }
            task => self.do_now(issued_us, task, outside),
        }
    }

    /// Lets the worker or the reader do a task.
    fn do_now(&mut self, time_us: u64, task: Task, outside: &mut Outside) {
        self.stir_caches(outside);
        let Some(running) = &mut self.running else {
            return;
        };
        let (stores, done) = (&mut running.stores, &mut running.desk.done);
        // Replicas choose differently, so their digests compare the shortcuts with the general code.
        let is_general = content_of(&(self.place as u64, time_us)).is_multiple_of(4);
        let general = is_general.then(plimsoll_core::codec::without_shortcuts);
        let worked = match task {
            Task::Work(work) => stores.worker.run(work, done),
            Task::Question(question) => stores.reader.run(question, done),
        };
        drop(general);
        if (self.is_deadly || outside.poison_call.is_some()) && stores.worker.has_ended() {
            self.has_ended_itself = !self.is_deadly;
            return self.end_and_restart(time_us, outside);
        }
        if let Err(error) = worked {
            return self.fail(time_us, &error, outside);
        }
        self.follow_up(outside);
    }

    /// Lets the worker do what can wait, and passes on all that was done.
    pub(super) fn follow_up(&mut self, outside: &mut Outside) {
        let Some(running) = &mut self.running else { return };
        running.stores.worker.run_deferred(&mut running.desk.done);
        let mut done = std::mem::take(&mut running.desk.done);
        for done in done.drain(..) {
            self.on_done(done, outside);
        }
        if let Some(running) = &mut self.running {
            running.desk.done = done;
        }
    }

    fn on_done(&mut self, done: Done<Caller>, outside: &mut Outside) {
        const ENTRIES_PER_READ: usize = 20;
        match done {
            Done::Report(report) => {
                #[cfg(test)]
                let report = outside.distorted(self.place, report);
                self.note_evaluated(&report, outside);
                outside.count_waits(&report);
                if let Some((call, running)) = outside.poison_call.as_ref().zip(self.running.as_ref()) {
                    call.note_skips(|record| running.engine.node().knows_skip_of(record));
                }
                let cost_ns = match &report {
                    Report::News { news, .. } => match &news[..] {
                        [(GroupId::ROOT, News::Node(protocol::Input::ChunkServed { bytes, .. }))] => {
                            bytes_ns(bytes.len(), outside.prices.kib)
                        }
                        _ => 0,
                    },
                    _ => 0,
                };
                let done_us = self.executor.work(cost_ns);
                self.finish_at(done_us, Finished::Report(report), outside);
            }
            Done::Answer(caller, answer) => {
                let entries = match &answer {
                    Answer::Rows(Ok(page), _) => page.found.ranges.iter().map(Vec::len).sum::<usize>(),
                    _ => 0,
                };
                let reads = (entries / ENTRIES_PER_READ) as u64;
                let at_us = self.executor.work(reads * outside.prices.read);
                self.answer(at_us, caller, answer, outside);
            }
            Done::Ask(question) => {
                let at_us = self.executor.work(0);
                self.work_at(at_us, Task::Question(question), outside);
            }
            Done::Cold(question) => self.ask_cold(question, outside),
            Done::Dump(dump) => self.dump = Some(dump.text),
            // Simulated nodes keep no captures of panics.
            Done::Try(_) | Done::Panicked(_) => {}
        }
    }

    fn finish_at(&mut self, done_us: u64, finished: Finished, outside: &mut Outside) {
        if let Some(running) = &mut self.running {
            running.desk.reports.push_back(finished);
            let (node, incarnation) = (self.machine as u16, self.incarnation);
            outside.queue.push(done_us, Event::Worked { node, incarnation });
        }
    }

    /// The worker has finished something. Returns a hash of the result.
    pub(in crate::world) fn on_worked(&mut self, time_us: u64, outside: &mut Outside) -> u64 {
        let finished = self
            .running
            .as_mut()
            .and_then(|running| running.desk.reports.pop_front());
        match finished.expect("the event was put in with it, in this incarnation") {
            Finished::Report(report) => {
                let content = match &report {
                    Report::News { news, .. } => news.iter().fold(0, content_of_news),
                    Report::Applied | Report::Repair(_) | Report::JournalSynced(_) => 0,
                    Report::Flush { flush, .. } => content_of(&flush.bound()),
                    Report::Pressure(pressure) => content_of(&format!("{pressure:?}")),
                    Report::Agenda(agenda) => content_of(&format!("{agenda:?}")),
                    Report::Trial(request, _) => content_of(request),
                    Report::Closed => unreachable!("simulated nodes crash, and never close"),
                };
                self.step(time_us, 0, Input::Report(report), outside);
                content
            }
            Finished::Install(work) => {
                let content = snapshots_in(&work)
                    .values()
                    .fold(0, |folded, bound| folded ^ content_of(bound));
                self.install_snapshots(time_us, work, outside);
                content
            }
        }
    }

    fn install_snapshots(&mut self, time_us: u64, work: Work, outside: &mut Outside) {
        self.do_now(time_us, Task::Work(work), outside);
        let Some(running) = &mut self.running else {
            return;
        };
        self.storage.on_flushed(&running.stores);
        for (group, bound) in std::mem::take(&mut running.desk.installing) {
            self.trails.insert(group, Trail::from_snapshot(bound));
            if !self.has_lost_disk {
                outside
                    .watcher
                    .in_group(group, |watcher| watcher.on_snapshot(self.id, bound));
            }
        }
        for task in std::mem::take(&mut running.desk.waiting) {
            self.work_at(time_us, task, outside);
        }
    }
}
