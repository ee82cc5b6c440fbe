//! What a member that does not coordinate does for its clients: a coordinator issues their
//! transactions.
//!
//! Every member evaluates every transaction, so this member only needs a timestamp from another
//! node. It finds the record in that node's stream, and answers its client when it has evaluated
//! the record. A strict read needs a promise that was made after the read began. The member waits
//! for this promise as if it were its own.
//!
//! A coordinator never answers with a refusal. If it cannot issue, it drops the request, and the
//! member asks another coordinator after a while. A transaction keeps its id however often it is
//! passed on, so it takes effect once.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Query, Refusal};
use plimsoll_core::id::{NodeId, RequestId, TransactionId};
use plimsoll_core::time::{Monotonic, Timestamp};
use plimsoll_core::transaction::{Record, Settlement, Transaction};

/// The requests that were passed on and are not answered yet.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Forwarding {
    transactions: BTreeMap<(TransactionId, RequestId), Forwarded>,
    reads: BTreeMap<RequestId, Asked>,
}

#[derive(Clone, Debug, Hash)]
struct Forwarded {
    transaction: Transaction,
    pace: Pace,
    /// The place that a coordinator has given it, once this node has seen the record.
    record: Option<Timestamp>,
}

#[derive(Clone, Debug, Hash)]
struct Asked {
    query: Query,
    pace: Pace,
}

/// When to ask the next coordinator.
#[derive(Clone, Copy, Debug, Hash)]
struct Pace {
    attempts: u32,
    /// How often the wait has doubled in this epoch.
    doublings: u32,
    again_at: Monotonic,
}

impl Pace {
    /// Returns the number of the attempt that is due, if one is. The wait for the next one is twice
    /// as long.
    fn take_due(&mut self, now: Monotonic, patience: Duration) -> Option<u32> {
        const DOUBLINGS_MAX: u32 = 5;
        if now < self.again_at {
            return None;
        }
        let attempt = self.attempts;
        self.again_at = now.plus(patience * (1 << self.doublings));
        (self.attempts, self.doublings) = (attempt + 1, DOUBLINGS_MAX.min(self.doublings + 1));
        Some(attempt)
    }

    /// An attempt that the end of an epoch has cut short is no sign of overload.
    fn start_over(&mut self, now: Monotonic) {
        (self.doublings, self.again_at) = (0, now);
    }
}

/// A request that is due to be sent to a coordinator, and the number of the attempt.
#[derive(Clone, Debug, PartialEq)]
#[allow(
    clippy::large_enum_variant,
    reason = "nearly all are transactions, and a box would cost each one"
)]
pub(crate) enum Due {
    /// A request to issue a record of this transaction.
    Transaction(Transaction, u32),
    /// A request for a promise, for the strict read of this request.
    Promise(RequestId, u32),
}

impl Forwarding {
    /// Checks that there is room for another request.
    pub(crate) fn check_capacity(&self, limit: usize) -> Result<(), Refusal> {
        match self.transactions.len() + self.reads.len() < limit {
            true => Ok(()),
            false => Err(Refusal::overloaded("forwarded requests wait for a coordinator", limit)),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.transactions.is_empty() && self.reads.is_empty()
    }

    /// Notes that `request` waits for this transaction, which is due to be passed on at once.
    pub(crate) fn submit(&mut self, request: RequestId, transaction: Transaction, now: Monotonic) {
        let forwarded = Forwarded {
            pace: Pace {
                attempts: 0,
                doublings: 0,
                again_at: now,
            },
            record: None,
            transaction,
        };
        self.transactions.insert((forwarded.transaction.id, request), forwarded);
    }

    /// Notes that `request` waits for a promise, which is due to be requested at once.
    pub(crate) fn read(&mut self, request: RequestId, query: Query, now: Monotonic) {
        let pace = Pace {
            attempts: 0,
            doublings: 0,
            again_at: now,
        };
        self.reads.insert(request, Asked { query, pace });
    }

    /// Notes that a coordinator has issued a record. Its transaction may be one that was passed on.
    pub(crate) fn on_record(&mut self, coordinator: NodeId, record: &Record) {
        let id = record.transaction.id;
        for (_, forwarded) in self
            .transactions
            .range_mut((id, RequestId(0))..=(id, RequestId(u64::MAX)))
        {
            // Another transaction may have been given the same id.
            if forwarded.record.is_none() && forwarded.transaction == record.transaction {
                forwarded.record = Some(Timestamp {
                    hlc: record.hlc,
                    node: coordinator,
                });
                forwarded.pace.again_at = Monotonic::NEVER;
            }
        }
    }

    /// Returns the requests whose transactions have been evaluated, with the outcomes.
    pub(crate) fn on_evaluated<'a>(&mut self, settlements: &'a [Settlement]) -> Vec<(RequestId, &'a Settlement)> {
        let mut ended = Vec::new();
        if self.transactions.is_empty() {
            return ended;
        }
        for settlement in settlements {
            let id = settlement.id;
            let of_id = (id, RequestId(0))..=(id, RequestId(u64::MAX));
            let here = self
                .transactions
                .extract_if(of_id, |_, forwarded| forwarded.record == Some(settlement.record));
            ended.extend(here.map(|((_, request), _)| (request, settlement)));
        }
        ended
    }

    /// Notes that the promise for this read has been made. Returns the read's query, if the read
    /// still waits.
    pub(crate) fn on_promised(&mut self, request: RequestId) -> Option<Query> {
        self.reads.remove(&request).map(|asked| asked.query)
    }

    /// Passes everything on again, under the same ids, because it may have been lost.
    pub(crate) fn start_over(&mut self, now: Monotonic) {
        for forwarded in self.transactions.values_mut() {
            forwarded.record = None;
            forwarded.pace.start_over(now);
        }
        self.reads.values_mut().for_each(|asked| asked.pace.start_over(now));
    }

    /// Returns the requests that are due now. `patience` is how long a first attempt may take.
    pub(crate) fn take_due(&mut self, now: Monotonic, patience: Duration) -> Vec<Due> {
        let transactions = self.transactions.values_mut().filter_map(|forwarded| {
            let attempt = forwarded.pace.take_due(now, patience)?;
            Some(Due::Transaction(forwarded.transaction.clone(), attempt))
        });
        let reads = self.reads.iter_mut().filter_map(|(request, asked)| {
            let attempt = asked.pace.take_due(now, patience)?;
            Some(Due::Promise(*request, attempt))
        });
        transactions.chain(reads).collect()
    }

    /// When [`Forwarding::take_due`] will next have a request to return.
    pub(crate) fn wake_at(&self) -> Monotonic {
        let transactions = self.transactions.values().map(|forwarded| forwarded.pace);
        let paces = transactions.chain(self.reads.values().map(|asked| asked.pace));
        paces.map(|pace| pace.again_at).min().unwrap_or(Monotonic::NEVER)
    }

    /// Returns the transactions of which no record was seen.
    pub(crate) fn unissued(&self) -> Vec<Transaction> {
        let unissued = self
            .transactions
            .values()
            .filter(|forwarded| forwarded.record.is_none());
        unissued.map(|forwarded| forwarded.transaction.clone()).collect()
    }

    /// Removes and returns all transactions that wait, with their requests.
    pub(crate) fn take_transactions(&mut self) -> impl Iterator<Item = (RequestId, Transaction)> {
        let transactions = std::mem::take(&mut self.transactions).into_iter();
        transactions.map(|((_, request), forwarded)| (request, forwarded.transaction))
    }

    /// Removes and returns all strict reads that wait for a promise.
    pub(crate) fn take_reads(&mut self) -> impl Iterator<Item = (RequestId, Query)> {
        let reads = std::mem::take(&mut self.reads).into_iter();
        reads.map(|(request, asked)| (request, asked.query))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_short_epochs_do_not_lengthen_the_wait_for_the_next_attempt() {
        let (mut forwarding, now, patience) = (Forwarding::default(), Monotonic(0), Duration::from_secs(1));
        forwarding.read(RequestId(1), Query::default(), now);
        for _ in 0..8 {
            forwarding.start_over(now);
            assert_eq!(forwarding.take_due(now, patience).len(), 1);
        }
        let again_at = forwarding.wake_at();
        assert_eq!(again_at, now.plus(patience));
        forwarding.take_due(again_at, patience);
        assert_eq!(forwarding.wake_at(), again_at.plus(2 * patience));
    }
}
