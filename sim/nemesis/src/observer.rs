//! How the nodes stand, as they say themselves: who is sound again, and who has taken whose place.

use std::time::Duration;

use plimsoll::Change;
use plimsoll::Plimsoll;
use plimsoll::id::NodeId;
use plimsoll::runtime::GroupStatus;
use plimsoll::runtime::ReplicaStatus;
use plimsoll_protocol::node::Standing;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::Cluster;
use crate::trouble::Trouble;

/// How long a node may need to tell how it stands. Those that are down cost this time at each look.
const LOOK_DEADLINE: Duration = Duration::from_millis(500);

/// How long to wait between two looks.
const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// How long one attempt at a change of the members may take.
const CHANGE_PATIENCE: Duration = Duration::from_secs(90);

/// A node that has evaluated less than the others by this time is behind.
const BEHIND_MS: u64 = 1_000;

/// Looks at the nodes of a cluster.
pub(crate) struct Observer {
    database: Plimsoll,
}

impl Observer {
    pub(crate) async fn new(cluster: &Cluster) -> Result<Self, Trouble> {
        let database = cluster.handle("admin", 0, LOOK_DEADLINE).await?;
        Ok(Self { database })
    }

    /// Waits until a node is a member that has come as far as the others.
    ///
    /// # Errors
    ///
    /// It is not in time: with what is wrong with it.
    pub(crate) async fn sound(&self, node: u32, patience: Duration) -> Result<(), Trouble> {
        let until = Instant::now() + patience;
        loop {
            let Err(why) = sound(NodeId::new(node), &self.database.replicas().await) else {
                return Ok(());
            };
            if Instant::now() >= until {
                return Err(Trouble::Violation(format!(
                    "n{node} is not healthy within {patience:?}: {why}"
                )));
            }
            sleep(LOOK_PAUSE).await;
        }
    }

    /// Waits until all members issue timestamps: a removed one rests before it does again.
    ///
    /// # Errors
    ///
    /// They do not in time.
    pub(crate) async fn all_coordinate(&self, patience: Duration) -> Result<(), Trouble> {
        let until = Instant::now() + patience;
        while Instant::now() < until {
            let found = self.database.replicas().await;
            let newest = found.iter().max_by_key(|status| status.epoch);
            if newest.is_some_and(|newest| newest.coordinators == newest.members) {
                return Ok(());
            }
            sleep(LOOK_PAUSE).await;
        }
        Err(Trouble::Violation(format!(
            "not all members coordinate within {patience:?}"
        )))
    }

    /// Whether the members take nothing from a node, and it does not call itself sound.
    ///
    /// # Errors
    ///
    /// They do, or it does: what both say.
    pub(crate) async fn refused(&self, node: u32) -> Result<String, String> {
        sleep(LOOK_PAUSE).await;
        let node = NodeId::new(node);
        let found = self.database.replicas().await;
        let members = found.iter().filter(|status| status.node != node);
        let newest = members.max_by_key(|status| status.epoch).ok_or("no member answers")?;
        let own = found
            .iter()
            .find(|status| status.node == node)
            .ok_or("it does not answer")?;
        match newest.refused.get(&node) {
            None => Err(format!(
                "{} does not refuse it, and it says: {}",
                newest.node, own.standing
            )),
            Some(why) if own.standing.is_sound() => {
                Err(format!("{} refuses it: {why}; it says: {}", newest.node, own.standing))
            }
            Some(_) => Ok(own.standing.to_string()),
        }
    }

    /// Puts a node into the place of another one.
    ///
    /// # Errors
    ///
    /// It is not done in time: with what was answered last.
    pub(crate) async fn replace(&self, leaves: u32, joins: u32, patience: Duration) -> Result<(), Trouble> {
        let (leaves, joins) = (NodeId::new(leaves), NodeId::new(joins));
        let until = Instant::now() + patience;
        let mut answer = "no member answers".to_owned();
        while Instant::now() < until {
            let found = self.database.replicas().await;
            let newest = found.iter().max_by_key(|status| status.epoch);
            if newest.is_some_and(|newest| newest.members.contains(&joins) && !newest.members.contains(&leaves)) {
                return Ok(());
            }
            let mut members = found.iter().filter(|status| status.members.contains(&status.node));
            if let Some(at) = members.find(|status| status.node != leaves) {
                let change = self
                    .database
                    .change_members(at.node.number(), Change::Replace { leaves, joins });
                match timeout(CHANGE_PATIENCE, change).await {
                    Ok(Ok(_)) => return Ok(()),
                    Ok(Err(error)) => answer = error.to_string(),
                    Err(_) => answer = format!("no answer within {CHANGE_PATIENCE:?}"),
                }
            }
            sleep(LOOK_PAUSE).await;
        }
        Err(Trouble::Violation(format!(
            "{joins} has not taken the place of {leaves} within {patience:?}: {answer}"
        )))
    }
}

/// Whether a node is a member that has come as far as the others.
///
/// # Errors
///
/// What is wrong with it.
fn sound(node: NodeId, found: &[ReplicaStatus]) -> Result<(), String> {
    let own = found
        .iter()
        .find(|status| status.node == node)
        .ok_or("it does not answer")?;
    if own.standing != Standing::Serving {
        return Err(format!("it says: {}", own.standing));
    }
    let newest = found.iter().max_by_key(|status| status.epoch).unwrap_or(own);
    if newest.epoch != own.epoch {
        return Err(format!(
            "it is in epoch {}, and {} in {}",
            own.epoch, newest.node, newest.epoch
        ));
    }
    if !own.members.contains(&node) {
        return Err(format!("it is no member of epoch {}", own.epoch));
    }
    let is_held = |group: &&GroupStatus| group.members.contains(&node);
    let evaluated = own
        .groups
        .iter()
        .filter(is_held)
        .map(|group| group.evaluated)
        .fold(own.evaluated, Ord::min);
    let furthest = found.iter().map(|status| status.evaluated).fold(evaluated, Ord::max);
    let behind_ms = furthest.unix_millis() - evaluated.unix_millis();
    match behind_ms < BEHIND_MS {
        true => Ok(()),
        false => Err(format!("it has evaluated {behind_ms} ms less than another one")),
    }
}
