//! A shop in two releases, and the test program as one of its nodes or workers.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use plimsoll::action::{Action, ActionError, ActionId, Failed, Run, action};
use plimsoll::net::{Credentials, CredentialsFiles};
use plimsoll::prelude::*;
use plimsoll::thunk::Registry;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::support::Cluster;

const VARIABLE: &str = "ACTIONS_PROCESS";

pub(super) const ORDERS: Table<u64, ActionId> = Table::new("orders").partitioned_by::<u64>();
pub(super) const RESULTS: Table<u64, Vec<Delivery>> = Table::new("results").partitioned_by::<u64>();

/// A call of `then`: its release, and the receipt.
type Delivery = (u32, Result<String, Failed>);

/// Whether the transaction of this order aborts after it has enqueued its action.
pub(super) fn is_refused(order: u64) -> bool {
    order % 11 == 10
}

/// The second release has a further argument before the others, and a further field in its output.
macro_rules! release {
    ($module:ident, $number:literal $(, $new:ident)?) => {
        pub(super) mod $module {
            use super::*;

            #[derive(Clone, Debug, Serialize, Deserialize)]
            pub(crate) struct Receipt {
                $($new: Option<u32>,)?
                text: String,
            }

            #[action(attempts = 100, timeout = "2s", backoff = "50ms", then = charged)]
            pub(crate) async fn charge(run: Run<'_, String>, $($new: Option<u32>,)? order: u64) -> Result<Receipt, ActionError> {
                let text = call_provider(&run, order).await?;
                Ok(Receipt { $($new: $new.or(Some(30)),)? text })
            }

            #[thunk]
            pub(crate) fn charged(tx: &mut Evaluation<'_>, call: Charge, result: Result<Receipt, Failed>) -> Result<(), Abort> {
                let mut results = RESULTS.get(tx, call.order)?.unwrap_or_default();
                results.push(($number, result.map(|receipt| receipt.text)));
                RESULTS.put(tx, call.order, &results)
            }

            /// Returns the release. A client may repeat it under another id.
            #[thunk]
            pub(crate) fn buy(tx: &mut Evaluation<'_>, order: u64) -> Result<u32, Abort> {
                if !ORDERS.contains(tx, order)? {
                    let id = Charge { $($new: None,)? order }.enqueue(tx)?;
                    ORDERS.put(tx, order, &id)?;
                }
                if is_refused(order) { Err(Abort::Refused("sold out".into())) } else { Ok($number) }
            }

            pub(crate) fn registry() -> Registry {
                let mut registry = Registry::with_builtins();
                registry.table(ORDERS).unwrap().table(RESULTS).unwrap();
                registry.register::<Buy>().unwrap().action::<Charge>().unwrap();
                registry.register::<Announce>().unwrap().action::<Mail>().unwrap();
                registry.register::<Forgotten>().unwrap();
                registry
            }
        }
    };
}
release!(first, 1);
release!(second, 2, fee);

async fn call_provider(run: &Run<'_, String>, order: u64) -> Result<String, ActionError> {
    let (mut stream, mut answer) = (TcpStream::connect(run.state()).await?, String::new());
    stream.write_all(format!("{order} {}\n", run.key()).as_bytes()).await?;
    stream.read_to_string(&mut answer).await?;
    Ok(answer.strip_suffix('\n').ok_or("no answer")?.to_owned())
}

#[action]
pub(super) async fn mail(_: Run<'_, ()>, to: &str) -> Result<(), ActionError> {
    Err(ActionError::Fail(format!("no mailbox\n{to}")))
}

#[thunk]
fn forgotten(_: &mut Evaluation<'_>) -> Result<(), Abort> {
    Ok(())
}

#[thunk]
pub(super) fn announce(tx: &mut Evaluation<'_>) -> Result<ActionId, Abort> {
    tx.schedule(tx.now().hlc.plus(Duration::from_secs(3_600)), &forgotten())?;
    mail("ann").enqueue(tx)
}

/// What a process of the shop needs to know.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Site {
    folder: PathBuf,
    nodes: Vec<(u32, String)>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Role {
    Node(u32),
    Worker { provider: String },
}

impl Site {
    pub(super) fn begin(cluster: &Cluster, nodes: u32, groups: u32) -> Self {
        let folder = cluster.folder().to_owned();
        let folders = (1..=nodes).map(|node| (node, folder.join(format!("data-{node}"))));
        let builder = Plimsoll::cluster().groups(groups).replicas(nodes.min(3));
        builder.place_tables(&first::registry()).begin(folders).unwrap();
        let nodes = (1..=nodes).map(|node| (node, cluster.address(node))).collect();
        Self { folder, nodes }
    }

    /// Starts the test program as a process of the shop.
    pub(super) fn spawn(&self, role: Role, release: u32) -> Child {
        let log = self.folder.join(match role {
            Role::Node(node) => format!("node-{node}.log"),
            Role::Worker { .. } => "workers.log".to_owned(),
        });
        Command::new(std::env::current_exe().unwrap())
            .args(["--exact", super::ENTRY, "--nocapture"])
            .env(VARIABLE, serde_json::to_string(&(self, role, release)).unwrap())
            .stdin(Stdio::piped())
            .stdout(std::fs::File::options().create(true).append(true).open(log).unwrap())
            .kill_on_drop(true)
            .spawn()
            .unwrap()
    }

    fn credentials(&self, name: &str) -> Credentials {
        let folder = self.folder.join("credentials").join(name);
        let files = CredentialsFiles {
            certificate: folder.join("certificate.pem"),
            key: folder.join("key.pem"),
            authority: folder.join("authority.pem"),
        };
        Credentials::read(&files).unwrap()
    }

    pub(super) async fn connect(&self, registry: Registry) -> Plimsoll {
        let mut builder = Plimsoll::remote(self.credentials("client")).registry(registry);
        for (node, address) in &self.nodes {
            builder = builder.node(*node, address.parse().unwrap());
        }
        builder.deadline(crate::support::PATIENCE).open().await.unwrap()
    }

    async fn serve(&self, node: u32, registry: Registry) {
        // Unoptimised nodes would fill the machine with their gossip.
        let mut profile = plimsoll::Profile::wan();
        profile.active_tick = Duration::from_millis(25);
        profile.calm_tick = profile.active_tick;
        profile.idle_tick = profile.idle_tick.max(profile.active_tick);
        let mut builder = Plimsoll::node(self.credentials(&format!("node-{node}"))).profile(profile);
        for (peer, address) in &self.nodes {
            builder = match *peer == node {
                true => builder.listen(address.parse().unwrap()),
                false => builder.peer(*peer, address.parse().unwrap()),
            };
        }
        let builder = builder
            .registry(registry)
            .folder(self.folder.join(format!("data-{node}")));
        builder.open().await.unwrap().stopped().await;
    }
}

/// Never returns in a process that [`Site::spawn`] has started.
pub(super) async fn act_if_child() {
    let Ok(text) = std::env::var(VARIABLE) else { return };
    let (site, role, release): (Site, Role, u32) = serde_json::from_str(&text).unwrap();
    tracing_subscriber::fmt().with_ansi(false).init();
    let registry = [first::registry, second::registry][release as usize - 1]();
    let acting = async {
        match role {
            Role::Node(node) => site.serve(node, registry).await,
            Role::Worker { provider } => {
                let worker = site.connect(registry).await.worker(provider).at_once(64);
                let worker = match release {
                    1 => worker.action::<first::Charge>(),
                    _ => worker.action::<second::Charge>(),
                };
                worker.run().await.unwrap();
            }
        }
    };
    // The pipe closes if the test is killed.
    let orphaned = tokio::task::spawn_blocking(|| std::io::stdin().lines().count());
    tokio::select! {
        _ = futures_util::FutureExt::catch_unwind(std::panic::AssertUnwindSafe(acting)) => {}
        _ = orphaned => {}
    }
    std::process::exit(1);
}
