//! Heals damaged replicas, and helps peers whose own are damaged or far behind.
//!
//! See `docs/internals/storage.md#healing`. Tests: `tests/recovery/healing.rs`, and `healing` in
//! the simulator.

mod catch_up;
pub(crate) mod healing;
pub(super) mod opening;
mod retention;
mod scrubbing;

use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::admission::resources::Resources;
use super::context::Context;
use super::log::durability::Durability;
use super::log::writer::Write;
use super::messages::{Effect, HealingTask, Question, ReaderRepair, RepairEvent, Work};
use super::peer::{PeerMessage, RepairMessage};
use super::quota::gate::Gate;
use super::status::healing::HealingStatus;
use catch_up::CatchUp;
use healing::Healing;
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::record::Encoding;
use plimsoll_core::time::{Monotonic, Now};
use plimsoll_protocol::RecordsRequest;
use retention::Retention;
use scrubbing::Scrubbing;

/// How often a worker that has met damage tries again.
const LOOK_EVERY: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(crate) struct Repair {
    pub(crate) healing: Healing,
    catch_up: CatchUp,
    pub(crate) retention: Retention,
    scrubbing: Scrubbing,
    /// Whether the worker has yet to say what a scrub has found.
    awaits_worker: bool,
    /// Whether the status that the gate shows is out of date.
    has_news: bool,
    look_at: Monotonic,
    wake_at: Option<Monotonic>,
}

impl Repair {
    pub(crate) fn wake_at(&self) -> Monotonic {
        self.wake_at.unwrap_or(Monotonic::NEVER)
    }

    /// Takes a peer's message about a group. Only a process whose stores can heal answers.
    pub(crate) fn on_message<C>(
        &mut self,
        cx: &Context,
        (from, group, message): (NodeId, GroupId, RepairMessage),
        effects: &mut Vec<Effect<C>>,
    ) {
        let Some(node) = cx.holder(group).filter(|_| cx.damage().archive().is_some()) else {
            return;
        };
        let task = match message {
            RepairMessage::WantRows(id, wanted) => HealingTask::Serve(from, id, wanted),
            RepairMessage::Rows(id, found) if id.incarnation == cx.root.run() && node.holders().contains(&from) => {
                HealingTask::Mend(id.number, found)
            }
            RepairMessage::Flush(above) if node.flushed() <= above => HealingTask::Flush,
            RepairMessage::Rows(..) | RepairMessage::Flush(_) => return,
            RepairMessage::LegacyWantRecords(..) | RepairMessage::LegacyRecords(..) => return,
        };
        self.healing.give_worker(cx, group, task, effects);
    }

    /// Takes a peer's request for records of a group that are no longer in memory.
    pub(crate) fn serve_records<C>(
        &mut self,
        cx: &mut Context,
        resources: &Resources<C>,
        (group, request): (GroupId, RecordsRequest),
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        let parts = (resources, &mut self.retention, &self.healing);
        self.catch_up.on_request(cx, parts, group, request, now, effects);
    }

    pub(crate) fn on_event<C>(&mut self, cx: &mut Context, event: RepairEvent, now: Now, effects: &mut Vec<Effect<C>>) {
        let answer = match event {
            RepairEvent::TaskDone(answer) => {
                self.healing.on_task_done();
                answer
            }
            RepairEvent::RecordsRead(group, request, piece) => {
                self.catch_up.on_read(cx, group, request, piece, now, effects);
                None
            }
            RepairEvent::Scrubbed { bytes, is_complete } => {
                self.awaits_worker |= is_complete && self.scrubbing.is_urgent;
                self.scrubbing.on_step(bytes, is_complete, now.monotonic);
                // The worker then reports the condition of every replica.
                if let Some(alarm) = cx.damage().alarm().filter(|_| is_complete) {
                    alarm.store(true, Ordering::Release);
                }
                None
            }
            RepairEvent::Conditions(all) => {
                self.awaits_worker = false;
                self.healing.on_conditions(cx.id(), all, now.monotonic);
                None
            }
            // The alarm stays raised until the worker looks, and `tend` has it do so.
            RepairEvent::DamageFound => return,
        };
        self.has_news = true;
        if let Some((to, group, message)) = answer {
            cx.send(to, PeerMessage::Repair(group, message), now, effects);
        }
    }

    /// Does what is due after an input. Returns why the replica must stop, if nothing can heal it.
    pub(crate) fn tend<C>(
        &mut self,
        cx: &mut Context,
        (gate, log): (&Gate, &mut Durability),
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<String> {
        let (damage, at) = (cx.damage(), now.monotonic);
        damage.archive()?;
        if std::mem::take(&mut self.has_news) || gate.wants_scrub.load(Ordering::Acquire) {
            self.show(cx, gate, at);
        }
        if let Some(read) = self.scrubbing.next(at) {
            effects.push(Effect::Ask(Question::Repair(ReaderRepair(read))));
        }
        let is_damaged = self.healing.has_damage() || damage.is_alarmed();
        let mut failure = None;
        if is_damaged {
            let escalates = self.healing.is_escalation_due(at);
            failure = self.healing.tend(cx, escalates, now, effects);
            if escalates {
                self.show(cx, gate, at);
                self.healing.replace_damaged_log(cx, log, effects);
            }
        }
        if is_damaged && at >= self.look_at {
            self.look_at = at.plus(LOOK_EVERY);
            let retries = self.healing.is_blocked() || cx.damage().is_alarmed();
            effects.extend(retries.then_some(Effect::Work(Work::Resume)));
        }
        let look_at = is_damaged.then_some(self.look_at);
        self.wake_at = look_at.into_iter().chain(self.scrubbing.due_at()).min();
        failure
    }

    /// What the log may drop after so many new bytes: its floor, and the entries to write again.
    pub(crate) fn plan_prune<C>(
        &mut self,
        cx: &Context,
        resources: &Resources<C>,
        bytes: usize,
        now: Monotonic,
    ) -> Write {
        let (own_floor, mut restated) = cx.host.restate(&cx.root);
        let floor = self
            .retention
            .lower_floor(cx, resources, &self.healing, (own_floor, bytes), now);
        if let Some(floor) = self.healing.floor_of_damaged_log(cx, &mut restated) {
            return Write::Prune { floor, restated };
        }
        // Until the level has risen, the node may go back to a release that lacks this entry.
        if floor < own_floor && Encoding::at(cx.level()) == Encoding::Tagged {
            restated.extend(self.retention.restate(cx));
        }
        Write::Prune { floor, restated }
    }

    /// Brings the status in the gate up to date, and begins the scrub that an operator asks for.
    fn show(&mut self, cx: &Context, gate: &Gate, now: Monotonic) {
        self.healing.note_log_damage(cx);
        let mut shown = gate.healing.lock().unwrap_or_else(PoisonError::into_inner);
        if gate.wants_scrub.swap(false, Ordering::AcqRel) {
            self.scrubbing.urge(now);
        }
        let damaged = self.healing.damaged();
        if damaged == 0 && shown.damaged > 0 {
            tracing::info!(node = %cx.id(), "all damage is healed");
        }
        *shown = HealingStatus {
            damaged,
            healed: shown.healed + shown.damaged.saturating_sub(damaged),
            scrubs: self.scrubbing.completed,
            scrubbed_bytes: self.scrubbing.bytes,
            is_scrubbing: self.scrubbing.is_urgent || self.awaits_worker,
            transfer: self.healing.transfer(),
            warning: self.healing.warning(),
        };
    }
}
