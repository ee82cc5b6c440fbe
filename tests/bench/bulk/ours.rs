//! Plimsoll's side: one embedded replica, or three processes and a remote client.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use plimsoll::prelude::*;
use plimsoll_backup::Archive;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::application::{pay_many, purge, registry, rejoin, release_name, sum_of_joined};
use crate::embedded::percentiles_ms;
use crate::fallible::{Fallible, ensure};
use crate::files::{copy, remove};
use crate::meter::{Meter, Took, peak_mib, reset_peak};
use crate::nodes::{Node, budget_mib, connect, plimsoll};
use crate::output::output_of;
use crate::setting::setting;
use crate::users::{User, add_users, city, user};
use crate::workload::{BATCH, CITIZENS, Figure, ROWS, read_cities, sums};

const STRICT: ReadMode = ReadMode::Strict;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Shape {
    Embedded,
    Cluster,
}

impl Shape {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Embedded => "embedded",
            Self::Cluster => "cluster",
        }
    }
}

/// The release under which a figure runs. The loaded database always gets a deploy, so that
/// [`Figure::Restart`] can be taken off.
fn release_of(figure: Figure) -> &'static str {
    if figure.is_deploy() {
        figure.name()
    } else if figure.starts_empty() {
        "first"
    } else {
        "deployed"
    }
}

pub(crate) struct Ours {
    db: Plimsoll,
    nodes: Vec<Node>,
}

impl Ours {
    /// Opens a database, does the work of a figure, and closes it. `idle` is what that takes without
    /// any work.
    pub(crate) async fn session(shape: Shape, figure: Figure, idle: Took) -> Fallible<Took> {
        remove("ours");
        if !figure.starts_empty() {
            copy("loaded".as_ref(), "ours".as_ref())?;
        } else if shape == Shape::Cluster {
            output_of(&mut plimsoll("first", "init --nodes 3 --out ours")?)?;
        }
        reset_peak();

        let meter = Meter::start(Vec::new());
        let mut ours = Self::open(shape, figure).await?;
        let opened = meter.seconds();
        let rejoined = ours.change(figure).await?;
        let done = meter.seconds();
        let peak_mib = ours.peak_mib();
        ours.close().await?;
        let taken_off = match figure {
            Figure::Start | Figure::Restart => {
                let took = meter.stop("ours", figure, None);
                return Ok(Took { seconds: done, ..took });
            }
            _ if figure.starts_empty() => Figure::Start,
            _ => Figure::Restart,
        };
        let Took { processor_seconds, .. } = meter.stop("ours", figure, Some(taken_off));

        if figure == Figure::Load {
            copy("ours".as_ref(), "loaded".as_ref())?;
        }
        if setting("CHECK", 1) > 0 {
            let ours = Self::open(shape, figure).await?;
            ours.check(figure, rejoined).await?;
            ours.discard().await;
        }
        // One slow restart must not make a deploy look free.
        let beyond = |whole: f64, idle: f64| (whole - idle).max(whole / 20.0);
        Ok(Took {
            seconds: match figure.is_deploy() {
                true => beyond(done, idle.seconds),
                false => done - opened,
            },
            processor_seconds: beyond(processor_seconds, idle.processor_seconds),
            peak_mib,
        })
    }

    /// Returns once the table is ready, unless the figure is a deploy, whose work then goes on.
    pub(crate) async fn open(shape: Shape, figure: Figure) -> Fallible<Self> {
        let release = release_of(figure);
        let ours = match shape {
            Shape::Embedded => {
                // Probation repeats the first large call, whatever the size of the table.
                let mut builder = Plimsoll::builder().replicas(1).folder("ours").evaluate_once();
                if let Some(mib) = budget_mib() {
                    builder = builder.memory((mib as usize) << 20);
                }
                let db = builder.registry(registry(release)?).open().await?;
                Self { db, nodes: Vec::new() }
            }
            Shape::Cluster => {
                let nodes = Node::start_three(release).await?;
                let db = connect("client", release).await?;
                ensure!(db.query(&release_name()).await? == release, "another build is active");
                db.submit(&pay_many(0, 0)).await?;
                Self { db, nodes }
            }
        };
        if !figure.is_deploy() {
            ours.db.table_ready("users").await?;
        }
        Ok(ours)
    }

    async fn close(self) -> Fallible {
        self.db.shutdown().await;
        Node::stop_all(self.nodes)
    }

    /// For a database that is not opened again. Its nodes are killed.
    pub(crate) async fn discard(self) {
        self.db.shutdown().await
    }

    fn peak_mib(&self) -> u64 {
        let of_nodes = self.nodes.iter().map(|node| peak_mib(node.process())).max();
        of_nodes.unwrap_or_else(|| peak_mib(std::process::id()))
    }

    pub(crate) async fn measure_read(&self, figure: Figure) -> Fallible<Took> {
        if matches!(figure, Figure::Scan | Figure::Sum | Figure::ByIndex) {
            // Both sides read from a warm cache.
            self.read(figure).await?;
        }
        let meter = Meter::start(self.nodes.iter().map(Node::process).collect());
        let joined = self.read(figure).await?;
        let took = meter.stop("ours", figure, None);
        if let Some(joined) = joined {
            let expected: u64 = (0..*ROWS).map(|id| user(id).joined).sum();
            ensure!(joined == expected, "{figure:?} has summed {joined}, and not {expected}");
        }
        let peak_mib = self.peak_mib();
        Ok(Took { peak_mib, ..took })
    }

    /// Returns the sum of `joined`, if it has seen that of all rows.
    async fn read(&self, figure: Figure) -> Fallible<Option<u64>> {
        let (db, mut joined) = (&self.db, 0);
        match figure {
            Figure::Scan => {
                let all = Scan::forward(User::TABLE.all(), usize::MAX);
                let mut rows = db.snapshot(STRICT).await?.rows(User::TABLE, all);
                while let Some((_, user)) = rows.next().await? {
                    joined += user.joined;
                }
                return Ok(Some(joined));
            }
            Figure::Sum => {
                for first in sums() {
                    joined += db.query(&sum_of_joined(first)).await?;
                }
                return Ok(Some(joined));
            }
            Figure::ByIndex => {
                for number in read_cities() {
                    let scan = Scan::forward(User::BY_CITY.prefix((&city(number),)), CITIZENS as usize);
                    let rows = db.rows_by(STRICT, User::TABLE, scan).await?;
                    let is_right = rows.len() as u64 == CITIZENS && rows[0].0 == number;
                    ensure!(is_right, "{} has the wrong users", city(number));
                }
            }
            Figure::Backup => drop(Archive::open("archive")?.backup(db).await?),
            Figure::Export => {
                let mut export = plimsoll("first", "export --cluster keys/client")?;
                output_of(export.stdout(File::create("export.json")?))?;
            }
            _ => unreachable!("{figure:?} is no read"),
        }
        Ok(None)
    }

    /// Returns by how much writers have raised the sum of `joined`.
    async fn change(&mut self, figure: Figure) -> Fallible<u64> {
        let db = self.db.clone();
        match figure {
            Figure::Load => self.load().await?,
            Figure::LoadBeside => {
                let other = connect("admin", "first").await?;
                let calls = async {
                    loop {
                        other.submit(&pay_many(0, 0)).await?;
                        sleep(Duration::from_millis(100)).await;
                    }
                };
                tokio::select! {
                    failed = calls => return failed,
                    loaded = self.load() => loaded?,
                }
            }
            Figure::Restore => drop(Archive::open("archive")?.restore(&db, None).await?),
            Figure::Import => {
                output_of(&mut plimsoll("first", "import export.json --cluster keys/client")?)?;
            }
            Figure::CatchUp => {
                let release = release_of(figure);
                self.nodes.push(Node::start(4, release)?);
                output_of(&mut plimsoll(
                    release,
                    "member add 4 --cluster keys/admin --deadline 600",
                )?)?;
            }
            Figure::Update100 | Figure::Update5000 => {
                for (first, count) in figure.updates() {
                    db.submit(&pay_many(first, count)).await?;
                }
                return Ok(0);
            }
            Figure::Delete => {
                db.submit(&purge(figure.rows())).await?;
                // A row of each quarter must be gone, in case they do not go in order.
                for id in (1..=4).map(|quarter| figure.rows() / 4 * quarter - 1) {
                    while db.row(STRICT, User::TABLE, id).await?.is_some() {
                        sleep(Duration::from_millis(2)).await;
                    }
                }
                return Ok(0);
            }
            Figure::IndexBusy => return self.write_until_ready(4, Duration::from_millis(10)).await,
            Figure::IndexWriter => return self.write_until_ready(1, Duration::from_millis(1)).await,
            _ => {}
        }
        db.table_ready("users").await?;
        Ok(0)
    }

    async fn load(&self) -> Fallible {
        const LOADERS: u64 = 4;
        let mut loaders = JoinSet::<Fallible>::new();
        for loader in 0..LOADERS {
            let db = self.db.clone();
            loaders.spawn(async move {
                for first in (loader * BATCH..*ROWS).step_by((LOADERS * BATCH) as usize) {
                    let users = Vec::from_iter((first..first + BATCH).map(user));
                    db.submit(&add_users(users)).await?;
                }
                Ok(())
            });
        }
        loaders.join_all().await.into_iter().collect()
    }

    /// Has so many clients change rows until the index is built. Returns how many calls they made.
    async fn write_until_ready(&self, clients: u64, pause: Duration) -> Fallible<u64> {
        let is_ready = Arc::new(AtomicBool::new(false));
        let mut writers = JoinSet::<Fallible<Vec<Duration>>>::new();
        for client in 0..clients {
            let (db, is_ready) = (self.db.clone(), Arc::clone(&is_ready));
            writers.spawn(async move {
                let mut times = Vec::new();
                while times.is_empty() || !is_ready.load(Relaxed) {
                    let id = (times.len() as u64 * clients + client) * 2_654_435_761 % *ROWS;
                    let began = Instant::now();
                    db.submit(&rejoin(id)).await?;
                    times.push(began.elapsed());
                    sleep(pause).await;
                }
                Ok(times)
            });
        }
        self.db.table_ready("users").await?;
        is_ready.store(true, Relaxed);
        let times = writers
            .join_all()
            .await
            .into_iter()
            .collect::<Fallible<Vec<_>>>()?
            .concat();
        let calls = times.len() as u64;
        let [p50, p99, longest] = percentiles_ms(times);
        eprintln!("{calls} calls beside the build: p50 {p50:.1} ms, p99 {p99:.1} ms, longest {longest:.1} ms");
        Ok(calls)
    }

    async fn check(&self, figure: Figure, rejoined: u64) -> Fallible {
        self.db.table_ready("users").await?;
        let first = if figure == Figure::Delete { figure.rows() } else { 0 };
        let paid = match figure {
            Figure::Update100 | Figure::Update5000 | Figure::Migrate => figure.rows(),
            _ => 0,
        };
        let all = Scan::forward(User::TABLE.all(), usize::MAX);
        let mut rows = self.db.snapshot(STRICT).await?.rows(User::TABLE, all);
        let (mut id, mut found_paid, mut found_rejoined) = (first, 0, 0);
        while let Some((_, row)) = rows.next().await? {
            let loaded = user(id);
            id += 1;
            found_paid += (row.balance - loaded.balance) as u64;
            found_rejoined += row.joined - loaded.joined;
            let expected = User {
                balance: row.balance,
                joined: row.joined,
                ..loaded
            };
            ensure!(row == expected, "after {figure:?} a row is {row:?}");
        }
        let (found, expected) = ((id, found_paid, found_rejoined), (*ROWS, paid, rejoined));
        ensure!(
            found == expected,
            "after {figure:?}, (rows, paid, rejoined) is {found:?}, and not {expected:?}"
        );

        let indexes = 2 + u64::from(figure.adds_index()) - u64::from(figure == Figure::DropIndex);
        let (found, rows) = (self.db.check_indexes("users").await?, *ROWS - first);
        ensure!(
            (found.rows, found.entries, found.faults) == (rows, indexes * rows, 0),
            "after {figure:?}: {found:?}"
        );
        Ok(())
    }
}
