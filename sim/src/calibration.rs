//! A calibration: what the threads, the scheduler and the disk of one kind of machine cost.
//!
//! `plimsoll-sim calibrate` writes it as TOML, and a scenario names it. See
//! `docs/reference/scenarios.md#worldmachine`.

use std::collections::BTreeMap;

use plimsoll_protocol::message::{HostMessage, Message};
use plimsoll_workload::trial::{Probes, Thread};
use serde::{Deserialize, Serialize};

/// The name of the calibration that comes with the simulator.
pub const BUNDLED: &str = "two-cores";

/// The longest time in a calibration, in microseconds.
const TIME_US_MAX: f64 = 1e7;

/// A group that has messages in a frame costs as much as so many calls, since it works through the
/// streams of all fronts. This matches the protocol threads of real clusters of 6 and 12 nodes.
const ITEMS_PER_GROUP: u64 = 6;

/// The costs of one kind of machine.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Calibration {
    /// The share of a core's time that a running thread gets, 0.1 to 1. The rest goes to the
    /// system, and to the host of a virtual machine.
    pub usable: f64,
    /// Its scheduler and its disk.
    pub probes: Probes,
    /// The prices where all nodes and clients are in one process. A missing thread costs nothing.
    pub embedded: BTreeMap<Thread, Price>,
    /// The prices where they talk over QUIC.
    pub quic: BTreeMap<Thread, Price>,
}

/// The mean processor time of each part of an [`Effort`], for one kind of thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Price {
    /// For waking up and going to sleep again.
    pub wake_us: f64,
    /// For a step.
    pub step_us: f64,
    /// For an item.
    pub item_us: f64,
    /// For 1,024 bytes.
    pub kib_us: f64,
}

/// An amount of work of a thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Effort {
    /// How often the thread was woken.
    pub wakes: u64,
    /// Frames, syncs or batches.
    pub steps: u64,
    /// Calls, answers, records, or other inputs of the protocol.
    pub items: u64,
    /// Bytes of frames.
    pub bytes: u64,
}

impl Effort {
    /// One step with this many items.
    pub(crate) fn step(items: u64) -> Self {
        Self {
            steps: 1,
            ..Self::items(items)
        }
    }

    /// Items without a step of their own.
    pub(crate) fn items(items: u64) -> Self {
        Self {
            items,
            ..Self::default()
        }
    }

    /// One frame of this size.
    pub(crate) fn frame(bytes: usize, messages: &[Message]) -> Self {
        let groups = messages
            .iter()
            .filter(|message| matches!(message, Message::Host(HostMessage::Group(_))));
        Self {
            bytes: bytes as u64,
            ..Self::step(ITEMS_PER_GROUP * groups.count() as u64)
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.wakes += other.wakes;
        self.steps += other.steps;
        self.items += other.items;
        self.bytes += other.bytes;
    }

    /// The amounts, in the order and the units of [`Price::parts`].
    pub(crate) fn parts(self) -> [f64; 4] {
        [
            self.wakes as f64,
            self.steps as f64,
            self.items as f64,
            self.bytes as f64 / 1_024.0,
        ]
    }
}

impl Price {
    pub(crate) fn new([wake_us, step_us, item_us, kib_us]: [f64; 4]) -> Self {
        Self {
            wake_us,
            step_us,
            item_us,
            kib_us,
        }
    }

    pub(crate) fn parts(self) -> [f64; 4] {
        [self.wake_us, self.step_us, self.item_us, self.kib_us]
    }

    /// What an effort costs in the mean, in microseconds.
    pub fn of(self, effort: Effort) -> f64 {
        let parts = self.parts().into_iter().zip(effort.parts());
        parts.map(|(price, amount)| price * amount).sum()
    }
}

impl Calibration {
    /// Loads the calibration that a user names: [`BUNDLED`], or a file.
    ///
    /// # Errors
    ///
    /// The file cannot be read, or is no calibration. The error names it.
    pub fn load(name: &str) -> Result<Self, String> {
        let text = match name {
            BUNDLED => include_str!("../data/two-cores.toml").to_owned(),
            _ => plimsoll::internal::text::read(name).map_err(|error| {
                format!(
                    "{name} cannot be read: {error}; use `{BUNDLED}`, or a file written by `plimsoll-sim calibrate`"
                )
            })?,
        };
        let calibration: Self = toml::from_str(&text).map_err(|error| format!("{name}: {error}"))?;
        calibration.check().map_err(|wrong| format!("{name}: {wrong}"))?;
        Ok(calibration)
    }

    /// Says what is wrong with the numbers, if anything.
    pub(crate) fn check(&self) -> Result<(), String> {
        if !(0.1..=1.0).contains(&self.usable) {
            return Err("usable must be from 0.1 to 1".to_owned());
        }
        let probes = &self.probes;
        let are_times = |times: &[f64]| times.iter().all(|time| (0.0..=TIME_US_MAX).contains(time));
        let spreads = [
            ("wake_us", &probes.wake_us),
            ("timer_us", &probes.timer_us),
            ("work_us", &probes.work_us),
        ];
        for (key, spread) in spreads
            .into_iter()
            .chain(probes.sync_us.iter().map(|one| ("sync_us", one)))
        {
            if !are_times(&spread.0) || !spread.0.is_sorted() {
                return Err(format!("probes.{key} must ascend, from 0 to {TIME_US_MAX}"));
            }
        }
        if probes.cores == 0 || probes.sync_us.is_empty() || probes.work_us.mean() == 0.0 {
            return Err("probes.cores, probes.work_us and probes.sync_us must not be zero or empty".to_owned());
        }
        let mut prices = self.embedded.values().chain(self.quic.values());
        match prices.all(|price| are_times(&price.parts())) && are_times(&[probes.sync_cpu_us, probes.sync_kib_us]) {
            true => Ok(()),
            false => Err(format!("every time must be from 0 to {TIME_US_MAX}")),
        }
    }

    /// The text of its file, with all times rounded to nanoseconds.
    pub fn to_toml(&self) -> String {
        fn round(value: &mut toml::Value) {
            match value {
                toml::Value::Float(us) => *us = (*us * 1e3).round() / 1e3,
                toml::Value::Array(values) => values.iter_mut().for_each(round),
                toml::Value::Table(values) => values.iter_mut().for_each(|(_, value)| round(value)),
                _ => {}
            }
        }
        let mut value = toml::Value::try_from(self).expect("names and numbers have a form in TOML");
        round(&mut value);
        let text = toml::to_string(&value).expect("it is a table");
        format!("# Written by `plimsoll-sim calibrate`. docs/reference/scenarios.md explains the keys.\n\n{text}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_calibration_survives_its_file_and_wrong_numbers_are_named() {
        let mut calibration = Calibration::load(BUNDLED).unwrap();
        assert_eq!(toml::from_str(&calibration.to_toml()), Ok(calibration.clone()));
        calibration.quic.insert(Thread::Log, Price::new([f64::NAN; 4]));
        assert!(calibration.check().is_err());
        calibration.probes.timer_us.0.reverse();
        assert!(calibration.check().unwrap_err().contains("probes.timer_us"));
        assert!(Calibration::load("none.toml").unwrap_err().contains(BUNDLED));
    }
}
