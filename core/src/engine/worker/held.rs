//! The results that a replica has and may not apply yet, because their records could still be
//! voided without it.
//!
//! They go into the journal, from where the other members copy them. So that calls do not wait for
//! a round trip each, a record that trusts nobody also runs over the held writes of those before
//! it. Such a chain has one build, one group and no gap, so a voiding can take all records after
//! any one of them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;

use crate::engine::state::shared::Shared;
use crate::executor::{Journal, SerialExecutor, lacking, merged};
use crate::id::{GroupId, TransactionId};
use crate::key::{Direction, Key, KeyRange, Value};
use crate::record::marks::Mark;
use crate::record::{Header, Trust};
use crate::replica::ReplicaState;
use crate::store::History;
use crate::thunk::{Effects, Portion, View, restore};
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Record, Versioned};

/// What a held result takes in memory besides its keys and values.
const LINK_BYTES: usize = 256;

/// The records from the one in turn on whose results are in the journal.
#[derive(Debug, Default)]
pub(super) struct Held {
    chain: VecDeque<Link>,
    ids: BTreeSet<TransactionId>,
    /// The last write to each key, if this node's build runs the chain.
    written: BTreeMap<Key, (Timestamp, Option<Value>)>,
    bytes: usize,
}

#[derive(Debug)]
struct Link {
    at: Timestamp,
    record: Arc<Record>,
    keys: Vec<Key>,
    bytes: usize,
    /// Whether applying it does more than its writes show, so that nothing can run before that.
    is_last: bool,
}

impl Held {
    /// The last record of the chain.
    pub(super) fn last(&self) -> Option<Timestamp> {
        self.chain.back().map(|link| link.at)
    }

    /// Forgets the records below `turn`, which are applied.
    pub(super) fn pass_below(&mut self, turn: Timestamp) {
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
            let (transaction, header) = (&record.transaction, &Header::of(&record.transaction));
            if self.bytes >= bytes_max
                || !self.admits((at, header), group, journal)
                || !executor.needs_build((at, header), journal)
            {
                break;
            }
            let is_own = executor.registry().foreign(transaction).is_none();
            if !is_own && journal.has(at) {
                self.push((at, record), None, |_| true);
                continue;
            }
            let stands_in = self.chain.is_empty() && header.build().is_some_and(|build| journal.stands_in(at, build));
            let mut effects_over = |view: &dyn View| {
                journal.recall(at, transaction).or_else(|| {
                    let is_poison = pipeline.notes().deadly().any(|deadly| deadly == at);
                    let may_run =
                        stands_in || is_own && !is_poison && lacking(executor.registry(), transaction).is_none();
                    let effects = may_run.then(|| run(shared, executor, (at, header), upto, view))??;
                    computed.push((at, Journal::result_of(&effects)));
                    Some(effects)
                })
            };
            let (view, mut effects) = (WithHeld(&executor.view(at), &self.written), None);
            let mut case = (group != GroupId::ROOT)
                .then(|| pipeline.ask_partners(group, |all| all.open_case(at)))
                .flatten();
            if let Some(case) = &mut case {
                // This attempt is thrown away, so nothing of it reaches another group.
                case.look_up(transaction, executor);
                case.attempt(transaction, &view, |view| {
                    effects = effects_over(view);
                    None
                });
            } else if group == GroupId::ROOT && executor.compute_without_thunk(at, header).is_none() {
                effects = effects_over(&view);
            }
            if effects.is_none() {
                break;
            }
            self.push((at, record), effects, |key| {
                case.as_ref().is_none_or(|case| case.owns(key))
            });
        }
        if !computed.is_empty() {
            journal.adopt(computed);
        }
    }

    /// Whether a record may follow the chain.
    fn admits(&self, (at, header): (Timestamp, &Header<'_>), group: GroupId, journal: &Journal) -> bool {
        let Some(last) = self.chain.back() else { return true };
        let before = Header::of(&last.record.transaction);
        !last.is_last
            && [&before, header].iter().all(|one| one.trust() == Trust::Nobody(group))
            && before.build() == header.build()
            && !self.ids.contains(&header.transaction.id)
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
            is_last: Mark::Everywhere.is_in(&record.transaction.footprint),
        };
        link.bytes += effects.as_ref().map_or(0, |effects| effects.cost as usize);
        for (key, value) in effects.into_iter().flat_map(|effects| effects.writes) {
            link.is_last |= key.is_system() || restore::may_move_fence(&key);
            if is_own(&key) {
                link.keys.push(key.clone());
                self.written.insert(key, (at, value));
            }
        }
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
    (at, header): (Timestamp, &Header<'_>),
    upto: Hlc,
    view: &dyn View,
) -> Option<Effects> {
    shared.pipeline().go_aside(at);
    shared.pipeline().notes().begin_record((at, shared.id), upto);
    // Only a stand-in can lack the thunk here.
    let effects = executor
        .registry()
        .evaluate_parsed(header, at, view)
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
        let stored = |range: &KeyRange| Ok::<_, Infallible>(self.0.scan(range, portion, direction));
        let Ok(found) = merged(self.1, (range, portion, direction), stored);
        found
    }
}
