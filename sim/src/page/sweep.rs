//! The page of a sweep: its seeds, its failures in their smallest form, its slowest recoveries, and
//! what it has reached.

use std::collections::BTreeMap;
use std::fmt::Write;

use indicatif::HumanCount;

use super::{Fault, begin, counts, end, escaped, faults_of, row};
use crate::scenario::Scenario;
use crate::shrink::Shrunk;
use crate::swarm::draw;
use crate::sweep::{Failure, SlowRecovery, Summary};

/// Returns the page of a sweep of `scenario`. `shrunk` has the small forms of failures, by seed.
/// `replay` is the command that makes the sweep again.
pub fn of_sweep(summary: &Summary, scenario: &Scenario, shrunk: &BTreeMap<u64, Shrunk>, replay: &str) -> String {
    let title = format!("{}, {} seeds", summary.scenario, summary.seeds);
    let mut page = begin(&title, summary.judgement());
    page.push_str("<h2>Summary</h2>\n");
    totals(&mut page, summary);
    seeds(&mut page, summary);
    if !summary.failures.is_empty() {
        page.push_str("<h2>Failures</h2>\n");
    }
    for Failure {
        seed,
        violation,
        replay,
    } in &summary.failures
    {
        let (violation, replay) = (escaped(violation), escaped(replay));
        let _ = writeln!(
            page,
            "<h3 id=\"seed-{seed}\">Seed {seed}</h3>\n<pre class=\"fail\">{violation}</pre>\n<pre>{replay}</pre>"
        );
        if let Some(shrunk) = shrunk.get(seed) {
            small_form(&mut page, &draw(scenario, *seed), shrunk, *seed);
        }
    }
    recoveries(&mut page, &summary.slowest_recoveries, scenario);
    let never = summary.never_happened.iter().map(|kind| ((*kind).to_owned(), 0));
    let faults = summary.faults.iter().map(|(kind, times)| (kind.clone(), *times));
    counts(&mut page, "Faults", never.chain(faults));
    let rare = summary
        .rare_states
        .iter()
        .map(|(state, times)| ((*state).to_owned(), *times));
    counts(&mut page, "Rare states", rare);
    end(page, replay)
}

fn totals(page: &mut String, summary: &Summary) {
    page.push_str("<table>\n");
    let recovery = &summary.recovery_ms;
    for (label, value) in [
        (
            "seeds",
            format!(
                "{} passed, {} failed, {} undecided",
                summary.passed, summary.failed, summary.unknown
            ),
        ),
        ("virtual time", format!("{:.2} hours", summary.virtual_hours)),
        ("transactions", format!("{} committed", HumanCount(summary.committed))),
        ("epoch changes", HumanCount(summary.epoch_changes).to_string()),
        (
            "recovery",
            format!(
                "p50 {:.0} ms, p99 {:.0} ms, max {:.0} ms, from a coordinator's crash to the next epoch's first answer",
                recovery.p50, recovery.p99, recovery.max
            ),
        ),
    ] {
        row(page, "td", [label, &value]);
    }
    page.push_str("</table>\n");
}

/// A square for each seed. That of a failure leads to it.
fn seeds(page: &mut String, summary: &Summary) {
    page.push_str("<p class=\"seeds\">");
    for (seed, judgement) in &summary.judgements {
        let name = judgement.name();
        let failure = summary.failures.iter().find(|failure| failure.seed == *seed);
        let link = failure.map_or_else(String::new, |_| format!(" href=\"#seed-{seed}\""));
        let _ = write!(page, "<a class=\"{name}\" title=\"seed {seed}: {name}\"{link}></a>");
    }
    page.push_str("</p>\n");
}

fn small_form(page: &mut String, drawn: &Scenario, shrunk: &Shrunk, seed: u64) {
    let small = &shrunk.scenario;
    let _ = writeln!(
        page,
        "<p>Shrunk in {} runs: <b>{}</b> still fails with {} of the {} faults, and {} of the {} s of load.</p>",
        shrunk.runs,
        escaped(&shrunk.check),
        small.faults.count(),
        drawn.faults.count(),
        small.world.load_s,
        drawn.world.load_s
    );
    list(page, &faults_of(small, f64::INFINITY));
    let text = escaped(&toml::to_string(small).unwrap_or_else(|error| error.to_string()));
    let _ = writeln!(
        page,
        "<details><summary>The scenario, for <code>plimsoll-sim run FILE --seed {seed}</code></summary><pre>{text}</pre></details>"
    );
}

fn recoveries(page: &mut String, slowest: &[SlowRecovery], scenario: &Scenario) {
    if !slowest.is_empty() {
        page.push_str("<h2>The slowest recoveries</h2>\n");
    }
    for SlowRecovery {
        seed,
        at_s,
        took_ms,
        replay,
    } in slowest
    {
        let mut faults = faults_of(&draw(scenario, *seed), f64::INFINITY);
        faults.retain(|fault| fault.from_s < at_s + took_ms / 1e3 && fault.until_s.is_none_or(|end_s| end_s > *at_s));
        let _ = writeln!(
            page,
            "<details><summary><b>{took_ms:.0} ms</b> in seed {seed}, from {at_s:.2} s on; faults meanwhile: {}</summary>",
            faults.len()
        );
        list(page, &faults);
        let replay = escaped(replay);
        let _ = writeln!(
            page,
            "<pre>{replay} --html run.html --around {at_s:.3}s</pre></details>"
        );
    }
}

fn list(page: &mut String, faults: &[Fault]) {
    page.push_str("<ul>\n");
    for fault in faults {
        let _ = writeln!(page, "<li>{}</li>", fault.label());
    }
    page.push_str("</ul>\n");
}
