//! Fetches the missing parts of other coordinators' streams, and relays streams to nodes that lack
//! them.
//!
//! This module implements `docs/internals/protocol.md#catching-up`, without snapshots. A node may
//! see that others hold more of a stream than itself. If the missing part does not come in time,
//! the node asks one of the others with a `Fetch`. The answer is an ordinary append. The node that
//! was asked then relays the stream, and the row of its coordinator, for a while. So two nodes that
//! cannot reach each other, but both reach a third one, go on with about the delay of the detour.
//! Without the relay, every tick would cost a time-out. Records that the other node has only in its
//! log come one piece for each request, see `replay`.
//!
//! These machines do not decide which pieces exist, or how they are sent. `node` asks them what is
//! due, and does it.

use std::collections::BTreeMap;
use std::time::Duration;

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
    /// Counts the requests. It selects the holder to ask, so that a node does not ask a holder that
    /// stays silent for ever.
    attempts: usize,
    /// The stream has been cut: no node sends the missing part unless it is asked.
    is_cut: bool,
    /// How far the stream was held when it was last compared, after it was cut.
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
}

/// A third node relays the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Relay {
    from: NodeId,
    renew_at: Monotonic,
}

/// The node to ask for a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ask {
    /// This node: its append did not join on, or it relays the stream.
    Node(NodeId),
    /// The node at this place in the list of nodes that may hold more. After the last place the
    /// list begins again.
    Holder(usize),
}

impl Lag {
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

    /// Notes that others hold the stream up to `furthest`, and this node up to `received`.
    pub(crate) fn on_progress(&mut self, furthest: Hlc, received: Hlc, now: Monotonic) {
        // A stream that is cut comes one piece for each request, so the next one is due at once.
        let has_come_on = self.is_cut && std::mem::replace(&mut self.received, received) < received;
        if self
            .behind
            .is_some_and(|behind| received >= behind.target || has_come_on)
        {
            self.behind = None;
            self.attempts = 0;
        }
        if self.behind.is_none() && furthest > received {
            self.behind = Some(Behind {
                target: furthest,
                since: now,
                gap_from: None,
            });
        }
    }

    /// Notes that a piece from a peer's log has extended the stream. The missing part may take many
    /// more, so the backoff begins again with each.
    pub(crate) fn on_replayed(&mut self, now: Monotonic) {
        if let Some(behind) = &mut self.behind {
            behind.since = now;
            self.attempts = 0;
        }
    }

    /// Whether time alone can make a request due.
    pub(crate) fn is_waiting(&self) -> bool {
        self.behind.is_some() || self.relay.is_some()
    }

    /// Returns the node to ask, if a request is due. The next request is due after a further wait.
    ///
    /// `patience` is the measured time within which the coordinator should have answered.
    pub(crate) fn on_time(&mut self, now: Monotonic, patience: Duration, profile: &Profile) -> Option<Ask> {
        if let Some(behind) = self
            .behind
            .filter(|behind| now >= self.due_at(behind, patience, profile))
        {
            self.attempts += 1;
            self.behind = Some(Behind { since: now, ..behind });
            return Some(match behind.gap_from {
                Some(from) if self.attempts == 1 => Ask::Node(from),
                _ => Ask::Holder(self.attempts - 1),
            });
        }
        let relay = self.relay.filter(|relay| now >= relay.renew_at)?;
        self.relay = None;
        // An idle coordinator is silent for a whole tick. If that counted, a relay could go on for
        // ever beside a healthy link, and every record would arrive twice.
        let silence_max = profile.fetch_after.max(profile.idle_tick * 3 / 2);
        let is_cut_off = now.since(self.direct_at) >= silence_max;
        is_cut_off.then_some(Ask::Node(relay.from))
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
        let wait = match (behind.gap_from, self.attempts) {
            (Some(_), 0) => profile.gap_grace,
            (None, 0) if self.is_cut => profile.gap_grace,
            // A large record takes long to arrive. Each further request would send another copy,
            // which delays it more.
            (_, attempts) => profile.wait_after(profile.fetch_after.max(patience), attempts.saturating_sub(1) as u32),
        };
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

    #[test]
    fn what_others_hold_is_fetched_only_if_it_does_not_come_in_time() {
        let (mut lag, profile) = (Lag::default(), Profile::wan());
        lag.on_progress(hlc(9), hlc(3), ms(0));
        assert_eq!(lag.on_time(ms(249), PATIENCE, &profile), None);
        lag.on_progress(hlc(20), hlc(9), ms(249));
        assert_eq!(
            lag.on_time(ms(250), PATIENCE, &profile),
            None,
            "it came: the next wait begins anew"
        );
        assert_eq!(lag.on_time(ms(499), PATIENCE, &profile), Some(Ask::Holder(0)));
        assert_eq!(lag.on_time(ms(500), PATIENCE, &profile), None);
        assert_eq!(
            lag.on_time(ms(749), PATIENCE, &profile),
            Some(Ask::Holder(1)),
            "the next one is asked"
        );
    }

    #[test]
    fn a_hole_is_asked_of_who_is_heard_after_a_moment_of_grace() {
        let (mut lag, profile) = (Lag::default(), Profile::wan());
        lag.on_gap(node(2), hlc(5), ms(0));
        assert_eq!(lag.on_time(ms(9), PATIENCE, &profile), None);
        assert_eq!(lag.on_time(ms(10), PATIENCE, &profile), Some(Ask::Node(node(2))));
        assert_eq!(lag.on_time(ms(259), PATIENCE, &profile), None);
        assert_eq!(lag.on_time(ms(260), PATIENCE, &profile), Some(Ask::Holder(1)));
    }

    #[test]
    fn a_relay_is_renewed_until_the_coordinator_is_heard_again() {
        let (mut lag, profile) = (Lag::default(), Profile::wan());
        lag.on_relay_asked(node(3), ms(1000), &profile);
        assert_eq!(lag.on_time(ms(1999), PATIENCE, &profile), None);
        assert_eq!(lag.on_time(ms(2000), PATIENCE, &profile), Some(Ask::Node(node(3))));
        lag.on_relay_asked(node(3), ms(2000), &profile);
        lag.on_direct(ms(2900));
        assert_eq!(lag.on_time(ms(3000), PATIENCE, &profile), None);
        assert_eq!(lag.wake_at(PATIENCE, &profile), Monotonic::NEVER);
    }

    #[test]
    fn a_relay_ends_between_the_ticks_of_an_idle_coordinator() {
        let (mut lag, profile) = (Lag::default(), Profile::lan());
        lag.on_relay_asked(node(3), ms(1000), &profile);
        lag.on_direct(ms(1401));
        assert_eq!(lag.on_time(ms(1500), PATIENCE, &profile), None);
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
        let mut asked = None;
        for at in (0..=12).step_by(3) {
            lag.on_gap(node(1 + at as u32 % 2), hlc(9), ms(at));
            asked = asked.or(lag.on_time(ms(at), PATIENCE, &profile).map(|ask| (at, ask)));
        }
        assert_eq!(asked, Some((12, Ask::Node(node(1)))), "after a grace of 10 ms");
    }
}
