//! `tables`: the tables of a database, and the check of their indexes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::time::Duration;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::key::{Key, KeyRange};
use plimsoll::query::{Query, ReadMode, Scan};
use plimsoll::runtime::{ReadError, Snapshot, TableError};
use plimsoll::schedule::FAILURES;
use plimsoll::table::catalog::{self, TABLES, TableState};
use plimsoll::thunk::Registry;
use plimsoll_core::codec::{Annexed, Datum, decode_value};
use plimsoll_core::feed::access::feeds;
use plimsoll_core::table::checking::Expected;
use plimsoll_core::table::own::has_failed;
use plimsoll_core::table::{KeyType, name_in, range_of};
use plimsoll_engine::client::consumer::lag::{FeedLag, lags};
use serde_json::{Value as Json, json};
use tokio::time::timeout;

use super::{Answer, Failure, say};
use crate::ask::source::Source;

const EXIT_STATUS: &str = "\
Exit status:
  0  the tables were listed, or the indexes agree with the rows
  1  the read failed, or the check has found faults
  2  invalid arguments; nothing was sent
  3  the table to check is not registered";

/// Looking for tables among raw keys ends after so many reads.
const READS_MAX: usize = 2_000;

/// List tables with their types, indexes, builds, migrations and feeds.
#[derive(Args)]
#[command(after_help = EXIT_STATUS)]
pub(crate) struct TablesArguments {
    /// Check the indexes of this registered table against its rows instead.
    #[arg(long, value_name = "NAME")]
    check: Option<String>,
    #[command(flatten)]
    source: Source,
}

/// What is known of one table.
#[derive(Default)]
struct Listed {
    key_type: Option<String>,
    fields: Vec<String>,
    state: Option<TableState>,
    failure: Option<String>,
    feeds: Vec<FeedLag>,
}

impl TablesArguments {
    pub(crate) fn run(&self, thunks: &Registry) -> Result<Answer, Failure> {
        self.source.with(thunks, async |database| match &self.check {
            Some(table) => check(database, table).await,
            None => self
                .list(database)
                .await
                .map_err(|error| Failure::Failed(error.to_string())),
        })
    }

    async fn list(&self, database: &Plimsoll) -> Result<Answer, ReadError> {
        let snapshot = database.snapshot(ReadMode::Strict).await?;
        let mut tables = all_tables(&snapshot).await?;
        // A directory is read through a rebuilt copy, in which every feed starts over.
        if self.source.folder.is_none() {
            let mut names = BTreeSet::from_iter(tables.keys().cloned());
            names.extend(feeds(&database.registry()).map(|(_, table)| table.to_owned()));
            for feed in lags(names, snapshot.at(), |query| snapshot.read(query)).await? {
                tables.entry(feed.name.table.clone()).or_default().feeds.push(feed);
            }
        }
        let text: String = tables.iter().map(|(name, listed)| listed.text(name)).collect();
        let all: Vec<Json> = tables.iter().map(|(name, listed)| listed.json(name)).collect();
        Ok(Answer::new(text, json!({ "tables": all })))
    }
}

async fn check(database: &Plimsoll, table: &str) -> Result<Answer, Failure> {
    let found = database.check_indexes(table).await.map_err(|error| match error {
        TableError::NotRegistered(_) => Failure::Absent(error.to_string()),
        _ => Failure::Failed(error.to_string()),
    })?;
    let (rows, entries, faults) = (found.rows, found.entries, found.faults);
    let examples: String = found.examples.iter().map(|example| format!("  {example}\n")).collect();
    let answer = Answer::new(
        format!("{rows} rows, {entries} index entries, {faults} faults\n{examples}"),
        json!({ "rows": rows, "entries": entries, "faults": faults, "examples": found.examples }),
    );
    Ok(match faults {
        0 => answer,
        _ => answer.failed("the indexes disagree with the rows; raise their versions to build them again"),
    })
}

/// With groups the catalog may lie on nodes that do not answer, and `status` must not wait for them.
const CATALOG_WITHIN: Duration = Duration::from_secs(5);

/// Fails the `status` of healthy nodes if the build of a table has failed, as far as the caller may
/// read the catalog.
pub(super) async fn with_failed_builds(mut answer: Answer, database: &Plimsoll) -> Answer {
    if answer.failure.is_some() {
        return answer;
    }
    let reading = database.rows(ReadMode::Snapshot, TABLES, Scan::forward(TABLES.all(), usize::MAX));
    let tables = timeout(CATALOG_WITHIN, reading).await.into_iter().flatten().flatten();
    let failed = Vec::from_iter(tables.filter(|(_, state)| has_failed(state)).map(|(name, _)| name));
    if failed.is_empty() {
        return answer;
    }
    answer.json["failed_tables"] = json!(failed);
    answer.failed(format!(
        "the build of table {} has failed, so its new indexes cannot be used; correct the rows that `plimsoll tables` \
         names, or roll back",
        failed.join(", ")
    ))
}

async fn all_tables(snapshot: &Snapshot) -> Result<BTreeMap<String, Listed>, ReadError> {
    let mut tables = with_rows(snapshot).await?;
    let mut registered = snapshot.rows(TABLES, Scan::forward(TABLES.all(), usize::MAX));
    while let Some((name, state)) = registered.next().await? {
        let failure = snapshot.row(FAILURES, catalog::job_of(&name)).await?;
        state.indexes.iter().for_each(|index| drop(tables.remove(&index.name)));
        let listed = tables.entry(name).or_default();
        listed.key_type = Some(state.key_type.clone());
        listed.fields = state
            .samples
            .last()
            .map_or(std::mem::take(&mut listed.fields), fields_of);
        (listed.state, listed.failure) = (Some(state), failure.map(|failure| failure.error));
    }
    Ok(tables)
}

/// The users' tables that have rows, found by reading the first row of each.
async fn with_rows(snapshot: &Snapshot) -> Result<BTreeMap<String, Listed>, ReadError> {
    let (mut tables, mut from) = (BTreeMap::new(), Key::default());
    for _ in 0..READS_MAX {
        let found = snapshot
            .read(Query::scan(Scan::forward(KeyRange::from(from), 1)))
            .await?;
        let Some((key, found)) = found.ranges.into_iter().flatten().next() else {
            return Ok(tables);
        };
        let name = name_in(key.as_bytes());
        from = name
            .and_then(|name| range_of(name).end().cloned())
            .unwrap_or(key.next());
        if let Some(name) = name.filter(|name| !name.starts_with("~plimsoll.")) {
            let listed = Listed {
                key_type: Annexed::of(found.value.as_bytes()).map(|annexed| KeyType(annexed.key_type).to_string()),
                fields: fields_of(&found.value),
                ..Listed::default()
            };
            tables.insert(name.to_owned(), listed);
        }
    }
    say("there are too many raw keys to search past all of them; tables that are not registered may be missing");
    Ok(tables)
}

fn fields_of(row: &plimsoll::key::Value) -> Vec<String> {
    let Ok(Datum::Map(fields)) = decode_value(row) else {
        return Vec::new();
    };
    let name = |(name, _)| if let Datum::Text(name) = name { Some(name) } else { None };
    fields.into_iter().filter_map(name).collect()
}

impl Listed {
    fn text(&self, name: &str) -> String {
        let mut lines = vec![format!(
            "key {}",
            self.key_type.as_deref().unwrap_or("of an unknown type")
        )];
        lines.extend((!self.fields.is_empty()).then(|| format!("fields {}", self.fields.join(", "))));
        lines.extend(self.state.is_none().then(|| "not registered".to_owned()));
        if let Some(state) = &self.state {
            let expected = Expected::of(state);
            lines.extend(expected.parents().map(|parent| format!("refers to {parent}")));
            for index in &state.indexes {
                let how = if index.is_ready {
                    "ready"
                } else if state.building.is_some() {
                    "building"
                } else {
                    "failed"
                };
                let kind = if expected.is_total(&index.name) {
                    "total"
                } else {
                    "index"
                };
                lines.push(format!("{kind} {}: {how}", index.name));
            }
            lines.extend(
                state
                    .building
                    .map(|passed| format!("the build has passed {passed} rows and entries")),
            );
            lines.extend(state.problems.iter().map(|problem| format!("problem: {problem}")));
            for migration in &state.migrations {
                let how = if migration.is_done { "done" } else { "pending" };
                lines.push(format!("migration {}: {how}, {} rows", migration.name, migration.rows));
            }
        }
        lines.extend(self.failure.iter().map(|error| format!("failed: {error}")));
        lines.extend(self.feeds.iter().map(feed_line));
        lines.iter().fold(format!("{name}\n"), |mut text, line| {
            let _ = writeln!(text, "  {}", line.replace(char::is_control, " "));
            text
        })
    }

    fn json(&self, name: &str) -> Json {
        let mut json = json!({ "name": name, "key_type": self.key_type, "fields": self.fields, "registered": self.state.is_some() });
        if let Some(state) = &self.state {
            let migrations = state
                .migrations
                .iter()
                .map(|one| json!({ "name": one.name, "rows": one.rows, "is_done": one.is_done }));
            json["indexes"] = json!(state.indexes);
            json["building"] = json!(state.building);
            json["problems"] = json!(state.problems);
            json["migrations"] = migrations.collect();
            json["failure"] = json!(self.failure);
        }
        if !self.feeds.is_empty() {
            json["feeds"] = self.feeds.iter().map(feed_json).collect();
        }
        json
    }
}

fn feed_line(feed: &FeedLag) -> String {
    let lapse = match feed.lapses_in.as_secs() {
        0 => "lapsed, so it starts over".to_owned(),
        seconds => format!("lapses in {} h {} min", seconds / 3_600, seconds / 60 % 60),
    };
    format!("feed {}: lag {} s, {lapse}", feed.name.feed, feed.lag.as_secs())
}

fn feed_json(feed: &FeedLag) -> Json {
    json!({
        "name": feed.name.feed,
        "lag_ms": feed.lag.as_millis() as u64,
        "lapses_in_ms": feed.lapses_in.as_millis() as u64,
    })
}
