//! `scrub`: has running nodes check all their files now.

use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use plimsoll::Plimsoll;
use plimsoll::id::NodeId;
use plimsoll::runtime::HealingStatus;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{Answer, Failure, say};
use crate::ask::Ask;
use crate::ask::access::Access;

const ABOUT: &str = "\
Every node does this daily at a slow pace. This command runs it at full speed and waits for the
result. It needs an administrator's certificate. The nodes go on if it is interrupted.

Exit status:
  0  nothing is damaged, or all damage has been healed
  1  damage is left, or a member has not answered
  2  invalid arguments; nothing was sent";

const LOOK_EVERY: Duration = Duration::from_millis(100);
const TELL_EVERY: Duration = Duration::from_secs(5);

/// How long to wait for a node that makes no progress.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Check all files of the running nodes, and heal what is damaged.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct ScrubArguments {
    #[command(flatten)]
    access: Access,
}

/// Scrubs one node. The counts of the result are those since the command began.
async fn scrub(database: &Plimsoll, node: NodeId) -> Result<HealingStatus, String> {
    let before = database.begin_scrub(node).await?;
    let (mut last, mut changed_at, mut told_at) = (before.clone(), Instant::now(), Instant::now());
    while (last.is_scrubbing || last.damaged > 0) && changed_at.elapsed() < TIMEOUT {
        sleep(LOOK_EVERY).await;
        if let Some(found) = database
            .healing_of([node])
            .await
            .remove(&node)
            .filter(|found| *found != last)
        {
            if found.scrubbed_bytes < last.scrubbed_bytes
                || found.healed < last.healed
                || !found.is_scrubbing && found.scrubs == 0
            {
                return Err("it has restarted; run the command again".to_owned());
            }
            (last, changed_at) = (found, Instant::now());
        }
        if told_at.elapsed() >= TELL_EVERY {
            told_at = Instant::now();
            say(format!(
                "{node}: {} MiB checked so far",
                (last.scrubbed_bytes - before.scrubbed_bytes) >> 20
            ));
        }
    }
    last.scrubbed_bytes -= before.scrubbed_bytes;
    last.healed -= before.healed;
    Some(last)
        .filter(|last| !last.is_scrubbing)
        .ok_or_else(|| "it has stopped answering".to_owned())
}

impl Ask for ScrubArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let nodes = super::members::current(database).await?;
        let results = join_all(nodes.iter().map(|node| scrub(database, *node))).await;
        let (text, json): (String, Vec<_>) = nodes
            .iter()
            .zip(&results)
            .map(|(node, result)| match result {
                Ok(HealingStatus {
                    scrubbed_bytes,
                    healed,
                    damaged,
                    warning,
                    ..
                }) => {
                    let why = warning.as_ref().map_or(String::new(), |why| format!(": {why}"));
                    (
                        format!(
                            "{node}: {} MiB checked, {healed} healed, {damaged} damaged{why}\n",
                            scrubbed_bytes >> 20
                        ),
                        json!({ "node": node.number(), "bytes": scrubbed_bytes, "healed": healed, "damaged": damaged }),
                    )
                }
                Err(why) => (
                    format!("{node}: {why}\n"),
                    json!({ "node": node.number(), "error": why }),
                ),
            })
            .unzip();
        let answer = Answer::new(text, json!({ "nodes": json }));
        Ok(
            match results
                .iter()
                .all(|result| result.as_ref().is_ok_and(|found| found.damaged == 0))
            {
                true => answer,
                false => answer.failed("not every member is known to be healthy"),
            },
        )
    }
}
