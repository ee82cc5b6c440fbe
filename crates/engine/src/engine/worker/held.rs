//! The results that a replica has and may not apply yet, because their records could still be
//! voided without it.
//!
//! They go into the journal, from where the other members copy them. So that calls do not wait for
//! a round trip each, a record that trusts nobody also runs over the held writes of those before
//! it. Such a chain has one build, and leaves out no call that its group runs, so a voiding can
//! take all records after any one of them.
//!
//! The writes of a record that another group runs are not known here yet. After one of those, the
//! chain goes on only with records that the schedule has found to depend on nothing unfinished.
//!
//! Without groups, the chain also passes over records that need no held result: repetitions, and
//! built-in thunks, which every replica runs in their turn. No result in the chain depends on what
//! such a thunk does, so it may still be skipped alone.

mod passed;

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;

use self::passed::Passed;
use crate::engine::state::shared::Shared;
use crate::engine::state::snapshot::Snapshot;
use crate::executor::{Case, Decision, Journal, Release, SerialExecutor, Source, lacking, merged};
use crate::replica::ReplicaState;
use plimsoll_core::id::{GroupId, TransactionId};
use plimsoll_core::key::{Direction, Key, KeyRange, Value};
use plimsoll_core::record::Trust;
use plimsoll_core::thunk::{Effects, Portion, View, restore};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Record, Transaction, Versioned};
use plimsoll_store::{History, Versions};

/// What a held result takes in memory besides its keys and values.
const LINK_BYTES: usize = 256;

/// The records from the one in turn on whose results are in the journal.
#[derive(Debug, Default)]
pub(super) struct Held {
    chain: VecDeque<Link>,
    /// The record of the chain that gives each id its outcome.
    ids: BTreeMap<TransactionId, Timestamp>,
    /// The last write to each key, if this node's build runs the chain.
    written: BTreeMap<Key, (Timestamp, Option<Value>)>,
    /// The last record that may change more than `written` shows, unless it is applied.
    opaque: Option<Timestamp>,
    passed: Passed,
    bytes: usize,
}

#[derive(Debug)]
struct Link {
    at: Timestamp,
    record: Arc<Record>,
    keys: Vec<Key>,
    bytes: usize,
}

impl Held {
    /// The last record of the chain.
    pub(super) fn last(&self) -> Option<Timestamp> {
        self.chain.back().map(|link| link.at)
    }

    /// Forgets the records below `turn`, which are applied.
    pub(super) fn pass_below(&mut self, turn: Timestamp) {
        self.opaque.take_if(|at| *at < turn);
        self.passed.forget_below(turn);
        while let Some(link) = self.chain.pop_front_if(|link| link.at < turn) {
            let id = link.record.transaction.id;
            if self.ids.get(&id) == Some(&link.at) {
                self.ids.remove(&id);
            }
            self.bytes -= link.bytes;
            for key in link.keys {
                if self.written.get(&key).is_some_and(|(at, _)| *at == link.at) {
                    self.written.remove(&key);
                }
            }
        }
    }

    /// Lengthens the chain by the results that the journal has or this node can compute. `records`
    /// are those after the chain, or from the one in turn on, each with the bound of its batch.
    pub(super) fn extend<'a, S: ReplicaState>(
        &mut self,
        shared: &Shared<S>,
        records: impl Iterator<Item = (&'a (Timestamp, Arc<Record>), Hlc)>,
    ) {
        let (pipeline, state) = (shared.pipeline(), shared.read());
        let (executor, journal, bytes_max) = (state.executor(), pipeline.journal(), pipeline.ahead_bytes());
        let (group, mut computed) = (shared.id, Vec::new());
        for (&(at, ref record), upto) in records {
            let transaction = &record.transaction;
            let mut case = None;
            if group != GroupId::ROOT {
                case = pipeline.ask_partners(group, |all| all.case_to_run(at, transaction));
                if case.is_none() || transaction.header.build.is_none() {
                    self.opaque = self.opaque.max(Some(at));
                    continue;
                }
            } else if self.passes_over(executor, (at, transaction), journal) {
                continue;
            }
            if self.bytes >= bytes_max || !self.admits((at, transaction), group, journal) {
                break;
            }
            // Its id may depend on the chain, which is not applied, so `effects_of` checks that.
            let Decision::Held(source) = executor.decide_after_id(at, transaction, journal, Release::AfterMajority)
            else {
                break;
            };
            let is_void = matches!(&source, Source::Journal(effects) if effects.outcome.is_void());
            let effects = match source {
                // No thunk of this node runs over the writes of another build.
                Source::Journal(_) if executor.registry().foreign(transaction).is_some() => None,
                source => match self.effects_of((shared, executor), (at, transaction), source, upto, case.as_mut()) {
                    None => break,
                    effects => effects,
                },
            };
            let is_void = effects.as_ref().map_or(is_void, |effects| effects.outcome.is_void());
            // A void record leaves its id free. With groups only the id's home can tell that.
            if !is_void || group != GroupId::ROOT {
                self.ids.insert(transaction.id, at);
            }
            computed.extend(
                effects
                    .iter()
                    .filter(|_| !journal.has(at))
                    .map(|new| (at, Journal::result_of(new))),
            );
            self.push((at, record), effects, |key| {
                case.as_ref().is_none_or(|case| case.owns(key))
            });
        }
        pipeline.go_aside(None);
        if !computed.is_empty() {
            journal.adopt(computed);
        }
    }

    /// Whether a database without groups needs no held result for this record, so that the chain
    /// can go on behind it.
    fn passes_over<V: Versions>(
        &mut self,
        executor: &SerialExecutor<V>,
        (at, transaction): (Timestamp, &Transaction),
        journal: &Journal,
    ) -> bool {
        if self.chain.is_empty() {
            return false;
        }
        // An outcome that is applied is final.
        if executor.is_repeated(at, transaction) {
            return true;
        }
        if transaction.header.build.is_none() {
            return self.passed.add(at, transaction);
        }
        // The first record of the id can be voided only together with this one.
        self.ids.contains_key(&transaction.id) && self.admits((at, transaction), GroupId::ROOT, journal)
    }

    /// What the next record's thunk does, if this node can tell that before the chain is applied.
    fn effects_of<S: ReplicaState>(
        &mut self,
        (shared, executor): (&Shared<S>, &SerialExecutor<S::Versions>),
        (at, transaction): (Timestamp, &Transaction),
        source: Source,
        upto: Hlc,
        case: Option<&mut Case>,
    ) -> Option<Effects> {
        let is_poison = || shared.pipeline().notes().deadly().any(|poison| poison == at);
        let effects_over = |view: &dyn View| match source {
            Source::Journal(effects) => Some(effects),
            Source::Thunk if lacking(executor.registry(), transaction).is_some() || is_poison() => None,
            // The chain may have results of the record's own build, whose writes it does not keep.
            Source::StandIn if !self.chain.is_empty() => None,
            Source::Thunk | Source::StandIn => run(shared, executor, (at, transaction), upto, view),
        };
        let with_held = WithHeld {
            applied: &executor.view(at),
            written: &self.written,
            passed: &self.passed,
            awaited: Cell::new(None),
        };
        let is_new = !self.ids.contains_key(&transaction.id) && !self.passed.may_settle(transaction.id);
        let sees_all = self.opaque.is_none() && is_new;
        let Some(case) = case else {
            if !sees_all || executor.compute_without_thunk(at, transaction).is_some() {
                return None;
            }
            let effects = effects_over(&with_held);
            // The thunk does not run again before the record that it needs is applied.
            self.opaque = with_held.awaited.get();
            return effects;
        };
        let (ahead, mut effects) = (Snapshot::of_record(shared, at), None);
        let state: &dyn View = if sees_all {
            &with_held
        } else {
            case.was_attempted().then_some(&ahead)?
        };
        // This attempt is thrown away, so nothing of it reaches another group.
        case.look_up(transaction, executor);
        case.attempt(transaction, state, |view| {
            effects = effects_over(view);
            None
        });
        ahead.checked(effects).ok()?
    }

    /// Whether a record may follow the chain.
    fn admits(&self, (at, transaction): (Timestamp, &Transaction), group: GroupId, journal: &Journal) -> bool {
        let Some(last) = self.chain.back() else { return true };
        let (before, header) = (&last.record.transaction.header, &transaction.header);
        [before, header].iter().all(|one| one.trust == Trust::Nobody(group))
            && before.build == header.build
            // A voiding ends with its epoch, so later records must not rest on what it has taken,
            // nor on the record for whose removal it prepares.
            && !journal.has_voiding_between(last.at, at)
    }

    /// `is_own` tells the keys of this group.
    fn push(
        &mut self,
        (at, record): (Timestamp, &Arc<Record>),
        effects: Option<Effects>,
        is_own: impl Fn(&Key) -> bool,
    ) {
        let mut link = Link {
            at,
            record: Arc::clone(record),
            keys: Vec::new(),
            bytes: LINK_BYTES,
        };
        let mut is_opaque = record.transaction.header.placement.is_everywhere;
        link.bytes += effects.as_ref().map_or(0, |effects| effects.cost as usize);
        for (key, value) in effects.into_iter().flat_map(|effects| effects.writes) {
            is_opaque |= key.is_system() || restore::may_move_fence(&key);
            if is_own(&key) {
                link.keys.push(key.clone());
                self.written.insert(key, (at, value));
            }
        }
        self.opaque = self.opaque.max(is_opaque.then_some(at));
        self.bytes += link.bytes;
        self.chain.push_back(link);
    }
}

/// Runs a thunk whose result will be held, in a batch up to `upto`. Returns `None` if it has met
/// damage, or needs a row of another group.
pub(super) fn run<S: ReplicaState>(
    shared: &Shared<S>,
    executor: &SerialExecutor<S::Versions>,
    (at, transaction): (Timestamp, &Transaction),
    upto: Hlc,
    view: &dyn View,
) -> Option<Effects> {
    shared.pipeline().go_aside(Some(at));
    shared.pipeline().notes().begin_record((at, shared.id), upto);
    // Only a stand-in can lack the thunk here.
    let effects = executor
        .registry()
        .evaluate(transaction, at, view)
        .unwrap_or_else(|_| Effects::void());
    (executor.versions().failure().is_none() && !view.is_abandoned()).then_some(effects)
}

/// The applied state with the held writes on top.
struct WithHeld<'a> {
    applied: &'a dyn View,
    written: &'a BTreeMap<Key, (Timestamp, Option<Value>)>,
    passed: &'a Passed,
    /// The last passed record that may change something that was read.
    awaited: Cell<Option<Timestamp>>,
}

impl WithHeld<'_> {
    fn depend_on(&self, writer: Option<Timestamp>) {
        self.awaited.set(self.awaited.get().max(writer));
    }
}

impl View for WithHeld<'_> {
    fn get(&self, key: &Key) -> Option<Versioned> {
        self.depend_on(self.passed.writer_of(key));
        match self.written.get(key) {
            Some(&(timestamp, ref value)) => value.clone().map(|value| Versioned { timestamp, value }),
            None => self.applied.get(key),
        }
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        self.scan_skipping(range, portion, direction, None)
    }

    fn scan_skipping(
        &self,
        range: &KeyRange,
        portion: Portion,
        direction: Direction,
        expired_at: Option<Hlc>,
    ) -> Vec<(Key, Versioned)> {
        self.depend_on(self.passed.writer_in(range));
        let stored =
            |range: &KeyRange| Ok::<_, Infallible>(self.applied.scan_skipping(range, portion, direction, expired_at));
        let Ok(found) = merged(self.written, (range, portion, direction), stored);
        found
    }

    fn is_abandoned(&self) -> bool {
        self.awaited.get().is_some()
    }
}
