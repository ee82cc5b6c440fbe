//! The page of a search for places: the best proposals, and what the death of each region costs.

use std::fmt::Write;

use super::chart::{Chart, Line, Scale};
use super::{begin, end, escaped, row};
use crate::placement::Proposal;
use crate::placement::trial::{CALM_S, Case, DEATH_S, LOAD_S, Trial};

/// Returns the page of proposals and their trials. `replay` is the command that makes them again.
pub fn of_placement(proposals: &[Proposal], trials: &[Trial], replay: &str) -> String {
    let count = proposals.first().map_or(0, |best| best.replicas.len());
    let mut page = begin(&format!("Where to put {count} replicas"), Trial::judgement(trials));
    ranking(&mut page, proposals);
    let _ = writeln!(
        page,
        "<p>Each row below is a simulated run, in which a region dies at {DEATH_S} s. Clients ask the nearest node \
         and fail over like the library. The figures are median commit latencies from {CALM_S} s on, in ms. The small ones are computed, \
         with the coordinators that are best for the mean. Orange is slower than without a death.</p>"
    );
    let means = trials.iter().flat_map(|trial| &trial.cases).map(Case::mean_ms);
    let widest_ms = means.filter(|ms| ms.is_finite()).fold(1.0, f64::max);
    for trial in trials {
        let _ = writeln!(page, "<h3>{}</h3>", escaped(&trial.title()));
        deaths(&mut page, trial, widest_ms);
        for region in &trial.vital {
            let _ = writeln!(
                page,
                "<p class=\"fail\">Without {} there is no majority.</p>",
                escaped(region)
            );
        }
        courses(&mut page, trial);
    }
    page.push_str("<h2>The scenarios of these runs</h2>\n");
    for trial in trials {
        for case in &trial.cases {
            let text = escaped(&toml::to_string(&case.scenario).unwrap_or_else(|error| error.to_string()));
            let (name, dead, verdict) = (trial.name, escaped(case.name()), case.judgement.name());
            let _ = writeln!(
                page,
                "<details><summary>{name}, {dead} dead <span class=\"{verdict}\">{verdict}</span></summary><pre>{text}</pre></details>"
            );
        }
    }
    end(page, replay)
}

fn ranking(page: &mut String, proposals: &[Proposal]) {
    page.push_str("<table class=\"numbers\">\n");
    row(
        page,
        "th",
        [
            "the best choices, computed",
            "mean, ms",
            "after the worst death",
            "a month",
        ],
    );
    for proposal in proposals {
        let broken = proposal
            .broken
            .as_ref()
            .map(|broken| format!("{:.1}", broken.service.mean_ms));
        let cells = [
            proposal.replicas.join(", "),
            format!("{:.1}", proposal.whole.mean_ms),
            broken.unwrap_or_else(|| "no majority".to_owned()),
            proposal.price.map_or_else(|| "–".to_owned(), |price| price.to_string()),
        ];
        row(page, "td", cells);
    }
    page.push_str("</table>\n");
}

/// A row for each dead region, and a column for each region of clients.
fn deaths(page: &mut String, trial: &Trial, widest_ms: f64) {
    let Some(whole) = trial.cases.first() else { return };
    page.push_str("<table class=\"numbers deaths\">\n<tr><th>dead</th><th>mean of all clients</th>");
    for asked in &whole.least.clients {
        let _ = write!(
            page,
            "<th>{}<br><small>{:.0} %</small></th>",
            escaped(&asked.region),
            asked.share * 100.0
        );
    }
    page.push_str("<th>longest wait</th></tr>\n");
    for case in &trial.cases {
        let (name, mean_ms) = (escaped(case.name()), case.mean_ms());
        let (width, least_ms) = ((mean_ms / widest_ms * 100.0).min(100.0), case.least.mean_ms);
        let _ = write!(
            page,
            "<tr><td>{name}</td><td><div style=\"width:{width:.0}%\">{mean_ms:.0} <small>{least_ms:.0}</small></div></td>"
        );
        for ((ms, whole_ms), asked) in case.medians_ms.iter().zip(&whole.medians_ms).zip(&case.least.clients) {
            let (heat, least_ms) = ((1.0 - whole_ms / ms).clamp(0.0, 0.7), asked.commit_ms);
            let _ = write!(
                page,
                "<td style=\"background:rgba(240,120,20,{heat:.2})\">{ms:.0} <small>{least_ms:.0}</small></td>"
            );
        }
        let _ = writeln!(page, "<td>{:.0}</td></tr>", case.longest_ms);
    }
    page.push_str("</table>\n");
}

fn courses(page: &mut String, trial: &Trial) {
    let lines = trial.cases.iter().enumerate().map(|(color, case)| Line {
        name: case.name().to_owned(),
        color,
        is_faint: false,
        points: case.course.clone(),
    });
    let chart = Chart {
        title: "The longest wait, by dead region",
        x: "virtual seconds at which transactions began",
        y: "ms",
        scale: Scale::Linear,
        until: LOAD_S,
        lines: lines.collect(),
        spans: &[],
        marks: &[DEATH_S],
    };
    page.push_str(&chart.draw());
}
