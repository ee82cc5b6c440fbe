//! Has a member carry out a change of the cluster, and waits for it.

use std::future::pending;
use std::time::Duration;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::id::{Epoch, NodeId};
use plimsoll::runtime::{ChangeMembersError, ReplicaStatus};
use plimsoll::time::Hlc;
use plimsoll_core::groups::SeatingError;
use plimsoll_protocol::{Change, ChangeError, Refusal};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{Found, all};
use crate::ask::access::{Access, DEADLINE, node_number};
use crate::command::{Answer, Failure, say};

/// The pause before another attempt, while a node may be starting.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The node that carries out a change.
#[derive(Args)]
pub(crate) struct Asked {
    /// The node that carries out the change. Default: the first member that answers and is not
    /// being removed.
    #[arg(long, value_name = "N", value_parser = node_number)]
    pub(crate) at: Option<u32>,
    #[command(flatten)]
    pub(crate) access: Access,
}

/// How often standard error says how far a learner is.
const TELL_EVERY: Duration = Duration::from_secs(2);

/// Says how far a learner is that is to join, again and again. A quick change is made before the
/// first time.
async fn tell_progress(database: &Plimsoll, learner: Option<NodeId>) {
    let Some(learner) = learner else {
        return pending().await;
    };
    loop {
        sleep(TELL_EVERY).await;
        let found = Found::ask(database).await;
        let status = found.answered.iter().find(|status| status.node == learner);
        say(progress(learner, status));
        for healing in database.healing_of(status.map(|status| status.node)).await.values() {
            healing
                .remarks()
                .iter()
                .for_each(|remark| say(format!("{learner}: {remark}")));
        }
    }
}

/// How far a learner is, in words.
fn progress(learner: NodeId, status: Option<&ReplicaStatus>) -> String {
    let far = match status {
        None => "which is not reachable from here".to_owned(),
        Some(status) if status.evaluated == Hlc::ZERO => "which has no data yet".to_owned(),
        Some(status) => {
            let behind_ms = status.now.unix_millis().saturating_sub(status.evaluated.unix_millis());
            format!("which is {:.1} s behind", behind_ms as f64 / 1e3)
        }
    };
    format!("waiting until {learner} has caught up, {far}")
}

impl Asked {
    /// Ends when the deadline has passed that was given, and returns it. Without one the node that
    /// makes the change says when it gives up.
    async fn passed(&self) -> Duration {
        match self.access.deadline {
            None => pending().await,
            Some(limit) => {
                sleep(limit).await;
                limit
            }
        }
    }

    /// Chooses the node that sees to a change. A member that leaves cannot do it, because it is
    /// gone at the end. If only that member answers, it is asked nevertheless: it knows why the
    /// others need it.
    async fn node(&self, database: &Plimsoll, leaves: Option<u32>) -> Result<u32, Failure> {
        if let Some(at) = self.at {
            return Ok(at);
        }
        let found = all(database).await;
        let members = found
            .answered
            .iter()
            .filter(|status| status.members.contains(&status.node));
        let numbers: Vec<u32> = members.map(|status| status.node.number()).collect();
        let stays = numbers.iter().find(|number| Some(**number) != leaves);
        stays.or(numbers.first()).copied().ok_or_else(|| {
            found.nobody("no member that could carry out the change answers; give a running one with --node")
        })
    }

    /// Repeats an attempt while its error `may_pass`. It begins none that would outlast the deadline,
    /// because a certain refusal would then become an unknown outcome.
    async fn retrying<T, E>(&self, attempt: impl AsyncFn() -> Result<T, E>, may_pass: fn(&E) -> bool) -> Result<T, E> {
        let (began, limit) = (Instant::now(), self.access.deadline.unwrap_or(DEADLINE));
        loop {
            let asked = Instant::now();
            match attempt().await {
                Err(error) if may_pass(&error) && began.elapsed() + asked.elapsed() + 4 * RETRY_PAUSE < limit => {
                    sleep(RETRY_PAUSE).await
                }
                ended => return ended,
            }
        }
    }

    /// Requests the change until the nodes that it needs are heard, since they may just be starting.
    async fn request(&self, database: &Plimsoll, at: u32, change: &Change) -> Result<Epoch, ChangeMembersError> {
        let is_unheard = |error: &ChangeMembersError| {
            matches!(
                error,
                ChangeMembersError::Refused(
                    Refusal::Unreachable { .. }
                        | Refusal::Change(ChangeError::NotHeard(_) | ChangeError::Groups(SeatingError::Unreachable(_)))
                )
            )
        };
        self.retrying(async || database.change_members(at, change.clone()).await, is_unheard)
            .await
    }

    pub(crate) async fn change(
        &self,
        database: &Plimsoll,
        leaves: Option<u32>,
        change: Change,
    ) -> Result<Answer, Failure> {
        let at = self
            .retrying(async || self.node(database, leaves).await, |_| true)
            .await?;
        let learner = match &change {
            Change::Join(joins) | Change::JoinZone { joins, .. } | Change::Replace { joins, .. } => Some(*joins),
            _ => None,
        };
        let changed = tokio::select! {
            changed = self.request(database, at, &change) => changed,
            () = tell_progress(database, learner) => unreachable!("it goes on until the change is made"),
            limit = self.passed() => {
                let why = format!(
                    "the {change} did not complete within {} s, but n{at} may still complete it; check `plimsoll \
                     member list`",
                    limit.as_secs_f64()
                );
                let json = json!({ "outcome": "unknown", "change": change.to_string(), "reason": why });
                return Ok(Answer::new("", json).failed(why));
            }
        };
        match changed {
            Ok(epoch) => Ok(Answer::new(
                format!("{change}: done, the epoch is {epoch}\n"),
                json!({ "outcome": "changed", "change": change.to_string(), "epoch": epoch.number() }),
            )),
            Err(error) => {
                let outcome = match error {
                    ChangeMembersError::Unknown(_) => "unknown",
                    _ => "refused",
                };
                let json = json!({ "outcome": outcome, "change": change.to_string(), "reason": error.to_string() });
                Ok(Answer::new("", json).failed(error.to_string()))
            }
        }
    }
}
