//! `deploy plan`: what a deploy of this executable would do.

use clap::{Args, ValueEnum};
use plimsoll::Plimsoll;
use serde_json::json;

use super::members::{latest, listed, numbers};
use super::{Answer, Failure, rollout};
use crate::ask::Ask;
use crate::ask::access::Access;

const ABOUT: &str = "\
Run it from the new executable. It changes nothing; the deploy itself is a rolling restart. With
groups it also prints the order of the restarts.

Exit status:
  0  the cluster would switch to this program
  1  the switch would be refused, or the cluster cannot be read
  2  invalid arguments; nothing was sent";

/// Compare this program with the one that the cluster runs.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct DeployArguments {
    /// What to do.
    #[arg(value_enum)]
    action: Action,
    #[command(flatten)]
    access: Access,
}

#[derive(Clone, Copy, ValueEnum)]
enum Action {
    /// List changed thunks, stranded callers, jobs and actions, index builds, migrations and one-way edits.
    Plan,
}

impl Ask for DeployArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let Action::Plan = self.action;
        let plan = database
            .deploy_plan()
            .await
            .map_err(|error| Failure::Failed(error.to_string()))?;
        let kinds = [
            ("change", &plan.changes),
            ("stranded", &plan.stranded),
            ("one-way", &plan.one_way),
            ("refused", &plan.refusals),
        ];
        let lines = kinds
            .iter()
            .flat_map(|(kind, lines)| lines.iter().map(move |line| format!("{kind:8}  {line}\n")));
        let mut text = lines
            .reduce(|text, line| text + &line)
            .unwrap_or("no thunk or table differs\n".to_owned());
        let mut json = json!({ "changes": plan.changes, "stranded": plan.stranded, "one_way": plan.one_way, "refusals": plan.refusals });
        let order = rollout::order(database, &latest(database).await?).await;
        text.extend(
            order
                .iter()
                .map(|(zone, nodes)| format!("restart   zone {zone}: {}\n", listed(nodes))),
        );
        if !order.is_empty() {
            json["restarts"] = order
                .iter()
                .map(|(zone, nodes)| json!({ "zone": zone, "nodes": numbers(nodes) }))
                .collect();
        }
        Ok(match plan.refusals.is_empty() {
            true => Answer::new(text, json),
            false => Answer::new(text, json).failed("this program cannot be deployed"),
        })
    }
}
