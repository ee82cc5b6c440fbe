//! Limits how much one node may have in flight to another.
//!
//! Every commit waits for the frames that nodes send each other in every tick. A controller that
//! takes every lost packet for congestion would hold them back on a link that only loses some
//! packets. Over a distance, CUBIC (RFC 9438) needs seconds to make up for one such packet, and a
//! replica falls behind for as long. So CUBIC is told of a loss only if there are other signs of
//! congestion, and its window has a floor. See `docs/internals/decisions.md#congestion-control`.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::congestion::{Controller, ControllerFactory, CubicConfig};
use quinn_proto::RttEstimator;

/// How many bytes may always be in flight: a packet in every tick of 5 ms over a round trip of 130
/// ms.
pub(super) const WINDOW_BYTES_MIN: u64 = 32 << 10;

/// A queue has formed on the way if round trips are longer than the shortest by one part in this
/// many.
const QUEUE_PARTS: u32 = 4;

/// A link without a queue is overloaded if it loses more than one byte in this many.
const LOSS_PARTS: u64 = 10;

/// About how many of the last bytes count for that.
const RECENT_BYTES: u64 = 256 << 10;

/// Makes the controllers of connections to nodes.
pub(super) struct Patient;

impl ControllerFactory for Patient {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(Tolerant {
            cubic: cubic(now, mtu, WINDOW_BYTES_MIN),
            signs: Signs::default(),
            route: Route::default(),
            in_flight: 0,
            mtu,
        })
    }
}

/// CUBIC in slow start.
fn cubic(now: Instant, mtu: u16, window: u64) -> Box<dyn Controller> {
    let mut config = CubicConfig::default();
    config.initial_window(window);
    Arc::new(config).build(now, mtu)
}

/// Whether a round trip shows that a queue has formed on the way.
fn has_queue(round_trip: Duration, shortest: Duration) -> bool {
    round_trip > shortest + shortest / QUEUE_PARTS
}

/// Tells a queue from a longer route: only a queue gets shorter when less is sent.
#[derive(Clone, Copy, Default)]
struct Route {
    /// The shortest round trip since the route last grew; `None` if it never has.
    shortest: Option<Duration>,
    trial: Option<Trial>,
}

/// What was seen since round trips became long.
#[derive(Clone, Copy, Default)]
struct Trial {
    /// The most bytes in flight, and the round trip with them.
    flight: u64,
    round_trip: Duration,
    /// Since when the window has been at most half of that.
    halved_at: Option<Instant>,
}

/// How many round trips a queue gets to drain, and the smoothed round trip to show it.
const DRAIN_ROUND_TRIPS: u32 = 4;

/// The signs of congestion beside a single loss.
#[derive(Clone, Copy, Default)]
struct Signs {
    has_queue: bool,
    /// Of the recent bytes, how many have arrived and how many were lost.
    arrived: u64,
    lost: u64,
}

impl Signs {
    fn count(&mut self, arrived: u64, lost: u64) {
        (self.arrived, self.lost) = (self.arrived + arrived, self.lost + lost);
        if self.arrived + self.lost > RECENT_BYTES {
            (self.arrived, self.lost) = (self.arrived / 2, self.lost / 2);
        }
    }

    fn is_congested(&self) -> bool {
        self.has_queue || self.is_lossy()
    }

    fn is_lossy(&self) -> bool {
        self.lost * LOSS_PARTS > self.arrived + self.lost
    }
}

/// CUBIC that ignores stray losses, and never has a window below [`WINDOW_BYTES_MIN`].
struct Tolerant {
    cubic: Box<dyn Controller>,
    signs: Signs,
    route: Route,
    in_flight: u64,
    mtu: u16,
}

impl Tolerant {
    /// Returns whether there is a queue. `shortest` is the shortest round trip of the connection.
    fn follow_route(&mut self, now: Instant, round_trip: Duration, shortest: Duration) -> bool {
        let (window, route) = (self.window(), &mut self.route);
        route.shortest = route.shortest.map(|known| known.min(round_trip));
        if !has_queue(round_trip, route.shortest.unwrap_or(shortest)) {
            route.trial = None;
            return false;
        }
        let trial = route.trial.get_or_insert_default();
        if self.in_flight >= trial.flight {
            (trial.flight, trial.round_trip) = (self.in_flight, round_trip);
        }
        // An overloaded link keeps its queue full at any of these windows.
        let is_halved = window <= WINDOW_BYTES_MIN.max(trial.flight / 2) && !self.signs.is_lossy();
        trial.halved_at = is_halved.then(|| trial.halved_at.unwrap_or(now));
        if trial
            .halved_at
            .is_none_or(|since| now < since + DRAIN_ROUND_TRIPS * round_trip)
        {
            return true;
        }
        let is_queue = round_trip < trial.round_trip - trial.round_trip / (2 * QUEUE_PARTS);
        if !is_queue {
            self.cubic = cubic(now, self.mtu, trial.flight.max(WINDOW_BYTES_MIN));
            route.shortest = Some(round_trip);
        }
        route.trial = None;
        is_queue
    }

    fn on_arrived(&mut self, now: Instant, bytes: u64, has_queue: bool) {
        self.signs.count(bytes, 0);
        self.signs.has_queue = has_queue;
        // The congestion is over. From below the floor, the window would not grow for seconds.
        if self.cubic.window() < WINDOW_BYTES_MIN && !self.signs.is_congested() {
            self.cubic = cubic(now, self.mtu, WINDOW_BYTES_MIN);
        }
    }
}

impl Controller for Tolerant {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.cubic.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        let has_queue = self.follow_route(now, rtt.get(), rtt.min());
        self.on_arrived(now, bytes, has_queue);
        self.cubic.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, largest_acked: Option<u64>) {
        self.in_flight = in_flight;
        self.cubic.on_end_acks(now, in_flight, app_limited, largest_acked);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        self.signs.count(0, lost_bytes);
        // Without a loss, a router has marked a packet.
        if is_persistent || lost_bytes == 0 || self.signs.is_congested() {
            self.cubic.on_congestion_event(now, sent, is_persistent, lost_bytes);
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.mtu = mtu;
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window().max(WINDOW_BYTES_MIN)
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        let cubic = self.cubic.clone_box();
        Box::new(Self { cubic, ..*self })
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
#[allow(
    clippy::disallowed_methods,
    reason = "the controller is told moments, and waits for none"
)]
mod tests {
    use super::*;

    const PACKET_BYTES: u64 = 1_200;
    const GROWN: u64 = 1 << 20;

    /// A controller that had a large window, after so many packets of each hundred were lost for a
    /// while.
    fn after(lost: u64, has_queue: bool) -> Tolerant {
        let (mut now, mut config) = (Instant::now(), CubicConfig::default());
        config.initial_window(GROWN);
        let mut controller = Tolerant {
            cubic: Arc::new(config).build(now, 1_200),
            signs: Signs::default(),
            route: Route::default(),
            in_flight: 0,
            mtu: 1_200,
        };
        for _ in 0..50 {
            now += Duration::from_millis(100);
            controller.on_arrived(now, (100 - lost) * PACKET_BYTES, has_queue);
            controller.on_congestion_event(now, now, false, lost * PACKET_BYTES);
        }
        controller
    }

    #[test]
    fn a_new_connection_keeps_the_floor_whatever_is_lost() {
        let now = Instant::now();
        let mut controller = Arc::new(Patient).build(now, 1_200);
        assert_eq!(controller.window(), WINDOW_BYTES_MIN);
        let later = now + Duration::from_secs(1);
        controller.on_congestion_event(later, later, true, GROWN);
        assert_eq!(controller.window(), WINDOW_BYTES_MIN);
    }

    /// The window of a sender that fills it, on a link that was 70 ms long and loses stray packets.
    fn window_with(round_trip_ms: impl Fn(u64) -> u64) -> u64 {
        let mut controller = after(1, false);
        let mut now = Instant::now();
        for _ in 0..100 {
            controller.in_flight = controller.window();
            let round_trip = Duration::from_millis(round_trip_ms(controller.in_flight));
            now += round_trip;
            let has_queue = controller.follow_route(now, round_trip, Duration::from_millis(70));
            controller.on_arrived(now, 200 * PACKET_BYTES, has_queue);
            controller.on_congestion_event(now, now, false, PACKET_BYTES);
        }
        controller.window()
    }

    #[test]
    fn a_longer_route_keeps_its_window_and_a_slower_one_does_not() {
        for ms in [95, 300] {
            assert_eq!(window_with(|_| ms), GROWN, "{ms} ms");
        }
        // At 1,000 bytes a millisecond, 70,000 fill the link.
        assert!((50_000..90_000).contains(&window_with(|flight| 70.max(flight / 1_000))));
    }

    #[test]
    fn jitter_is_no_queue() {
        let is_queue = |ms| has_queue(Duration::from_millis(ms), Duration::from_millis(80));
        assert_eq!([80, 100, 101].map(is_queue), [false, false, true]);
    }

    #[test]
    fn stray_losses_leave_the_window_as_it_is() {
        assert_eq!([1, 5].map(|lost| after(lost, false).window()), [GROWN; 2]);
    }

    #[test]
    fn a_queue_many_losses_or_marks_shrink_the_window_down_to_what_every_tick_needs() {
        for (lost, has_queue) in [(1, true), (20, false), (100, false), (0, false)] {
            assert_eq!(after(lost, has_queue).window(), WINDOW_BYTES_MIN, "{lost}, {has_queue}");
        }
    }

    #[test]
    fn the_window_grows_from_the_floor_once_the_queue_is_gone() {
        let mut controller = after(1, true);
        for has_queue in [true, false] {
            controller.on_arrived(Instant::now(), PACKET_BYTES, has_queue);
            assert_eq!(controller.cubic.window() < WINDOW_BYTES_MIN, has_queue);
        }
    }
}
