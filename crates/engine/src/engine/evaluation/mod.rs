//! The engine's side of evaluation: it hands the host's tasks to the [worker](super::worker), paces
//! it, and watches over it.

pub(crate) mod backpressure;
pub(crate) mod watchdog;

use std::sync::Arc;

use super::callers::Callers;
use super::context::Context;
use super::jobs::Jobs;
use super::messages::{Effect, Prices, Question, Task};
use backpressure::Backpressure;
use plimsoll_core::id::GroupId;
use plimsoll_core::time::Monotonic;
use plimsoll_protocol::Input;
use plimsoll_protocol::host::{HostInput, News};
use watchdog::Watchdog;

#[derive(Debug, Default)]
pub(crate) struct Evaluation {
    pub(crate) watchdog: Watchdog,
    pub(crate) backpressure: Backpressure,
}

impl Evaluation {
    pub(crate) fn wake_at(&self) -> Monotonic {
        self.watchdog.wake_at().min(self.backpressure.wake_at())
    }

    /// Gives a task to the reader if that can do it, and otherwise returns it for the worker.
    pub(crate) fn assign<C>(
        &mut self,
        cx: &mut Context,
        (group, task): (GroupId, Task),
        now: Monotonic,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<Task> {
        let question = match task {
            Task::Read { id, query, live_at } if self.watchdog.lets_read(cx, group, id.at, &query) => Question::Part {
                group,
                id,
                query,
                live_at,
            },
            Task::ServeChunk { to, epoch, request } if group == GroupId::ROOT => {
                Question::ServeChunk { to, epoch, request }
            }
            Task::Evaluate { ref batch, ref void } => {
                self.watchdog.on_batch(group, Arc::clone(batch), void, now);
                return Some(task);
            }
            Task::Quarantine(ref divergence) if group == GroupId::ROOT => {
                tracing::error!(node = %cx.id(), ?divergence, "quarantined: this replica diverged from the majority and has stopped serving");
                return Some(task);
            }
            task => return Some(task),
        };
        effects.push(Effect::Ask(question));
        None
    }

    /// Shows a report of the worker to the parts that follow evaluation. Returns the next input
    /// that it has for the host, and leaves the rest in `news`.
    pub(crate) fn on_news<C>(
        &mut self,
        cx: &Context,
        (callers, jobs): (&mut Callers<C>, &mut Jobs),
        (news, prices): (&mut Vec<(GroupId, News)>, &mut Prices),
        now: Monotonic,
    ) -> Option<HostInput> {
        let Some(first) = news.iter().position(|(group, _)| *group == GroupId::ROOT) else {
            for (_, news) in news.iter() {
                if let News::Ended(settlements) = news {
                    jobs.on_evaluated(settlements);
                    if settlements.iter().any(|ended| ended.record.node != cx.id()) {
                        callers.gate.note(None, now);
                    }
                }
            }
            return Some(HostInput::News(std::mem::take(news)));
        };
        let (_, News::Node(input)) = news.remove(first) else {
            unreachable!("the root group exchanges nothing with other groups")
        };
        match &input {
            // The snapshot that is being installed takes the place of these batches.
            Input::Evaluated(_) if cx.root.handed().is_none() => return None,
            Input::Evaluated(evaluated) => {
                if prices.has_small_of_others {
                    callers.gate.note(None, now);
                }
                callers.prices = std::mem::take(prices);
                self.watchdog.on_evaluated(evaluated);
                jobs.on_evaluated(&evaluated.settlements);
                jobs.on_worked(&evaluated.settlements, self.watchdog.lap(now));
            }
            Input::Restored { .. } => self.watchdog.on_restored(),
            _ => {}
        }
        Some(HostInput::Node(input))
    }
}
