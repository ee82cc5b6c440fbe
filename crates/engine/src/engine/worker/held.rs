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

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;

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
use plimsoll_store::History;

/// What a held result takes in memory besides its keys and values.
const LINK_BYTES: usize = 256;

/// The records from the one in turn on whose results are in the journal.
#[derive(Debug, Default)]
pub(super) struct Held {
    chain: VecDeque<Link>,
    ids: BTreeSet<TransactionId>,
    /// The last write to each key, if this node's build runs the chain.
    written: BTreeMap<Key, (Timestamp, Option<Value>)>,
    /// The last record that may change more than `written` shows, unless it is applied.
    opaque: Option<Timestamp>,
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
        while let Some(link) = self.chain.pop_front_if(|link| link.at < turn) {
            self.ids.remove(&link.record.transaction.id);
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
            }
            if self.bytes >= bytes_max || !self.admits((at, transaction), group, journal) {
                break;
            }
            // Its id may depend on the chain, which is not applied, so `effects_of` checks that.
            let Decision::Held(source) = executor.decide_after_id(at, transaction, journal, Release::AfterMajority)
            else {
                break;
            };
            let effects = match source {
                // No thunk of this node runs over the writes of another build.
                Source::Journal(_) if executor.registry().foreign(transaction).is_some() => None,
                source => match self.effects_of((shared, executor), (at, transaction), source, upto, case.as_mut()) {
                    None => break,
                    effects => effects,
                },
            };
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

    /// What the next record's thunk does, if this node can tell that before the chain is applied.
    fn effects_of<S: ReplicaState>(
        &self,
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
        let with_held = WithHeld(&executor.view(at), &self.written);
        let sees_all = self.opaque.is_none() && !self.ids.contains(&transaction.id);
        let Some(case) = case else {
            return (sees_all && executor.compute_without_thunk(at, transaction).is_none())
                .then(|| effects_over(&with_held))?;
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
        self.ids.insert(record.transaction.id);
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
struct WithHeld<'a>(&'a dyn View, &'a BTreeMap<Key, (Timestamp, Option<Value>)>);

impl View for WithHeld<'_> {
    fn get(&self, key: &Key) -> Option<Versioned> {
        match self.1.get(key) {
            Some(&(timestamp, ref value)) => value.clone().map(|value| Versioned { timestamp, value }),
            None => self.0.get(key),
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
        let stored =
            |range: &KeyRange| Ok::<_, Infallible>(self.0.scan_skipping(range, portion, direction, expired_at));
        let Ok(found) = merged(self.1, (range, portion, direction), stored);
        found
    }
}
