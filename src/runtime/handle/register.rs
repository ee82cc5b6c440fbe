//! Registers more thunks while a database runs.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::database::Plimsoll;
use super::shared::{Shared, check_runtime};
use crate::runtime::mail::inbox::Event;
use plimsoll_core::id::NodeId;
use plimsoll_core::record::Rules;
use plimsoll_core::thunk::{RegistryError, Thunk};
use plimsoll_core::transaction::ThunkId;
use plimsoll_engine::engine::{CodeStatus, ReplicaStatus};
use plimsoll_protocol::node::Standing;

/// How often to look whether the replicas know of each other's code. A round of frames between them
/// takes about as long.
const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// How often to look whether a replica has begun to serve.
const POLL_FOR_START: Duration = Duration::from_millis(20);

impl Plimsoll {
    /// Registers a thunk while the database runs. From now on this handle and its clones can submit
    /// it, and the replicas of this process evaluate it. A replica that had stopped at a
    /// transaction because it lacked this thunk goes on.
    ///
    /// The registration ends with the process: register the thunk with the builder as well. A
    /// cluster takes transactions of the thunk once every running member of the active build has
    /// it. This call waits until the replicas of this process know that of each other, at most for
    /// the deadline of calls. Outside of a tokio runtime it does not wait.
    ///
    /// # Errors
    ///
    /// The name and version are taken, or the name is unusable. Nothing has changed.
    pub async fn register<T: Thunk>(&self) -> Result<(), RegistryError> {
        self.shared.code.register::<T>()?;
        let own = &self.shared.own;
        if !own.is_empty() {
            for replica in own {
                // A replica that has stopped needs no code.
                let _ = replica.inbox.send(Event::Load).await;
            }
            if check_runtime().is_err() {
                return Ok(());
            }
            // After the deadline some replica cannot be reached. The next submit reports that
            // better.
            let thunk = ThunkId::of::<T>();
            let both = async {
                self.until_known(&thunk).await;
                if self.is_serving().await {
                    self.log_addition(&thunk).await;
                } else {
                    // The first nodes of a cluster must not wait for a majority here.
                    tokio::spawn(log_addition_later(Arc::downgrade(&self.shared), thunk.clone()));
                }
            };
            let _ = timeout(self.deadline(), both).await;
        }
        Ok(())
    }

    async fn is_serving(&self) -> bool {
        let statuses = self.replicas().await;
        statuses.iter().any(|status| status.standing == Standing::Serving)
    }

    /// Lets the program's thunks schedule this one, from the same record on in every replica.
    async fn log_addition(&self, thunk: &ThunkId) {
        // Members of 0.5.0 would keep that row in another group.
        let knows_row = |code: &CodeStatus| Rules::at(code.level) >= Rules::Level7;
        if let Some(addition) = self.registry().addition_of(thunk)
            && self.code().await.values().any(knows_row)
            && let Err(error) = self.submit(&addition).await
        {
            tracing::warn!(%thunk, %error, "this thunk can be submitted, but not scheduled until the builder registers it");
        }
    }

    /// Waits until no replica of this process believes that another one lacks the thunk.
    async fn until_known(&self, thunk: &ThunkId) {
        loop {
            let own = self.shared.own.iter();
            let running: Vec<NodeId> = own
                .filter(|replica| !replica.inbox.is_closed())
                .map(|replica| replica.node)
                .collect();
            let answers = self.replicas().await;
            let knows = |status: &ReplicaStatus| {
                let lacking = status.lacking.get(thunk);
                lacking.is_none_or(|lacking| lacking.iter().all(|node| !running.contains(node)))
            };
            if answers.len() >= running.len() && answers.iter().all(knows) {
                return;
            }
            sleep(LOOK_AGAIN).await;
        }
    }
}

/// Logs the addition of a thunk once a replica serves. It keeps no dropped database running.
async fn log_addition_later(shared: Weak<Shared>, thunk: ThunkId) {
    while let Some(shared) = shared.upgrade().filter(|shared| !shared.have_all_stopped()) {
        let database = Plimsoll::new(shared);
        if database.is_serving().await {
            return database.log_addition(&thunk).await;
        }
        drop(database);
        sleep(POLL_FOR_START).await;
    }
}
