//! The workload on Plimsoll, embedded or as three processes with a remote client.

use std::io::{Read as _, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use plimsoll::Profile;
use plimsoll::id::ClusterId;
use plimsoll::prelude::*;
use plimsoll::table::Feed;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::application::{ACCOUNTS, Thunks, add_accounts, pay_in, transfer};
use crate::cluster::Site;
use crate::fallible::{Fallible, ensure};
use crate::meter::mark;
use crate::orders::{Order, OrderThunks, add_orders, pay_order};
use crate::setting::setting;
use crate::tenants::{PURSES, TenantThunks};
use crate::users::{PAGE, User, add_users, city, email, next, user};
use crate::workload::*;

const STRICT: ReadMode = ReadMode::Strict;

pub(crate) const SITE: Site = Site {
    directory: "",
    port_base: 13_200,
};

/// A node obeys the lines of its standard input, and ends with it.
// Probation is off here and in the embedded database, since the first calls would outweigh all others.
pub(crate) async fn serve(own: u32, nodes: u32) -> Fallible {
    let mut db = None::<Plimsoll>;
    while let Some(line) = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await? {
        match line?.as_str() {
            "close" => db.take().ok_or("it is not open")?.shutdown().await,
            release @ ("first" | "usual" | "next" | "orders" | "tenants") => {
                let mut node = SITE.node(own, nodes)?.evaluate_once();
                node = match release {
                    "first" | "usual" => node.table(User::TABLE),
                    "tenants" => node.table(PURSES).thunks::<TenantThunks>(),
                    "next" => node.table(next::User::TABLE),
                    _ => node.table(User::TABLE).table(Order::TABLE).thunks::<OrderThunks>(),
                };
                // Gossip calms down sooner, which only shortens the run.
                let mut profile = Profile::lan();
                if release != "usual" {
                    profile.active_for = Duration::from_millis(40);
                }
                node = node.profile(profile);
                db = Some(node.memory(4 << 30).table(ACCOUNTS).thunks::<Thunks>().open().await?);
            }
            label => mark(&format!("node{own}"), label),
        }
        println!();
    }
    Ok(())
}

/// The nodes of the cluster, or none.
pub(crate) struct Ours(pub Vec<Child>);
impl Ours {
    pub(crate) fn cluster(nodes: u32, groups: u32) -> Fallible<Self> {
        SITE.issue(ClusterId::new(1), nodes)?;
        let rules = (groups > 1).then(|| PURSES.hashed_by::<u32>());
        Plimsoll::cluster()
            .groups(groups)
            .place(rules)
            .begin((1..=nodes).map(|node| (node, PathBuf::from(node.to_string()))))?;
        let start = |node: u32| {
            Command::new(std::env::current_exe()?)
                .args(["node", &node.to_string(), &nodes.to_string()])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
        };
        Ok(Self((1..=nodes).map(start).collect::<Result<_, _>>()?))
    }

    pub(crate) fn tell(&mut self, line: &str) -> Fallible {
        for node in &mut self.0 {
            node.stdin
                .as_mut()
                .expect("it is piped")
                .write_all(format!("{line}\n").as_bytes())?;
            #[allow(clippy::disallowed_methods, reason = "so the nodes obey in their order")]
            std::thread::sleep(Duration::from_micros(300));
        }
        for node in &mut self.0 {
            node.stdout
                .as_mut()
                .expect("it is piped")
                .read_exact(&mut [0])
                .map_err(|_| "a node has ended")?;
        }
        Ok(())
    }

    pub(crate) fn mark(&mut self, label: &str) -> Fallible {
        mark(if self.0.is_empty() { "embedded" } else { "client" }, label);
        self.tell(label)
    }

    /// Returns once the newest index of the release answers.
    pub(crate) async fn open(&mut self, release: &str) -> Fallible<Plimsoll> {
        self.tell(release)?;
        let db = if self.0.is_empty() {
            let builder = Plimsoll::builder()
                .folder("db")
                .evaluate_once()
                .memory(4 << 30)
                .table(ACCOUNTS)
                .thunks::<Thunks>();
            match release {
                "first" => builder.table(User::TABLE),
                "next" => builder.table(next::User::TABLE),
                _ => builder.table(User::TABLE).table(Order::TABLE).thunks::<OrderThunks>(),
            }
            .open()
            .await?
        } else {
            let mut remote = SITE.client(1..=3)?;
            if release == "orders" {
                remote = remote.thunks::<OrderThunks>();
            }
            remote.thunks::<Thunks>().open().await?
        };
        for _ in 0..600 {
            sleep(Duration::from_millis(500)).await;
            let is_ready = match release {
                "next" => db
                    .rows_by(STRICT, next::User::TABLE, Scan::forward(next::User::BY_JOINED.all(), 1))
                    .await
                    .is_ok(),
                "orders" => db
                    .rows_by(STRICT, Order::TABLE, Scan::forward(Order::BY_CUSTOMER.all(), 1))
                    .await
                    .is_ok(),
                _ => db
                    .rows_by(STRICT, User::TABLE, Scan::forward(User::BY_CITY.all(), 1))
                    .await
                    .is_ok(),
            };
            if is_ready {
                return Ok(db);
            }
        }
        Err("the index does not get ready".into())
    }

    async fn close(&mut self, db: Plimsoll) -> Fallible {
        db.shutdown().await;
        self.tell("close")?;
        sleep(Duration::from_millis(500)).await;
        Ok(())
    }

    pub(crate) async fn call(db: &Plimsoll, call: Call, id: u64) -> Fallible {
        check(
            call,
            id,
            match call {
                Call::Get => Vec::from_iter(db.row(STRICT, User::TABLE, id).await?.map(|user| (id, user))),
                Call::Unique => Vec::from_iter(db.row_by(STRICT, User::TABLE, User::BY_EMAIL, &email(id)).await?),
                Call::Range => {
                    db.rows_by(
                        STRICT,
                        User::TABLE,
                        Scan::forward(User::BY_CITY.prefix((&city(id),)), PAGE as usize),
                    )
                    .await?
                }
                Call::Scan => {
                    db.rows(
                        STRICT,
                        User::TABLE,
                        Scan::forward(User::TABLE.range(id..), BATCH as usize),
                    )
                    .await?
                }
                Call::Load => db
                    .submit(&add_users(Vec::from_iter((id..id + BATCH).map(user))))
                    .await
                    .map(|_| Vec::new())?,
                Call::Transfer => db.submit(&transfer(id, payee(id), 1)).await.map(|_| Vec::new())?,
                Call::Update => db.submit(&pay_in(id, 1)).await.map(|_| Vec::new())?,
                Call::Order => db.submit(&pay_order(id, 1)).await.map(|_| Vec::new())?,
                Call::Insert => db.submit(&add_users([user(id)])).await.map(|_| Vec::new())?,
            },
        )
    }

    async fn calls(db: &Plimsoll, Figure(_, call, clients, calls, _): Figure) -> Fallible {
        let mut tasks = JoinSet::<Fallible>::new();
        for client in 0..clients {
            let db = db.clone();
            tasks.spawn(async move {
                for number in (client..calls * *SCALE).step_by(clients as usize) {
                    Self::call(&db, call, subject(call, number)).await?;
                }
                Ok(())
            });
        }
        tasks.join_all().await.into_iter().collect()
    }

    /// The second write sets off the flush, if time alone has not.
    pub(crate) async fn rest(db: &Plimsoll) -> Fallible {
        for pause in [5_900, 100] {
            db.submit(&transfer(0, 1, 0)).await?;
            sleep(Duration::from_millis(pause)).await;
        }
        Ok(())
    }

    async fn measure(&mut self, db: &Plimsoll, figure @ Figure(name, call, _, calls, each): Figure) -> Fallible {
        let is_write = call >= Call::Load;
        if !is_write {
            Self::calls(db, figure).await?;
        }
        self.mark("begin")?;
        Self::calls(db, figure).await?;
        if is_write {
            Self::rest(db).await?;
        }
        self.mark(&format!(
            "{name} {} {}",
            calls * *SCALE * each,
            if is_write { "rest" } else { "-" }
        ))
    }

    pub(crate) async fn run(mut self) -> Fallible {
        let mut db = self.open("first").await?;
        for first in (0..rows()).step_by(BATCH as usize) {
            db.submit(&add_accounts(first)).await?;
        }
        Self::rest(&db).await?;
        self.mark("begin")?;
        Self::rest(&db).await?;
        self.mark("rest 0 -")?;
        self.measure(&db, LOAD).await?;
        if setting("FEED", 0) == 1 {
            db.consume(Feed::new("copy", User::TABLE), None).await?;
            Self::rest(&db).await?;
        }
        let (writes, reads): (Vec<_>, Vec<_>) = FIGURES
            .into_iter()
            .filter(|figure| is_wanted(figure.0))
            .partition(|figure| figure.1 >= Call::Load);
        for figure in writes {
            self.measure(&db, figure).await?;
        }
        if !reads.is_empty() || is_wanted("index") {
            self.close(db).await?;
            self.mark("begin")?;
            db = self.open("first").await?;
            Self::rest(&db).await?;
            self.mark("restart 0 -")?;
        }
        for figure in reads {
            self.measure(&db, figure).await?;
        }
        if is_wanted("index") {
            self.close(db).await?;
            self.mark("begin")?;
            db = self.open("next").await?;
            Self::rest(&db).await?;
            self.mark(&format!("index {} restart", totals().0))?;
            let entries = db
                .rows(
                    STRICT,
                    next::User::BY_JOINED,
                    Scan::forward(next::User::BY_JOINED.all(), usize::MAX),
                )
                .await?
                .len();
            ensure!(entries as u64 == totals().0, "the new index has {entries} entries");
        }
        let all = db
            .rows(STRICT, User::TABLE, Scan::forward(User::TABLE.all(), usize::MAX))
            .await?;
        let found = (all.len() as u64, all.iter().map(|(_, user)| user.balance as u64).sum());
        ensure!(
            found == totals(),
            "(rows, sum of balances) is {found:?}, and not {:?}",
            totals()
        );
        if is_wanted(ORDER.0) {
            self.close(db).await?;
            db = self.open("orders").await?;
            for first in (0..rows()).step_by(BATCH as usize) {
                db.submit(&add_orders(first)).await?;
            }
            Self::rest(&db).await?;
            self.measure(&db, ORDER).await?;
        }
        self.kill()
    }

    pub(crate) fn kill(mut self) -> Fallible {
        for node in &mut self.0 {
            node.kill().and_then(|()| node.wait())?;
        }
        Ok(())
    }
}
