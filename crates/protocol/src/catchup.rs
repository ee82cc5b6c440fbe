//! Fetches the missing parts of other coordinators' streams, and relays streams to nodes that lack
//! them.
//!
//! This module implements `docs/internals/protocol.md#catching-up`, without snapshots. A node may
//! see that others hold more of a stream than itself. If the missing part does not come in time,
//! the node [asks](super::asking) for it with a `Fetch`. The answer is an ordinary append. A node
//! that was asked then relays the stream, and the row of its coordinator, for a while. So two nodes
//! that cannot reach each other, but both reach a third one, go on with about the delay of the
//! detour. Without the relay, every tick would cost a time-out. Records that the other node has
//! only in its log come one piece for each request, see `replay`.
//!
//! These machines do not decide which pieces exist, or how they are sent. `node` asks them what is
//! due, and does it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::asking::Asking;
use super::config::Profile;
use plimsoll_core::id::NodeId;
use plimsoll_core::time::{Hlc, Monotonic};

/// What this node lacks of one coordinator's stream, and how it gets the missing part.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Lag {
    behind: Option<Behind>,
    /// When an append last came from the coordinator itself.
    direct_at: Monotonic,
    relay: Option<Relay>,
    asking: Asking,
    /// The stream has been cut: no node sends the missing part unless it is asked.
    is_cut: bool,
    /// How far the stream was held when it was last compared.
    received: Hlc,
}

/// Another node holds the stream up to `target`. The part has been missing here since `since`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Behind {
    target: Hlc,
    since: Monotonic,
    /// The sender of an append that did not join on. That node can reach this one. If the append
    /// only overtook another one, the missing part comes soon.
    gap_from: Option<NodeId>,
    was_asked_for: bool,
}

/// A third node relays the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Relay {
    from: NodeId,
    renew_at: Monotonic,
}

impl Lag {
    /// Notes that an append of a third node has extended the stream. Of all that were asked, that
    /// node has the quickest detour, so its relay is the one to renew.
    pub(crate) fn on_relayed(&mut self, from: NodeId) {
        if let Some(relay) = &mut self.relay {
            relay.from = from;
        }
    }

    /// Notes that an append came from the coordinator itself.
    pub(crate) fn on_direct(&mut self, now: Monotonic) {
        self.direct_at = now;
    }

    /// Notes that an append from `from` did not join on: records up to `target` are missing here.
    pub(crate) fn on_gap(&mut self, from: NodeId, target: Hlc, now: Monotonic) {
        match &mut self.behind {
            // Also if another node sent this append. Otherwise a stream that comes from two nodes
            // would restart the wait each time, and this node would never ask.
            Some(behind) if behind.gap_from.is_some() => behind.target = behind.target.max(target),
            _ => {
                self.behind = Some(Behind {
                    target,
                    since: now,
                    gap_from: Some(from),
                    was_asked_for: false,
                })
            }
        }
    }

    /// Notes that the stream has been cut. The part that was missing until now may be void, so the
    /// wait begins again.
    pub(crate) fn on_cut(&mut self) {
        *self = Self {
            direct_at: self.direct_at,
            is_cut: true,
            ..Self::default()
        };
    }

    /// The same, for a cut up to which this node must hold the stream before it votes. No commit
    /// happens until a majority has voted, and the rows do not show who has the missing part.
    pub(crate) fn on_proposed_cut(&mut self) {
        self.on_cut();
        self.asking = Asking::urgent();
    }

    /// Notes that others hold the stream up to `furthest`, and this node up to `received`.
    pub(crate) fn on_progress(&mut self, furthest: Hlc, received: Hlc, now: Monotonic) {
        let has_grown = received > self.received;
        self.received = received;
        if has_grown {
            self.asking.reset();
        }
        // A stream that is cut comes one piece for each request, so the next one is due at once.
        let is_next_due = self.is_cut && has_grown;
        self.behind.take_if(|behind| received >= behind.target || is_next_due);
        if self.behind.is_none() && furthest > received {
            self.behind = Some(Behind {
                target: furthest,
                since: now,
                gap_from: None,
                was_asked_for: false,
            });
        }
    }

    /// Notes that a piece from a peer's log has extended the stream. The missing part may take many
    /// more, so the wait begins again with each.
    pub(crate) fn on_replayed(&mut self, now: Monotonic) {
        if let Some(behind) = &mut self.behind {
            behind.since = now;
        }
    }

    /// Whether time alone can make a request due.
    pub(crate) fn is_waiting(&self) -> bool {
        self.behind.is_some() || self.relay.is_some()
    }

    /// Returns the nodes to ask, if a request is due. The next request is due after a further wait.
    ///
    /// `holders` yields the nodes that may hold more, the likeliest first. `patience` is the
    /// measured time within which the coordinator should have answered.
    pub(crate) fn on_time(
        &mut self,
        now: Monotonic,
        holders: impl FnOnce() -> Vec<NodeId>,
        patience: Duration,
        profile: &Profile,
    ) -> Vec<NodeId> {
        if let Some(behind) = self.behind
            && now >= self.due_at(&behind, patience, profile)
        {
            self.behind = Some(Behind {
                since: now,
                was_asked_for: true,
                ..behind
            });
            let mut holders = holders();
            if let Some(sender) = behind.gap_from {
                holders.retain(|holder| *holder != sender);
                holders.insert(0, sender);
            }
            return self.asking.ask(&holders).to_vec();
        }
        let Some(relay) = self.relay.take_if(|relay| now >= relay.renew_at) else {
            return Vec::new();
        };
        // An idle coordinator is silent for a whole tick. If that counted, a relay could go on for
        // ever beside a healthy link, and every record would arrive twice.
        let silence_max = profile.fetch_after.max(profile.idle_tick * 3 / 2);
        if now.since(self.direct_at) < silence_max {
            return Vec::new();
        }
        vec![relay.from]
    }

    /// When [`Lag::on_time`] may have something to do.
    pub(crate) fn wake_at(&self, patience: Duration, profile: &Profile) -> Monotonic {
        let behind = self
            .behind
            .map_or(Monotonic::NEVER, |behind| self.due_at(&behind, patience, profile));
        behind.min(self.relay.map_or(Monotonic::NEVER, |relay| relay.renew_at))
    }

    /// Notes that this node asked `from`, which is not the coordinator, for the stream. `from`
    /// relays it for a while.
    pub(crate) fn on_relay_asked(&mut self, from: NodeId, now: Monotonic, profile: &Profile) {
        assert!(!self.is_cut, "{from} is asked to relay a stream that has been cut");
        self.relay = Some(Relay {
            from,
            renew_at: now.plus(profile.relay_for / 2),
        });
    }

    fn due_at(&self, behind: &Behind, patience: Duration, profile: &Profile) -> Monotonic {
        let Some(timeouts) = self.asking.unanswered().checked_sub(1) else {
            let is_lost = behind.gap_from.is_some() || self.is_cut;
            let wait = if is_lost && !behind.was_asked_for {
                profile.gap_grace
            } else {
                profile.fetch_after.max(patience)
            };
            return behind.since.plus(wait);
        };
        // A large record takes long to arrive, and its size is not known here. Each further request
        // would send more copies, which delay it more.
        let wait = profile.wait_after(profile.fetch_after.max(patience), timeouts);
        behind.since.plus(wait)
    }
}

/// The streams that this node relays to others. Each relay ends when it is no longer asked for.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Relays {
    leases: BTreeMap<(NodeId, NodeId), Lease>,
}

/// One coordinator's stream, relayed to one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Lease {
    /// The peer was sent, or holds, all records up to here. As in `replication`, this is the last
    /// record and not the last promise, so a lost promise leaves no hole.
    sent: Hlc,
    /// The peer held the stream up to here when it asked.
    asked: Hlc,
    until: Monotonic,
}

impl Relays {
    /// Notes that `peer` asks for the stream of `coordinator` above `after`, and for what follows.
    pub(crate) fn on_asked(&mut self, peer: NodeId, coordinator: NodeId, after: Hlc, until: Monotonic) {
        self.leases.insert(
            (peer, coordinator),
            Lease {
                sent: after,
                asked: after,
                until,
            },
        );
    }

    /// The streams that are relayed to `peer`, each with the position after which it was asked for
    /// and the last record that was sent. Relays that have run out are removed.
    pub(crate) fn relayed_to(&mut self, peer: NodeId, now: Monotonic) -> Vec<(NodeId, (Hlc, Hlc))> {
        if self.leases.is_empty() {
            return Vec::new();
        }
        self.leases.retain(|_, lease| lease.until > now);
        let of_peer = self.leases.range((peer, NodeId::new(0))..=(peer, NodeId::MAX));
        of_peer
            .map(|((_, coordinator), lease)| (*coordinator, (lease.asked, lease.sent)))
            .collect()
    }

    /// Notes that `peer` is sent the records of `coordinator` up to the one at `sent`.
    pub(crate) fn on_sent(&mut self, peer: NodeId, coordinator: NodeId, sent: Hlc) {
        let lease = self
            .leases
            .get_mut(&(peer, coordinator))
            .expect("a stream is relayed only under a lease");
        lease.sent = lease.sent.max(sent);
    }

    /// The peers to which the stream of `coordinator` is relayed.
    pub(crate) fn peers_for(&self, coordinator: NodeId) -> impl Iterator<Item = NodeId> {
        self.leases
            .keys()
            .filter(move |(_, relayed)| *relayed == coordinator)
            .map(|(peer, _)| *peer)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{hlc, node};
    use super::*;

    const PATIENCE: Duration = Duration::from_millis(100);

    fn ms(ms: u64) -> Monotonic {
        Monotonic(ms * 1000)
    }

    fn asked(lag: &mut Lag, now: Monotonic, profile: &Profile) -> Vec<u32> {
        let asked = lag.on_time(now, || [4, 2, 3].map(node).to_vec(), PATIENCE, profile);
        asked.into_iter().map(NodeId::number).collect()
    }

    #[test]
    fn a_long_backlog_keeps_coming_from_one_holder() {
        let (mut lag, profile) = (Lag::default(), Profile::wan());
        lag.on_progress(hlc(90), hlc(3), ms(0));
        assert_eq!(asked(&mut lag, ms(250), &profile), [4]);
        lag.on_progress(hlc(90), hlc(9), ms(300));
        assert_eq!(asked(&mut lag, ms(499), &profile), [0; 0]);
        assert_eq!(asked(&mut lag, ms(500), &profile), [4]);
    }

    #[test]
    fn what_others_hold_is_fetched_only_if_it_does_not_come_in_time() {
        let (mut lag, profile) = (Lag::default(), Profile::wan());
        lag.on_progress(hlc(9), hlc(3), ms(0));
        assert_eq!(asked(&mut lag, ms(249), &profile), [0; 0]);
        lag.on_progress(hlc(20), hlc(9), ms(249));
        assert_eq!(
            asked(&mut lag, ms(250), &profile),
            [0; 0],
            "it came: the next wait begins anew"
        );
        assert_eq!(asked(&mut lag, ms(499), &profile), [4]);
        assert_eq!(asked(&mut lag, ms(500), &profile), [0; 0]);
        assert_eq!(asked(&mut lag, ms(749), &profile), [4, 2, 3], "all are asked");
    }

    #[test]
    fn a_hole_is_asked_of_who_is_heard_after_a_moment_of_grace() {
        let (mut lag, profile) = (Lag::default(), Profile::wan());
        lag.on_gap(node(2), hlc(5), ms(0));
        assert_eq!(asked(&mut lag, ms(9), &profile), [0; 0]);
        assert_eq!(asked(&mut lag, ms(10), &profile), [2]);
        assert_eq!(asked(&mut lag, ms(259), &profile), [0; 0]);
        assert_eq!(asked(&mut lag, ms(260), &profile), [2, 4, 3]);
    }

    #[test]
    fn a_relay_is_renewed_until_the_coordinator_is_heard_again() {
        let (mut lag, profile) = (Lag::default(), Profile::wan());
        lag.on_relay_asked(node(3), ms(1000), &profile);
        assert_eq!(asked(&mut lag, ms(1999), &profile), [0; 0]);
        assert_eq!(asked(&mut lag, ms(2000), &profile), [3]);
        lag.on_relay_asked(node(3), ms(2000), &profile);
        lag.on_direct(ms(2900));
        assert_eq!(asked(&mut lag, ms(3000), &profile), [0; 0]);
        assert_eq!(lag.wake_at(PATIENCE, &profile), Monotonic::NEVER);
    }

    #[test]
    fn a_relay_ends_between_the_ticks_of_an_idle_coordinator() {
        let (mut lag, profile) = (Lag::default(), Profile::lan());
        lag.on_relay_asked(node(3), ms(1000), &profile);
        lag.on_direct(ms(1401));
        assert_eq!(asked(&mut lag, ms(1500), &profile), [0; 0]);
        assert_eq!(lag.wake_at(PATIENCE, &profile), Monotonic::NEVER);
    }

    #[test]
    fn a_lease_runs_out_unless_it_is_renewed() {
        let mut relays = Relays::default();
        relays.on_asked(node(1), node(2), hlc(4), ms(100));
        relays.on_sent(node(1), node(2), hlc(7));
        assert_eq!(relays.relayed_to(node(1), ms(99)), [(node(2), (hlc(4), hlc(7)))]);
        assert_eq!(relays.relayed_to(node(3), ms(99)), []);
        assert_eq!(relays.relayed_to(node(1), ms(100)), []);
    }

    #[test]
    fn a_hole_seen_by_way_of_two_nodes_is_asked_for_as_soon_as_one_seen_by_way_of_one() {
        let (mut lag, profile) = (Lag::default(), Profile::wan());
        let mut requests = Vec::new();
        for at in (0..=12).step_by(3) {
            lag.on_gap(node(1 + at as u32 % 2), hlc(9), ms(at));
            requests.extend(asked(&mut lag, ms(at), &profile).into_iter().map(|peer| (at, peer)));
        }
        assert_eq!(requests, [(12, 1)], "after a grace of 10 ms");
    }
}
