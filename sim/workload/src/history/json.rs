//! The history as lines of JSON, one object per entry, and back.
//!
//! The form is close to what other checkers read: `value` is a list of
//! `[operation, key, argument]`. If a read has `null`, a fourth element may say how to interpret it:
//! see [`Mark`].

use std::collections::BTreeSet;
use std::io::{self, BufRead, Write};

use plimsoll::id::{NodeId, TransactionId};
use plimsoll::time::{Hlc, Timestamp};
use serde::de::Error;
use serde::{Deserialize, Serialize};
use serde_json::{Value, from_value, json};
use uuid::Uuid;

use super::{Entry, History, MicroOperation, Phase};

/// One line of the file. The fields have the order of the file.
#[derive(Serialize, Deserialize)]
struct Line {
    #[serde(default)]
    index: usize,
    r#type: Phase,
    process: u64,
    /// In nanoseconds.
    time: u64,
    f: String,
    value: Vec<Step>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp: Option<JsonTimestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(default)]
    region: usize,
}

#[derive(Serialize, Deserialize)]
struct JsonTimestamp {
    hlc: u64,
    node: u32,
}

/// An operation, its key, its argument or result, and perhaps a mark.
#[derive(Serialize, Deserialize)]
struct Step(
    Operation,
    u64,
    Value,
    #[serde(default, skip_serializing_if = "Option::is_none")] Option<Mark>,
);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Operation {
    Append,
    #[serde(rename = "r")]
    Read,
    #[serde(rename = "w")]
    Write,
    Add,
    Counter,
}

/// What the `null` of a read means. Without a mark it is a list that was not read.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Mark {
    /// A register that was not read.
    Register,
    /// A register that was read as never written.
    Unwritten,
    /// A list that was not read, where another checker would take it for a register, or in an `ok`
    /// for an empty list.
    List,
}

impl History {
    /// Writes one JSON object per entry: index, type, process, time in nanoseconds, f, value, id,
    /// timestamp, error and region. The id, timestamp and error are left out if there are none.
    ///
    /// # Errors
    ///
    /// The errors of `out`, and `InvalidData` for a time beyond 2^64 nanoseconds. What was written
    /// before stays written.
    pub fn write_json_lines(&self, mut out: impl Write) -> io::Result<()> {
        let registers = self.register_keys();
        for (index, entry) in self.entries.iter().enumerate() {
            let steps = entry.value.iter().map(|step| Step::of(step, entry.phase, &registers));
            let line = Line {
                index,
                r#type: entry.phase,
                process: entry.process,
                time: super::nanoseconds(entry)?,
                f: entry.function.to_owned(),
                value: steps.collect(),
                id: entry.id.map(|id| id.to_string()),
                timestamp: entry.timestamp.map(|at| JsonTimestamp {
                    hlc: at.hlc.bits(),
                    node: at.node.number(),
                }),
                error: entry.error.clone(),
                region: entry.region,
            };
            serde_json::to_writer(&mut out, &line)?;
            out.write_all(b"\n")?;
        }
        out.flush()
    }

    /// Reads what [`History::write_json_lines`] wrote. It is meant for tests, since it leaks the
    /// function's name of each entry.
    ///
    /// # Errors
    ///
    /// The input fails or has another form. The error names the line.
    pub fn read_json_lines(input: impl BufRead) -> io::Result<Self> {
        let mut entries = Vec::new();
        for (number, line) in (1..).zip(input.lines()) {
            let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, format!("line {number}: {error}"));
            let entry = serde_json::from_str(&line?).and_then(Line::into_entry);
            entries.push(entry.map_err(invalid)?);
        }
        Ok(Self { entries })
    }

    fn register_keys(&self) -> BTreeSet<u64> {
        let steps = self.entries.iter().flat_map(|entry| &entry.value);
        steps
            .filter_map(|step| match step {
                MicroOperation::Write { key, .. } | MicroOperation::ReadRegister { key, .. } => Some(*key),
                _ => None,
            })
            .collect()
    }
}

impl Line {
    fn into_entry(self) -> serde_json::Result<Entry> {
        let steps = self.value.into_iter().map(Step::into_operation);
        let id = self.id.as_deref().map(Uuid::parse_str).transpose();
        let id = id.map_err(|error| serde_json::Error::custom(format!("the id is no UUID: {error}")))?;
        Ok(Entry {
            process: self.process,
            time_us: self.time / 1000,
            phase: self.r#type,
            function: self.f.leak(),
            value: steps.collect::<Result<_, _>>()?,
            id: id.map(|id| TransactionId::from_u128(id.as_u128())),
            timestamp: self.timestamp.map(|at| Timestamp {
                hlc: Hlc::from_bits(at.hlc),
                node: NodeId::new(at.node),
            }),
            error: self.error,
            region: self.region,
        })
    }
}

impl Step {
    fn of(step: &MicroOperation, phase: Phase, registers: &BTreeSet<u64>) -> Self {
        match *step {
            MicroOperation::Append { key, element } => Self(Operation::Append, key, json!(element), None),
            MicroOperation::ReadList { key, ref elements } => {
                let is_ambiguous = elements.is_none() && (phase == Phase::Ok || registers.contains(&key));
                Self(
                    Operation::Read,
                    key,
                    json!(elements),
                    is_ambiguous.then_some(Mark::List),
                )
            }
            MicroOperation::Write { key, value } => Self(Operation::Write, key, json!(value), None),
            MicroOperation::ReadRegister { key, value } => {
                let mark = match value {
                    None => Some(Mark::Register),
                    Some(None) => Some(Mark::Unwritten),
                    Some(Some(_)) => None,
                };
                Self(Operation::Read, key, json!(value), mark)
            }
            MicroOperation::Add { key, amount } => Self(Operation::Add, key, json!(amount), None),
            MicroOperation::ReadCounter { key, value } => Self(Operation::Counter, key, json!(value), None),
        }
    }

    fn into_operation(self) -> serde_json::Result<MicroOperation> {
        let Self(operation, key, argument, mark) = self;
        Ok(match (operation, mark) {
            (Operation::Append, _) => MicroOperation::Append {
                key,
                element: from_value(argument)?,
            },
            (Operation::Write, _) => MicroOperation::Write {
                key,
                value: from_value(argument)?,
            },
            (Operation::Add, _) => MicroOperation::Add {
                key,
                amount: from_value(argument)?,
            },
            (Operation::Counter, _) => MicroOperation::ReadCounter {
                key,
                value: from_value(argument)?,
            },
            (Operation::Read, Some(Mark::Register)) => MicroOperation::ReadRegister { key, value: None },
            (Operation::Read, Some(Mark::Unwritten)) => MicroOperation::ReadRegister { key, value: Some(None) },
            (Operation::Read, None) if argument.is_number() => MicroOperation::ReadRegister {
                key,
                value: Some(from_value(argument)?),
            },
            (Operation::Read, None | Some(Mark::List)) => MicroOperation::ReadList {
                key,
                elements: from_value(argument)?,
            },
        })
    }
}
