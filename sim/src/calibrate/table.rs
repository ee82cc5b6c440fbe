//! Predictions beside measurements.

use std::fmt::Write;

use plimsoll_workload::trial::{Figures, Measured, Trial};

use super::predict::predict;
use super::trials::{Measurements, name_of};
use crate::calibration::Calibration;
use crate::jobs::side_by_side;

/// A prediction is good if it is within this share of the measurement.
const TOLERANCE: f64 = 0.15;

/// The figures that are compared.
const COLUMNS: [&str; 5] = ["commits/s", "p50, ms", "p99, ms", "stall, ms", "cores a node"];

/// The figures of one run, by column.
type Values = [Option<f64>; COLUMNS.len()];

/// One trial: the figures of its real runs, and those of its simulated ones.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    name: String,
    real: Vec<Values>,
    predicted: Vec<Values>,
}

/// Predicts a trial with this many seeds, of which `jobs` run side by side.
///
/// # Errors
///
/// The trial was not measured.
pub fn validate(
    trial: &Trial,
    measurements: &Measurements,
    calibration: &Calibration,
    seeds: usize,
    jobs: usize,
) -> Result<Row, String> {
    let measured = measurements.some_of(trial)?;
    let late_us = median(measured.iter().map(|one| one.late_us as f64).collect()).unwrap_or(0.0);
    let predicted = side_by_side(seeds, jobs, |seed| {
        let predicted = predict(trial, late_us as u64, calibration, seed as u64 + 1)?;
        let of_nodes = predicted.threads.iter().filter(|one| one.node.is_some());
        Ok::<_, String>(values(trial, predicted.figures, of_nodes.map(|one| one.share).sum()))
    })?;
    let real = |one: &Measured| {
        let cpu_us: u64 = one.nodes.iter().flatten().map(|(_, used)| used.cpu_us).sum();
        values(trial, one.figures, cpu_us as f64 / (trial.measured_ms as f64 * 1e3))
    };
    Ok(Row {
        name: name_of(trial),
        real: measured.into_iter().map(real).collect(),
        predicted,
    })
}

/// A stall is compared where a node is harmed, and processor time where none is.
fn values(trial: &Trial, figures: Figures, cores: f64) -> Values {
    [
        Some(figures.commits_per_s),
        Some(figures.p50_ms),
        Some(figures.p99_ms),
        trial.harm.map(|_| figures.stall_ms),
        trial.harm.is_none().then_some(cores / trial.nodes as f64),
    ]
}

fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_unstable_by(f64::total_cmp);
    Some((values.get(values.len() / 2)? + values[(values.len() - 1) / 2]) / 2.0)
}

impl Row {
    /// The text of a column, and whether the prediction is good; `None` if nothing is compared.
    fn cell(&self, column: usize) -> Option<(String, bool)> {
        let of = |runs: &[Values]| runs.iter().filter_map(|run| run[column]).collect::<Vec<_>>();
        let runs = of(&self.real);
        let (real, predicted) = (median(runs.clone())?, median(of(&self.predicted))?);
        let is_good = (predicted - real).abs() <= TOLERANCE * real;
        let is_noisy = runs
            .iter()
            .any(|one| runs.iter().any(|other| one - other > TOLERANCE * real));
        let mark = match (is_good, is_noisy) {
            (true, _) => "",
            (false, true) => " ?",
            (false, false) => " !",
        };
        let digits = usize::from(real < 100.0) + usize::from(real < 10.0);
        let percent = ((predicted / real - 1.0) * 100.0).round() as i64;
        Some((
            format!("{real:.digits$} / {predicted:.digits$} {percent:+} %{mark}"),
            is_good,
        ))
    }
}

/// The rows as a table in Markdown, and how many predictions are good.
pub fn table(rows: &[Row]) -> String {
    let mut lines = vec![
        ["real / predicted"]
            .into_iter()
            .chain(COLUMNS)
            .map(str::to_owned)
            .collect::<Vec<_>>(),
    ];
    for row in rows {
        let cells = (0..COLUMNS.len()).map(|column| row.cell(column).unwrap_or_default().0);
        lines.push([row.name.clone()].into_iter().chain(cells).collect());
    }
    let width = |column: usize| lines.iter().map(|line| line[column].len()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..=COLUMNS.len()).map(width).collect();
    lines.insert(1, widths.iter().map(|width| "-".repeat(*width)).collect());
    let mut text = String::new();
    for line in lines {
        let cells: Vec<_> = line
            .iter()
            .zip(&widths)
            .map(|(cell, width)| format!("{cell:width$}"))
            .collect();
        let _ = writeln!(text, "| {} |", cells.join(" | "));
    }
    let _ = writeln!(text, "\nWithin {:.0} %:", TOLERANCE * 100.0);
    for (column, name) in COLUMNS.iter().enumerate() {
        let cells: Vec<_> = rows.iter().filter_map(|row| row.cell(column)).collect();
        let good = cells.iter().filter(|(_, is_good)| *is_good).count();
        let _ = writeln!(text, "  {name}: {good} of {}", cells.len());
    }
    text + "! outside that range; docs/guide/simulator.md has the known reasons\n? outside that range, but the real runs also differ from each other by more\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_miss_is_marked_and_counted_also_where_real_runs_differ() {
        let run = |rate, p50, p99| [Some(rate), Some(p50), Some(p99), None, None];
        let text = table(&[Row {
            name: "one".to_owned(),
            real: vec![run(990.0, 2.0, 10.0), run(1_010.0, 2.0, 30.0)],
            predicted: vec![run(1_140.0, 1.6, 10.0)],
        }]);
        let cells = "| 1000 / 1140 +14 % | 2.00 / 1.60 -20 % ! | 20.0 / 10.0 -50 % ? |";
        for part in [cells, "commits/s: 1 of 1", "p99, ms: 0 of 1", "stall, ms: 0 of 0"] {
            assert!(text.contains(part), "{text}");
        }
    }
}
