//! Checks that a node which reports that it is ready answers strict reads.

use plimsoll::query::{Query, ReadMode};
use plimsoll_engine::engine::{Answer, Call, Input};
use plimsoll_protocol::node::Standing;

use super::super::outcome::Rule;
use super::super::outside::Outside;
use super::{Caller, Host};

/// For how long a node may call itself ready without an answer, beyond the time after which a silent
/// node is suspected.
const PATIENCE_US: u64 = 2_000_000;

impl Host {
    /// Asks the node for its status and for a strict read, as a load balancer and its client would.
    pub(in crate::world) fn probe(&mut self, time_us: u64, outside: &mut Outside) {
        if !self.is_up(time_us) {
            self.unanswered_since_us = None;
            return;
        }
        let (mode, query) = (ReadMode::Strict, Query::default());
        for call in [Call::Inspect, Call::Read { mode, query }] {
            self.step(time_us, 0, Input::Call(Caller::Probe, call), outside);
        }
    }

    pub(super) fn on_probed(&mut self, at_us: u64, answer: &Answer) {
        match answer {
            Answer::Inspected(status) if status.standing == Standing::Serving => {
                let waited_us = at_us.saturating_sub(*self.unanswered_since_us.get_or_insert(at_us));
                if waited_us > PATIENCE_US + self.config.profile.suspect_after.as_micros() as u64 {
                    let what = format!(
                        "has reported ready for {} ms, and has answered no read",
                        waited_us / 1_000
                    );
                    self.breach(Rule::Conduct, what);
                    self.unanswered_since_us = None;
                }
            }
            Answer::Inspected(_) | Answer::Rows(Ok(_), _) => self.unanswered_since_us = None,
            _ => {}
        }
    }
}
