//! The pre-vote: which coordinators the other members suspect.
//!
//! A prepare fences the epoch wherever it arrives, so one node with poor links could stop all
//! commits and remove healthy coordinators again and again. Members therefore report their suspects
//! unasked, and a proposer waits for a majority. That costs one message delay, where a request
//! would cost two.

use std::collections::BTreeMap;

use crate::config::Profile;
use plimsoll_core::id::NodeId;
use plimsoll_core::time::Monotonic;

/// The last report of each other member.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Suspicions {
    reports: BTreeMap<NodeId, Report>,
}

#[derive(Clone, Debug, Hash)]
struct Report {
    suspects: Vec<NodeId>,
    received_at: Monotonic,
}

impl Suspicions {
    pub(super) fn on_report(&mut self, member: NodeId, suspects: Vec<NodeId>, received_at: Monotonic) {
        self.reports.insert(member, Report { suspects, received_at });
    }

    /// How many other members suspect `coordinator`. A report that is not repeated expires.
    pub(super) fn count(&self, coordinator: NodeId, now: Monotonic, profile: &Profile) -> usize {
        let is_recent = |report: &&Report| now.since(report.received_at) < profile.suspect_after / 2;
        let recent = self.reports.values().filter(is_recent);
        recent.filter(|report| report.suspects.contains(&coordinator)).count()
    }
}
