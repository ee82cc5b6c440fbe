//! How a transaction reserves keys, keeps its position among the reservations, and waits for its
//! turn.
//!
//! Reservations are leases in a queue that is ordered by seniority. Nobody notifies a waiter, so it
//! polls the queue, and renews its lease while it waits. They only prevent starvation: guards keep
//! a transaction correct without them. See `docs/internals/protocol.md#staged-transactions`.

use std::time::Duration;

use super::{Ask, Course, Staging, Told};
use crate::client::{admit, arguments};
use plimsoll_core::groups::GroupSet;
use plimsoll_core::groups::keys::reservations_of;
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::limits::RESERVATION_MAX;
use plimsoll_core::thunk::{Reservations, Reserve};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Footprint, Outcome, Settlement, ThunkId};
use plimsoll_protocol::{Query, ReadMode};

/// How the wait under one reservation has ended.
enum WaitEnd {
    /// No senior reservation overlaps it any more.
    Turn { expires_at: Hlc, next_read: ReadMode },
    /// The first poll did not find it, because it was refused or had already expired.
    NeverSeen { next_read: ReadMode },
    /// It has used up half of its length, or has expired between two polls.
    RenewalDue { expires_at: Hlc },
}

impl Course {
    /// Waits until no reservation that is older than this open transaction covers `key`, for which
    /// the attempt at `yielded_at` has yielded.
    pub(super) async fn await_seniors(&mut self, key: &Key, yielded_at: Timestamp) {
        assert!(!self.has_reserved, "only a transaction with stages reserves");
        let first_attempt = self.since.expect("an attempt has ended, since it has yielded");

        let mut poller = Poller::after(yielded_at);
        loop {
            self.sleep_with_jitter(self.staging.look_every).await;
            let groups = self.groups_of(&Footprint::new().read(key.clone()));
            let (snapshot, reservations) = self.read_reservations(poller.next_read, groups).await;
            let Some((most_senior, _)) = reservations.in_the_way(None, std::slice::from_ref(key)) else {
                return;
            };
            if most_senior.since >= first_attempt {
                // A retry has the seniority of its first attempt. If it waited for younger
                // reservations too, a steady stream of them would starve it.
                return;
            }
            poller.on_snapshot(snapshot, &self.staging);
        }
    }

    /// Reserves keys and ranges, and waits until no senior reservation overlaps them. Returns the
    /// snapshot with which to continue. It also continues without a reservation if there are too
    /// many others, if this one is too large, or if it has expired.
    pub(super) async fn take_turn(&mut self, keys: Vec<Key>, ranges: Vec<KeyRange>) -> ReadMode {
        assert!(self.attempts > 0, "a transaction reserves only after a stale attempt");
        assert!(self.turn_ends.is_none(), "the previous turn ended with its attempt");

        let mut previous_expiry: Option<Hlc> = None;
        loop {
            let reserved = self.reserve(keys.clone(), ranges.clone()).await;
            let safety_margin = self.staging.reservation / 4;
            if previous_expiry.is_some_and(|expiry| expiry <= reserved.effective.hlc.plus(safety_margin)) {
                // The renewal was late, or nearly so. Far from the replicas a poll shows a snapshot
                // so old that every renewal would be late, and each would lose the position in the
                // queue.
                self.lengthen_reservation();
            }

            match self.wait_in_queue(reserved.effective).await {
                WaitEnd::Turn { expires_at, next_read } => {
                    self.turn_ends = Some(expires_at);
                    return next_read;
                }
                WaitEnd::NeverSeen { next_read } => {
                    if matches!(reserved.outcome, Outcome::Committed(_)) {
                        // The reservation was granted, but expired before its holder could read
                        // it. Another one of the same length would do the same.
                        self.lengthen_reservation();
                    }
                    // The next run is optimistic again, so it backs off like one that never
                    // reserved.
                    self.pause_longer().await;
                    return next_read;
                }
                WaitEnd::RenewalDue { expires_at } => previous_expiry = Some(expires_at),
            }
        }
    }

    /// Polls the reservations, starting behind the request for a reservation at `reserved_at`.
    async fn wait_in_queue(&mut self, reserved_at: Timestamp) -> WaitEnd {
        let mut poller = Poller::after(reserved_at);
        let mut last_seen_expiry: Option<Hlc> = None;
        loop {
            let (snapshot, reservations) = self.read_reservations(poller.next_read, self.reserved_in).await;
            poller.on_snapshot(snapshot, &self.staging);
            let next_read = poller.next_read;

            let Some(own) = reservations.own(self.holder) else {
                return match last_seen_expiry {
                    None => WaitEnd::NeverSeen { next_read },
                    // The reservation expired before it was renewed, so its renewal will be the
                    // last in the queue.
                    Some(expires_at) => WaitEnd::RenewalDue { expires_at },
                };
            };
            let expires_at = own.until;
            assert!(expires_at > snapshot, "expired reservations are dropped when read");

            if reservations.ahead_of(self.holder).is_none() {
                return WaitEnd::Turn { expires_at, next_read };
            }
            if expires_at <= snapshot.plus(self.staging.reservation / 2) {
                // A reservation that is renewed before it expires keeps its position. Renewing at
                // half of its length also leaves about that much for the run when its turn comes.
                return WaitEnd::RenewalDue { expires_at };
            }
            last_seen_expiry = Some(expires_at);
            self.sleep_with_jitter(self.staging.look_every).await;
        }
    }

    /// Doubles the length of later reservations, up to the limit.
    pub(super) fn lengthen_reservation(&mut self) {
        tracing::debug!("a reservation was too short; the next one lasts longer");
        let doubled = self.staging.reservation.saturating_mul(2);
        self.staging.reservation = doubled.min(RESERVATION_MAX);
    }

    /// Returns a snapshot's timestamp, and the reservations that hold at that time. `groups` is
    /// empty in a database without groups.
    async fn read_reservations(&self, mode: ReadMode, groups: GroupSet) -> (Hlc, Reservations) {
        assert!(
            matches!(mode, ReadMode::After(_) | ReadMode::Strict),
            "a poll names no fixed snapshot, which might have been collected"
        );
        let query = if groups.is_empty() {
            Query::keys([Reservations::key()])
        } else {
            Query::keys(groups.iter().map(Reservations::key_in))
        };
        let Told::Rows(snapshot, rows) = self.mailbox.ask(Ask::Read(mode, query)).await else {
            unreachable!("a driver answers a read of no fixed snapshot with rows")
        };

        // A value that cannot be decoded counts as no reservations. The next guarded transaction
        // reads the same value, and reports the error to the caller.
        let stored = rows.keys.into_iter().flatten();
        let lists = stored.filter_map(|row| Reservations::decode(Some(&row.value), snapshot).ok());
        (snapshot, Reservations::merged(lists))
    }

    /// Replaces this holder's reservation by one of these keys and ranges. With none of either, it
    /// releases the reservation.
    pub(super) async fn reserve(&mut self, mut keys: Vec<Key>, ranges: Vec<KeyRange>) -> Settlement {
        let touched = Footprint::new()
            .read_all(keys.iter().cloned())
            .scan_all(ranges.iter().cloned());
        // Each group stores its own reservations. The request also goes to the groups of earlier
        // ones, where those would otherwise block other transactions until they expire.
        self.reserved_in = self.reserved_in.and(self.groups_of(&touched));
        keys.extend(self.reserved_in.iter().map(reservations_of));
        let reserve = Reserve {
            holder: self.holder,
            keys,
            ranges,
            lasts_ms: u64::try_from(self.staging.reservation.as_millis()).unwrap_or(u64::MAX),
        };

        // Each request needs an id of its own, because a repeated id gets its first outcome.
        let id = self.holder.attempt(self.reservations);
        self.reservations += 1;
        let encoded =
            arguments(&reserve).expect("keys, ranges and numbers have an encoding, as the guards of them had");
        let reservation = admit(&self.registry, id, ThunkId::of::<Reserve>(), encoded);
        let reservation = reservation.expect("it holds less than the transaction that was stale");

        let settlement = self.submit(reservation).await;
        if matches!(settlement.outcome, Outcome::Committed(_)) {
            self.has_reserved = true;
        }
        settlement
    }
}

/// Chooses the snapshot of each poll, so that a waiter never goes back in time, and notices a
/// replica that has stalled.
struct Poller {
    next_read: ReadMode,
    last_snapshot: Hlc,
    /// About how long polls have returned `last_snapshot`. The client has no clock, so this is the
    /// sum of the intervals between them.
    stalled_for: Duration,
}

impl Poller {
    /// The first poll sees the transaction at `timestamp`.
    fn after(timestamp: Timestamp) -> Self {
        Self {
            next_read: ReadMode::After(timestamp),
            last_snapshot: Hlc::default(),
            stalled_for: Duration::ZERO,
        }
    }

    fn on_snapshot(&mut self, snapshot: Hlc, staging: &Staging) {
        self.next_read = ReadMode::After(Timestamp::last_at(snapshot));
        if snapshot != self.last_snapshot {
            self.last_snapshot = snapshot;
            self.stalled_for = Duration::ZERO;
            return;
        }

        // The interval may be configured as zero, and the sum must still grow.
        self.stalled_for += staging.look_every.max(Duration::from_millis(1));
        if self.stalled_for > staging.reservation {
            // A partitioned node serves one snapshot for ever, in which no reservation expires. It
            // cannot answer a strict read, so such a read makes the driver turn to another node.
            self.next_read = ReadMode::Strict;
            self.stalled_for = Duration::ZERO;
        }
    }
}
