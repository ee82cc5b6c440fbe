//! The ways in which a program is deployed.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::runtime::{OpenError, Standing, TableError};
use plimsoll::thunk::Registry;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use crate::loopback::Cluster;
use crate::programs::{Program, listed};

listed!(Deployment: One Three Groups Rolling Upgraded);

const DEADLINE: Duration = Duration::from_secs(120);

pub(crate) struct Site {
    pub(crate) deployment: Deployment,
    /// The database, or each node.
    open: [Option<Plimsoll>; 3],
    directory: TempDir,
    cluster: Option<Cluster>,
}

impl Site {
    pub(crate) fn new(deployment: Deployment) -> Self {
        static CLUSTERS: AtomicU32 = AtomicU32::new(0);
        let cluster = || Cluster::new(&format!("schemas-{}", CLUSTERS.fetch_add(1, Ordering::Relaxed)), 3);
        Self {
            deployment,
            open: Default::default(),
            directory: tempfile::tempdir().unwrap(),
            cluster: (deployment == Deployment::Rolling).then(cluster),
        }
    }

    pub(crate) fn database(&self) -> &Plimsoll {
        self.open[0].as_ref().unwrap()
    }

    /// Restarts every process, one at a time. The error is a refusal.
    pub(crate) async fn start(&mut self, registry: Registry) -> Result<(), String> {
        for index in 0..if self.cluster.is_some() { 3 } else { 1 } {
            if let Some(before) = self.open[index].take() {
                before.shutdown().await;
            }
            for attempt in 0.. {
                match self.open_one(index as u32 + 1, registry.clone()).await {
                    Ok(database) => {
                        self.open[index] = Some(database);
                        break;
                    }
                    Err(refusal @ (OpenError::Table { .. } | OpenError::Jobs(_))) => return Err(refusal.to_string()),
                    // The address of a node that has just shut down may not be free yet.
                    Err(error) => assert!(self.cluster.is_some() && attempt < 1_000, "{error}"),
                }
                sleep(Duration::from_millis(20)).await;
            }
            if self.cluster.is_some() && self.open.iter().all(Option::is_some) {
                while self.open[index].as_ref().unwrap().get("ready").await.is_err() {
                    sleep(Duration::from_millis(20)).await;
                }
            }
        }
        Ok(())
    }

    /// The same, and a cluster must have switched to the program too.
    pub(crate) async fn start_unless_refused(&mut self, registry: Registry) -> Result<(), String> {
        self.start(registry).await?;
        while self.cluster.is_some() {
            for node in self.open.iter().flatten() {
                match node.replicas().await.pop().map(|status| status.standing) {
                    Some(Standing::Switching { refusal: Some(why) }) => return Err(why),
                    Some(Standing::Serving) => return Ok(()),
                    _ => sleep(Duration::from_millis(20)).await,
                }
            }
        }
        Ok(())
    }

    async fn open_one(&self, node: u32, registry: Registry) -> Result<Plimsoll, OpenError> {
        if let Some(cluster) = &self.cluster {
            return cluster
                .node(node, cluster.credentials(Some(node)))
                .deadline(DEADLINE)
                .registry(registry)
                .open()
                .await;
        }
        let groups = if self.deployment == Deployment::Groups { 3 } else { 1 };
        let builder = Plimsoll::builder()
            .folder(self.directory.path())
            .replicas(self.replicas())
            .groups(groups);
        builder.deadline(DEADLINE).registry(registry).open().await
    }

    fn replicas(&self) -> u32 {
        if self.deployment == Deployment::Three { 3 } else { 1 }
    }

    pub(crate) async fn deploy(&mut self, program: Program) -> Result<(), String> {
        self.start(program.registry()).await?;
        self.ready().await
    }

    pub(crate) async fn ready(&self) -> Result<(), String> {
        let Ok(ready) = timeout(DEADLINE / 2, self.database().table_ready("items")).await else {
            let standings = Vec::from_iter(
                self.database()
                    .replicas()
                    .await
                    .into_iter()
                    .map(|status| status.standing),
            );
            panic!("the table is not ready: {standings:?}");
        };
        match ready {
            Ok(_) | Err(TableError::NotRegistered(_)) => Ok(()),
            Err(refusal @ TableError::Failed { .. }) => Err(refusal.to_string()),
            Err(error) => panic!("{error}"),
        }
    }

    /// Stops the first process without a flush.
    pub(crate) async fn crash(&self) {
        for replica in 1..=self.replicas() {
            self.database().stop_replica(replica).await.unwrap();
        }
    }

    pub(crate) async fn close(mut self) {
        for database in self.open.iter_mut().filter_map(Option::take) {
            database.shutdown().await;
        }
    }
}
