//! The check `captures`: what the nodes capture in the end replays, without a database, to the
//! outcome and the writes that the serial replay has.

use std::collections::BTreeMap;

use plimsoll_core::capture::Capture;
use plimsoll_core::record::{Keys, Terms};
use plimsoll_core::transaction::Transaction;
use plimsoll_workload::check::Verdict;

use super::replay::{Outcomes, Replay};
use crate::run::judge::fail_if_any;

/// Counts the kinds of the checked calls in `counts`, so that a test can require them.
pub(super) fn of_captures(
    captures: Vec<Result<Capture, String>>,
    replay: &Replay<'_>,
    outcomes: &Outcomes,
    counts: &mut BTreeMap<&'static str, u64>,
) -> Verdict {
    let mut mistakes = Vec::new();
    for capture in captures {
        let checked = capture.and_then(|capture| {
            if !outcomes.outcomes.contains_key(&capture.record_id()) {
                // A node may have run a job or two beyond the bound at which the run has settled.
                return Ok(());
            }
            *counts.entry(kind(capture.transaction())).or_default() += 1;
            let told = || replay.told(capture.timestamp(), capture.record_id());
            check(&capture, replay, outcomes).map_err(|why| format!("the capture of {} {why}", told()))
        });
        mistakes.extend(checked.err());
    }
    fail_if_any("wrong-capture", mistakes, 0)
}

fn kind(transaction: &Transaction) -> &'static str {
    match transaction.call.terms() {
        Some(_) if transaction.call.run().is_some() => "captured-job",
        Some(Terms { stages: Some(_), .. }) => "captured-staged",
        Some(terms) if terms.keys != Keys::Declared => "captured-open",
        _ => "captured-declared",
    }
}

fn check(capture: &Capture, replay: &Replay<'_>, outcomes: &Outcomes) -> Result<(), String> {
    let id = capture.record_id();
    let (at, outcome) = &outcomes.outcomes[&id];
    let changes = outcomes.changes.get(&id).map_or(&[][..], Vec::as_slice);
    if *at != capture.timestamp() {
        return Err(format!("is not of the record that has taken effect at {at}"));
    }
    let writes = BTreeMap::from_iter(changes.iter().map(|change| (change.key.clone(), change.after.clone())));
    if !capture.is_repeated() || (capture.outcome(), capture.writes()) != (outcome, &writes) {
        return Err(format!("has another outcome or other writes:\n{capture}"));
    }

    let loaded = Capture::from_json(&capture.to_json())?;
    let build = capture.transaction().header.build;
    let registry = replay.registries.iter().find(|registry| registry.build() == build);
    let replayed = loaded.replay(registry.unwrap_or(&replay.registries[0]));
    let replayed = replayed.map_err(|error| format!("cannot be replayed: {error}"))?;
    if (replayed.outcome(), replayed.writes()) != (outcome, &writes) || !replayed.differences().is_empty() {
        return Err(format!("replays otherwise:\n{replayed}"));
    }
    Ok(())
}
