//! The faults of a scenario, in words and in the order of time.

use std::fmt::Write;

use serde::Serialize;

use super::chart::{AXIS_LEFT, AXIS_WIDTH};
use crate::run::Finished;
use crate::scenario::{DiskFault, Scenario, SlowPart};

/// One fault.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Fault {
    /// Its beginning, in seconds since the start.
    pub(crate) from_s: f64,
    /// Its end; `None` if it lasts for ever.
    pub(crate) until_s: Option<f64>,
    pub(crate) what: String,
}

impl Fault {
    /// Whether it has no length: it happened, and what it changed may last.
    pub(crate) fn is_moment(&self) -> bool {
        self.until_s
            .is_some_and(|until_s| until_s - self.from_s <= MOMENT_S * 1.001)
    }

    /// When it happened and what it was, as HTML.
    pub(super) fn label(&self) -> String {
        let when = match self.until_s {
            _ if self.is_moment() => format!("at {:.2} s", self.from_s),
            Some(until_s) => format!("{:.2} to {until_s:.2} s", self.from_s),
            None => format!("from {:.2} s on", self.from_s),
        };
        format!("{when}: {}", super::escaped(&self.what))
    }
}

/// The width with which a fault without length is shown, in seconds.
const MOMENT_S: f64 = 0.05;

/// Draws the faults as bars along the time axis of the charts. Each has its own row, so that no
/// labels overlap.
pub(super) fn write_timeline(page: &mut String, faults: &[Fault], end_s: f64) {
    const ROW_HEIGHT: usize = 17;
    if faults.is_empty() {
        return;
    }
    let height = faults.len() * ROW_HEIGHT;
    let _ = writeln!(
        page,
        "<figure>\n<figcaption>Faults</figcaption>\n<svg class=\"faults\" viewBox=\"0 0 960 {height}\">"
    );
    let x_of = |at_s: f64| AXIS_LEFT + at_s / end_s * AXIS_WIDTH;
    for (row, fault) in faults.iter().enumerate() {
        let top = row * ROW_HEIGHT;
        let left = x_of(fault.from_s);
        let width = (x_of(fault.until_s.unwrap_or(end_s)) - left).max(3.0);
        // The label runs towards the farther edge, where it has room.
        let (anchor, label_x) = match fault.from_s < end_s / 2.0 {
            true => ("start", left + 5.0),
            false => ("end", left - 5.0),
        };
        let _ = writeln!(
            page,
            "<rect x=\"{left:.1}\" y=\"{top}\" width=\"{width:.1}\" height=\"15\"/>\
             <text x=\"{label_x:.1}\" y=\"{}\" text-anchor=\"{anchor}\">{}</text>",
            top + 11,
            fault.label()
        );
    }
    page.push_str("</svg>\n</figure>\n");
}

/// Returns the faults of a finished run. Only the run shows which nodes got lasting ones, and when.
pub(super) fn of_run(scenario: &Scenario, finished: &Finished) -> Vec<Fault> {
    let mut planned = scenario.clone();
    planned.faults.lasting = false;
    let mut faults = faults_of(&planned, finished.virtual_us as f64 / 1e6);
    faults.extend(finished.lasting_faults.iter().map(|(since_us, what)| Fault {
        from_s: *since_us as f64 / 1e6,
        until_s: None,
        what: what.clone(),
    }));
    faults.sort_by(|one, other| one.from_s.total_cmp(&other.from_s));
    faults
}

/// Returns the faults of a scenario. `end_s` is the length of the run: later faults did not happen.
pub(crate) fn faults_of(scenario: &Scenario, end_s: f64) -> Vec<Fault> {
    let config = &scenario.faults;
    let mut faults = Vec::new();
    let mut add = |from_s: f64, until_s: Option<f64>, what: String| {
        if from_s < end_s {
            let until_s = until_s.filter(|until_s| *until_s < end_s);
            faults.push(Fault { from_s, until_s, what });
        }
    };
    for (chance, what) in [
        (config.loss, "are lost"),
        (config.duplicate, "are duplicated"),
        (config.reorder, "are reordered"),
        (config.late, "arrive once more, much later"),
    ] {
        if chance > 0.0 {
            let what = format!("{:.1} % of the frames {what}", chance * 100.0);
            add(config.from_s, config.until_s, what);
        }
    }
    for cut in &config.cut {
        let way = if cut.both { "and" } else { "to" };
        add(cut.from_s, cut.until_s, format!("cut: {} {way} {}", cut.from, cut.to));
    }
    for link in &config.link {
        let (way, percent) = (if link.both { "and" } else { "to" }, link.loss * 100.0);
        let what = format!(
            "{} {way} {}: {percent:.1} % lost, {} ms longer",
            link.from, link.to, link.delay_ms
        );
        add(link.from_s, link.until_s, what);
    }
    for crash in &config.crash {
        let verb = if crash.resign { "resigns and stops" } else { "crashes" };
        let restart_s = crash.restart_after_s.map(|after_s| crash.at_s + after_s);
        add(crash.at_s, restart_s, format!("{} {verb}", crash.place));
    }
    for lost in &config.lose_disk {
        let disk = match (lost.copied_s, lost.begins_anew) {
            (Some(copied_s), _) => format!("is restored to its disk as of {copied_s:.1} s"),
            (None, true) => "gets an empty disk and starts a cluster of its own".to_owned(),
            (None, false) => "gets an empty disk".to_owned(),
        };
        add(lost.at_s, Some(lost.at_s + MOMENT_S), format!("{} {disk}", lost.place));
    }
    for copied in &config.copy_disk {
        add(copied.at_s, None, format!("a copy of {} runs beside it", copied.place));
    }
    for stranger in &config.stranger {
        let what = format!("a non-member sends messages to {}", stranger.place);
        add(stranger.at_s, Some(stranger.at_s + MOMENT_S), what);
    }
    for poison in &config.poison {
        let nodes: Vec<String> = poison.nodes.iter().map(|node| format!("n{node}")).collect();
        let what = format!("a poison transaction crashes {}", nodes.join(", "));
        add(poison.at_s, Some(poison.mended_s), what);
    }
    for disk in &config.disk {
        let fault = match disk.fault {
            DiskFault::WriteError => "fails a write",
            DiskFault::SyncError => "fails a sync",
            DiskFault::Full => "is full",
            DiskFault::Rot | DiskFault::RotLast => "has a bit flipped",
        };
        let until_s = disk.at_s + disk.for_s.unwrap_or(MOMENT_S);
        add(disk.at_s, Some(until_s), format!("the disk of {} {fault}", disk.place));
    }
    for pause in &config.pause {
        add(
            pause.at_s,
            Some(pause.at_s + pause.for_s),
            format!("{} is paused", pause.place),
        );
    }
    for slow in &config.slow {
        let part = match slow.part {
            SlowPart::Link => "links",
            SlowPart::Disk => "disk",
            SlowPart::Cpu | SlowPart::Quota => "processor",
            SlowPart::Thunk => "single transactions",
        };
        let what = format!("{}: {part} {:.1} times as slow", slow.place, slow.factor);
        add(slow.from_s, Some(slow.until_s), what);
    }
    for step in &config.clock_step {
        let what = format!("the clock of {} is set by {:+.0} ms", step.place, step.by_ms);
        add(step.at_s, Some(step.at_s + MOMENT_S), what);
    }
    for change in &config.change {
        let joins = change.joins.map(|node| format!("n{node} joins"));
        let leaves = change.leaves.map(|node| format!("n{node} leaves"));
        let coordinators = change
            .coordinators
            .as_ref()
            .map(|which| format!("coordinators: {which}"));
        let what: Vec<String> = [joins, leaves, coordinators].into_iter().flatten().collect();
        add(change.at_s, Some(change.at_s + MOMENT_S), what.join(", "));
    }
    if config.lasting {
        add(0.0, None, "at some moment a minority gets faults that last".to_owned());
    }
    if config.damage.is_some() {
        add(0.0, None, "the stores are damaged again and again".to_owned());
    }
    faults.sort_by(|one, other| one.from_s.total_cmp(&other.from_s));
    faults
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bundled;
    use crate::swarm::draw;

    #[test]
    fn every_fault_that_a_swarm_draws_is_told_once() {
        let swarm = bundled::load("swarm", &[]).expect("it is bundled");
        for seed in 1..100 {
            let drawn = draw(&swarm, seed);
            let faults = faults_of(&drawn, f64::INFINITY);
            assert_eq!(faults.len(), drawn.faults.count(), "seed {seed}");
            assert!(faults.iter().all(|fault| !fault.what.is_empty()), "{faults:?}");
            assert!(faults.is_sorted_by(|one, other| one.from_s <= other.from_s));
            assert!(faults_of(&drawn, 0.0).is_empty());
        }
    }
}
