//! A replica that diverges: its faulty memory changes the value in one write.
//!
//! No workload reads that row, so all outcomes stay alike and every other check goes on. The
//! replica must be quarantined, and stay so whatever it is restarted with. Until a majority has
//! compared its digests, nothing keeps a wrong row from spreading, so other faults leave that time
//! alone.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use plimsoll::id::GroupId;
use plimsoll::key::{Key, Value};
use plimsoll::thunk::{Put, Thunk};
use plimsoll::time::Hlc;
use plimsoll_core::handoff::Batch;
use plimsoll_core::transaction::Transaction;
use plimsoll_engine::client::arguments;
use plimsoll_protocol::node::Standing;
use plimsoll_workload::random::Stream;

use super::faults::{Fault, Trigger};
use super::host::Host;
use super::outcome::Rule;
use super::{Phase, World};
use crate::port::Clients;

pub(crate) const KEY: &str = "prize";
pub(crate) const RIGHT: &str = "nothing";
const WRONG: &str = "a fortune";

/// The random part of the write's id. An id keeps its last six bytes unchanged.
const MARK: [u8; 10] = *b"the raffle";

/// The write is submitted once, and has this long to reach the faulty node.
const ARRIVES_US: u64 = 1_500_000;

/// How long it may take from the submission until a majority has compared its digests.
const NOTICED_US: u64 = 3_500_000;

/// The last snapshot in which a client may have read the wrong row, once that is known.
pub(crate) type WrongUpto = Rc<Cell<Option<Hlc>>>;

pub(super) struct FaultyMemory {
    place: usize,
    /// The time of the record that it has changed.
    struck: Option<Hlc>,
}

pub(super) struct Divergence {
    random: Stream,
    group: GroupId,
    stage: Stage,
    wrong_upto: WrongUpto,
}

#[derive(Clone, Copy)]
enum Stage {
    /// For a calm time from this moment on.
    Waiting {
        from_us: u64,
    },
    Submitted {
        victim: usize,
        at_us: u64,
    },
    /// It is restarted at this moment, if it has not been yet.
    Quarantined {
        victim: usize,
        restart_us: Option<u64>,
    },
    Over,
}

fn write(value: &str) -> Put {
    let entries = vec![(Key::from(KEY), Value::from(value))];
    Put { entries }
}

/// Whether this is the write that a faulty memory changes.
pub(super) fn is_trigger(transaction: &Transaction) -> bool {
    transaction.id.as_u128().to_be_bytes().ends_with(&MARK[4..]) && transaction.call.thunk.name == Put::NAME
}

impl FaultyMemory {
    /// Changes the write if it is in a batch of the faulty node, and returns whether it has.
    pub(super) fn corrupt(&mut self, place: usize, batch: &mut Arc<Batch>) -> bool {
        let found = batch.records.iter().position(|(_, one)| is_trigger(&one.transaction));
        let Some(index) = found.filter(|_| place == self.place) else {
            return false;
        };
        let (at, record) = &mut Arc::make_mut(batch).records[index];
        Arc::make_mut(record).transaction.call.arguments = arguments(&write(WRONG)).expect("a write can be encoded");
        self.struck = Some(at.hlc);
        true
    }
}

impl<C: Clients> World<C> {
    /// Makes one replica diverge, if the run has a calm time for that.
    pub(crate) fn let_diverge(&mut self, mut random: Stream) -> WrongUpto {
        let (layout, wrong_upto) = (self.outside.topology.layout(), WrongUpto::default());
        self.divergence = Some(Divergence {
            group: layout.map_or(GroupId::ROOT, |layout| layout.map().owner(&Key::from(KEY))),
            stage: Stage::Waiting {
                from_us: 2_000_000 + random.below(3_000_000),
            },
            random,
            wrong_upto: Rc::clone(&wrong_upto),
        });
        wrong_upto
    }

    /// Whether the write is under way, and no replica is quarantined yet.
    pub(super) fn is_about_to_diverge(&self) -> bool {
        let divergence = self.divergence.as_ref();
        divergence.is_some_and(|divergence| matches!(divergence.stage, Stage::Submitted { .. }))
    }

    pub(super) fn has_unnoticed_divergence(&self) -> bool {
        self.is_about_to_diverge() && self.struck().is_some()
    }

    fn struck(&self) -> Option<Hlc> {
        self.outside.faulty_memory.as_ref()?.struck
    }

    /// Whether the victim has never got the write, or has passed it without the wrong value: the record
    /// was void, or its result has come from another replica.
    fn is_spared(&self, victim: &Host, group: GroupId) -> bool {
        self.struck().is_none_or(|struck| {
            let passed = victim.bounds().find(|(of, bound)| *of == group && *bound >= struck);
            let rows = passed.and_then(|(_, bound)| victim.entries(group, bound));
            rows.is_some_and(|rows| rows.iter().all(|(_, row)| row.value != Value::from(WRONG)))
        })
    }

    /// Called at every sample.
    pub(super) fn step_divergence(&mut self, time_us: u64) {
        let Some(mut own) = self.divergence.take() else { return };
        let has_struck = self.struck().is_some();
        match own.stage {
            Stage::Waiting { from_us } if from_us <= time_us => {
                if let Some(victim) = self.choose_victim(time_us, &mut own) {
                    self.outside.faulty_memory = Some(FaultyMemory {
                        place: victim,
                        struck: None,
                    });
                    tracing::info!(time_us, place = victim, group = %own.group, "a faulty memory awaits a write");
                    self.hosts[victim].submit(time_us, MARK, &write(RIGHT), &mut self.outside);
                    own.stage = Stage::Submitted { victim, at_us: time_us };
                }
            }
            Stage::Submitted { victim, at_us }
                if time_us >= at_us + ARRIVES_US && self.is_spared(&self.hosts[victim], own.group) =>
            {
                (self.outside.faulty_memory, own.stage) = (None, Stage::Over);
            }
            Stage::Submitted { victim, .. } if has_struck && self.hosts[victim].note_divergence() => {
                self.count("divergence");
                let bounds = self.hosts[victim].bounds().map(|(_, bound)| bound);
                own.wrong_upto.set(bounds.max());
                let restart_us = Some(time_us + own.random.below(1_000_000));
                own.stage = Stage::Quarantined { victim, restart_us };
            }
            Stage::Quarantined { victim, .. } if self.hosts[victim].is_quarantined(own.group) == Some(false) => {
                let what = "has diverged, and is back in service with its wrong row".to_owned();
                self.hosts[victim].breach(Rule::Conduct, what);
                own.stage = Stage::Over;
            }
            Stage::Quarantined { victim, restart_us } if restart_us.is_some_and(|at_us| at_us <= time_us) => {
                let crash = Fault::Crash {
                    node: victim,
                    trigger: Trigger::Now,
                    restart_after_us: Some(100_000),
                };
                self.on_fault(time_us, crash);
                let restart_us = None;
                own.stage = Stage::Quarantined { victim, restart_us };
            }
            _ => {}
        }
        self.divergence = Some(own);
    }

    /// A member of the row's group that the others can outvote. It may be a follower itself.
    fn choose_victim(&self, time_us: u64, own: &mut Divergence) -> Option<usize> {
        let has_time = self.phase == Phase::Load && time_us + NOTICED_US <= self.load_us;
        if !has_time || self.has_hasty_deploy() || !self.stalls.is_calm(time_us, NOTICED_US) {
            return None;
        }
        let mut holders = Vec::new();
        for host in self.members() {
            let (standing, rollout) = host.inspect(time_us).filter(|_| !host.is_armed())?;
            (standing == Standing::Serving).then_some(())?;
            let has_vote = rollout.active.is_none_or(|active| Some(active.build) == rollout.own);
            if host.bounds().any(|(group, _)| group == own.group) {
                holders.push((Host::place(host), has_vote));
            }
        }
        let votes = holders.iter().filter(|(_, has_vote)| *has_vote).count();
        let count = holders.len();
        holders.retain(|(_, has_vote)| 2 * (votes - usize::from(*has_vote)) > count);
        let (victim, _) = holders.get(own.random.below(holders.len().max(1) as u64) as usize)?;
        Some(*victim)
    }
}
