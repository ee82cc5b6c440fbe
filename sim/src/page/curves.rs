//! The curves of a study: one for each combination of the other columns, over the column with the
//! most numbers.

use std::collections::BTreeMap;

use super::chart::Line;
use crate::study::{Row, Study};

pub(super) struct Curves<'a> {
    study: &'a Study,
    /// The column that is the axis.
    pub(super) column: usize,
    /// Where the axis ends.
    pub(super) until: f64,
}

impl<'a> Curves<'a> {
    /// Chooses the axis. `None` if no column has two different numbers and nothing else.
    pub(super) fn of(study: &'a Study) -> Option<Self> {
        let numbers_in = |column: usize| {
            let values = study.rows.iter().map(|row| row.values[column].parse::<f64>());
            let mut values = values.collect::<Result<Vec<f64>, _>>().ok()?;
            values.sort_unstable_by(f64::total_cmp);
            values.dedup();
            (values.len() > 1).then_some((values.len(), values[values.len() - 1]))
        };
        let columns = (0..study.columns.len()).rev();
        let numbers = columns.filter_map(|column| Some((numbers_in(column)?, column)));
        let ((_, until), column) = numbers.max_by_key(|((count, _), _)| *count)?;
        Some(Self { study, column, until })
    }

    /// A curve for each combination of the other columns, through the values that `of` returns.
    pub(super) fn lines(&self, of: impl Fn(&Row) -> Option<f64>) -> Vec<Line> {
        let mut curves: BTreeMap<String, Vec<(f64, f64)>> = BTreeMap::new();
        for row in &self.study.rows {
            let columns = self.study.columns.iter().zip(&row.values).enumerate();
            let others = columns.filter(|(column, _)| *column != self.column);
            let name: Vec<String> = others.map(|(_, (key, value))| format!("{key} {value}")).collect();
            let at = row.values[self.column].parse().unwrap_or_default();
            let points = curves.entry(name.join(", ")).or_default();
            points.push((at, of(row).unwrap_or(f64::NAN)));
        }
        let lines = curves.into_iter().enumerate().map(|(color, (name, mut points))| {
            points.sort_unstable_by(|(one, _), (other, _)| one.total_cmp(other));
            Line {
                name,
                color,
                is_faint: false,
                points,
            }
        });
        lines.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::page::of_study;
    use crate::study::Estimate;

    fn study(rows: &[(&str, &str, f64)]) -> Study {
        let row = |(name, clients, rate): &(&str, &str, f64)| Row {
            values: vec![(*name).to_owned(), (*clients).to_owned()],
            commits_per_s: Estimate {
                mean: *rate,
                margin: None,
            },
            commit_p50_ms: None,
            commit_p99_ms: None,
            busiest: Vec::new(),
            failed: Vec::new(),
            undecided: Vec::new(),
        };
        Study {
            columns: ["scenario", "clients"].map(str::to_owned).to_vec(),
            seeds: 1,
            changes: Vec::new(),
            rows: rows.iter().map(row).collect(),
        }
    }

    #[test]
    fn the_axis_is_the_column_of_numbers_and_the_others_name_the_curves() {
        let study = study(&[
            ("lan", "16", 3.0),
            ("lan", "2", 1.0),
            ("wan", "2", 0.5),
            ("wan", "16", 0.9),
        ]);
        let curves = Curves::of(&study).unwrap();
        assert_eq!((curves.column, curves.until), (1, 16.0));
        let lines = curves.lines(|row| Some(row.commits_per_s.mean));
        assert_eq!(lines[0].name, "scenario lan");
        assert_eq!(lines[0].points, [(2.0, 1.0), (16.0, 3.0)]);
        assert_eq!(lines[1].points, [(2.0, 0.5), (16.0, 0.9)]);
        let page = of_study(&study, "again");
        assert_eq!(page.matches("<svg").count(), 3);
    }

    #[test]
    fn words_alone_make_no_curve() {
        let study = study(&[("lan", "few", 3.0), ("wan", "many", 1.0)]);
        assert!(Curves::of(&study).is_none());
        assert!(of_study(&study, "again").contains("<td>many</td>"));
    }
}
