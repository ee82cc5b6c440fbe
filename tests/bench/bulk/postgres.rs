//! PostgreSQL's side, through `psql` and its tools for backups.

use std::path::Path;
use std::process::Command;

use crate::fallible::Fallible;
use crate::files::remove;
use crate::output::output_of;
use crate::psql::{COPY_USERS, create_users, psql, write_users};
use crate::users::city;
use crate::workload::{CITIZENS, Figure, Peer, READS, ROWS, SUMMED, read_cities, sums};

#[derive(Default)]
pub(crate) struct Postgres {
    /// Whether the table has the loaded rows, unchanged.
    is_loaded: bool,
}

/// Returns the seconds that `psql` has measured.
fn timed(statements: impl IntoIterator<Item = String>) -> Fallible<Option<f64>> {
    let script = String::from_iter(statements.into_iter().map(|statement| statement + ";\n"));
    std::fs::write("script.sql", script)?;
    let printed = psql(&["\\timing on", "\\o result.txt", "\\i script.sql"])?;
    let ms_of = |line: &str| line.strip_prefix("Time: ")?.split(' ').next()?.parse::<f64>().ok();
    Ok(Some(printed.lines().filter_map(ms_of).sum::<f64>() / 1e3))
}

fn tool(name: &str, words: &str) -> Fallible<Option<f64>> {
    output_of(Command::new(name).args(words.split(' '))).map(|_| None)
}

fn between(first: u64, count: u64) -> String {
    format!("id >= {first} and id < {}", first + count)
}

impl Peer for Postgres {
    fn servers(&self) -> Vec<u32> {
        let process = |number| {
            let file = std::fs::read_to_string(format!("pg/{number}/postmaster.pid")).ok()?;
            file.lines().next()?.parse().ok()
        };
        (1..=3).filter_map(process).collect()
    }

    fn prepare(&mut self, figure: Figure) -> Fallible {
        if !Path::new("users.tsv").exists() {
            write_users(*ROWS)?;
        }
        if figure == Figure::Restore {
            psql(&["drop table if exists users"])?;
        } else if figure.starts_empty() {
            create_users()?;
        } else if !self.is_loaded {
            create_users()?;
            psql(&[COPY_USERS, "vacuum analyze users"])?;
        }
        self.is_loaded = READS.contains(&figure) || figure == Figure::CatchUp;
        remove("pg/4");
        psql(&["checkpoint"]).map(drop)
    }

    fn run(&mut self, figure: Figure) -> Fallible<Option<f64>> {
        let sum = |first| format!("select sum(joined) from users where {}", between(first, SUMMED));
        let page = |name| format!("select * from users where city = '{name}' order by id limit {CITIZENS}");
        let update = |(first, count)| format!("update users set balance = balance + 1 where {}", between(first, count));
        match figure {
            Figure::Backup => tool(
                "pg_dump",
                "--format=custom --compress=0 --table=users --file=users.dump",
            ),
            Figure::Restore => tool("pg_restore", "--dbname=postgres users.dump"),
            Figure::CatchUp => tool("pg_basebackup", "--checkpoint=fast --pgdata=pg/4"),
            Figure::Load | Figure::LoadBeside | Figure::Import => timed([COPY_USERS.into()]),
            Figure::Scan | Figure::Export => timed(["\\copy users to export.tsv".into()]),
            Figure::Sum => timed(sums().map(sum)),
            Figure::ByIndex => timed(read_cities().map(city).map(page)),
            Figure::Update100 | Figure::Update5000 => timed(figure.updates().map(update)),
            _ => timed([figure.statement("concurrently")?]),
        }
    }
}
