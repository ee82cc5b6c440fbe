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

#[test]
fn a_coordinator_is_removed_only_while_a_majority_suspects_it() {
    let (own, nodes) = (node(1), [1, 2, 3, 4, 5].map(node));
    let ending = Membership::new(Epoch::FIRST, nodes, nodes).unwrap();
    let config = config(own);
    let mut succession = Succession::new(&config, &ending, Monotonic(0));
    let mut liveness = Liveness::of(own, &ending, Monotonic(0));
    liveness.has_pre_vote = true;
    let suspicion = |suspects: &[u32]| Suspicion {
        epoch: Epoch::FIRST,
        suspects: suspects.iter().copied().map(node).collect(),
    };
    let reports = [(10, 2, &[4][..]), (300, 3, &[4]), (310, 2, &[3]), (320, 2, &[4])];
    let mut said = Vec::new();
    for (ms, member, suspects) in reports {
        let now = Monotonic(ms * 1_000);
        assert!(
            said.iter()
                .all(|(_, message)| *message == Message::Suspicion(suspicion(&[4, 5])))
        );
        [4, 5]
            .into_iter()
            .for_each(|gone| succession.on_gone(&mut liveness, node(gone), now));
        succession.on_suspicion(node(member), suspicion(suspects), now);
        succession.on_time(&liveness, now, &config.profile, &mut said);
    }
    assert!(matches!(said.last(), Some((_, Message::Prepare(_)))), "{said:?}");

    let ballot = Ballot {
        round: 1,
        proposer: own,
    };
    for member in [1, 2, 3] {
        let answer = Answer {
            positions: Vec::new(),
            clock: Hlc::ZERO,
            accepted: None,
            evaluated: Hlc::ZERO,
        };
        let epoch = Epoch::FIRST;
        let promise = Promise { epoch, ballot, answer };
        succession.on_promise(&liveness, node(member), promise, Monotonic(320_000), &config.profile);
    }
    succession.on_time(&liveness, Monotonic(320_000), &config.profile, &mut said);
    let Some((_, Message::Accept(accept))) = said.last() else {
        panic!("{said:?}");
    };
    assert_eq!(accept.decree.coordinators, [1, 2, 3, 5].map(node));
}

#[test]
fn a_fenced_node_waits_for_a_proposer_only_until_that_has_restarted() {
    let (own, proposer, nodes) = (node(1), node(3), [1, 2, 3].map(node));
    let ending = Membership::new(Epoch::FIRST, nodes, nodes).unwrap();
    let config = config(own);
    let held = |_| Reached {
        positions: Vec::new(),
        clock: Hlc::ZERO,
        evaluated: Hlc::ZERO,
    };
    for (run, takes_over) in [(1, false), (2, true)] {
        let mut succession = Succession::new(&config, &ending, Monotonic(0));
        let mut liveness = Liveness::of(own, &ending, Monotonic(0));
        let mut said = Vec::new();
        succession.detector.on_new_run(&mut liveness, proposer, 1, Monotonic(0));
        succession.on_prepare(
            &liveness,
            (Ballot { round: 1, proposer }, None),
            (SyncMark(5), Monotonic(0)),
            &config.profile,
            held,
            &mut said,
        );
        let now = Monotonic(1_000);
        if run > 1 {
            succession.detector.on_new_run(&mut liveness, proposer, run, now);
        }
        succession.on_time(&liveness, now, &config.profile, &mut said);
        assert_eq!(succession.proposer.is_busy(), takes_over, "in run {run}");
    }
}

#[test]
fn a_coordinator_whose_log_is_full_names_itself_to_the_others() {
    let (own, nodes) = (node(1), [1, 2, 3].map(node));
    let ending = Membership::new(Epoch::FIRST, nodes, nodes).unwrap();
    let config = config(own);
    let said_if = |is_log_full| {
        let mut succession = Succession::new(&config, &ending, Monotonic(0));
        let mut liveness = Liveness::of(own, &ending, Monotonic(0));
        (liveness.has_pre_vote, liveness.is_log_full) = (true, is_log_full);
        let mut said = Vec::new();
        succession.on_time(&liveness, Monotonic(1_000), &config.profile, &mut said);
        said
    };
    assert_eq!(said_if(false), []);
    let report = Message::Suspicion(Suspicion {
        epoch: Epoch::FIRST,
        suspects: vec![own],
    });
    assert_eq!(said_if(true), [(node(2), report.clone()), (node(3), report)]);
}
