//! `delete`: removes a key, a range or the rows of a table.

use std::time::Duration;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::key::{Direction, Key, KeyRange};
use plimsoll::query::{ReadMode, Scan};
use plimsoll::runtime::{Committed, ReadError};
use plimsoll::table::catalog::TABLES;
use plimsoll::thunk::{Delete, DeleteRange};
use plimsoll_core::table::range_of;
use plimsoll_core::thunk::administer::Administer;
use plimsoll_http::typed::Typed;
use serde_json::{Map, json};
use tokio::time::timeout;

use super::read::Span;
use super::write::{EXIT_STATUS, place};
use super::{Answer, Failure, say};
use crate::ask::Ask;
use crate::ask::access::Access;
use crate::ask::shown::Form;
use crate::ask::submit::{Identity, submit};

/// A range of any size is deleted at once, so counting it beforehand must not take much longer.
const COUNTED_FOR: Duration = Duration::from_secs(2);

/// Remove one key, all keys of a range, or all rows of a table.
#[derive(Args)]
#[command(after_help = EXIT_STATUS)]
pub(crate) struct DeleteArguments {
    /// The key. Without it, --prefix, --from or --to name a range of any size. With --table, it is the
    /// key of a row in JSON, and the index entries of the row go too.
    #[arg(
        required_unless_present_any = ["prefix", "from", "to", "all"],
        conflicts_with_all = ["prefix", "from", "to", "all"]
    )]
    key: Option<String>,
    /// With --table, remove all its rows and their index entries.
    #[arg(long, requires = "table", conflicts_with_all = ["id", "prefix", "from", "to"])]
    all: bool,
    /// Only count the keys or rows that would be removed.
    #[arg(long, conflicts_with = "id")]
    dry_run: bool,
    #[command(flatten)]
    span: Span,
    #[command(flatten)]
    form: Form,
    #[command(flatten)]
    identity: Identity,
    #[command(flatten)]
    access: Access,
}

impl Ask for DeleteArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        match &self.key {
            Some(key) => self.delete_key(database, key).await,
            None => self.delete_range(database).await,
        }
    }
}

impl DeleteArguments {
    async fn delete_key(&self, database: &Plimsoll, key: &str) -> Result<Answer, Failure> {
        let key = match &self.span.table {
            Some(table) => Typed::of(database)
                .await
                .key(database, table, key)
                .await
                .map_err(not_read)?,
            None => self.form.key(key),
        };
        let key = key.map_err(Failure::Usage)?;
        if self.dry_run {
            return self.try_out(database, KeyRange::new(key.clone(), key.next())).await;
        }
        let tell = |committed: &Committed<u64>| {
            let was = committed.output > 0;
            let text = if was { "removed" } else { "there was nothing" };
            let json = Map::from_iter([("removed".to_owned(), json!(was))]);
            (format!("{text}, {}", place(committed)), json)
        };
        Ok(match self.span.table {
            Some(_) => submit(database, self.identity, &Administer::DeleteRows(vec![key]), tell).await,
            None => submit(database, self.identity, &Delete { keys: vec![key] }, tell).await,
        })
    }

    async fn delete_range(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let range = self.span.range(database, self.form).await?;
        if range.start().as_bytes().is_empty() && range.end().is_none() {
            let why = "an empty --prefix or --from would delete every key; to do that, pass --hex --from '' --to ffff";
            return Err(Failure::Usage(why.to_owned()));
        }
        if self.span.has_one_end()
            && let Some(table) = table_within(database, &range).await
        {
            return Err(Failure::Usage(format!(
                "this range is open at one end, and so has the rows of table {table}; give both --from and --to"
            )));
        }
        // The database keeps its own keys whatever the range says.
        let counted = range.of_users();
        if self.dry_run {
            return self.try_out(database, counted).await;
        }
        let mut count = 0;
        match timeout(COUNTED_FOR, add_count(database, counted, &mut count)).await {
            Ok(Ok(())) => say(format_args!("removing {count} {}", self.unit())),
            _ if count > 0 => say(format_args!("removing at least {count} {}", self.unit())),
            // Damaged rows can still be deleted, and the deletion reports any other trouble.
            _ => {}
        }
        if let Some(table) = &self.span.table {
            let cleared = database.clear_table(table).await;
            cleared.map_err(|error| Failure::Failed(error.to_string()))?;
            return Ok(Answer::new("all rows are removed\n", json!({ "cleared": table })));
        }
        let tell = |committed: &Committed<()>| (place(committed), Map::new());
        Ok(submit(database, self.identity, &DeleteRange { range }, tell).await)
    }

    async fn try_out(&self, database: &Plimsoll, range: KeyRange) -> Result<Answer, Failure> {
        let mut count = 0;
        add_count(database, range, &mut count).await.map_err(not_read)?;
        let text = format!("{count} {} would be removed\n", self.unit());
        Ok(Answer::new(text, json!({ "removable": count })))
    }

    fn unit(&self) -> &'static str {
        if self.span.table.is_some() { "rows" } else { "keys" }
    }
}

/// Counts page by page, each at a snapshot of its own, since one would not outlast a large range.
async fn add_count(database: &Plimsoll, mut range: KeyRange, count: &mut u64) -> Result<(), ReadError> {
    const PAGE: usize = 10_000;
    loop {
        let snapshot = database.snapshot(ReadMode::Strict).await?;
        let mut entries = snapshot.scan(Scan::forward(range.clone(), PAGE));
        let mut last: Option<Key> = None;
        while let Some((key, _)) = entries.next().await? {
            *count += 1;
            last = Some(key);
        }
        let Some(last) = last else { return Ok(()) };
        range = range.beyond(&last, Direction::Forward);
        if range.is_empty() {
            return Ok(());
        }
    }
}

/// A registered table that has rows in `range`, as far as this client may know.
async fn table_within(database: &Plimsoll, range: &KeyRange) -> Option<String> {
    let all = Scan::forward(TABLES.all(), usize::MAX);
    for (table, _) in database.rows(ReadMode::Strict, TABLES, all).await.ok()? {
        let rows = range_of(&table).within(range);
        if !rows.is_empty() && !database.scan(rows, 1).await.ok()?.is_empty() {
            return Some(table);
        }
    }
    None
}

fn not_read(error: ReadError) -> Failure {
    Failure::Failed(error.to_string())
}
