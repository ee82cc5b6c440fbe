//! What operators ask about the groups of a cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use tokio::time::timeout;

use super::database::Plimsoll;
use super::shared::check_runtime;
use crate::driver::{Answer, Call, GroupLoad};
use crate::groups::Layout;
use crate::id::{GroupId, NodeId};

/// How long further nodes are waited for once one has answered.
const OTHERS_WITHIN: Duration = Duration::from_secs(1);

type Loads = BTreeMap<NodeId, Vec<GroupLoad>>;

impl Plimsoll {
    /// The groups of a cluster elsewhere, once one of its nodes has answered a call.
    #[doc(hidden)]
    pub fn layout(&self) -> Option<&Layout> {
        self.shared.network.as_ref()?.layout()
    }

    /// What each node that answers knows of the groups. The error says in words why none does.
    #[doc(hidden)]
    pub async fn group_loads(&self) -> Result<Loads, String> {
        self.ask_for_loads(|| Call::Groups).await
    }

    /// Allows transactions over two groups again after their results have differed. Returns
    /// whether any node was refusing them. The error says in words why no node has done it.
    #[doc(hidden)]
    pub async fn resume_groups(&self, one: u32, other: u32) -> Result<bool, String> {
        let [one, other] = [one, other].map(GroupId::new);
        let before = self.ask_for_loads(|| Call::Resume([one, other])).await?;
        Ok(before
            .values()
            .flatten()
            .any(|load| load.group == one && load.differs_from.contains(&other)))
    }

    async fn ask_for_loads(&self, call: impl Fn() -> Call) -> Result<Loads, String> {
        check_runtime().map_err(|error| error.to_string())?;
        let mut answers = self.ask_each(call, |answer| match answer {
            Answer::Groups(loads) => Some(loads),
            _ => None,
        });
        let (mut found, mut failures, mut patience) = (Loads::new(), Vec::new(), Duration::MAX);
        while let Ok(Some((node, answer))) = timeout(patience, answers.next()).await {
            match answer {
                Ok(loads) => {
                    found.insert(node, loads);
                    patience = OTHERS_WITHIN;
                }
                Err(why) => failures.push(format!("{node}: {why}")),
            }
        }
        if found.is_empty() {
            Err(failures.join("; "))
        } else {
            Ok(found)
        }
    }
}
