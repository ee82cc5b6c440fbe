//! Tells callers in this process how far they may read without a call, and what they may rely on.

use std::sync::Arc;
use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::messages::{Effect, Question};
use crate::engine::state::published::{Notice, Published, Publisher};
use crate::engine::status::latencies::Latencies;
use plimsoll_core::time::{Hlc, Monotonic};

/// A watch is answered before the readable bound has risen by this much.
const WATCHED_FOR: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Publication {
    publisher: Publisher,
    /// The bound that was published last.
    readable: Option<Hlc>,
    /// That bound when a watch over several groups last asked.
    watched: Option<Hlc>,
}

impl Publication {
    pub(crate) fn new(published: Arc<Published>) -> Self {
        Self {
            publisher: Publisher::new(published),
            readable: None,
            watched: None,
        }
    }

    pub(crate) fn on_watch(&mut self, cx: &Context) {
        self.watched = self.readable.filter(|_| cx.host.is_divided);
    }

    /// Publishes the state after a step of the host. A replica that `is_behind` does not testify.
    pub(super) fn publish<C>(&mut self, cx: &Context, is_behind: bool, effects: &mut Vec<Effect<C>>) {
        assert!(
            !cx.host.is_in_step(),
            "the bounds of a step hold only once it has ended"
        );
        let is_witness = cx.host.layout().is_uniform() && !is_behind;
        let testimony = is_witness.then(|| cx.root.testify(cx.nodes().map(|(_, node)| node)));
        self.publisher.post(Notice {
            testimony: testimony.flatten(),
            runs_queries: !cx.follows(cx.id()) && !cx.applied.is_fenced,
        });
        let readable = cx.host.readable(&cx.root);
        self.publisher.publish(readable);
        // A watch waits for the slowest group, which may advance without a batch for the worker.
        let before = std::mem::replace(&mut self.readable, readable);
        if before < readable && self.watched.is_some_and(|at| before <= Some(at.plus(WATCHED_FOR))) {
            effects.push(Effect::Ask(Question::Changed));
        }
    }

    /// A read has its snapshot. `since` is the time of its call if it is strict.
    pub(super) fn on_read(&self, since: Option<Monotonic>, now: Monotonic) {
        if let Some(since) = since {
            self.publisher.strict_reads().note(now.since(since));
        }
    }

    pub(crate) fn strict_reads(&self) -> Latencies {
        *self.publisher.strict_reads()
    }

    /// From now on the replica cannot be read without a call.
    pub(crate) fn end(&mut self) {
        self.publisher.end();
    }
}
