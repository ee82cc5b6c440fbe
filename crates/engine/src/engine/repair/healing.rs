//! Heals the damaged replicas of this process: whom to ask for rows, and when a snapshot has to do
//! instead.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::log::durability::Durability;
use crate::engine::messages::{Effect, HealingTask, Work, WorkerRepair};
use crate::engine::peer::{PeerMessage, RepairMessage, RowsRequestId};
use crate::engine::state::damage::{Blockage, Condition};
use plimsoll_core::id::{GroupId, NodeId};
use plimsoll_core::time::{Hlc, Monotonic, Now};
use plimsoll_protocol::LogEntry;
use plimsoll_protocol::asking::Asking;
use plimsoll_protocol::node::Node;
use plimsoll_store::StoreError;

/// How often the flushes, prunes and snapshots are asked for that replace damaged files.
const ESCALATE_EVERY: Duration = Duration::from_millis(500);

/// All peers are asked after this long, beyond two round trips.
const ASK_AGAIN: Duration = Duration::from_millis(250);

/// Each failed attempt at a block makes the pause before the next one so much longer, up to a
/// limit.
const BACKOFF_STEP: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// A record that has waited this long for a block is passed by a snapshot.
const SNAPSHOT_AFTER: Duration = Duration::from_secs(2);

/// Patches stay in memory and cost a round trip each. Beyond so many, a snapshot is fetched.
const FLAWS_MAX: usize = 4_096;

/// So many tasks may wait at the worker, and one more for each group. Further ones are dropped, and
/// whoever needs them asks again.
const TASKS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Healing {
    replicas: BTreeMap<GroupId, DamagedReplica>,
    is_log_damaged: bool,
    /// How many tasks the worker has not reported as done.
    tasks: usize,
    escalate_at: Monotonic,
}

#[derive(Debug, Default)]
struct DamagedReplica {
    condition: Condition,
    blocked_since: Monotonic,
    asking: Asking,
    ask_at: Monotonic,
    /// Picks the peer to ask first. It changes when the rows of one have not mended the block.
    turn: usize,
}

impl Healing {
    pub(super) fn has_damage(&self) -> bool {
        self.is_log_damaged || !self.replicas.is_empty()
    }

    /// The replica of a group, if it has damage for which it needs a peer.
    pub(super) fn damage_of(&self, group: GroupId) -> Option<&Condition> {
        let condition = &self.replicas.get(&group)?.condition;
        (condition.damage.is_some() || condition.is_lost).then_some(condition)
    }

    /// Whether a record waits for a block that may yet be patched.
    pub(super) fn is_blocked(&self) -> bool {
        self.conditions().any(|one| one.blocked.is_some() && !one.is_lost)
    }

    /// Whether a replica has no rows until it gets a snapshot.
    pub(crate) fn has_lost_store(&self) -> bool {
        self.conditions().any(|one| one.is_lost)
    }

    pub(crate) fn note_log_damage(&mut self, cx: &Context) {
        self.is_log_damaged = cx.damage().archive().is_some_and(|log| log.is_damaged());
    }

    pub(super) fn give_worker<C>(
        &mut self,
        cx: &Context,
        group: GroupId,
        task: HealingTask,
        effects: &mut Vec<Effect<C>>,
    ) {
        if self.tasks < TASKS_MAX + cx.nodes().count() {
            self.tasks += 1;
            effects.push(Effect::Work(Work::Repair(group, WorkerRepair(task))));
        }
    }

    pub(super) fn on_task_done(&mut self) {
        self.tasks = self.tasks.checked_sub(1).expect("each task is reported once");
    }

    /// Takes the conditions of all replicas that need attention.
    pub(super) fn on_conditions(&mut self, node: NodeId, all: BTreeMap<GroupId, Condition>, now: Monotonic) {
        self.replicas.retain(|group, _| all.contains_key(group));
        for (group, condition) in all {
            let replica = self.replicas.entry(group).or_default();
            if let (None, Some(damage)) = (&replica.condition.damage, &condition.damage) {
                let damage = damage.finding();
                tracing::warn!(%node, damage, "stored rows are damaged or missing; fetching them from the other replicas");
            }
            replica.update(condition, now);
        }
    }

    /// Returns whether it is time for the measures that replace whole files, and counts them as
    /// taken.
    pub(super) fn is_escalation_due(&mut self, now: Monotonic) -> bool {
        let is_due = now >= self.escalate_at;
        if is_due {
            self.escalate_at = now.plus(ESCALATE_EVERY);
        }
        is_due
    }

    /// Asks peers for rows. Returns the damage that stops the process, because no peer can heal it.
    pub(super) fn tend<C>(
        &mut self,
        cx: &mut Context,
        escalates: bool,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<String> {
        let (mut replicas, mut failure) = (std::mem::take(&mut self.replicas), None);
        for (group, replica) in &mut replicas {
            let Some(peers) = cx.holder(*group).map(Node::holders) else {
                continue;
            };
            replica.ask_for_rows(cx, (*group, &peers), now, effects);
            if escalates {
                let stopped = self.escalate(cx, (*group, &peers), replica, now, effects);
                failure = failure.or(stopped);
            }
        }
        self.replicas = replicas;
        failure
    }

    /// Has patched files written again, and turns to a snapshot where patches do not help.
    fn escalate<C>(
        &mut self,
        cx: &mut Context,
        (group, peers): (GroupId, &[NodeId]),
        replica: &DamagedReplica,
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) -> Option<String> {
        let condition = &replica.condition;
        if condition.awaits_rewrite {
            self.give_worker(cx, group, HealingTask::Flush, effects);
        } else if (condition.flaws > FLAWS_MAX || condition.is_beyond_patches) && !peers.is_empty() {
            self.give_worker(cx, group, HealingTask::GiveUp, effects);
        }
        let is_overdue = now.monotonic.since(replica.blocked_since) >= SNAPSHOT_AFTER;
        let blockage = match condition.blocked {
            _ if condition.is_lost => Blockage::State,
            Some(blockage) if is_overdue => blockage,
            _ => return None,
        };
        if peers.is_empty() {
            let damage = condition.damage.as_ref();
            return Some(damage.map_or("a stored row cannot be decoded".to_owned(), StoreError::to_string));
        }
        cx.host.note_damage(&mut cx.root, group);
        cx.skip_by_snapshot(group, blockage.upto());
        let evaluated = cx.node_of(group).evaluated();
        for peer in peers {
            let flush = PeerMessage::Repair(group, RepairMessage::Flush(evaluated));
            cx.send(*peer, flush, now, effects);
        }
        None
    }

    /// What a damaged segment held is in memory. A flush and a prune make it durable elsewhere.
    pub(super) fn replace_damaged_log<C>(&mut self, cx: &Context, log: &mut Durability, effects: &mut Vec<Effect<C>>) {
        if self.is_log_damaged {
            log.prune_soon();
            for (group, _) in cx.nodes() {
                self.give_worker(cx, group, HealingTask::Flush, effects);
            }
        }
    }

    /// The floor of a prune if the log is damaged. It keeps nothing for peers, which can do with a
    /// snapshot.
    pub(super) fn floor_of_damaged_log(&self, cx: &Context, restated: &mut Vec<LogEntry>) -> Option<Hlc> {
        let held = || {
            cx.nodes()
                .filter(|(_, node)| self.is_log_damaged && node.logs_records())
        };
        let bound = held().map(|(_, node)| node.flushed()).min()?;
        restated.extend(held().map(|(group, _)| LogEntry::Covered { bound }.of(group)));
        Some(bound)
    }

    fn conditions(&self) -> impl Iterator<Item = &Condition> {
        self.replicas.values().map(|replica| &replica.condition)
    }

    /// How many blocks and files are damaged.
    pub(super) fn damaged(&self) -> u64 {
        self.conditions().map(|one| one.flaws as u64).sum::<u64>() + u64::from(self.is_log_damaged)
    }

    /// How many entries of snapshots have come, and how many they have.
    pub(super) fn transfer(&self) -> Option<(u64, u64)> {
        let received = self.conditions().filter_map(|one| one.received);
        received.reduce(|all, one| (all.0 + one.0, all.1 + one.1))
    }

    /// The most urgent thing that an operator should know.
    pub(super) fn warning(&self) -> Option<String> {
        if self.conditions().any(|one| one.is_cramped) {
            Some("a snapshot is waiting for disk space; free some, or enlarge the disk".to_owned())
        } else if let Some(damage) = self.conditions().find_map(|one| one.damage.as_ref()) {
            Some(format!(
                "waiting for a replica with a good copy of {}",
                damage.finding()
            ))
        } else {
            (self.damaged() > 0).then(|| "damaged files are being replaced; keep the node running".to_owned())
        }
    }
}

impl DamagedReplica {
    fn update(&mut self, condition: Condition, now: Monotonic) {
        let before = std::mem::replace(&mut self.condition, condition);
        let request = |condition: &Condition| condition.wanted.as_ref().map(|(number, _)| *number);
        if before.blocked != self.condition.blocked {
            self.blocked_since = now;
        }
        if self.condition.failures > before.failures {
            self.turn += 1;
            self.asking.reset();
            self.ask_at = now.plus(BACKOFF_MAX.min(BACKOFF_STEP * (self.condition.failures as u32 - 1)));
        } else if request(&self.condition) != request(&before) {
            self.asking.reset();
            self.ask_at = now;
        }
    }

    fn ask_for_rows<C>(
        &mut self,
        cx: &Context,
        (group, peers): (GroupId, &[NodeId]),
        now: Now,
        effects: &mut Vec<Effect<C>>,
    ) {
        let wanted = self.condition.wanted.as_ref();
        let Some((number, wanted)) = wanted.filter(|_| now.monotonic >= self.ask_at) else {
            return;
        };
        let mut holders = peers.to_vec();
        holders.retain(|peer| cx.root.health(*peer, now.monotonic).is_heard());
        let Some(first) = self.turn.checked_rem(holders.len()) else {
            return;
        };
        holders.rotate_left(first);
        let timeout = ASK_AGAIN + 4 * cx.root.distance(holders[0]).unwrap_or_default();
        self.ask_at = now.monotonic.plus(timeout);
        let id = RowsRequestId {
            incarnation: cx.root.run(),
            number: *number,
        };
        for holder in self.asking.ask(&holders) {
            let request = PeerMessage::Repair(group, RepairMessage::WantRows(id, wanted.clone()));
            cx.send(*holder, request, now, effects);
        }
    }
}
