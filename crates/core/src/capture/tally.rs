//! Judges the replays of real calls with a new build, and counts them by thunk.

use std::collections::BTreeMap;
use std::fmt;

use super::captured::Capture;
use super::messages::Listed;
use super::replay::Replay;
use super::shown::one_line;
use crate::id::TransactionId;
use crate::thunk::Registry;
use crate::transaction::{Abort, Outcome, ThunkId};

/// What a program does with a call that another build has run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Verdict {
    /// It panics, and the other build did not.
    Panics,
    /// It gives another outcome, or writes other rows.
    Differs,
    /// It cannot be tried, for example because it needs an index that is yet to be built.
    Unjudged,
    /// It does the same.
    Same,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Panics => "panics",
            Self::Differs => "differs",
            Self::Unjudged => "unjudged",
            Self::Same => "same",
        })
    }
}

/// The calls of one thunk that have the same verdict. `Display` gives the line of `deploy plan`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplayedCalls {
    /// The thunk.
    pub thunk: ThunkId,
    /// What this program does with these calls.
    pub verdict: Verdict,
    /// How many they are.
    pub calls: usize,
    /// How many calls of the thunk were tried.
    pub tried: usize,
    /// The latest of them with its first difference or the reason, unless they are the same.
    pub example: Option<(TransactionId, String)>,
}

impl fmt::Display for ReplayedCalls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:8}  {}", self.verdict, one_line(&self.thunk.name))?;
        if self.thunk.version > 1 {
            write!(f, "@{}", self.thunk.version)?;
        }
        let noun = if self.tried == 1 { "call" } else { "calls" };
        if self.verdict == Verdict::Same && self.calls == self.tried {
            return write!(f, "  {} {noun}", self.calls);
        }
        write!(f, "  {} of {} {noun}", self.calls, self.tried)?;
        match &self.example {
            Some((id, what)) => write!(f, ": {what}, as in {id}"),
            None => Ok(()),
        }
    }
}

/// Counts calls in the order of their timestamps.
#[derive(Debug, Default)]
pub struct Tally(BTreeMap<ThunkId, BTreeMap<Verdict, Count>>);

#[derive(Debug, Default)]
struct Count {
    calls: usize,
    example: Option<(TransactionId, String)>,
}

impl Tally {
    /// The verdict on a replay with `registry`, and what it rests on.
    pub fn judge(registry: &Registry, capture: &Capture, replay: &Replay) -> (Verdict, String) {
        if !capture.is_repeated {
            return (Verdict::Unjudged, "the running thunk is not deterministic".to_owned());
        }
        let Some(difference) = replay.differences().first() else {
            return (Verdict::Same, String::new());
        };
        let Outcome::Aborted(abort) = replay.outcome() else {
            return (Verdict::Differs, difference.clone());
        };
        let text = abort.to_string();
        let mut indexes = capture.changing_indexes(registry).into_iter();
        if let Some(index) = indexes.find(|index| text.contains(index.as_str())) {
            return (Verdict::Unjudged, format!("the deploy changes the index {index}"));
        }
        match (abort, &capture.outcome) {
            (Abort::Void { .. }, _) => (Verdict::Unjudged, text),
            (Abort::Unseeded { .. }, _) => (Verdict::Unjudged, "the call has no random numbers to draw".to_owned()),
            (Abort::Panicked { .. }, Outcome::Aborted(Abort::Panicked { .. })) => {
                (Verdict::Differs, difference.clone())
            }
            (Abort::Panicked { message, .. }, _) => (Verdict::Panics, message.clone()),
            _ => (Verdict::Differs, difference.clone()),
        }
    }

    pub fn add(&mut self, call: Listed, verdict: Verdict, why: &str) {
        let count = self.0.entry(call.thunk).or_default().entry(verdict).or_default();
        count.calls += 1;
        if verdict != Verdict::Same {
            count.example = Some((call.id, one_line(why)));
        }
    }

    /// The gravest verdicts come first. Calls that are the same are listed only for a thunk of
    /// which none differs or panics.
    pub fn into_lines(self) -> Vec<ReplayedCalls> {
        let mut lines = Vec::new();
        for (thunk, counts) in self.0 {
            let tried = counts.values().map(|count| count.calls).sum();
            let has_changed = counts.keys().any(|verdict| *verdict <= Verdict::Differs);
            for (verdict, Count { calls, example }) in counts {
                if verdict != Verdict::Same || !has_changed {
                    lines.push(ReplayedCalls {
                        thunk: thunk.clone(),
                        verdict,
                        calls,
                        tried,
                        example,
                    });
                }
            }
        }
        lines.sort_by_key(|line| line.verdict);
        lines
    }
}
