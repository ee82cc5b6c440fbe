//! An ordinary application beside PostgreSQL and SQLite. `benches/typed/run` starts it.
//!
//! Both sides take turns, and each figure is the median of the rounds. One that ends in `_N` is
//! calls a second by N clients, each of which waits for its answer. The others are:
//!
//! - `load`: rows a second into the indexed table, by one COPY or 1,000 rows a commit.
//! - `index_build`: rows a second for one more index, without the time of a plain restart.
//! - `bytes`: what a row and its entries take on disk. Its ratio is the peer's by ours.
//! - `live`: Plimsoll with live queries beside Plimsoll without.
//! - `report`: the time and memory of one query over all rows. Name it alone, after `embedded`.

#![allow(clippy::disallowed_methods, reason = "a benchmark has clocks and processes")]

mod application;
#[path = "../shared/sqlite.rs"]
mod binding;
#[path = "../shared/cluster.rs"]
mod cluster;
#[path = "../shared/fallible.rs"]
mod fallible;
mod live;
mod ours;
#[path = "../shared/output.rs"]
mod output;
mod postgres;
#[path = "../shared/psql.rs"]
mod psql;
mod report;
#[path = "../shared/setting.rs"]
mod setting;
mod sqlite;
#[path = "../shared/users.rs"]
mod users;
#[path = "../shared/users_in_sql.rs"]
mod users_in_sql;
mod workload;

use std::time::Duration;

use fallible::{Fallible, ensure};
use ours::{Ours, bytes_without_log, serve};
use postgres::Postgres;
use setting::setting;
use sqlite::Sqlite;
use workload::*;

fn show(part: &str, name: &str, rounds: &[[f64; 2]]) {
    let [ours, peer] = [0, 1].map(|side| {
        let mut figures = Vec::from_iter(rounds.iter().map(|round| round[side]));
        figures.sort_by(f64::total_cmp);
        (figures[(figures.len() - 1) / 2] + figures[figures.len() / 2]) / 2.0
    });
    println!(
        "{part}.{name} {ours:.0} {peer:.0} {:.3}",
        if name == "bytes" { peer / ours } else { ours / peer }
    );
}

async fn compare(part: &str, named: &[&str], peer: &mut dyn Peer) -> Fallible {
    let (is_cluster, rounds) = (part == "cluster", setting("ROUNDS", 3).max(1));
    let is_wanted = |name: &str| named.is_empty() || named.contains(&name);
    for name in named {
        let is_rate = CLUSTER.iter().chain(EMBEDDED).any(|figure| figure.0 == *name);
        ensure!(
            is_rate || ["load", "bytes", "index_build", "live"].contains(name),
            "there is no figure {name}"
        );
    }
    let (mut loads, mut sizes, mut builds) = (Vec::new(), Vec::new(), Vec::<[f64; 2]>::new());
    for _ in (0..rounds).filter(|_| ["load", "bytes", "index_build"].into_iter().any(is_wanted)) {
        let theirs = peer.load()?;
        let ours = Ours::create(is_cluster).await?;
        loads.push([ours.load().await?, theirs]);
        // A build of more than two seconds is not repeated.
        let will_build = is_wanted("index_build")
            && builds
                .iter()
                .all(|build| build[0] > rows_a_second(Duration::from_secs(2)));
        if will_build {
            ours.close().await?
        } else {
            ours.discard().await
        }
        if !is_cluster {
            sizes.push(
                [
                    bytes_without_log("ours/db".as_ref())?,
                    bytes_without_log("users.sqlite".as_ref())?,
                ]
                .map(|bytes| bytes as f64 / *ROWS as f64),
            );
        }
        if will_build {
            builds.push([Ours::build_index(is_cluster).await?, peer.build_index()?]);
        }
    }
    for (name, rounds) in [("load", loads), ("bytes", sizes), ("index_build", builds)] {
        if is_wanted(name) && !rounds.is_empty() {
            show(part, name, &rounds);
        }
    }

    let floor = if named.is_empty() { &[] } else { CLUSTER_FLOOR };
    let mut figures = if is_cluster {
        [floor, CLUSTER].concat()
    } else {
        EMBEDDED.to_vec()
    };
    figures.retain(|figure| is_wanted(figure.0));
    if figures.is_empty() && !is_wanted("live") {
        return Ok(());
    }
    let (lasts, mut ours) = (
        Duration::from_millis(if is_cluster { 800 } else { 300 }),
        Ours::create(is_cluster).await?,
    );
    ours.load().await?;
    // The rows are then read from the store's files, as in a database that has run for a while, and from a warm cache.
    ours.close().await?;
    ours = Ours::open(is_cluster, false).await?;
    ours.check_indexes(2).await?;
    peer.load()?;
    for (name, call, clients) in figures {
        let mut rates = Vec::new();
        for _ in 0..rounds {
            rates.push([ours.rate(call, clients, lasts).await?, peer.rate(call, clients, lasts)?]);
        }
        show(part, name, &rates);
    }
    ours.check().await?;
    if is_wanted("live") {
        let mut all = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            all.extend([live::round(&ours.db).await?]);
        }
        show(part, "live_updates", &all.0);
        show(part, "live_delivery_us", &all.1);
    }
    ours.discard().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Fallible {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match &Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["node", number, is_next] => serve(number.parse()?, is_next.parse()?).await,
        ["embedded", "report"] => report::run().await,
        ["report"] => report::measure().await,
        ["cluster", named @ ..] => compare("cluster", named, &mut Postgres::default()).await,
        ["embedded", named @ ..] => compare("embedded", named, &mut Sqlite::default()).await,
        _ => Err("start this with benches/typed/run".into()),
    }
}
