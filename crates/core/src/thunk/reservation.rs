//! Reservations: on data that many clients write, a staged transaction that was stale waits for its
//! turn. The one that has waited longest goes first.
//!
//! All reservations of a group are in one value under a key of the system. So one read finds them,
//! and none is left behind, because each write of the value drops those that have expired. See
//! `docs/internals/protocol.md#staged-transactions`.
//!
//! Seniority decides the order. It is the timestamp of a transaction's first reservation, so it
//! rests on what replicas have seen and not on what a client says. A guarded transaction yields to
//! every senior reservation that covers a key which it writes. So the most senior transaction finds
//! its keys unchanged from its next run on, however many others there are. Each transaction becomes
//! the most senior one in time. An open transaction yields to the reservations that are older than
//! it. Transactions with declared keys do not look at reservations: they never fail because of
//! them, and may make a staged transaction stale again. Tests: here, and `tests/staged/`.

use std::collections::BTreeSet;

use crate::encoding::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::cost::Metered;
use super::{Evaluation, Thunk};
use crate::codec;
use crate::groups::keys::{reservations_of, reserving_group};
use crate::id::{GroupId, TransactionId};
use crate::key::{Key, KeyRange, RESERVATIONS, Value};
use crate::limits::{RESERVATION_BYTES_MAX, RESERVATION_MAX, RESERVATIONS_MAX};
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Abort, Footprint};

/// Reserves keys and ranges for a staged transaction, and replaces what it had reserved. Without
/// keys and ranges it ends the reservation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reserve {
    /// The staged transaction that holds the reservation.
    pub holder: TransactionId,
    /// The keys to reserve.
    pub keys: Vec<Key>,
    /// The ranges to reserve.
    pub ranges: Vec<KeyRange>,
    /// How long the reservation lasts, in milliseconds of timestamp time; at most
    /// [`RESERVATION_MAX`].
    pub lasts_ms: u64,
}

/// All reservations, the most senior first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Reservations {
    all: Vec<Reservation>,
}

/// What one staged transaction has reserved.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Reservation {
    /// The timestamp since which the transaction waits.
    pub since: Timestamp,
    /// The staged transaction that holds it.
    pub holder: TransactionId,
    /// The time at which the reservation ends.
    pub until: Hlc,
    keys: Vec<Key>,
    ranges: Vec<KeyRange>,
}

impl Thunk for Reserve {
    const NAME: &'static str = "plimsoll.reserve";
    const VERSION: u32 = 2;
    /// The timestamp since which the transaction counts as waiting.
    type Output = Timestamp;

    fn footprint(&self) -> Footprint {
        Footprint::new().write_all(self.lists())
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Timestamp, Abort> {
        let (now, mut lists) = (evaluation.now(), Vec::new());
        for key in self.lists() {
            let stored = evaluation.get(&key)?;
            lists.push((key, Reservations::decode(stored.as_ref(), now.hlc)?));
        }
        let all = Reservations::merged(lists.iter().map(|(_, list)| list.clone()));
        let since = all.own(self.holder).map_or(now, |own| own.since);
        let until = now
            .hlc
            .plus(std::time::Duration::from_millis(self.lasts_ms).min(RESERVATION_MAX));
        let reservation = Reservation {
            since,
            holder: self.holder,
            until: all.turn_ends(self.holder).map_or(until, |ends| until.min(ends)),
            keys: self
                .keys
                .iter()
                .filter(|key| reserving_group(key).is_none())
                .cloned()
                .collect(),
            ranges: self.ranges.clone(),
        };
        for (key, mut list) in lists {
            list.release(self.holder);
            if !self.is_release() {
                list.add(reservation.clone())?;
            }
            match list.encode() {
                Some(value) => evaluation.put(&key, value)?,
                None => evaluation.delete(&key)?,
            }
        }
        Ok(since)
    }
}

impl Reserve {
    /// The keys of the lists that it changes. With groups, each keeps the reservations of its own
    /// keys, and the keys of a [`Reserve`] include those of the lists that it is for.
    fn lists(&self) -> BTreeSet<Key> {
        let mut lists: BTreeSet<_> = self
            .keys
            .iter()
            .filter_map(reserving_group)
            .map(Reservations::key_in)
            .collect();
        if lists.is_empty() {
            lists.insert(Reservations::key());
        }
        lists
    }

    /// Whether it only ends a reservation.
    pub fn is_release(&self) -> bool {
        self.ranges.is_empty() && self.keys.iter().all(|key| reserving_group(key).is_some())
    }

    /// What ends this reservation.
    #[must_use]
    pub fn release(mut self) -> Self {
        self.keys.retain(|key| reserving_group(key).is_some());
        (self.ranges, self.lasts_ms) = (Vec::new(), 0);
        self
    }
}

impl Reservations {
    /// The key under which all reservations are stored.
    pub fn key() -> Key {
        Key::new(RESERVATIONS)
    }

    /// The key of a group's reservations.
    pub fn key_in(group: GroupId) -> Key {
        match group {
            GroupId::FIRST => Self::key(),
            _ => reservations_of(group),
        }
    }

    /// Whether reservations are stored under `key`.
    pub fn is_under(key: &Key) -> bool {
        key.as_bytes() == RESERVATIONS || reserving_group(key).is_some()
    }

    /// The reservations of several groups.
    pub fn merged(lists: impl Iterator<Item = Self>) -> Self {
        let mut all: Vec<_> = lists.flat_map(|list| list.all).collect();
        all.sort_by_key(Reservation::seniority);
        all.dedup_by_key(|reservation| reservation.holder);
        Self { all }
    }

    /// Decodes the value under [`Reservations::key`], and keeps the reservations that hold at
    /// `now`.
    ///
    /// # Errors
    ///
    /// These bytes are no reservations.
    pub fn decode(stored: Option<&Value>, now: Hlc) -> Result<Self, Abort> {
        let Some(stored) = stored else {
            return Ok(Self::default());
        };
        let decoded = codec::decode_plain(stored.as_bytes());
        let mut reservations: Self =
            decoded.map_err(|error| Abort::Malformed(format!("the reservations at {}: {error}", Self::key())))?;
        reservations.all.retain(|reservation| reservation.until > now);
        Ok(reservations)
    }

    /// The reservations in `view` that hold at `now`.
    pub(super) fn read(view: &mut Metered<'_>, now: Hlc) -> Result<Self, Abort> {
        let found = view.get(&Self::key())?;
        Self::decode(found.map(|versioned| versioned.value).as_ref(), now)
    }

    /// The value to store. `None` if there are no reservations.
    pub(super) fn encode(&self) -> Option<Value> {
        if self.all.is_empty() {
            return None;
        }
        let mut bytes = Vec::new();
        codec::encode_plain(self, &mut bytes);
        Some(Value::new(bytes))
    }

    /// Removes the reservation of `holder`. Returns whether there was one.
    pub(super) fn release(&mut self, holder: TransactionId) -> bool {
        let before = self.all.len();
        self.all.retain(|reservation| reservation.holder != holder);
        self.all.len() < before
    }

    fn add(&mut self, reservation: Reservation) -> Result<(), Abort> {
        let bytes = reservation.bytes();
        if bytes > RESERVATION_BYTES_MAX {
            return Err(Abort::TooLarge {
                what: "the reservation".into(),
                bytes: bytes as u64,
                limit: RESERVATION_BYTES_MAX as u64,
            });
        }
        if self.all.len() >= RESERVATIONS_MAX {
            return Err(Abort::Refused(format!(
                "{RESERVATIONS_MAX} staged transactions hold reservations already: try again when some have ended"
            )));
        }
        self.all.push(reservation);
        self.all.sort_by_key(Reservation::seniority);
        Ok(())
    }

    /// Finds the most senior reservation that covers one of `keys` and to which `holder` yields. A
    /// holder with a reservation yields to those that are senior to it. A holder without one yields
    /// to all.
    pub fn in_the_way<'a>(
        &'a self,
        holder: Option<TransactionId>,
        keys: &'a [Key],
    ) -> Option<(&'a Reservation, &'a Key)> {
        let mut senior = self.seniors(holder);
        senior.find_map(|reservation| Some((reservation, keys.iter().find(|key| reservation.covers(key))?)))
    }

    /// The most senior reservation that overlaps that of `holder` and is senior to it. Its holder
    /// has its turn first.
    pub fn ahead_of(&self, holder: TransactionId) -> Option<&Reservation> {
        let own = self.own(holder)?;
        let mut senior = self.seniors(Some(holder));
        senior.find(|reservation| reservation.overlaps(own))
    }

    /// The reservation of `holder`.
    pub fn own(&self, holder: TransactionId) -> Option<&Reservation> {
        self.all.iter().find(|reservation| reservation.holder == holder)
    }

    /// The time at which the turn of `holder` ends, if it has its turn now. If it reserves again,
    /// it keeps its place, but the others do not wait longer for it.
    fn turn_ends(&self, holder: TransactionId) -> Option<Hlc> {
        let own = self.own(holder)?;
        self.ahead_of(holder).is_none().then_some(own.until)
    }

    fn seniors(&self, holder: Option<TransactionId>) -> impl Iterator<Item = &Reservation> {
        let is_other = move |reservation: &&Reservation| Some(reservation.holder) != holder;
        self.all.iter().take_while(is_other)
    }
}

impl Reservation {
    fn seniority(&self) -> (Timestamp, TransactionId) {
        (self.since, self.holder)
    }

    /// The abort of a transaction that yields to this reservation because it writes `key`.
    pub(super) fn refusal(&self, key: &Key) -> Abort {
        Abort::Reserved {
            key: key.clone(),
            by: self.holder,
            until: self.until,
        }
    }

    fn covers(&self, key: &Key) -> bool {
        self.keys.contains(key) || self.ranges.iter().any(|range| range.contains(key))
    }

    fn overlaps(&self, other: &Self) -> bool {
        let meet = |one: &KeyRange, two: &KeyRange| {
            let is_before = |one: &KeyRange, two: &KeyRange| one.end().is_some_and(|end| end <= two.start());
            !one.is_empty() && !two.is_empty() && !is_before(one, two) && !is_before(two, one)
        };
        self.keys.iter().any(|key| other.covers(key))
            || other.keys.iter().any(|key| self.covers(key))
            || self
                .ranges
                .iter()
                .any(|range| other.ranges.iter().any(|other| meet(range, other)))
    }

    /// About how many bytes it takes, without the parts that every reservation has.
    fn bytes(&self) -> usize {
        const PER_KEY_BYTES: usize = 8;
        let ends = self
            .ranges
            .iter()
            .flat_map(|range| [Some(range.start()), range.end()])
            .flatten();
        let keys = self.keys.iter().chain(ends);
        keys.map(|key| key.as_bytes().len() + PER_KEY_BYTES).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::NodeId;

    fn id(number: u8) -> TransactionId {
        TransactionId::from_parts(1_800_000_000_000, [number; 10])
    }

    fn hlc(bits: u64) -> Hlc {
        Hlc::from_bits(bits)
    }

    fn reservation(number: u8, since: u64, keys: &[&str], ranges: &[KeyRange]) -> Reservation {
        Reservation {
            since: Timestamp {
                hlc: hlc(since),
                node: NodeId::new(1),
            },
            holder: id(number),
            until: hlc(100 + since),
            keys: keys.iter().map(|key| Key::from(*key)).collect(),
            ranges: ranges.to_vec(),
        }
    }

    fn three() -> Reservations {
        let mut reservations = Reservations::default();
        let late = reservation(2, 20, &["b", "c"], &[]);
        let early = reservation(1, 10, &["a", "b"], &[]);
        let range = reservation(3, 30, &[], &[KeyRange::prefix("c".into())]);
        for one in [late, early, range] {
            reservations.add(one).unwrap();
        }
        reservations
    }

    #[test]
    fn who_has_waited_longest_goes_first_and_who_holds_nothing_last() {
        let reservations = three();
        let keys = [Key::from("b")];
        let in_the_way = |holder| reservations.in_the_way(holder, &keys).map(|(found, _)| found.holder);
        assert_eq!(in_the_way(None), Some(id(1)));
        assert_eq!(in_the_way(Some(id(2))), Some(id(1)));
        assert_eq!(in_the_way(Some(id(1))), None);
        assert_eq!(
            in_the_way(Some(id(9))),
            Some(id(1)),
            "one that has expired holds nothing"
        );
        let keys = [Key::from("c1")];
        assert_eq!(
            reservations.in_the_way(None, &keys).map(|(found, _)| found.holder),
            Some(id(3))
        );
        assert_eq!(reservations.in_the_way(None, &[Key::from("d")]), None);
    }

    #[test]
    fn a_turn_comes_when_no_senior_one_shares_a_key_or_a_range() {
        let mut reservations = three();
        let ahead = |reservations: &Reservations, number| reservations.ahead_of(id(number)).map(|found| found.holder);
        assert_eq!(ahead(&reservations, 1), None);
        assert_eq!(ahead(&reservations, 2), Some(id(1)));
        assert_eq!(
            ahead(&reservations, 3),
            Some(id(2)),
            "a key of another lies in its range"
        );
        assert!(reservations.release(id(1)) && !reservations.release(id(1)));
        assert_eq!(ahead(&reservations, 2), None);
    }

    #[test]
    fn what_has_expired_is_not_there_any_more() {
        let stored = three().encode().unwrap();
        let at = |bits| Reservations::decode(Some(&stored), hlc(bits)).unwrap();
        assert_eq!(at(50), three());
        assert!(at(110).own(id(1)).is_none() && at(110).own(id(2)).is_some());
        assert_eq!(at(130), Reservations::default());
        assert_eq!(Reservations::default().encode(), None);
        assert!(Reservations::decode(Some(&Value::from("no")), hlc(1)).is_err());
    }

    #[test]
    fn too_many_reservations_and_one_that_is_too_large_are_refused() {
        let mut reservations = Reservations::default();
        let long = "k".repeat(RESERVATION_BYTES_MAX);
        assert!(matches!(
            reservations.add(reservation(0, 1, &[&long], &[])),
            Err(Abort::TooLarge { .. })
        ));
        for number in 0..RESERVATIONS_MAX {
            reservations.add(reservation(number as u8, 1, &["a"], &[])).unwrap();
        }
        assert!(matches!(
            reservations.add(reservation(255, 1, &["a"], &[])),
            Err(Abort::Refused(_))
        ));
    }
}
