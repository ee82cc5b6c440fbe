//! The driver's part in healing: whom to ask for rows, and when a snapshot has to do instead.
//!
//! See `docs/internals/storage.md#healing`. Tests: `tests/recovery/healing.rs`, and `healing` in
//! the simulator.

use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::following::Said;
use super::replay::Replay;
use super::retention::Retention;
use super::scrubbing::Scrubbing;
use super::{Driver, Effect};
use crate::driver::call::Caller;
use crate::driver::upkeep::{Condition, HealingStatus, Help, Outcome, ReaderChore, Upkeep, WorkerChore};
use crate::driver::work::{Question, Work};
use crate::id::{GroupId, NodeId};
use crate::names::tracing;
use crate::protocol::LogEntry;
use crate::protocol::node::Node;
use crate::store::StoreError;
use crate::thunk::Level;
use crate::time::{Hlc, Monotonic, Now, Timestamp};

/// How often a worker tries again that has met damage.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// How often flushes and prunes are urged that replace damaged files.
const URGE_EVERY: Duration = Duration::from_millis(500);

/// The next peer is asked after this long, beyond two round trips.
const ASK_AGAIN: Duration = Duration::from_millis(250);

/// The longest pause between attempts at a block.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// A record that has waited this long for a block is passed by a snapshot.
const LEAP_AFTER: Duration = Duration::from_secs(2);

/// Patches stay in memory and cost a round trip each. Beyond so many, a snapshot is fetched.
const FLAWS_MAX: usize = 4_096;

/// Further requests of peers are dropped, and asked again.
const CHORES_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Healing {
    patients: BTreeMap<GroupId, Patient>,
    pub(super) replays: BTreeMap<GroupId, Replay>,
    pub(super) retention: Retention,
    scrubbing: Scrubbing,
    is_log_damaged: bool,
    /// Whether the worker has yet to say what a scrub has found.
    awaits_worker: bool,
    look_at: Monotonic,
    urge_at: Monotonic,
    pub(super) wake_at: Option<Monotonic>,
}

#[derive(Debug, Default)]
struct Patient {
    condition: Condition,
    blocked_since: Monotonic,
    /// The last question that was asked, when to ask next, and which of the peers.
    asked: u64,
    ask_at: Monotonic,
    turn: usize,
}

impl Patient {
    fn update(&mut self, condition: Condition, now: Monotonic) {
        let before = std::mem::replace(&mut self.condition, condition);
        let Condition {
            blocked,
            wanted,
            failures,
            ..
        } = &self.condition;
        if before.blocked != *blocked {
            self.blocked_since = now;
        }
        if *failures > before.failures {
            (self.turn, self.ask_at) = (
                self.turn + 1,
                now.plus(PAUSE_MAX.min(LOOK_EVERY * (*failures as u32 - 1))),
            );
        } else if wanted.as_ref().map(|wanted| wanted.0) != before.wanted.map(|wanted| wanted.0) {
            self.ask_at = now;
        }
    }
}

impl<C: Caller> Driver<C> {
    pub(super) fn upkeep(&self) -> &Upkeep {
        &self.limits.watchdog.pipeline().upkeep
    }

    /// The node of a group of which this process has a replica that can be trusted.
    pub(super) fn holder(&self, group: GroupId) -> Option<&Node> {
        let (_, node) = self.nodes().find(|(of, _)| *of == group)?;
        Some(node).filter(|node| node.logs_records() && node.quarantine().is_none())
    }

    fn give_worker(&self, group: GroupId, chore: WorkerChore, effects: &mut Vec<Effect<C>>) {
        if self.upkeep().for_worker.len() < CHORES_MAX + self.nodes().count() {
            self.upkeep().for_worker.put((group, chore));
            effects.push(Effect::Work(Work::credit()));
        }
    }

    pub(super) fn give_reader(&self, chore: ReaderChore, effects: &mut Vec<Effect<C>>) {
        self.upkeep().for_reader.put(chore);
        effects.push(Effect::Ask(Question::Changed));
    }

    pub(super) fn on_help(
        &mut self,
        (from, group): (NodeId, GroupId),
        help: Help,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        let Some(node) = self.holder(group).filter(|_| self.upkeep().archive().is_some()) else {
            return;
        };
        let chore = match help {
            Help::WantRows(question, wanted) => WorkerChore::Serve(from, question, wanted),
            Help::Rows((run, question), found) if run == self.node.run() && node.holders().contains(&from) => {
                WorkerChore::Mend(question, found)
            }
            Help::Flush(above) if node.flushed() <= above => WorkerChore::Flush,
            Help::WantRecords(fetch, bytes_max) if self.upkeep().for_reader.len() < CHORES_MAX => {
                return self.serve_records((from, group), (fetch, bytes_max), now, effects);
            }
            Help::Rows(..) | Help::Flush(_) | Help::WantRecords(..) | Help::Records(..) => return,
        };
        self.give_worker(group, chore, effects);
    }

    pub(super) fn tend_healing(&mut self, now: Now, effects: &mut Vec<Effect<C>>) {
        if self.upkeep().archive().is_none() {
            return;
        }
        let (at, outcomes) = (now.monotonic, self.upkeep().for_driver.take());
        let wants_scrub = self.callers.gate.wants_scrub.load(Ordering::Acquire);
        if !self.upkeep().may_push.load(Ordering::Relaxed) && self.code.findings.level() >= Level::PIPELINED_SNAPSHOTS {
            self.upkeep().may_push.store(true, Ordering::Relaxed);
        }
        if wants_scrub || !outcomes.is_empty() {
            outcomes
                .into_iter()
                .for_each(|outcome| self.on_outcome(outcome, now, effects));
            self.show_healing(at);
        }
        if let Some(chore) = self.healing.scrubbing.next(at) {
            self.give_reader(chore, effects);
        }
        let is_replaying = self.healing.replays.values().any(Replay::is_under_way);
        let is_ailing = self.healing.is_log_damaged || !self.healing.patients.is_empty() || self.upkeep().is_alarmed();
        if is_replaying {
            self.tend_replays(now, effects);
        }
        if is_ailing {
            self.treat(now, effects);
        }
        if (is_ailing || is_replaying) && at >= self.healing.look_at {
            self.healing.look_at = at.plus(LOOK_EVERY);
            let is_blocked = self
                .healing
                .patients
                .values()
                .any(|patient| patient.condition.blocked.is_some() && !patient.condition.is_lost);
            effects.extend((is_blocked || self.upkeep().is_alarmed()).then(|| Effect::Work(Work::credit())));
        }
        let look_at = (is_ailing || is_replaying).then_some(self.healing.look_at);
        self.healing.wake_at = look_at.into_iter().chain(self.healing.scrubbing.due_at).min();
    }

    fn on_outcome(&mut self, outcome: Outcome, now: Now, effects: &mut Vec<Effect<C>>) {
        let (node, healing) = (self.node.id(), &mut self.healing);
        match outcome {
            Outcome::Say(to, group, help) => self.say(to, &Said::Help(group, help), now, effects),
            Outcome::Scrubbed { bytes, is_complete } => {
                healing.awaits_worker |= is_complete && healing.scrubbing.is_urgent;
                healing.scrubbing.on_step(bytes, is_complete, now.monotonic);
                self.upkeep()
                    .alarm()
                    .filter(|_| is_complete)
                    .inspect(|alarm| alarm.store(true, Ordering::Release));
            }
            Outcome::Conditions(all) => {
                healing.awaits_worker = false;
                healing.patients.retain(|group, _| all.contains_key(group));
                for (group, condition) in all {
                    let patient = healing.patients.entry(group).or_default();
                    if let (None, Some(damage)) = (
                        &patient.condition.damage,
                        condition.damage.as_ref().map(StoreError::finding),
                    ) {
                        tracing::warn!(%node, damage, "stored rows are damaged or missing; fetching them from the other replicas");
                    }
                    patient.update(condition, now.monotonic);
                }
            }
        }
    }

    fn treat(&mut self, now: Now, effects: &mut Vec<Effect<C>>) {
        let urges = now.monotonic >= self.healing.urge_at;
        let mut patients = std::mem::take(&mut self.healing.patients);
        for (group, patient) in &mut patients {
            let Some(peers) = self.holder(*group).map(Node::holders) else {
                continue;
            };
            self.ask_for_rows((*group, &peers), patient, now, effects);
            if urges {
                self.urge((*group, &peers), patient, now, effects);
            }
        }
        self.healing.patients = patients;
        if urges {
            self.healing.urge_at = now.monotonic.plus(URGE_EVERY);
            self.show_healing(now.monotonic);
        }
        if urges && self.healing.is_log_damaged {
            // What the segment held is in memory. A flush and a prune make it durable elsewhere.
            self.durability.unpruned_bytes = self.policy.prune_bytes;
            self.nodes()
                .for_each(|(group, _)| self.give_worker(group, WorkerChore::Flush, effects));
        }
    }

    /// The floor for a damaged log, which keeps nothing for peers. They can do with a snapshot.
    pub(super) fn outrun_damage(&self, restated: &mut Vec<LogEntry>) -> Option<Hlc> {
        let held = || {
            self.nodes()
                .filter(|(_, node)| self.healing.is_log_damaged && node.logs_records())
        };
        let bound = held().map(|(_, node)| node.flushed()).min()?;
        restated.extend(held().map(|(group, _)| match group {
            GroupId::ROOT => LogEntry::Covered { bound },
            _ => LogEntry::Of(group, Box::new(LogEntry::Covered { bound })),
        }));
        Some(bound)
    }

    fn ask_for_rows(
        &self,
        (group, peers): (GroupId, &[NodeId]),
        patient: &mut Patient,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        let Some((question, wanted)) = patient
            .condition
            .wanted
            .as_ref()
            .filter(|_| now.monotonic >= patient.ask_at)
        else {
            return;
        };
        let heard = Vec::from_iter(peers.iter().filter(|peer| self.node.hears_at(**peer, now.monotonic)));
        patient.turn += usize::from(std::mem::replace(&mut patient.asked, *question) == *question);
        if let Some(peer) = patient.turn.checked_rem(heard.len()).map(|place| *heard[place]) {
            patient.ask_at = now
                .monotonic
                .plus(ASK_AGAIN + 4 * self.node.distance(peer).unwrap_or_default());
            self.say(
                peer,
                &Said::Help(group, Help::WantRows((self.node.run(), *question), wanted.clone())),
                now,
                effects,
            );
        }
    }

    /// Has patched files written again, and turns to a snapshot where patches do not help.
    fn urge(
        &mut self,
        (group, peers): (GroupId, &[NodeId]),
        patient: &Patient,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        let condition = &patient.condition;
        if condition.awaits_rewrite {
            self.give_worker(group, WorkerChore::Flush, effects);
        } else if condition.flaws > FLAWS_MAX && !peers.is_empty() {
            self.give_worker(group, WorkerChore::GiveUp, effects);
        }
        let overdue = condition
            .blocked
            .filter(|_| now.monotonic.since(patient.blocked_since) >= LEAP_AFTER);
        let Some(at) = condition.is_lost.then_some(Timestamp::last_at(Hlc::MAX)).or(overdue) else {
            return;
        };
        if peers.is_empty() {
            let why = condition
                .damage
                .as_ref()
                .map_or("a stored row cannot be decoded".to_owned(), StoreError::to_string);
            return effects.push(self.halt(why));
        }
        self.leap_over(group, at);
        let flush = Said::Help(group, Help::Flush(self.node_of(group).evaluated()));
        peers.iter().for_each(|peer| self.say(*peer, &flush, now, effects));
    }

    pub(super) fn note_log_damage(&mut self) {
        self.healing.is_log_damaged = self.upkeep().archive().is_some_and(|log| log.is_damaged());
    }

    fn show_healing(&mut self, now: Monotonic) {
        self.note_log_damage();
        let (gate, healing) = (&self.callers.gate, &mut self.healing);
        let mut shown = gate.healing.lock().unwrap_or_else(PoisonError::into_inner);
        if gate.wants_scrub.swap(false, Ordering::AcqRel) {
            healing.scrubbing.urge(now);
        }
        let all = || healing.patients.values().map(|patient| &patient.condition);
        let damaged = all().map(|one| one.flaws as u64).sum::<u64>() + u64::from(healing.is_log_damaged);
        if damaged == 0 && shown.damaged > 0 {
            tracing::info!(node = %self.node.id(), "all damage is healed");
        }
        let warnings = [
            all()
                .any(|one| one.is_cramped)
                .then(|| "a snapshot is waiting for disk space; free some, or enlarge the disk".to_owned()),
            all()
                .find_map(|one| one.damage.as_ref())
                .map(|damage| format!("waiting for a replica with a good copy of {}", damage.finding())),
            (damaged > 0).then(|| "damaged files are being replaced; keep the node running".to_owned()),
        ];
        *shown = HealingStatus {
            damaged,
            healed: shown.healed + shown.damaged.saturating_sub(damaged),
            scrubs: healing.scrubbing.completed,
            scrubbed_bytes: healing.scrubbing.bytes,
            is_scrubbing: healing.scrubbing.is_urgent || healing.awaits_worker,
            transfer: all()
                .filter_map(|one| one.received)
                .reduce(|all, one| (all.0 + one.0, all.1 + one.1)),
            warning: warnings.into_iter().flatten().next(),
        };
    }
}
