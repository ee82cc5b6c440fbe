//! `put` and `txn`: transactions.

use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::internal::text;
use plimsoll::limits::{EVALUATION_COST_MAX, RECORD_BYTES_MAX, VALUE_BYTES_MAX};
use plimsoll::runtime::Committed;
use plimsoll::thunk::{Gave, Operation, Operations, Operator, Put, Written};
use plimsoll_core::table::put_rows::Request;
use serde_json::{Map, Value, json};

use super::update::{Condition, RowWrite};
use super::{Answer, Failure, say};
use crate::ask::Ask;
use crate::ask::access::Access;
use crate::ask::input::Input;
use crate::ask::script;
use crate::ask::shown::{Form, Found};
use crate::ask::submit::{Identity, submit};

pub(super) const EXIT_STATUS: &str = "\
Exit status:
  0  the transaction committed
  1  it did not, or its outcome is unknown; the message and `outcome` in --json say which
  2  invalid arguments; nothing was submitted";

const OPERATIONS: &str = "\
Operations run atomically and in order, and each sees the effects of the earlier ones:
  get KEY                read the key
  put KEY VALUE          write the value
  delete KEY             remove the key; prints whether it existed
  add KEY N              add N to the stored number (0 if absent); prints the sum
  min KEY N, max KEY N   keep the smaller or the larger number; prints the result
  append KEY BYTES       append to the stored bytes
  union KEY ELEMENT      add an element to the stored set
  expect KEY VALUE       abort the transaction unless the key has this value
  expect-number KEY N    abort the transaction unless the key has this number
  absent KEY             abort the transaction if the key exists

A file or standard input has one operation per line. There a value extends to the end of its line,
and lines that are blank or begin with # are ignored. Quote a key or value to keep its spaces:
'single quotes' are literal, and \"double quotes\" allow escapes such as \\n and \\xff.

A number is stored in eight bytes, not as text, so `add c 1` after `put c 7` aborts, as does
`expect c 7` on a counter. This command cannot scan a range (see `plimsoll scan`), branch, or
compute a value from what it read; for that, write a thunk, a function in a program that links the
library. A transaction is limited to 1 MiB and 10,000 keys.";

/// Write one key, or a row of a table.
#[derive(Args)]
#[command(after_help = EXIT_STATUS)]
pub(crate) struct PutArguments {
    /// The key.
    #[arg(allow_negative_numbers = true)]
    key: String,
    /// The value.
    #[arg(allow_negative_numbers = true, required_unless_present = "file")]
    value: Option<String>,
    /// Read the value from a file, byte for byte; `-` is standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    file: Option<PathBuf>,
    /// Write a whole row of this table, with its index entries. The key and the value are JSON.
    #[arg(long, value_name = "NAME", conflicts_with = "hex")]
    table: Option<String>,
    #[command(flatten)]
    condition: Condition,
    #[command(flatten)]
    form: Form,
    #[command(flatten)]
    identity: Identity,
    #[command(flatten)]
    access: Access,
}

/// Run several operations as one transaction.
#[derive(Args)]
#[command(after_help = format!("{OPERATIONS}\n\n{EXIT_STATUS}"))]
pub(crate) struct TxnArguments {
    /// The operations, as in `put a 1 delete b add counter 5`; see below. Or a file that holds
    /// them, where `-` is standard input. Default: -
    #[arg(value_name = "OPERATION|FILE", allow_negative_numbers = true)]
    operations: Vec<String>,
    #[command(flatten)]
    found: Found,
    /// Show what the transaction would do at a strict snapshot, without submitting it.
    #[arg(long, conflicts_with = "id")]
    dry_run: bool,
    #[command(flatten)]
    identity: Identity,
    #[command(flatten)]
    access: Access,
}

impl Ask for PutArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        if let Some(table) = &self.table {
            let write = RowWrite {
                table,
                key: &self.key,
                json: &self.json()?,
                request: Request::Put,
                condition: self.condition,
                identity: self.identity,
            };
            return write.submit(database).await;
        }
        let key = self.form.key(&self.key).map_err(Failure::Usage)?;
        let value = self.value()?;
        let entries = vec![(key, value)];
        let tell = |committed: &Committed<()>| (place(committed), Map::new());
        Ok(submit(database, self.identity, &Put { entries }, tell).await)
    }
}

impl PutArguments {
    fn json(&self) -> Result<String, Failure> {
        let Some(path) = &self.file else {
            return Ok(self.value.clone().unwrap_or_default());
        };
        let Input { name, source } = Input::open(path)?;
        text::read_from(source, 4 * RECORD_BYTES_MAX).map_err(|error| Failure::Usage(format!("{name}: {error}")))
    }

    fn value(&self) -> Result<plimsoll::key::Value, Failure> {
        match (&self.value, &self.file) {
            (Some(value), _) => self.form.value(value).map_err(Failure::Usage),
            (None, Some(path)) => read(Input::open(path)?),
            (None, None) => unreachable!("one of them is required"),
        }
    }
}

/// Reads the bytes of a value, up to the limit.
fn read(Input { name, source }: Input) -> Result<plimsoll::key::Value, Failure> {
    let mut bytes = Vec::new();
    let read = source.take(VALUE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes);
    read.map_err(|error| Failure::Usage(format!("{name}: {error}")))?;
    match bytes.len() > VALUE_BYTES_MAX {
        true => Err(Failure::Usage(format!(
            "{name} exceeds the value limit of {VALUE_BYTES_MAX} bytes; split it over several keys"
        ))),
        false => Ok(plimsoll::key::Value::new(bytes)),
    }
}

/// Says where a transaction took effect.
pub(super) fn place<O>(committed: &Committed<O>) -> String {
    format!("committed {} at {}\n", committed.id, committed.timestamp)
}

impl TxnArguments {
    fn script(&self) -> Result<Operations, Failure> {
        let form = self.found.form;
        let script = match &self.operations[..] {
            [] => read_script(Path::new("-"), form)?,
            // Every operation has a key, so a single word can only be a file.
            [file] if file == "-" || Path::new(file).exists() => read_script(Path::new(file), form)?,
            words => script::from_words(words, form).map_err(|why| match words {
                [file] => Failure::Usage(format!("{file}: no such file, and {why}")),
                _ => Failure::Usage(why),
            })?,
        };
        match script.operations.is_empty() {
            true => Err(Failure::Usage("no operations were given; give at least one".to_owned())),
            false => Ok(script),
        }
    }
}

impl Ask for TxnArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let script = self.script()?;
        if self.dry_run {
            return self.try_out(database, &script).await;
        }
        let tell = |committed: &Committed<Vec<Gave>>| self.tell(&script.operations, committed);
        Ok(submit(database, self.identity, &script, tell).await)
    }
}

impl TxnArguments {
    fn tell(&self, operations: &[Operation], committed: &Committed<Vec<Gave>>) -> (String, Map<String, Value>) {
        let (text, results) = self.results(operations, &committed.output);
        let json = Map::from_iter([("results".to_owned(), results)]);
        (text + &place(committed), json)
    }

    async fn try_out(&self, database: &Plimsoll, script: &Operations) -> Result<Answer, Failure> {
        let run = database.dry_run(script).await;
        let run = run.map_err(|error| Failure::Failed(error.to_string()))?;
        let at = run.at.to_string();
        let output = match run.outcome {
            Ok(output) => output,
            Err(abort) => {
                let json = json!({ "outcome": "would abort", "at": at, "reason": abort.to_string() });
                return Ok(Answer::new("", json).failed(format!("it would abort: {abort}")));
            }
        };
        let (mut text, results) = self.results(&script.operations, &output);
        let mut writes = Vec::new();
        for (key, value) in &run.writes {
            let line = self.found.form.line(key.as_bytes());
            text += &match value {
                Some(value) => format!("would write\t{line}\t{}\n", self.found.line(key, value)),
                None => format!("would delete\t{line}\n"),
            };
            let value = value.as_ref().map(|value| self.found.json(key, value));
            writes.push(json!({ "key": self.found.form.json(key.as_bytes()), "value": value }));
        }
        let cost = run.cost;
        text += &format!("nothing was submitted, seen at {at}; it touches {cost} of {EVALUATION_COST_MAX} bytes\n");
        let json = json!({ "outcome": "would commit", "at": at, "results": results, "writes": writes, "cost": cost });
        Ok(Answer::new(text, json))
    }

    /// The result of each operation, in both forms.
    fn results(&self, operations: &[Operation], output: &[Gave]) -> (String, Value) {
        let mut text = String::new();
        let mut results = Vec::new();
        for (operation, gave) in operations.iter().zip(output) {
            let (word, key) = (script::word(operation), operation.key().as_bytes());
            let mut json = json!({ "operation": word, "key": self.found.form.json(key) });
            let mut of_value = |found: Found, value: Option<&plimsoll::key::Value>| {
                json["value"] = value.map_or(json!(null), |value| found.json(operation.key(), value));
                value.map_or("nothing".to_owned(), |value| found.line(operation.key(), value))
            };
            let line = match gave {
                Gave::Met | Gave::Written(Written::Done) => "done".to_owned(),
                Gave::Value(value) => of_value(self.found, value.as_ref()),
                Gave::Written(Written::Ignored { value, .. }) => of_value(self.found, value.as_ref()),
                Gave::Written(Written::Number(number)) => {
                    let found = Found {
                        number: true,
                        ..self.found
                    };
                    of_value(found, Some(&Operator::of_number(*number)))
                }
                Gave::Removed(was) => {
                    json["removed"] = json!(was);
                    if *was { "removed" } else { "there was nothing" }.to_owned()
                }
            };
            let key = self.found.form.line(key);
            text += &format!("{word}\t{key}\t{line}\n");
            results.push(json);
        }
        (text, json!(results))
    }
}

/// Reads a script, up to a little more than one transaction can hold.
fn read_script(path: &Path, form: Form) -> Result<Operations, Failure> {
    let Input { name, source } = Input::open(path)?;
    if path.as_os_str() == "-" && io::stdin().is_terminal() {
        say("enter one operation per line, then Ctrl-D:");
    }
    let text = text::read_from(source, 4 * RECORD_BYTES_MAX).map_err(|error| match error.kind() {
        io::ErrorKind::FileTooLarge => format!("{error}, but a transaction is limited to {RECORD_BYTES_MAX}; split it"),
        _ => format!("cannot be read: {error}"),
    });
    let script = text.and_then(|text| script::from_lines(&text, form));
    script.map_err(|why| Failure::Usage(format!("{name}: {why}")))
}
