//! Everything that happened in a run, as text for people.

use std::fmt::Write;

use plimsoll_workload::history::{Entry, Phase};

use super::replay::{Changed, Outcomes, Replay, moment};
use crate::client::Recorder;
use crate::page::Fault;
use crate::world::TraceEntry;

/// Writes what clients did and what went wrong, in the order of time. Then come the transactions in
/// the order of their timestamps, with what each changed, and the last events of the cluster.
pub(super) fn write(
    replay: &Replay<'_>,
    outcomes: &Outcomes,
    recorder: &Recorder,
    last_events: &[TraceEntry],
    faults: &[Fault],
) -> String {
    let mut text = String::from("what clients saw and what went wrong, in the order of virtual time:\n");
    let ends = faults.iter().filter_map(|fault| {
        let until_s = fault.until_s.filter(|_| !fault.is_moment())?;
        Some((until_s, format!("FAULT  over: {}", fault.what)))
    });
    let begins = faults
        .iter()
        .map(|fault| (fault.from_s, format!("FAULT  {}", fault.what)));
    let mut faults: Vec<(f64, String)> = begins.chain(ends).collect();
    faults.sort_by(|(one, _), (other, _)| one.total_cmp(other));
    let mut faults = faults.into_iter().peekable();
    // Writing to a string cannot fail.
    for entry in &recorder.history.entries {
        let seconds = entry.time_us as f64 / 1e6;
        while let Some((at_s, what)) = faults.next_if(|(at_s, _)| *at_s <= seconds) {
            let _ = writeln!(text, "{at_s:>11.6} s  {what}");
        }
        let (process, phase, told) = (entry.process, entry.phase.name(), told(replay, entry));
        let _ = writeln!(text, "{seconds:>11.6} s  process {process:<3} {phase:<6} {told}");
    }
    text.push_str("\nthe transactions in timestamp order, with their results in a serial replay:\n");
    for (at, id) in &outcomes.order {
        let outcome = outcomes
            .outcomes
            .get(id)
            .map(|(at, outcome)| replay.outcome(*id, *at, outcome));
        let outcome = outcome.as_deref().unwrap_or("it told of the other");
        let _ = writeln!(text, "{}  [{id}] -> {outcome}", replay.told(*at, *id));
        for Changed { key, before, after } in outcomes.changes.get(id).into_iter().flatten() {
            let tables = &replay.kinds.tables;
            let [before, after] = [before, after].map(|value| tables.value(key, value.as_ref()));
            let _ = writeln!(text, "    {}: {before} -> {after}", tables.key(key));
        }
        if let Some(broken) = outcomes.breaks.get(id) {
            let _ = writeln!(text, ">>> from here on this does not hold: {}", broken.join(", "));
        }
    }
    text.push_str("\nthe last events of the world (virtual microseconds, kind, node or client):\n");
    for event in last_events {
        let _ = writeln!(text, "{:>12}  {:?}  {}", event.time_us, event.kind, event.place);
    }
    text
}

/// A line of the history in words.
fn told(replay: &Replay<'_>, entry: &Entry) -> String {
    match (entry.id, entry.phase) {
        (Some(id), Phase::Invoke) => format!("{}  [{id}]", replay.submitted(id)),
        (Some(id), _) => match replay.seen.replies.get(&id) {
            Some(reply) => format!("{} -> {}", entry.function, replay.reply(id, reply)),
            None => format!("{} -> {}", entry.function, entry.error.as_deref().unwrap_or("ended")),
        },
        (None, _) => match (&entry.timestamp, &entry.error) {
            (Some(at), _) => format!("{} -> at {}", entry.function, moment(*at)),
            (None, Some(error)) => format!("{} -> {error}", entry.function),
            (None, None) => entry.function.to_string(),
        },
    }
}
