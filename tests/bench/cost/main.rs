//! The program that benches/cost/run measures, in an empty directory: `cost embedded|cluster|sqlite [FIGURE ...]`.
//!
//! It has the users of `typed`, and default settings. Before and after each figure every process tells callgrind.
//!
//! - `load`: a row into the indexed table, 1,000 a transaction.
//! - `get`, `unique`: a strict read by key and by unique index, one client, from cached files.
//! - `range`, `scan`: a row, of 20 by the plain index and of 1,000 by key.
//! - `transfer`: declared keys, two numbers, returns a struct. `update`: open, loads and saves a user.
//!   `insert`: a user and two entries. These have 64 clients, and SQLite commits 64 at once. `update_1` has one client.
//! - `order`: like `update`, for a row with options, an enum, a list, a nested struct and a date. It comes last, after
//!   a restart that adds its table. SQLite has no such figure.
//! - `index`: a row into a new index. The cost of a restart without one is taken off.
//!
//! Writes include the next six seconds, and so their flush. The cost of six seconds after a single write is taken off.

mod application;
#[path = "../shared/sqlite.rs"]
mod binding;
#[path = "../shared/callgrind.rs"]
mod callgrind;
#[path = "../shared/cluster.rs"]
mod cluster;
#[path = "../shared/fallible.rs"]
mod fallible;
mod features;
mod latency;
mod meter;
mod orders;
mod ours;
#[path = "../shared/setting.rs"]
mod setting;
mod sqlite;
mod tenants;
#[path = "../shared/users.rs"]
mod users;
#[path = "../shared/users_in_sql.rs"]
mod users_in_sql;
mod workload;

use fallible::Fallible;
use ours::{Ours, serve};
use sqlite::sqlite;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Fallible {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match &Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["node", number, nodes] => serve(number.parse()?, nodes.parse()?).await,
        ["tenants", groups] => tenants::run(groups.parse()?).await,
        ["features"] => features::run().await,
        ["latency"] => latency::run().await,
        ["cluster", ..] => Ours::cluster(3, 1)?.run().await,
        ["embedded", ..] => Ours(Vec::new()).run().await,
        ["sqlite", ..] => sqlite(),
        _ => Err("start this through benches/cost/run".into()),
    }
}
