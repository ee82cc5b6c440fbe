use proptest::prelude::*;

use super::router::{HEDGES_MAX, ROUND};
use super::*;
use crate::executor::SnapshotError;
use plimsoll_core::id::NodeId;
use plimsoll_core::time::{Hlc, Monotonic};
use plimsoll_protocol::ReadMode;

const NODES: [NodeId; 3] = [NodeId::new(1), NodeId::new(2), NodeId::new(3)];

fn ms(ms: u64) -> Monotonic {
    Monotonic(ms * 1_000)
}

fn race(kind: Kind, now: Monotonic) -> Race {
    let question = Question {
        kind,
        bytes: 0,
        deadline: Duration::from_secs(2),
        is_impatient: false,
    };
    Race::new(question, now)
}

fn unreachable() -> Refusal {
    let (node, reason) = (NODES[0], String::new());
    Refusal::Unreachable { node, reason }
}

fn too_large() -> Refusal {
    let (what, limit) = (String::new(), 1);
    Refusal::TooLarge { what, limit }
}

#[test]
fn a_slow_replica_costs_one_wait_and_is_tried_again_after_seconds() {
    let router = &mut Router::new(Reach::Network, NODES);
    let mut call = race(Kind::Transaction, ms(0));
    assert_eq!((call.next(router, ms(0)), call.wake_at()), (Next::Ask(0), ms(100)));
    assert_eq!(
        [99, 100].map(|now| call.next(router, ms(now))),
        [Next::Wait, Next::Ask(1)]
    );
    call.on_result(router, 1, ms(101));
    assert!(call.has_doubt());
    call.end(router);
    assert_eq!([200, 5_100, 5_100].map(|now| router.turn(ms(now))), [1, 0, 1]);
    router.on_result(0, None, Duration::ZERO);
    assert_eq!(router.turn(ms(5_200)), 0);
}

#[test]
fn replicas_of_one_process_take_turns_and_are_waited_for_until_the_deadline() {
    let router = &mut Router::new(Reach::InProcess, NODES);
    for place in [0, 1, 2, 0] {
        let mut call = race(Kind::Transaction, ms(0));
        assert_eq!(
            (call.next(router, ms(0)), call.wake_at()),
            (Next::Ask(place), ms(2_000))
        );
        assert_eq!(call.next(router, ms(2_000)), Next::Fail(Failure::Deadline));
    }
}

#[test]
fn a_silent_node_is_left_at_once_and_asked_last_until_nobody_says_so_or_it_answers() {
    let (router, [first, second, third]) = (&mut Router::new(Reach::Network, NODES), NODES);
    let mut call = race(Kind::DryRun(ReadMode::Strict), ms(0));
    assert_eq!(
        [0, 900].map(|now| call.next(router, ms(now))),
        [Next::Ask(0), Next::Wait]
    );
    assert!(router.on_word(second, &[first]) && !router.on_word(second, &[first]));
    assert_eq!(call.next(router, ms(900)), Next::Ask(1));
    router.on_word(third, &[first]);
    router.on_word(second, &[]);
    assert_eq!(router.order(ms(900)), [1, 2, 0], "the third still says so");
    router.on_word(third, &[]);
    assert_eq!(router.order(ms(900)), [0, 1, 2]);
    router.on_word(second, &[first]);
    call.on_result(router, 0, ms(901));
    assert_eq!(router.order(ms(901)), [0, 1, 2], "it has answered since");
}

#[test]
fn a_dry_run_leaves_a_node_that_answers_no_probe_and_stays_at_one_that_does() {
    let router = &mut Router::new(Reach::Network, NODES);
    let mut call = race(Kind::DryRun(ReadMode::Strict), ms(0)).probing();
    assert_eq!((call.next(router, ms(0)), call.take_probe(ms(0))), (Next::Ask(0), None));
    for (place, now, until) in [(0, 25, 125), (1, 150, 650)] {
        assert_eq!(call.next(router, ms(now)), Next::Wait);
        assert_eq!(call.take_probe(ms(now)), Some((place, ReadMode::Strict)));
        assert_eq!((call.take_probe(ms(now)), call.wake_at()), (None, ms(until)));
        if place == 0 {
            assert_eq!(call.next(router, ms(until)), Next::Ask(1));
        }
    }
    call.on_probe_answered(router, ms(510));
    assert_eq!((call.next(router, ms(1_999)), call.wake_at()), (Next::Wait, ms(2_000)));
    assert_eq!(router.turn(ms(1_999)), 1);
}

#[test]
fn few_calls_are_under_way_twice() {
    let router = &mut Router::new(Reach::Network, NODES);
    let mut calls: Vec<_> = (0..=HEDGES_MAX).map(|_| race(Kind::Transaction, ms(0))).collect();
    assert!(calls.iter_mut().all(|call| call.next(router, ms(0)) == Next::Ask(0)));
    let mut last = calls.pop().unwrap();
    assert!(calls.iter_mut().all(|call| call.next(router, ms(100)) == Next::Ask(1)));
    assert_eq!(last.next(router, ms(100)), Next::Wait);
    calls.pop().unwrap().end(router);
    assert_eq!(last.next(router, ms(200)), Next::Ask(1));
}

#[test]
fn calls_go_to_near_nodes_round_by_round_and_to_none_that_is_far_silent_or_unconnected() {
    let spread = |calls: usize, round_trips_us: [Option<u64>; 3], silent: &[NodeId]| {
        let (router, mut counts) = (&mut Router::new(Reach::Network, NODES), [0; 3]);
        router.on_word(NODES[0], silent);
        for (node, round_trip) in NODES.into_iter().zip(round_trips_us) {
            router.set_round_trip(node, round_trip.map(Duration::from_micros));
        }
        for _ in 0..calls {
            let Next::Ask(place) = race(Kind::Transaction, ms(0)).next(router, ms(0)) else {
                panic!("a new race asks a replica");
            };
            counts[place] += 1;
        }
        counts
    };
    let near = [300, 900, 100].map(Some);
    assert_eq!(spread(ROUND + 7, near, &[]), [ROUND, 7, 0]);
    assert_eq!(spread(6 * ROUND, near, &[]), [2 * ROUND; 3]);
    for (second, silent) in [(Some(40_000), &[][..]), (None, &[]), (Some(300), &NODES[1..2])] {
        assert_eq!(
            spread(6 * ROUND, [Some(300), second, Some(100)], silent),
            [3 * ROUND, 0, 3 * ROUND]
        );
    }
}

#[test]
fn a_final_refusal_ends_a_read_at_once_and_a_transaction_when_nobody_owes_an_answer() {
    for (kind, next) in [
        (Kind::Read(ReadMode::Strict), Next::Fail(Failure::Refused(too_large()))),
        (Kind::Transaction, Next::Wait),
    ] {
        let (router, mut call) = (&mut Router::new(Reach::Network, NODES), race(kind, ms(0)));
        assert_eq!(
            [0, 100].map(|now| call.next(router, ms(now))),
            [Next::Ask(0), Next::Ask(1)]
        );
        call.on_miss(router, (1, Miss::Refused(too_large())), ms(101));
        assert_eq!(call.next(router, ms(900)), next);
    }
}

fn miss() -> impl Strategy<Value = Miss> {
    let (at, oldest) = (Hlc::ZERO, Hlc::ZERO);
    proptest::sample::select(vec![
        Miss::NotTaken(None),
        Miss::NotTaken(Some(unreachable())),
        Miss::Refused(unreachable()),
        Miss::Refused(Refusal::ShareSpent),
        Miss::Refused(Refusal::StorageFull { node: NODES[0] }),
        Miss::Refused(too_large()),
        Miss::Unreadable(SnapshotError::Collected { at, oldest }),
        Miss::Unknown(None),
    ])
}

proptest! {
    /// Each replica that is asked gives the next miss after its delay. When these run out, replicas
    /// stay silent.
    #[test]
    fn a_race_ends_by_its_deadline_and_says_that_nothing_happened_only_if_that_is_certain(
        is_transaction: bool,
        misses in proptest::collection::vec((0..400_u64, miss()), 0..12),
    ) {
        let kind = if is_transaction { Kind::Transaction } else { Kind::Read(ReadMode::Strict) };
        let (router, mut call) = (&mut Router::new(Reach::Network, NODES), race(kind, ms(0)));
        let (mut misses, mut now, mut was_unknown) = (misses.into_iter(), ms(0), false);
        let mut owed: Vec<(Monotonic, usize, Miss)> = Vec::new();
        let failure = loop {
            prop_assert!(now <= ms(2_000));
            match call.next(router, now) {
                Next::Ask(place) => {
                    prop_assert!(owed.iter().all(|(_, owes, _)| *owes != place));
                    match misses.next() {
                        Some((_, miss @ Miss::NotTaken(_))) => call.on_miss(router, (place, miss), now),
                        Some((delay_ms, miss)) => owed.push((Monotonic(now.0 + ms(delay_ms).0), place, miss)),
                        None => owed.push((Monotonic::NEVER, place, Miss::Unknown(None))),
                    }
                }
                Next::Wait => {
                    prop_assert!(call.wake_at() > now);
                    owed.sort_by_key(|(at, ..)| std::cmp::Reverse(*at));
                    now = call.wake_at();
                    if let Some((at, place, miss)) = owed.pop_if(|(at, ..)| *at <= now) {
                        (now, was_unknown) = (at, was_unknown || miss == Miss::Unknown(None));
                        call.on_miss(router, (place, miss), now);
                    }
                }
                Next::Fail(failure) => break failure,
            }
        };
        if is_transaction {
            let is_in_doubt = matches!(failure, Failure::Unknown(_) | Failure::Deadline);
            prop_assert_eq!(is_in_doubt, was_unknown || !owed.is_empty(), "{:?}", failure);
        }
        call.end(router);
        prop_assert_eq!(router.hedges, 0);
    }
}

#[test]
fn a_transaction_goes_to_a_near_member_of_its_home_and_leaves_a_slow_one_only_for_another() {
    let nodes = [1, 2, 3, 4].map(plimsoll_core::id::NodeId::new);
    let (mut router, now) = (Router::new(Reach::Network, nodes), plimsoll_core::time::Monotonic(0));
    for (node, ms) in nodes.into_iter().zip([1, 40, 1, 1]) {
        router.set_round_trip(node, Some(Duration::from_millis(ms)));
    }
    assert_eq!(router.order_for(&nodes[1..], now)[..], [2, 3, 0, 1]);
    router.pass_over(2, now);
    assert_eq!(router.order_for(&nodes[1..], now)[..], [3, 2, 0, 1]);
    router.on_word(nodes[0], &nodes[3..]);
    assert_eq!(router.order_for(&nodes[1..], now)[..], [2, 0, 1, 3]);
}

#[test]
fn the_clearly_nearest_node_is_asked_first_and_after_a_failure_the_next_nearest() {
    let mut router = Router::new(Reach::Network, NODES);
    let mut order_with = |round_trips_ms: [Option<u64>; 3]| {
        for (node, round_trip) in NODES.into_iter().zip(round_trips_ms) {
            router.set_round_trip(node, round_trip.map(Duration::from_millis));
        }
        router.order(ms(0))
    };
    assert_eq!(order_with([None, Some(200), Some(1)]), [0, 2, 1]);
    assert_eq!(
        order_with([Some(5), Some(3), Some(1)]),
        [0, 1, 2],
        "none is clearly nearer"
    );
    assert_eq!(order_with([Some(200), Some(150), Some(1)]), [2, 1, 0]);
    assert_eq!(order_with([None, Some(150), Some(1)]), [2, 1, 0], "it is still far");
    router.pass_over(2, ms(0));
    assert_eq!(router.order(ms(1)), [1, 0, 2]);
    assert_eq!(router.order(ms(5_000)), [2, 1, 0]);
    router.on_result(2, None, Duration::ZERO);
    assert_eq!(router.order(ms(5_001)), [2, 1, 0]);
}

#[test]
fn a_node_that_shuts_down_ends_no_call_whichever_node_is_asked_last() {
    for resigned in 0..NODES.len() {
        let (router, mut call) = (&mut Router::new(Reach::Network, NODES), race(Kind::Transaction, ms(0)));
        for (place, node) in NODES.into_iter().enumerate() {
            assert_eq!(call.next(router, ms(0)), Next::Ask(place));
            let refusal = if place == resigned {
                Refusal::Resigned { node }
            } else {
                unreachable()
            };
            call.on_miss(router, (place, Miss::Refused(refusal)), ms(0));
        }
        assert_eq!(call.next(router, ms(0)), Next::Wait);
        assert!(matches!(call.next(router, ms(200)), Next::Ask(_)));
    }
}

#[test]
fn overload_ends_a_transaction_at_once_unless_its_outcome_is_in_doubt() {
    let overloaded = Refusal::overloaded("transactions wait", 1);
    for (first, failure, ends) in [
        (
            Miss::Refused(overloaded.clone()),
            Failure::Refused(overloaded.clone()),
            ms(0),
        ),
        (Miss::Unknown(None), Failure::Unknown(None), ms(2_000)),
    ] {
        let router = &mut Router::new(Reach::Network, NODES);
        let mut call = race(Kind::Transaction, ms(0));
        let (mut first, mut now, mut asked) = (Some(first), ms(0), 0);
        let ended = loop {
            match call.next(router, now) {
                Next::Ask(place) => {
                    asked += 1;
                    let miss = first.take().unwrap_or(Miss::Refused(overloaded.clone()));
                    call.on_miss(router, (place, miss), now);
                }
                Next::Wait => now = call.wake_at(),
                Next::Fail(failure) => break failure,
            }
        };
        assert_eq!((ended, now), (failure, ends));
        assert!(asked < 100, "the pauses do not grow: {asked} attempts");
    }
}
