//! Reports as pages: one HTML file with its charts inside, which needs no network. Only the
//! space-time diagram needs a script, and that is inside too.
//!
//! [`of_run`] shows the summary and timeline of one run. [`of_sweep`] shows the results of many
//! seeds, and [`of_study`] compares settings. Nothing is measured here.

mod chart;
mod curves;
mod diagram;
mod faults;
mod holders;
mod placement;
mod series;
mod story;
mod sweep;

use std::fmt::Write;

use chart::{Chart, Line, Scale, Span};
use curves::Curves;
pub(crate) use faults::{Fault, faults_of};
use indicatif::HumanCount;
pub use placement::of_placement;
use series::Series;
pub(crate) use story::{Heading, Step, Story, Touched, of_story};
pub use sweep::of_sweep;

use crate::recording::Recording;
use crate::report::{Judgement, REGIONS_NOTE, Report};
use crate::run::Finished;
use crate::scenario::Scenario;
use crate::study::Study;

const STYLE: &str = include_str!("page.css");

/// Returns the page of a run. `scenario` is the scenario as it was run: for a swarm, the one that
/// was [drawn](crate::swarm::draw). `replay` is the command that makes the run again.
pub fn of_run(finished: &Finished, scenario: &Scenario, recording: &Recording, replay: &str) -> String {
    let report = &finished.report;
    let title = format!("{}, seed {}", report.scenario, report.seed);
    let mut page = begin(&title, report.judgement());
    let faults = faults::of_run(scenario, finished);
    summary(&mut page, report);
    timeline(&mut page, finished, scenario, recording, &faults);
    diagram::write(&mut page, finished, recording, &faults);
    checks(&mut page, report);
    end(page, replay)
}

/// Returns the page of a study. `replay` is the command that makes the study again.
pub fn of_study(study: &Study, replay: &str) -> String {
    let title = match study.columns.is_empty() {
        true => "One setting".to_owned(),
        false => format!("By {}", study.columns.join(", ")),
    };
    let mut page = begin(&title, study.judgement());
    for doubt in study.doubts() {
        let _ = writeln!(page, "<p>{}</p>", escaped(&doubt));
    }
    page.push_str("<h2>Summary</h2>\n<table class=\"numbers\">\n");
    row(&mut page, "th", study.heads());
    for cells in study.cells() {
        row(&mut page, "td", cells);
    }
    let _ = writeln!(
        page,
        "</table>\n<p class=\"note\">Means of {} seeds, with 95 % confidence intervals.</p>",
        study.seeds
    );
    if let Some(curves) = Curves::of(study) {
        let chart = |title, unit, lines| Chart {
            title,
            x: &study.columns[curves.column],
            y: unit,
            scale: Scale::Linear,
            until: curves.until,
            lines,
            spans: &[],
            marks: &[],
        };
        let rates = curves.lines(|row| Some(row.commits_per_s.mean));
        page.push_str(&chart("Commits per second", "1/s", rates).draw());
        let medians = curves.lines(|row| Some(row.commit_p50_ms?.mean));
        page.push_str(&chart("Median commit latency", "ms", medians).draw());
        let longest = curves.lines(|row| Some(row.commit_p99_ms?.mean));
        page.push_str(&chart("p99 commit latency", "ms", longest).draw());
    }
    if !study.changes.is_empty() {
        page.push_str("<h2>Against the earlier study</h2>\n<table class=\"numbers\">\n");
        for (number, cells) in study.change_lines().iter().enumerate() {
            row(&mut page, if number == 0 { "th" } else { "td" }, cells);
        }
        page.push_str("</table>\n");
    }
    end(page, replay)
}

fn begin(title: &str, judgement: Judgement) -> String {
    let (title, name) = (escaped(title), judgement.name());
    let verdict = match judgement {
        Judgement::Pass => "every check passed",
        Judgement::Fail => "a check failed",
        Judgement::Unknown => "a check could not decide",
    };
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n<meta name=\"viewport\" content=\"width=device-width\">\n\
         <title>{title}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n<h1>{title} <span class=\"{name}\">{verdict}</span></h1>\n"
    )
}

fn end(mut page: String, replay: &str) -> String {
    let _ = write!(
        page,
        "<h2>Reproduce it</h2>\n<pre>{}</pre>\n</body>\n</html>\n",
        escaped(replay)
    );
    page
}

fn summary(page: &mut String, report: &Report) {
    page.push_str("<h2>Summary</h2>\n<table class=\"numbers\">\n");
    for (number, cells) in report.region_rows().iter().enumerate() {
        row(page, if number == 0 { "th" } else { "td" }, cells);
    }
    let _ = writeln!(page, "</table>\n<p class=\"note\">({REGIONS_NOTE})</p>\n<table>");
    for (label, value) in report.lines() {
        row(page, "td", [label, &value]);
    }
    page.push_str("</table>\n");
}

fn timeline(page: &mut String, finished: &Finished, scenario: &Scenario, recording: &Recording, faults: &[Fault]) {
    let end_s = finished.virtual_us as f64 / 1e6;
    let names: Vec<&str> = finished.report.regions.iter().map(|(name, _)| name.as_str()).collect();
    let series = Series::of(&finished.history, names.len(), end_s);
    let spans: Vec<Span> = faults
        .iter()
        .map(|fault| Span {
            from: fault.from_s,
            until: fault.until_s.unwrap_or(end_s),
        })
        .collect();
    let epochs: Vec<f64> = finished.epochs_us.iter().map(|us| *us as f64 / 1e6).collect();
    let over_time = |title, unit, scale, lines| Chart {
        title,
        x: "virtual seconds",
        y: unit,
        scale,
        until: end_s,
        lines,
        spans: &spans,
        marks: &epochs,
    };
    let by_region = |values: &[Vec<(f64, f64)>], is_faint: bool| -> Vec<Line> {
        let lines = names.iter().zip(values).enumerate();
        let line = lines.map(|(color, (name, points))| Line {
            name: if is_faint { String::new() } else { (*name).to_owned() },
            color,
            is_faint,
            points: points.clone(),
        });
        line.collect()
    };
    let _ = writeln!(
        page,
        "<h2>Timeline</h2>\n<p class=\"note\">Clients send for {} s, of which the summary leaves out {} s of \
         warm-up. Faults are shaded, and grey lines are epoch changes.</p>",
        scenario.world.load_s, scenario.world.warm_up_s
    );
    page.push_str(
        &over_time(
            "Commits per second",
            "1/s",
            Scale::Linear,
            by_region(&series.commits, false),
        )
        .draw(),
    );
    faults::write_timeline(page, faults, end_s);
    let mut latencies = by_region(&series.longest, true);
    latencies.extend(by_region(&series.median, false));
    page.push_str(
        &over_time(
            "Commit latency: the median, and the maximum as a thin line",
            "ms",
            Scale::Logarithmic,
            latencies,
        )
        .draw(),
    );
    let lags = series::lags(&finished.watermarks);
    let lines = lags.into_iter().map(|(node, points)| Line {
        name: node.to_string(),
        color: node.number() as usize - 1,
        is_faint: false,
        points,
    });
    page.push_str(&over_time("Watermark lag of each node", "ms", Scale::Logarithmic, lines.collect()).draw());
    let title = "Replication lag of each coordinator's stream, at a majority";
    page.push_str(&over_time(title, "ms", Scale::Logarithmic, holders::lags(recording)).draw());
    holders::write(page, recording, end_s);
    distributions(page, finished, by_region(&series.distributions(), false));
}

fn distributions(page: &mut String, finished: &Finished, lines: Vec<Line>) {
    let longest = lines.iter().filter_map(|line| line.points.last()).map(|(ms, _)| *ms);
    let limits: Vec<f64> = finished.report.limit_ms.values().copied().collect();
    let farthest_ms = longest.chain(limits.iter().copied()).fold(1.0, f64::max);
    let chart = Chart {
        title: "Cumulative distribution of commit latency; grey lines are the round trips to the nearest majority",
        x: "ms",
        y: "%",
        scale: Scale::Linear,
        until: farthest_ms * 1.02,
        lines,
        spans: &[],
        marks: &limits,
    };
    page.push_str(&chart.draw());
}

fn checks(page: &mut String, report: &Report) {
    page.push_str("<h2>Checks</h2>\n<table>\n");
    let order = [Judgement::Fail, Judgement::Unknown, Judgement::Pass];
    let sorted = order
        .iter()
        .flat_map(|wanted| report.checks.iter().filter(move |(_, judgement)| *judgement == wanted));
    for (check, judgement) in sorted {
        let name = judgement.name();
        let found = report.violations.iter().filter(|violation| violation.check == *check);
        let found = found.map(|violation| violation.violation.to_string());
        let evidence: Vec<String> = found.chain(report.undecided.get(check).cloned()).collect();
        let _ = writeln!(
            page,
            "<tr><td>{}</td><td><span class=\"{name}\">{name}</span></td><td class=\"evidence\">{}</td></tr>",
            escaped(check),
            escaped(&evidence.join("\n"))
        );
    }
    page.push_str("</table>\n");
}

/// Writes a table of counts. What never happened comes first, in red.
fn counts(page: &mut String, title: &str, counts: impl Iterator<Item = (String, u64)>) {
    let mut counts: Vec<(String, u64)> = counts.collect();
    counts.sort_by_key(|(_, times)| *times);
    let _ = writeln!(page, "<h2>{title}</h2>\n<table class=\"numbers\">");
    for (what, times) in counts {
        let class = if times == 0 { " class=\"fail\"" } else { "" };
        let _ = writeln!(
            page,
            "<tr><td>{}</td><td><span{class}>{}</span></td></tr>",
            escaped(&what),
            HumanCount(times)
        );
    }
    page.push_str("</table>\n");
}

fn row(page: &mut String, cell: &str, values: impl IntoIterator<Item = impl AsRef<str>>) {
    page.push_str("<tr>");
    for value in values {
        let _ = write!(page, "<{cell}>{}</{cell}>", escaped(value.as_ref()));
    }
    page.push_str("</tr>\n");
}

/// Text with the special characters of HTML escaped.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bundled;
    use crate::run::run;
    use crate::swarm::draw;

    fn page_of(scenario: &str, settings: &[&str], seed: u64) -> (Finished, String) {
        let settings: Vec<String> = settings.iter().map(|setting| (*setting).to_owned()).collect();
        let scenario = bundled::load(scenario, &settings).expect("it is bundled");
        let finished = run("<it>", &scenario, seed, &mut |_| {}).expect("it can be run");
        let drawn = draw(&scenario, seed);
        let recording = Recording::of(&finished, &drawn, None).expect("nothing is chosen");
        let page = of_run(&finished, &drawn, &recording, "again & again");
        (finished, page)
    }

    #[test]
    fn a_page_has_its_pictures_its_faults_and_its_checks_and_needs_nothing_else() {
        let (finished, page) = page_of(
            "list-append",
            &["world.load_s=2", "world.warm_up_s=0", "faults.crash=[{place=1,at_s=1}]"],
            1,
        );
        assert_eq!(page.matches("<svg").count(), 7);
        assert!(!page.contains("NaN") && !page.contains("src="));
        assert!(page.contains("&lt;it&gt;, seed 1") && page.contains("again &amp; again"));
        assert!(
            page.contains("every check passed") && page.contains("crashes"),
            "{page}"
        );
        for check in finished.report.checks.keys() {
            assert!(page.contains(&format!("<td>{check}</td>")), "{check}");
        }
    }

    #[test]
    fn a_check_that_fails_stands_first_with_its_evidence() {
        let settings = ["world.load_s=2", "world.warm_up_s=0", "faults.planted=\"early-reply\""];
        let (finished, page) = page_of("list-append", &settings, 1);
        let first = finished.report.violations.first().expect("the bug is caught");
        let evidence = escaped(&first.violation.to_string());
        assert!(page.contains("a check failed") && page.contains(&evidence));
        let checks = page.split("<h2>Checks</h2>").nth(1).expect("there are checks");
        assert!(checks.find("class=\"fail\"") < checks.find("class=\"pass\""));
    }
}
