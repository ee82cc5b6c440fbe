//! Which build takes over when the active one has no live member.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::engine::context::Context;
use crate::engine::messages::Effect;
use crate::engine::peer::{DeployMessage, Vacancy};
use plimsoll_core::id::NodeId;
use plimsoll_core::quorum::majority;
use plimsoll_core::thunk::build::Build;
use plimsoll_core::time::{Hlc, Monotonic, Now};
use plimsoll_core::transaction::ThunkId;

/// A restart of the active build's only node that is quicker than this causes no switch.
const VACANT_FOR: Duration = Duration::from_secs(2);
const TELL_EVERY: Duration = Duration::from_millis(100);
/// A member that has not repeated its report for this long hears the active build again.
const REPORT_HOLDS: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Takeover {
    /// The last switch, and since when this node has heard no member of its build.
    vacant_since: Option<(u32, Monotonic)>,
    tell_at: Monotonic,
    /// What the members have reported since then, this one included, and when.
    reports: BTreeMap<NodeId, (Vacancy, Monotonic)>,
}

impl Takeover {
    pub(super) fn on_report(&mut self, from: NodeId, vacancy: Vacancy, now: Monotonic) {
        self.reports.insert(from, (vacancy, now));
    }

    /// Tells the members if this node hears no member of the active build.
    pub(super) fn tend<C>(&mut self, cx: &Context, now: Now, effects: &mut Vec<Effect<C>>) {
        let (members, switches) = (&cx.root.membership().members, cx.switches());
        self.reports.retain(|member, (vacancy, at)| {
            members.contains(member) && vacancy.switches == switches && now.monotonic.since(*at) < REPORT_HOLDS
        });
        if !cx.root.is_member() || !is_vacant(cx, now.monotonic) {
            self.vacant_since = None;
            return;
        }
        self.vacant_since.take_if(|(of, _)| *of != switches);
        let (_, since) = *self.vacant_since.get_or_insert((switches, now.monotonic));
        if now.monotonic < self.tell_at {
            return;
        }
        self.tell_at = now.monotonic.plus(TELL_EVERY);
        let vacancy = Vacancy {
            switches,
            has_lasted: now.monotonic.since(since) >= VACANT_FOR,
            started: cx.started(now),
        };
        self.on_report(cx.id(), vacancy, now.monotonic);
        cx.tell(members, DeployMessage::Vacancy(vacancy), now, effects);
    }

    /// Whether this node is without the active build, for however short a time.
    pub(super) fn is_pending(&self, cx: &Context) -> bool {
        self.vacant_since.is_some_and(|(switches, _)| switches == cx.switches())
    }

    /// Whether a majority, and this node too, has gone without the active build for long enough.
    pub(super) fn is_due(&self, cx: &Context) -> bool {
        let lasting = self.reports.values().filter(|(vacancy, _)| vacancy.has_lasted);
        self.is_pending(cx) && lasting.count() >= majority(cx.root.membership().members.len())
    }

    /// How many builds should try before `own`: those with more live members, and then those that
    /// were started later, since these are most likely what the operator wants.
    pub(super) fn rank(&self, cx: &Context, own: Build, now: Monotonic) -> usize {
        let mut builds = BTreeMap::<Build, (usize, Hlc)>::new();
        for (member, (vacancy, _)) in self
            .reports
            .iter()
            .filter(|(member, _)| cx.health(**member, now).is_healthy() && may_declare_tables(cx, **member))
        {
            if let Some(build) = cx.root.build_of(*member) {
                let (live, started) = builds.entry(build).or_default();
                (*live, *started) = (*live + 1, vacancy.started.max(*started));
            }
        }
        let own = builds.get(&own);
        builds
            .values()
            .filter(|other| own.is_some_and(|own| *other > own))
            .count()
    }
}

/// Whether the active build lacks a live node to issue its calls, or to run them in some group.
/// Before the first switch: whether no build can get there by a majority, and one could take over.
fn is_vacant(cx: &Context, now: Monotonic) -> bool {
    if let Some(active) = cx.active_build() {
        return !cx.can_serve(active, now) || !can_issue(cx, active, now);
    }
    let members = cx.root.all_members();
    let builds = || members.iter().filter_map(|member| cx.root.build_of(*member));
    let has_majority = |build| builds().filter(|other| *other == build).count() >= majority(members.len());
    BTreeSet::from_iter(builds()).len() > 1
        && !builds().any(has_majority)
        && builds().any(|build| cx.can_serve(build, now))
}

/// With groups, only the front that admits a call can issue it, and only the active build admits
/// calls. A node that has stalled is healthy again at once, but stays suspended for its backoff.
fn can_issue(cx: &Context, build: Build, now: Monotonic) -> bool {
    let coordinators = &cx.root.membership().coordinators;
    !cx.host.is_divided || cx.running(build, coordinators, now).next().is_some()
}

/// Whether a switch to the build of `node` leaves the tables as they are, or as a majority wants
/// them. Otherwise a minority could convert rows, and the majority could no longer open its data.
pub(super) fn may_declare_tables(cx: &Context, node: NodeId) -> bool {
    let members = cx.root.all_members();
    // Nodes of one build may have registered different tables since their start.
    let is_alike = |member: &&NodeId| {
        cx.root.build_of(**member) == cx.root.build_of(node)
            || cx
                .root
                .tables_of(**member)
                .is_some_and(|tables| has_tables(cx, node, tables))
    };
    let alike = || members.iter().filter(is_alike);
    // A switch from before level 5 lists no tables, so only the members of its build know them.
    let is_active = |member: &NodeId| cx.active.is_some() && cx.root.build_of(*member) == cx.active_build();
    alike().count() >= majority(members.len())
        || alike().any(is_active)
        || cx
            .active
            .as_ref()
            .is_some_and(|active| has_tables(cx, node, active.tables()))
}

fn has_tables<'a>(cx: &'a Context, node: NodeId, tables: impl Iterator<Item = &'a ThunkId>) -> bool {
    cx.root.tables_of(node).is_some_and(|declared| declared.eq(tables))
}
