//! The replay of a kit: evaluates the transactions again, one after the other in the order of their
//! timestamps, over a plain map.
//!
//! The system claims a place for every transaction. The replay evaluates the user's own thunks in
//! that order, each id once. If this gives every output that a client was told, and everything that
//! was read, then the result is that of a serial execution. The witness of the history checks that
//! the places agree with real time. The replay uses nothing of an executor or a store but the
//! evaluation of one thunk.
//!
//! The order is that in which the replicas evaluated. The world notes each record where that
//! happens, so it is known even if every remaining replica got it by a snapshot.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use plimsoll::id::TransactionId;
use plimsoll::key::{Direction, Key, KeyRange, Value};
use plimsoll::limits::{ID_AHEAD_MAX, OUTCOME_WINDOW};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll::transaction::{Abort, Outcome, ThunkId, Versioned};
use plimsoll_core::codec::decode_plain;
use plimsoll_core::codec::value::annex::is_expired_row;
use plimsoll_core::groups::{GroupId, Layout, Route};
use plimsoll_core::record::Submitted;
use plimsoll_core::record::stamp;
use plimsoll_core::thunk::build::{Active, Build, active_in};
use plimsoll_core::thunk::{DeleteRange, Effects, Level, Portion, Registry, View as _};
use plimsoll_core::transaction::Transaction;
use plimsoll_engine::client::admit_submitted;
use plimsoll_workload::check::ReplicaTrace;

use super::invariant::Invariants;
use super::kinds::Kinds;
use super::seen::{Seen, Sent, Sight};
use super::state::{Entries, Reads, Replayed, State, Watched};
use super::words::seconds;
use crate::client::Reply;

/// How many mistakes of one kind are named.
const NAMED_MAX: usize = 5;

/// How many of the rows that a transaction only read are kept: more than a page shows.
const READS_MAX: usize = 64;

/// The result of the replay.
#[derive(Default)]
pub(super) struct Outcomes {
    /// Each transaction, in the order of its first record.
    pub(super) order: Vec<(Timestamp, TransactionId)>,
    /// Its outcome.
    pub(super) outcomes: BTreeMap<TransactionId, (Timestamp, Outcome)>,
    /// What each transaction changed.
    pub(super) changes: BTreeMap<TransactionId, Vec<Changed>>,
    /// The first rows that each transaction read and did not change.
    pub(super) reads: BTreeMap<TransactionId, Reads>,
    /// The database after the last transaction that broke an invariant.
    pub(super) broken_state: Entries,
    /// The invariants that do not hold any more after a transaction.
    pub(super) breaks: BTreeMap<TransactionId, Vec<&'static str>>,
    /// The highest cost of a transaction of each thunk.
    pub(super) costs: BTreeMap<ThunkId, u64>,
    /// The switches that took effect, each with the build that it made active.
    pub(super) switches: Vec<(Hlc, Build)>,
    /// Observations that the replay does not explain.
    pub(super) unexplained: Vec<String>,
    /// Answered transactions that a replica does not have, or has at another place.
    pub(super) misplaced: Vec<String>,
}

impl Outcomes {
    /// Notes that the replay does not explain an observation.
    fn mismatch(&mut self, text: impl FnOnce() -> String) {
        if self.unexplained.len() < NAMED_MAX {
            self.unexplained.push(text());
        }
    }
}

/// A key that a transaction wrote, with its value before and after.
pub(super) struct Changed {
    pub(super) key: Key,
    pub(super) before: Option<Value>,
    pub(super) after: Option<Value>,
}

/// What is replayed, and with which thunks.
pub(super) struct Replay<'a> {
    /// One for each build.
    pub(super) registries: &'a [Arc<Registry>],
    pub(super) kinds: &'a Kinds,
    pub(super) seen: &'a Seen,
    pub(super) replicas: &'a [ReplicaTrace],
    /// The owners of the keys, if there are groups.
    pub(super) layout: Option<&'a Arc<Layout>>,
    /// The keys with which the database began.
    pub(super) initial: &'a [(Key, Versioned)],
}

impl Replay<'_> {
    /// Replays the transactions, and compares the result with everything that was seen. `sights`
    /// are what was read and what the replicas hold at the end, in the order of their places. The
    /// invariants are checked along the way.
    pub(super) fn run(&self, sights: &[&Sight], invariants: &mut Invariants<'_>) -> Outcomes {
        let mut result = Outcomes {
            misplaced: self.misplaced(),
            ..Outcomes::default()
        };
        let mut replayed = Replayed::of(self.initial);
        let mut sights = sights.iter().peekable();
        for (at, id) in &self.seen.positions {
            while let Some(sight) = sights.next_if(|sight| Timestamp::last_at(sight.at) < *at) {
                compare(sight, &replayed.entries, &mut result);
            }
            // A further record of the same id has no effect. Nor has a record of a transaction that
            // was cancelled before, or whose id is too old or too far ahead.
            let is_expired = id.unix_millis() + (OUTCOME_WINDOW.as_millis() as u64) < at.hlc.unix_millis();
            let is_ahead = id.unix_millis() > at.hlc.plus(ID_AHEAD_MAX).unix_millis();
            if is_expired || is_ahead || result.outcomes.contains_key(id) {
                continue;
            }
            if !self.is_implicit(*at) {
                result.order.push((*at, *id));
            }
            self.evaluate(*at, *id, &mut replayed, &mut result);
            if self.seen.prepared.is_none_or(|prepared| prepared <= *at) && !self.is_implicit(*at) {
                let told = || self.told(*at, *id);
                let broken = invariants.after_transaction(&State::new(&replayed.entries, at.hlc), told);
                if !broken.is_empty() {
                    result.breaks.insert(*id, broken);
                    result.broken_state.clone_from(&replayed.entries);
                }
            }
        }
        for sight in sights {
            compare(sight, &replayed.entries, &mut result);
        }
        self.compare_answers(&mut result);
        result
    }

    /// Whether this record is a switch in a test that deploys nothing, whose reports leave it out.
    fn is_implicit(&self, at: Timestamp) -> bool {
        self.registries.len() == 1 && self.seen.records.get(&at).is_some_and(is_switch)
    }

    /// The group whose replicas tell of a transaction; `None` without groups.
    fn home(&self, at: Timestamp, id: TransactionId) -> Option<GroupId> {
        let (layout, Sent::Call(call)) = (self.layout?, self.seen.submitted.get(&id)?) else {
            return Some(GroupId::FIRST);
        };
        let transaction = self.admitted((at, id), call).ok()?;
        Some(Route::of(&transaction, layout.at(at.hlc).map()).home)
    }

    /// The transaction as its coordinator has logged it.
    fn admitted(&self, (at, id): (Timestamp, TransactionId), call: &Submitted) -> Result<Transaction, String> {
        if let Some(noted) = self.seen.records.get(&at) {
            return Ok(noted.clone());
        }
        let mut transaction =
            admit_submitted(&self.registries[0], id, call.clone()).map_err(|error| error.to_string())?;
        stamp(&mut transaction, Level::CURRENT);
        if let Some(layout) = self.layout {
            layout.mark(&mut transaction);
            plimsoll_core::groups::steering::mark_home(layout, &mut transaction);
        }
        Ok(transaction)
    }

    /// Returns the answered transactions that a replica has not evaluated at the place in the
    /// answer.
    fn misplaced(&self) -> Vec<String> {
        let mut misplaced = Vec::new();
        for replica in self.replicas {
            let evaluated: BTreeMap<Timestamp, TransactionId> =
                replica.evaluated.iter().map(|one| (one.timestamp, one.id)).collect();
            for (id, reply) in &self.seen.replies {
                let Reply::Committed { at, .. } = reply else { continue };
                let is_there =
                    evaluated.get(at) == Some(id) || self.home(*at, *id).is_some_and(|home| home != replica.group);
                if at.hlc > replica.start && at.hlc <= replica.end && !is_there && misplaced.len() < NAMED_MAX {
                    misplaced.push(format!(
                        "a client was told that {} took effect, but {} evaluated {} at that timestamp",
                        self.told(*at, *id),
                        replica.node,
                        evaluated.get(at).map_or("nothing".to_owned(), ToString::to_string)
                    ));
                }
            }
        }
        misplaced
    }

    fn evaluate(&self, at: Timestamp, id: TransactionId, replayed: &mut Replayed, result: &mut Outcomes) {
        let reads = &RefCell::default();
        let Effects { outcome, writes, cost } = match self.seen.submitted.get(&id) {
            None => {
                result.mismatch(|| format!("{id} was evaluated at {at}, but no client submitted it"));
                return;
            }
            Some(Sent::Resolve { target }) => {
                let cancelled = || (at, Outcome::Aborted(Abort::Cancelled { by: id }));
                result.outcomes.entry(*target).or_insert_with(cancelled);
                // The output of a resolving transaction is not compared: it is about the other
                // transaction.
                return;
            }
            Some(_) if self.seen.skipped.contains(&at) => Effects {
                outcome: Outcome::Aborted(Abort::Skipped),
                writes: [].into(),
                cost: 0,
            },
            Some(Sent::Call(call)) => {
                let evaluated = self.admitted((at, id), call).and_then(|transaction| {
                    let build = transaction.header.build;
                    let is_call = !is_switch(&transaction);
                    if build.is_some()
                        && is_call
                        && active_in(replayed).is_some_and(|active| Some(active.build) != build)
                    {
                        return Err("its build was not active (R-1)".to_owned());
                    }
                    let registry = self.registries.iter().find(|registry| registry.build() == build);
                    let evaluated = registry.unwrap_or(&self.registries[0]).evaluate(
                        &transaction,
                        at,
                        &Watched {
                            view: replayed,
                            reads,
                            map: self.layout.map(|layout| layout.at(at.hlc).map()),
                        },
                    );
                    evaluated.map_err(|error| error.to_string())
                });
                match evaluated {
                    Ok(evaluated) => evaluated,
                    Err(why) => {
                        let told = self.told(at, id);
                        result.mismatch(|| format!("{told} could not be replayed: {why}"));
                        return;
                    }
                }
            }
        };
        let writes = with_deleted_ranges(writes.into(), replayed);
        let active = writes.get(&Active::key()).and_then(|value| Active::of(value.as_ref()?));
        result.switches.extend(active.map(|active| (at.hlc, active.build)));
        if let Some(Sent::Call(call)) = self.seen.submitted.get(&id)
            && !self.is_implicit(at)
        {
            let most = result.costs.entry(call.thunk.clone()).or_default();
            *most = cost.max(*most);
        }
        let changed = writes.iter().map(|(key, after)| Changed {
            key: key.clone(),
            before: replayed.get(key).map(|versioned| versioned.value),
            after: after.clone(),
        });
        result.changes.insert(id, changed.collect());
        let only_read = reads.take().into_iter().filter(|(key, _)| !writes.contains_key(key));
        result.reads.insert(id, only_read.take(READS_MAX).collect());
        replayed.write(at, writes);
        result.outcomes.insert(id, (at, outcome));
    }

    fn compare_answers(&self, result: &mut Outcomes) {
        for (id, reply) in &self.seen.replies {
            let replayed = result.outcomes.get(id);
            let agrees = match (reply, replayed) {
                (Reply::Committed { at, output }, Some((place, Outcome::Committed(replayed)))) => {
                    (at, output) == (place, replayed)
                }
                (Reply::Aborted(abort) | Reply::Stale { abort, .. }, Some((_, Outcome::Aborted(replayed)))) => {
                    abort == replayed
                }
                (Reply::Committed { .. } | Reply::Aborted(_) | Reply::Stale { .. }, _) => false,
                // The transaction did nothing, and so has no place; or the client does not know.
                (Reply::Refused(_), replayed) => replayed.is_none(),
                (Reply::Unknown(_) | Reply::Rows { .. } | Reply::Passed, _) => true,
            };
            if !agrees {
                let text = {
                    let submitted = self.submitted(*id);
                    format!(
                        "the client of {submitted} was told: {}; a serial replay in timestamp order gives: {}",
                        self.reply(*id, reply),
                        replayed.map_or("nothing".to_owned(), |(at, outcome)| self.outcome(*id, *at, outcome))
                    )
                };
                result.mismatch(|| text);
            }
        }
    }

    /// Writes a transaction and its place in words.
    pub(super) fn told(&self, at: Timestamp, id: TransactionId) -> String {
        format!("{} at {}", self.submitted(id), moment(at))
    }

    /// Writes a transaction in words.
    pub(super) fn submitted(&self, id: TransactionId) -> String {
        match self.seen.submitted.get(&id) {
            Some(Sent::Call(call)) => self.kinds.call(call),
            Some(Sent::Resolve { target }) => format!("resolve {target}"),
            None => id.to_string(),
        }
    }

    /// Writes an answer in words.
    pub(super) fn reply(&self, id: TransactionId, reply: &Reply) -> String {
        match reply {
            Reply::Committed { at, output } => self.outcome(id, *at, &Outcome::Committed(output.clone())),
            Reply::Aborted(abort) | Reply::Stale { abort, .. } => format!("aborted: {abort}"),
            Reply::Refused(why) => format!("refused: {why}"),
            Reply::Unknown(why) => format!("unknown: {why}"),
            Reply::Rows { .. } => "rows".to_owned(),
            Reply::Passed => "time has passed".to_owned(),
        }
    }

    /// Writes an outcome in words.
    pub(super) fn outcome(&self, id: TransactionId, at: Timestamp, outcome: &Outcome) -> String {
        match outcome {
            Outcome::Committed(output) => format!("committed at {}, output {}", moment(at), self.output(id, output)),
            Outcome::Aborted(abort) => format!("aborted at {}: {abort}", moment(at)),
        }
    }

    /// Writes the output of a transaction in words.
    pub(super) fn output(&self, id: TransactionId, output: &Value) -> String {
        let Some(Sent::Call(call)) = self.seen.submitted.get(&id) else {
            return format!("{output:?}");
        };
        self.kinds.output(&call.thunk, output).unwrap_or_else(|why| why)
    }
}

/// A timestamp as virtual seconds since the beginning, with the node that issued it. Timestamps of
/// one millisecond are counted.
pub(super) fn moment(at: Timestamp) -> String {
    let count = match at.hlc.counter() {
        0 => String::new(),
        count => format!(" ({count})"),
    };
    let node = match at == Timestamp::last_at(at.hlc) {
        // The place of a snapshot, which no node has issued.
        true => String::new(),
        false => format!(" by {}", at.node),
    };
    format!("{:.3} s{count}{node}", seconds(at.hlc))
}

pub(super) fn is_switch(transaction: &Transaction) -> bool {
    transaction.footprint.may_write(&Active::key())
}

fn compare(sight: &Sight, entries: &Entries, result: &mut Outcomes) {
    if sight.entries == *entries {
        return;
    }
    let keys: BTreeSet<_> = sight.entries.keys().chain(entries.keys()).collect();
    // A replica holds expired rows until they are collected, and a client sees none.
    let live = |entries: &Entries, key: &Key| {
        entries
            .get(key)
            .filter(|found| !is_expired_row(key, &found.value, sight.at))
            .cloned()
    };
    let differs = |key: &&&Key| live(&sight.entries, key) != live(entries, key);
    let Some(key) = keys.iter().find(differs) else { return };
    let shown = |entries: &Entries| match entries.get(*key) {
        Some(found) => format!("{:?} of {}", found.value, moment(found.timestamp)),
        None => "nothing".to_owned(),
    };
    result.mismatch(|| {
        format!(
            "{} at {:.3} s found {} at the key {key}; a serial replay in timestamp order gives {}",
            sight.whose,
            seconds(sight.at),
            shown(&sight.entries),
            shown(entries)
        )
    });
}

/// Adds a deletion of each key in the ranges that these writes order the executor to delete.
fn with_deleted_ranges(mut writes: BTreeMap<Key, Option<Value>>, state: &Replayed) -> BTreeMap<Key, Option<Value>> {
    let order = writes.get(&DeleteRange::key()).cloned().flatten();
    let ranges = order.and_then(|order| decode_plain::<Vec<KeyRange>>(order.as_bytes()).ok());
    for range in ranges.unwrap_or_default() {
        for (key, _) in state.scan(&range, Portion::of_entries(usize::MAX), Direction::Forward) {
            writes.entry(key).or_insert(None);
        }
    }
    writes
}

#[cfg(test)]
mod tests {
    use plimsoll::id::NodeId;
    use plimsoll::thunk::Put;

    use super::*;
    use crate::clock::START_UNIX_MS;

    fn second(number: u64) -> Hlc {
        Hlc::from_unix_millis(START_UNIX_MS + 1_000 * number)
    }

    /// The only replica got the first 5 s by a snapshot. A write without an answer was evaluated at
    /// 3 s, and a client has read its key at `read_s`.
    fn replay(read_s: u64) -> Outcomes {
        let (id, node) = (TransactionId::from_parts(START_UNIX_MS, [1; 10]), NodeId::new(1));
        let (key, value) = (Key::from("key"), Value::new(vec![1]));
        let entries = vec![(key.clone(), value.clone())];
        let (thunk, arguments) = (
            ThunkId::of::<Put>(),
            plimsoll_engine::client::arguments(&Put { entries }).unwrap(),
        );
        let timestamp = Timestamp { hlc: second(3), node };
        let seen = Seen {
            submitted: [(id, Sent::Call(Submitted::bare(thunk, arguments)))].into(),
            positions: [(timestamp, id)].into(),
            ..Seen::default()
        };
        let sight = Sight {
            whose: "a read".to_owned(),
            at: second(read_s),
            entries: [(key, plimsoll::transaction::Versioned { timestamp, value })].into(),
        };
        let replica = ReplicaTrace {
            node,
            group: GroupId::ROOT,
            start: second(5),
            end: second(6),
            evaluated: Vec::new(),
            state: Vec::new(),
        };
        let replay = Replay {
            registries: &[Arc::new(Registry::with_builtins())],
            kinds: &Kinds::default(),
            seen: &seen,
            replicas: &[replica],
            layout: None,
            initial: &[],
        };
        replay.run(&[&sight], &mut Invariants::new(&[]))
    }

    #[test]
    fn a_transaction_that_every_replica_got_by_a_snapshot_explains_only_later_reads() {
        assert_eq!((replay(2).unexplained.len(), replay(4).unexplained.len()), (1, 0));
    }
}
