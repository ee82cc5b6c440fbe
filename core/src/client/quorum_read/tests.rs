use std::iter::empty;

use super::witnesses::{ATTEMPTS_MAX, AVOIDED_FOR, BACKOFF_MAX};
use super::*;

type Attempt = QuorumRead<&'static str>;
type Next = Step<&'static str>;

const START: Monotonic = Monotonic(0);
const HORIZON: Hlc = Hlc::from_bits(100);
const FALL_BACK: Next = Step::Done(Verdict::FallBack);
const ADMITTED: Next = Step::Done(Verdict::Admitted("row", HORIZON));

fn node(number: u32) -> NodeId {
    NodeId::new(number)
}

fn testimony(number: u32, records: u64) -> Testimony {
    let (records, horizon) = (Hlc::from_bits(records), HORIZON);
    Testimony {
        node: node(number),
        view: 7,
        quorum: 2,
        present: Present { records, horizon },
    }
}

fn row_at(at: u64) -> Dated<&'static str> {
    Dated {
        found: "row",
        at: Hlc::from_bits(at),
        until: Hlc::MAX,
    }
}

/// Five nodes, of which a lower number is nearer.
fn candidates() -> Vec<Candidate> {
    let candidate = |number| Candidate {
        node: node(number),
        round_trip: Some(Duration::from_millis(number.into())),
        rank: None,
    };
    [3, 1, 5, 2, 4].map(candidate).to_vec()
}

fn step(attempt: &mut Attempt) -> Next {
    attempt.step(|_| true)
}

/// The nodes that an attempt asks before it waits.
fn asked(attempt: &mut Attempt) -> Vec<u32> {
    let next = || match step(attempt) {
        Step::Ask(node) => Some(node.number()),
        Step::Wait => None,
        other => panic!("{other:?}"),
    };
    std::iter::from_fn(next).collect()
}

/// An attempt of a remote handle that has sent its read and its requests to these nodes.
fn remote(witnesses: &mut Witnesses, expected: &[u32]) -> Attempt {
    let mut attempt = QuorumRead::begin(witnesses, empty(), candidates, START).unwrap();
    assert_eq!(step(&mut attempt), Step::Read(ReadMode::Snapshot));
    assert_eq!(asked(&mut attempt), expected);
    attempt
}

/// An attempt in the process of node 9 that has heard node 1.
fn beside_a_replica(witnesses: &mut Witnesses) -> Attempt {
    let local = [Some(testimony(9, 10))].into_iter();
    let mut attempt = QuorumRead::begin(witnesses, local, candidates, START).unwrap();
    assert_eq!(asked(&mut attempt), [1]);
    attempt.on_testimony(witnesses, node(1), Some(testimony(1, 20)));
    attempt
}

#[test]
fn a_snapshot_is_admitted_only_if_it_covers_every_testimony_and_outlives_the_horizon() {
    let expiring = |until| Dated { until, ..row_at(20) };
    for (dated, expected) in [
        (row_at(20), ADMITTED),
        (row_at(19), FALL_BACK),
        (expiring(Hlc::from_bits(101)), ADMITTED),
        (expiring(HORIZON), FALL_BACK),
    ] {
        let witnesses = &mut Witnesses::default();
        let mut attempt = remote(witnesses, &[1, 2]);
        attempt.on_testimony(witnesses, node(2), Some(testimony(2, 10)));
        attempt.on_result(dated);
        assert_eq!(step(&mut attempt), Step::Wait, "one witness is no majority");
        attempt.on_testimony(witnesses, node(1), Some(testimony(1, 20)));
        assert_eq!(step(&mut attempt), expected);
    }
}

#[test]
fn a_result_that_comes_after_the_testimonies_is_awaited() {
    let witnesses = &mut Witnesses::default();
    let mut attempt = remote(witnesses, &[1, 2]);
    for number in [1, 2] {
        attempt.on_testimony(witnesses, node(number), Some(testimony(number, 10)));
        assert_eq!(step(&mut attempt), Step::Wait);
    }
    attempt.on_result(row_at(10));
    assert_eq!(step(&mut attempt), ADMITTED);
}

#[test]
fn a_witness_that_is_silent_or_another_node_or_in_another_view_fails_the_attempt_and_is_replaced() {
    let other_view = Testimony {
        view: 8,
        ..testimony(2, 10)
    };
    for answer in [None, Some(testimony(1, 10)), Some(other_view)] {
        let witnesses = &mut Witnesses::default();
        let mut attempt = remote(witnesses, &[1, 2]);
        attempt.on_testimony(witnesses, node(1), Some(testimony(1, 10)));
        attempt.on_testimony(witnesses, node(2), answer);
        assert_eq!(step(&mut attempt), FALL_BACK, "without waiting for the read");
        attempt.end(witnesses);
        remote(witnesses, &[1, 3]);
    }
}

#[test]
fn a_witness_that_missed_one_testimony_gives_way_to_an_equally_near_one_for_a_while() {
    let witnesses = &mut Witnesses::default();
    witnesses.on_answer(node(2), None);
    for (after, second) in [(Duration::ZERO, 3), (AVOIDED_FOR / 2, 3), (AVOIDED_FOR, 2)] {
        let asked = witnesses.begin_attempt(0, candidates, START.plus(after));
        assert_eq!(asked, Some(vec![node(1), node(second)]), "after {after:?}");
        witnesses.end_attempt(true);
    }
}

#[test]
fn a_larger_majority_than_assumed_fails_one_attempt_and_the_next_asks_enough_nodes() {
    let witnesses = &mut Witnesses::default();
    let mut attempt = remote(witnesses, &[1, 2]);
    attempt.on_result(row_at(10));
    for number in [1, 2] {
        let of_five = Testimony {
            quorum: 3,
            ..testimony(number, 10)
        };
        attempt.on_testimony(witnesses, node(number), Some(of_five));
    }
    assert_eq!(step(&mut attempt), FALL_BACK);
    attempt.end(witnesses);
    remote(witnesses, &[1, 2, 3]);
}

#[test]
fn a_local_replica_is_read_after_the_testimonies_and_only_if_it_has_their_records() {
    let witnesses = &mut Witnesses::default();
    let mut attempt = beside_a_replica(witnesses);
    let after = ReadMode::After(Timestamp::last_at(Hlc::from_bits(20)));
    assert_eq!(attempt.step(|bound| bound.bits() <= 20), Step::Read(after));
    assert_eq!(step(&mut attempt), Step::Wait);
    attempt.on_result(row_at(20));
    assert_eq!(step(&mut attempt), ADMITTED);
    assert_eq!(beside_a_replica(witnesses).step(|bound| bound.bits() <= 19), FALL_BACK);
}

#[test]
fn a_local_replica_that_cannot_testify_fails_the_attempt_before_anybody_is_asked() {
    let attempt = QuorumRead::begin(&mut Witnesses::default(), [None].into_iter(), candidates, START);
    assert_eq!(step(&mut attempt.unwrap()), FALL_BACK);
}

#[test]
fn a_failed_read_falls_back_unless_remote_replicas_have_used_up_the_deadline() {
    let (witnesses, deadline) = (&mut Witnesses::default(), Duration::from_secs(3));
    let mut attempt = remote(witnesses, &[1, 2]);
    attempt.on_read_failed();
    assert_eq!(step(&mut attempt), FALL_BACK);

    let mut attempt = remote(witnesses, &[1, 2]);
    attempt.on_read_timed_out(deadline);
    assert_eq!(step(&mut attempt), Step::Done(Verdict::TimedOut(deadline)));

    let mut attempt = beside_a_replica(&mut Witnesses::default());
    assert!(matches!(step(&mut attempt), Step::Read(_)));
    attempt.on_read_timed_out(deadline);
    assert_eq!(step(&mut attempt), FALL_BACK);
}

#[test]
fn only_a_few_attempts_run_at_once() {
    let witnesses = &mut Witnesses::default();
    let mut running = Vec::from_iter((0..ATTEMPTS_MAX).map(|_| remote(witnesses, &[1, 2])));
    assert!(Attempt::begin(witnesses, empty(), candidates, START).is_none());
    running.pop().unwrap().end(witnesses);
    remote(witnesses, &[1, 2]);
}

#[test]
fn failures_double_the_reads_between_attempts_and_successes_halve_them() {
    let witnesses = &mut Witnesses::default();
    let mut skipped_before = |is_admitted| {
        let skipped = (0..).find(|_| witnesses.begin_attempt(0, candidates, START).is_some());
        witnesses.end_attempt(is_admitted);
        skipped.unwrap()
    };
    let failing = [false; 12].map(&mut skipped_before);
    assert_eq!(failing, [0, 0, 1, 3, 7, 15, 31, 63, 127, 255, BACKOFF_MAX, BACKOFF_MAX]);
    let recovering = [true, true, false, false].map(&mut skipped_before);
    assert_eq!(recovering, [BACKOFF_MAX, 0, 0, BACKOFF_MAX / 4]);
}

#[test]
fn equally_near_nodes_are_asked_in_the_order_of_calls_and_unconnected_ones_last() {
    let candidate = |number, micros: Option<u64>, rank| Candidate {
        node: node(number),
        round_trip: micros.map(Duration::from_micros),
        rank: Some(rank),
    };
    let others = || {
        vec![
            candidate(1, None, 0),
            candidate(2, Some(100), 2),
            candidate(3, Some(900), 1),
        ]
    };
    assert_eq!(
        Witnesses::default().begin_attempt(0, others, START),
        Some(vec![node(3), node(2)])
    );
}

#[test]
fn a_late_witness_is_not_replaced_by_a_farther_one() {
    let candidate = |(number, ms)| Candidate {
        node: node(number),
        round_trip: Some(Duration::from_millis(ms)),
        rank: None,
    };
    let mut witnesses = Witnesses::default();
    witnesses.on_answer(node(2), None);
    let others = || [(1, 0), (2, 70), (3, 150)].map(candidate).to_vec();
    assert_eq!(witnesses.begin_attempt(0, others, START), Some(vec![node(1), node(2)]));
}
