//! Runs scenarios with every combination of given settings, and compares what they come to.
//!
//! Every combination is run with the same seeds. So combinations differ by their settings alone,
//! and the seeds show how much is chance.

mod against;

use std::fmt::Write;
use std::ops::Range;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use against::{Change, Earlier, Shift};

use crate::jobs::side_by_side;
use crate::report::{Busy, Judgement, Report};
use crate::run::run;
use crate::scenario::{Scenario, ScenarioError};

/// A key of the scenario, and the values that it takes one after the other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Variable {
    /// The key, with dots between its parts.
    pub key: String,
    /// The values, as in a scenario file.
    pub values: Vec<String>,
}

/// The results of a study. The names of the fields are those of its JSON.
#[derive(Clone, Debug, Serialize)]
pub struct Study {
    /// What differs between the rows: `scenario`, if there are several, and the keys.
    pub columns: Vec<String>,
    /// How many seeds each combination was run with.
    pub seeds: u64,
    /// The combinations. The last column changes first.
    pub rows: Vec<Row>,
    /// How they differ from an [earlier](Earlier::changes) study; empty without one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<Change>,
}

/// What one combination came to.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// The value in each column.
    pub values: Vec<String>,
    /// Commits a virtual second.
    pub commits_per_s: Estimate,
    /// The median latency of a commit over all clients, in milliseconds.
    pub commit_p50_ms: Option<Estimate>,
    /// The latency that 99 of 100 commits did not exceed.
    pub commit_p99_ms: Option<Estimate>,
    /// The busiest parts of the nodes, in the run of the first seed.
    pub busiest: Vec<Busy>,
    /// The seeds of the runs in which a check failed.
    pub failed: Vec<u64>,
    /// The seeds of the runs in which no check failed, but one could not decide.
    pub undecided: Vec<u64>,
}

/// The mean over the seeds.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
pub struct Estimate {
    /// The mean.
    pub mean: f64,
    /// How far the mean of very many seeds is from this one at most, with a confidence of 95 %.
    /// `None` for a single seed.
    pub margin: Option<f64>,
}

/// A combination that is to be run.
struct Combination {
    values: Vec<String>,
    name: String,
    scenario: Scenario,
}

/// Runs each of `scenarios` with every combination of the variables' values, and with every seed,
/// on `jobs` threads. `load` returns a scenario by its name and its settings. `on_done` is called
/// after each run.
///
/// # Errors
///
/// A combination cannot be run. Nothing was run if the scenario itself says so.
pub fn study(
    scenarios: &[String],
    variables: &[Variable],
    load: impl Fn(&str, &[String]) -> Result<Scenario, ScenarioError>,
    (seeds, jobs): (Range<u64>, usize),
    on_done: &(dyn Fn() + Sync),
) -> Result<Study, ScenarioError> {
    let mut combinations = Vec::new();
    for name in scenarios {
        for values in products(variables) {
            let set = variables.iter().zip(&values);
            let settings: Vec<String> = set
                .map(|(variable, value)| format!("{}={value}", variable.key))
                .collect();
            combinations.push(Combination {
                scenario: load(name, &settings)?,
                values,
                name: name.clone(),
            });
        }
    }
    let count = (seeds.end - seeds.start) as usize;
    let reports = side_by_side(combinations.len() * count, jobs, |number| {
        let Combination { name, scenario, .. } = &combinations[number / count];
        let finished = run(name, scenario, seeds.start + (number % count) as u64, &mut |_| {});
        on_done();
        finished
            .map(|finished| finished.report)
            .map_err(|problems| ScenarioError {
                file: name.clone(),
                problems,
            })
    })?;
    let names_scenario = scenarios.len() > 1;
    let rows = combinations
        .into_iter()
        .zip(reports.chunks(count))
        .map(|(combination, reports)| {
            let name = names_scenario.then_some(combination.name);
            Row::new(name.into_iter().chain(combination.values).collect(), reports)
        });
    Ok(Study {
        rows: rows.collect(),
        columns: columns(scenarios, variables),
        seeds: count as u64,
        changes: Vec::new(),
    })
}

/// The [columns](Study::columns) that a study of these will have.
pub fn columns(scenarios: &[String], variables: &[Variable]) -> Vec<String> {
    let scenario = (scenarios.len() > 1).then(|| "scenario".to_owned());
    let keys = variables.iter().map(|variable| variable.key.clone());
    scenario.into_iter().chain(keys).collect()
}

/// Every combination of the values. The last variable changes first.
fn products(variables: &[Variable]) -> Vec<Vec<String>> {
    variables.iter().fold(vec![Vec::new()], |shorter, variable| {
        let longer = shorter.iter().flat_map(|begun| {
            variable.values.iter().map(|value| {
                let mut begun = begun.clone();
                begun.push(value.clone());
                begun
            })
        });
        longer.collect()
    })
}

impl FromStr for Variable {
    type Err = String;

    /// Reads `KEY=VALUE,VALUE`. Commas within brackets, braces and quotes belong to a value.
    fn from_str(text: &str) -> Result<Self, String> {
        let (key, values) = text
            .split_once('=')
            .ok_or("write a key and its values, as in world.nodes_per_region=1,3")?;
        let (mut depth, mut is_quoted) = (0, false);
        let values = values.split(|letter| {
            match letter {
                '"' => is_quoted = !is_quoted,
                '[' | '{' if !is_quoted => depth += 1,
                ']' | '}' if !is_quoted => depth -= 1,
                _ => {}
            }
            letter == ',' && depth == 0 && !is_quoted
        });
        let values: Vec<String> = values.map(|value| value.trim().to_owned()).collect();
        match values.iter().any(String::is_empty) {
            true => Err(format!("`{text}` has an empty value")),
            false => Ok(Self {
                key: key.trim().to_owned(),
                values,
            }),
        }
    }
}

impl Row {
    fn new(values: Vec<String>, reports: &[Report]) -> Self {
        let seeds = |wanted| {
            let judged = reports.iter().filter(|report| report.judgement() == wanted);
            judged.map(|report| report.seed).collect()
        };
        Self {
            values,
            commits_per_s: Estimate::of(reports.iter().map(|report| Some(report.throughput_per_virtual_second)))
                .expect("every run has a rate, and there is a run"),
            commit_p50_ms: Estimate::of(reports.iter().map(|report| report.commit_ms.p50)),
            commit_p99_ms: Estimate::of(reports.iter().map(|report| report.commit_ms.p99)),
            busiest: reports.first().map(|first| first.busiest.clone()).unwrap_or_default(),
            failed: seeds(Judgement::Fail),
            undecided: seeds(Judgement::Unknown),
        }
    }

    fn cells(&self) -> Vec<String> {
        let of = |estimate: Option<Estimate>| estimate.map_or_else(|| "-".to_owned(), |estimate| estimate.to_string());
        let busiest = self
            .busiest
            .iter()
            .max_by(|one, other| one.share.total_cmp(&other.share));
        let busiest = busiest.map_or_else(String::new, |busy| format!("{} {:.0} %", busy.part, busy.share * 100.0));
        let measured = [
            self.commits_per_s.to_string(),
            of(self.commit_p50_ms),
            of(self.commit_p99_ms),
            busiest,
        ];
        self.values.iter().cloned().chain(measured).collect()
    }
}

impl Estimate {
    /// The estimate from one value of each seed; `None` if a seed has no value.
    fn of(values: impl Iterator<Item = Option<f64>>) -> Option<Self> {
        let values = values.collect::<Option<Vec<f64>>>()?;
        let count = values.len() as f64;
        let mean = values.iter().sum::<f64>() / count;
        let squares: f64 = values.iter().map(|value| (value - mean).powi(2)).sum();
        let margin = (values.len() > 1).then(|| {
            let freedom = values.len() - 1;
            let quantile = T_QUANTILES[freedom.min(T_QUANTILES.len()) - 1];
            quantile * (squares / freedom as f64 / count).sqrt()
        });
        (!values.is_empty()).then_some(Self { mean, margin })
    }
}

/// The quantiles of Student's distribution for a confidence of 95 %, for 1, 2, ... degrees of
/// freedom. More degrees have lower quantiles, so the last one is safe for all of them.
const T_QUANTILES: [f64; 20] = [
    12.706, 4.303, 3.182, 2.776, 2.571, 2.447, 2.365, 2.306, 2.262, 2.228, 2.201, 2.179, 2.160, 2.145, 2.131, 2.120,
    2.110, 2.101, 2.093, 2.086,
];

impl std::fmt::Display for Estimate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.margin {
            Some(margin) => write!(f, "{:.1} ± {margin:.1}", self.mean),
            None => write!(f, "{:.1}", self.mean),
        }
    }
}

impl Study {
    /// The heads of all columns.
    pub(crate) fn heads(&self) -> Vec<&str> {
        let measured = ["commits/s", "p50, ms", "p99, ms", "busiest part"];
        self.columns.iter().map(String::as_str).chain(measured).collect()
    }

    /// The cells of each row, below the [heads](Study::heads).
    pub(crate) fn cells(&self) -> Vec<Vec<String>> {
        self.rows.iter().map(Row::cells).collect()
    }

    /// The result of all runs: a failure if one failed, else unknown if one could not be decided.
    pub fn judgement(&self) -> Judgement {
        let has = |seeds: fn(&Row) -> &Vec<u64>| self.rows.iter().any(|row| !seeds(row).is_empty());
        match (has(|row| &row.failed), has(|row| &row.undecided)) {
            (true, _) => Judgement::Fail,
            (false, true) => Judgement::Unknown,
            (false, false) => Judgement::Pass,
        }
    }

    /// What could not be shown to be sound, a line for each row.
    pub(crate) fn doubts(&self) -> Vec<String> {
        let told = |row: &Row, what, seeds: &[u64]| {
            let (values, seeds) = (row.values.join(", "), seeds.iter().map(u64::to_string));
            let seeds: Vec<String> = seeds.collect();
            (!seeds.is_empty()).then(|| format!("{what}: {values}, seeds {}", seeds.join(" ")))
        };
        let rows = self.rows.iter();
        let doubts = rows.flat_map(|row| [told(row, "FAILED", &row.failed), told(row, "undecided", &row.undecided)]);
        doubts.flatten().collect()
    }

    /// The results as text for people.
    pub fn table(&self) -> String {
        let heads: Vec<String> = self.heads().into_iter().map(str::to_owned).collect();
        let lines: Vec<Vec<String>> = std::iter::once(heads).chain(self.cells()).collect();
        let mut text = plimsoll::internal::text::columns(&lines, &[]);
        let _ = match self.seeds {
            1 => writeln!(text, "(one seed; use more to estimate the variance)"),
            seeds => writeln!(text, "(means of {seeds} seeds, with 95 % confidence intervals)"),
        };
        if !self.changes.is_empty() {
            text += "\nagainst the earlier study:\n";
            text += &plimsoll::internal::text::columns(&self.change_lines(), &[]);
        }
        for doubt in self.doubts() {
            let _ = writeln!(text, "{doubt}");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bundled;

    #[test]
    fn values_may_have_commas_of_their_own() {
        let variable: Variable = r#"world.regions=["a, b","c"], ["d"]"#.parse().unwrap();
        assert_eq!(variable.values, [r#"["a, b","c"]"#, r#"["d"]"#]);
        assert_eq!("a=1,2".parse::<Variable>().unwrap().values, ["1", "2"]);
        for wrong in ["a", "a=", "a=1,,2"] {
            assert!(wrong.parse::<Variable>().is_err(), "{wrong}");
        }
    }

    /// The values 1, 2 and 3 have a standard deviation of 1, so their mean has one of 1 / sqrt(3).
    #[test]
    fn the_margin_is_that_of_students_distribution() {
        let estimate = Estimate::of([1.0, 2.0, 3.0].map(Some).into_iter()).unwrap();
        assert!((estimate.margin.unwrap() - 4.303 / 3.0_f64.sqrt()).abs() < 1e-9);
        assert_eq!(estimate.to_string(), "2.0 ± 2.5");
        assert_eq!(Estimate::of([Some(1.0), None].into_iter()), None);
        assert_eq!(Estimate::of([Some(1.0)].into_iter()).unwrap().to_string(), "1.0");
    }

    #[test]
    fn a_longer_tick_costs_latency_and_both_scenarios_are_in_the_table() {
        let fixed = ["world.load_s=4".to_owned(), "world.warm_up_s=1".to_owned()];
        let load = |name: &str, settings: &[String]| bundled::load(name, &[&fixed, settings].concat());
        let variables = ["world.profile.active_tick_ms=1,20".parse().unwrap()];
        let scenarios = ["lan", "three-regions"].map(str::to_owned);
        let study = study(&scenarios, &variables, load, (1..3, 2), &|| {}).unwrap();
        assert_eq!(study.judgement(), Judgement::Pass, "{}", study.table());
        let p50: Vec<f64> = study.rows.iter().map(|row| row.commit_p50_ms.unwrap().mean).collect();
        assert!(
            p50[0] + 5.0 < p50[1] && p50[2] + 5.0 < p50[3] && p50[1] < p50[2],
            "{}",
            study.table()
        );
        assert_eq!(study.columns, ["scenario", "world.profile.active_tick_ms"]);
        assert_eq!(study.rows[2].values, ["three-regions", "1"]);
        assert_eq!(study.table().lines().count(), 6, "{}", study.table());
    }

    #[test]
    fn nonsense_is_refused_before_anything_runs() {
        let variables = ["world.nodes_per_region=1,0".parse().unwrap()];
        let run = std::sync::atomic::AtomicBool::new(false);
        let on_done = || run.store(true, std::sync::atomic::Ordering::Relaxed);
        let refused = study(&["lan".to_owned()], &variables, bundled::load, (1..2, 1), &on_done);
        assert!(refused.unwrap_err().to_string().contains("nodes_per_region"));
        assert!(!run.into_inner());
    }
}
