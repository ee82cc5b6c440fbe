//! Finds the recent records of a process, and evaluates one again for a capture.
//!
//! The versions below a record stay for [`VERSION_RETENTION`](plimsoll_core::limits::VERSION_RETENTION),
//! and the replica keeps the record and the contributions of other groups beside them. So a capture
//! needs no other node.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::shared::Shared;
use crate::executor::{Exchange, Known, SnapshotError, as_seen_by, read_in};
use crate::replica::ReplicaState;
use plimsoll_core::capture::{Capture, CaptureRequest, CaptureResponse, Found, Listed, Original, Read, choose_latest};
use plimsoll_core::groups::Route;
use plimsoll_core::id::{GroupId, IdPrefix, TransactionId};
use plimsoll_core::key::{Direction, Key, KeyRange};
use plimsoll_core::limits::REPLAYED_CALLS_MAX;
use plimsoll_core::thunk::{Registry, Resolve, View};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, Outcome, Record, Transaction, Versioned};
use plimsoll_store::{History, Portion, Versions, hurry};

/// How many recent records are copied at a time, while the worker may be waiting for their lock.
const RECORDS_AT_ONCE: usize = 1_024;

/// How many records are listed for the beginning of an id.
const COMPLETIONS_MAX: usize = 256;

/// Why a replica does not run a record again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotRunAgain {
    #[error("it was evaluated before the node last started")]
    BeforeStart,
    #[error("it was run by another build than the node has")]
    OtherBuild,
    #[error("no group that has run it is on a node that answers")]
    OtherGroup,
    #[error("it was skipped, and is never run again")]
    Skipped,
    #[error("it has ended without a run of a thunk")]
    NoRun,
    #[error("the node no longer has all of its inputs in memory")]
    Forgotten,
}

/// Checks all that a record itself says of whether this replica may run it again.
pub(crate) fn check_runnable<S>(
    replica: &Shared<S>,
    registry: &Registry,
    at: Timestamp,
    transaction: &Transaction,
) -> Result<(), NotRunAgain> {
    let call = &transaction.call;
    if call.is_skipped() {
        return Err(NotRunAgain::Skipped);
    }
    // Such a record may have crashed an earlier process or never ended there, and got its result
    // from a peer. In an embedded database, other code may have run it.
    if at.hlc <= replica.pipeline().inherited_upto {
        return Err(NotRunAgain::BeforeStart);
    }
    if call.is_switch() || Resolve::is(&call.thunk) {
        return Err(NotRunAgain::NoRun);
    }
    if registry.foreign(transaction).is_some() {
        return Err(NotRunAgain::OtherBuild);
    }
    if let Some(layout) = replica.pipeline().layout_at(at.hlc)
        && !Route::runners(transaction, layout.map()).contains(replica.id)
    {
        return Err(NotRunAgain::OtherGroup);
    }
    Ok(())
}

/// The recent records of one process.
pub(crate) struct RecentCalls<'a, S> {
    pub(crate) root: &'a Arc<Shared<S>>,
    pub(crate) registry: &'a Registry,
}

impl<S: ReplicaState> RecentCalls<'_, S> {
    pub(crate) fn answer(&self, request: &CaptureRequest) -> CaptureResponse {
        let response = match request {
            CaptureRequest::Find(id) => self
                .find(*id)
                .map(CaptureResponse::Listed)
                .map_err(|why| why.to_string()),
            CaptureRequest::Latest(count) => Ok(CaptureResponse::Listed(self.latest(*count))),
            CaptureRequest::Complete(prefix) => Ok(CaptureResponse::Listed(self.beginning_with(*prefix))),
            // The shell keeps those.
            CaptureRequest::Panics => Ok(CaptureResponse::Panics(Vec::new())),
            CaptureRequest::Capture(at) => self.capture(*at).map(Box::new).map(CaptureResponse::Captured),
            CaptureRequest::Read { below, group, read } => self.read(*below, *group, read).map(CaptureResponse::Found),
        };
        response.unwrap_or_else(CaptureResponse::Failed)
    }

    /// The replicas here that own keys.
    fn replicas(&self) -> Vec<Arc<Shared<S>>> {
        match self.root.layout() {
            Some(layout) => Vec::from_iter(layout.map().all().iter().filter_map(|group| self.root.group(group))),
            None => vec![Arc::clone(self.root)],
        }
    }

    /// The attempts of a transaction. It fails if there are only some that cannot be run again.
    fn find(&self, id: TransactionId) -> Result<Vec<Listed>, NotRunAgain> {
        let mut listed = Vec::new();
        let mut obstacle = None;
        for replica in self.replicas() {
            for (at, record) in newest_first(&replica) {
                let transaction = &record.transaction;
                if transaction.id != id && transaction.first_id() != id {
                    continue;
                }
                let exchange = replica.pipeline().exchange(replica.id, at);
                match self.outcome(&replica, at, transaction, exchange.map(|exchange| exchange.outcome)) {
                    Ok(_) => listed.push(listing(at, transaction)),
                    // A repetition says nothing about the record that has taken effect.
                    Err(why) if obstacle.is_none_or(|known| known == NotRunAgain::NoRun) => obstacle = Some(why),
                    Err(_) => {}
                }
            }
        }
        match obstacle {
            Some(why) if listed.is_empty() => Err(why),
            _ => Ok(listed),
        }
    }

    fn beginning_with(&self, prefix: IdPrefix) -> Vec<Listed> {
        let mut listed = Vec::new();
        for replica in self.replicas() {
            for (at, record) in newest_first(&replica) {
                // A client chooses its ids, and may let them all begin alike.
                if IdPrefix::of(record.transaction.first_id()) == prefix && listed.len() < COMPLETIONS_MAX {
                    listed.push(listing(at, &record.transaction));
                }
            }
        }
        listed
    }

    fn latest(&self, count: usize) -> Vec<Listed> {
        let count = count.min(REPLAYED_CALLS_MAX);
        let mut listed = Vec::new();
        for replica in self.replicas() {
            let mut outcomes = replica.pipeline().exchanged_outcomes(replica.id);
            let mut counts = BTreeMap::new();
            for (at, record) in newest_first(&replica) {
                let transaction = &record.transaction;
                let call = &transaction.call;
                if !call.is_of_program() || call.is_maintenance() {
                    continue;
                }
                let of_thunk: &mut usize = counts.entry(call.thunk.clone()).or_default();
                if *of_thunk == count {
                    continue;
                }
                match self.outcome(&replica, at, transaction, outcomes.remove(&at)) {
                    // A later attempt stands for that call.
                    Ok(Outcome::Aborted(abort)) if abort.ends_attempt() => {}
                    Ok(_) => {
                        *of_thunk += 1;
                        listed.push(listing(at, transaction));
                    }
                    Err(_) => {}
                }
            }
        }
        choose_latest(listed, count)
    }

    /// The outcome that the thunk of a record has given, if the replica may run it again.
    /// `exchanged` is that of its [`Exchange`].
    fn outcome(
        &self,
        replica: &Shared<S>,
        at: Timestamp,
        transaction: &Transaction,
        exchanged: Option<Outcome>,
    ) -> Result<Outcome, NotRunAgain> {
        check_runnable(replica, self.registry, at, transaction)?;
        let layout = replica.pipeline().layout_at(at.hlc);
        let outcome = if layout.is_some_and(|layout| Route::of(transaction, layout.map()).is_across()) {
            exchanged.ok_or(NotRunAgain::Forgotten)?
        } else {
            match replica
                .look(|state| state.status(transaction.id))
                .map(|status| status.known)
            {
                Ok(Known::Settled { effective, outcome, .. }) if effective == at => outcome,
                Ok(_) => return Err(NotRunAgain::NoRun),
                Err(_) => return Err(NotRunAgain::Forgotten),
            }
        };
        match &outcome {
            // A decree may skip a record after it was handed out with its thunk.
            Outcome::Aborted(Abort::Skipped) => Err(NotRunAgain::Skipped),
            Outcome::Aborted(Abort::TooWide { .. }) => Err(NotRunAgain::NoRun),
            // Its run was abandoned, as at an unclaimed key. A later record has the id.
            Outcome::Aborted(abort) if abort.is_void() => Err(NotRunAgain::NoRun),
            _ => Ok(outcome),
        }
    }

    /// Evaluates the record at `at` again. The error says in words why there is no capture.
    pub(crate) fn capture(&self, at: Timestamp) -> Result<Capture, String> {
        let mut obstacle = NotRunAgain::Forgotten;
        for replica in self.replicas() {
            let Some(record) = replica.recent().at(at) else {
                continue;
            };
            let exchange = replica.pipeline().exchange(replica.id, at);
            let exchanged = exchange.as_ref().map(|exchange| exchange.outcome.clone());
            match self.outcome(&replica, at, &record.transaction, exchanged) {
                Ok(outcome) => return self.run_again(&replica, (at, &record.transaction), &outcome, exchange),
                Err(why) => obstacle = why,
            }
        }
        Err(obstacle.to_string())
    }

    fn run_again(
        &self,
        replica: &Shared<S>,
        (at, transaction): (Timestamp, &Transaction),
        outcome: &Outcome,
        exchange: Option<Exchange>,
    ) -> Result<Capture, String> {
        // Several records may share one `Hlc`, so only the full timestamp tells what this one saw.
        let before = Past::of(replica, at.prev());
        let after = Past::of(replica, at);
        let layout = replica.pipeline().layout_at(at.hlc);
        let original = Original {
            transaction,
            timestamp: at,
            outcome,
            group: layout.as_ref().map(|layout| (replica.id, layout.map())),
            before: &before,
            after: &after,
        };
        let make = |view: &dyn View| Capture::make(self.registry, &original, view);
        let capture = match original.group {
            Some(group) => {
                let received = exchange.map(|exchange| exchange.received).unwrap_or_default();
                as_seen_by(group, transaction, &received, &before, make)
            }
            None => make(&before),
        };
        before.check()?;
        after.check()?;
        capture
    }

    /// Reads a group that has applied all records up to `below`.
    fn read(&self, below: Timestamp, group: GroupId, read: &Read) -> Result<Found, String> {
        let replica = self.replicas().into_iter().find(|replica| replica.id == group);
        let replica = replica.ok_or_else(|| format!("the node does not hold group {group}"))?;
        let state = Past::of(&replica, below.prev());
        let found = match replica.pipeline().layout_at(below.hlc) {
            Some(layout) => read_in((group, layout.map()), &state, read),
            None => read.of(&state),
        };
        state.check().map(|()| found)
    }
}

fn listing(timestamp: Timestamp, transaction: &Transaction) -> Listed {
    Listed {
        timestamp,
        id: transaction.first_id(),
        thunk: transaction.call.thunk.clone(),
    }
}

fn newest_first<S>(replica: &Shared<S>) -> impl Iterator<Item = (Timestamp, Arc<Record>)> {
    let mut below = Timestamp::last_at(Hlc::MAX);
    let pages = std::iter::from_fn(move || {
        let page = replica.recent().last_below(below, RECORDS_AT_ONCE);
        below = page.last()?.0;
        Some(page)
    });
    pages.flatten()
}

/// The versions of one replica up to a timestamp. It locks the state for each read alone.
struct Past<'a, S> {
    replica: &'a Shared<S>,
    upto: Timestamp,
    failure: Cell<Option<SnapshotError>>,
}

impl<'a, S: ReplicaState> Past<'a, S> {
    fn of(replica: &'a Shared<S>, upto: Timestamp) -> Self {
        let failure = Cell::new(None);
        Self { replica, upto, failure }
    }

    fn read<T>(&self, read: impl FnOnce(&S::Versions) -> T) -> Result<T, SnapshotError> {
        let state = self.replica.read();
        let executor = state.executor();
        let oldest = executor.versions().oldest();
        // Of the versions of the oldest time itself, only the last of each key is left.
        if self.upto < Timestamp::last_at(oldest) {
            let at = self.upto.hlc;
            return Err(SnapshotError::Collected { at, oldest });
        }
        executor.unless_failed(read(executor.versions()))
    }

    fn found<T: Default>(&self, read: Result<T, SnapshotError>) -> T {
        read.unwrap_or_else(|error| {
            self.failure.set(Some(error));
            T::default()
        })
    }

    /// Fails if any read has.
    fn check(&self) -> Result<(), String> {
        match self.failure.get() {
            None => Ok(()),
            Some(SnapshotError::Collected { .. }) => Err("the rows of its time are no longer kept".to_owned()),
            Some(error) => Err(error.to_string()),
        }
    }
}

impl<S: ReplicaState> View for Past<'_, S> {
    fn get(&self, key: &Key) -> Option<Versioned> {
        self.found(hurry::patiently(|| self.read(|versions| versions.get(key, self.upto))))
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        let scan =
            |rest: &KeyRange, portion| self.read(|versions| versions.portion(rest, self.upto, portion, direction));
        self.found(hurry::scan_patiently((range, portion), scan))
    }

    fn is_abandoned(&self) -> bool {
        self.failure.get().is_some()
    }
}
