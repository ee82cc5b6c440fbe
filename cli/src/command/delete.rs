//! `delete`: removes a key, a range or the rows of a table.

use std::time::Duration;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::key::KeyRange;
use plimsoll::runtime::{Committed, ReadError};
use plimsoll::thunk::{Delete, DeleteRange};
use plimsoll_core::thunk::administer::Administer;
use plimsoll_http::typed::Typed;
use serde_json::{Map, json};
use tokio::time::timeout;

use super::read::Span;
use super::write::{EXIT_STATUS, place};
use super::{Answer, Failure, say};
use crate::ask::Ask;
use crate::ask::access::Access;
use crate::ask::contents::{add_count, count_keys, table_within};
use crate::ask::shown::Form;
use crate::ask::submit::{Identity, submit};

/// A range of any size is deleted at once, so counting it beforehand must not take much longer.
const COUNTED_FOR: Duration = Duration::from_secs(2);

/// A range with one end may have so many keys. With more, the other end may have been forgotten.
const OPEN_RANGE_KEYS_MAX: u64 = 10;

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
    /// Let the range take the rows of registered tables too.
    #[arg(long, conflicts_with_all = ["key", "table"])]
    with_tables: bool,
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
            return self.try_out(database, &KeyRange::new(key.clone(), key.next())).await;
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
        if self.span.table.is_none() {
            self.check_range(database, &range).await?;
        }
        if self.dry_run {
            return self.try_out(database, &range).await;
        }
        let mut count = 0;
        match timeout(COUNTED_FOR, add_count(database, &range, u64::MAX, &mut count)).await {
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

    /// Refuses a range that a typo or a forgotten flag may have made larger than was meant.
    async fn check_range(&self, database: &Plimsoll, range: &KeyRange) -> Result<(), Failure> {
        if range.start().as_bytes().is_empty() && range.end().is_none() {
            let why = "an empty --prefix or --from would delete every key; to do that, pass --hex --from '' --to ffff \
                       --with-tables";
            return Err(Failure::Usage(why.to_owned()));
        }
        if !self.with_tables {
            let found = table_within(database, range).await.map_err(|error| {
                Failure::Failed(format!(
                    "cannot check whether this range has rows of a table: {error}; nothing was deleted, so try again, \
                     or pass --with-tables"
                ))
            })?;
            if let Some(table) = found {
                return Err(Failure::Usage(format!(
                    "this range has rows of table {table}; narrow it, or pass --with-tables to delete those too, or \
                     empty only that table with `plimsoll delete --table {table} --all`"
                )));
            }
        }
        if self.span.has_one_end() {
            let count = count_keys(database, range, OPEN_RANGE_KEYS_MAX + 1).await;
            if count.map_err(not_read)? > OPEN_RANGE_KEYS_MAX {
                return Err(Failure::Usage(format!(
                    "this range is open at one end, and has more than {OPEN_RANGE_KEYS_MAX} keys; give --prefix, or \
                     both --from and --to (the first key is --from '', and all keys lie before --hex --to ffff)"
                )));
            }
        }
        Ok(())
    }

    async fn try_out(&self, database: &Plimsoll, range: &KeyRange) -> Result<Answer, Failure> {
        let count = count_keys(database, range, u64::MAX).await.map_err(not_read)?;
        let text = format!("{count} {} would be removed\n", self.unit());
        Ok(Answer::new(text, json!({ "removable": count })))
    }

    fn unit(&self) -> &'static str {
        if self.span.table.is_some() { "rows" } else { "keys" }
    }
}

fn not_read(error: ReadError) -> Failure {
    Failure::Failed(error.to_string())
}
