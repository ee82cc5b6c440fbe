//! A transaction waits for its turn far from the replicas, in virtual time.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use plimsoll::id::{NodeId, TransactionId};
use plimsoll::key::{Direction, Key, KeyRange};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_core::thunk::{Portion, Put, Registry, Reservations, Reserve, View};
use plimsoll_core::transaction::{Abort, Outcome, Settlement, ThunkId, Transaction, Versioned};
use plimsoll_engine::client::staged::{self, Ask, Stage, Staging, Told};
use plimsoll_engine::client::{admit, arguments};
use plimsoll_engine::executor::Answer;

fn id(number: u8) -> TransactionId {
    TransactionId::from_parts(1_800_000_000_000, [number; 10])
}

/// A replica that holds only reservations. Six seniors wait for one key, and each uses up its turn.
struct Queue {
    registry: Arc<Registry>,
    now: Timestamp,
    stored: Option<Versioned>,
}

impl Queue {
    const SENIORS: [u8; 6] = [1, 2, 3, 4, 5, 6];

    fn new() -> Self {
        let mut queue = Self {
            registry: Arc::new(Registry::with_builtins()),
            now: Timestamp {
                hlc: Hlc::from_bits(1),
                node: NodeId::new(1),
            },
            stored: None,
        };
        for senior in Self::SENIORS {
            queue.reserve(senior);
        }
        queue
    }

    fn reservations(&self) -> Reservations {
        Reservations::decode(self.stored.as_ref().map(|stored| &stored.value), self.now.hlc).unwrap()
    }

    fn evaluate(&mut self, transaction: &Transaction) -> Outcome {
        let mut effects = self.registry.evaluate(transaction, self.now, self).unwrap();
        let (timestamp, value) = (self.now, effects.writes.remove(&Reservations::key()).flatten());
        self.stored = value.map(|value| Versioned { timestamp, value });
        effects.outcome
    }

    fn reserve(&mut self, senior: u8) {
        let reserve = Reserve {
            holder: id(senior),
            keys: vec!["hot".into()],
            ranges: Vec::new(),
            lasts_ms: 5_000,
        };
        let encoded = arguments(&reserve).unwrap();
        self.evaluate(&admit(&self.registry, id(senior), ThunkId::of::<Reserve>(), encoded).unwrap());
    }

    /// Lets time pass, in which the seniors renew. The first one's turn ends all the same.
    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / 10 {
            self.now.hlc = self.now.hlc.plus(Duration::from_millis(10));
            for senior in Self::SENIORS {
                if self.reservations().own(id(senior)).is_some() {
                    self.reserve(senior);
                }
            }
        }
    }
}

impl View for Queue {
    fn get(&self, _: &Key) -> Option<Versioned> {
        self.stored.clone()
    }

    fn scan(&self, _: &KeyRange, _: Portion, _: Direction) -> Vec<(Key, Versioned)> {
        Vec::new()
    }
}

/// Waits for a turn behind the seniors, while the outcome of a reservation and the answer to a look
/// take this long. Returns how many places in the order it has had, and its longest reservation.
fn wait_in_the_queue(outcome_ms: u64, look_ms: u64) -> (usize, u64) {
    let mut queue = Queue::new();
    let staging = Staging {
        reserve_after: Some(1),
        ..Staging::default()
    };
    let no_reads = async |_: Stage| Ok(Put { entries: Vec::new() });
    let (mailbox, stages) = staged::start(Arc::clone(&queue.registry), id(8), id(9), staging, no_reads);
    let (mut stages, mut places, mut longest_ms) = (pin!(stages), BTreeSet::new(), 0);
    loop {
        assert!(
            stages
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_pending()
        );
        let ((ask_id, ask), now) = (mailbox.take().unwrap(), queue.now);
        let told = match ask {
            Ask::Submit(transaction) => {
                let outcome = if transaction.call.thunk == ThunkId::of::<Reserve>() {
                    let outcome = queue.evaluate(&transaction);
                    let own = queue.reservations().own(id(9)).unwrap().clone();
                    places.insert(own.since);
                    longest_ms = longest_ms.max(own.until.unix_millis() - now.hlc.unix_millis());
                    outcome
                } else if queue.reservations().in_the_way(Some(id(9)), &["hot".into()]).is_some() {
                    let (key, by, until) = ("hot".into(), id(1), Hlc::MAX);
                    Outcome::Aborted(Abort::Reserved { key, by, until })
                } else {
                    return (places.len(), longest_ms);
                };
                queue.pass(outcome_ms);
                Told::Settled(Settlement {
                    record: now,
                    id: transaction.id,
                    effective: now,
                    outcome,
                })
            }
            Ask::Read(..) => {
                let (keys, ranges) = (vec![queue.stored.clone()], Vec::new());
                queue.pass(look_ms);
                Told::Rows(now.hlc, Answer { keys, ranges })
            }
            _ => Told::Passed,
        };
        mailbox.answer(ask_id, told);
    }
}

#[test]
fn a_near_waiter_keeps_its_place_and_its_short_reservation() {
    assert_eq!(wait_in_the_queue(70, 10), (1, 2_000));
}

#[test]
fn a_waiter_whose_looks_are_old_loses_its_place_once_at_most() {
    for look_ms in (100..=1_200).step_by(100) {
        let (places, _) = wait_in_the_queue(350, look_ms);
        assert!(places <= 2, "{places} places with looks of {look_ms} ms");
    }
}

#[test]
fn a_reservation_that_expires_before_its_outcome_is_known_grows() {
    let (places, _) = wait_in_the_queue(2_200, 10);
    assert!(places <= 2, "{places} places");
}
