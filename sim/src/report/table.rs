//! The report as text for people.

use std::fmt::Write;

use super::{Busy, Judgement, RegionReport, Report, Span};

/// The columns after the name of the region.
const COLUMNS: [&str; 10] = [
    "commits/s",
    "commit p50",
    "p99",
    "limit",
    "p50/limit",
    "p99/limit",
    "strict p50",
    "p99",
    "snapshot p50",
    "p99",
];

/// What the columns of the regions mean.
pub(crate) const REGIONS_NOTE: &str =
    "latencies in ms, from the intended start; limit: the round trip to the nearest majority";

impl Report {
    /// The report as lines of text: latencies in milliseconds by region, then the run as a whole.
    pub fn table(&self) -> String {
        let mut text = format!("{}, seed {}\n\n", self.scenario, self.seed);
        let name_width = self
            .regions
            .iter()
            .map(|(name, _)| name.chars().count())
            .fold("region".len(), usize::max);
        for row in self.region_rows() {
            let (name, cells) = row.split_first().expect("a row begins with its region");
            let _ = write!(text, "{name:name_width$}");
            for (cell, column) in cells.iter().zip(COLUMNS) {
                let width = column.len().max("12345.6".len());
                let _ = write!(text, "  {cell:>width$}");
            }
            text.push('\n');
        }
        let _ = writeln!(text, "({REGIONS_NOTE})\n");
        text.push_str(&spans(&self.spans, name_width));
        for (label, value) in self.lines() {
            for (place, line) in wrapped(&value).into_iter().enumerate() {
                let label = if place == 0 { label } else { "" };
                let _ = writeln!(text, "{label:14} {line}");
            }
        }
        text
    }

    /// The heads of the columns, and then a row for each region.
    pub(crate) fn region_rows(&self) -> Vec<Vec<String>> {
        let heads = std::iter::once("region").chain(COLUMNS);
        let mut rows = vec![heads.map(str::to_owned).collect()];
        for (name, region) in &self.regions {
            let mut row = vec![name.clone()];
            row.extend(cells(region, self.limit_ms[name]));
            rows.push(row);
        }
        rows
    }

    /// The names of the checks, in a line for each verdict that occurred.
    fn verdict_lines(&self) -> impl Iterator<Item = (&'static str, String)> {
        let lines = [Judgement::Fail, Judgement::Unknown, Judgement::Pass].map(|judgement| {
            let of_it = self.checks.iter().filter(|(_, other)| **other == judgement);
            let names: Vec<&str> = of_it.map(|(check, _)| check.as_str()).collect();
            let label = match judgement {
                Judgement::Pass => "checks passed",
                Judgement::Fail => "FAILED",
                Judgement::Unknown => "undecided",
            };
            (label, names.join(", "))
        });
        lines.into_iter().filter(|(_, names)| !names.is_empty())
    }

    /// The lines about the run as a whole.
    pub(crate) fn lines(&self) -> Vec<(&'static str, String)> {
        let (transactions, asides) = (&self.transactions, &self.asides);
        let mut ends = format!(
            "{} submitted, {} committed, {} aborted",
            transactions.submitted, transactions.committed, transactions.aborted
        );
        if !asides.aborted.is_empty() {
            let reasons = asides
                .aborted
                .iter()
                .map(|(reason, count)| format!("{reason}: {count}"));
            let _ = write!(ends, " ({})", reasons.collect::<Vec<_>>().join(", "));
        }
        let _ = write!(ends, ", {} refused, {} unknown", asides.refused, transactions.unknown);
        let faults = self.faults.iter().map(|(kind, times)| format!("{kind} {times}"));
        let faults = faults.collect::<Vec<_>>().join(", ");
        let mut lines = vec![
            (
                "throughput",
                format!("{:.1} commits a virtual second", self.throughput_per_virtual_second),
            ),
            ("transactions", ends),
            (
                "reads",
                format!(
                    "{} sent, {} answered; {} late answers in all",
                    asides.reads.0, asides.reads.1, asides.late
                ),
            ),
            (
                "doubts",
                format!(
                    "{} pursued, {} cleared; {} transactions submitted to two nodes, {} further answers compared",
                    asides.doubts.0, asides.doubts.1, asides.doubled, asides.echoes
                ),
            ),
            (
                "stages",
                format!(
                    "run again {} times; those of one transaction run {} times at most",
                    asides.stages.0, asides.stages.1
                ),
            ),
            ("busiest", busiest(&self.busiest)),
            ("faults", if faults.is_empty() { "none".to_owned() } else { faults }),
            (
                "run",
                format!(
                    "{:.1} virtual seconds in {:.2} s, {} events, {:.0} events a second",
                    self.virtual_seconds, self.wall_seconds, self.events, self.events_per_second
                ),
            ),
            ("trace hash", self.trace_hash.clone()),
        ];
        if (asides.doubts.0, asides.doubled) == (0, 0) {
            lines.retain(|(label, _)| *label != "doubts");
        }
        if asides.stages.1 <= 1 {
            lines.retain(|(label, _)| *label != "stages");
        }
        lines.extend(self.verdict_lines());
        lines
    }
}

/// The commits by their number of groups, as a table; nothing without groups.
fn spans(spans: &[Span], width: usize) -> String {
    if spans.is_empty() {
        return String::new();
    }
    let mut text = format!(
        "{:width$}  groups  commits      p50      p99    limit  p50/limit\n",
        "region"
    );
    for Span {
        region,
        groups,
        committed,
        p50_ms,
        p99_ms,
        limit_ms,
        ..
    } in spans
    {
        let ratio = ratio(Some(*p50_ms), *limit_ms);
        let _ = writeln!(
            text,
            "{region:width$}  {groups:6}  {committed:7}  {p50_ms:7.2}  {p99_ms:7.2}  {limit_ms:7.2}  {ratio:>9}"
        );
    }
    text + "\n"
}

/// The busiest parts of the nodes, and what is full.
fn busiest(parts: &[Busy]) -> String {
    let share = |busy: &Busy| format!("{} of {} {:.0} %", busy.part, busy.node, busy.share * 100.0);
    let full: Vec<&str> = parts
        .iter()
        .filter(|busy| busy.is_saturated())
        .map(|busy| busy.part)
        .collect();
    let shares = parts.iter().map(share).collect::<Vec<_>>().join(", ");
    match full.is_empty() {
        true => shares,
        false => format!("{shares}: more load waits for {}", full.join(" and ")),
    }
}

/// Breaks a value at blanks into lines that fit below the table.
fn wrapped(value: &str) -> Vec<String> {
    const WIDTH: usize = 105;
    let mut lines = vec![String::new()];
    for word in value.split(' ') {
        let line = lines.last_mut().expect("never empty");
        if line.is_empty() {
            line.push_str(word);
        } else if line.len() + 1 + word.len() <= WIDTH {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(word.to_owned());
        }
    }
    lines
}

/// A latency as a multiple of its limit. A single node has a limit of zero, and so no ratio.
fn ratio(latency_ms: Option<f64>, limit_ms: f64) -> String {
    match latency_ms {
        Some(latency_ms) if limit_ms > 0.0 => format!("{:.2}", latency_ms / limit_ms),
        _ => "-".to_owned(),
    }
}

fn cells(region: &RegionReport, limit_ms: f64) -> [String; 10] {
    let ms = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |ms| format!("{ms:.1}"));
    let (commit, strict, snapshot) = (&region.commit_ms, &region.strict_read_ms, &region.snapshot_read_ms);
    [
        format!("{:.1}", region.throughput),
        ms(commit.p50),
        ms(commit.p99),
        ms(Some(limit_ms)),
        ratio(commit.p50, limit_ms),
        ratio(commit.p99, limit_ms),
        ms(strict.p50),
        ms(strict.p99),
        ms(snapshot.p50),
        ms(snapshot.p99),
    ]
}
