//! Which nodes are alive, as far as one node can tell, and when to propose another epoch because of
//! it.
//!
//! There are two signs of life. A node is *heard* when a message of it comes that belongs to the
//! current epoch. A coordinator also *moves*: its stream grows. A coordinator that does not move
//! holds back the watermark of every node. The others then propose an epoch without it, whatever
//! else they hear of it. See `docs/internals/protocol.md#failure-detection`.
//!
//! While the cluster is active, every coordinator sends a frame in each quiet tick at least. So a
//! silence of a few is a sign of failure. How many it takes depends on the recent pauses of all
//! nodes, this one included. In an idle cluster, nodes send seldom. There a node may be silent for
//! [`suspect_after`](Profile::suspect_after), which is also the longest silence in any case. Time
//! in which this node itself did not run, or heard no node at all, does not count as silence of
//! other nodes.
//!
//! A removed coordinator comes back once it has been heard for some time without a pause. Each
//! further removal makes that time longer. The detector only guesses. A wrong guess costs a change
//! of the epoch, and nothing else.
//!
//! A process hears each node once, so the detectors of all its groups borrow one [`Liveness`]. Each
//! adds what it sees of its own streams.

mod health;
mod lag;
mod liveness;
mod loss;
mod pauses;
mod rest;
mod signs;
mod silence;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use smallvec::SmallVec;

pub use self::health::PeerHealth;
use self::lag::Lag;
use self::liveness::Heard;
pub(crate) use self::liveness::Liveness;
pub use self::rest::Rest;
use self::rest::{OUTINGS_KEPT_FOR, REST_MIN};
use self::signs::Signs;
use super::config::{Membership, Profile};
use super::decree::Decree;
use super::node_map::NodeMap;
use plimsoll_core::id::NodeId;
use plimsoll_core::quorum::majority;
use plimsoll_core::time::{Hlc, Monotonic, Now};

/// When each node last gave a sign of life.
#[derive(Clone, Debug)]
pub(crate) struct Detector {
    own: NodeId,
    scope: Scope,

    /// Every member and coordinator, this node included.
    signs: NodeMap<Signs>,
    /// How much of the time that the process has forgiven is taken into `signs`.
    forgiven: Duration,
    /// When the streams were last compared.
    compared_at: Monotonic,
    /// The last pause of this node, until another node is known to have run meanwhile.
    slept: Option<Duration>,
    /// The coordinators of the root group, if this is another group. Only they may stay or return.
    seated: Option<Vec<NodeId>>,
}

/// Two crashes within this time are a loop.
const CRASH_LOOP_WITHIN: Duration = Duration::from_secs(10);

/// A node that has run for this long is out of its crash loop. It exceeds the wait for a takeover,
/// so that one comes however brief the outages are.
pub const CRASH_LOOP_ENDS_AFTER: Duration = Duration::from_secs(3);

/// Which nodes the [`Liveness`] tracks, and whether this detector decides that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Scope {
    /// Those of this detector's epoch. The process has no groups.
    Epoch,
    /// All peers of the process. This is the root group's detector.
    Process,
    /// Those that the root group's detector has chosen.
    Borrowed,
}

/// The longest pause that has no consequence. It is half of the least patience.
fn noticed_above(profile: &Profile) -> Duration {
    profile.suspect_after / 20
}

/// How long ago the epoch of a decree began.
fn age_of(decree: &Decree, now: Now) -> Duration {
    Duration::from_millis(now.wall.unix_millis().saturating_sub(decree.start.unix_millis()))
}

/// The members and coordinators, and this node.
fn everybody(own: NodeId, membership: &Membership) -> impl Iterator<Item = NodeId> {
    membership.peers_of(own).into_iter().chain([own])
}

impl Detector {
    /// The state in which every node has just been heard and has moved.
    pub(crate) fn new(own: NodeId, membership: &Membership, now: Monotonic) -> Self {
        Self {
            own,
            scope: Scope::Epoch,

            signs: everybody(own, membership).map(|node| (node, Signs::new(now))).collect(),
            forgiven: Duration::ZERO,
            compared_at: now,
            slept: None,
            seated: None,
        }
    }

    /// Makes this the detector of a process with groups, which has these peers in any epoch.
    pub(crate) fn listen_to(&mut self, liveness: &mut Liveness, peers: &[NodeId]) {
        self.scope = Scope::Process;
        let now = self.heard(liveness, self.own).at;
        peers.iter().for_each(|peer| liveness.add(*peer, now));
    }

    /// Makes this the detector of a group that owns keys.
    pub(crate) fn join_process(&mut self) {
        self.scope = Scope::Borrowed;
    }

    /// Whether this is the detector of a group that owns keys.
    pub(crate) fn is_borrowed(&self) -> bool {
        self.scope == Scope::Borrowed
    }

    /// Forgets all signs: every node has just been heard and has moved.
    pub(crate) fn begin(&mut self, liveness: &mut Liveness, membership: &Membership, now: Monotonic) {
        *self = self.fresh(membership, now);
        self.renew(liveness, membership, now);
        if self.scope != Scope::Borrowed {
            liveness.begin(now);
            for (node, signs) in self.signs.iter_mut() {
                signs.is_unheard = *node != self.own && !membership.is_coordinator(*node);
            }
        }
    }

    /// Counts the recent removals that `decrees` record. A node that has restarted would otherwise
    /// readmit every suspended member at once. Their backoffs begin anew here.
    pub(crate) fn recall_suspensions(&mut self, decrees: &[Decree], now: Now) {
        for decree in decrees {
            let age = age_of(decree, now);
            if age >= OUTINGS_KEPT_FOR {
                continue;
            }
            for node in decree.suspended() {
                if let Some(signs) = self.signs.get_mut(&node) {
                    signs.outings.push(now.monotonic.minus(age));
                    // The monotonic clock begins with the process, so the removal may seem to have
                    // just happened. Hearing the node now does not show that it was only slow.
                    signs.was_gone = true;
                }
            }
        }
    }

    /// Notes that this node has crashed in the epoch of the last decree, perhaps while it was
    /// proposing the next one. A node that always returns before the others have agreed to remove
    /// it would stall them at every crash, so the second time it removes itself, and gets a backoff
    /// like any other.
    pub(crate) fn recall_crash(&self, liveness: &mut Liveness, decrees: &[Decree], was_proposing: bool, now: Now) {
        let is_recent = |decree: &&Decree| age_of(decree, now) < CRASH_LOOP_WITHIN;
        let shows_crash = |decree: &Decree| decree.only_renews() || decree.suspended().contains(&self.own);
        liveness.has_crashed_again = was_proposing || decrees.iter().rev().take_while(is_recent).any(shows_crash);
    }

    /// A detector that knows nothing of the streams of `membership`.
    fn fresh(&self, membership: &Membership, now: Monotonic) -> Self {
        let mut next = Self::new(self.own, membership, now);
        (next.scope, next.forgiven) = (self.scope, self.forgiven);
        if let Some(seated) = &self.seated {
            next.follow(seated, now);
        }
        next
    }

    /// Carries what the process has heard over to the epoch of `membership`.
    fn renew(&self, liveness: &mut Liveness, membership: &Membership, now: Monotonic) {
        *liveness = match self.scope {
            Scope::Epoch => liveness.succeed(everybody(self.own, membership), now),
            Scope::Process => liveness.succeed(liveness.nodes.keys(), now),
            Scope::Borrowed => return,
        };
    }

    /// The detector for the next epoch. `ended` is the membership of the epoch that has ended.
    ///
    /// The coordinators of the new epoch were alive when it was decided, and have had no time yet
    /// to move. Of the other nodes nothing new is known.
    pub(crate) fn succeed(
        &self,
        liveness: &mut Liveness,
        ended: &Membership,
        membership: &Membership,
        now: Monotonic,
    ) -> Self {
        let mut next = self.fresh(membership, now);
        let suspended = membership
            .placement
            .left_out(&ended.coordinators, &membership.coordinators);
        for (node, signs) in next.signs.iter_mut() {
            let Some(known) = self.signs.get(node) else { continue };
            let is_put_out = suspended.contains(node) && !known.has_resigned;
            signs.outings.clone_from(&known.outings);
            signs.outings.retain(|outing| now.since(*outing) < OUTINGS_KEPT_FOR);
            (signs.was_limping, signs.was_gone) = match is_put_out {
                true => (known.lag.is_limping(), self.heard(liveness, *node).is_gone),
                false => (known.was_limping, known.was_gone),
            };
            if !membership.is_coordinator(*node) {
                (signs.seen_at, signs.moved_at) = (known.seen_at, known.moved_at);
                (signs.rests_from, signs.is_unheard) = (known.rests_from, known.is_unheard);
            }
            if is_put_out {
                signs.outings.push(now);
                (signs.rests_from, signs.is_unheard) = (known.rests_from.max(now), *node != self.own);
                // A removal that only follows the root group's tells that group nothing.
                if self.seated.as_ref().is_some_and(|seated| seated.contains(node))
                    && let Some(heard) = liveness.nodes.get_mut(node)
                {
                    heard.dropped_at = Some(now);
                }
            }
        }
        self.renew(liveness, membership, now);
        next
    }

    /// What the process has heard of `node`, with what this group has seen of it.
    fn heard(&self, liveness: &Liveness, node: NodeId) -> Heard {
        let mut heard = liveness.nodes.get(&node).copied().unwrap_or_default();
        if let Some(signs) = self.signs.get(&node) {
            heard.at = heard.at.max(signs.seen_at);
            heard.steady_since = heard.steady_since.max(signs.rests_from);
        }
        heard
    }

    /// Notes that this node runs. `late` says by how much later than planned. For that time, the
    /// silence of other nodes does not count. `active_since` says since when the cluster has been
    /// active.
    pub(crate) fn on_step(
        &mut self,
        liveness: &mut Liveness,
        late: Duration,
        active_since: Option<Monotonic>,
        now: Monotonic,
        profile: &Profile,
    ) {
        liveness.active_since = active_since;
        let is_long = late > noticed_above(profile) && late > self.patience(liveness, now, profile);
        if late > noticed_above(profile) {
            self.forgive(liveness, late, now);
            self.on_slept(late);
        }
        if let Some(own) = liveness.nodes.get_mut(&self.own) {
            own.at = now;
            if is_long {
                own.steady_since = now;
            }
        }
    }

    /// Notes the coordinators of the root group, which need not be members of this one. Returns
    /// whether they have changed.
    pub(crate) fn follow(&mut self, seated: &[NodeId], now: Monotonic) -> bool {
        let is_new = self.seated.as_deref() != Some(seated);
        if is_new {
            for node in seated {
                self.signs.add(*node, Signs::new(now));
            }
            self.seated = Some(seated.to_vec());
        }
        is_new
    }

    /// How many nodes may propose an epoch with these coordinators before this one does.
    pub(crate) fn rank(
        &self,
        liveness: &Liveness,
        ending: &Membership,
        coordinators: &[NodeId],
        profile: &Profile,
    ) -> usize {
        if self.is_unreliable(liveness) && !coordinators.contains(&self.own) {
            // Its attempt would outbid those of the healthy nodes, and may never be finished.
            return ending.members.len() - 1;
        }
        if self.seated.is_none() {
            return coordinators.iter().filter(|node| **node < self.own).count();
        }
        // Only members propose, and it may be that none of them coordinates.
        let now = self.heard(liveness, self.own).at;
        let is_able = |node: &&NodeId| match ending.is_coordinator(**node) {
            true => coordinators.contains(node),
            false => self.health(liveness, **node, ending, now, profile).is_healthy(),
        };
        ending
            .members
            .iter()
            .filter(|node| **node < self.own)
            .filter(is_able)
            .count()
    }

    /// Whether this node is likely to leave an attempt unfinished, by what it knows of itself.
    pub(crate) fn is_unreliable(&self, liveness: &Liveness) -> bool {
        let now = self.heard(liveness, self.own).at;
        liveness.has_crashed_again || liveness.has_reported_fault(self.own, now)
    }

    /// Does not count a time as silence of other nodes.
    fn forgive(&mut self, liveness: &mut Liveness, silence: Duration, now: Monotonic) {
        liveness.forgive(silence, now);
        self.take_in_forgiven(liveness, now);
    }

    /// The same for the time that any detector of the process has forgiven since the last call.
    pub(crate) fn take_in_forgiven(&mut self, liveness: &Liveness, now: Monotonic) {
        if self.forgiven == liveness.forgiven {
            return;
        }
        let silence = liveness.forgiven - std::mem::replace(&mut self.forgiven, liveness.forgiven);
        for signs in self.signs.values_mut() {
            signs.seen_at = signs.seen_at.plus(silence).min(now);
            signs.moved_at = signs.moved_at.plus(silence).min(now);
        }
    }

    /// Notes that nodes had no reason to send until now.
    pub(crate) fn forgive_silence(&mut self, liveness: &mut Liveness, now: Monotonic) {
        for signs in self.signs.values_mut() {
            (signs.seen_at, signs.moved_at) = (now, now);
        }
        if self.scope != Scope::Borrowed {
            for heard in liveness.nodes.values_mut() {
                (heard.at, heard.last_message) = (now, now);
                if !heard.is_echo_late {
                    heard.echoed_at = now;
                }
            }
        }
    }

    /// Notes that a message of `node` has come that belongs to the current epoch.
    pub(crate) fn on_heard(&mut self, liveness: &mut Liveness, node: NodeId, now: Monotonic, profile: &Profile) {
        self.on_seen(liveness, node, now, profile);
        if let Some(heard) = liveness.nodes.get_mut(&node) {
            (heard.at, heard.last_message) = (now, now);
        }
    }

    /// The same if another node may have carried the message.
    pub(crate) fn on_seen(&mut self, liveness: &mut Liveness, node: NodeId, now: Monotonic, profile: &Profile) {
        // Most messages follow closely on the last one, and need no look at the other nodes.
        let is_known = liveness.nodes.contains_key(&node);
        let mut pause = None;
        if node == self.own || !is_known || now.since(self.heard(liveness, node).at) > noticed_above(profile) {
            self.end_common_silence(liveness, now, profile);
            let (heard, pauses) = (
                self.heard(liveness, node),
                (liveness.active_since, self.patience(liveness, now, profile)),
            );
            pause = heard.is_silent(pauses, now, profile).then(|| now.since(heard.at));
        }
        if let Some(heard) = liveness.nodes.get_mut(&node) {
            if let Some(pause) = pause {
                heard.steady_since = now;
                // The node was silent for that long, and is alive nevertheless. So pauses may be
                // this long here, unless it has restarted or was away for as long as that takes.
                let has_restarted = heard.restarted_at.is_some_and(|at| now.since(at) < pause);
                if pause <= profile.suspect_after && !has_restarted {
                    heard.pauses.note(pause, now);
                }
            }
            heard.is_gone = false;
        }
        if let Some(signs) = self.signs.get_mut(&node) {
            // It has hardly restarted since it was removed. So it was not gone, but slow.
            let is_soon = |outing: &Monotonic| now.since(*outing) < profile.suspect_after;
            signs.was_limping |= !signs.was_gone && signs.outings.last().is_some_and(is_soon);
            (signs.seen_at, signs.is_unheard) = (now, false);
        }
    }

    /// Notes that this node or another one holds the stream of `node` up to `position`. `carried`
    /// is how long this news was on its way from the other node.
    pub(crate) fn on_moved(
        &mut self,
        liveness: &mut Liveness,
        node: NodeId,
        position: Hlc,
        carried: Duration,
        now: Monotonic,
    ) {
        self.learn_from_sleep(liveness, node, position, now);
        // A stream of another group may pause for reasons of that group.
        let active_since = liveness.active_since.filter(|_| self.scope != Scope::Borrowed);
        if let Some(signs) = self.signs.get_mut(&node).filter(|signs| position > signs.position)
            && let Some(heard) = liveness.nodes.get_mut(&node)
        {
            signs.position = position;
            let sent_at = now.minus(heard.one_way + carried);
            if active_since.is_some_and(|since| signs.has_moved && signs.moved_at >= since) {
                heard.pauses.note(sent_at.since(signs.moved_at), now);
            }
            // A message that had come directly would have come then.
            signs.seen_at = sent_at.plus(heard.one_way * 2).min(now).max(signs.seen_at);
            signs.moved_at = sent_at.max(signs.moved_at);
            signs.has_moved = true;
        }
    }

    /// Notes how long messages of `node` are on their way.
    pub(crate) fn on_measured(&mut self, liveness: &mut Liveness, node: NodeId, one_way: Duration) {
        if let Some(heard) = liveness.nodes.get_mut(&node) {
            heard.one_way = one_way;
        }
    }

    /// Notes that the stream of `node` has come to its end.
    pub(crate) fn on_resigned(&mut self, node: NodeId) {
        if let Some(signs) = self.signs.get_mut(&node) {
            signs.has_resigned = true;
        }
    }

    /// Notes what `node`, which may be this one, says of whether it can evaluate.
    pub(crate) fn on_fitness(&mut self, liveness: &mut Liveness, node: NodeId, is_fit: bool, now: Monotonic) {
        if let Some(heard) = liveness.nodes.get_mut(&node) {
            heard.fault_reported_at = if is_fit { None } else { Some(now) };
        }
        if !is_fit && let Some(signs) = self.signs.get_mut(&node) {
            // Its backoff begins again, since a fault that comes and goes would stall all commits
            // after each return.
            signs.rests_from = signs.rests_from.max(now);
        }
    }

    /// Notes an incarnation of `node` that is later than any before. Its backoff begins again, and
    /// in a crash loop only once that has ended. The node itself cannot be relied on to report the
    /// loop, because it may have crashed before it learnt of its suspension.
    pub(crate) fn on_new_run(&mut self, liveness: &mut Liveness, node: NodeId, run: u64, now: Monotonic) {
        let Some(heard) = liveness.nodes.get_mut(&node) else {
            return;
        };
        let Some(last_run) = heard.run.replace(run) else {
            return;
        };
        let last_restart = heard.restarted_at.replace(now);
        let is_loop = run - last_run > 1 || last_restart.is_some_and(|at| now.since(at) < CRASH_LOOP_WITHIN);
        if let Some(signs) = self.signs.get_mut(&node) {
            signs.rests_from = if is_loop { now.plus(CRASH_LOOP_ENDS_AFTER) } else { now };
        }
    }

    /// Notes that nothing listens any more at the address of `node`: its process has ended.
    pub(crate) fn on_gone(&mut self, liveness: &mut Liveness, node: NodeId) {
        if let Some(heard) = liveness.nodes.get_mut(&node) {
            heard.is_gone = true;
        }
    }

    /// Whether it is time to compare how far the coordinators' streams have come.
    pub(crate) fn compares_streams(&self, liveness: &Liveness, now: Monotonic) -> bool {
        liveness.active_since.is_some() && now.since(self.compared_at) >= Lag::LOOK_EVERY
    }

    /// Notes how far coordinators are behind the middle one, in what a majority holds of their
    /// streams.
    pub(crate) fn on_compared(
        &mut self,
        liveness: &Liveness,
        behind: impl IntoIterator<Item = (NodeId, Duration)>,
        unresponsive: &[NodeId],
        now: Monotonic,
    ) {
        let passed = now.since(self.compared_at).min(Lag::LOOK_EVERY * 2);
        self.compared_at = now;
        // A distant coordinator is behind by the delay of the link, and by that of a detour if
        // there is one. A node with sick links must not raise that allowance for all others.
        let responsive = self.signs.keys().filter(|node| !unresponsive.contains(node));
        let one_way = responsive.map(|node| self.heard(liveness, node).one_way);
        let farthest = one_way.max().unwrap_or_default();
        let late_from = Lag::LATE_FROM.max(farthest * 3);
        for (node, behind) in behind {
            if let Some(signs) = self.signs.get_mut(&node) {
                signs.lag.note(behind > late_from, passed, now);
            }
        }
    }

    /// Whether `node` counts when code is checked. It does if it was heard recently. It also does
    /// if it coordinates and has not resigned, because no majority has agreed yet that it is gone.
    pub(crate) fn is_present(
        &self,
        liveness: &Liveness,
        node: NodeId,
        membership: &Membership,
        now: Monotonic,
        profile: &Profile,
    ) -> bool {
        let has_resigned = self.signs.get(&node).is_some_and(|signs| signs.has_resigned);
        let coordinates = membership.is_coordinator(node) && !has_resigned;
        coordinates || self.health(liveness, node, membership, now, profile).is_heard()
    }

    /// Whether `node` may become a coordinator: it is healthy, and has served its backoff.
    pub(crate) fn may_return(
        &self,
        liveness: &Liveness,
        node: NodeId,
        membership: &Membership,
        now: Monotonic,
        profile: &Profile,
    ) -> bool {
        // A node with sick links readmits nobody. Two of them would readmit each other, and every
        // round of such an attempt would stall the healthy ones.
        let can_judge = self.can_judge(liveness, membership, now, profile);
        if !can_judge || !self.health(liveness, node, membership, now, profile).is_healthy() {
            return false;
        }
        let rested = now.since(self.heard(liveness, node).steady_since);
        let is_rested = |signs: &Signs| match &self.seated {
            // The root group makes a node rest for long. If groups did so too, each might keep out
            // another front, and no front could issue over them.
            Some(seated) => seated.contains(&node) && rested >= signs.rest(now, profile).min(REST_MIN),
            None => rested >= signs.rest(now, profile),
        };
        let signs = self.signs.get(&node);
        signs.is_some_and(|signs| !signs.is_unheard && is_rested(signs))
    }

    /// Whether `node` was removed from the coordinators within the last ten minutes, and does not
    /// coordinate now.
    pub(crate) fn is_suspended(&self, node: NodeId, membership: &Membership, now: Monotonic) -> bool {
        !membership.is_coordinator(node) && self.signs.get(&node).is_some_and(|signs| signs.outings(now) > 0)
    }

    /// The backoffs of the members that are [suspended](Self::is_suspended).
    pub(crate) fn resting(
        &self,
        liveness: &Liveness,
        membership: &Membership,
        now: Monotonic,
        profile: &Profile,
    ) -> BTreeMap<NodeId, Rest> {
        let members = self.signs.iter().filter(|(node, _)| membership.is_member(**node));
        let resting = members.filter(|(node, _)| self.is_suspended(**node, membership, now));
        let rest = |(node, signs): (&NodeId, &Signs)| {
            let rested = now.since(self.heard(liveness, *node).steady_since);
            let rest = Rest {
                outings: signs.outings(now) as u32,
                was_limping: signs.was_limping,
                left_ms: signs.rest(now, profile).saturating_sub(rested).as_millis() as u64,
            };
            (*node, rest)
        };
        resting.map(rest).collect()
    }

    /// How long a pause of an active coordinator may be. Where machines are busy, all nodes make
    /// pauses. The longest one is left out, or one for each node of a sick minority, so sick nodes
    /// get no more time because of their own pauses.
    pub(crate) fn patience(&self, liveness: &Liveness, now: Monotonic, profile: &Profile) -> Duration {
        const FACTOR: u32 = 3;
        let mut pauses = SmallVec::<Duration, 9>::new();
        let mut sick = 0;
        for node in self.signs.keys() {
            pauses.push(self.heard(liveness, node).pauses.longest(now));
            let is_responsive = self.is_responsive(liveness, node, now, profile);
            sick += usize::from(!is_responsive || liveness.has_reported_fault(node, now));
        }
        pauses.sort_unstable_by_key(|pause| Reverse(*pause));
        let minority = pauses.len() - majority(pauses.len());
        let left_out = sick.min(minority).max(1);
        let usual = pauses.get(left_out).copied().unwrap_or_default();
        (usual * FACTOR).clamp(profile.suspect_after / 10, profile.suspect_after)
    }

    /// The last sign of life of a coordinator, and how long it may be silent after that. While the
    /// epoch is fenced, no stream grows, so any message counts as a sign.
    fn silent_from(
        &self,
        liveness: &Liveness,
        (node, signs): (NodeId, &Signs),
        is_fenced: bool,
        pause_max: Duration,
        profile: &Profile,
    ) -> (Monotonic, Duration) {
        let heard = self.heard(liveness, node);
        let last = if is_fenced { heard.at } else { signs.moved_at };
        let slow = (last, profile.suspect_after);
        match liveness.active_since {
            Some(since) if signs.has_moved => {
                // Any message counts as a sign here, because a large record on its way keeps the
                // stream from growing.
                let quick = (heard.expected_from(since), pause_max);
                if quick.0.plus(quick.1) < slow.0.plus(slow.1) {
                    quick
                } else {
                    slow
                }
            }
            _ => slow,
        }
    }

    /// When the next coordinator will have been silent for too long, if none of them gives a sign.
    /// [`Monotonic::NEVER`] if there is no such moment.
    pub(crate) fn suspects_at(
        &self,
        liveness: &Liveness,
        membership: &Membership,
        now: Monotonic,
        profile: &Profile,
    ) -> Monotonic {
        let coordinators = self.coordinators(membership).filter(|(node, _)| **node != self.own);
        let pause_max = self.patience(liveness, now, profile);
        let due = coordinators.map(|(node, signs)| {
            let (last, patience) = self.silent_from(liveness, (*node, signs), false, pause_max, profile);
            last.plus(patience)
        });
        due.filter(|due| *due > now).min().unwrap_or(Monotonic::NEVER)
    }

    /// The nodes that are not [responsive](Liveness::is_responsive), because they are dead, deaf,
    /// mute, lossy or far too slow. There are none while the fault may be this node's own.
    pub(crate) fn unresponsive(
        &self,
        liveness: &Liveness,
        membership: &Membership,
        now: Monotonic,
        profile: &Profile,
    ) -> Vec<NodeId> {
        if !self.can_judge(liveness, membership, now, profile) {
            return Vec::new();
        }
        let is_unresponsive = |node: &NodeId| !self.is_responsive(liveness, *node, now, profile);
        self.signs.keys().filter(is_unresponsive).collect()
    }

    /// The nodes whose logs are out of space, so that their streams are about to stop. There are
    /// none unless a majority of the members has space, since no other epoch could commit either.
    fn out_of_space(
        &self,
        liveness: &Liveness,
        membership: &Membership,
        now: Monotonic,
        profile: &Profile,
    ) -> Vec<NodeId> {
        let is_full = |node: &NodeId| match *node == self.own {
            true => liveness.is_log_full,
            false => liveness.has_full_log(*node, now, profile),
        };
        let with_space = membership.members.iter().filter(|member| !is_full(member));
        if with_space.count() < majority(membership.members.len()) {
            return Vec::new();
        }
        self.signs.keys().filter(is_full).collect()
    }

    /// The coordinators of `membership` that have not resigned.
    fn coordinators<'a>(&'a self, membership: &'a Membership) -> impl Iterator<Item = (&'a NodeId, &'a Signs)> {
        let coordinators = self.signs.iter().filter(|(node, _)| membership.is_coordinator(**node));
        coordinators.filter(|(_, signs)| !signs.has_resigned)
    }

    /// The coordinators that are gone, silent or limping. `is_fenced` says whether the epoch is
    /// fenced here. Then no stream grows, and any message is enough as a sign of life.
    fn lost(
        &self,
        liveness: &Liveness,
        membership: &Membership,
        is_fenced: bool,
        now: Monotonic,
        profile: &Profile,
    ) -> Vec<NodeId> {
        let pause_max = self.patience(liveness, now, profile);
        let is_lost = |node: &NodeId, signs: &Signs, is_early: bool| {
            let (last, patience) = self.silent_from(liveness, (*node, signs), is_fenced, pause_max, profile);
            let patience = if is_early { patience * 3 / 4 } else { patience };
            *node != self.own
                && (self.heard(liveness, *node).is_gone || now.since(last) >= patience || signs.lag.is_limping())
        };
        // If the epoch ends because of one coordinator, others that were silent for nearly as long
        // are removed as well: they probably died at the same time.
        let is_early = is_fenced
            || self
                .coordinators(membership)
                .any(|(node, signs)| is_lost(node, signs, false));
        let lost = self
            .coordinators(membership)
            .filter(|(node, signs)| is_lost(node, signs, is_early));
        lost.map(|(node, _)| *node).collect()
    }

    /// The coordinators of this group that the root group has removed. They can issue nothing, but
    /// would hold back this group's watermark, and end its epoch at each restart. There are none
    /// unless a coordinator of the root group would be left.
    fn unseated(&self, membership: &Membership, lost: &[NodeId]) -> Vec<NodeId> {
        let Some(seated) = &self.seated else {
            return Vec::new();
        };
        let coordinators = || self.coordinators(membership).map(|(node, _)| *node);
        if !coordinators().any(|node| seated.contains(&node) && !lost.contains(&node)) {
            return Vec::new();
        }
        coordinators().filter(|node| !seated.contains(node)).collect()
    }

    /// The coordinators that this node would remove. Besides those that are lost, they are the
    /// unresponsive ones, and those without log space. A front needs every group to issue, so the
    /// root group also removes one that another group has just removed, and the other groups follow
    /// the root group, whose backoff then keeps it out of all.
    pub(crate) fn suspects(
        &self,
        liveness: &Liveness,
        membership: &Membership,
        is_fenced: bool,
        now: Monotonic,
        profile: &Profile,
    ) -> Vec<NodeId> {
        let mut lost = self.lost(liveness, membership, is_fenced, now, profile);
        if !liveness.has_pre_vote {
            return lost;
        }
        for node in self.unseated(membership, &lost) {
            if node != self.own && !lost.contains(&node) {
                lost.push(node);
            }
        }
        if is_fenced {
            // The other reasons may hold at this node alone, so they need a majority's agreement.
            return lost;
        }
        let unresponsive = self.unresponsive(liveness, membership, now, profile);
        let is_dropped = |node: &NodeId| {
            let dropped_at = self.heard(liveness, *node).dropped_at;
            self.scope == Scope::Process && dropped_at.is_some_and(|at| now.since(at) < profile.suspect_after)
        };
        let out_of_space = self.out_of_space(liveness, membership, now, profile);
        let is_suspect = |node: &NodeId| {
            lost.contains(node) || unresponsive.contains(node) || out_of_space.contains(node) || is_dropped(node)
        };
        let others = self.coordinators(membership).map(|(node, _)| *node);
        others.filter(|node| *node != self.own).filter(is_suspect).collect()
    }

    /// The coordinators whose removal this node would agree to: its suspects, and those that have
    /// lately held back the watermark. Each node measures that in windows of its own, so a majority
    /// would seldom find a coordinator with lossy links limping at the same moment.
    pub(crate) fn doubted(
        &self,
        liveness: &Liveness,
        membership: &Membership,
        is_fenced: bool,
        now: Monotonic,
        profile: &Profile,
    ) -> Vec<NodeId> {
        let suspects = self.suspects(liveness, membership, is_fenced, now, profile);
        let is_doubted = |(node, signs): &(&NodeId, &Signs)| {
            suspects.contains(node) || **node != self.own && signs.lag.was_late(now)
        };
        let doubted = self.coordinators(membership).filter(is_doubted);
        doubted.map(|(node, _)| *node).collect()
    }

    /// The nodes that should coordinate next; none if these are the current coordinators. A
    /// [suspect](Self::suspects) stays unless `may_remove` allows its removal.
    ///
    /// A coordinator that has resigned is no reason to end the epoch, and will not coordinate in
    /// the next one. If this node was removed, its own return is no reason either: other nodes know
    /// better whether it may come back.
    ///
    /// The result is also none while no majority is heard. Nothing can be decided then, and this
    /// node may be the one that is cut off.
    pub(crate) fn wish(
        &self,
        liveness: &Liveness,
        membership: &Membership,
        is_fenced: bool,
        may_remove: impl Fn(NodeId) -> bool,
        now: Monotonic,
        profile: &Profile,
    ) -> Option<Vec<NodeId>> {
        let coordinators = || self.coordinators(membership).map(|(node, _)| *node);
        let is_heard = |node: &NodeId| {
            let heard = self.heard(liveness, *node);
            *node == self.own || !heard.is_gone && now.since(heard.at) < profile.suspect_after / 2
        };
        let waiting = self.signs.keys().filter(|node| !membership.is_coordinator(*node));
        let waiting: BTreeSet<NodeId> = waiting.filter(is_heard).collect();
        let lost = self.lost(liveness, membership, is_fenced, now, profile);
        let heard = coordinators()
            .filter(|node| !lost.contains(node))
            .chain(waiting.iter().copied());
        if heard.filter(|node| membership.is_member(*node)).count() < majority(membership.members.len()) {
            return None;
        }
        let mut removed = self.suspects(liveness, membership, is_fenced, now, profile);
        removed.retain(|suspect| may_remove(*suspect));
        let mut stay: BTreeSet<NodeId> = coordinators().filter(|node| !removed.contains(node)).collect();
        let must_leave = liveness.has_crashed_again || self.unseated(membership, &lost).contains(&self.own);
        if must_leave && may_remove(self.own) && liveness.numbers_frames && stay.len() > 1 {
            stay.remove(&self.own);
        }
        let may_return = |node: &&NodeId| self.may_return(liveness, **node, membership, now, profile);
        // A suspended node may have restarted a moment ago, and then knows too little of the
        // others' faults. So it leaves their return to the members that coordinate.
        let defers_to_coordinators = self.seated.is_none()
            && self.is_suspended(self.own, membership, now)
            && stay.iter().any(|node| membership.is_member(*node));
        let candidates = waiting
            .iter()
            .filter(|node| **node == self.own || !defers_to_coordinators);
        let returning = candidates.filter(may_return);
        let mut wish: BTreeSet<NodeId> = stay.iter().chain(returning).copied().collect();
        if wish.is_empty() {
            // An epoch needs a coordinator.
            wish = waiting;
        }
        // A node leaves its own return to the other members, if there are any to propose it.
        let is_alone = stay.is_empty() || membership.members[..] == [self.own];
        let is_asked_for = |node: &NodeId| *node != self.own || stay.contains(node) || is_alone;
        let choose = |able: &BTreeSet<NodeId>| membership.placement.choose(able, &membership.coordinators);
        let asked_for = choose(&wish.iter().copied().filter(is_asked_for).collect());
        let is_same = asked_for.iter().copied().eq(coordinators());
        (!is_same).then(|| choose(&wish).into_iter().collect())
    }
}

impl Detector {
    /// The hash for model checks, which covers `liveness` too. Of two times, only the later one
    /// counts.
    pub(crate) fn fingerprint(&self, liveness: &Liveness, state: &mut impl Hasher) {
        let Self {
            own,
            scope,
            signs,
            forgiven,
            compared_at,
            slept,
            seated,
        } = self;
        (own, scope, compared_at, slept, seated).hash(state);
        (
            liveness.active_since,
            liveness.forgiven_at,
            liveness.has_pre_vote,
            liveness.numbers_frames,
            liveness.is_log_full,
            liveness.has_crashed_again,
            liveness.forgiven.saturating_sub(*forgiven),
        )
            .hash(state);
        liveness
            .nodes
            .keys()
            .for_each(|node| (node, self.heard(liveness, node)).hash(state));
        for (node, signs) in signs.iter() {
            let Heard {
                at: seen_at,
                steady_since: rests_from,
                ..
            } = self.heard(liveness, *node);
            (
                node,
                Signs {
                    seen_at,
                    rests_from,
                    ..signs.clone()
                },
            )
                .hash(state);
        }
    }
}
