//! Sessions, driven by the orders that the page sends.

use super::*;
use crate::run::run;

const SCENARIO: &str = "
[world]
regions = ['a', 'b', 'c']
nodes_per_region = 2
rtt_ms = { a = { b = 20, c = 40 }, b = { c = 30 } }
load_s = 3
profile.active_tick_ms = 10
";

fn session(more: &str) -> Session {
    let scenario = Scenario::parse("test", &format!("{SCENARIO}{more}"), &[]).unwrap();
    Session::new("test", &scenario, 7).unwrap()
}

fn order(session: &mut Session, order: Value) -> Result<Value, String> {
    session.obey(serde_json::from_value(order).unwrap())
}

fn deed(node: usize, deed: &str) -> Value {
    json!({ "click": { "node": [node, deed] } })
}

#[test]
fn every_click_happens_and_the_saved_scenario_replays_what_was_watched() {
    let mut session = session("");
    let deeds = [
        "slow-disk",
        "slow-links",
        "clock-ahead",
        "isolate",
        "pause",
        "crash",
        "restart",
    ];
    for click in deeds
        .map(|name| deed(1, name))
        .into_iter()
        .chain([json!({ "click": "heal" })])
    {
        order(&mut session, json!({ "advance": 200_123 })).unwrap();
        order(&mut session, click).unwrap();
        assert!(order(&mut session, json!("step")).unwrap()["events"][0].is_string());
    }
    let end = order(&mut session, json!({ "seek": u64::MAX })).unwrap();
    assert_eq!(end["checks"]["settled"], "pass", "{}", end["checks"]);
    let saved = Scenario::parse("saved", &session.file().unwrap(), &[]).unwrap();
    let report = run("saved", &saved, 7, &mut |_| {}).unwrap().report;
    assert_eq!(report.trace_hash, session.live.world.trace_hash());
    for kind in [
        "slow-disk",
        "slow-link",
        "clock-step",
        "cut-symmetric",
        "pause",
        "crash",
        "restart",
    ] {
        assert!(report.faults.contains_key(kind), "{kind} in {:?}", report.faults);
    }
}

#[test]
fn a_click_leaves_the_past_as_it_was_and_can_be_taken_back() {
    let mut session = session("");
    let (moment, link) = (json!({ "seek": 900_500 }), json!({ "click": { "link": [0, 2] } }));
    let before = order(&mut session, moment.clone()).unwrap();
    assert!(before["world"]["flights"][0].is_array() && before["world"]["records"][0].is_array());
    assert_eq!(order(&mut session, link.clone()).unwrap()["cuts"], json!([[0, 2]]));
    assert_eq!(order(&mut session, link).unwrap()["cuts"], json!([]));
    assert_eq!(order(&mut session, moment).unwrap()["world"], before["world"]);
    order(&mut session, json!("undo")).unwrap();
    assert_eq!(order(&mut session, json!("undo")).unwrap(), before);
}

#[test]
fn one_node_of_a_dead_region_starts_again_and_impossible_clicks_change_nothing() {
    let mut session = session("[[faults.crash]]\nplace = 'a'\nat_s = 0.3");
    order(&mut session, json!({ "seek": 500_000 })).unwrap();
    let file = session.file();
    for (click, told) in [
        (deed(0, "crash"), "n1 is down"),
        (deed(2, "restart"), "n3 is running"),
        (deed(6, "pause"), "only 6 nodes"),
        (json!({ "click": { "link": [1, 1] } }), "two different ends"),
        (json!({ "click": "heal" }), "no link is cut"),
        (json!("undo"), "no click"),
    ] {
        let error = order(&mut session, click).unwrap_err();
        assert!(error.contains(told) && session.file() == file, "{error}");
    }
    let picture = order(&mut session, deed(1, "restart")).unwrap();
    let nodes = &picture["world"]["nodes"];
    assert!(nodes[0]["glance"].is_null() && nodes[1]["glance"].is_object());
}
