//! Ends the replicas of this process.

use std::sync::PoisonError;
use std::time::Duration;

use plimsoll_engine::client::worker::Worker;
use tokio::time::timeout;

use super::Compiled;
use super::database::Plimsoll;
use super::error::ChangeMembersError;
use super::shared::check_runtime;
use crate::runtime::mail::inbox::Event;
use plimsoll_core::time::Timestamp;
use plimsoll_engine::engine::{Call, RESIGN_PATIENCE};
use plimsoll_protocol::{Query, ReadMode};

/// How long it waits before that for a replica that lags behind the others of this process.
const LAG_PATIENCE: Duration = Duration::from_secs(2);

impl Plimsoll {
    /// Waits until every replica here has evaluated what any of them has answered.
    async fn until_caught_up(&self) {
        let (mode, query) = (
            ReadMode::After(Timestamp::last_at(self.shared.answered())),
            Query::default,
        );
        for replica in &self.shared.own {
            if let Ok(answer) = replica.calls.send(Call::Read { mode, query: query() }) {
                // A replica that refuses will not get there.
                let _ = answer.await;
            }
        }
    }

    /// Stops one replica at once, as a crash would. The others go on while they are a majority.
    ///
    /// # Errors
    ///
    /// No replica of this process has that number. This handle cannot stop a replica elsewhere.
    pub async fn stop_replica(&self, number: u32) -> Result<(), ChangeMembersError> {
        let own = self.shared.own.iter();
        let found = own.clone().find(|replica| replica.node.number() == number);
        let replica = found.ok_or(ChangeMembersError::NoReplica(number))?;
        // A replica that does not take this has stopped already.
        let _ = replica.inbox.send(Event::Stop).await;
        replica.inbox.closed().await;
        Ok(())
    }

    /// Shuts down the replicas of this process: they take nothing new, finish what they have,
    /// flush it and stop. The next start has nothing to replay. Other handles get errors from then
    /// on. Before that, its [workers](crate::runtime::ActionWorker::run) get up to twelve seconds
    /// to finish and report their attempts.
    ///
    /// Replicas elsewhere go on; this handle only closes its connections to them, and its clones
    /// get the same errors as if they had stopped. Outside of a tokio runtime the call does not
    /// wait for the replicas to finish: they stop as in a crash.
    pub async fn shutdown(self) {
        self.shutting_down().await
    }

    #[inline(never)]
    fn shutting_down(self) -> Compiled<'static, ()> {
        Box::pin(async move {
            let replicas = &self.shared.own;
            let has_runtime = check_runtime().is_ok();
            self.shared.stops_workers.send_replace(true);
            if has_runtime {
                let _ = timeout(Worker::STOPS_WITHIN, self.shared.stops_workers.closed()).await;
            }
            if has_runtime && replicas.len() > 1 {
                let _ = timeout(LAG_PATIENCE, self.until_caught_up()).await;
            }
            let mut resignations = Vec::new();
            for replica in replicas.iter() {
                let (told, resigned) = replica.calls.caller();
                if replica.inbox.send(Event::Resign(told)).await.is_ok() {
                    resignations.push(resigned);
                }
            }
            let all = async {
                for resigned in resignations {
                    // A replica that has stopped meanwhile holds back nothing.
                    let _ = resigned.await;
                }
            };
            if !has_runtime || timeout(RESIGN_PATIENCE, all).await.is_err() {
                tracing::warn!("not every replica handed over in time during shutdown; a majority may be unreachable");
            }
            for replica in replicas.iter() {
                replica.serving.end();
                let _ = replica
                    .inbox
                    .send(if has_runtime { Event::Close } else { Event::Stop })
                    .await;
            }
            let threads = std::mem::take(&mut *self.shared.threads.lock().unwrap_or_else(PoisonError::into_inner));
            for replica in replicas.iter() {
                replica.inbox.closed().await;
            }
            for thread in threads {
                // The thread ends now. If it has panicked, it has reported that itself.
                let _ = thread.join();
            }
            self.shared.on_shutdown();
            if let Some(network) = &self.shared.network
                && has_runtime
            {
                network.endpoint().close().await;
            }
        })
    }
}
