//! A shop on disk, embedded or on nodes, and the editions of its program.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use plimsoll::Profile;
use plimsoll::prelude::*;
use plimsoll::thunk::Registry;
use plimsoll_protocol::node::{Standing, Stop};
use plimsoll_store::disk::FolderDisk;
use tokio::time::timeout;

use crate::deploys::ledger::{files, soon};
use crate::loopback::{Cluster, PATIENCE};

const RECEIPTS: Table<String, u64> = Table::new("receipts");

/// The original program does not finish this payment while the flag is set.
const SLOW: &str = "slow payment 0";
pub(super) static IS_SLOW: AtomicBool = AtomicBool::new(false);

macro_rules! edition {
    ($module:ident, $price:ident = $cents:literal) => {
        mod $module {
            use super::*;

            const $price: u64 = $cents;

            #[thunk(name = "pay")]
            pub(super) fn pay(tx: &mut Evaluation<'_>, payment: String) -> Result<u64, Abort> {
                if $cents == 100 && payment == SLOW {
                    #[allow(clippy::disallowed_methods, reason = "it stands for a slow machine")]
                    while IS_SLOW.load(Ordering::Relaxed) {
                        std::thread::sleep(Duration::from_millis(10));
                    }
                }
                RECEIPTS.put(tx, &payment, &$price).map(|()| $price)
            }
        }
    };
}

edition!(original, PRICE = 100);
edition!(constant, PRICE = 103);
edition!(body, NEW_PRICE = 107);

/// Stands for another executable, which one test program cannot have.
#[thunk]
fn recompiled(_tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    Ok(())
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Edition {
    Original,
    /// The price differs, though the thunk's source does not.
    EditedConstant,
    EditedBody,
}

impl Edition {
    pub(super) fn registry(self) -> Registry {
        let mut registry = Registry::with_builtins();
        match self {
            Self::Original => registry.register::<original::Pay>(),
            Self::EditedConstant => registry.register::<Recompiled>().unwrap().register::<constant::Pay>(),
            Self::EditedBody => registry.register::<body::Pay>(),
        }
        .unwrap();
        registry.table(RECEIPTS).unwrap();
        registry
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Shape {
    Embedded(u32),
    Nodes(u32),
}

/// Long ticks save processor time, and a near ceiling shortens restarts.
fn profile() -> Profile {
    Profile {
        active_tick: Duration::from_millis(8),
        ceiling_ahead: Duration::from_millis(500),
        ..Profile::lan()
    }
}

pub(super) struct Site {
    pub(super) shape: Shape,
    cluster: Cluster,
    /// The price that each payment's caller was told.
    told: BTreeMap<String, u64>,
    /// The build that nodes of the original program have.
    pub(super) original_build: String,
    /// The node that has `--stand-in` for it.
    pub(super) stand_in: Option<u32>,
    pub(super) running: BTreeMap<u32, Plimsoll>,
}

impl Site {
    pub(super) fn new(shape: Shape) -> Self {
        static SITES: AtomicU32 = AtomicU32::new(0);
        let (Shape::Embedded(count) | Shape::Nodes(count)) = shape;
        let name = format!("advice-{}", SITES.fetch_add(1, Ordering::Relaxed));
        Self {
            shape,
            cluster: Cluster::begun(&name, count as usize + 1, count, crate::shape::cluster(count as usize)),
            told: BTreeMap::new(),
            original_build: String::new(),
            stand_in: None,
            running: BTreeMap::new(),
        }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.cluster.folder.join(name)
    }

    pub(super) fn replicas(&self) -> Vec<PathBuf> {
        let (count, prefix) = match self.shape {
            Shape::Embedded(count) => (count, "shop/replica"),
            Shape::Nodes(count) => (count, "node"),
        };
        Vec::from_iter((1..=count).map(|number| self.path(&format!("{prefix}-{number}"))))
    }

    /// The files of all replicas whose names contain `part`.
    pub(super) fn files(&self, part: &str) -> Vec<PathBuf> {
        let all = self
            .replicas()
            .into_iter()
            .flat_map(|replica| files(&replica).into_keys());
        all.filter(|path| path.file_name().unwrap().to_string_lossy().contains(part))
            .collect()
    }

    pub(super) fn delete(&self, part: &str) {
        self.files(part)
            .into_iter()
            .for_each(|path| fs::remove_file(path).unwrap());
    }

    pub(super) async fn start_node(&mut self, number: u32, edition: Edition) -> Result<(), String> {
        let mut node = self.cluster.node(number, self.cluster.credentials(Some(number)));
        if self.stand_in == Some(number) {
            node = node.stand_in(&self.original_build);
        }
        let node = node
            .profile(profile())
            .registry(edition.registry())
            .deadline(PATIENCE)
            .open()
            .await;
        self.running.insert(number, node.map_err(|error| error.to_string())?);
        Ok(())
    }

    /// Starts what does not run, and waits until it serves. Otherwise returns what an operator reads.
    pub(super) async fn start(&mut self, edition: Edition) -> Result<(), String> {
        match self.shape {
            Shape::Embedded(count) => {
                let builder = crate::shape::builder().replicas(count).folder(self.path("shop"));
                let opened = builder
                    .profile(profile())
                    .registry(edition.registry())
                    .deadline(PATIENCE)
                    .open()
                    .await;
                self.running.insert(1, opened.map_err(|error| error.to_string())?);
            }
            Shape::Nodes(count) => {
                for number in 1..=count {
                    if !self.running.contains_key(&number) {
                        self.start_node(number, edition).await?;
                    }
                }
            }
        }
        self.blocked().await.map_or(Ok(()), |stop| Err(stop.to_string()))
    }

    /// Waits until the receipts can be read, or a node is blocked. A stand-in acts only after that.
    pub(super) async fn blocked(&self) -> Option<Stop> {
        let database = self.running.values().next().unwrap();
        soon(async || match database.replicas().await.remove(0).standing {
            Standing::Blocked(stop) if self.stand_in.is_none() => Some(Some(stop)),
            _ => {
                let read = database.scan(RECEIPTS.all(), 1);
                timeout(Duration::from_secs(2), read).await.ok()?.ok().map(|_| None)
            }
        })
        .await
    }

    pub(super) async fn pay(&mut self, edition: Edition, payments: &str) {
        let database = self.running.values().next().unwrap();
        for number in 0..6 {
            let payment = format!("{payments} payment {number}");
            let paid = match edition {
                Edition::Original => database.submit(&original::pay(payment.clone())).await,
                Edition::EditedConstant => database.submit(&constant::pay(payment.clone())).await,
                Edition::EditedBody => database.submit(&body::pay(payment.clone())).await,
            };
            assert!(paid.is_ok(), "{payment}: {paid:?}: {:?}", database.replicas().await);
            self.told.insert(payment, paid.unwrap().output);
        }
    }

    /// The acknowledged payments that some node lacks, or has with another price.
    pub(super) async fn changed(&self) -> Vec<&str> {
        let mut changed = Vec::new();
        for (payment, price) in &self.told {
            for database in self.running.values() {
                let stored = soon(async || database.row(ReadMode::Strict, RECEIPTS, payment).await.ok()).await;
                changed.extend((stored != Some(*price)).then_some(payment.as_str()));
            }
        }
        changed
    }

    pub(super) async fn shut_down(&mut self) {
        join_all(std::mem::take(&mut self.running).into_values().map(Plimsoll::shutdown)).await;
    }

    pub(super) async fn kill(&mut self) {
        self.running.clear();
        for replica in self.replicas() {
            soon(async || FolderDisk::open(&replica).ok()).await;
        }
    }
}
