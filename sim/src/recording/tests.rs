//! Recordings show what the run did. Each of them also asserts that the tape changed no event.

use super::*;
use crate::bundled;
use crate::run::run;
use crate::world::tape::Cargo;

fn finished(name: &str, more: &[&str]) -> (Finished, Scenario) {
    let settings = ["world.load_s=3", "world.warm_up_s=1"].iter().chain(more);
    let scenario = bundled::load(name, &settings.map(ToString::to_string).collect::<Vec<_>>()).unwrap();
    (run(name, &scenario, 1, &mut |_| {}).unwrap(), scenario)
}

#[test]
fn a_transaction_is_sent_then_durable_at_a_majority_then_below_the_watermark_then_answered() {
    let (finished, scenario) = finished("three-regions", &[]);
    let Recording { focus, tape, .. } = Recording::of(&finished, &scenario, None).unwrap();
    let id = finished.history.entries[focus.marked[0]].id.unwrap();
    let call = tape.calls.values().find(|call| call.id == Some(id)).unwrap();
    let (at, _) = tape.records.iter().find(|(_, own)| **own == id).unwrap();
    let carriers = tape.flights.iter().filter(|flight| flight.transactions.contains(&id));
    let durable = tape.durable.iter().filter(|(_, _, own)| *own == id);
    let mut rises = tape.rises.iter().filter(|rise| rise.node == call.node);
    let moments = [
        Some(call.sent_us),
        call.arrived_us,
        carriers.map(|flight| flight.due_us).min(),
        durable.map(|(at_us, _, _)| *at_us).nth(1),
        rises
            .find(|rise| rise.bounds.end.0 >= at.hlc)
            .map(|rise| rise.waited.end),
        call.answered_us,
        call.returned_us,
    ];
    assert!(moments.is_sorted(), "{moments:?}");
    for text in [id.to_string(), focus.marked[0].to_string()] {
        let chosen = Focus::of(&finished, &scenario, Some(&text.parse().unwrap())).unwrap();
        assert_eq!(chosen.marked, focus.marked, "{text}");
    }
    for (text, told) in [
        ("99s", "ends before"),
        ("99999", "has only"),
        (&"a".repeat(32), "no transaction"),
    ] {
        let error = Focus::of(&finished, &scenario, Some(&text.parse().unwrap())).unwrap_err();
        assert!(error.contains(told), "{error}");
    }
    assert!(
        ["1.5", "-1s", "NaNs", ""]
            .iter()
            .all(|text| text.parse::<Around>().is_err())
    );
}

#[test]
fn a_coordinator_that_is_cut_off_holds_the_watermark_back_until_the_epoch_ends() {
    let cuts = "faults.cut=[{from=2,to=1,from_s=2,until_s=5},{from=2,to=3,from_s=2,until_s=5}]";
    let (finished, scenario) = finished("list-append", &[cuts]);
    let ended_us = finished.epochs_us[0];
    let recording = Recording::of(&finished, &scenario, Some(&Around::Moment(ended_us))).unwrap();
    let (_, glances) = recording.looks.iter().rfind(|(at_us, _)| *at_us < ended_us).unwrap();
    for glance in [0, 2].map(|node| glances[node].as_ref().unwrap()) {
        assert_eq!(glance.waits_for(), Some(1), "{glance:?}");
        assert!((1_900.0..2_100.0).contains(&glance.streams[1].1), "{glance:?}");
    }
    let flights = &recording.tape.flights;
    assert!(flights.iter().any(|flight| flight.cargo == Cargo::Succession));
    for flight in flights {
        let is_cut = flight.from == 1 && (2_000_000..5_000_000).contains(&flight.sent_us);
        assert_eq!(flight.is_lost, is_cut, "{flight:?}");
    }
}

#[test]
fn the_operations_of_a_violation_are_marked_and_recorded() {
    let (finished, scenario) = finished("list-append", &["faults.planted=stale-strict-read"]);
    let focus = Focus::of(&finished, &scenario, None).unwrap();
    let operations = &finished.report.violations[0].violation.operations;
    assert!(operations.len() > 1 && operations.iter().map(|one| &one.index).eq(&focus.marked));
    assert!(operations.iter().all(|one| focus.window.contains(&one.invoked_us)));
}
