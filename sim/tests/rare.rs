//! Rare situations that once failed. A script makes each likely, and the nodes' logs show whether a
//! seed has reached it, so these tests survive a change of the traces.

use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use plimsoll_sim::internal::report::Judgement;
use plimsoll_sim::internal::run::Finished;
use plimsoll_sim::scenario::Scenario;
use tracing::field::Field;
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

/// Notes whether a log message has contained `words`.
struct Listener {
    words: &'static str,
    has_heard: Arc<AtomicBool>,
}

impl<S: Subscriber> Layer<S> for Listener {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::DEBUG
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "message" && format!("{value:?}").contains(self.words) {
                self.has_heard.store(true, Ordering::Relaxed);
            }
        });
    }
}

/// Whether `work` logs a message that contains `words`.
pub(crate) fn logs(words: &'static str, work: impl FnOnce()) -> bool {
    // With a single subscriber, `tracing` asks only the thread that first reaches a message whether it
    // is wanted. That thread may belong to another test.
    let _second = Dispatch::new(NoSubscriber::default());
    let has_heard = Arc::new(AtomicBool::new(false));
    let listener = Listener {
        words,
        has_heard: Arc::clone(&has_heard),
    };
    tracing::subscriber::with_default(tracing_subscriber::registry().with(listener), work);
    has_heard.load(Ordering::Relaxed)
}

/// Runs a seed that must pass all checks without a stall.
fn passed(text: &str, seed: u64) -> Finished {
    let mut scenario = Scenario::parse("rare.toml", text, &[]).unwrap_or_else(|error| panic!("{error}"));
    scenario.checks.fail_on_stall = true;
    let finished = crate::simulate(&scenario, seed);
    let report = &finished.report;
    assert_eq!(
        report.judgement(),
        Judgement::Pass,
        "seed {seed}: {:?} {:?}",
        report.violations,
        report.undecided
    );
    finished
}

/// Runs seeds until one logs `words`. Each must pass.
fn assert_arises(text: &str, mut seeds: Range<u64>, words: &'static str) {
    let has_arisen = seeds.any(|seed| logs(words, || drop(passed(text, seed))));
    assert!(has_arisen, "no seed has logged `{words}`");
}

/// The third node is away until the others hold what it lacks only on disk, and then has slow links.
/// It leaves late, because a snapshot is preferred to a log that is half as large as the data.
const DISTANT_LAGGARD: &str = "
    [world]
    regions = ['a']
    nodes_per_region = 4
    rtt_ms.a.a = 20
    load_s = 11
    profile = { active_tick_ms = 50, suspect_after_ms = 1500, records_kept_bytes = 65_536 }
    groups = { count = 2, members = [[1, 2, 3], [1, 2, 3]] }
    [workload]
    kind = 'put2'
    keys = 2000
    value_bytes = 2000
    clients_per_region = 4
    arrivals.closed.think_ms = 50
    [faults]
    crash = [{ place = 3, at_s = 8, restart_after_s = 1.2 }]
    link = [{ from = 3, to = 'a', both = true, from_s = 8, until_s = 14, delay_ms = 250 }]";

/// The streams also come from their coordinators, so they have moved on by the time of each answer.
#[test]
fn a_distant_replica_catches_up_from_a_log_that_ends_early() {
    assert_arises(DISTANT_LAGGARD, 1..20, "caught up from a peer's log");
}

#[test]
fn members_turn_to_another_log_when_the_group_moves_away_from_their_source() {
    let text = format!("{DISTANT_LAGGARD}\nchange = [{{ at_s = 9.1, node = 2, joins = 4, leaves = 1 }}]");
    assert_arises(&text, 1..60, "the peer that served its log is gone");
}

/// The worker answers what it misses only after the replica has been given up.
#[test]
fn a_group_that_returns_to_a_slow_node_asks_for_its_contributions_again() {
    let text = "
        [world]
        regions = ['a']
        nodes_per_region = 4
        rtt_ms.a.a = 20
        load_s = 5
        profile = { active_tick_ms = 30, suspect_after_ms = 1500 }
        groups = { count = 2, members = [[1, 2, 3], [1, 2, 3]] }
        [workload]
        kind = 'list-append'
        keys = 20
        clients_per_region = 4
        arrivals.closed.think_ms = 50
        [faults]
        slow = [{ place = 1, part = 'thunk', factor = 100_000, from_s = 0.5, until_s = 2.5 }]
        change = [{ at_s = 1, node = 2, joins = 4, leaves = 1 }, { at_s = 3.5, node = 2, joins = 1, leaves = 4 }]";
    assert_arises(text, 1..20, "a replica that was given up has said what it misses");
}

/// A gap makes a member ask the coordinator, and the request arrives late.
#[test]
fn a_member_asks_no_front_for_a_snapshot_of_a_group_that_the_front_does_not_hold() {
    let text = "
        [world]
        regions = ['a']
        nodes_per_region = 5
        rtt_ms.a.a = 20
        load_s = 2
        profile = { active_tick_ms = 30, suspect_after_ms = 600 }
        groups = { count = 2, fronts = [1, 2, 3], members = [[3, 4, 5], [1, 2, 4]] }
        [workload]
        kind = 'list-append'
        keys = 20
        clients_per_region = 12
        arrivals.closed.think_ms = 10
        deadline_ms = 1000
        [faults]
        loss = 0.1
        late = 0.25
        late_ms_max = 2000
        reorder = 0.25
        reorder_extra_ms = 400
        until_s = 2
        crash = [{ place = 2, at_s = 1, restart_after_s = 0.3 }]";
    assert_arises(text, 1..20, "a front ignores a fetch");
}

#[test]
fn a_commit_is_reported_although_the_release_of_its_reservation_gets_no_answer() {
    let text = "
        [world]
        regions = ['a']
        nodes_per_region = 3
        rtt_ms.a.a = 20
        load_s = 3
        profile.active_tick_ms = 30
        groups.count = 3
        [workload]
        kind = 'cycle'
        keys = 8
        reserve_after = 1
        clients_per_region = 6
        deadline_ms = 500
        [faults]
        crash = [
            { place = 1, at_s = 1, restart_after_s = 0.3 },
            { place = 2, at_s = 1.7, restart_after_s = 0.3 },
            { place = 3, at_s = 2.4, restart_after_s = 0.3 },
        ]";
    assert_arises(text, 1..20, "the release of a reservation has failed");
}

#[test]
fn staged_transactions_may_take_longer_than_their_first_reservations() {
    let text = "
        [world]
        regions = ['a', 'b', 'c']
        rtt_ms = { a = { b = 700, c = 700 }, b = { c = 700 } }
        load_s = 6
        drain_s = 60
        profile = { active_tick_ms = 100, suspect_after_ms = 6000 }
        groups.count = 2
        [workload]
        kind = 'cycle'
        keys = 6
        reserve_after = 1
        clients_per_region = 2
        deadline_ms = 30_000";
    assert_arises(text, 1..20, "a reservation was too short");
}

/// The flipped bit must hit a file without which the versions cannot be opened.
#[test]
fn a_start_that_fails_after_the_versions_were_lost_is_tried_again() {
    let text = "
        [world]
        regions = ['a']
        nodes_per_region = 3
        rtt_ms.a.a = 20
        load_s = 4
        profile = { active_tick_ms = 30, suspect_after_ms = 600 }
        [workload]
        kind = 'put2'
        value_bytes = 500
        clients_per_region = 2
        arrivals.closed.think_ms = 50
        deadline_ms = 1000
        [faults]
        crash = [{ place = 3, at_s = 2.5, restart_after_s = 0.5 }]
        disk = [{ place = 3, at_s = 2.6, fault = 'rot' }, { place = 3, at_s = 2.7, fault = 'write-error' }]";
    assert_arises(text, 1..150, "a start has failed after the versions were lost");
}

/// Each record alone exceeds what a node keeps, and the fifth node needs them all.
#[test]
fn an_epoch_whose_records_were_dropped_for_room_may_be_forgotten_later() {
    let text = "
        [world]
        regions = ['a']
        nodes_per_region = 5
        rtt_ms.a.a = 20
        load_s = 9
        profile = { active_tick_ms = 100, suspect_after_ms = 1500, records_kept_bytes = 1024 }
        groups.count = 3
        [workload]
        kind = 'put2'
        value_bytes = 2000
        arrivals.closed.think_ms = 1500
        deadline_ms = 1000
        [faults]
        crash = [
            { place = 5, at_s = 0.1, restart_after_s = 9 },
            { place = 4, at_s = 2, restart_after_s = 1 },
            { place = 3, at_s = 5, restart_after_s = 1 },
        ]";
    for seed in 1..4 {
        let run = passed(text, seed);
        assert!(run.epoch_changes > 1 && run.nodes[0].counters.bytes_dropped_for_room > 0);
    }
}
