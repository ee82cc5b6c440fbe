//! The detector by itself: which nodes it wants as coordinators, and when.

use super::*;
use crate::placement::Placement;
use crate::testing::node;
use plimsoll_core::id::Epoch;
use plimsoll_core::time::WallTime;

/// A detector with the liveness of its process.
pub(super) struct Watcher {
    pub(super) detector: Detector,
    pub(super) liveness: Liveness,
}

impl Watcher {
    pub(super) fn new(own: NodeId, membership: &Membership, now: Monotonic) -> Self {
        Self {
            detector: Detector::new(own, membership, now),
            liveness: Liveness::of(own, membership, now),
        }
    }

    fn succeed(&self, ended: &Membership, membership: &Membership, now: Monotonic) -> Self {
        let mut liveness = self.liveness.clone();
        let detector = self.detector.succeed(&mut liveness, ended, membership, now);
        Self { detector, liveness }
    }

    pub(super) fn on_step(
        &mut self,
        late: Duration,
        active_since: Option<Monotonic>,
        now: Monotonic,
        profile: &Profile,
    ) {
        self.detector
            .on_step(&mut self.liveness, late, active_since, now, profile);
    }

    pub(super) fn on_heard(&mut self, node: NodeId, now: Monotonic, profile: &Profile) {
        self.detector.on_heard(&mut self.liveness, node, now, profile);
    }

    fn on_moved(&mut self, node: NodeId, position: Hlc, carried: Duration, now: Monotonic) {
        self.detector.on_moved(&mut self.liveness, node, position, carried, now);
    }

    pub(super) fn on_gone(&mut self, node: NodeId) {
        self.detector.on_gone(&mut self.liveness, node);
    }

    pub(super) fn silent(&self, now: Monotonic, profile: &Profile) -> Vec<NodeId> {
        self.detector.silent(&self.liveness, now, profile)
    }

    fn resting(&self, membership: &Membership, now: Monotonic, profile: &Profile) -> BTreeMap<NodeId, Rest> {
        self.detector.resting(&self.liveness, membership, now, profile)
    }

    fn wish(&self, membership: &Membership, is_fenced: bool, now: Monotonic, profile: &Profile) -> Option<Vec<NodeId>> {
        self.detector
            .wish(&self.liveness, membership, is_fenced, |_| true, now, profile)
    }
}

fn at(ms: u64) -> Monotonic {
    Monotonic(ms * 1000)
}

/// A promise that is made at this moment.
fn hlc(ms: u64) -> Hlc {
    Hlc::ZERO.plus(Duration::from_millis(ms))
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn membership(coordinators: &[u32]) -> Membership {
    let coordinators = coordinators.iter().copied().map(node);
    Membership::new(Epoch::FIRST, (1..=5).map(node), coordinators).unwrap()
}

fn nodes(numbers: &[u32]) -> Option<Vec<NodeId>> {
    Some(numbers.iter().copied().map(node).collect())
}

/// A detector of node 1 in an idle cluster at 3 s. Nodes 2 and 3 have just moved, node 4 was just
/// heard, and node 5 is silent.
fn idle() -> Watcher {
    let mut detector = Watcher::new(node(1), &membership(&[1, 2, 3, 4, 5]), at(0));
    detector.on_moved(node(2), hlc(3000), Duration::ZERO, at(3000));
    detector.on_moved(node(3), hlc(3000), Duration::ZERO, at(3000));
    detector.on_heard(node(4), at(3000), &Profile::wan());
    detector
}

/// Runs an active cluster from `from` to `until`, in ms. The streams of `moving` grow in every
/// tick. Returns the first wish of the detector, and when it came.
fn active(detector: &mut Watcher, moving: &[u32], from: u64, until: u64) -> Option<(u64, Vec<NodeId>)> {
    let (all, profile) = (membership(&[1, 2, 3, 4, 5]), Profile::lan());
    (from..until).find_map(|time| {
        detector.on_step(Duration::ZERO, Some(at(0)), at(time), &profile);
        for peer in moving {
            detector.on_heard(node(*peer), at(time), &profile);
            detector.on_moved(node(*peer), hlc(time + 1), Duration::ZERO, at(time));
        }
        Some((time, detector.wish(&all, false, at(time), &profile)?))
    })
}

#[test]
fn a_coordinator_that_is_heard_but_does_not_move_is_suspected_unless_the_epoch_is_fenced() {
    let (detector, all, profile) = (idle(), membership(&[1, 2, 3, 4, 5]), Profile::wan());
    assert_eq!(
        detector.wish(&all, false, at(1999), &profile),
        None,
        "everybody moved a while ago"
    );
    assert_eq!(detector.wish(&all, false, at(3000), &profile), nodes(&[1, 2, 3]));
    assert_eq!(detector.wish(&all, true, at(3000), &profile), nodes(&[1, 2, 3, 4]));
    assert_eq!(
        detector.wish(&all, false, at(9000), &profile),
        None,
        "one node is no majority"
    );
}

#[test]
fn in_an_active_cluster_a_tenth_of_the_time_is_enough() {
    let mut detector = Watcher::new(node(1), &membership(&[1, 2, 3, 4, 5]), at(0));
    assert_eq!(active(&mut detector, &[2, 3, 4, 5], 0, 1000), None);
    let (time, wish) = active(&mut detector, &[2, 3, 4], 1000, 2000).unwrap();
    assert_eq!((Some(wish), time), (nodes(&[1, 2, 3, 4]), 999 + 50));
}

#[test]
fn the_pauses_of_all_teach_patience_and_those_of_one_do_not() {
    let all = [2, 3, 4, 5];
    let (mut busy, mut hiccup) = (
        Watcher::new(node(1), &membership(&[1, 2, 3, 4, 5]), at(0)),
        Watcher::new(node(1), &membership(&[1, 2, 3, 4, 5]), at(0)),
    );
    for round in 0..10 {
        let from = round * 100;
        assert_eq!(active(&mut busy, &all, from, from + 60), None);
        assert_eq!(active(&mut busy, &[], from + 60, from + 100), None, "a pause of 40 ms");
        assert_eq!(active(&mut hiccup, &all, from, from + 60), None);
        assert_eq!(active(&mut hiccup, &[2, 3, 4], from + 60, from + 100), None);
    }
    let silence = |detector: &mut Watcher| {
        assert_eq!(active(detector, &all, 1000, 1001), None);
        active(detector, &[2, 3, 4], 1001, 2000).unwrap().0 - 1000
    };
    assert_eq!(silence(&mut busy), 3 * 41);
    assert_eq!(silence(&mut hiccup), 50);
}

/// A detector in an active cluster until 1 s, where node 5 alone has made a pause, of 41 ms.
fn with_one_pause() -> Watcher {
    let mut detector = Watcher::new(node(1), &membership(&[1, 2, 3, 4, 5]), at(0));
    assert_eq!(active(&mut detector, &[2, 3, 4, 5], 0, 500), None);
    assert_eq!(active(&mut detector, &[2, 3, 4], 500, 540), None);
    assert_eq!(active(&mut detector, &[2, 3, 4, 5], 540, 1000), None);
    detector
}

/// After how long node 5 is suspected that was heard at `from`, in ms.
fn suspected_after(detector: &mut Watcher, from: u64) -> u64 {
    assert_eq!(active(detector, &[2, 3, 4, 5], from, from + 1), None);
    active(detector, &[2, 3, 4], from + 1, from + 1000).unwrap().0 - from
}

#[test]
fn a_pause_of_the_whole_machine_teaches_no_patience_and_one_of_this_node_alone_does() {
    let profile = Profile::lan();
    for (others_run, after_ms) in [(false, 50), (true, 3 * 41)] {
        let mut detector = with_one_pause();
        detector.on_step(ms(84), Some(at(0)), at(1085), &profile);
        // What the others have sent meanwhile has waited.
        for sent in (1000..1085).filter(|_| others_run) {
            for peer in [2, 3, 4, 5] {
                detector.on_heard(node(peer), at(1085), &profile);
                detector.on_moved(node(peer), hlc(sent + 1), Duration::ZERO, at(1085));
            }
        }
        assert_eq!(
            suspected_after(&mut detector, 1086),
            after_ms,
            "others ran: {others_run}"
        );
    }
}

#[test]
fn a_time_in_which_no_node_was_heard_is_the_silence_of_none_unless_it_comes_again() {
    let all = [2, 3, 4, 5];
    let mut detector = with_one_pause();
    assert_eq!(active(&mut detector, &[], 1000, 1085), None);
    assert_eq!(
        active(&mut detector, &[2], 1085, 1100),
        None,
        "the others may be heard later"
    );
    assert_eq!(suspected_after(&mut detector, 1100), 50);
    let mut detector = with_one_pause();
    for from in [1000, 1100] {
        assert_eq!(active(&mut detector, &[], from, from + 40), None);
        assert_eq!(active(&mut detector, &all, from + 40, from + 100), None);
    }
    assert_eq!(suspected_after(&mut detector, 1200), 3 * 41);
}

#[test]
fn a_pause_is_forgotten_after_a_minute_also_where_none_follows() {
    let mut detector = with_one_pause();
    detector.detector.on_slept(ms(84));
    detector
        .detector
        .learn_from_sleep(&mut detector.liveness, node(2), hlc(1042), at(1000));
    assert_eq!(
        detector
            .detector
            .patience(&detector.liveness, at(1000), &Profile::lan()),
        3 * ms(41)
    );
    assert_eq!(
        detector
            .detector
            .patience(&detector.liveness, at(62_000), &Profile::lan()),
        ms(50)
    );
}

#[test]
fn no_pause_teaches_more_patience_than_suspect_after() {
    let (all, profile) = (membership(&[1, 2, 3, 4, 5]), Profile::lan());
    let mut detector = Watcher::new(node(1), &all, at(0));
    let mut time = 0;
    for pause in [10, 300, 40, 450, 900, 120, 480, 2_000] {
        time += pause;
        detector.on_step(Duration::ZERO, Some(at(0)), at(time), &profile);
        for peer in [2, 3, 4, 5] {
            detector.on_heard(node(peer), at(time), &profile);
            detector.on_moved(node(peer), hlc(time), Duration::ZERO, at(time));
        }
    }
    assert_eq!(
        detector.detector.patience(&detector.liveness, at(time), &profile),
        profile.suspect_after
    );
    let (suspected_at, _) = active(&mut detector, &[2, 3, 4], time + 1, time + 1_000).unwrap();
    assert!(suspected_at <= time + 500, "{} ms", suspected_at - time);
}

#[test]
fn what_this_node_slept_through_is_nobodys_silence() {
    let (all, profile) = (membership(&[1, 2, 3, 4, 5]), Profile::lan());
    let mut detector = Watcher::new(node(1), &all, at(0));
    assert_eq!(active(&mut detector, &[2, 3, 4, 5], 0, 100), None);
    detector.on_step(ms(400), Some(at(0)), at(500), &profile);
    assert_eq!(detector.wish(&all, false, at(500), &profile), None);
}

#[test]
fn a_process_that_has_ended_is_out_at_once() {
    let (all, profile) = (membership(&[1, 2, 3, 4, 5]), Profile::lan());
    let mut detector = Watcher::new(node(1), &all, at(0));
    detector.on_gone(node(3));
    assert_eq!(detector.wish(&all, false, at(1), &profile), nodes(&[1, 2, 4, 5]));
    detector.on_heard(node(3), at(2), &profile);
    assert_eq!(detector.wish(&all, false, at(2), &profile), None, "it is there again");
}

#[test]
fn who_holds_the_others_back_for_a_fifth_of_the_time_is_out() {
    let mut detector = Watcher::new(node(1), &membership(&[1, 2, 3, 4, 5]), at(0));
    let mut limp = |behind: u64, from: u64, until: u64| {
        (from..until).find_map(|time| {
            if detector.detector.compares_streams(&detector.liveness, at(time)) {
                detector.detector.on_compared(
                    &detector.liveness,
                    [(node(5), ms(behind)), (node(2), ms(0))],
                    &[],
                    at(time),
                );
            }
            active(&mut detector, &[2, 3, 4, 5], time, time + 1)
        })
    };
    assert_eq!(limp(15, 0, 4000), None, "that costs hardly anything");
    let (time, wish) = limp(90, 4000, 8000).unwrap();
    assert_eq!((Some(wish), time / 10), (nodes(&[1, 2, 3, 4]), 520));
    let (all, four) = (membership(&[1, 2, 3, 4, 5]), membership(&[1, 2, 3, 4]));
    let resting = detector
        .succeed(&all, &four, at(time))
        .resting(&four, at(time + 1), &Profile::lan());
    let told = resting.iter().map(|(node, rest)| format!("{node} {rest}"));
    assert_eq!(
        told.collect::<Vec<_>>(),
        [
            "n5 suspended as a coordinator because it kept the other nodes waiting; eligible again after 7999 ms without a stall"
        ]
    );
}

#[test]
fn one_late_window_is_enough_to_agree_to_a_removal_but_not_to_propose_it() {
    let (all, profile) = (membership(&[1, 2, 3, 4, 5]), Profile::lan());
    let mut watcher = Watcher::new(node(1), &all, at(0));
    let mut doubted_at = Vec::new();
    for time in (10..4_000).step_by(10) {
        assert_eq!(active(&mut watcher, &[2, 3, 4, 5], time, time + 1), None);
        let Watcher { detector, liveness } = &mut watcher;
        let behind = if (1_100..1_600).contains(&time) { 90 } else { 0 };
        detector.on_compared(liveness, [(node(5), ms(behind))], &[], at(time));
        if detector.doubted(liveness, &all, false, at(time), &profile) == [node(5)] {
            doubted_at.push(time);
        }
    }
    assert_eq!(doubted_at, Vec::from_iter((1_300..3_000).step_by(10)));
}

#[test]
fn a_coordinator_without_log_space_is_suspected_while_a_majority_has_space() {
    let (all, profile) = (membership(&[1, 2, 3, 4, 5]), Profile::lan());
    let Watcher { detector, mut liveness } = Watcher::new(node(1), &all, at(0));
    liveness.has_pre_vote = true;
    let suspects = |liveness: &Liveness| detector.suspects(liveness, &all, false, at(2), &profile);
    assert_eq!(suspects(&liveness), []);
    liveness.on_log_full(node(4), at(1));
    liveness.on_log_full(node(5), at(1));
    assert_eq!(suspects(&liveness), [node(4), node(5)]);
    liveness.is_log_full = true;
    assert_eq!(suspects(&liveness), []);
}

#[test]
fn who_was_put_out_rests_longer_each_time_and_does_not_ask_for_himself() {
    let (all, four, profile) = (membership(&[1, 2, 3, 4, 5]), membership(&[1, 2, 3, 4]), Profile::lan());
    let mut detector = Watcher::new(node(1), &all, at(0));
    let mut own = Watcher::new(node(5), &all, at(0));
    for (round, rest) in [(0, 1000), (1, 2000), (2, 4000)] {
        // It is heard again after it has restarted.
        let from = round * 10_000 + 600;
        detector = detector.succeed(&all, &four, at(from - 600));
        own = own.succeed(&all, &four, at(from - 600));
        let back = (from..from + 9_000).find(|time| {
            for peer in 1..=5 {
                detector.on_heard(node(peer), at(*time), &profile);
                own.on_heard(node(peer), at(*time), &profile);
            }
            for peer in 1..=4 {
                detector.on_moved(node(peer), hlc(time + 1), Duration::ZERO, at(*time));
                own.on_moved(node(peer), hlc(time + 1), Duration::ZERO, at(*time));
            }
            assert_eq!(own.wish(&four, false, at(*time), &profile), None);
            detector.wish(&four, false, at(*time), &profile).is_some()
        });
        assert_eq!(back, Some(from + rest));
        let resting = |time| detector.resting(&four, at(time), &profile).get(&node(5)).copied();
        assert_eq!(
            resting(from + rest).map(|rest| (rest.outings, rest.was_limping, rest.left_ms)),
            Some((round as u32 + 1, false, 0))
        );
        detector = detector.succeed(&four, &all, at(from + rest));
        own = own.succeed(&four, &all, at(from + rest));
    }
}

#[test]
fn a_node_that_is_heard_right_after_its_removal_is_slow_and_rests_for_longer() {
    let (all, four, profile) = (membership(&[1, 2, 3, 4, 5]), membership(&[1, 2, 3, 4]), Profile::lan());
    let rest = |heard_at| {
        let mut detector = Watcher::new(node(1), &all, at(0)).succeed(&all, &four, at(0));
        detector.on_heard(node(5), at(heard_at), &profile);
        let rest = detector.resting(&four, at(heard_at), &profile)[&node(5)];
        (rest.was_limping, rest.left_ms / 1_000)
    };
    assert_eq!((rest(40), rest(600)), ((true, 7), (false, 1)));
}

#[test]
fn who_fills_in_for_the_wanted_coordinator_rests_as_well_once_it_was_silent() {
    let of_five = |coordinators: &[u32]| Membership {
        placement: Placement::Nodes(vec![node(5)]),
        ..membership(coordinators)
    };
    let (wanted, others, three) = (of_five(&[5]), of_five(&[1, 2, 3, 4]), of_five(&[1, 2, 3]));
    let resting = |detector: &Watcher, now: &Membership| -> Vec<NodeId> {
        detector.resting(now, at(0), &Profile::lan()).into_keys().collect()
    };
    let all = Watcher::new(node(1), &membership(&[1, 2, 3, 4, 5]), at(0));
    let chosen = all.succeed(&membership(&[1, 2, 3, 4, 5]), &wanted, at(0));
    assert_eq!(resting(&chosen, &wanted), [], "the others were left out by choice");
    let filled_in = chosen.succeed(&wanted, &others, at(0));
    assert_eq!(resting(&filled_in, &others), [node(5)]);
    let without = filled_in.succeed(&others, &three, at(0));
    assert_eq!(resting(&without, &three), [node(4), node(5)]);
    let back = without.succeed(&three, &wanted, at(0));
    assert_eq!(
        resting(&back, &wanted),
        [node(4)],
        "n1, n2 and n3 are not needed any more"
    );
}

#[test]
fn a_member_that_died_stays_out_and_the_rest_are_a_majority_with_who_rests() {
    let (all, profile) = (membership(&[1, 2, 3]), Profile::lan());
    let mut detector = Watcher::new(node(1), &all, at(0));
    for time in [0, 400, 800] {
        detector.on_heard(node(4), at(time), &profile);
        detector.on_moved(node(2), hlc(time + 1), Duration::ZERO, at(time));
    }
    assert_eq!(
        detector.wish(&all, false, at(800), &profile),
        nodes(&[1, 2, 4]),
        "5 and 3 were not heard again"
    );
}

#[test]
fn a_node_that_is_heard_coordinates_only_while_it_echoes_in_time() {
    let profile = Profile::lan();
    // Node 5 gives this echo at each time, and so do all others if it is not the only one.
    let wish = |coordinators: &[u32], is_only_one: bool, echo: fn(u64) -> (u64, u64)| {
        let all = membership(coordinators);
        let mut detector = Watcher::new(node(1), &all, at(0));
        detector.liveness.has_pre_vote = true;
        for time in (0..=600).step_by(10) {
            for peer in 2..=5 {
                let (trip, held) = if peer == 5 || !is_only_one { echo(time) } else { (1, 0) };
                detector
                    .liveness
                    .on_echo(node(peer), ms(trip), ms(held), at(time), &profile);
                detector.on_heard(node(peer), at(time), &profile);
                detector.on_moved(node(peer), hlc(time + 1), Duration::ZERO, at(time));
            }
        }
        detector.wish(&all, false, at(600), &profile)
    };
    let (all, without) = ([1, 2, 3, 4, 5], [1, 2, 3, 4]);
    let distant: fn(u64) -> (u64, u64) = |_| (400, 5);
    assert_eq!(
        (wish(&all, true, distant), wish(&without, true, distant)),
        (None, nodes(&all))
    );
    let deaf: fn(u64) -> (u64, u64) = |time| (1, time);
    for sick in [deaf, |_| (900, 5)] {
        assert_eq!(
            (wish(&all, true, sick), wish(&without, true, sick)),
            (nodes(&without), None)
        );
        assert_eq!(wish(&all, false, sick), None, "the fault may be this node's");
        assert_eq!(wish(&without, false, sick), None, "so it readmits nobody either");
    }
}

#[test]
fn after_a_restart_the_decrees_say_who_is_suspended() {
    let (without, profile) = (membership(&[1, 2, 3, 4]), Profile::lan());
    let start_ms = 1_800_000_000_000;
    let readmitted_at = |removals: usize, age_ms: u64, cut_of_5: Hlc| {
        let decree = Decree {
            epoch: Epoch::FIRST.next(),
            cut: (1..=5)
                .map(|number| (node(number), if number == 5 { cut_of_5 } else { Hlc::ZERO }))
                .collect(),
            start: Hlc::from_unix_millis(start_ms),
            members: without.members.clone(),
            coordinators: without.coordinators.clone(),
            placement: Placement::All,
            skipped: None,
        };
        let now = Now {
            wall: WallTime((start_ms + age_ms) * 1_000),
            monotonic: at(0),
        };
        let mut restarted = Watcher::new(node(1), &without, at(0));
        restarted.detector.begin(&mut restarted.liveness, &without, at(0));
        restarted.detector.recall_suspensions(&vec![decree; removals], now);
        (0..10_000).step_by(10).find(|time| {
            for peer in 2..=5 {
                restarted.on_heard(node(peer), at(*time), &profile);
                restarted.on_moved(node(peer), hlc(time + 1), Duration::ZERO, at(*time));
            }
            restarted.wish(&without, false, at(*time), &profile).is_some()
        })
    };
    assert_eq!(readmitted_at(1, 5_000, Hlc::ZERO), Some(1_000));
    assert_eq!(readmitted_at(3, 5_000, Hlc::ZERO), Some(4_000));
    assert_eq!(readmitted_at(3, 600_000, Hlc::ZERO), Some(0), "that was long ago");
    assert_eq!(readmitted_at(3, 5_000, Hlc::MAX), Some(0), "it had resigned");
}

#[test]
fn after_a_restart_a_member_must_be_heard_before_it_is_wanted_back() {
    let (without, profile) = (membership(&[1, 2, 3, 4]), Profile::lan());
    let mut restarted = Watcher::new(node(1), &without, at(0));
    restarted.detector.begin(&mut restarted.liveness, &without, at(0));
    assert_eq!(restarted.wish(&without, false, at(1), &profile), None);
    let mut next = restarted.succeed(&without, &without, at(2));
    assert_eq!(next.wish(&without, false, at(3), &profile), None);
    next.on_heard(node(5), at(4), &profile);
    assert_eq!(next.wish(&without, false, at(4), &profile), nodes(&[1, 2, 3, 4, 5]));
}

#[test]
fn a_suspended_node_leaves_the_return_of_another_to_the_coordinators() {
    let (all, profile) = (membership(&[1, 2, 3, 4, 5]), Profile::lan());
    let wish_after_rest = |coordinators: &[u32]| {
        let without = membership(coordinators);
        let mut detector = Watcher::new(node(1), &all, at(0)).succeed(&all, &without, at(0));
        (0..20_000).step_by(10).find_map(|time| {
            for peer in 2..=5 {
                detector.on_heard(node(peer), at(time), &profile);
                detector.on_moved(node(peer), hlc(time + 1), Duration::ZERO, at(time));
            }
            detector.wish(&without, false, at(time), &profile)
        })
    };
    assert_eq!(wish_after_rest(&[1, 2, 3, 4]), nodes(&[1, 2, 3, 4, 5]));
    assert_eq!(wish_after_rest(&[2, 3, 4]), None);
}

/// The detectors of node 1 for the root group and for another group. Nodes 1 and 2 are the fronts,
/// and nodes 1, 4 and 5 the members of that group.
fn of_process(coordinators: &[u32]) -> (Watcher, Detector, Membership) {
    let fronts = Membership::new(Epoch::FIRST, [1, 2].map(node), [1, 2].map(node)).unwrap();
    let members = Membership::new(
        Epoch::FIRST,
        [1, 4, 5].map(node),
        coordinators.iter().copied().map(node),
    )
    .unwrap();
    let members = Membership {
        placement: Placement::Nodes(fronts.members.clone()),
        ..members
    };
    let mut root = Watcher::new(node(1), &fronts, at(0));
    root.detector.listen_to(&mut root.liveness, &[2, 4, 5].map(node));
    let mut group = Detector::new(node(1), &members, at(0));
    group.join_process();
    group.follow(&fronts.members, at(0));
    (root, group, members)
}

fn wish_of_group((root, group, members): &mut (Watcher, Detector, Membership), time: u64) -> Option<Vec<NodeId>> {
    group.take_in_forgiven(&root.liveness, at(time));
    group.wish(&root.liveness, members, false, |_| true, at(time), &Profile::lan())
}

#[test]
fn a_group_knows_whom_the_process_has_heard_and_who_is_gone() {
    let mut process = of_process(&[1, 2]);
    process.0.on_gone(node(2));
    assert_eq!(wish_of_group(&mut process, 300), None, "no majority is heard");
    process.0.on_heard(node(4), at(300), &Profile::lan());
    assert_eq!(wish_of_group(&mut process, 300), nodes(&[1]));
}

#[test]
fn a_pause_of_the_process_is_no_silence_in_any_group() {
    let mut process = of_process(&[1, 2]);
    process.0.on_step(ms(900), None, at(900), &Profile::lan());
    assert_eq!(wish_of_group(&mut process, 900), None);
    process.0.on_heard(node(4), at(1400), &Profile::lan());
    assert_eq!(
        wish_of_group(&mut process, 1400),
        nodes(&[1]),
        "the stream has stood still since"
    );
}

#[test]
fn a_front_that_only_other_fronts_hear_does_not_return_to_a_group() {
    let (mut process, profile) = (of_process(&[1]), Profile::lan());
    process.0.on_heard(node(4), at(2000), &profile);
    process.0.on_moved(node(2), hlc(2000), Duration::ZERO, at(2000));
    process
        .0
        .detector
        .on_seen(&mut process.0.liveness, node(2), at(2000), &profile);
    assert_eq!(wish_of_group(&mut process, 2000), None);
    process.0.on_heard(node(2), at(2000), &profile);
    assert_eq!(wish_of_group(&mut process, 2000), nodes(&[1, 2]));
}

/// A front that receives nothing goes on promising in the root group, whose epoch it still knows.
#[test]
fn a_removed_front_returns_to_a_group_only_once_it_knows_the_epoch() {
    let ((mut root, group, ended), profile) = (of_process(&[1, 2]), Profile::lan());
    let members = Membership {
        coordinators: vec![node(1)],
        ..ended.clone()
    };
    let group = group.succeed(&mut root.liveness, &ended, &members, at(0));
    let mut process = (root, group, members);
    for time in (10..=3000).step_by(10) {
        for heard in [2, 4] {
            process.0.on_heard(node(heard), at(time), &profile);
        }
    }
    assert_eq!(wish_of_group(&mut process, 3000), None);
    process.1.on_heard(&mut process.0.liveness, node(2), at(3000), &profile);
    assert_eq!(wish_of_group(&mut process, 3000), nodes(&[1, 2]));
}

#[test]
fn the_only_member_of_a_group_proposes_its_own_return_once_the_root_group_has_it_back() {
    let (root, _, three) = of_process(&[2]);
    let members = Membership {
        members: vec![node(1)],
        ..three
    };
    let mut group = Detector::new(node(1), &members, at(0));
    group.join_process();
    group.follow(&[node(2)], at(0));
    let mut process = (root, group, members);
    assert_eq!(wish_of_group(&mut process, 1), None);
    process.1.follow(&[node(1), node(2)], at(1));
    assert_eq!(wish_of_group(&mut process, 1), nodes(&[1, 2]));
}

#[test]
fn a_group_removes_a_front_that_the_root_group_has_removed_unless_no_other_is_left() {
    let mut process = of_process(&[1, 2]);
    process.0.liveness.has_pre_vote = true;
    assert_eq!(wish_of_group(&mut process, 1), None);
    process.1.follow(&[node(1)], at(1));
    assert_eq!(wish_of_group(&mut process, 1), nodes(&[1]));

    let mut process = of_process(&[2]);
    process.0.liveness.has_pre_vote = true;
    process.1.follow(&[node(3)], at(0));
    let (root, group, members) = &process;
    let suspects = group.suspects(&root.liveness, members, false, at(1), &Profile::lan());
    assert_eq!(suspects, []);
}

#[test]
fn a_backoff_begins_again_at_a_restart_and_after_a_second_one_only_when_the_loop_has_ended() {
    let (all, four, profile) = (membership(&[1, 2, 3, 4, 5]), membership(&[1, 2, 3, 4]), Profile::lan());
    let readmitted_at = |restarts: &[u64]| {
        let mut watcher = Watcher::new(node(1), &all, at(0));
        watcher.detector.on_new_run(&mut watcher.liveness, node(5), 1, at(0));
        watcher.on_gone(node(5));
        let mut watcher = watcher.succeed(&all, &four, at(0));
        (0..10_000).step_by(10).find(|time| {
            if let Some(index) = restarts.iter().position(|restart| restart == time) {
                let Watcher { detector, liveness } = &mut watcher;
                detector.on_new_run(liveness, node(5), 2 + index as u64, at(*time));
            }
            for peer in 2..=5 {
                watcher.on_heard(node(peer), at(*time), &profile);
                watcher.on_moved(node(peer), hlc(time + 1), Duration::ZERO, at(*time));
            }
            watcher.wish(&four, false, at(*time), &profile).is_some()
        })
    };
    assert_eq!(readmitted_at(&[100]), Some(1_100));
    assert_eq!(readmitted_at(&[100, 900]), Some(4_900));
}
