//! Puts the replay of a failed run into the words that its page shows.

use plimsoll::id::TransactionId;
use plimsoll::time::Timestamp;
use plimsoll::transaction::Outcome;

use super::replay::{Changed, Outcomes, Replay};
use super::words::seconds;
use crate::page::{Fault, Step, Story, Touched};

/// How many transactions a page shows. The trace has all.
const STEPS_MAX: usize = 200;

/// How many rows a page shows of one transaction, and of the database.
const ROWS_MAX: usize = 40;

/// Tells the transactions up to the last one that broke an invariant, or else to the end.
pub(super) fn tell(replay: &Replay<'_>, outcomes: &Outcomes, faults: Vec<Fault>) -> Story {
    let (order, tables) = (&outcomes.order, &replay.kinds.tables);
    let breaking = order.iter().rposition(|(_, id)| outcomes.breaks.contains_key(id));
    let end = breaking.map_or(order.len(), |place| place + 1);
    let shown = end.saturating_sub(STEPS_MAX)..end;
    let rows = outcomes.broken_state.iter().take(ROWS_MAX);
    let rows = rows.map(|(key, versioned)| [tables.key(key), tables.value(key, Some(&versioned.value))]);
    Story {
        steps_left_out: order.len() - shown.len(),
        steps: shown
            .map(|place| step(replay, outcomes, place + 1, order[place]))
            .collect(),
        rows: rows.collect(),
        rows_left_out: outcomes.broken_state.len().saturating_sub(ROWS_MAX),
        faults,
    }
}

fn step(replay: &Replay<'_>, outcomes: &Outcomes, number: usize, (at, id): (Timestamp, TransactionId)) -> Step {
    let mut clients = replay.seen.by_client.iter();
    let is_set_up = replay.seen.prepared.is_some_and(|prepared| at <= prepared);
    let mut rows = touched(replay, outcomes, id);
    let has_more_rows = rows.len() > ROWS_MAX;
    rows.truncate(ROWS_MAX);
    Step {
        number,
        at_s: seconds(at.hlc),
        caller: match clients.find(|(_, own)| own.contains(&id)) {
            _ if is_set_up => "the set-up".to_owned(),
            Some((client, _)) => format!("client {client}"),
            None => "a client".to_owned(),
        },
        call: replay.submitted(id),
        result: match outcomes.outcomes.get(&id) {
            Some((_, Outcome::Committed(output))) => format!("committed, output {}", replay.output(id, output)),
            Some((_, Outcome::Aborted(abort))) => format!("aborted: {abort}"),
            None => "no result of its own".to_owned(),
        },
        rows,
        has_more_rows,
        breaks: outcomes.breaks.get(&id).cloned().unwrap_or_default(),
    }
}

/// The rows that a transaction wrote, and then those that it only read.
fn touched(replay: &Replay<'_>, outcomes: &Outcomes, id: TransactionId) -> Vec<Touched> {
    let tables = &replay.kinds.tables;
    let changes = outcomes.changes.get(&id).into_iter().flatten();
    let written = changes.map(|Changed { key, before, after }| (key, before, Some(after)));
    let read = outcomes.reads.get(&id).into_iter().flatten();
    let all = written.chain(read.map(|(key, value)| (key, value, None)));
    all.filter(|(key, ..)| !key.is_system())
        .take(ROWS_MAX + 1)
        .map(|(key, before, after)| Touched {
            key: tables.key(key),
            before: tables.value(key, before.as_ref()),
            after: after.map(|after| tables.value(key, after.as_ref())),
        })
        .collect()
}
