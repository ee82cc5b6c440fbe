//! Which members coordinate, as operators wish it: changed while the cluster runs, and kept up when
//! nodes die.

use crate::cluster;

use cluster::{Answer, Cluster, node};
use plimsoll::Profile;
use plimsoll_core::id::{NodeId, RequestId};
use plimsoll_protocol::{Change, ChangeError, Placement, Refusal, Reply};

fn coordinators(cluster: &Cluster, at: u32) -> Vec<NodeId> {
    cluster.node(node(at)).membership().coordinators.clone()
}

/// Asks the second node for a placement, and waits for it until then.
fn place(cluster: &mut Cluster, placement: &str, until_ms: u64) -> RequestId {
    let placement: Placement = placement.parse().expect("a placement");
    let change = cluster.change(node(2), Change::Place(placement));
    cluster.run_until_ms(until_ms);
    change
}

#[track_caller]
fn assert_changed(cluster: &Cluster, change: RequestId) {
    let answer = cluster.answers.get(&change).map(|(_, answer)| answer);
    assert!(
        matches!(answer, Some(Answer::Reply(Reply::Changed { .. }))),
        "{answer:?}"
    );
}

#[test]
fn one_coordinates_as_was_asked_for_and_another_one_when_it_dies() {
    let mut cluster = Cluster::new(3, 1, Profile::lan());
    cluster.run_until_ms(1_000);
    let change = place(&mut cluster, "1", 2_000);
    assert_changed(&cluster, change);
    assert_eq!(coordinators(&cluster, 3), [node(1)]);
    // Whoever does not coordinate serves its clients all the same.
    let passed_on = cluster.submit(node(3), 1);
    cluster.run_until_ms(2_100);
    cluster.settlement(passed_on);
    cluster.crash(node(1));
    let after = cluster.submit(node(3), 2);
    cluster.run_until_ms(4_000);
    cluster.settlement(after);
    assert_eq!(coordinators(&cluster, 3).len(), 1);
    let one = coordinators(&cluster, 3);
    cluster.restart(node(1));
    cluster.run_until_ms(12_000);
    assert_eq!(coordinators(&cluster, 1), one, "who coordinates stays");
}

#[test]
fn chosen_nodes_coordinate_whenever_they_can() {
    let mut cluster = Cluster::new(3, 1, Profile::lan());
    cluster.run_until_ms(1_000);
    let change = place(&mut cluster, "n3", 2_000);
    assert_changed(&cluster, change);
    assert_eq!(coordinators(&cluster, 1), [node(3)]);
    cluster.crash(node(3));
    cluster.run_until_ms(4_000);
    assert_eq!(coordinators(&cluster, 1), [node(1), node(2)], "somebody must");
    cluster.restart(node(3));
    cluster.run_until_ms(12_000);
    assert_eq!(coordinators(&cluster, 1), [node(3)]);
    let all = place(&mut cluster, "auto", 13_000);
    assert_changed(&cluster, all);
    assert_eq!(coordinators(&cluster, 1), [1, 2, 3].map(node));
}

#[test]
fn who_is_no_member_cannot_be_chosen() {
    let mut cluster = Cluster::new(3, 1, Profile::lan());
    cluster.run_until_ms(1_000);
    let change = place(&mut cluster, "n1,n9", 1_100);
    let refused = Answer::Reply(Reply::Refused(Refusal::Change(ChangeError::CannotCoordinate(node(9)))));
    assert_eq!(cluster.answers.get(&change).map(|(_, answer)| answer), Some(&refused));
}

/// Its decree would be refused by every member, and the epoch would stay fenced.
#[test]
fn a_choice_that_no_decree_can_contain_is_refused_at_once() {
    let impossible = [
        Placement::AtMost(0),
        Placement::Nodes(Vec::new()),
        Placement::Nodes(vec![node(2), node(1)]),
    ];
    for placement in impossible {
        let mut cluster = Cluster::new(3, 1, Profile::lan());
        cluster.run_until_ms(1_000);
        let change = cluster.change(node(2), Change::Place(placement));
        cluster.run_until_ms(1_100);
        let refused = Answer::Reply(Reply::Refused(Refusal::Change(ChangeError::NoPlacement)));
        assert_eq!(cluster.answers.get(&change).map(|(_, answer)| answer), Some(&refused));
    }
}

/// A removed coordinator rests before it coordinates again. The begin of an epoch is no reason for
/// another rest.
#[test]
fn a_choice_is_made_though_each_node_was_away_of_late() {
    let mut cluster = Cluster::new(3, 1, Profile::lan());
    let mut now_ms = 1_000;
    for away in [1, 2, 3, 1, 2, 3] {
        cluster.run_until_ms(now_ms);
        cluster.crash(node(away));
        cluster.run_until_ms(now_ms + 1_000);
        cluster.restart(node(away));
        now_ms += 6_000;
    }
    cluster.run_until_ms(now_ms);
    for (placement, count) in [("3", 3), ("2", 2), ("n3", 1)] {
        now_ms += 500;
        let change = place(&mut cluster, placement, now_ms);
        assert_changed(&cluster, change);
        assert_eq!(coordinators(&cluster, 1).len(), count, "{placement}");
    }
}

/// Each is made, and the later one stands.
#[test]
fn two_choices_at_once_do_not_fight_for_ever() {
    let mut cluster = Cluster::new(3, 20, Profile::wan());
    cluster.run_until_ms(1_000);
    let choose = |text: &str| Change::Place(text.parse().expect("a placement"));
    let changes = [
        cluster.change(node(1), choose("n1")),
        cluster.change(node(2), choose("n2")),
    ];
    cluster.run_until_ms(10_000);
    for change in changes {
        assert_changed(&cluster, change);
    }
    let epoch = cluster.node(node(3)).membership().epoch;
    assert!(epoch.number() <= 4, "{epoch}");
    cluster.run_until_ms(20_000);
    assert_eq!(cluster.node(node(3)).membership().epoch, epoch);
}

/// Its last promises lie ahead of every clock, as the others had clients until shortly before. Then
/// it is the only one that coordinates, and resigns: what follows must lie above its promises.
#[test]
fn the_only_coordinator_resigns_and_another_one_follows() {
    for resigns_ms in (1_380..1_700).step_by(40) {
        let mut cluster = Cluster::new(3, 1, Profile::lan());
        cluster.run_until_ms(1_000);
        for number in 0..30 {
            cluster.submit(node(2), 10 + number);
            cluster.run_until_ms(1_000 + 10 * number);
        }
        let change = place(&mut cluster, "n1", resigns_ms);
        assert_changed(&cluster, change);
        cluster.resign(node(1));
        cluster.run_until_ms(resigns_ms + 30);
        cluster.crash(node(1));
        let after = cluster.submit(node(3), 2);
        cluster.run_until_ms(resigns_ms + 3_000);
        assert!(cluster.answers.contains_key(&after), "it resigned at {resigns_ms} ms");
    }
}

/// The others hear its promises, and it never gets what they pass on.
#[test]
fn coordinators_that_hear_nobody_make_way() {
    for (members, placement, deaf) in [(3, "1", &[1][..]), (3, "n3", &[3]), (5, "n1,n3", &[1, 3])] {
        for has_own_clients in [false, true] {
            let mut cluster = Cluster::new(members, 1, Profile::lan());
            cluster.run_until_ms(1_000);
            let change = place(&mut cluster, placement, 2_000);
            assert_changed(&cluster, change);
            for to in deaf {
                let others = (1..=members).filter(|from| from != to);
                cluster.cuts.extend(others.map(|from| (node(from), node(*to))));
            }
            let passed_on = cluster.submit(node(2), 1);
            for step in 1..=100 {
                if has_own_clients {
                    cluster.submit(node(deaf[0]), 1 + step);
                }
                cluster.run_until_ms(2_000 + step * 20);
            }
            cluster.settlement(passed_on);
            let epoch = cluster.node(node(2)).membership().epoch;
            cluster.run_until_ms(10_000);
            assert_eq!(cluster.node(node(2)).membership().epoch, epoch, "they stay out");
            cluster.cuts.clear();
            cluster.run_until_ms(20_000);
            let after = cluster.submit(node(deaf[0]), 999);
            cluster.run_until_ms(20_500);
            cluster.settlement(after);
        }
    }
}

#[test]
fn the_only_coordinator_goes_on_when_its_majority_is_back() {
    let mut cluster = Cluster::new(3, 1, Profile::lan());
    cluster.run_until_ms(1_000);
    place(&mut cluster, "1", 2_000);
    for (from, to) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
        cluster.cuts.insert((node(from), node(to)));
    }
    cluster.run_until_ms(4_000);
    let held_back = cluster.submit(node(1), 1);
    cluster.run_until_ms(4_500);
    cluster.cuts.clear();
    cluster.run_until_ms(5_500);
    cluster.settlement(held_back);
}
