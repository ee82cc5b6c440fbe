//! The page of a failed [`Kit`](crate::Kit): what failed, and the transactions that led there.
//!
//! It is written for a reader who has not seen the thunks. Its tests are in `tests/kit_seats.rs`.

use std::fmt::Write;

use super::{Fault, begin, end, escaped, row};
use crate::report::Judgement;

/// What this page adds to the style of all pages.
const STYLE: &str = "<style>
.step { margin: 1rem 0; padding: 0.1rem 1rem 0.8rem; border-left: 4px solid #bbb; background: #fafafa; }
.step.breaks { border-color: #9b1c1c; background: #fff7f7; }
.step h3, .step p { margin: 0.6rem 0; overflow-wrap: anywhere; }
.step table { width: 100%; table-layout: fixed; }
.step th:first-child { width: 18%; }
.rows td { font: 13px/1.5 ui-monospace, monospace; white-space: normal; overflow-wrap: anywhere; }
</style>
</head>";

/// What the page says of the failure as a whole.
pub(crate) struct Heading<'a> {
    pub(crate) title: String,
    /// Each check that failed, and why.
    pub(crate) checks: &'a [(String, String)],
    /// How much smaller than the seed's run this one is, in sentences.
    pub(crate) size: String,
    /// The command that runs the seed again.
    pub(crate) replay: &'a str,
}

/// A failed run in words.
#[derive(Default)]
pub(crate) struct Story {
    /// The transactions, in the order of their timestamps.
    pub(crate) steps: Vec<Step>,
    pub(crate) steps_left_out: usize,
    /// Keys and values after the last step, if that broke an invariant.
    pub(crate) rows: Vec<[String; 2]>,
    pub(crate) rows_left_out: usize,
    pub(crate) faults: Vec<Fault>,
}

/// One transaction.
pub(crate) struct Step {
    /// Its place in the order, from 1.
    pub(crate) number: usize,
    /// Its timestamp, in seconds since the run began.
    pub(crate) at_s: f64,
    pub(crate) caller: String,
    pub(crate) call: String,
    pub(crate) result: String,
    pub(crate) rows: Vec<Touched>,
    pub(crate) has_more_rows: bool,
    /// The invariants that were first seen broken after it.
    pub(crate) breaks: Vec<&'static str>,
}

/// A row that a transaction read or wrote.
pub(crate) struct Touched {
    pub(crate) key: String,
    pub(crate) before: String,
    /// `None` if the row was only read.
    pub(crate) after: Option<String>,
}

/// Returns the page of a failed kit.
pub(crate) fn of_story(heading: &Heading<'_>, story: &Story) -> String {
    let mut page = begin(&heading.title, Judgement::Fail).replacen("</head>", STYLE, 1);
    page.push_str("<h2>What does not hold</h2>\n");
    for (check, why) in heading.checks {
        let (check, why) = (escaped(check), escaped(why));
        let _ = writeln!(page, "<p><span class=\"fail\">{check}</span></p>\n<pre>{why}</pre>");
    }
    let _ = writeln!(page, "<p>{}</p>", escaped(&heading.size));
    faults(&mut page, &story.faults);
    steps(&mut page, story);
    database(&mut page, story);
    end(page, heading.replay)
}

fn faults(page: &mut String, faults: &[Fault]) {
    if faults.is_empty() {
        return;
    }
    page.push_str("<h2>The faults that are left</h2>\n<table>\n");
    row(page, "th", ["from, s", "until, s", "what"]);
    for fault in faults {
        let until = fault
            .until_s
            .map_or_else(|| "the end".to_owned(), |until| format!("{until:.3}"));
        row(page, "td", [&format!("{:.3}", fault.from_s), &until, &fault.what]);
    }
    page.push_str("</table>\n");
}

fn steps(page: &mut String, story: &Story) {
    let Some(first) = story.steps.first() else { return };
    page.push_str(
        "<h2>The transactions, one after the other</h2>\n<p>The database is empty before transaction 1. \
         Times are those that the transactions saw, in seconds since the run began.</p>\n",
    );
    step(page, first, "");
    for pair in story.steps.windows(2) {
        let later = format!(" ({:.0} ms later)", (pair[1].at_s - pair[0].at_s) * 1e3);
        step(page, &pair[1], &later);
    }
    if story.steps_left_out > 0 {
        let _ = writeln!(page, "<p>The trace has {} more.</p>", story.steps_left_out);
    }
}

fn step(page: &mut String, step: &Step, later: &str) {
    let class = if step.breaks.is_empty() { "step" } else { "step breaks" };
    let Step {
        number, at_s, caller, ..
    } = step;
    let (call, result) = (escaped(&step.call), escaped(&step.result));
    let _ = writeln!(
        page,
        "<section class=\"{class}\">\n<h3>{number}. At {at_s:.3} s{later}, {caller}: <code>{call}</code></h3>\n<p>{result}</p>"
    );
    if !step.rows.is_empty() {
        page.push_str("<table class=\"rows\">\n");
        row(page, "th", ["row", "before", "after"]);
        for Touched { key, before, after } in &step.rows {
            row(page, "td", [key, before, after.as_deref().unwrap_or("(only read)")]);
        }
        page.push_str("</table>\n");
    }
    if step.has_more_rows {
        page.push_str("<p>It touched more rows.</p>\n");
    }
    for rule in &step.breaks {
        let rule = escaped(rule);
        let _ = writeln!(
            page,
            "<p><span class=\"fail\">Now this does not hold: {rule}</span></p>"
        );
    }
    page.push_str("</section>\n");
}

fn database(page: &mut String, story: &Story) {
    let Some(last) = story.steps.last().filter(|_| !story.rows.is_empty()) else {
        return;
    };
    let number = last.number;
    let _ = writeln!(
        page,
        "<h2>The database after transaction {number}</h2>\n<table class=\"rows\">"
    );
    row(page, "th", ["row", "value"]);
    for cells in &story.rows {
        row(page, "td", cells);
    }
    page.push_str("</table>\n");
    if story.rows_left_out > 0 {
        let _ = writeln!(page, "<p>It has {} more rows.</p>", story.rows_left_out);
    }
}
