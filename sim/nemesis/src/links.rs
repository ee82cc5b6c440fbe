//! The links between machines: which of them carry nothing, lose a share, or are slow, each
//! direction by itself.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use plimsoll_workload::random::{Seed, Stream};

/// The number of a machine, which is also the last part of its address.
pub(crate) type Host = u8;

/// One end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Machine(Host),
    /// A client: its links are sound unless [`Links::admit_clients`] says otherwise.
    Client,
}

/// What holds for some links until it is lifted.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Condition {
    /// The machine that sends; absent: any.
    pub(crate) from: Option<Host>,
    /// The machine that receives; absent: any.
    pub(crate) to: Option<Host>,
    /// The share of the datagrams that is lost, 0 to 1.
    pub(crate) loss: f64,
    pub(crate) delay: Duration,
}

/// What becomes of a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Lost,
    /// It arrives after this time.
    Arrives(Duration),
}

/// The state of all links.
pub(crate) struct Links(Mutex<State>);

struct State {
    conditions: Vec<(u64, Condition)>,
    next: u64,
    /// The only machine that clients reach; absent: all.
    admitting: Option<Host>,
    random: Stream,
    /// Whether datagrams go past the proxies.
    is_direct: bool,
    /// Those between the three regions to which the machines are dealt in turn.
    round_trips: [Duration; 3],
}

/// A condition that holds until this is dropped.
#[must_use = "the condition is lifted when this is dropped"]
pub(crate) struct Imposed {
    links: Arc<Links>,
    number: u64,
}

impl Condition {
    fn holds(&self, from: Host, to: Host) -> bool {
        self.from.is_none_or(|sender| sender == from) && self.to.is_none_or(|receiver| receiver == to)
    }
}

impl Links {
    /// All links are sound.
    pub(crate) fn new(seed: Seed) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State {
            conditions: Vec::new(),
            next: 0,
            admitting: None,
            random: seed.stream("nemesis.links"),
            is_direct: false,
            round_trips: Default::default(),
        })))
    }

    /// Deals the machines to three regions, with these round trips between the first two, the first and
    /// the last, and the last two.
    pub(crate) fn across(seed: Seed, round_trips: [Duration; 3]) -> Arc<Self> {
        let links = Self::new(seed);
        links.state().round_trips = round_trips;
        links
    }

    /// Links without proxies. They cost nothing, and no condition holds for them.
    pub(crate) fn direct() -> Arc<Self> {
        let links = Self::new(Seed(0));
        links.state().is_direct = true;
        links
    }

    /// Whether datagrams go past the proxies.
    pub(crate) fn is_direct(&self) -> bool {
        self.state().is_direct
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Each change is one step, so what a panicking thread leaves is whole.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets a condition hold. Of several for one link all hold together.
    pub(crate) fn impose(self: &Arc<Self>, condition: Condition) -> Imposed {
        assert!((0.0..=1.0).contains(&condition.loss), "a share: {condition:?}");
        let mut state = self.state();
        let number = state.next;
        state.next += 1;
        state.conditions.push((number, condition));
        Imposed {
            links: Arc::clone(self),
            number,
        }
    }

    /// Lets clients reach this machine alone, or all machines.
    pub(crate) fn admit_clients(&self, only: Option<Host>) {
        self.state().admitting = only;
    }

    /// What becomes of the next datagram on a link.
    pub(crate) fn fate(&self, from: End, to: End) -> Fate {
        let mut state = self.state();
        let (from, to) = match (from, to) {
            (End::Machine(from), End::Machine(to)) => (from, to),
            (End::Client, End::Machine(host)) | (End::Machine(host), End::Client) => {
                return match state.admitting.is_none_or(|only| only == host) {
                    true => Fate::Arrives(Duration::ZERO),
                    false => Fate::Lost,
                };
            }
            (End::Client, End::Client) => return Fate::Lost,
        };
        let [one, other] = [from, to].map(|host| (host as usize + 2) % 3);
        let mut delay = match one == other {
            true => Duration::ZERO,
            false => state.round_trips[one + other - 1] / 2,
        };
        let State { conditions, random, .. } = &mut *state;
        for (_, condition) in conditions.iter().filter(|(_, condition)| condition.holds(from, to)) {
            if random.chance(condition.loss) {
                return Fate::Lost;
            }
            delay += condition.delay;
        }
        Fate::Arrives(delay)
    }
}

impl Drop for Imposed {
    fn drop(&mut self) {
        self.links
            .state()
            .conditions
            .retain(|(number, _)| *number != self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT_ONCE: Fate = Fate::Arrives(Duration::ZERO);

    fn condition(from: Option<Host>, to: Option<Host>, loss: f64, delay_ms: u64) -> Condition {
        Condition {
            from,
            to,
            loss,
            delay: Duration::from_millis(delay_ms),
        }
    }

    #[test]
    fn conditions_hold_for_their_direction_until_they_are_lifted() {
        let links = Links::new(Seed(1));
        let fate = |from, to| links.fate(End::Machine(from), End::Machine(to));
        let cut = links.impose(condition(Some(1), None, 1.0, 0));
        let slow = links.impose(condition(Some(2), Some(1), 0.0, 30));
        let slower = links.impose(condition(None, Some(1), 0.0, 20));
        assert_eq!((fate(1, 2), fate(1, 3), fate(3, 2)), (Fate::Lost, Fate::Lost, AT_ONCE));
        assert_eq!(fate(2, 1), Fate::Arrives(Duration::from_millis(50)));
        drop(slow);
        assert_eq!(fate(2, 1), Fate::Arrives(Duration::from_millis(20)));
        assert_eq!(
            links.fate(End::Client, End::Machine(1)),
            AT_ONCE,
            "clients are not concerned"
        );
        drop((cut, slower));
        assert_eq!((fate(1, 2), fate(2, 1)), (AT_ONCE, AT_ONCE));
    }

    #[test]
    fn a_share_is_lost() {
        let links = Links::new(Seed(2));
        let _lossy = links.impose(condition(None, None, 0.2, 0));
        let fates = (0..10_000).map(|_| links.fate(End::Machine(1), End::Machine(2)));
        let lost = fates.filter(|fate| *fate == Fate::Lost).count();
        assert!((1_800..2_200).contains(&lost), "{lost}");
    }

    #[test]
    fn clients_can_be_kept_to_one_machine() {
        let links = Links::new(Seed(3));
        links.admit_clients(Some(2));
        assert_eq!(links.fate(End::Client, End::Machine(1)), Fate::Lost);
        assert_eq!(links.fate(End::Machine(1), End::Client), Fate::Lost);
        assert_eq!(links.fate(End::Client, End::Machine(2)), AT_ONCE);
        assert_eq!(links.fate(End::Machine(1), End::Machine(2)), AT_ONCE);
        links.admit_clients(None);
        assert_eq!(links.fate(End::Client, End::Machine(1)), AT_ONCE);
    }
}
