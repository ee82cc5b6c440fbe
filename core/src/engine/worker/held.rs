//! The results that a replica has and may not apply yet, because their records could still be
//! voided without it.
//!
//! They go into the journal, from where the other members copy them. So that calls do not wait for
//! a round trip each, a record that trusts nobody also runs over the held writes of those before
//! it. Such a chain has one build and no gap, so a voiding that takes one record takes all after
//! it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;

use crate::engine::state::shared::Shared;
use crate::executor::{Journal, lacking, merged};
use crate::id::{GroupId, TransactionId};
use crate::key::{Direction, Key, KeyRange, Value};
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
        let mut computed = Vec::new();
        for (&(at, ref record), upto) in records {
            let (transaction, header) = (&record.transaction, &Header::of(&record.transaction));
            if self.bytes >= bytes_max || !self.admits(header, journal) || !executor.needs_result((at, header), journal)
            {
                break;
            }
            let is_own = executor.registry().foreign(transaction).is_none();
            let effects = if journal.has(at) && !is_own {
                None
            } else if let Some(effects) = journal.recall(at, transaction) {
                Some(effects)
            } else {
                let stands_in = self.chain.is_empty() && executor.awaited((at, transaction), journal).is_none();
                let is_poison = is_own && pipeline.notes().deadly().any(|deadly| deadly == at);
                if !(is_own || stands_in) || is_poison || lacking(executor.registry(), transaction).is_some() {
                    break;
                }
                pipeline.go_aside(at);
                pipeline.notes().begin_record((at, GroupId::ROOT), upto);
                let view = WithHeld(&executor.view(at), &self.written);
                let effects = executor.registry().evaluate_parsed(header, at, &view);
                if executor.versions().failure().is_some() {
                    break;
                }
                // Only a stand-in can lack the thunk here.
                let effects = effects.unwrap_or_else(|_| Effects::void());
                computed.push((at, Journal::result_of(&effects)));
                Some(effects)
            };
            self.push((at, record), effects);
        }
        if !computed.is_empty() {
            journal.adopt(computed);
        }
    }

    /// Whether a record may follow the chain.
    fn admits(&self, header: &Header<'_>, journal: &Journal) -> bool {
        let Some(last) = self.chain.back() else { return true };
        let before = Header::of(&last.record.transaction);
        !last.is_last
            && [&before, header].iter().all(|one| one.trust() == Trust::Nobody)
            && before.build() == header.build()
            && !self.ids.contains(&header.transaction.id)
            // Records of a later epoch must not see the writes of a voided chain.
            && journal.decreed(last.at, before.transaction).is_none()
    }

    fn push(&mut self, (at, record): (Timestamp, &Arc<Record>), effects: Option<Effects>) {
        let mut link = Link {
            at,
            record: Arc::clone(record),
            keys: Vec::new(),
            bytes: LINK_BYTES,
            is_last: false,
        };
        link.bytes += effects.as_ref().map_or(0, |effects| effects.cost as usize);
        for (key, value) in effects.into_iter().flat_map(|effects| effects.writes) {
            link.is_last |= key.is_system() || restore::may_move_fence(&key);
            link.keys.push(key.clone());
            self.written.insert(key, (at, value));
        }
        self.ids.insert(record.transaction.id);
        self.bytes += link.bytes;
        self.chain.push_back(link);
    }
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
