//! Tests of the machines that end an epoch, at one node.

use super::super::super::testing::{config, node};
use super::*;
use plimsoll_core::id::Epoch;

#[test]
fn a_prepare_is_answered_once_the_promise_is_durable() {
    let nodes = [node(1), node(2), node(3)];
    let ending = Membership::new(Epoch::FIRST, nodes, nodes).unwrap();
    let config = config(node(2));
    let mut succession = Succession::new(&config, &ending, Monotonic(0));
    let liveness = Liveness::of(config.id, &ending, Monotonic(0));
    let ballot = Ballot {
        round: 1,
        proposer: node(1),
    };
    let held = |_| Reached {
        positions: Vec::new(),
        clock: Hlc::ZERO,
        evaluated: Hlc::ZERO,
    };
    let mut said = Vec::new();
    // When it is asked again, it still has nothing to say.
    for _ in 0..2 {
        succession.on_prepare(
            &liveness,
            (ballot, None),
            (SyncMark(5), Monotonic(0)),
            &config.profile,
            held,
            &mut said,
        );
        succession.on_persisted(SyncMark(4), held, &mut said);
        assert_eq!(said, []);
    }
    succession.on_persisted(SyncMark(5), held, &mut said);
    let [(to, Message::Promise(promise))] = &said[..] else {
        panic!("{said:?}");
    };
    assert_eq!((*to, promise.ballot), (node(1), ballot));
}

#[test]
fn others_hear_of_a_ballot_once_the_own_promise_is_durable() {
    let (own, nodes) = (node(1), [node(1), node(2), node(3)]);
    let ending = Membership::new(Epoch::FIRST, nodes, nodes).unwrap();
    let config = config(own);
    let mut succession = Succession::new(&config, &ending, Monotonic(0));
    let liveness = Liveness::of(config.id, &ending, Monotonic(0));
    let aim = Aim {
        members: nodes.to_vec(),
        placement: Placement::default(),
        skip: Some(Skip::Record(plimsoll_core::time::Timestamp {
            hlc: Hlc::from_bits(9),
            node: own,
        })),
        unasked: Vec::new(),
    };
    succession.aim(Some(aim), Monotonic(0));
    let (mut said, mut ms) = (Vec::new(), 0);
    while said.len() < 3 {
        ms += 1;
        assert!(ms < 10_000, "{said:?}");
        succession.on_time(&liveness, Monotonic(ms * 1_000), &config.profile, &mut said);
    }
    assert!(said.iter().all(|(to, _)| *to == own), "{said:?}");
}
