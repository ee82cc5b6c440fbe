//! Whether this node can evaluate for the others, and how it tells them that it cannot.
//!
//! Such a node is still heard. If it counted as a live node of its build, no other build would take
//! over from it, new records would trust it, and every voiding would wait for its promise.

use std::time::Duration;

use crate::engine::admission::Admission;
use crate::engine::context::Context;
use crate::engine::evaluation::watchdog::Watchdog;
use crate::engine::legacy::deafness;
use crate::engine::log::durability::Durability;
use crate::engine::messages::Effect;
use crate::engine::peer::DeployMessage;
use crate::engine::repair::healing::Healing;
use plimsoll_core::time::{Monotonic, Now};
use plimsoll_protocol::node::CRASH_LOOP_ENDS_AFTER;

const TELL_EVERY: Duration = Duration::from_millis(100);

/// The parts of the engine that know how this node is.
pub(crate) struct Own<'a, C> {
    pub(crate) admission: &'a Admission<C>,
    pub(crate) log: &'a Durability,
    pub(crate) healing: &'a Healing,
    pub(crate) watchdog: &'a Watchdog,
}

impl<C> Own<'_, C> {
    fn is_fit(&self, cx: &Context, now: Now) -> bool {
        let is_follower = cx.follows(cx.id());
        // In a dispute among the active build's nodes none is better than the others. A follower in
        // one must not take over, because it would spread its own rows.
        let may_be_wrong = cx
            .nodes()
            .any(|(_, node)| node.quarantine().is_some() || is_follower && node.is_in_dispute(now.monotonic));
        !may_be_wrong
            && !self.admission.health.has_hung_disk(self.log, now)
            && !self.admission.resources.is_full()
            && !self.healing.has_lost_store()
            && !deafness::must_be_reported(cx, now.monotonic)
            && !is_in_crash_loop(cx, now.monotonic)
    }
}

/// Whether this node has just restarted for the second time. A node learns that a crash has got it
/// suspended only after its restart, so a log that says so already has seen two. Such a node is
/// heard most of the time, but never stays for long enough to finish what others would wait for.
///
/// A poison transaction causes no further crash once the node stops before it, and only a live node
/// of its build can have it skipped.
fn is_in_crash_loop(cx: &Context, now: Monotonic) -> bool {
    cx.start.was_suspended && !cx.start.has_stops && now.since(cx.start.at) < CRASH_LOOP_ENDS_AFTER
}

#[derive(Debug, Default)]
pub(super) struct Fitness {
    /// When to tell the members again; `None` while this node is fit.
    tell_at: Option<Monotonic>,
}

impl Fitness {
    pub(super) fn poll<C>(&mut self, cx: &mut Context, own: &Own<'_, C>, now: Now, effects: &mut Vec<Effect<C>>) {
        let is_fit = own.is_fit(cx, now);
        let is_due = match self.tell_at {
            Some(tell_at) => is_fit || tell_at <= now.monotonic,
            None => !is_fit,
        };
        if is_due {
            self.tell_at = (!is_fit).then(|| now.monotonic.plus(TELL_EVERY));
            cx.root.on_fitness(cx.id(), is_fit, now.monotonic);
            cx.tell(&cx.root.all_members(), DeployMessage::Fit(is_fit), now, effects);
        }
    }
}
