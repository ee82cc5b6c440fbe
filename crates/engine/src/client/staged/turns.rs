//! How a transaction reserves keys, keeps its place among the reservations, and waits for its turn.

use std::time::Duration;

use super::{Ask, Course, Staging, Told};
use crate::client::{admit, arguments};
use plimsoll_core::groups::GroupSet;
use plimsoll_core::key::{Key, KeyRange};
use plimsoll_core::limits::RESERVATION_MAX;
use plimsoll_core::record::marks::Mark;
use plimsoll_core::thunk::{Reservations, Reserve};
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Footprint, Outcome, Settlement, ThunkId};
use plimsoll_protocol::{Query, ReadMode};

impl Course {
    /// Waits until no reservation that is older than this open transaction covers `key`.
    pub(super) async fn await_seniors(&mut self, key: &Key, yielded: Timestamp) {
        let (since, mut mode) = (self.since.unwrap_or(yielded), ReadMode::After(yielded));
        let mut looks = Looks::default();
        loop {
            self.part(self.staging.look_every).await;
            let (at, reservations) = self
                .look(mode, self.groups_of(&Footprint::new().read(key.clone())))
                .await;
            let in_the_way = reservations.in_the_way(None, std::slice::from_ref(key));
            if in_the_way.is_none_or(|(reservation, _)| reservation.since >= since) {
                return;
            }
            mode = looks.after(at, &self.staging);
        }
    }

    /// Reserves keys and ranges, and waits until no senior reservation overlaps them. Returns the
    /// snapshot with which to continue. It also continues without a reservation if there are too
    /// many others, if this one is too large, or if it has expired.
    pub(super) async fn take_turn(&mut self, keys: Vec<Key>, ranges: Vec<KeyRange>) -> ReadMode {
        let mut ends: Option<Hlc> = None;
        loop {
            let Settlement { effective, outcome, .. } = self.reserve(keys.clone(), ranges.clone()).await;
            if ends.is_some_and(|ends| ends <= effective.hlc.plus(self.staging.reservation / 4)) {
                // The renewal was late, or nearly so. Far from the replicas a look shows a snapshot
                // so old that every renewal would be, and each would cost the place in the order.
                self.lengthen_reservation();
            }
            let mut mode = ReadMode::After(effective);
            let (mut looks, mut is_first_look) = (Looks::default(), true);
            loop {
                let (at, reservations) = self.look(mode, self.reserved_in).await;
                mode = looks.after(at, &self.staging);
                let Some(own) = reservations.own(self.holder) else {
                    if is_first_look {
                        if matches!(outcome, Outcome::Committed(_)) {
                            self.lengthen_reservation();
                        }
                        self.pause_longer().await;
                        return mode;
                    }
                    // The reservation expired before it was renewed. Now it is the last in the
                    // order.
                    break;
                };
                if reservations.ahead_of(self.holder).is_none() {
                    self.turn_ends = Some(own.until);
                    return mode;
                }
                ends = Some(own.until);
                if own.until <= at.plus(self.staging.reservation / 2) {
                    // If the reservation is renewed in time, it keeps its place. It then has
                    // about half of its length left when its turn comes, or more.
                    break;
                }
                self.part(self.staging.look_every).await;
                is_first_look = false;
            }
        }
    }

    pub(super) fn lengthen_reservation(&mut self) {
        tracing::debug!("a reservation was too short; the next one lasts longer");
        self.staging.reservation = self.staging.reservation.saturating_mul(2).min(RESERVATION_MAX);
    }

    /// The reservations in a snapshot: those of these groups, if there are groups.
    async fn look(&self, mode: ReadMode, groups: GroupSet) -> (Hlc, Reservations) {
        let query = match groups.is_empty() {
            true => Query::keys([Reservations::key()]),
            false => Query::keys(groups.iter().map(Reservations::key_in)),
        };
        let Told::Rows(at, answer) = self.mailbox.ask(Ask::Read(mode, query)).await else {
            unreachable!("a driver answers a read of no certain snapshot with rows")
        };
        // If the bytes are no reservations, the next guarded transaction reports it, because it
        // reads them too.
        let lists = answer.keys.into_iter().flatten();
        (
            at,
            Reservations::merged(lists.filter_map(|found| Reservations::decode(Some(&found.value), at).ok())),
        )
    }

    /// Reserves keys and ranges, and replaces what was reserved.
    pub(super) async fn reserve(&mut self, mut keys: Vec<Key>, ranges: Vec<KeyRange>) -> Settlement {
        let touched = Footprint::new()
            .read_all(keys.iter().cloned())
            .scan_all(ranges.iter().cloned());
        self.reserved_in = self.reserved_in.and(self.groups_of(&touched));
        keys.extend(self.reserved_in.iter().map(|group| Mark::Reservations(group).key()));
        let reserve = Reserve {
            holder: self.holder,
            keys,
            ranges,
            lasts_ms: u64::try_from(self.staging.reservation.as_millis()).unwrap_or(u64::MAX),
        };
        let id = self.holder.attempt(self.reservations);
        self.reservations += 1;
        let encoded =
            arguments(&reserve).expect("keys, ranges and numbers have an encoding, as the guards of them had");
        let reservation = admit(&self.registry, id, ThunkId::of::<Reserve>(), encoded);
        let reservation = reservation.expect("it holds less than the transaction that was stale");
        let settlement = self.submit(reservation).await;
        self.has_reserved |= matches!(settlement.outcome, Outcome::Committed(_));
        settlement
    }
}

/// The snapshots at which a transaction has looked whether its turn has come.
#[derive(Default)]
struct Looks {
    last: Hlc,
    /// About how long that one has stayed the same.
    stood: Duration,
}

impl Looks {
    /// How to read after a look at `at`. A node that is cut off shows one snapshot for ever, in
    /// which no reservation ends. It cannot answer a strict read.
    fn after(&mut self, at: Hlc, staging: &Staging) -> ReadMode {
        self.stood += staging.look_every.max(Duration::from_millis(1));
        if std::mem::replace(&mut self.last, at) != at {
            self.stood = Duration::ZERO;
        } else if self.stood > staging.reservation {
            self.stood = Duration::ZERO;
            return ReadMode::Strict;
        }
        ReadMode::After(Timestamp::last_at(at))
    }
}
