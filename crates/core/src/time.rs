//! Time: hybrid timestamps, the clock that issues them, and the two clocks that every step gets.
//!
//! A node never reads a clock by itself. Every step receives [`Now`], which holds two clocks: the
//! wall clock for timestamps, which may be wrong, step and drift, and a monotonic clock for
//! time-outs. [`HybridClock`] is `hlc-gen`'s generator on its manual source, with a *ceiling* on
//! top. The ceiling is a durable bound above which the node neither issues, promises nor
//! acknowledges. After a restart the node starts from it.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::encoding::{Decode, Encode, encode_large};
use bincode::enc::Encoder;
use bincode::error::EncodeError;
use hlc_gen::{HlcGenerator, HlcTimestamp};
use serde::{Deserialize, Serialize};

use crate::id::NodeId;

/// Bits of an [`Hlc`] that count within one millisecond.
const COUNTER_BITS: u32 = 22;
/// Milliseconds from the Unix epoch to 2024-01-01, where an [`Hlc`] begins to count.
const HLC_EPOCH_UNIX_MILLIS: u64 = 1_704_067_200_000;

/// A hybrid logical clock value: 42 bits of milliseconds since 2024-01-01 and a counter of 22 bits.
///
/// Bounds (positions, promises, watermarks) are values of this type. A bound covers every timestamp
/// at or below it, of any node.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Hlc(u64);

impl Encode for Hlc {
    #[inline(always)]
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        encode_large(self.0, encoder)
    }
}

impl Hlc {
    /// Below every timestamp.
    pub const ZERO: Self = Self(0);
    /// Above every timestamp. A coordinator promises this value when it will never issue again in
    /// its epoch.
    pub const MAX: Self = Self(u64::MAX);

    /// The value with these 64 bits.
    pub const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    /// The 64 bits, ordered as the value.
    pub const fn bits(self) -> u64 {
        self.0
    }

    /// The first value of a millisecond since the Unix epoch; [`Hlc::ZERO`] before 2024, and
    /// [`Hlc::MAX`] from the spring of 2163 on.
    pub const fn from_unix_millis(millis: u64) -> Self {
        Self(bits_of_millis(millis.saturating_sub(HLC_EPOCH_UNIX_MILLIS) as u128))
    }

    /// Milliseconds since the Unix epoch.
    pub const fn unix_millis(self) -> u64 {
        (self.0 >> COUNTER_BITS) + HLC_EPOCH_UNIX_MILLIS
    }

    /// The counter within the millisecond.
    pub const fn counter(self) -> u64 {
        self.0 & ((1 << COUNTER_BITS) - 1)
    }

    /// The value just above. [`Hlc::MAX`] stays as it is.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The value just below. [`Hlc::ZERO`] stays as it is.
    pub const fn prev(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    /// The value this much later, with the same counter; at most [`Hlc::MAX`].
    pub const fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(bits_of_millis(duration.as_millis())))
    }

    /// The value this much earlier, with the same counter; at least [`Hlc::ZERO`].
    pub const fn minus(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(bits_of_millis(duration.as_millis())))
    }
}

#[doc(hidden)]
impl Hlc {
    /// The milliseconds since the start of 2024, and the counter, which is mostly small.
    pub const fn parts(self) -> (u64, u64) {
        (self.0 >> COUNTER_BITS, self.counter())
    }

    /// The value with these [parts](Hlc::parts). `None` if one of them is too large.
    pub fn from_parts(millis: u64, counter: u64) -> Option<Self> {
        let value = Self(millis << COUNTER_BITS | counter);
        (value.parts() == (millis, counter)).then_some(value)
    }
}

/// So many milliseconds in the bits of an [`Hlc`]; all ones if they do not fit.
const fn bits_of_millis(millis: u128) -> u64 {
    match millis >> (u64::BITS - COUNTER_BITS) {
        0 => (millis as u64) << COUNTER_BITS,
        _ => u64::MAX,
    }
}

/// Shows `milliseconds.counter` since 2024-01-01, or `max`.
impl fmt::Display for Hlc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::MAX => f.write_str("max"),
            _ => write!(f, "{}.{}", self.0 >> COUNTER_BITS, self.counter()),
        }
    }
}

impl fmt::Debug for Hlc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A text that is no bound.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid snapshot bound; use the `at` of a read, such as 58912345678.3")]
pub struct NoBound(String);

/// Reads what `Display` shows, except `max`.
impl FromStr for Hlc {
    type Err = NoBound;

    fn from_str(text: &str) -> Result<Self, NoBound> {
        let parsed = text.split_once('.').and_then(|(millis, counter)| {
            let millis = Self::ZERO.plus(Duration::from_millis(millis.parse().ok()?));
            millis.0.checked_add(counter.parse().ok()?).map(Self)
        });
        // A number that is too large would become another value.
        parsed
            .filter(|hlc| hlc.to_string() == text)
            .ok_or_else(|| NoBound(text.to_owned()))
    }
}

/// The identity and the place of a transaction: totally ordered and unique.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Serialize, Deserialize)]
pub struct Timestamp {
    /// When, by the coordinator's hybrid clock.
    pub hlc: Hlc,
    /// The coordinator that issued it; breaks ties.
    pub node: NodeId,
}

impl Encode for Timestamp {
    #[inline(always)]
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.hlc.encode(encoder)?;
        self.node.encode(encoder)
    }
}

impl Timestamp {
    /// Above every timestamp at `hlc` and below all later ones. This is the bound of a snapshot at
    /// `hlc`.
    pub const fn last_at(hlc: Hlc) -> Self {
        Self { hlc, node: NodeId::MAX }
    }

    /// The highest timestamp below this one.
    #[doc(hidden)]
    pub fn prev(self) -> Self {
        match self.node.number().checked_sub(1).map(NodeId::new) {
            Some(node) => Self { node, ..self },
            None => Self::last_at(self.hlc.prev()),
        }
    }
}

/// A timestamp of the first node, for tests.
#[cfg(test)]
pub const fn at(count: u64) -> Timestamp {
    Timestamp {
        hlc: Hlc::from_bits(count),
        node: NodeId::new(1),
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.hlc, self.node)
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A text that is no timestamp.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid timestamp; use one that the database returned, such as 58912345678.3@n1")]
pub struct NoTimestamp(String);

/// Reads what `Display` shows.
impl FromStr for Timestamp {
    type Err = NoTimestamp;

    fn from_str(text: &str) -> Result<Self, NoTimestamp> {
        let parsed = text.split_once("@n").and_then(|(hlc, node)| {
            let node = NodeId::new(node.parse().ok()?);
            Some(Self {
                hlc: hlc.parse().ok()?,
                node,
            })
        });
        parsed
            .filter(|timestamp| timestamp.to_string() == text)
            .ok_or_else(|| NoTimestamp(text.to_owned()))
    }
}

/// A reading of the wall clock: microseconds since the Unix epoch. It may be wrong, and it may go
/// back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct WallTime(pub u64);

impl WallTime {
    /// Whole milliseconds since the Unix epoch.
    pub const fn unix_millis(self) -> u64 {
        self.0 / 1000
    }
}

/// A reading of the monotonic clock: microseconds since some moment of this run. It never goes
/// back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Monotonic(pub u64);

impl Monotonic {
    /// A moment that never comes.
    pub const NEVER: Self = Self(u64::MAX);

    /// The moment this much later.
    pub const fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration.as_micros() as u64))
    }

    /// The moment this much earlier, but at least the first one.
    pub const fn minus(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration.as_micros() as u64))
    }

    /// The time from `earlier` to this moment; zero if `earlier` is not earlier.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

/// The readings of both clocks that a step gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Now {
    /// For timestamps.
    pub wall: WallTime,
    /// For time-outs.
    pub monotonic: Monotonic,
}

/// The hybrid clock of one node. It issues strictly increasing values, at most up to its ceiling.
///
/// Invariant I-2: nothing at or below a value once issued is issued again, also not after a
/// restart. For this, every value is at most the ceiling, the ceiling is durable before it is used,
/// and a restart begins above it.
pub struct HybridClock {
    generator: HlcGenerator<hlc_gen::source::ManualClock>,
    ceiling: Hlc,
}

/// A position from elsewhere was refused, because it lies too far above the node's own wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the position {position} is {ahead_ms} ms ahead of this node's clock")]
pub struct AheadOfClock {
    /// The refused position.
    pub position: Hlc,
    /// By how much it is ahead, in milliseconds.
    pub ahead_ms: u64,
}

impl HybridClock {
    /// A clock that issues only above `floor`, and nothing at all before
    /// [`HybridClock::raise_ceiling`]. After a restart, `floor` is the durable ceiling. For a new
    /// node it is [`Hlc::ZERO`].
    pub fn new(floor: Hlc) -> Self {
        let generator = HlcGenerator::manual(0);
        let clock = Self {
            generator,
            ceiling: floor,
        };
        clock.raise_to(floor);
        clock
    }

    /// The durable bound of everything issued, promised and acknowledged.
    pub fn ceiling(&self) -> Hlc {
        self.ceiling
    }

    /// Raises the ceiling. `ceiling` must already be durable. A lower one changes nothing.
    pub fn raise_ceiling(&mut self, ceiling: Hlc) {
        self.ceiling = self.ceiling.max(ceiling);
    }

    /// The last value issued or observed.
    #[inline]
    pub fn last(&self) -> Hlc {
        Hlc(self.generator.timestamp().as_u64())
    }

    /// Returns the next value. It is above all issued and observed ones, and not below the wall
    /// clock.
    ///
    /// When the counter is used up, it carries into the milliseconds. So a wall clock that stands
    /// still or lies far back stops no node.
    ///
    /// Returns `None` if the value would pass the ceiling. The caller then waits until the ceiling
    /// has been raised.
    pub fn issue(&mut self, wall: WallTime) -> Option<Hlc> {
        if self.last().max(Hlc::from_unix_millis(wall.unix_millis())).next() > self.ceiling {
            return None;
        }
        self.generator.set_current_timestamp(wall.unix_millis() as i64);
        let issued = match self.generator.next_timestamp() {
            Some(issued) => Hlc(issued.as_u64()),
            None => {
                let carried = self.last().next();
                self.raise_to(carried);
                carried
            }
        };
        assert!(
            issued <= self.ceiling,
            "I-2: issued {issued} above the ceiling {}",
            self.ceiling
        );
        Some(issued)
    }

    /// Returns a value that is `lead` ahead of the wall clock, for a promise. From now on, nothing
    /// is issued at or below it.
    ///
    /// Returns `None` if the value would pass the ceiling.
    pub fn promise_ahead(&mut self, wall: WallTime, lead: Duration) -> Option<Hlc> {
        let ahead = Hlc::from_unix_millis(wall.unix_millis()).plus(lead);
        let promise = ahead.max(self.last().next());
        if promise > self.ceiling {
            return None;
        }
        self.raise_to(promise);
        Some(promise)
    }

    /// Notes a position from elsewhere, so that the next issued value lies above it. [`Hlc::MAX`],
    /// the promise of a coordinator that has finished, is no reading of a clock and is ignored.
    ///
    /// # Errors
    ///
    /// The position is more than `offset_max` ahead of `wall`. Nothing has changed.
    pub fn observe(&mut self, position: Hlc, wall: WallTime, offset_max: Duration) -> Result<(), AheadOfClock> {
        if position == Hlc::MAX || position <= self.last() {
            return Ok(());
        }
        let ahead_ms = position.unix_millis().saturating_sub(wall.unix_millis());
        if u128::from(ahead_ms) > offset_max.as_millis() {
            return Err(AheadOfClock { position, ahead_ms });
        }
        self.raise_to(position);
        Ok(())
    }

    /// Raises the clock to the start of an epoch, however far ahead that is, because a majority has
    /// agreed on it.
    pub fn begin_epoch(&mut self, start: Hlc) {
        self.raise_to(start);
    }

    /// Sets the state of the generator to `position` if that is higher.
    fn raise_to(&self, position: Hlc) {
        if position <= self.last() {
            return;
        }
        if position.counter() == 0 {
            self.generator.set_current_timestamp(position.unix_millis() as i64);
            self.generator.next_timestamp();
        } else if let Ok(told) = HlcTimestamp::try_from(position.prev().0) {
            // The generator adds one to the counter that it gets, so it gets the value below.
            self.generator.set_current_timestamp(0);
            let _ = self.generator.update(&told);
        }
        assert_eq!(self.last(), position);
    }
}

impl Clone for HybridClock {
    fn clone(&self) -> Self {
        let clock = Self {
            generator: HlcGenerator::manual(0),
            ceiling: self.ceiling,
        };
        clock.raise_to(self.last());
        clock
    }
}

impl fmt::Debug for HybridClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HybridClock")
            .field("last", &self.last())
            .field("ceiling", &self.ceiling)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = HLC_EPOCH_UNIX_MILLIS + 1_000_000;

    fn at(ms: u64) -> WallTime {
        WallTime((START_MS + ms) * 1000)
    }

    fn clock_with_ceiling(ms: u64) -> HybridClock {
        let mut clock = HybridClock::new(Hlc::ZERO);
        clock.raise_ceiling(Hlc::from_unix_millis(START_MS + ms));
        clock
    }

    #[test]
    fn issues_increase_even_when_the_wall_clock_goes_back() {
        let mut clock = clock_with_ceiling(1000);
        let mut last = Hlc::ZERO;
        for wall in [at(5), at(5), at(3), at(900), at(0)] {
            let issued = clock.issue(wall).expect("below the ceiling");
            assert!(issued > last);
            last = issued;
        }
        assert_eq!(last.unix_millis(), START_MS + 900);
    }

    #[test]
    fn nothing_is_issued_above_the_ceiling() {
        let mut clock = clock_with_ceiling(10);
        assert!(clock.issue(at(9)).is_some());
        assert_eq!(clock.issue(at(11)), None);
        clock.raise_ceiling(Hlc::from_unix_millis(START_MS + 20));
        assert!(clock.issue(at(11)).is_some());
    }

    #[test]
    fn a_restarted_clock_begins_above_its_ceiling() {
        let mut clock = clock_with_ceiling(2000);
        let last = clock.issue(at(1)).expect("below the ceiling");
        let mut restarted = HybridClock::new(clock.ceiling());
        assert_eq!(restarted.issue(at(2)), None, "the old ceiling is used up");
        restarted.raise_ceiling(Hlc::from_unix_millis(START_MS + 4000));
        let issued = restarted.issue(at(2)).expect("below the new ceiling");
        assert!(issued > clock.ceiling() && issued > last);
    }

    #[test]
    fn a_counter_that_is_used_up_carries_into_the_milliseconds() {
        let mut clock = clock_with_ceiling(10_000);
        let last_of_its_ms = Hlc::from_unix_millis(START_MS + 501).prev();
        clock.begin_epoch(last_of_its_ms);
        let issued = clock.issue(at(0)).expect("the wall clock lies half a second back");
        assert_eq!(issued, Hlc::from_unix_millis(START_MS + 501));
        assert!(clock.issue(at(0)).expect("below the ceiling") > issued);
    }

    #[test]
    fn observing_moves_the_clock_forward_but_not_beyond_the_offset() {
        let mut clock = clock_with_ceiling(10_000);
        let near = Hlc::from_unix_millis(START_MS + 400);
        let far = Hlc::from_unix_millis(START_MS + 600);
        let limit = Duration::from_millis(500);
        assert_eq!(clock.observe(near, at(0), limit), Ok(()));
        assert!(clock.issue(at(0)).expect("below the ceiling") > near);
        assert_eq!(
            clock.observe(far, at(0), limit),
            Err(AheadOfClock {
                position: far,
                ahead_ms: 600
            })
        );
        assert!(clock.last() < far);
        assert_eq!(clock.observe(Hlc::MAX, at(0), limit), Ok(()));
        assert!(clock.last() < far, "a finished coordinator's promise moves no clock");
    }

    #[test]
    fn a_clone_issues_what_the_original_would() {
        let mut clock = clock_with_ceiling(10_000);
        for (wall, observed) in [(at(1), 1), (at(2), 77), (at(80), 3)] {
            clock
                .observe(
                    Hlc::from_unix_millis(START_MS + observed).next(),
                    at(0),
                    Duration::from_secs(1),
                )
                .expect("near");
            clock.issue(wall);
            let mut twin = clock.clone();
            assert_eq!(twin.last(), clock.last());
            assert_eq!(twin.issue(at(0)), clock.clone().issue(at(0)));
        }
    }

    #[test]
    fn a_place_is_read_as_it_is_displayed_and_nothing_else_is() {
        for hlc in [
            Hlc::ZERO,
            Hlc::from_unix_millis(1_800_000_000_123).next(),
            Hlc::from_bits(u64::MAX - 1),
        ] {
            assert_eq!(hlc.to_string().parse(), Ok(hlc));
            let node = NodeId::new(3);
            let timestamp = Timestamp { hlc, node };
            assert_eq!(timestamp.to_string().parse(), Ok(timestamp));
        }
        for text in [
            "",
            "1",
            "1.",
            ".1",
            "1.4194304",
            "99999999999999.0",
            "01.0",
            "-1.0",
            "max",
        ] {
            assert_eq!(text.parse::<Hlc>(), Err(NoBound(text.into())));
        }
        for text in ["1.0", "1.0@n", "1.0@n01", "1@n1"] {
            assert_eq!(text.parse::<Timestamp>(), Err(NoTimestamp(text.into())));
        }
    }
}
