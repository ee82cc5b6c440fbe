//! Plimsoll's side: one embedded replica, or three processes and a remote client.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use plimsoll::id::ClusterId;
use plimsoll::prelude::*;
use tokio::task::JoinSet;

use crate::application::*;
use crate::cluster::Site;
use crate::fallible::{Fallible, ensure};
use crate::users::{PAGE, User, add_users, city, email, next, user};
use crate::workload::*;

const STRICT: ReadMode = ReadMode::Strict;

const SITE: Site = Site {
    directory: "ours",
    port_base: 13_100,
};

/// A node serves until its standard input is closed, so it never outlives the benchmark.
pub(crate) async fn serve(own: u32, is_next: bool) -> Fallible {
    let node = SITE.node(own, 3)?;
    let db = if is_next {
        node.table(next::User::TABLE)
    } else {
        node.table(User::TABLE)
    }
    .table(Payment::TABLE)
    .thunks::<Thunks>()
    .query::<Neighbours>()
    .query::<Balance>()
    .open()
    .await?;
    println!();
    tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new())).await??;
    db.shutdown().await;
    Ok(())
}

struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

pub(crate) struct Ours {
    pub(crate) db: Plimsoll,
    nodes: Vec<Node>,
    tally: Tally,
}

impl Ours {
    pub(crate) async fn create(is_cluster: bool) -> Fallible<Self> {
        let _ = std::fs::remove_dir_all("ours");
        std::fs::create_dir("ours")?;
        if is_cluster {
            SITE.issue(ClusterId::new(std::process::id().into()), 3)?;
            Plimsoll::begin((1..=3).map(|node| (node, Path::new("ours").join(node.to_string()))))?;
        }
        Self::open(is_cluster, false).await
    }

    /// Returns once the newest index of the release answers.
    pub(crate) async fn open(is_cluster: bool, is_next: bool) -> Fallible<Self> {
        let (mut nodes, started) = (Vec::new(), Instant::now());
        let db = if is_cluster {
            for node in 1..=3 {
                let arguments = ["node", &node.to_string(), &is_next.to_string()];
                nodes.push(Node(
                    Command::new(std::env::current_exe()?)
                        .args(arguments)
                        .stdin(Stdio::piped())
                        .stdout(Stdio::piped())
                        .spawn()?,
                ));
            }
            for node in &mut nodes {
                std::io::Read::read_exact(node.0.stdout.as_mut().expect("it is piped"), &mut [0])
                    .map_err(|_| "a node has not opened")?;
            }
            SITE.client(1..=3)?.thunks::<Thunks>().open().await?
        } else {
            let builder = Plimsoll::builder()
                .replicas(1)
                .folder("ours/db")
                .thunks::<Thunks>()
                .query::<Neighbours>()
                .query::<Balance>();
            if is_next {
                builder.table(next::User::TABLE)
            } else {
                builder.table(User::TABLE)
            }
            .open()
            .await?
        };
        loop {
            let found = match is_next {
                true => db
                    .rows_by(STRICT, next::User::TABLE, Scan::forward(next::User::BY_JOINED.all(), 1))
                    .await
                    .map(drop),
                false => db
                    .rows_by(STRICT, User::TABLE, Scan::forward(User::BY_CITY.all(), 1))
                    .await
                    .map(drop),
            };
            let Err(error) = found else {
                return Ok(Self {
                    db,
                    nodes,
                    tally: Tally::default(),
                });
            };
            ensure!(
                started.elapsed().as_millis() < u128::from(*ROWS),
                "the index is still not ready: {error}"
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub(crate) async fn close(mut self) -> Fallible {
        self.db.shutdown().await;
        self.nodes.iter_mut().for_each(|node| drop(node.0.stdin.take()));
        for node in &mut self.nodes {
            ensure!(node.0.wait()?.success(), "a node has failed");
        }
        Ok(())
    }

    /// For a database that is not opened again. Its nodes are killed.
    pub(crate) async fn discard(self) {
        self.db.shutdown().await
    }

    pub(crate) async fn load(&self) -> Fallible<f64> {
        const LOADERS: u64 = 4;
        let (started, mut loaders) = (Instant::now(), JoinSet::<Fallible>::new());
        for loader in 0..LOADERS {
            let db = self.db.clone();
            loaders.spawn(async move {
                for first in (loader * BATCH..*ROWS).step_by((LOADERS * BATCH) as usize) {
                    db.submit(&add_users(Vec::from_iter((first..first + BATCH).map(user))))
                        .await?;
                }
                Ok(())
            });
        }
        loaders.join_all().await.into_iter().collect::<Fallible>()?;
        Ok(rows_a_second(started.elapsed()))
    }

    /// The database must be closed.
    pub(crate) async fn build_index(is_cluster: bool) -> Fallible<f64> {
        let started = Instant::now();
        let same = Self::open(is_cluster, false).await?;
        let restart = started.elapsed();
        same.close().await?;
        let started = Instant::now();
        let next = Self::open(is_cluster, true).await?;
        let whole = started.elapsed();
        next.check_indexes(3).await?;
        next.discard().await;
        eprintln!("a restart took {restart:.2?}, and {whole:.2?} with a new index");
        // One slow restart must not make the build look free.
        Ok(rows_a_second(whole.saturating_sub(restart).max(whole / 4)))
    }

    async fn call(db: &Plimsoll, call: Call, id: u64, random: &mut Random) -> Fallible<Vec<(u64, User)>> {
        Ok(match call {
            Call::Get => Vec::from_iter(db.row(STRICT, User::TABLE, id).await?.map(|user| (id, user))),
            Call::SnapshotGet => Vec::from_iter(
                db.row(ReadMode::Snapshot, User::TABLE, id)
                    .await?
                    .map(|user| (id, user)),
            ),
            Call::Unique => Vec::from_iter(db.row_by(STRICT, User::TABLE, User::BY_EMAIL, &email(id)).await?),
            Call::Range => {
                db.rows_by(
                    STRICT,
                    User::TABLE,
                    Scan::forward(User::BY_CITY.prefix((&city(id),)), PAGE as usize),
                )
                .await?
            }
            Call::Query => db.query(&neighbours(email(id))).await?,
            Call::Scan => {
                db.rows(
                    STRICT,
                    User::TABLE,
                    Scan::forward(User::TABLE.range(id..), SCANNED as usize),
                )
                .await?
            }
            Call::Update => db.submit(&pay_in(id, None)).await.map(|_| Vec::new())?,
            Call::Move => db
                .submit(&pay_in(id, Some(city(random.below(CITIES)))))
                .await
                .map(|_| Vec::new())?,
            Call::Insert => db.submit(&add_users([user(id)])).await.map(|_| Vec::new())?,
            Call::Payment => {
                db.submit(&add_payment(id, random.below(*ROWS), MONTH, CENTS)).await?;
                Vec::new()
            }
            Call::Hot | Call::Mix => unreachable!(),
        })
    }

    pub(crate) async fn rate(&mut self, call: Call, clients: usize, lasts: Duration) -> Fallible<f64> {
        let (started, before, mut tasks) = (Instant::now(), self.tally.calls, JoinSet::<Fallible<Tally>>::new());
        for _ in 0..clients {
            let (db, mut random, mut tally) = (self.db.clone(), Random::new(), Tally::default());
            tasks.spawn(async move {
                while started.elapsed() < lasts {
                    let (call, id) = random.draw(call);
                    tally.count(call, id, &Self::call(&db, call, id, &mut random).await?)?;
                }
                Ok(tally)
            });
        }
        for tally in tasks.join_all().await {
            self.tally.add(tally?);
        }
        Ok((self.tally.calls - before) as f64 / started.elapsed().as_secs_f64())
    }

    pub(crate) async fn check_indexes(&self, indexes: u64) -> Fallible {
        let (found, rows) = (self.db.check_indexes("users").await?, *ROWS + self.tally.inserted);
        ensure!(
            (found.rows, found.entries, found.faults) == (rows, indexes * rows, 0),
            "{rows} rows with {indexes} indexes: {found:?}"
        );
        Ok(())
    }

    pub(crate) async fn check(&mut self) -> Fallible {
        // A strict read sees the write that was just acknowledged, also at another node.
        let mut readers = vec![self.db.clone()];
        for node in 2..=self.nodes.len() as u32 {
            readers.push(SITE.client([node])?.open().await?);
        }
        for reader in readers.iter().cycle().take(300) {
            let written = self.db.submit(&pay_in(7, None)).await?.output;
            let read = reader.row(STRICT, User::TABLE, 7).await?.map(|user| user.balance);
            ensure!(
                read == Some(written),
                "a strict read has seen the balance {read:?} after {written} was acknowledged"
            );
            self.tally.paid += 1;
        }
        let (mut rows, mut found) = (
            self.db
                .snapshot(STRICT)
                .await?
                .rows(User::TABLE, Scan::forward(User::TABLE.all(), usize::MAX)),
            (0, 0),
        );
        while let Some((id, row)) = rows.next().await? {
            ensure!(
                row == User {
                    city: row.city.clone(),
                    balance: row.balance,
                    ..user(id)
                },
                "user {id} is {row:?}"
            );
            found = (found.0 + 1, found.1 + row.balance as u64);
        }
        self.tally.check("Plimsoll", found)?;
        if self.tally.payments > 0 {
            let total = self.db.total(STRICT, Payment::CENTS_BY_MONTH, MONTH).await?;
            self.tally.check_total("Plimsoll", (total.count, total.sum))?;
            let found = self.db.check_indexes("payments").await?;
            ensure!(found.rows == total.count && found.faults == 0, "payments: {found:?}");
        }
        self.check_indexes(2).await
    }
}

pub(crate) fn bytes_without_log(path: &Path) -> Fallible<u64> {
    if path.is_dir() {
        return std::fs::read_dir(path)?
            .map(|entry| bytes_without_log(&entry?.path()))
            .sum();
    }
    let is_log = path
        .file_name()
        .is_some_and(|name| name.to_string_lossy().starts_with("log-"));
    Ok(if is_log { 0 } else { path.metadata()?.len() })
}
