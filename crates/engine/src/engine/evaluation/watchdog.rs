//! Watches over the worker, which cannot answer while a thunk runs. It lets helpers in while
//! records take long, and reports a record that does not end.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::engine::call::Caller;
use crate::engine::callers::{Callers, Waiting};
use crate::engine::context::Context;
use crate::engine::state::pipeline::{Look, Pipeline};
use crate::engine::state::snapshot::read_by_dry_run;
use plimsoll_core::groups::GroupSet;
use plimsoll_core::handoff::{Batch, Evaluated};
use plimsoll_core::id::GroupId;
use plimsoll_core::time::{Hlc, Monotonic, Timestamp};
use plimsoll_protocol::host::HostInput;
use plimsoll_protocol::{Input, Query};

/// After this time the evaluation of a record is worth a report. No record within the cost bound
/// takes even a second.
const LONG: Duration = Duration::from_secs(2);

/// How often the watchdog looks at the worker.
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// How long one record, or a batch of costly ones, may take before others stop waiting for it. A
/// thread that does not get a processor looks like one that takes long, so this is not too short.
const HELD_UP_AFTER: Duration = Duration::from_millis(10);

/// Watches over one worker.
#[derive(Debug, Default)]
pub(crate) struct Watchdog {
    pipeline: Arc<Pipeline>,
    /// The next time to check which reads can be answered.
    reads_at: Monotonic,
    /// The bounds of the batches that are out.
    out: VecDeque<Hlc>,
    /// The record that was last seen under evaluation, and since when.
    seen: Option<(Timestamp, Monotonic)>,
    /// After how long this record is reported next.
    tell_after: Duration,
    /// The last look at the worker's progress, and its time.
    look: Look,
    looked_at: Monotonic,
    /// Since when the worker is at its batch, and at its record.
    batch_since: Monotonic,
    turn_since: Monotonic,
    /// Since when the worker has been at what it will report next.
    lap_since: Monotonic,
    /// Whether it was held up by one record at the last look.
    is_at_one: bool,
}

impl Watchdog {
    pub(crate) fn over(pipeline: Arc<Pipeline>) -> Self {
        Self {
            pipeline,
            ..Self::default()
        }
    }

    /// Hands out a batch. Only those of the root group need a timer, because the host wakes the
    /// engine while another group evaluates.
    pub(super) fn on_batch(&mut self, group: GroupId, batch: Arc<Batch>, void: &[Timestamp], now: Monotonic) {
        self.out.extend((group == GroupId::ROOT).then_some(batch.upto));
        self.pipeline.hand_out(group, batch, void);
        if group == GroupId::ROOT && self.out.len() == 1 {
            self.look = self.pipeline.look();
            (self.looked_at, self.batch_since, self.turn_since, self.lap_since) = (now, now, now, now);
        }
    }

    /// Notes that a batch was evaluated, or a slice of it.
    pub(crate) fn on_evaluated(&mut self, evaluated: &Evaluated) {
        self.out.pop_front_if(|upto| evaluated.ends(*upto));
    }

    /// Whether the worker has a batch of any group.
    pub(crate) fn has_batches(&self) -> bool {
        self.pipeline.look().batch.is_some()
    }

    /// How long the worker has taken for what it has just reported.
    pub(super) fn lap(&mut self, now: Monotonic) -> Duration {
        now.since(std::mem::replace(&mut self.lap_since, now))
    }

    /// Notes that a snapshot has taken the place of the batches that were out.
    pub(crate) fn on_restored(&mut self) {
        self.out.clear();
    }

    /// The time at which to look again.
    pub(crate) fn wake_at(&self) -> Monotonic {
        match self.out.len() {
            0 => Monotonic::NEVER,
            _ => self.looked_at.plus(LOOK_EVERY),
        }
    }

    /// While one record holds up the worker, returns the input that answers the transactions and
    /// reads which it does not concern.
    pub(crate) fn overtake<C: Caller>(
        &mut self,
        cx: &mut Context,
        callers: &mut Callers<C>,
        now: Monotonic,
    ) -> Option<Input> {
        let is_held_up = self.is_held_up(now);
        if let Some((record, lasts)) = self.remarkable(now) {
            let transaction = cx.nodes().find_map(|(_, node)| node.transaction_at(record));
            let (id, thunk) = transaction.map(|one| (one.id, one.call.thunk.clone())).unzip();
            tracing::warn!(node = %cx.id(), ?id, ?thunk, ?lasts, "a transaction is taking long to evaluate and blocks those that may read its writes");
        }
        // A worker may be held up by the disk, for which the engine must not wait as well.
        if !is_held_up || self.pipeline.is_noting() {
            return None;
        }
        let reads = || {
            let at_root = cx.root.reads_ahead();
            let at_root = at_root.map(|(request, at, query)| (request, at, query, GroupSet::default()));
            at_root.chain(cx.host.reads_ahead())
        };
        let is_due = self.looks_at_reads(reads().count(), now);
        let is_settled = |&(request, at, query, groups): &(_, _, &Query, GroupSet)| {
            let mut groups = groups.iter().chain([GroupId::ROOT]);
            let mut is_settled = |query: &Query| groups.all(|group| self.pipeline.is_settled(group, query, at));
            match callers.get(request) {
                Some(Waiting::Read(..)) => is_settled(query),
                Some(Waiting::DryRun(_, request)) => {
                    read_by_dry_run(request, &cx.registry).is_some_and(|query| is_settled(&query))
                }
                _ => false,
            }
        };
        let reads = Vec::from_iter(reads().take_while(|_| is_due).filter(is_settled).map(|read| read.0));
        let (ahead, news) = self.pipeline.report_ahead();
        cx.inputs.extend((!news.is_empty()).then_some(HostInput::News(news)));
        for (settlement, price) in &ahead {
            callers.prices.note(cx.id(), (settlement.record, *price));
        }
        let settlements = Vec::from_iter(ahead.into_iter().map(|(settlement, _)| settlement));
        (!settlements.is_empty() || !reads.is_empty()).then_some(Input::Settled { settlements, reads })
    }

    /// Whether the reader can answer a group's part of a read now. Otherwise the worker answers it,
    /// as soon as no record may change the rows.
    pub(crate) fn lets_read(&self, cx: &mut Context, group: GroupId, at: Hlc, query: &Query) -> bool {
        if cx.host.has_applied(group, at) {
            return true;
        }
        let may_pass = self.is_at_one && cx.host.has_handed(group, at) && self.pipeline.is_settled(group, query, at);
        if may_pass {
            cx.inputs.push(HostInput::News(self.pipeline.report_ahead().1));
        }
        may_pass
    }

    /// Looks at the worker's progress. Returns whether its batch takes so long that callers should
    /// be told of what is already evaluated.
    fn is_held_up(&mut self, now: Monotonic) -> bool {
        if now < self.looked_at.plus(LOOK_EVERY) {
            return false;
        }
        let before = std::mem::replace(&mut self.look, self.pipeline.look());
        self.looked_at = now;
        if self.look.batch != before.batch {
            self.batch_since = now;
        }
        if self.look.turn != before.turn {
            self.turn_since = now;
        }
        self.is_at_one = self.look.turn.is_some() && now.since(self.turn_since) >= HELD_UP_AFTER;
        self.pipeline.hold_up(self.is_at_one);
        self.is_at_one
            || self.look.is_costly && self.look.batch.is_some() && now.since(self.batch_since) >= HELD_UP_AFTER
    }

    /// Whether to check now which reads can be answered. `waiting` is the number of waiting reads:
    /// a check of many takes time, and is done less often.
    fn looks_at_reads(&mut self, waiting: usize, now: Monotonic) -> bool {
        const AT_ONCE: usize = 256;
        let is_due = waiting > 0 && now >= self.reads_at;
        if is_due {
            self.reads_at = now.plus(LOOK_EVERY * (waiting / AT_ONCE) as u32);
        }
        is_due
    }

    /// The record that has been under evaluation for long, and for how long; `None` if there is
    /// none.
    pub(crate) fn long(&self, now: Monotonic) -> Option<(Timestamp, Duration)> {
        let (record, since) = self.seen?;
        let is_same = self.pipeline.turn() == Some(record);
        Some((record, now.since(since))).filter(|(_, lasts)| is_same && *lasts >= LONG)
    }

    /// The same, for the log: it is returned again each time that its duration has doubled.
    fn remarkable(&mut self, now: Monotonic) -> Option<(Timestamp, Duration)> {
        let record = self.look.turn;
        if record != self.seen.map(|(seen, _)| seen) {
            self.seen = record.map(|record| (record, now));
            self.tell_after = LONG;
        }
        let (record, lasts) = self.long(now).filter(|(_, lasts)| *lasts >= self.tell_after)?;
        self.tell_after = lasts * 2;
        Some((record, lasts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at;

    fn watched() -> (Watchdog, Arc<Pipeline>) {
        let pipeline = Arc::new(Pipeline::default());
        let mut watchdog = Watchdog::over(Arc::clone(&pipeline));
        let (records, upto) = (Vec::new(), at(9).hlc);
        watchdog.on_batch(GroupId::ROOT, Arc::new(Batch { records, upto }), &[], Monotonic(0));
        (watchdog, pipeline)
    }

    #[test]
    fn a_record_is_told_of_after_two_seconds_and_then_ever_more_seldom() {
        let (mut watchdog, pipeline) = watched();
        let mut told = |ms: u64| {
            let now = Monotonic(ms * 1_000);
            watchdog.is_held_up(now);
            watchdog.remarkable(now).map(|(record, _)| record)
        };
        assert_eq!(told(1), None);
        assert!(pipeline.hold(GroupId::ROOT, at(1)));
        assert_eq!([told(100), told(2_099), told(2_100)], [None, None, Some(at(1))]);
        assert_eq!([told(4_000), told(4_100)], [None, Some(at(1))]);
        assert!(pipeline.hold(GroupId::ROOT, at(2)));
        assert_eq!(told(9_000), None, "another one has just begun");
        pipeline.finish(GroupId::ROOT, at(9).hlc, true);
        assert_eq!(told(20_000), None);
    }

    #[test]
    fn one_record_holds_the_worker_up_after_ten_milliseconds_and_many_short_ones_never_do() {
        let (mut watchdog, pipeline) = watched();
        let mut is_held_up = |ms: u64| watchdog.is_held_up(Monotonic(ms * 1_000));
        for ms in 1..100 {
            assert!(pipeline.hold(GroupId::ROOT, at(ms)));
            assert!(!is_held_up(ms));
        }
        assert_eq!([is_held_up(108), is_held_up(109)], [false, true]);
        pipeline.finish(GroupId::ROOT, at(99).hlc, true);
        assert!(!is_held_up(200));
    }

    #[test]
    fn the_driver_is_not_woken_while_nothing_is_out() {
        let (mut watchdog, _) = watched();
        assert_eq!(watchdog.wake_at(), Monotonic(1_000));
        let upto = |count| Evaluated {
            upto: at(count).hlc,
            settlements: Vec::new(),
            digests: Vec::new(),
            flushed: Hlc::ZERO,
            blocked: None,
        };
        watchdog.on_evaluated(&upto(4));
        assert_eq!(watchdog.wake_at(), Monotonic(1_000), "the rest of the batch is out");
        watchdog.on_evaluated(&upto(9));
        assert_eq!(watchdog.wake_at(), Monotonic::NEVER);
    }

    #[test]
    fn the_more_reads_wait_the_less_often_they_are_looked_at() {
        let mut watchdog = Watchdog::default();
        let looks = |watchdog: &mut Watchdog, waiting| {
            let is_due = |ms: &u64| watchdog.looks_at_reads(waiting, Monotonic(ms * 1_000));
            (1..=100).filter(is_due).count()
        };
        assert_eq!(looks(&mut watchdog, 10), 100);
        watchdog.reads_at = Monotonic(0);
        assert_eq!(looks(&mut watchdog, 5_120), 5);
    }
}
