//! Transactions that take long to evaluate. They block the worker, and helpers meanwhile do what
//! can be done early.

use plimsoll::time::Timestamp;
use plimsoll_core::handoff::Batch;

use super::super::event::{Event, content_of};
use super::super::outside::Outside;
use super::Host;
use super::worker::{Task, batches_in};

/// One of this many batches blocks the worker.
const HELD_UP: u64 = 4;

/// A helper evaluates fewer records than this between two steps of the engine.
const HELPED: u64 = 6;

impl Host {
    /// Queues a task if a transaction that takes long blocks the worker, or if this task is such a
    /// transaction. Otherwise returns the task, to be done at once.
    pub(super) fn hold_up(&mut self, time_us: u64, task: Task, outside: &mut Outside) -> Option<Task> {
        let running = self.running.as_mut()?;
        let work = match task {
            Task::Work(work) if !running.desk.held_up.is_empty() => work,
            Task::Work(work) if self.thunk_factor > 1.0 => {
                let is_slow =
                    |(_, batch): &(_, &Batch)| content_of(&(self.place as u64, batch.upto)).is_multiple_of(HELD_UP);
                let first = batches_in(&work).into_iter().next().filter(is_slow);
                if !first.is_some_and(|(group, batch)| running.stores.worker.hold(group, batch)) {
                    return Some(Task::Work(work));
                }
                if let Some(bug) = outside.speculation_bug {
                    running.stores.worker.pipeline().plant(bug);
                }
                let lasts_ns = outside.prices.evaluation as f64 * self.thunk_factor;
                let (node, incarnation) = (self.machine as u16, self.incarnation);
                let free_us = time_us + lasts_ns as u64 / 1_000;
                outside.queue.push(free_us, Event::Freed { node, incarnation });
                work
            }
            task => return Some(task),
        };
        running.desk.held_up.push_back(work);
        None
    }

    /// The transaction that blocked the worker is evaluated.
    pub(in crate::world) fn free(&mut self, time_us: u64, outside: &mut Outside) {
        let Some(running) = &mut self.running else {
            return;
        };
        let mut waiting = std::mem::take(&mut running.desk.held_up).into_iter();
        if let Some(work) = waiting.next() {
            self.do_task(time_us, Task::Work(work), outside);
        }
        for work in waiting {
            self.work_at(time_us, Task::Work(work), outside);
        }
    }

    /// The transaction that blocks the worker.
    pub(in crate::world) fn held_at(&self) -> Option<Timestamp> {
        let running = self.running.as_ref().filter(|one| !one.desk.held_up.is_empty())?;
        running.stores.worker.pipeline().turn()
    }

    /// Does what a process does that has to end while this transaction is being evaluated.
    pub(in crate::world) fn give_up(&mut self, record: Timestamp) {
        if let Some(running) = &self.running {
            let evaluated = running.engine.node().evaluated();
            running.stores.worker.pipeline().give_up(record, evaluated);
        }
    }

    /// Helpers do what can be done while the worker is blocked.
    pub(super) fn help(&mut self, time_us: u64) {
        let Some(running) = self.running.as_ref().filter(|running| !running.desk.held_up.is_empty()) else {
            return;
        };
        let helper = running.stores.worker.helper();
        for _ in 0..content_of(&(self.place as u64, time_us)) % HELPED {
            if !helper.step() {
                break;
            }
        }
    }
}
