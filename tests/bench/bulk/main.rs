//! Work on whole tables, beside SQLite and PostgreSQL. `benches/bulk/run` starts it.
//!
//! It has the users of `typed`, and default settings. Every figure is for one row.
//!
//! | figure | ours | the peer's |
//! |---|---|---|
//! | `load` | four clients save 1,000 rows a thunk into the empty table | COPY; 1,000 rows a commit |
//! | `load_beside` (cluster) | the same, while a client of another name commits ten times a second | COPY, alone |
//! | `scan` | all rows of a snapshot, decoded by the client | COPY out; all columns |
//! | `sum` | a query adds up one field of 20,000 rows | `sum`, by the same ranges |
//! | `by_index` | 200 rows by the plain index | the same |
//! | `update_100`, `update_5000` | a thunk scans so many rows, and saves each | one UPDATE |
//! | `backup`, `restore` | `Archive`, in a directory | pg_dump, pg_restore; `vacuum into` for both |
//! | `export`, `import` (cluster) | the commands | COPY |
//! | `catch_up` (cluster) | a fourth node starts, until `member add` returns | pg_basebackup |
//! | `index`, `unique` | a deploy adds such an index | CREATE INDEX, on PostgreSQL CONCURRENTLY |
//! | `index_busy` | `index`, while four clients change the field, each every 10 ms | `index`, without writers |
//! | `index_writer` | the same with one client, every millisecond | the same |
//! | `drop_index` | a deploy drops the plain index | DROP INDEX |
//! | `add_field` | a deploy adds an optional field | ADD COLUMN |
//! | `migrate` | a deploy's migration changes a field of each row | one UPDATE |
//! | `delete` | `delete_later` of the first half | one DELETE |
//!
//! Figures that change the table start from a copy of the loaded database. Their time ends when the
//! work is done, and their processor time and instructions include the shutdown's flush. What a
//! deploy without changes takes is taken off. Each is followed by a check of all rows and indexes.

#![allow(clippy::disallowed_methods, reason = "a benchmark has clocks and processes")]

mod application;
#[path = "../shared/sqlite.rs"]
mod binding;
#[path = "../shared/callgrind.rs"]
mod callgrind;
#[path = "../shared/embedded.rs"]
#[allow(
    dead_code,
    unsafe_code,
    clippy::unwrap_used,
    reason = "as in `aging`, which uses the rest"
)]
mod embedded;
#[path = "../shared/fallible.rs"]
mod fallible;
mod files;
mod meter;
mod nodes;
mod ours;
#[path = "../shared/output.rs"]
mod output;
mod postgres;
#[path = "../shared/psql.rs"]
mod psql;
#[path = "../shared/setting.rs"]
mod setting;
mod sqlite;
#[path = "../shared/users.rs"]
mod users;
#[path = "../shared/users_in_sql.rs"]
#[allow(dead_code, reason = "the lookups are for other benchmarks")]
mod users_in_sql;
mod workload;

use std::process::ExitCode;

use fallible::{Fallible, ensure};
use meter::{Meter, Took};
use ours::{Ours, Shape};
use postgres::Postgres;
use setting::setting;
use sqlite::Sqlite;
use workload::{CHANGES, Figure, Peer, READS};

/// Measures the peer after each of our figures, and prints both.
struct Comparison<'a> {
    shape: Shape,
    /// The figures that were asked for; none for all.
    named: &'a [&'a str],
    peer: Option<Box<dyn Peer>>,
}

impl Comparison<'_> {
    fn is_wanted(&self, figure: Figure) -> bool {
        let is_possible = self.shape == Shape::Cluster || !figure.needs_cluster();
        is_possible && (self.named.is_empty() || self.named.contains(&figure.name()))
    }

    /// Whether it is wanted, or writes the input of a figure that is.
    fn is_needed(&self, figure: Figure) -> bool {
        match figure {
            Figure::Backup if self.is_wanted(Figure::Restore) => true,
            Figure::Export if self.is_wanted(Figure::Import) => true,
            _ => self.is_wanted(figure),
        }
    }

    fn show(&mut self, figure: Figure, ours: Took) -> Fallible {
        let rows = figure.rows() as f64;
        let mut theirs = Took::UNKNOWN;
        if let Some(peer) = &mut self.peer {
            peer.prepare(figure)?;
            let meter = Meter::start(peer.servers());
            let seconds = peer.run(figure)?;
            theirs = meter.stop("peer", figure, None);
            theirs.seconds = seconds.unwrap_or(theirs.seconds);
        }
        if self.is_wanted(figure) {
            println!(
                "{}.{} {:.0} {:.0} {:.3} {:.2} {:.2} {}",
                self.shape.name(),
                figure.name(),
                rows / ours.seconds,
                rows / theirs.seconds,
                theirs.seconds / ours.seconds,
                ours.processor_seconds * 1e6 / rows,
                theirs.processor_seconds * 1e6 / rows,
                ours.peak_mib,
            );
        }
        Ok(())
    }

    async fn run(mut self) -> Fallible {
        let shape = self.shape;
        for name in self.named {
            let mut all = READS.iter().chain(&CHANGES).chain([&Figure::Load]);
            ensure!(all.any(|figure| figure.name() == *name), "there is no figure {name}");
        }
        match shape {
            Shape::Cluster => nodes::issue_certificates()?,
            // The first session of a process pays for what happens only once.
            Shape::Embedded => drop(Ours::session(shape, Figure::Start, Took::default()).await?),
        }
        let start = Ours::session(shape, Figure::Start, Took::default()).await?;
        self.show(Figure::Load, Ours::session(shape, Figure::Load, start).await?)?;

        let reads = Vec::from_iter(READS.into_iter().filter(|figure| self.is_needed(*figure)));
        if !reads.is_empty() {
            let ours = Ours::open(shape, Figure::Load).await?;
            for figure in reads {
                self.show(figure, ours.measure_read(figure).await?)?;
            }
            ours.discard().await;
        }

        let changes = Vec::from_iter(CHANGES.into_iter().filter(|figure| self.is_wanted(*figure)));
        if !changes.is_empty() {
            let restart = Ours::session(shape, Figure::Restart, Took::default()).await?;
            eprintln!("a deploy without changes takes {:.3} s", restart.seconds);
            for figure in changes {
                let idle = if figure.starts_empty() { start } else { restart };
                self.show(figure, Ours::session(shape, figure, idle).await?)?;
            }
        }
        Ok(())
    }
}

fn main() -> Fallible<ExitCode> {
    if let Ok(release) = std::env::var(application::RELEASE) {
        return Ok(plimsoll_cli::main_with(application::registry(&release)?));
    }
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
    let (shape, peer, named): (_, Box<dyn Peer>, _) = match &arguments[..] {
        ["cluster", named @ ..] => (Shape::Cluster, Box::new(Postgres::default()), named),
        ["embedded", named @ ..] => (Shape::Embedded, Box::new(Sqlite::default()), named),
        _ => return Err("start this with benches/bulk/run".into()),
    };
    let peer = (setting("PEER", 1) > 0).then_some(peer);
    tokio::runtime::Runtime::new()?.block_on(Comparison { shape, named, peer }.run())?;
    Ok(ExitCode::SUCCESS)
}
