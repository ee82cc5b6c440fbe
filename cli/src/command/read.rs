//! `get` and `scan`: reads at one snapshot.

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::key::{Key, KeyRange};
use plimsoll::query::{Query, ReadMode, Scan};
use plimsoll::runtime::{ReadError, Rows};
use plimsoll::thunk::Registry;
use plimsoll::time::Hlc;
use plimsoll::transaction::Versioned;
use plimsoll_core::codec::value::annex::plain_at;
use plimsoll_core::table::walk::Walk;
use plimsoll_http::typed::Typed;
use serde_json::json;

use super::times::RowLines;
use super::{Answer, Failure, say};
use crate::ask::lease::Leased;
use crate::ask::shown::{Form, Found};
use crate::ask::source::Source;

/// Which snapshots there are.
const MODES: &str = "\
Modes:
  strict           Linearizable: sees everything acknowledged anywhere before the read began.
  snapshot         The node's latest evaluated state, without waiting: consistent, but maybe stale.
  bounded:MS       Like snapshot, but at most this many milliseconds stale by the node's clock.
  after:TIMESTAMP  Like snapshot, but not before this timestamp; use it to read your own writes.
  at:HLC           The snapshot that a read printed as `at`. Snapshots are kept for at least 30 s.";

const EXIT_STATUS_GET: &str = "\
Exit status:
  0  the value was printed
  1  the read failed
  2  invalid arguments; nothing was sent
  3  the key does not exist";

/// Which snapshot to read.
#[derive(Args)]
struct Snapshot {
    /// Which snapshot is read: `strict`, `snapshot`, `bounded:MS`, `after:TIMESTAMP` or `at:HLC`;
    /// see below.
    #[arg(long, value_name = "MODE", default_value = "strict")]
    mode: ReadMode,
}

/// Which keys to read.
#[derive(Args)]
pub(super) struct Span {
    /// Only the rows of this table. Each is printed as JSON, with its typed key and value.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["prefix", "from", "to", "hex"])]
    pub(super) table: Option<String>,
    #[command(flatten)]
    bounds: Bounds,
}

#[derive(Args)]
pub(super) struct Bounds {
    /// Only keys with this prefix.
    #[arg(long, value_name = "P", allow_negative_numbers = true, conflicts_with_all = ["from", "to"])]
    prefix: Option<String>,
    /// Only this key and those after it.
    #[arg(long, value_name = "A", allow_negative_numbers = true)]
    from: Option<String>,
    /// Only keys before this one.
    #[arg(long, value_name = "B", allow_negative_numbers = true)]
    to: Option<String>,
}

/// Read one key.
#[derive(Args)]
#[command(after_help = format!("{MODES}\n\n{EXIT_STATUS_GET}"))]
pub(crate) struct GetArguments {
    /// The key.
    #[arg(allow_negative_numbers = true)]
    key: String,
    /// Read a row of this table, and print it as JSON. The key is JSON too, such as `7` or `["ann",7]`.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["hex", "number", "raw"])]
    table: Option<String>,
    /// Read the row as it was at this time, from the table's history: 2026-12-24T18:00:00Z, or a
    /// snapshot bound.
    #[arg(long, value_name = "TIME", requires = "table", value_parser = super::backup::moment)]
    at: Option<Hlc>,
    #[command(flatten)]
    snapshot: Snapshot,
    #[command(flatten)]
    found: Found,
    /// Print only the bytes of the value, without a newline.
    #[arg(long, conflicts_with_all = ["hex", "number", "json"])]
    raw: bool,
    #[command(flatten)]
    source: Source,
}

/// Read keys in order.
#[derive(Args)]
#[command(after_help = MODES)]
pub(crate) struct ScanArguments {
    /// Only the rows of this table. Each is printed as JSON, with its typed key and value. A bound is
    /// then the first parts of a key in JSON, such as `7` or `["ann"]`.
    #[arg(long, value_name = "NAME", conflicts_with = "hex")]
    table: Option<String>,
    /// Read in the order of this index of the table, to whose keys the bounds then apply.
    #[arg(long, value_name = "NAME", requires = "table")]
    index: Option<String>,
    #[command(flatten)]
    bounds: Bounds,
    /// Only rows in whose key a string begins with this text: the key's first part, or the one
    /// after those of --prefix.
    #[arg(long, value_name = "TEXT", requires = "table", conflicts_with_all = ["from", "to"])]
    starting_with: Option<String>,
    /// Read from the last key to the first.
    #[arg(long)]
    reverse: bool,
    /// Maximum number of entries.
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Only count the entries, however many there are.
    #[arg(long, conflicts_with_all = ["limit", "reverse"])]
    count: bool,
    #[command(flatten)]
    snapshot: Snapshot,
    #[command(flatten)]
    found: Found,
    #[command(flatten)]
    source: Source,
}

impl GetArguments {
    pub(crate) fn run(&self, thunks: &Registry) -> Result<Answer, Failure> {
        self.source.with(thunks, async |database| match &self.table {
            Some(table) => self.ask_for_row(database, thunks, table).await,
            None => self.ask(database).await,
        })
    }

    async fn ask_for_row(&self, database: &Plimsoll, thunks: &Registry, table: &str) -> Result<Answer, Failure> {
        let mut typed = Typed::of(database).await;
        let key = typed
            .key(database, table, &self.key)
            .await
            .map_err(not_read)?
            .map_err(Failure::Usage)?;
        let mode = self.snapshot.mode;
        let mut timestamp = None;
        let (at, found) = match self.at {
            Some(at) => (at, database.stored_row_at(mode, &key, at).await.map_err(not_read)?),
            None => {
                let rows = database.read(mode, Query::keys([key.clone()])).await;
                let Rows { at, answer } = rows.map_err(not_read)?;
                let found = answer.keys.into_iter().flatten().next();
                timestamp = found.as_ref().map(|found| found.timestamp);
                (at, found.map(|found| found.value))
            }
        };
        let mut json = typed.row(&key, found.as_ref());
        let line = RowLines::new(thunks, Some(table)).line(&json);
        json["at"] = json!(at.to_string());
        if let Some(timestamp) = timestamp {
            json["timestamp"] = json!(timestamp.to_string());
        }
        Ok(match found {
            Some(_) => Answer::new(line, json),
            None => Answer::new("", json).absent(format!("there is nothing at {key}")),
        })
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let key = self.found.form.key(&self.key).map_err(Failure::Usage)?;
        let query = Query::keys([key.clone()]);
        let Rows { at, answer } = database.read(self.snapshot.mode, query).await.map_err(not_read)?;
        let found = answer.keys.into_iter().next().flatten();
        let mut json = json!({ "at": at.to_string(), "key": self.found.form.json(key.as_bytes()) });
        let Some(found) = found else {
            json["value"] = json!(null);
            return Ok(Answer::new("", json).absent(format!("there is nothing at {key}")));
        };
        json["value"] = self.found.json(&key, &found.value);
        json["timestamp"] = json!(found.timestamp.to_string());
        let bytes = plain_at(&key, &found.value);
        let text = match self.raw {
            true => bytes.to_vec(),
            false => (self.found.line(&key, &found.value) + "\n").into_bytes(),
        };
        Ok(Answer::raw(text, json))
    }
}

impl Span {
    /// Whether only one of `--from` and `--to` is given.
    pub(super) fn has_one_end(&self) -> bool {
        self.bounds.from.is_some() != self.bounds.to.is_some()
    }

    /// A table must exist, because a misspelt one would pass for an empty one.
    pub(super) async fn range(&self, database: &Plimsoll, form: Form) -> Result<KeyRange, Failure> {
        let Some(table) = &self.table else {
            return self.bounds.range(form).map_err(Failure::Usage);
        };
        let mut typed = Typed::of(database).await;
        let range = typed.range((database, ReadMode::Strict), table, None, [None; 3]).await;
        range.map_err(not_read)?.map_err(Failure::Failed)
    }
}

impl Bounds {
    pub(super) fn range(&self, form: Form) -> Result<KeyRange, String> {
        let key = |text: &String| form.key(text);
        if let Some(prefix) = &self.prefix {
            return Ok(KeyRange::prefix(key(prefix)?));
        }
        let from = self.from.as_ref().map(key).transpose()?.unwrap_or_default();
        let to: Option<Key> = self.to.as_ref().map(key).transpose()?;
        Ok(match to {
            Some(to) if to < from => {
                return Err(format!(
                    "--from {from} lies after --to {to}, so no key is between them; swap the two"
                ));
            }
            Some(to) => KeyRange::new(from, to),
            None => KeyRange::from(from),
        })
    }
}

impl ScanArguments {
    pub(crate) fn run(&self, thunks: &Registry) -> Result<Answer, Failure> {
        self.source
            .with(thunks, async |database| self.ask(database, thunks).await)
    }

    async fn count(&self, database: &Plimsoll, range: KeyRange) -> Result<Answer, Failure> {
        let leased = Leased::take(database, self.snapshot.mode).await?;
        let scan = Scan::forward(range, usize::MAX);
        let mut count = 0;
        if let (Some(table), Some(_)) = (&self.table, &self.index) {
            let mut walk = Walk::new(table, scan, true);
            while let Some(query) = walk.query() {
                let answer = leased.read(query).await?;
                let found = walk.take(answer.keys, answer.ranges);
                count += found.map_err(|stuck| Failure::Failed(stuck.to_string()))?.len();
            }
        } else {
            let mut entries = leased.snapshot.scan(scan);
            while leased.next(&mut entries).await?.is_some() {
                count += 1;
            }
        }
        let json = json!({ "at": leased.snapshot.at().to_string(), "count": count });
        Ok(Answer::new(format!("{count}\n"), json))
    }

    /// The entries with their snapshot. One more than the limit shows whether there are more.
    async fn read(&self, database: &Plimsoll, range: KeyRange) -> Result<(Hlc, Vec<(Key, Versioned)>), Failure> {
        let (mode, limit) = (self.snapshot.mode, self.limit as usize + 1);
        let scan = match self.reverse {
            true => Scan::backward(range, limit),
            false => Scan::forward(range, limit),
        };
        let (Some(table), Some(_)) = (&self.table, &self.index) else {
            let Rows { at, answer } = database.read(mode, Query::scan(scan)).await.map_err(not_read)?;
            return Ok((at, answer.ranges.into_iter().flatten().collect()));
        };
        let snapshot = database.snapshot(mode).await.map_err(not_read)?;
        let (mut walk, mut rows) = (Walk::new(table, scan, true), Vec::new());
        while let Some(query) = walk.query() {
            let answer = snapshot.read(query).await.map_err(not_read)?;
            let found = walk.take(answer.keys, answer.ranges);
            let found = found.map_err(|stuck| Failure::Failed(stuck.to_string()))?;
            rows.extend(found.into_iter().map(|row| (row.key, row.stored)));
        }
        Ok((snapshot.at(), rows))
    }

    async fn ask(&self, database: &Plimsoll, thunks: &Registry) -> Result<Answer, Failure> {
        let mut typed = None;
        let range = match &self.table {
            Some(table) => {
                let (typed, Bounds { prefix, from, to }) = (typed.insert(Typed::of(database).await), &self.bounds);
                let (source, bounds) = ((database, self.snapshot.mode), [prefix, from, to].map(Option::as_deref));
                let index = self.index.as_deref();
                let range = match &self.starting_with {
                    Some(text) => typed.starting_with(source, table, index, prefix.as_deref(), text).await,
                    None => typed.range(source, table, index, bounds).await,
                };
                range.map_err(not_read)?
            }
            None => self.bounds.range(self.found.form),
        };
        let range = range.map_err(Failure::Usage)?;
        if self.count {
            return self.count(database, range).await;
        }
        let (at, mut entries) = self.read(database, range).await?;
        let limit = self.limit as usize;
        let is_more = entries.len() > limit;
        entries.truncate(limit);
        let (form, mut text, mut rows) = (self.found.form, String::new(), Vec::new());
        let lines = RowLines::new(thunks, self.table.as_deref());
        for (key, found) in &entries {
            let mut row = match &mut typed {
                Some(typed) => typed.row(key, Some(&found.value)),
                None => json!({ "key": form.json(key.as_bytes()), "value": self.found.json(key, &found.value) }),
            };
            text += &match typed {
                Some(_) => lines.line(&row),
                None => format!(
                    "{}\t{}\n",
                    form.line(key.as_bytes()),
                    self.found.line(key, &found.value)
                ),
            };
            row["timestamp"] = json!(found.timestamp.to_string());
            rows.push(row);
        }
        if is_more {
            let bound = if self.reverse { "--to" } else { "--from" };
            say(format_args!(
                "only the first {limit} entries are shown; see --limit and {bound}"
            ));
        }
        Ok(Answer::new(
            text,
            json!({ "at": at.to_string(), "entries": rows, "more": is_more }),
        ))
    }
}

fn not_read(error: ReadError) -> Failure {
    Failure::Failed(error.to_string())
}
