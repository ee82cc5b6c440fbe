//! `deploy plan`: what a deploy of this executable would do.

use clap::{Args, ValueEnum};
use plimsoll::Plimsoll;
use plimsoll::capture::{ReplayedCalls, Verdict};
use plimsoll::limits::REPLAYED_CALLS_MAX;
use serde_json::json;

use super::members::{latest, listed, numbers};
use super::{Answer, Failure, explain, rollout};
use crate::ask::Ask;
use crate::ask::access::Access;
use crate::serve::log;

const ABOUT: &str = "\
Run it from the new executable. It changes nothing; the deploy itself is a rolling restart. With
groups it also prints the order of the restarts.

With --replay it runs the cluster's latest calls with its own code, on the rows of their time, and
says for each thunk whether the results are the same. That needs an administrator's credentials.

Exit status:
  0  the cluster would switch to this program
  1  the switch would be refused, a replayed call panics anew, or the cluster cannot be read
  2  invalid arguments; nothing was sent";

/// Compare this program with the one that the cluster runs.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct DeployArguments {
    /// What to do.
    #[arg(value_enum)]
    action: Action,
    /// Also try this program on up to N of the latest calls, from every thunk that has any.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=REPLAYED_CALLS_MAX as u64))]
    replay: Option<u64>,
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
        let status = latest(database).await;
        // This comes first, because the plan may read whole tables, and calls are kept only briefly.
        let replayed = match self.replay {
            Some(count) => {
                // The plan reports them, each thunk's once.
                log::silence_panics_of_thunks();
                let replayed = database.deploy_replay(count as usize).await;
                Some(replayed.map_err(explain::failure_of)?)
            }
            None => None,
        };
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
        if let Some(replayed) = &replayed {
            if replayed.is_empty() {
                text += "no recent call can be replayed\n";
            }
            text.extend(replayed.iter().map(|calls| format!("{calls}\n")));
            json["replayed"] = replayed.iter().map(replayed_json).collect();
        }
        let order = rollout::order(database, &status?).await;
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
        let mut answer = Answer::new(text, json);
        if !plan.refusals.is_empty() {
            answer = answer.failed("this program cannot be deployed");
        }
        if replayed.iter().flatten().any(|calls| calls.verdict == Verdict::Panics) {
            answer = answer.failed_too("this program panics at calls at which the running one did not".to_owned());
        }
        Ok(answer)
    }
}

fn replayed_json(calls: &ReplayedCalls) -> serde_json::Value {
    let (id, detail) = calls.example.as_ref().map(|(id, what)| (id.to_string(), what)).unzip();
    json!({
        "thunk": calls.thunk.to_string(),
        "verdict": calls.verdict.to_string(),
        "calls": calls.calls,
        "tried": calls.tried,
        "id": id,
        "detail": detail,
    })
}
