//! A coordinator without clients promises ahead of its clock, so that other nodes need not wait for
//! it.
//!
//! Every commit waits for a promise of every coordinator, even of those that have nothing to issue.
//! While only other nodes have clients, a coordinator without clients promises that it will issue
//! nothing for a while. The other nodes do not wait for it during that time, even if it dies.
//!
//! Invariant I-2 holds as before: a promise ahead raises the clock that timestamps come from. So
//! the first transaction after it gets a timestamp that lies ahead. The next promises of the other
//! coordinators reach that timestamp, so it takes one round trip more at most. The promise says how
//! far ahead of the clock it lies, so other nodes do not take it for the reading of a clock.
//! So does a promise with the standing lead, which is never longer than that of parking.

use std::time::Duration;

use super::config::Profile;
use plimsoll_core::time::{Hlc, Monotonic, WallTime};

/// A coordinator counts as needed for this many times `active_for` after its last client: 10 s.
/// With a shorter time, clients that call every second or two would often pay the additional round
/// trip.
const NEEDED_TIMES: u32 = 10;

/// Whether this coordinator is needed, and how far ahead it has promised.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Parking {
    /// Until when it counts as needed, because a client has recently asked it for a timestamp.
    needed_until: Monotonic,
    /// Until when other coordinators count as needed. This time is shorter, so two coordinators are
    /// never parked for each other.
    others_until: Monotonic,
    /// The last promise that lay ahead of the clock.
    promised: Hlc,
}

impl Parking {
    /// Notes that a client needs a timestamp of this node.
    pub(crate) fn on_needed(&mut self, now: Monotonic, profile: &Profile) {
        remember(&mut self.needed_until, now, profile.active_for * NEEDED_TIMES);
    }

    /// Notes that a client has needed a timestamp of another node.
    pub(crate) fn on_other_needed(&mut self, now: Monotonic, profile: &Profile) {
        remember(&mut self.others_until, now, profile.active_for / 2);
    }

    /// How far ahead of the clock to promise. None for a coordinator that has clients, and if no
    /// other coordinator has any.
    pub(crate) fn lead(&self, now: Monotonic, profile: &Profile) -> Option<Duration> {
        let is_parked = self.needed_until <= now && now < self.others_until;
        is_parked.then(|| profile.lead_max())
    }

    /// Notes a promise. Returns how far it deliberately lies ahead of the clock, in milliseconds.
    pub(crate) fn on_promised(&mut self, promise: Hlc, wall: WallTime, lead: Option<Duration>) -> u32 {
        if lead.is_none() && self.ahead(wall).is_zero() {
            return 0;
        }
        self.promised = promise;
        u32::try_from(self.ahead(wall).as_millis()).unwrap_or(u32::MAX)
    }

    /// How far ahead of the clock a timestamp would lie that is issued now.
    fn ahead(&self, wall: WallTime) -> Duration {
        Duration::from_millis(self.promised.unix_millis().saturating_sub(wall.unix_millis()))
    }
}

fn remember(until: &mut Monotonic, now: Monotonic, lasts: Duration) {
    if !lasts.is_zero() {
        *until = now.plus(lasts);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(ms: u64) -> Monotonic {
        Monotonic(10_000_000 + ms * 1_000)
    }

    #[test]
    fn who_has_had_no_client_for_a_while_stands_back_if_others_have() {
        let (mut parking, profile) = (Parking::default(), Profile::lan());
        assert_eq!(parking.lead(at(0), &profile), None, "nobody has clients");
        parking.on_other_needed(at(0), &profile);
        assert_eq!(parking.lead(at(1), &profile), Some(profile.clock_offset_max / 2));
        parking.on_needed(at(2), &profile);
        assert_eq!(parking.lead(at(3), &profile), None);
        parking.on_other_needed(at(9_900), &profile);
        assert_eq!(parking.lead(at(10_001), &profile), None);
        assert!(parking.lead(at(10_002), &profile).is_some());
        assert_eq!(
            parking.lead(at(10_400), &profile),
            None,
            "the others have none any more"
        );
    }

    #[test]
    fn two_that_lose_their_clients_at_once_do_not_stand_back_for_each_other() {
        let profile = Profile::lan();
        let (mut one, mut other) = (Parking::default(), Parking::default());
        for (ms, has_first, has_second) in [(0, true, true), (300, true, false), (310, false, true)] {
            for (parking, is_own, is_other) in [(&mut one, has_first, has_second), (&mut other, has_second, has_first)]
            {
                if is_own {
                    parking.on_needed(at(ms), &profile);
                }
                if is_other {
                    parking.on_other_needed(at(ms + 100), &profile);
                }
            }
        }
        let stands = |parking: &Parking, ms| parking.lead(at(ms), &profile).is_some();
        assert!((0..15_000).all(|ms| !stands(&one, ms) || !stands(&other, ms)));
    }

    #[test]
    fn what_is_promised_ahead_is_declared_until_the_clock_has_come_there() {
        let mut parking = Parking::default();
        let wall = |ms| WallTime((Hlc::ZERO.unix_millis() + ms) * 1_000);
        let promise = |ms| Hlc::from_unix_millis(Hlc::ZERO.unix_millis() + ms);
        assert_eq!(
            parking.on_promised(promise(1_003), wall(1_000), None),
            0,
            "a clock that follows others"
        );
        assert_eq!(parking.on_promised(promise(1_250), wall(1_000), Some(SECOND / 4)), 250);
        assert_eq!(parking.on_promised(promise(1_250).next(), wall(1_100), None), 150);
        assert_eq!([1_249, 1_251].map(|ms| parking.ahead(wall(ms)).as_millis()), [1, 0]);
        assert_eq!(parking.on_promised(promise(1_260), wall(1_260), None), 0);
    }
}
