//! A node on a calibrated machine: which of its threads does what.
//!
//! ```text
//!   frames, calls ◀──▶ protocol ──▶ log ──▶ disk ──▶ log ──▶ protocol
//!                         └───────▶ executor, flush ───────▶ protocol
//! ```
//!
//! The scheduler charges every job before it takes effect. So the host's own two processors take
//! no time on such a machine.

use plimsoll_engine::engine::{Input, Question, Work};
use plimsoll_protocol::SyncMark;
use plimsoll_workload::trial::Thread;

use super::super::caller::Caller;
use super::super::event::{Event, Timer};
use super::super::machines::{Job, Machines};
use super::super::outside::Outside;
use super::Host;
use super::worker::{Load, Task, batches_in};
use crate::calibration::Effort;

/// How many keys of a read count as one transaction. A transfer reads two and writes two.
const KEYS_PER_ITEM: usize = 4;

fn machines(outside: &mut Outside) -> &mut Machines {
    outside
        .machines
        .as_mut()
        .expect("only calibrated machines have threads")
}

impl Host {
    /// Prepares the threads of a new process, whose ticks have a phase of their own.
    pub(super) fn start_threads(&mut self, outside: &mut Outside) {
        let Some(machines) = &mut outside.machines else { return };
        machines.add_host(self.machine);
        self.protocol.slow(0.0);
        self.executor.slow(0.0);
        let tick_us = self.config.profile.active_tick.as_micros() as u64;
        self.clock
            .shift(machines.phase_us(self.machine, outside.topology.node_count(), tick_us));
    }

    /// Hands an input that is no frame to the protocol's thread.
    pub(super) fn post_input(&self, input: Input<Caller>, outside: &mut Outside) {
        let machines = machines(outside);
        match input {
            // The end of a step needs no timer.
            Input::Wake if !self.running.as_ref().is_some_and(|running| running.engine.is_in_step()) => {
                self.set_timer(machines.now_us, Timer::Protocol, outside)
            }
            Input::Call(Caller::Client { .. }, _) => machines.receive(self.machine, Effort::items(1), input),
            _ => machines.post(self.machine, Thread::Protocol, Effort::items(1), Job::Step(input)),
        }
    }

    /// Hands a task to the executor's thread.
    pub(super) fn post_task(&self, task: Task, machines: &mut Machines) {
        let items = match &task {
            Task::Work(Work::Tasks { tasks, .. }) => {
                let load = Load::of(tasks, self.storage.layout());
                machines.backlogs[self.machine].unflushed += load.records as u64;
                load.records + load.received + load.reads.div_ceil(KEYS_PER_ITEM)
            }
            Task::Question(Question::Read { query, .. }) => query.keys.len() / KEYS_PER_ITEM + query.ranges.len(),
            Task::Question(Question::Part { query, .. }) => query.keys.len() / KEYS_PER_ITEM + query.ranges.len(),
            Task::Work(Work::Resume) => 0,
            Task::Work(_) | Task::Question(_) => 1,
        };
        let steps = match &task {
            Task::Work(work) => batches_in(work).len().max(1) as u64,
            Task::Question(_) => 1,
        };
        let job = match task {
            Task::Work(work) => Job::Work(work),
            Task::Question(question) => Job::Read(question),
        };
        machines.post(
            self.machine,
            Thread::Executor,
            Effort {
                steps,
                ..Effort::items(items as u64)
            },
            job,
        );
    }

    /// Hands a write of so many records and bytes to the log's thread.
    pub(super) fn post_write(&self, mark: SyncMark, (records, bytes): (u64, usize), machines: &mut Machines) {
        let backlog = &mut machines.backlogs[self.machine];
        backlog.mark = Some(mark);
        backlog.records += records;
        backlog.bytes += bytes;
        self.wake_log(machines);
    }

    /// Hands a flush of so many bytes to its thread.
    pub(super) fn post_flush(&self, bytes: usize, machines: &mut Machines) {
        let records = std::mem::take(&mut machines.backlogs[self.machine].unflushed);
        machines.post(self.machine, Thread::Flush, Effort::items(records), Job::Flush(bytes));
    }

    fn wake_log(&self, machines: &mut Machines) {
        let backlog = &mut machines.backlogs[self.machine];
        if !backlog.is_busy && backlog.mark.is_some() {
            backlog.is_busy = true;
            machines.post(self.machine, Thread::Log, Effort::default(), Job::Gather);
        }
    }

    fn set_timer(&self, due_us: u64, timer: Timer, outside: &mut Outside) {
        let (node, incarnation) = (self.machine as u16, self.incarnation);
        let late_us = machines(outside).late_us();
        outside.queue.push(
            due_us + late_us,
            Event::Timer {
                node,
                incarnation,
                timer,
            },
        );
    }

    /// A timer wakes its thread, unless another input has let the protocol do what was due.
    pub(in crate::world) fn on_timer(&mut self, time_us: u64, incarnation: u32, timer: Timer, outside: &mut Outside) {
        let Some(running) = self.running.as_ref().filter(|_| self.is_current(incarnation)) else {
            return;
        };
        match (timer, self.clock.moment_us(running.engine.wake_at())) {
            (Timer::Log, _) => machines(outside).write_group(self.machine),
            (Timer::Protocol, wake_us) if wake_us > time_us => self.wake_at(wake_us, outside),
            (Timer::Protocol, _) => {
                machines(outside).post(self.machine, Thread::Protocol, Effort::items(1), Job::Step(Input::Wake))
            }
        }
    }

    /// A thread has worked off the cost of a job, which takes effect now.
    pub(in crate::world) fn on_job(&mut self, time_us: u64, job: Job, outside: &mut Outside) {
        let host = self.machine;
        match job {
            Job::Receive(effort, input) => machines(outside).post(host, Thread::Protocol, effort, Job::Step(input)),
            Job::Send(to, packet) => outside.send(time_us, self.place, to, packet),
            Job::Respond(client, response) => outside.respond(time_us, client, response),
            Job::Call => {
                self.running.iter_mut().for_each(|running| running.calls_unread -= 1);
                self.take_calls(time_us, outside);
            }
            Job::Step(input) => self.step_now(time_us, 0, input, outside),
            Job::Work(work) => self.work_at(time_us, Task::Work(work), outside),
            Job::Read(question) => self.work_at(time_us, Task::Question(question), outside),
            Job::Gather => match machines(outside).gathers_until_us(host) {
                Some(until_us) => self.set_timer(until_us, Timer::Log, outside),
                None => machines(outside).write_group(host),
            },
            Job::Sync(mark, bytes) => {
                let lasts_us = self.disk.sync(mark, bytes, machines(outside).sync_ns(host, bytes));
                self.expect_sync(Some(time_us + lasts_us), outside);
            }
            Job::Synced => {
                self.end_sync(time_us, outside);
                // A full disk is tried again, so its sync is not over.
                machines(outside).backlogs[host].is_busy = self.disk.syncing().is_some();
                self.wake_log(machines(outside));
            }
            Job::Flush(bytes) => {
                let lasts_us = self.disk.slowed_us(machines(outside).sync_ns(host, bytes));
                let (node, incarnation) = (host as u16, self.incarnation);
                outside
                    .queue
                    .push(time_us + lasts_us, Event::Flushed { node, incarnation });
            }
        }
    }
}
