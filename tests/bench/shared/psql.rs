//! The table of users in the PostgreSQL that benches/shared.sh starts.

use std::path::Path;
use std::process::Command;

use crate::fallible::{Fallible, ensure};
use crate::output::output_of;
use crate::users::{User, user};
use crate::users_in_sql::COLUMNS;

/// Loads the rows that [`write_users`] has written.
pub(crate) const COPY_USERS: &str = "\\copy users from users.tsv";

/// Runs statements or commands of `psql` in one session, and returns what it has printed.
pub(crate) fn psql(statements: &[&str]) -> Fallible<String> {
    ensure!(
        std::env::var("PGPORT").is_ok() && Path::new("pg/1/postmaster.pid").exists(),
        "the benchmark's script in benches/ starts PostgreSQL; run that"
    );
    output_of(
        Command::new("psql")
            .args(["-XAtq", "-vON_ERROR_STOP=1"])
            .args(statements.iter().flat_map(|text| ["-c", text])),
    )
}

pub(crate) fn write_users(rows: u64) -> Fallible {
    let line = |User {
                    id,
                    email,
                    city,
                    name,
                    balance,
                    joined,
                }| format!("{id}\t{email}\t{city}\t{name}\t{balance}\t{joined}\n");
    let lines = String::from_iter((0..rows).map(user).map(line));
    Ok(std::fs::write("users.tsv", lines)?)
}

/// Replaces the table by an empty one.
pub(crate) fn create_users() -> Fallible {
    // The free tenth of each page lets an update stay in its page and leave the indexes alone.
    let statements = format!(
        "drop table if exists users; create table users (id bigint primary key, {COLUMNS}) with (fillfactor = 90);
        create index by_city on users (city, id)"
    );
    psql(&[&statements]).map(drop)
}
