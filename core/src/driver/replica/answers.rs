//! The answers to transactions, and what happens when callers take them more slowly than the worker
//! makes them: first evaluation waits, and then large outputs are withheld.

use std::time::Duration;

use super::super::call::{Answer, Caller};
use super::super::gate::{Gate, Ticket};
use super::super::work::Work;
use super::{Callers, Effect};
use crate::id::NodeId;
use crate::protocol::{Doubt, Reply};
use crate::time::{Monotonic, Now};
use crate::transaction::{Outcome, Settlement};

/// How long evaluation waits for callers. One that never reads must not stop the replica.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Callers free their answers on other threads, so the driver has to look.
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// Holds back the worker's credit while the undelivered answers take all of their share.
#[derive(Debug, Default)]
pub(super) struct Backpressure {
    /// When to look again; `None` unless the worker has asked for credit.
    look_at: Option<Monotonic>,
    full_since: Option<Monotonic>,
}

impl Backpressure {
    pub(super) fn on_asked(&mut self, now: Monotonic) {
        self.look_at = Some(now);
    }

    pub(super) fn wake_at(&self) -> Monotonic {
        self.look_at.unwrap_or(Monotonic::NEVER)
    }

    pub(super) fn grant<C>(&mut self, gate: &Gate, now: Monotonic) -> Option<Effect<C>> {
        (self.wake_at() <= now && self.grants(gate.answers_exceed(1), now)).then(|| Effect::Work(Work::credit()))
    }

    /// Whether the worker gets its credit now.
    fn grants(&mut self, is_full: bool, now: Monotonic) -> bool {
        self.full_since = is_full.then(|| self.full_since.unwrap_or(now));
        let waits = self.full_since.is_some_and(|since| now.since(since) < WAIT_MAX);
        self.look_at = waits.then(|| now.plus(LOOK_EVERY));
        !waits
    }
}

impl<C: Caller> Callers<C> {
    /// The answer to the caller of a transaction. It frees the transaction's place before the
    /// caller wakes up, because the caller may need one for its next transaction.
    pub(super) fn end_of(&self, node: NodeId, mut ticket: Ticket, reply: Reply, now: Now) -> Answer {
        let Reply::Settled(settlement) = reply else {
            return Answer::Reply(reply);
        };
        let costly = &self.prices.costly;
        let found = costly.binary_search_by_key(&settlement.record, |(record, _)| *record);
        let price = found.map_or(0, |place| costly[place].1);
        let is_committed = matches!(settlement.outcome, Outcome::Committed(_));
        let held = ticket.end((price, is_committed), counted_bytes(&settlement), now.monotonic);
        match held.bytes() > 0 && self.gate.answers_exceed(2) {
            // The outcome is stored, and a handle asks for it again under the same id.
            true => Answer::Reply(Reply::Unknown(Doubt::Behind { node })),
            false => Answer::Settled(settlement, held),
        }
    }
}

/// The bytes of an output that count as held answers. Short outputs do not count: the number of
/// waiting transactions bounds them.
fn counted_bytes(settlement: &Settlement) -> usize {
    const COUNTED_FROM: usize = 4 << 10;
    match &settlement.outcome {
        Outcome::Committed(output) if output.as_bytes().len() >= COUNTED_FROM => output.as_bytes().len(),
        Outcome::Committed(_) | Outcome::Aborted(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evaluation_waits_for_slow_callers_but_only_once_for_those_that_never_read() {
        let mut backpressure = Backpressure::default();
        let looks = [
            (true, 0),
            (false, 5),
            (true, 10),
            (true, 1_009),
            (true, 1_010),
            (true, 1_011),
        ];
        let granted = looks.map(|(is_full, ms)| backpressure.grants(is_full, Monotonic(ms * 1_000)));
        assert_eq!(granted, [false, true, false, false, true, true]);
    }
}
