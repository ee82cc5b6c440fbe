//! Stages driven by hand: what is asked, in which order, and under which ids.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use plimsoll::id::{NodeId, TransactionId};
use plimsoll::key::{Direction, Key, KeyRange, Value};
use plimsoll::query::ReadMode;
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_core::thunk::{Portion, Put, Registry, Reservations, Reserve, View};
use plimsoll_core::transaction::{Abort, Outcome, Settlement, ThunkId, Transaction, Versioned};
use plimsoll_engine::client::staged::{self, Ask, AskId, End, Ended, Mailbox, Stage, Staging, Told};
use plimsoll_engine::executor::Answer;

fn id() -> TransactionId {
    TransactionId::from_parts(1_800_000_000_000, *b"driven by ")
}

fn holder() -> TransactionId {
    TransactionId::from_parts(1_800_000_000_000, *b"who waits ")
}

fn at(bits: u64) -> Timestamp {
    Timestamp {
        hlc: Hlc::from_bits(bits),
        node: NodeId::new(1),
    }
}

/// Reads two keys, one after the other, and writes a third.
async fn two_reads(stage: Stage) -> Result<Put, Abort> {
    stage.get("a").await;
    stage.get("b").await;
    Ok(Put {
        entries: vec![("c".into(), Value::from("it"))],
    })
}

/// The next question; *panics* where the stages have ended.
fn asked(stages: &mut Pin<&mut impl Future<Output = Ended>>, mailbox: &Mailbox) -> (AskId, Ask) {
    let polled = stages.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert!(polled.is_pending(), "{polled:?}");
    mailbox.take().expect("they wait for something")
}

/// Expects a read of this mode, and answers that there is nothing at this snapshot.
fn expect_read(
    stages: &mut Pin<&mut impl Future<Output = Ended>>,
    mailbox: &Mailbox,
    expected: ReadMode,
    told: Option<u64>,
) {
    let (ask_id, ask) = asked(stages, mailbox);
    let Ask::Read(mode, query) = ask else { panic!("{ask:?}") };
    assert_eq!(mode, expected);
    let answer = Answer {
        keys: vec![None; query.keys.len()],
        ranges: Vec::new(),
    };
    let told = told.map_or(Told::Gone, |bits| Told::Rows(Hlc::from_bits(bits), answer));
    mailbox.answer(ask_id, told);
}

/// Expects a transaction, and answers with this outcome.
fn expect_submit(
    stages: &mut Pin<&mut impl Future<Output = Ended>>,
    mailbox: &Mailbox,
    effective: Timestamp,
    outcome: Outcome,
) -> Transaction {
    loop {
        match asked(stages, mailbox) {
            (ask_id, Ask::Submit(transaction)) => {
                let settlement = Settlement {
                    record: effective,
                    id: transaction.id,
                    effective,
                    outcome,
                };
                mailbox.answer(ask_id, Told::Settled(settlement));
                return transaction;
            }
            (ask_id, Ask::Pause(_)) => mailbox.answer(ask_id, Told::Passed),
            (_, ask) => panic!("{ask:?}"),
        }
    }
}

fn ended(stages: &mut Pin<&mut impl Future<Output = Ended>>) -> Ended {
    match stages.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(ended) => ended,
        Poll::Pending => panic!("they wait"),
    }
}

fn committed() -> Outcome {
    Outcome::Committed(Value::default())
}

fn stale() -> Outcome {
    Outcome::Aborted(Abort::Stale {
        at: Hlc::from_bits(5),
        keys: vec![Key::from("a")],
    })
}

#[test]
fn a_snapshot_is_gone_between_two_reads_and_the_stages_run_again_on_a_newer_one_with_the_id_not_used_up() {
    let registry = Arc::new(Registry::with_builtins());
    let (mailbox, stages) = staged::start(registry, id(), holder(), Staging::default(), two_reads);
    let mut stages = pin!(stages);
    expect_read(&mut stages, &mailbox, ReadMode::Snapshot, Some(5));
    expect_read(&mut stages, &mailbox, ReadMode::At(Hlc::from_bits(5)), None);
    expect_read(&mut stages, &mailbox, ReadMode::Strict, Some(9));
    expect_read(&mut stages, &mailbox, ReadMode::At(Hlc::from_bits(9)), Some(9));
    let transaction = expect_submit(&mut stages, &mailbox, at(20), committed());
    assert_eq!(
        transaction.id,
        id(),
        "another start has submitted its first end under this one"
    );
    let ended = ended(&mut stages);
    assert!(matches!(ended.end, End::Settled(_)) && ended.runs == 2, "{ended:?}");
}

#[test]
fn a_snapshot_that_is_gone_in_every_run_ends_the_stages_and_names_no_key() {
    let registry = Arc::new(Registry::with_builtins());
    let staging = Staging {
        runs_max: 2,
        ..Staging::default()
    };
    let (mailbox, stages) = staged::start(registry, id(), holder(), staging, two_reads);
    let mut stages = pin!(stages);
    for (mode, bits) in [(ReadMode::Snapshot, 5), (ReadMode::Strict, 9)] {
        expect_read(&mut stages, &mailbox, mode, Some(bits));
        expect_read(&mut stages, &mailbox, ReadMode::At(Hlc::from_bits(bits)), None);
    }
    let keys = Vec::new();
    assert_eq!(ended(&mut stages).end, End::Exhausted { keys });
}

#[test]
fn ends_have_ids_of_the_transaction_and_reservations_of_the_start_however_they_alternate() {
    let registry = Arc::new(Registry::with_builtins());
    let staging = Staging {
        reserve_after: Some(1),
        ..Staging::default()
    };
    let no_reads = async |_: Stage| {
        Ok(Put {
            entries: vec![("c".into(), Value::from("it"))],
        })
    };
    let (mailbox, stages) = staged::start(registry, id(), holder(), staging, no_reads);
    let mut stages = pin!(stages);
    let crowded = Outcome::Aborted(Abort::Refused("too many".into()));
    let since = Outcome::Committed(plimsoll_core::codec::encode_value(&at(30)).unwrap());
    let mut ends = Vec::new();
    let mut reservations = Vec::new();
    // It is refused, or has expired before it is looked at: the stages go on without.
    for reserved in [&crowded, &since, &crowded, &since] {
        ends.push(expect_submit(&mut stages, &mailbox, at(20), stale()));
        reservations.push(expect_submit(&mut stages, &mailbox, at(30), reserved.clone()));
        expect_read(&mut stages, &mailbox, ReadMode::After(at(30)), Some(30));
    }
    for (number, end) in ends.iter().enumerate() {
        assert_eq!(end.id, id().attempt(number as u32));
    }
    for (number, reservation) in reservations.iter().enumerate() {
        assert_eq!(reservation.call.thunk, ThunkId::of::<Reserve>());
        assert_eq!(reservation.id, holder().attempt(number as u32));
    }
}

struct Empty;

impl View for Empty {
    fn get(&self, _: &Key) -> Option<Versioned> {
        None
    }

    fn scan(&self, _: &KeyRange, _: Portion, _: Direction) -> Vec<(Key, Versioned)> {
        Vec::new()
    }
}

#[test]
fn a_reservation_doubles_after_each_run_that_has_outlasted_its_turn() {
    let registry = Arc::new(Registry::with_builtins());
    let staging = Staging {
        reserve_after: Some(1),
        ..Staging::default()
    };
    let no_reads = async |_: Stage| Ok(Put { entries: Vec::new() });
    let (mailbox, stages) = staged::start(Arc::clone(&registry), id(), holder(), staging, no_reads);
    let (mut stages, mut now) = (pin!(stages), at(1));
    // The first run has no turn, and the second one ends within its turn.
    let lengths = [9, 1, 3, 3, 9, 9].map(|run_s| {
        now.hlc = now.hlc.plus(Duration::from_secs(run_s));
        let (key, by, until) = (Key::from("a"), id(), Hlc::MAX);
        let yielded = Abort::Reserved { key, by, until };
        expect_submit(&mut stages, &mailbox, now, Outcome::Aborted(yielded));
        let reserve = expect_submit(&mut stages, &mailbox, now, committed());
        let mut effects = registry.evaluate(&reserve, now, &Empty).unwrap();
        let value = effects.writes.remove(&Reservations::key()).flatten().unwrap();
        let keys = vec![Some(Versioned { timestamp: now, value })];
        let (look, _) = asked(&mut stages, &mailbox);
        let ranges = Vec::new();
        mailbox.answer(look, Told::Rows(now.hlc, Answer { keys, ranges }));
        let reserve: Reserve = plimsoll::decode_value(&reserve.call.arguments).unwrap();
        reserve.lasts_ms
    });
    assert_eq!(lengths, [2_000, 2_000, 4_000, 4_000, 5_000, 5_000]);
}

#[test]
fn the_end_is_known_while_the_release_of_the_reservation_has_no_answer() {
    let registry = Arc::new(Registry::with_builtins());
    let staging = Staging {
        reserve_after: Some(1),
        ..Staging::default()
    };
    let (mailbox, stages) = staged::start(registry, id(), holder(), staging, two_reads);
    let mut stages = pin!(stages);
    // The first end, the reservation, and a second end that an earlier start has committed.
    let mut outcomes = [stale(), committed(), committed()].into_iter();
    loop {
        let (ask_id, ask) = asked(&mut stages, &mailbox);
        let told = match ask {
            Ask::Read(_, query) => {
                let (keys, ranges) = (vec![None; query.keys.len()], Vec::new());
                Told::Rows(Hlc::from_bits(5), Answer { keys, ranges })
            }
            Ask::Submit(transaction) => {
                let Some(outcome) = outcomes.next() else {
                    assert_eq!(transaction.call.thunk, ThunkId::of::<Reserve>());
                    break;
                };
                Told::Settled(Settlement {
                    record: at(if outcomes.len() == 0 { 9 } else { 6 }),
                    id: transaction.id,
                    effective: at(6),
                    outcome,
                })
            }
            _ => Told::Passed,
        };
        assert_eq!(mailbox.ended(), None);
        mailbox.answer(ask_id, told);
    }
    let end = mailbox.ended().unwrap().end;
    assert!(matches!(end, End::Settled(settlement) if settlement.outcome == committed()));
}
