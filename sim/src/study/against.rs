//! Compares a study with the JSON of an earlier one, which another build may have written.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{Estimate, Row, Study};

/// What a comparison needs of an earlier study. Other keys of its JSON are ignored.
#[derive(Clone, Debug, Deserialize)]
pub struct Earlier {
    columns: Vec<String>,
    rows: Vec<Measured>,
}

#[derive(Clone, Debug, Deserialize)]
struct Measured {
    values: Vec<String>,
    commits_per_s: Estimate,
    commit_p50_ms: Option<Estimate>,
    commit_p99_ms: Option<Estimate>,
}

/// One measure of one combination, then and now.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Change {
    /// The value in each column.
    pub values: Vec<String>,
    /// What was measured.
    pub measure: &'static str,
    /// The earlier result; `None` if that study lacks it.
    pub before: Option<Estimate>,
    /// The present result; `None` if a run had no commit.
    pub now: Option<Estimate>,
    /// What the difference means.
    pub shift: Shift,
}

/// What a difference means.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Shift {
    /// More commits or a lower latency, by more than the margins explain.
    Better,
    /// Fewer commits or a higher latency, by more than the margins explain.
    Worse,
    /// The margins explain the difference, if there is one.
    WithinChance,
    /// One of the studies lacks the result, or has a single seed.
    Unknown,
}

impl Earlier {
    /// Reads the JSON of a study that has these [columns](super::columns).
    ///
    /// # Errors
    ///
    /// The file cannot be read, is not of a study, or is of one with other columns.
    pub fn load(path: &Path, columns: &[String]) -> Result<Self, String> {
        let name = path.display();
        let text = plimsoll::internal::text::read(path).map_err(|error| format!("{name} cannot be read: {error}"))?;
        let earlier: Self = serde_json::from_str(&text)
            .map_err(|error| format!("{name} is not what `plimsoll-sim study --json` writes: {error}"))?;
        match earlier.columns == columns {
            true => Ok(earlier),
            false => Err(format!(
                "{name} varies {:?}, and this study varies {columns:?}: vary the same keys in the same order",
                earlier.columns
            )),
        }
    }

    /// Compares each measure of each row of `study`.
    pub fn changes(&self, study: &Study) -> Vec<Change> {
        study.rows.iter().flat_map(|row| self.changes_of(row)).collect()
    }

    fn changes_of(&self, row: &Row) -> [Change; 3] {
        let old = self.rows.iter().find(|old| old.values == row.values);
        let (rate, old_rate) = (Some(row.commits_per_s), old.map(|old| old.commits_per_s));
        let (p50, old_p50) = (row.commit_p50_ms, old.and_then(|old| old.commit_p50_ms));
        let (p99, old_p99) = (row.commit_p99_ms, old.and_then(|old| old.commit_p99_ms));
        let measures = [
            ("commits/s", old_rate, rate, Shift::of(old_rate, rate)),
            ("p50, ms", old_p50, p50, Shift::of(p50, old_p50)),
            ("p99, ms", old_p99, p99, Shift::of(p99, old_p99)),
        ];
        measures.map(|(measure, before, now, shift)| Change {
            values: row.values.clone(),
            measure,
            before,
            now,
            shift,
        })
    }
}

impl Shift {
    /// It is better if `low` is below `high`. The margin of a difference is the root of the sum of
    /// both squared margins.
    fn of(low: Option<Estimate>, high: Option<Estimate>) -> Self {
        /// Reading JSON may change the last digit of a number.
        const ROUNDING: f64 = 1e-9;
        let parts = |estimate: Option<Estimate>| Some((estimate?.mean, estimate?.margin?));
        let Some(((low, one), (high, other))) = parts(low).zip(parts(high)) else {
            return Self::Unknown;
        };
        match high - low {
            gain if gain.abs() <= (one * one + other * other).sqrt() + ROUNDING * high => Self::WithinChance,
            gain if gain > 0.0 => Self::Better,
            _ => Self::Worse,
        }
    }
}

impl Study {
    /// The changes as lines of cells, with the heads first.
    pub(crate) fn change_lines(&self) -> Vec<Vec<String>> {
        let heads = ["measure", "before", "now", "change", "verdict"].map(str::to_owned);
        let heads = self.columns.iter().cloned().chain(heads).collect();
        std::iter::once(heads)
            .chain(self.changes.iter().map(Change::cells))
            .collect()
    }
}

impl Change {
    fn cells(&self) -> Vec<String> {
        let both = self.before.zip(self.now).filter(|(before, _)| before.mean > 0.0);
        let verdict = match self.shift {
            Shift::Better => "better",
            Shift::Worse => "WORSE",
            Shift::WithinChance => "within chance",
            Shift::Unknown => "unknown",
        };
        let cells = [
            Some(self.measure.to_owned()),
            self.before.map(|before| before.to_string()),
            self.now.map(|now| now.to_string()),
            both.map(|(before, now)| format!("{:+.1} %", (now.mean / before.mean - 1.0) * 100.0)),
            Some(verdict.to_owned()),
        ];
        let cells = cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
        self.values.iter().cloned().chain(cells).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Margins of 3 and 4 make one of 5.
    #[test]
    fn a_difference_counts_beyond_both_margins_together() {
        let estimate = |mean, margin| Some(Estimate { mean, margin });
        let to = |mean, margin| Shift::of(estimate(100.0, Some(3.0)), estimate(mean, margin));
        let shifts = [94.9, 95.1, 104.9, 105.1].map(|mean| to(mean, Some(4.0)));
        assert_eq!(
            shifts,
            [Shift::Worse, Shift::WithinChance, Shift::WithinChance, Shift::Better]
        );
        assert_eq!(to(200.0, None), Shift::Unknown);
    }
}
