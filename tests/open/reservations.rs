//! Open transactions beside staged ones: they yield to older reservations, and to nothing else.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll_core::thunk::{Increment, Reservations, Reserve};
use plimsoll_core::transaction::{Outcome, Settlement, ThunkId, Transaction};
use plimsoll_engine::client;
use plimsoll_engine::client::staged::{self, Ask, Mailbox, Stage, Staging, Told};
use plimsoll_engine::executor::{Answer, Known};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::support::{Insert, Method, ROWS, SEQUENCE, insert, registry, score};
use crate::records::{Executor, as_submitted, at_ms, batch, executor, id_made_at_ms, record_of};

/// One replica whose records are evaluated at given times, and an open insert that is run by hand.
struct Rig {
    executor: Executor,
    ms: u64,
}

impl Rig {
    fn new() -> Self {
        let mut executor = executor();
        executor.set_registry(Arc::new(registry()));
        Self { executor, ms: 0 }
    }

    fn evaluate(&mut self, transaction: Transaction) -> Settlement {
        self.ms += 1;
        let record = record_of(at_ms(self.ms), 1, transaction);
        let mut evaluated = self.executor.evaluate(&batch(&[&record], at_ms(self.ms)));
        evaluated.settlements.remove(0)
    }

    /// Submits a thunk as a handle does first.
    fn submit<T: Thunk>(&mut self, thunk: &T) -> Outcome {
        let transaction = as_submitted(self.executor.registry(), id_made_at_ms(self.ms, 0), thunk);
        self.evaluate(transaction).outcome
    }

    fn reserve(&mut self, holder: u8, keys: Vec<Key>) {
        let reserve = Reserve {
            holder: id_made_at_ms(0, holder),
            keys,
            ranges: Vec::new(),
            lasts_ms: 5_000,
        };
        assert!(matches!(self.submit(&reserve), Outcome::Committed(_)));
    }

    /// Answers up to `count` questions of a transaction, and returns what it has submitted.
    fn serve(&mut self, mailbox: &Mailbox, mut poll: impl FnMut(), count: usize) -> Vec<(Transaction, Settlement)> {
        let mut submitted = Vec::new();
        for _ in 0..count {
            poll();
            let Some((id, ask)) = mailbox.take() else { break };
            let told = match ask {
                Ask::Submit(transaction) => {
                    submitted.push((transaction.clone(), self.evaluate(transaction)));
                    Told::Settled(submitted[submitted.len() - 1].1.clone())
                }
                Ask::Read(_, query) => {
                    let found: Answer = self.executor.read(at_ms(self.ms), &query).unwrap();
                    Told::Rows(at_ms(self.ms), found)
                }
                Ask::Pause(_) => Told::Passed,
            };
            mailbox.answer(id, told);
        }
        submitted
    }
}

#[test]
fn an_open_transaction_waits_for_older_reservations_only_and_keeps_its_id() {
    let mut rig = Rig::new();
    let (id, key) = (id_made_at_ms(0, 9), SEQUENCE.key(()));
    let called = (ThunkId::of::<Insert>(), client::arguments(&insert(0)).unwrap());
    let (mailbox, course) = staged::start_alone(Arc::new(registry()), id, id.attempt(99), Staging::default(), called);
    let (mut course, mut has_ended) = (pin!(course), false);
    let mut poll = || has_ended = has_ended || course.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();

    rig.reserve(1, vec![key.clone()]);
    let waiting = rig.serve(&mailbox, &mut poll, 100);
    assert!(
        matches!(&waiting[..], [(_, first)] if first.ends_attempt()),
        "{waiting:?}"
    );
    let declared = Increment {
        key: key.clone(),
        amount: 10,
    };
    assert!(matches!(rig.submit(&declared), Outcome::Committed(_)));
    assert!(matches!(rig.submit(&score(1)), Outcome::Committed(_)), "another key");

    rig.reserve(2, vec![key]);
    rig.reserve(1, Vec::new());
    let [(retry, end)] = &rig.serve(&mailbox, &mut poll, 100)[..] else {
        panic!("one more attempt is enough")
    };
    assert_eq!(client::output::<Insert>(&end.outcome).unwrap(), Ok((11, id.as_u128())));
    assert!(matches!(
        rig.submit(&insert(0)),
        Outcome::Aborted(Abort::Reserved { .. })
    ));

    // The same record under another id, or without the attempt before it, would reuse the id.
    assert!(retry.call.is_open());
    let is_refused = |end: Settlement| matches!(end.outcome, Outcome::Aborted(Abort::Malformed(_)));
    assert!(is_refused(Rig::new().evaluate(retry.clone())));
    let id = id_made_at_ms(0, 8);
    assert!(is_refused(rig.evaluate(Transaction { id, ..retry.clone() })));
}

#[tokio::test(flavor = "multi_thread")]
async fn staged_transactions_end_beside_open_writers_and_none_of_those_fails() {
    let database = Method::Open.open().await;
    let (is_over, mut writers) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
    for _ in 0..16 {
        let (database, is_over) = (database.clone(), Arc::clone(&is_over));
        writers.spawn(async move {
            let mut count = 0;
            while !is_over.load(Ordering::Relaxed) {
                let committed = database.submit(&insert(0)).await.unwrap();
                assert_eq!(committed.output.1, committed.id.as_u128());
                // On a loaded machine, a commit may be answered before any replica has applied it.
                let status = loop {
                    let status = database.status(committed.id).await.unwrap();
                    if status.known != Known::NotYet || status.evaluated >= committed.timestamp.hlc {
                        break status.known;
                    }
                    tokio::time::sleep(Duration::from_millis(1)).await;
                };
                assert!(matches!(status, Known::Settled { effective, .. } if effective == committed.timestamp));
                count += 1;
            }
            count
        });
    }
    let stages = async |stage: Stage| {
        let seen = stage.row(SEQUENCE, ()).await?.unwrap_or_default().0;
        tokio::time::sleep(Duration::from_millis(10)).await;
        Ok(insert(seen as u64))
    };
    for _ in 0..5 {
        let (number, _) = database.staged(&stages).await.unwrap().committed.output;
        assert_eq!(
            database.row(ReadMode::Strict, ROWS, number).await.unwrap(),
            Some(number - 1)
        );
    }
    is_over.store(true, Ordering::Relaxed);
    let written: u64 = writers.join_all().await.into_iter().sum();
    assert_eq!(database.submit(&insert(0)).await.unwrap().output.0, written + 6);
    database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_staged_transaction_that_is_dropped_releases_its_reservation() {
    for method in Method::ALL {
        let database = method.open().await;
        let has_its_turn = Notify::new();
        let stages = async |stage: Stage| {
            stage.row(SEQUENCE, ()).await?;
            if stage.run() > 1 {
                has_its_turn.notify_one();
                std::future::pending::<()>().await;
            }
            database.submit(&insert(0)).await.unwrap();
            Ok(insert(0))
        };
        let staging = Staging {
            reserve_after: Some(1),
            ..Staging::default()
        };
        tokio::select! {
            end = database.staged_as(database.next_id(), staging, stages) => panic!("{end:?}"),
            () = has_its_turn.notified() => {}
        }
        // A reservation that only expires stays stored, so no clock decides this test.
        let released = async {
            while database.get(Reservations::key()).await.unwrap().is_some() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(crate::loopback::PATIENCE, released).await.unwrap();
        database.shutdown().await;
    }
}
