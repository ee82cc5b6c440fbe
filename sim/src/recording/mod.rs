//! A closer look at a finished run, for its page.
//!
//! A run records nothing for pictures, and only its end tells which moment deserves one. So the run
//! is made a second time, with a tape around that moment. See
//! `docs/internals/decisions.md#diagrams-replay-the-simulation`.

mod focus;
#[cfg(test)]
mod tests;

use plimsoll_workload::random::Seed;
use tracing::subscriber::{NoSubscriber, set_default};

pub use focus::Around;
pub(crate) use focus::{Focus, Operation, operations};

use crate::run::{Finished, world};
use crate::scenario::Scenario;
use crate::world::tape::Tape;
use crate::world::{Glance, Observed};

/// How often the nodes are looked at over the whole run, and again within the window.
const LOOKS: u64 = 440;

/// What a second run has shown.
#[derive(Debug)]
pub struct Recording {
    pub(crate) focus: Focus,
    pub(crate) tape: Tape,
    /// Moments at even distances over the run, each with how the nodes stood.
    pub(crate) looks: Vec<(u64, Vec<Option<Glance>>)>,
    /// The same over the window of the tape.
    pub(crate) close_looks: Vec<(u64, Vec<Option<Glance>>)>,
}

impl Recording {
    /// Makes the run again, which takes as long as the first time. `scenario` is the scenario as it
    /// was run: for a swarm, the one that was [drawn](crate::swarm::draw). Without `around` it
    /// records the first violation, or else the slowest transaction.
    ///
    /// # Errors
    ///
    /// The run does not have what `around` names. The error says what it has.
    ///
    /// # Panics
    ///
    /// `finished` is not a run of this scenario.
    pub fn of(finished: &Finished, scenario: &Scenario, around: Option<&Around>) -> Result<Self, String> {
        let focus = Focus::of(finished, scenario, around)?;
        // The nodes have logged all of this before.
        let _silence = set_default(NoSubscriber::default());
        let seed = Seed(finished.report.seed);
        let made = scenario.check().and_then(|topology| world(scenario, &topology, seed));
        let mut observed = Observed::begin(made.expect("it was run before"), focus.window.clone());
        let spread =
            |from_us: u64, until_us: u64| (1..=LOOKS).map(move |look| from_us + (until_us - from_us) * look / LOOKS);
        let far = spread(0, finished.virtual_us).map(|at_us| (at_us, false));
        let close = spread(focus.window.start, focus.window.end).map(|at_us| (at_us, true));
        let mut moments: Vec<(u64, bool)> = far.chain(close).collect();
        moments.sort_unstable();
        let (mut looks, mut close_looks) = (Vec::new(), Vec::new());
        for (at_us, is_close) in moments {
            observed.run_until(at_us);
            let list = if is_close { &mut close_looks } else { &mut looks };
            list.push((at_us, observed.glances()));
        }
        observed.run_until(u64::MAX);
        assert_eq!(
            observed.trace_hash(),
            finished.report.trace_hash,
            "the recorded run is another one"
        );
        Ok(Self {
            focus,
            tape: observed.into_tape(),
            looks,
            close_looks,
        })
    }
}
