//! `get` and `scan`: reads at one snapshot.

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::key::{Key, KeyRange};
use plimsoll::protocol::{Query, ReadMode, Scan};
use plimsoll::runtime::{ReadError, Rows};
use serde_json::json;

use super::{Answer, Failure};
use crate::ask::Ask;
use crate::ask::access::Access;
use crate::ask::shown::{Form, Found};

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
    /// Only keys with this prefix.
    #[arg(long, value_name = "P", conflicts_with_all = ["from", "to"])]
    prefix: Option<String>,
    /// Only this key and those after it.
    #[arg(long, value_name = "A")]
    from: Option<String>,
    /// Only keys before this one.
    #[arg(long, value_name = "B")]
    to: Option<String>,
}

/// Read one key.
#[derive(Args)]
#[command(after_help = format!("{MODES}\n\n{EXIT_STATUS_GET}"))]
pub(crate) struct GetArguments {
    /// The key.
    key: String,
    #[command(flatten)]
    snapshot: Snapshot,
    #[command(flatten)]
    found: Found,
    /// Print only the bytes of the value, without a newline.
    #[arg(long, conflicts_with_all = ["hex", "number", "json"])]
    raw: bool,
    #[command(flatten)]
    access: Access,
}

/// Read keys in order.
#[derive(Args)]
#[command(after_help = MODES)]
pub(crate) struct ScanArguments {
    #[command(flatten)]
    span: Span,
    /// Maximum number of entries.
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    #[command(flatten)]
    snapshot: Snapshot,
    #[command(flatten)]
    found: Found,
    #[command(flatten)]
    access: Access,
}

impl Ask for GetArguments {
    fn access(&self) -> &Access {
        &self.access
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
        json["value"] = self.found.json(&found.value);
        json["timestamp"] = json!(found.timestamp.to_string());
        let bytes = found.value.as_bytes();
        let text = match self.raw {
            true => bytes.to_vec(),
            false => (self.found.line(&found.value) + "\n").into_bytes(),
        };
        Ok(Answer::new(text, json))
    }
}

impl Span {
    pub(super) fn range(&self, form: Form) -> Result<KeyRange, String> {
        let key = |text: &String| form.key(text);
        if let Some(prefix) = &self.prefix {
            return Ok(KeyRange::prefix(key(prefix)?));
        }
        let from = self.from.as_ref().map(key).transpose()?.unwrap_or_default();
        let to: Option<Key> = self.to.as_ref().map(key).transpose()?;
        Ok(match to {
            Some(to) => KeyRange::new(from, to),
            None => KeyRange::from(from),
        })
    }
}

impl Ask for ScanArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let range = self.span.range(self.found.form).map_err(Failure::Usage)?;
        let limit = self.limit as usize;
        // One more than the limit shows whether there are more.
        let query = Query::scan(Scan::forward(range, limit + 1));
        let Rows { at, answer } = database.read(self.snapshot.mode, query).await.map_err(not_read)?;
        let mut entries: Vec<_> = answer.ranges.into_iter().flatten().collect();
        let is_more = entries.len() > limit;
        entries.truncate(limit);
        let Found { form, .. } = self.found;
        let text: String = entries
            .iter()
            .map(|(key, found)| format!("{}\t{}\n", form.line(key.as_bytes()), self.found.line(&found.value)))
            .collect();
        let rows: Vec<_> = entries
            .iter()
            .map(|(key, found)| {
                json!({
                    "key": form.json(key.as_bytes()),
                    "value": self.found.json(&found.value),
                    "timestamp": found.timestamp.to_string(),
                })
            })
            .collect();
        if is_more {
            eprintln!("only the first {limit} entries are shown; see --limit and --from");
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
