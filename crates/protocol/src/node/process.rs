//! The state that a process has once, however many groups it takes part in.
//!
//! The root group's [`Node`](super::Node) owns it, and the handlers of every group borrow it. So
//! all groups draw from one clock (I-20), write under the marks of one log, and judge peers alike.

use std::time::Duration;

use super::super::cluster_time::ClusterTime;
use super::super::config::{Membership, NodeConfig, Profile};
use super::super::declared::Declarations;
use super::super::detector::Liveness;
use super::super::lead::Lead;
use super::super::pacing::Pacing;
use super::super::{Recovered, SyncMark};
use super::identity::Identity;
use plimsoll_core::limits::CEILING_AHEAD_MAX;
use plimsoll_core::time::{Hlc, HybridClock, Monotonic, Now, WallTime};

/// How far the ceiling lies at least above a clock that is ahead of the time. Such a clock only
/// counts, and has millions of values in each millisecond.
const COUNTING_ROOM: Duration = Duration::from_millis(4);

/// What the groups of a process share.
#[derive(Clone)]
pub(crate) struct Process {
    pub(super) identity: Identity,
    pub(super) time: ClusterTime,
    pub(crate) clock: HybridClock,
    pub(super) lead: Lead,
    /// The durable ceiling with which this run began.
    pub(super) floor: Hlc,
    /// The latest start of an epoch in any group, which clocks may have followed. It stays zero in
    /// a cluster without groups.
    pub(crate) started: Hlc,
    /// The ceiling that is being written to the disk, and since when.
    pub(super) ceiling_asked: Option<(SyncMark, Hlc, Monotonic)>,
    /// How long the last ceiling took to become durable.
    pub(super) ceiling_took: Duration,
    /// The mark under which the log entries of this step are written.
    pub(super) mark: SyncMark,
    pub(super) pacing: Pacing,
    pub(super) liveness: Liveness,
    /// Which node has which code.
    pub(crate) declarations: Declarations,
    /// Whether another build is active, whose results this process copies.
    pub(super) is_following: bool,
}

impl Process {
    /// A process that starts at `now` in the epoch of `membership`. `recovered` holds what earlier
    /// runs wrote, and is empty for a new storage.
    pub(super) fn new(config: &NodeConfig, membership: &Membership, recovered: &Recovered, now: Monotonic) -> Self {
        Self {
            identity: Identity::new(config, recovered),
            time: ClusterTime::new(config.id, config.start),
            clock: HybridClock::new(recovered.ceiling()),
            lead: Lead::default(),
            floor: recovered.ceiling(),
            started: Hlc::ZERO,
            ceiling_asked: None,
            ceiling_took: Duration::ZERO,
            mark: SyncMark(recovered.written().0 + 1),
            pacing: Pacing::new(now),
            liveness: Liveness::of(config.id, membership, now),
            declarations: Declarations::new(config.id),
            is_following: false,
        }
    }

    /// Draws a timestamp, with the standing lead if the ceiling leaves room for that.
    #[inline]
    pub(super) fn issue(&mut self, wall: WallTime) -> Option<Hlc> {
        let lead = self.lead.standing();
        if !lead.is_zero()
            && let Some(ahead) = self
                .clock
                .issue(WallTime(wall.0.saturating_add(lead.as_micros() as u64)))
        {
            return Some(ahead);
        }
        self.clock.issue(wall)
    }

    /// Returns a higher ceiling well before it is needed. The caller writes it in this step.
    pub(super) fn next_ceiling(&mut self, now: Now, profile: &Profile) -> Option<Hlc> {
        if !self.time.is_known(now.monotonic) {
            // A clock that nobody confirms leaves nothing behind.
            return None;
        }
        // On a slow disk, the ceiling must lie further ahead. Otherwise the clock would already
        // have passed it each time that it became durable.
        let took = (self.ceiling_took * 2).min(CEILING_AHEAD_MAX);
        let ahead = profile.ceiling_ahead.max(took);
        // A restart puts the clock at the last ceiling. Counted from there, each restart would move
        // it further from the time.
        let (last, wall) = (self.clock.last(), Hlc::from_unix_millis(now.wall.unix_millis()));
        let reached = last.clamp(wall, wall.plus(profile.clock_offset_max));
        let needed = |share| reached.plus(ahead / share).max(last.plus(COUNTING_ROOM / share));
        if self.ceiling_asked.is_none() && needed(2) > self.clock.ceiling() {
            let ceiling = needed(1);
            self.ceiling_asked = Some((self.mark, ceiling, now.monotonic));
            return Some(ceiling);
        }
        None
    }

    /// Lets the clock use the ceiling that was being written, if `mark` has made it durable.
    pub(super) fn raise_ceiling(&mut self, mark: SyncMark, now: Monotonic) {
        if let Some((_, ceiling, since)) = self.ceiling_asked.take_if(|(asked, ..)| *asked <= mark) {
            self.clock.raise_ceiling(ceiling);
            self.ceiling_took = now.since(since);
        }
    }
}
