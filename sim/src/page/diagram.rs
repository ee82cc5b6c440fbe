//! The space-time diagram: a recording as data inside the page, and the script that draws it.

use std::collections::BTreeMap;
use std::fmt::Write;

use plimsoll::id::TransactionId;
use serde_json::{Value, json};

use super::{Fault, escaped};
use crate::recording::{Operation, Recording, operations};
use crate::run::Finished;
use crate::world::tape::{Call, Rise, Tape, position_ms};

const CONTROLS: &str = include_str!("diagram.html");
const SCRIPT: &str = include_str!("diagram.js");

/// How many operations can be chosen in a diagram, beside those that are marked.
const OPERATIONS_MAX: usize = 1_500;

pub(super) fn write(page: &mut String, finished: &Finished, recording: &Recording, faults: &[Fault]) {
    let Recording { focus, tape, .. } = recording;
    let _ = writeln!(page, "<h2>Around {}</h2>", escaped(&focus.title));
    if let Some(evidence) = &focus.evidence {
        let _ = writeln!(page, "<pre class=\"fail\">{}</pre>", escaped(evidence));
    }
    let topology = &tape.topology;
    let node = |node| json!({ "region": topology.region_of(node), "absences": absences(recording, node) });
    let (operations, operations_all) = shown_operations(finished, recording);
    let data = json!({
        "window": tape.window,
        "moment": focus.moment_us,
        "regions": topology.regions(),
        "nodes": (0..topology.node_count()).map(node).collect::<Value>(),
        "flights": tape.flights,
        "operations": operations,
        "operations_all": operations_all,
        "epochs": finished.epochs_us,
        "faults": faults,
    });
    // No name in the data can end the element.
    let data = data.to_string().replace('<', "\\u003c");
    let _ = writeln!(
        page,
        "{CONTROLS}<script type=\"application/json\" id=\"recording\">{data}</script>\n<script type=\"module\">\n{SCRIPT}</script>"
    );
}

/// From when until when a node was down or paused.
fn absences(recording: &Recording, node: usize) -> Vec<(u64, u64, &'static str)> {
    let states = recording
        .close_looks
        .iter()
        .map(|(at_us, glances)| match &glances[node] {
            Some(glance) => (*at_us, glance.is_paused.then_some("paused")),
            None => (*at_us, Some("down")),
        });
    let states: Vec<_> = states.collect();
    let same = states.chunk_by(|one, other| one.1 == other.1);
    same.filter_map(|same| Some((same[0].0, same.last()?.0, same[0].1?)))
        .collect()
}

/// The marked operations and an even choice of the others, and how many the window has in all.
fn shown_operations(finished: &Finished, Recording { focus, tape, .. }: &Recording) -> (Vec<Value>, usize) {
    let mark = |operation: &Operation| focus.marked.iter().position(|index| *index == operation.index);
    let mut all = operations(&finished.history);
    all.retain(|one| {
        let has_ended = one.end.is_some_and(|(_, end)| end.time_us < tape.window.start);
        mark(one).is_some() || one.invoked.time_us < tape.window.end && !has_ended
    });
    let mut carriers: BTreeMap<TransactionId, Vec<usize>> = BTreeMap::new();
    for (number, flight) in tape.flights.iter().enumerate() {
        flight
            .transactions
            .iter()
            .for_each(|id| carriers.entry(*id).or_default().push(number));
    }
    let stride = all.len().div_ceil(OPERATIONS_MAX);
    let shown = all
        .iter()
        .enumerate()
        .filter(|(place, one)| place.is_multiple_of(stride) || mark(one).is_some());
    let shown = shown.map(|(_, one)| {
        let last = one.last();
        json!({
            "entry": one.index,
            "mark": mark(one),
            "region": last.region,
            "name": last.function,
            "phase": last.phase.name(),
            "from": one.invoked.time_us,
            "until": one.end.map(|(_, end)| end.time_us),
            "stamp_ms": last.timestamp.map(|at| position_ms(at.hlc)),
            "calls": calls(tape, one),
            "carriers": last.id.and_then(|id| carriers.get(&id)),
            "stations": stations(tape, one),
        })
    });
    (shown.collect(), all.len())
}

/// The calls of an operation. A read has no id, and is known by its moments.
fn calls<'a>(tape: &'a Tape, operation: &Operation) -> Vec<&'a Call> {
    let last = operation.last();
    let mut calls: Vec<&Call> = tape.calls.values().filter(|call| call.id == last.id).collect();
    if last.id.is_none() {
        calls.retain(|call| call.sent_us == operation.invoked.time_us);
        calls.sort_by_key(|call| call.returned_us != Some(last.time_us));
        calls.truncate(1);
    }
    calls
}

/// For each node: when the transaction was durable, below the watermark, and evaluated.
fn stations(tape: &Tape, operation: &Operation) -> Vec<Value> {
    let last = operation.last();
    let Some(id) = last.id else { return Vec::new() };
    let at = last.timestamp.map(|at| at.hlc);
    let is_passed = |before, after| Some(before) < at && at <= Some(after);
    let station = |node: usize| {
        let rises = || tape.rises.iter().filter(|rise| rise.node == node);
        let ordered = rises().find(|Rise { bounds, .. }| is_passed(bounds.start.0, bounds.end.0));
        let evaluated = rises().find(|Rise { bounds, .. }| is_passed(bounds.start.1, bounds.end.1));
        let durable = tape.durable.iter().find(|(_, of, own)| (*of, *own) == (node, id));
        json!({
            "durable": durable.map(|(at_us, _, _)| at_us),
            "input": ordered.map(|rise| rise.waited.start),
            "ordered": ordered.map(|rise| rise.waited.end),
            "waited_for": ordered.and_then(|rise| tape.topology.node_of(rise.waited_for?)),
            "evaluated": evaluated.map(|rise| rise.waited.end),
        })
    };
    (0..tape.topology.node_count()).map(station).collect()
}
