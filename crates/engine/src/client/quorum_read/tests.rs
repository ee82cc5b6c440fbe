use std::iter::empty;

use super::witnesses::{AVOIDED_FOR, BACKOFF_MAX};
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
    attempt.on_testimony(witnesses, node(1), START, Some(testimony(1, 20)));
    attempt
}

#[test]
fn no_read_is_wasted_while_a_witness_has_no_connection() {
    let witnesses = &mut Witnesses::default();
    let one_connected = || {
        let mut all = candidates();
        all.iter_mut()
            .filter(|one| one.node != node(1))
            .for_each(|one| one.round_trip = None);
        all
    };
    let mut attempt = Attempt::begin(witnesses, empty(), one_connected, START).unwrap();
    assert_eq!(asked(&mut attempt), [1, 3]);
    attempt.on_testimony(witnesses, node(1), START, Some(testimony(1, 20)));
    attempt.on_testimony(witnesses, node(3), START, None);
    assert_eq!(step(&mut attempt), FALL_BACK);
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
        attempt.on_testimony(witnesses, node(2), START, Some(testimony(2, 10)));
        attempt.on_result(witnesses, dated, None);
        assert_eq!(step(&mut attempt), Step::Wait, "one witness is no majority");
        attempt.on_testimony(witnesses, node(1), START, Some(testimony(1, 20)));
        assert_eq!(step(&mut attempt), expected);
    }
}

#[test]
fn a_result_that_comes_after_the_testimonies_is_awaited() {
    let witnesses = &mut Witnesses::default();
    let mut attempt = remote(witnesses, &[1, 2]);
    for number in [1, 2] {
        attempt.on_testimony(witnesses, node(number), START, Some(testimony(number, 10)));
        assert_eq!(step(&mut attempt), Step::Wait);
    }
    attempt.on_result(witnesses, row_at(10), None);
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
        attempt.on_testimony(witnesses, node(1), START, Some(testimony(1, 10)));
        attempt.on_testimony(witnesses, node(2), START, answer);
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
    attempt.on_result(witnesses, row_at(10), None);
    for number in [1, 2] {
        let of_five = Testimony {
            quorum: 3,
            ..testimony(number, 10)
        };
        attempt.on_testimony(witnesses, node(number), START, Some(of_five));
    }
    assert_eq!(step(&mut attempt), FALL_BACK);
    attempt.end(witnesses);
    remote(witnesses, &[1, 2, 3]);
}

#[test]
fn a_local_replica_is_read_after_the_testimonies_and_waits_for_their_records() {
    let witnesses = &mut Witnesses::default();
    let mut attempt = beside_a_replica(witnesses);
    let after = ReadMode::After(Timestamp::last_at(Hlc::from_bits(20)));
    assert_eq!(attempt.step(|bound| bound.bits() <= 20), Step::Read(after));
    assert_eq!(step(&mut attempt), Step::Wait);
    attempt.on_result(witnesses, row_at(20), None);
    assert_eq!(step(&mut attempt), ADMITTED);
    assert!(!attempt.has_waited());
    let mut attempt = beside_a_replica(witnesses);
    assert_eq!(attempt.step(|bound| bound.bits() <= 19), Step::Read(after));
    assert!(attempt.has_waited());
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
fn after_a_failure_only_one_attempt_runs_at_a_time() {
    let witnesses = &mut Witnesses::default();
    let running = Vec::from_iter((0..100).map(|_| remote(witnesses, &[1, 2])));
    running.into_iter().for_each(|attempt| attempt.end(witnesses));
    let mut begin = || Attempt::begin(witnesses, empty(), candidates, START);
    let only = std::iter::repeat_with(&mut begin).flatten().next();
    assert!(only.is_some() && (0..1_000).all(|_| begin().is_none()));
}

/// Lets node 1 read at 10, and `witness` testify to `records`. Returns the attempt and its next
/// step.
fn testified(witnesses: &mut Witnesses, mut attempt: Attempt, witness: u32, records: u64) -> (Attempt, Next) {
    attempt.on_result(witnesses, row_at(10), Some(testimony(1, 10)));
    attempt.on_testimony(witnesses, node(witness), START, Some(testimony(witness, records)));
    let next = step(&mut attempt);
    (attempt, next)
}

#[test]
fn the_node_that_reads_is_not_asked_separately_and_reads_again_for_a_witness_that_knows_more() {
    let witnesses = &mut Witnesses::default();
    witnesses.on_reader(Some(testimony(1, 0)));
    let attempt = remote(witnesses, &[2]);
    assert_eq!(testified(witnesses, attempt, 2, 10).1, ADMITTED);

    let after = ReadMode::After(Timestamp::last_at(Hlc::from_bits(20)));
    let expired = Dated {
        until: HORIZON,
        ..row_at(20)
    };
    for (second, verdict) in [(row_at(20), ADMITTED), (row_at(19), FALL_BACK), (expired, FALL_BACK)] {
        let attempt = remote(witnesses, &[2]);
        let (mut attempt, next) = testified(witnesses, attempt, 2, 20);
        assert_eq!((next, step(&mut attempt)), (Step::Read(after), Step::Wait));
        attempt.on_result(witnesses, second, Some(testimony(1, 30)));
        assert_eq!(step(&mut attempt), verdict);
    }
}

#[test]
fn a_second_read_counts_as_a_failure_only_where_the_witness_is_far() {
    for (witness, backs_off) in [(2, false), (3, true)] {
        let witnesses = &mut Witnesses::default();
        let others = || Vec::from_iter(candidates().into_iter().filter(|one| one.node == node(witness)));
        witnesses.on_reader(Some(testimony(1, 0)));
        let mut attempt = QuorumRead::begin(witnesses, empty(), others, START).unwrap();
        assert_eq!(step(&mut attempt), Step::Read(ReadMode::Snapshot));
        assert_eq!(asked(&mut attempt), [witness]);
        let (mut attempt, _) = testified(witnesses, attempt, witness, 20);
        attempt.on_result(witnesses, row_at(20), None);
        assert_eq!(step(&mut attempt), ADMITTED);
        attempt.end(witnesses);
        let begun = [(); 2].map(|()| Attempt::begin(witnesses, empty(), others, START).is_some());
        assert_eq!(begun, [true, !backs_off]);
    }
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
