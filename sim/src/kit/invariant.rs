//! The user's invariants, and all moments at which they are checked.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::seen::Sight;
use super::state::State;
use super::told::Told;
use super::words::seconds;
use crate::panic::panic_in_words;

/// How many entries one run shows each invariant along the way, before it begins to skip moments.
const ENTRIES_SHOWN: usize = 400_000;

/// Returns why a state breaks a rule.
type Holds = Box<dyn Fn(&State<'_>) -> Result<(), String>>;

/// Returns why the final state breaks a rule.
type HoldsAtEnd = Box<dyn Fn(&State<'_>, &Told<'_>) -> Result<(), String>>;

/// A rule that holds at every moment.
pub(super) struct Invariant {
    pub(super) name: &'static str,
    pub(super) holds: Holds,
}

/// A rule about what clients were told and what the database holds at the end.
pub(super) struct AtEnd {
    pub(super) name: &'static str,
    pub(super) holds: HoldsAtEnd,
}

/// The invariants of one run, with the first violation of each.
pub(super) struct Invariants<'a> {
    invariants: &'a [Invariant],
    broken: Vec<Option<String>>,
    /// How many transactions were replayed, and after every how many the invariants are checked.
    replayed: u64,
    stride: u64,
    shown: usize,
    /// The last transaction after which all invariants held.
    held_after: Option<String>,
}

impl<'a> Invariants<'a> {
    pub(super) fn new(invariants: &'a [Invariant]) -> Self {
        Self {
            invariants,
            broken: vec![None; invariants.len()],
            replayed: 0,
            stride: 1,
            shown: 0,
            held_after: None,
        }
    }

    /// Checks the state after a transaction, and names the transaction if an invariant is broken.
    /// Returns the invariants that it broke.
    ///
    /// With many entries such checks are expensive, so some transactions are skipped. The message
    /// then also names the last transaction after which the invariants held.
    pub(super) fn after_transaction(&mut self, state: &State<'_>, told: impl FnOnce() -> String) -> Vec<&'static str> {
        self.replayed += 1;
        if self.invariants.is_empty() || !self.replayed.is_multiple_of(self.stride) {
            return Vec::new();
        }
        self.shown += state.len();
        if self.shown > ENTRIES_SHOWN {
            self.shown = 0;
            self.stride *= 2;
        }
        let last = told();
        let since = match (self.stride, &self.held_after) {
            (1, _) | (_, None) => String::new(),
            (_, Some(held)) => format!(" (it held after {held})"),
        };
        let broken = self.ask(state, || format!("after {last}{since}"));
        self.held_after = Some(last);
        broken
    }

    /// Checks a state that a client or replica saw.
    pub(super) fn on_sight(&mut self, sight: &Sight) {
        let state = State::new(&sight.entries, sight.at);
        self.ask(&state, || {
            format!("in what {} found at {:.3} s", sight.whose, seconds(sight.at))
        });
    }

    /// Returns the invariants that are broken now and were not before.
    fn ask(&mut self, state: &State<'_>, when: impl Fn() -> String) -> Vec<&'static str> {
        let mut news = Vec::new();
        for (invariant, broken) in self.invariants.iter().zip(&mut self.broken) {
            if broken.is_none()
                && let Err(why) = guarded(|| (invariant.holds)(state))
            {
                *broken = Some(format!("{}: {why}", when()));
                news.push(invariant.name);
            }
        }
        news
    }

    /// Returns each invariant and how it was broken, in the order in which they were given.
    pub(super) fn broken(self) -> Vec<(&'static str, Option<String>)> {
        let names = self.invariants.iter().map(|invariant| invariant.name);
        names.zip(self.broken).collect()
    }
}

/// Calls a closure of the user. A panic in it counts as an error.
pub(super) fn guarded<T>(work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| Err(panic_in_words(&*panic)))
}
