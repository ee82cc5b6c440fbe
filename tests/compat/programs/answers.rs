//! What a release has answered, in the file `answers.txt` of an archive.
//!
//! A call adds the line `NUMBER ID` when it begins, and `NUMBER ID TIMESTAMP OUTCOME` when it is
//! acknowledged. Ids are recognised for ten minutes, so the file `clock` says when the archive was
//! written, and its reader runs with that time.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::UNIX_EPOCH;

use plimsoll::prelude::*;
use serde::{Deserialize, Serialize};

pub type Done<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A typed reason for an abort.
#[derive(Debug, Serialize, Deserialize)]
pub struct Lacks(pub i64);

impl fmt::Display for Lacks {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "lacks {}", self.0)
    }
}

/// The timestamp and outcome of a call, in words that are the same in every release.
pub fn answer<O: Debug>(result: Result<Committed<O>, SubmitError>) -> Result<String, SubmitError> {
    let (timestamp, outcome) = match result {
        Ok(committed) => (committed.timestamp, format!("committed {:?}", committed.output)),
        Err(error) => {
            let SubmitError::Aborted { timestamp, abort, .. } = &error else {
                return Err(error);
            };
            let outcome = match (error.reason::<Lacks>(), abort) {
                (Some(reason), _) => format!("aborted {reason}"),
                (None, Abort::Refused(text) | Abort::Malformed(text)) => {
                    // The text may name a type, whose path begins with the name of the executable.
                    let program = module_path!().trim_end_matches("answers");
                    format!("aborted {:?}", text.replace(program, ""))
                }
                (None, Abort::Panicked { .. }) => "panicked".to_owned(),
                (None, Abort::Undeclared { .. }) => "undeclared".to_owned(),
                (None, _) => return Err(error),
            };
            (*timestamp, outcome)
        }
    };
    Ok(format!(
        "{}@{} {outcome}",
        timestamp.hlc.bits(),
        timestamp.node.number()
    ))
}

pub struct Answers(File);

impl Answers {
    pub fn create(directory: &Path) -> Done<Self> {
        let path = directory.join("answers.txt");
        Ok(Self(File::options().create_new(true).append(true).open(path)?))
    }

    pub fn begin(&self, number: u64, id: TransactionId) {
        self.append(format!("{number} {}\n", id.as_u128()));
    }

    pub fn acknowledge(&self, number: u64, id: TransactionId, answer: &str) {
        self.append(format!("{number} {} {answer}\n", id.as_u128()));
    }

    fn append(&self, line: String) {
        (&self.0).write_all(line.as_bytes()).unwrap();
    }
}

#[derive(Clone)]
pub struct Call {
    pub id: TransactionId,
    /// `None` if the call was not acknowledged.
    pub answer: Option<String>,
}

/// The calls of an archive, by their numbers.
pub fn calls(directory: &Path) -> Done<BTreeMap<u64, Call>> {
    let mut calls = BTreeMap::new();
    for line in fs::read_to_string(directory.join("answers.txt"))?.lines() {
        let words = Vec::from_iter(line.splitn(3, ' '));
        let id = TransactionId::from_u128(words[1].parse()?);
        let answer = words.get(2).map(|answer| answer.to_string());
        calls.insert(words[0].parse()?, Call { id, answer });
    }
    Ok(calls)
}

pub fn note_clock(directory: &Path) -> Done {
    Ok(fs::write(
        directory.join("clock"),
        UNIX_EPOCH.elapsed()?.as_millis().to_string(),
    )?)
}
