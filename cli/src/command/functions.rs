//! `functions`: what the nodes have counted of the program's thunks and queries.

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::internal::text::columns;
use plimsoll_core::thunk::meter::{Figures, combined};
use serde_json::json;

use super::{Answer, Failure, say};
use crate::ask::Ask;
use crate::ask::access::Access;

const ABOUT: &str = "\
Each node counts from its start. Every replica evaluates a thunk, so a thunk shows the highest figure
of any node, while the figures of a query are added up. `cost` is the highest cost of a call, as a
share of the limit. --json also has the figures of each node.

Exit status:
  0  the figures were printed
  1  no member has answered
  2  invalid arguments; nothing was sent";

const HEADINGS: [&str; 9] = [
    "function",
    "kind",
    "calls",
    "aborts",
    "panics",
    "time",
    "per call",
    "cost",
    "subscribers",
];

/// Show the calls, aborts, time and cost of each thunk and query, the longest time first.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct FunctionsArguments {
    #[command(flatten)]
    access: Access,
}

impl Ask for FunctionsArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let members = Vec::from_iter(super::members::current(database).await?);
        let nodes = database.figures_of(members.clone()).await;
        for node in members.iter().filter(|node| !nodes.contains_key(node)) {
            say(format!(
                "{node} is left out: it does not answer, or runs a release before 0.4.0"
            ));
        }
        if nodes.is_empty() {
            return Err(Failure::Failed("no member has reported its figures".to_owned()));
        }
        let all = combined(nodes.values().flatten());
        for costly in all.iter().filter(|figures| figures.is_costly()) {
            say(format!(
                "warning: {} has passed half of its cost limit, beyond which it aborts",
                name(costly)
            ));
        }
        let listed = |all: &[Figures]| json!(Vec::from_iter(all.iter().map(Figures::shown)));
        let nodes = nodes
            .iter()
            .map(|(node, own)| json!({ "node": node.number(), "functions": listed(own) }));
        let json = json!({ "functions": listed(&all), "nodes": Vec::from_iter(nodes) });
        Ok(Answer::new(table(&all), json))
    }
}

fn name(Figures { function, .. }: &Figures) -> String {
    let name = function.name.replace(char::is_control, " ");
    match function.version {
        0 | 1 => name,
        version => format!("{name}@{version}"),
    }
}

fn cells(figures: &Figures) -> [String; 9] {
    [
        name(figures),
        figures.kind().to_owned(),
        figures.calls.to_string(),
        figures.aborts.to_string(),
        figures.panics.to_string(),
        format!("{:.1?}", figures.time),
        match figures.calls {
            0 => "-".to_owned(),
            calls => format!("{:.1?}", figures.time.div_f64(calls as f64)),
        },
        format!(
            "{:.1}%",
            100.0 * figures.highest_cost as f64 / figures.cost_limit as f64
        ),
        match figures.is_query {
            true => figures.subscribers.to_string(),
            false => "-".to_owned(),
        },
    ]
}

fn table(all: &[Figures]) -> String {
    if all.is_empty() {
        return "none of the program's functions has run since the nodes started\n".to_owned();
    }
    let rows = Vec::from_iter([HEADINGS.map(str::to_owned)].into_iter().chain(all.iter().map(cells)));
    columns(&rows, &[2, 3, 4, 5, 6, 7, 8])
}
