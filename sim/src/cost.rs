//! The cost of work: processors that do one thing after the other, and a disk with group commit.
//!
//! Work is counted in nanoseconds, and its end is given in microseconds of virtual time, rounded
//! up. Work must be added in the order of the moments at which it could begin.

use std::collections::VecDeque;

use plimsoll_protocol::SyncMark;

use crate::scenario::DiskConfig;

const NS_PER_US: u64 = 1_000;

/// Microseconds of a configuration as nanoseconds.
pub(crate) fn ns(micros: f64) -> u64 {
    (micros * 1e3).round() as u64
}

/// Milliseconds of a configuration as microseconds.
pub(crate) fn us(millis: f64) -> u64 {
    (millis * 1e3).round() as u64
}

/// The cost of `bytes` bytes, at a price for 1,024 of them.
pub(crate) fn bytes_ns(bytes: usize, kib_ns: u64) -> u64 {
    (bytes as u64 * kib_ns) >> 10
}

/// A processor. It does one thing after the other, in the order in which they were added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cpu {
    free_at_ns: u64,
    busy_ns: u64,
    slowness: Slowness,
}

/// How many thousandths of the usual time something takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Slowness(u64);

impl Slowness {
    fn new(factor: f64) -> Self {
        Self((factor * 1e3).round() as u64)
    }

    fn of(self, cost_ns: u64) -> u64 {
        cost_ns * self.0 / 1_000
    }
}

impl Default for Slowness {
    fn default() -> Self {
        Self(1_000)
    }
}

impl Cpu {
    /// Returns the moment at which work that arrives at `time_us` can begin.
    pub(crate) fn begin(&mut self, time_us: u64) -> u64 {
        self.free_at_ns = self.free_at_ns.max(time_us * NS_PER_US);
        self.free_at_us()
    }

    /// Works for this long, and returns the moment of the end.
    pub(crate) fn work(&mut self, cost_ns: u64) -> u64 {
        let cost_ns = self.slowness.of(cost_ns);
        self.free_at_ns += cost_ns;
        self.busy_ns += cost_ns;
        self.free_at_us()
    }

    /// From now on everything takes this many times as long.
    pub(crate) fn slow(&mut self, factor: f64) {
        self.slowness = Slowness::new(factor);
    }

    /// Nothing is begun before `until_us`.
    pub(crate) fn pause(&mut self, until_us: u64) {
        self.free_at_ns = self.free_at_ns.max(until_us * NS_PER_US);
    }

    /// The machine stops, and waiting work is not done.
    pub(crate) fn crash(&mut self, time_us: u64) {
        self.free_at_ns = time_us * NS_PER_US;
    }

    /// For how long it has worked so far, in microseconds.
    pub(crate) fn busy_us(&self) -> u64 {
        self.busy_ns / NS_PER_US
    }

    /// When its last work ends.
    pub(crate) fn free_at_us(&self) -> u64 {
        self.free_at_ns.div_ceil(NS_PER_US)
    }
}

/// A disk that makes one sync after the other. All writes during a sync go into the next one.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    sync_ns: u64,
    kib_ns: u64,
    slowness: Slowness,
    /// The mark up to which the running sync makes everything durable; `None` if none runs.
    syncing: Option<SyncMark>,
    /// The waiting writes, in their order.
    waiting: VecDeque<Write>,
    syncs: u64,
    bytes: u64,
    busy_us: u64,
}

#[derive(Clone, Copy, Debug)]
struct Write {
    at_us: u64,
    mark: SyncMark,
    bytes: usize,
}

impl Disk {
    /// A disk that has written nothing.
    pub(crate) fn new(config: &DiskConfig) -> Self {
        Self {
            sync_ns: ns(config.sync_us),
            kib_ns: ns(config.kib_us),
            slowness: Slowness::default(),
            syncing: None,
            waiting: VecDeque::new(),
            syncs: 0,
            bytes: 0,
            busy_us: 0,
        }
    }

    /// Adds a write at `at_us`. Returns the end of the sync that begins with it, or `None` if it
    /// must wait for a running sync.
    pub(crate) fn write(&mut self, at_us: u64, mark: SyncMark, bytes: usize) -> Option<u64> {
        self.waiting.push_back(Write { at_us, mark, bytes });
        if self.syncing.is_some() {
            None
        } else {
            self.begin(at_us)
        }
    }

    /// The mark up to which the running sync makes everything durable; `None` if none runs.
    pub(crate) fn syncing(&self) -> Option<SyncMark> {
        self.syncing
    }

    /// How long it takes to write and sync this many bytes, in microseconds.
    pub(crate) fn time_us(&self, bytes: usize) -> u64 {
        self.slowed_us(self.sync_ns + bytes_ns(bytes, self.kib_ns))
    }

    /// How long something takes here that takes `cost_ns` on a sound disk, in microseconds.
    pub(crate) fn slowed_us(&self, cost_ns: u64) -> u64 {
        self.slowness.of(cost_ns).div_ceil(NS_PER_US)
    }

    /// Begins a sync whose writes and cost the caller knows. Returns its time in microseconds.
    pub(crate) fn sync(&mut self, mark: SyncMark, bytes: usize, cost_ns: u64) -> u64 {
        let lasts_us = self.slowed_us(cost_ns);
        self.syncing = Some(mark);
        self.syncs += 1;
        self.bytes += bytes as u64;
        self.busy_us += lasts_us;
        lasts_us
    }

    /// The running sync ends now. Returns the mark up to which everything is durable, and the end
    /// of the next sync if something waits.
    ///
    /// # Panics
    ///
    /// No sync runs.
    pub(crate) fn on_synced(&mut self, time_us: u64) -> (SyncMark, Option<u64>) {
        let mark = self.syncing.take().expect("a sync ends once");
        (mark, self.begin(time_us))
    }

    /// From the next sync on, syncs take this many times as long.
    pub(crate) fn slow(&mut self, factor: f64) {
        self.slowness = Slowness::new(factor);
    }

    /// The machine stops. The running sync and all waiting writes are lost.
    pub(crate) fn crash(&mut self) {
        self.syncing = None;
        self.waiting.clear();
    }

    /// How many syncs have begun.
    pub(crate) fn syncs(&self) -> u64 {
        self.syncs
    }

    /// How many bytes have been written.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// For how long its syncs have taken so far, in microseconds.
    pub(crate) fn busy_us(&self) -> u64 {
        self.busy_us
    }

    fn begin(&mut self, time_us: u64) -> Option<u64> {
        // A node runs a little ahead of the events, so a waiting write may begin only a moment
        // later.
        let begin_us = self.waiting.front()?.at_us.max(time_us);
        let mut bytes = 0;
        while let Some(write) = self.waiting.pop_front_if(|write| write.at_us <= begin_us) {
            bytes += write.bytes;
            self.syncing = Some(write.mark);
        }
        let cost_ns = self.sync_ns + bytes_ns(bytes, self.kib_ns);
        Some(begin_us + self.sync(self.syncing?, bytes, cost_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk() -> Disk {
        Disk::new(&DiskConfig {
            sync_us: 100.0,
            kib_us: 10.0,
        })
    }

    #[test]
    fn what_is_written_during_a_sync_goes_into_the_next_one_together() {
        let mut disk = disk();
        assert_eq!(disk.write(1_000, SyncMark(1), 1_024), Some(1_110));
        assert_eq!(disk.write(1_010, SyncMark(2), 1_024), None);
        assert_eq!(disk.write(1_100, SyncMark(3), 2_048), None);
        assert_eq!(disk.on_synced(1_110), (SyncMark(1), Some(1_240)));
        assert_eq!(disk.on_synced(1_240), (SyncMark(3), None));
        assert_eq!(disk.write(2_000, SyncMark(4), 0), Some(2_100));
        assert_eq!(
            (disk.syncs(), disk.bytes(), disk.busy_us()),
            (3, 4_096, 110 + 130 + 100)
        );
    }

    #[test]
    fn a_write_that_is_still_to_come_begins_its_own_sync() {
        let mut disk = disk();
        assert_eq!(disk.write(1_000, SyncMark(1), 0), Some(1_100));
        assert_eq!(disk.write(1_120, SyncMark(2), 0), None);
        assert_eq!(disk.write(1_130, SyncMark(3), 0), None);
        assert_eq!(disk.on_synced(1_100), (SyncMark(1), Some(1_220)));
        assert_eq!(disk.on_synced(1_220), (SyncMark(2), Some(1_320)));
    }

    #[test]
    fn a_processor_does_one_thing_after_the_other_and_adds_up_parts_of_a_microsecond() {
        let mut cpu = Cpu::default();
        assert_eq!(cpu.begin(10), 10);
        assert_eq!(cpu.work(400), 11);
        assert_eq!(cpu.work(600), 11);
        assert_eq!(cpu.work(2_000), 13);
        assert_eq!(cpu.begin(12), 13, "it is busy until 13");
        assert_eq!(cpu.begin(20), 20, "it waited for work");
        assert_eq!(cpu.busy_us(), 3);
    }
}
