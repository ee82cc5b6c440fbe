//! Evaluates a thunk again, to find out whether it is deterministic.
//!
//! Two evaluations in one process, over one snapshot and with the same arguments, can differ for
//! the same reasons as two replicas: a clock, randomness, the order of a hash map, or something
//! that is remembered from one evaluation to the next. They do not differ where only another
//! process would, for example because of a setting or the platform. Tests: `tests/thunks/twice.rs`.

use std::time::Duration;

use super::cost::Effects;
use super::invocation::Invocation;
use super::meter::Clock;
use super::shown::shown;
use super::view::View;
use crate::key::{Key, Value};
use crate::transaction::{Abort, Outcome, ThunkId};

/// No repetition begins after so long, since all later transactions may wait. Replicas stop at
/// different counts, which changes nothing for a deterministic thunk.
const REPEATED_FOR_MAX: Duration = Duration::from_secs(1);

/// Like [`agreed`], as often as the record asks for.
#[cold]
pub(super) fn on_probation(
    invocation: &Invocation<'_>,
    (view, clock): (&dyn View, Option<Clock>),
    mut effects: Effects,
    again: &dyn Fn() -> Effects,
) -> Effects {
    let now = || clock.map_or(Duration::ZERO, |clock| clock());
    let began = now();
    for _ in 0..invocation.repetitions {
        if view.is_abandoned() || now().saturating_sub(began) >= REPEATED_FOR_MAX {
            break;
        }
        effects = agreed(invocation.thunk, effects, again);
    }
    effects
}

/// Returns `first` if another evaluation gives the same effects. Otherwise it returns the abort
/// that says what differed.
///
/// A thunk that panicked is not evaluated again, so that the panic is reported once.
pub(super) fn agreed(thunk: &ThunkId, first: Effects, again: impl FnOnce() -> Effects) -> Effects {
    if matches!(
        first.abort(),
        Some(Abort::Panicked { .. } | Abort::NotDeterministic { .. })
    ) {
        return first;
    }
    match difference(&first, &again()) {
        None => first,
        Some(what) => {
            let thunk = thunk.clone();
            Effects::aborted(Abort::NotDeterministic { thunk, what }, first.cost)
        }
    }
}

/// Describes what differs, for a message. It names a key where it can, because a key tells more
/// than an encoded output.
fn difference(first: &Effects, second: &Effects) -> Option<String> {
    if first.outcome == second.outcome && first.writes == second.writes {
        return None;
    }
    let (writes, writes_again) = (&first.writes, &second.writes);
    match (&first.outcome, &second.outcome) {
        (Outcome::Committed(_), Outcome::Aborted(abort)) => Some(format!("it committed, and then aborted: {abort}")),
        (Outcome::Aborted(abort), Outcome::Committed(_)) => Some(format!("it aborted, and then committed: {abort}")),
        (Outcome::Aborted(one), Outcome::Aborted(other)) => {
            (one != other).then(|| format!("it aborted for one reason ({one}) and then for another ({other})"))
        }
        (Outcome::Committed(output), Outcome::Committed(output_again)) => {
            let differs = |key: &&Key| writes.get(key) != writes_again.get(key);
            if let Some(key) = writes.keys().chain(writes_again.keys()).filter(differs).min() {
                let [one, other] = [writes, writes_again].map(|writes| written(writes.get(key)));
                return Some(format!("at {key} it {one} and then {other}"));
            }
            (output != output_again).then(|| {
                let [one, other] = [output, output_again].map(|output| shown(Some(output)));
                format!("its encoded output was {one} and then {other}")
            })
        }
    }
}

fn written(write: Option<&Option<Value>>) -> String {
    match write {
        None => "wrote nothing".to_owned(),
        Some(None) => "removed what was there".to_owned(),
        Some(Some(value)) => format!("wrote {}", shown(Some(value))),
    }
}
