//! The network between the nodes. It decides how long each frame takes, and which frames are lost,
//! repeated, delayed or cut off.
//!
//! A frame takes the time of its bytes on the link, half a round trip and some jitter. On one link,
//! frames arrive in the order in which they were sent. There are two exceptions: the scenario may
//! hold back some frames, or send all in a stream, where each waits for those before it. The
//! network sees only sizes and moments. It counts every fault that happens.

use plimsoll_workload::random::{Seed, Stream};

use crate::cost::us;
use crate::scenario::{Place, Scenario, SlowPart, Transport};
use crate::topology::Topology;

/// The most bytes of frames in one packet of QUIC.
pub(crate) const DATAGRAM_BYTES_MAX: usize = 1_400;

/// All links of a world.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    node_count: usize,
    /// The links from each node to each other node, by rows.
    links: Vec<Link>,
    faults: Faults,
    transport: Transport,
    jitter_us: f64,
    /// Nanoseconds for a byte; 0 without a limit.
    byte_ns: f64,
    counts: NetworkCounts,
    /// For each cut of the scenario, how many frames it has lost.
    cut_frames: Vec<u64>,
}

/// What has happened to the frames so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetworkCounts {
    /// Frames sent.
    pub frames: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Frames lost by chance. In a stream they are sent again.
    pub lost: u64,
    /// Frames lost because their link was cut.
    pub cut: u64,
    /// Frames that arrive twice.
    pub duplicated: u64,
    /// Frames held back.
    pub held_back: u64,
    /// Frames that arrive once more, much later.
    pub late: u64,
    /// Frames on a link that was slow.
    pub slow: u64,
    /// Frames that arrive before one that was sent earlier on the same link.
    pub overtaking: u64,
}

/// The moments at which a frame arrives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Arrival {
    /// The first arrival; `None` if the frame is lost.
    pub first_us: Option<u64>,
    /// The second arrival, if the frame arrives twice.
    pub second_us: Option<u64>,
    /// Another arrival, much later, if there is one.
    pub late_us: Option<u64>,
}

#[derive(Clone, Debug)]
struct Link {
    one_way_us: u64,
    /// The cuts of the link, each with its number in the scenario.
    cuts: Vec<(usize, Window)>,
    /// Whether it is cut for good, by a fault that the scenario does not list.
    is_severed: bool,
    /// When the link is slow, and how many times as long a frame takes then.
    slows: Vec<(Window, f64)>,
    /// When the link is poor, with the probability of a loss and the microseconds that it adds.
    poor: Vec<(Window, f64, u64)>,
    /// When the last byte of all frames so far leaves.
    free_at_ns: u64,
    /// The bytes of all frames so far.
    bytes: u64,
    /// When the last frame arrives that was not held back.
    last_us: u64,
    /// When the last frame arrives that was held back.
    last_held_us: u64,
    jitter: Stream,
    loss: Stream,
    duplication: Stream,
    reordering: Stream,
    lateness: Stream,
}

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    from_us: u64,
    until_us: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Faults {
    window: Window,
    loss: f64,
    duplicate: f64,
    reorder: f64,
    reorder_extra_us: u64,
    late: f64,
    late_us_max: u64,
}

impl Window {
    fn new(from_s: f64, until_s: Option<f64>) -> Self {
        Self {
            from_us: us(from_s * 1e3),
            until_us: until_s.map_or(u64::MAX, |until_s| us(until_s * 1e3)),
        }
    }

    fn contains(self, time_us: u64) -> bool {
        (self.from_us..self.until_us).contains(&time_us)
    }
}

impl Network {
    /// The network of a scenario; `topology` is that of the same scenario.
    pub(crate) fn new(scenario: &Scenario, topology: &Topology, seed: Seed) -> Self {
        let node_count = topology.node_count();
        let mut links = Vec::with_capacity(node_count * node_count);
        for from in 0..node_count {
            for to in 0..node_count {
                links.push(Link::new(scenario, topology, from, to, seed));
            }
        }
        let faults = &scenario.faults;
        let bandwidth = scenario.world.network.bandwidth_mbit_per_s;
        Self {
            node_count,
            links,
            faults: Faults {
                window: Window::new(faults.from_s, faults.until_s),
                loss: faults.loss,
                duplicate: faults.duplicate,
                reorder: faults.reorder,
                reorder_extra_us: us(faults.reorder_extra_ms),
                late: faults.late,
                late_us_max: us(faults.late_ms_max),
            },
            transport: scenario.world.network.transport,
            jitter_us: scenario.world.network.jitter_ms * 1e3,
            byte_ns: if bandwidth > 0.0 { 8_000.0 / bandwidth } else { 0.0 },
            counts: NetworkCounts::default(),
            cut_frames: vec![0; faults.cut.len()],
        }
    }

    /// Takes a frame of `bytes` bytes at `at_us`, and returns when it arrives. The frames of one
    /// link must come in the order of their moments.
    pub(crate) fn send(&mut self, at_us: u64, from: usize, to: usize, bytes: usize) -> Arrival {
        let link = &mut self.links[from * self.node_count + to];
        let counts = &mut self.counts;
        counts.frames += 1;
        counts.bytes += bytes as u64;
        link.bytes += bytes as u64;
        link.free_at_ns = link.free_at_ns.max(at_us * 1_000) + (bytes as f64 * self.byte_ns) as u64;
        // Jitter is also drawn for lost frames. So one more fault does not change the delays of all
        // other frames.
        let jitter_us = if self.jitter_us > 0.0 {
            (link.jitter.exponential() * self.jitter_us) as u64
        } else {
            0
        };
        let mut one_way_us = link.one_way_us + jitter_us;
        if let Some((_, factor)) = link.slows.iter().find(|(window, _)| window.contains(at_us)) {
            counts.slow += 1;
            one_way_us = (one_way_us as f64 * factor) as u64;
        }
        let mut faults = self.faults.window.contains(at_us).then_some(self.faults);
        for (_, loss, delay_us) in link.poor.iter().filter(|(window, ..)| window.contains(at_us)) {
            let faults = faults.get_or_insert_default();
            faults.loss += loss * (1.0 - faults.loss);
            one_way_us += delay_us;
            counts.slow += u64::from(*delay_us > 0);
        }
        let in_time_us = link.free_at_ns.div_ceil(1_000) + one_way_us;
        if let Some((number, _)) = link.cuts.iter().find(|(_, cut)| cut.contains(at_us)) {
            counts.cut += 1;
            self.cut_frames[*number] += 1;
            return Arrival::default();
        }
        if link.is_severed {
            counts.cut += 1;
            return Arrival::default();
        }
        let Some(faults) = faults else {
            return link.in_order(in_time_us, counts);
        };
        if self.transport == Transport::Stream || self.transport == Transport::Quic && bytes > DATAGRAM_BYTES_MAX {
            return link.in_stream(in_time_us, &faults, counts);
        }
        if link.loss.chance(faults.loss) {
            counts.lost += 1;
            return Arrival::default();
        }
        let mut arrival = if link.reordering.chance(faults.reorder) {
            counts.held_back += 1;
            let held_us = in_time_us + 1 + link.reordering.below(faults.reorder_extra_us.max(1));
            link.last_held_us = link.last_held_us.max(held_us);
            Arrival {
                first_us: Some(held_us),
                ..Arrival::default()
            }
        } else {
            link.in_order(in_time_us, counts)
        };
        if link.duplication.chance(faults.duplicate) {
            counts.duplicated += 1;
            let late_us = link.duplication.below(2 * link.one_way_us + 1);
            arrival.second_us = arrival.first_us.map(|first_us| first_us + late_us);
        }
        if link.lateness.chance(faults.late) {
            counts.late += 1;
            let late_us = link.lateness.below(faults.late_us_max.max(1));
            arrival.late_us = arrival.first_us.map(|first_us| first_us + late_us);
        }
        arrival
    }

    /// Returns when a message arrives that the machine itself sends at `at_us`; `None` if the link
    /// is cut.
    pub(crate) fn word_arrives(&self, at_us: u64, from: usize, to: usize) -> Option<u64> {
        let link = &self.links[from * self.node_count + to];
        let is_cut = link.is_severed || link.cuts.iter().any(|(_, cut)| cut.contains(at_us));
        (!is_cut).then_some(at_us + link.one_way_us)
    }

    /// Cuts a link in one direction, for good.
    pub(crate) fn sever(&mut self, from: usize, to: usize) {
        self.links[from * self.node_count + to].is_severed = true;
    }

    /// Makes a link lossy or slow in one direction, from `from_us` on and for good.
    pub(crate) fn degrade(&mut self, from: usize, to: usize, from_us: u64, loss: f64, delay_us: u64) {
        let until_us = u64::MAX;
        let link = &mut self.links[from * self.node_count + to];
        link.poor.push((Window { from_us, until_us }, loss, delay_us));
    }

    /// When the last frame arrives that is on its way over this link.
    pub(crate) fn drained_us(&self, from: usize, to: usize) -> u64 {
        self.links[from * self.node_count + to].last_us
    }

    /// For each cut of the scenario, how many frames it has lost.
    pub(crate) fn cut_frames(&self) -> &[u64] {
        &self.cut_frames
    }

    /// For each node, how long the busiest link from it has carried bytes, in microseconds.
    pub(crate) fn busy_us(&self) -> Vec<u64> {
        let most = |links: &[Link]| links.iter().map(|link| link.bytes).max().unwrap_or(0);
        let nodes = self.links.chunks(self.node_count);
        nodes
            .map(|links| (most(links) as f64 * self.byte_ns / 1e3) as u64)
            .collect()
    }

    /// What has happened so far.
    pub(crate) fn counts(&self) -> NetworkCounts {
        self.counts
    }
}

impl Link {
    fn new(scenario: &Scenario, topology: &Topology, from: usize, to: usize, seed: Seed) -> Self {
        let is_at = |place: &Place, node: usize| topology.nodes_at(place).contains(&node);
        let joins =
            |one, other, both| is_at(one, from) && is_at(other, to) || both && is_at(other, from) && is_at(one, to);
        let cuts = scenario.faults.cut.iter().enumerate();
        let cuts = cuts.filter(|(_, cut)| joins(&cut.from, &cut.to, cut.both));
        let poor = scenario.faults.link.iter();
        let poor = poor.filter(|link| joins(&link.from, &link.to, link.both));
        let of_links = scenario.faults.slow.iter().filter(|slow| slow.part == SlowPart::Link);
        let slows = of_links.filter(|slow| is_at(&slow.place, from) || is_at(&slow.place, to));
        let stream = |concern: &str| seed.stream(&format!("network.{concern}.{from}.{to}"));
        Self {
            one_way_us: us(topology.one_way_ms(from, to)),
            cuts: cuts
                .map(|(number, cut)| (number, Window::new(cut.from_s, cut.until_s)))
                .collect(),
            slows: slows
                .map(|slow| (Window::new(slow.from_s, Some(slow.until_s)), slow.factor))
                .collect(),
            poor: poor
                .map(|link| (Window::new(link.from_s, link.until_s), link.loss, us(link.delay_ms)))
                .collect(),
            is_severed: false,
            free_at_ns: 0,
            bytes: 0,
            last_us: 0,
            last_held_us: 0,
            jitter: stream("delay"),
            loss: stream("loss"),
            duplication: stream("duplicate"),
            reordering: stream("reorder"),
            lateness: stream("late"),
        }
    }

    /// Delays a frame in a stream. QUIC notices a lost frame after a round trip and an eighth, and
    /// sends it again; each further time takes twice as long. A frame that is held back delays
    /// those behind it.
    fn in_stream(&mut self, in_time_us: u64, faults: &Faults, counts: &mut NetworkCounts) -> Arrival {
        /// After this many attempts the connection is given up, and the frame with it.
        const ATTEMPTS_MAX: u32 = 8;
        /// The least time that a timer adds.
        const TIMER_US: u64 = 1_000;
        let mut arrives_us = in_time_us;
        let mut wait_us = self.one_way_us * 9 / 4 + TIMER_US;
        let mut attempts = 1;
        while self.loss.chance(faults.loss) {
            counts.lost += 1;
            if attempts == ATTEMPTS_MAX {
                return Arrival::default();
            }
            attempts += 1;
            arrives_us += wait_us;
            wait_us *= 2;
        }
        if self.reordering.chance(faults.reorder) {
            counts.held_back += 1;
            arrives_us += 1 + self.reordering.below(faults.reorder_extra_us.max(1));
        }
        self.in_order(arrives_us, counts)
    }

    /// Makes a frame arrive no earlier than the one before it.
    fn in_order(&mut self, in_time_us: u64, counts: &mut NetworkCounts) -> Arrival {
        self.last_us = self.last_us.max(in_time_us);
        if self.last_us < self.last_held_us {
            counts.overtaking += 1;
        }
        Arrival {
            first_us: Some(self.last_us),
            ..Arrival::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUIET: &str = "
[world]
regions = [\"us-east-1\", \"eu-west-1\"]
delays = \"aws\"
load_s = 10
[world.network]
bandwidth_mbit_per_s = 0
";

    fn network(settings: &[&str]) -> Network {
        let settings: Vec<String> = settings.iter().map(|setting| (*setting).to_owned()).collect();
        let scenario = Scenario::parse("test.toml", QUIET, &settings).unwrap();
        let topology = scenario.check().unwrap();
        Network::new(&scenario, &topology, Seed(1))
    }

    /// Sends frames that are a millisecond apart, and returns when they arrive.
    fn send(network: &mut Network, count: u64) -> Vec<Arrival> {
        (0..count).map(|frame| network.send(frame * 1_000, 0, 1, 100)).collect()
    }

    #[test]
    fn a_frame_takes_half_a_round_trip() {
        let arrivals = send(&mut network(&[]), 2);
        assert_eq!(arrivals[0].first_us, Some(35_250));
        assert_eq!(arrivals[1].first_us, Some(36_250));
    }

    #[test]
    fn frames_wait_for_the_bytes_of_those_before_them() {
        let mut network = network(&["world.network.bandwidth_mbit_per_s=8"]);
        let first = network.send(0, 0, 1, 1_000);
        let second = network.send(0, 0, 1, 1_000);
        let back = network.send(0, 1, 0, 1_000);
        assert_eq!((first.first_us, second.first_us), (Some(36_250), Some(37_250)));
        assert_eq!(back.first_us, Some(36_250), "the other direction is another link");
    }

    #[test]
    fn jitter_has_its_mean_and_never_reorders() {
        let mut network = network(&["world.network.jitter_ms=2"]);
        let arrivals: Vec<u64> = (0..20_000)
            .map(|frame| network.send(frame * 1_000_000, 0, 1, 100).first_us.unwrap() - frame * 1_000_000)
            .collect();
        let mean_us = arrivals.iter().sum::<u64>() / 20_000;
        assert!((37_200..37_300).contains(&mean_us), "{mean_us}");
        let close = send(&mut network, 20_000);
        assert!(close.is_sorted_by_key(|arrival| arrival.first_us));
        assert_eq!(network.counts().overtaking, 0);
    }

    #[test]
    fn in_a_stream_a_lost_frame_arrives_late_and_holds_up_those_behind_it() {
        let stream = "world.network.transport=\"stream\"";
        let mut network = network(&[stream, "faults.loss=0.05", "faults.duplicate=0.5"]);
        let arrivals = send(&mut network, 10_000);
        let all: Vec<u64> = arrivals.iter().filter_map(|arrival| arrival.first_us).collect();
        assert!(all.len() == 10_000 && all.is_sorted(), "all, and in order");
        assert!(arrivals.iter().all(|arrival| arrival.second_us.is_none()));
        let late = all
            .iter()
            .zip(0..)
            .filter(|(at_us, frame)| **at_us > frame * 1_000 + 35_250);
        let (lost, late) = (network.counts().lost, late.count() as u64);
        assert!(
            (400..600).contains(&lost) && late > 10 * lost,
            "{lost} lost, {late} late"
        );
    }

    #[test]
    fn faults_happen_as_often_as_the_scenario_says_and_are_counted() {
        let mut network = network(&[
            "faults.loss=0.2",
            "faults.duplicate=0.1",
            "faults.reorder=0.1",
            "faults.reorder_extra_ms=20",
        ]);
        let arrivals = send(&mut network, 10_000);
        let counts = network.counts();
        let lost = arrivals.iter().filter(|arrival| arrival.first_us.is_none()).count() as u64;
        let repeated = arrivals.iter().filter(|arrival| arrival.second_us.is_some()).count() as u64;
        assert_eq!(
            (counts.lost, counts.duplicated, counts.frames),
            (lost, repeated, 10_000)
        );
        assert!((1_900..2_100).contains(&lost), "{lost}");
        assert!(
            (700..900).contains(&repeated),
            "{repeated}: a tenth of what is not lost"
        );
        assert!((700..900).contains(&counts.held_back), "{}", counts.held_back);
        assert!(counts.overtaking > counts.held_back, "{}", counts.overtaking);
    }

    #[test]
    fn a_fault_more_leaves_the_delays_of_the_other_frames_as_they_were() {
        let jitter = "world.network.jitter_ms=0.1";
        let without = send(&mut network(&[jitter]), 1_000);
        let with = send(&mut network(&[jitter, "faults.loss=0.2"]), 1_000);
        let lost = with.iter().filter(|arrival| arrival.first_us.is_none()).count();
        let alike = without
            .iter()
            .zip(&with)
            .filter(|(without, with)| without == with)
            .count();
        assert_eq!(alike + lost, 1_000);
    }

    #[test]
    fn a_cut_loses_what_is_sent_in_one_direction_while_it_lasts() {
        let cut = "faults.cut=[{from=\"us-east-1\",to=\"eu-west-1\",from_s=1,until_s=2}]";
        let mut network = network(&[cut]);
        let mut arrives = |at_us, from, to| network.send(at_us, from, to, 100).first_us.is_some();
        assert!(arrives(999_999, 0, 1) && !arrives(1_000_000, 0, 1));
        assert!(arrives(1_500_000, 1, 0), "the other direction is open");
        assert!(!arrives(1_999_999, 0, 1) && arrives(2_000_000, 0, 1));
        assert_eq!(network.counts().cut, 2);
    }

    #[test]
    fn a_poor_link_loses_and_delays_in_its_direction_and_its_time_only() {
        let link = "faults.link=[{from=1,to=2,until_s=4,loss=0.5,delay_ms=7}]";
        let mut network = network(&[link, "faults.loss=0.5", "faults.until_s=2"]);
        let arrivals = send(&mut network, 6_000);
        for (part, expected) in arrivals.chunks(2_000).zip([1_400..1_600, 900..1_100, 0..1]) {
            let lost = part.iter().filter(|arrival| arrival.first_us.is_none()).count();
            assert!(expected.contains(&lost), "{lost}");
        }
        for (frame, arrival) in (0..4_000).zip(&arrivals) {
            assert!(arrival.first_us.is_none_or(|at_us| at_us == frame * 1_000 + 42_250));
        }
        assert_eq!(arrivals[5_000].first_us, Some(5_035_250));
        assert_eq!(network.send(3_000_000, 1, 0, 100).first_us, Some(3_035_250));
    }

    #[test]
    fn a_cut_of_both_directions_holds_for_ever_without_an_end() {
        let mut network = network(&["faults.cut=[{from=\"us-east-1\",to=\"eu-west-1\",both=true}]"]);
        assert_eq!(network.send(0, 0, 1, 100), Arrival::default());
        assert_eq!(network.send(80_000_000, 1, 0, 100), Arrival::default());
    }

    #[test]
    fn faults_end_with_their_window() {
        let mut network = network(&["faults.loss=1", "faults.from_s=1", "faults.until_s=2"]);
        let lost: Vec<bool> = [0, 1_000_000, 1_999_999, 2_000_000]
            .into_iter()
            .map(|at_us| network.send(at_us, 0, 1, 100).first_us.is_none())
            .collect();
        assert_eq!(lost, [false, true, true, false]);
    }
}
