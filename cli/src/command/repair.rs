//! `repair`: checks and repairs a damaged folder.

use std::path::PathBuf;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll_engine::replica::Repair;
use plimsoll_engine::replica::repair::OTHER_CODE;
use plimsoll_store::StoreError;
use serde_json::{Value, json};

use super::{Answer, Failure, say};

const ABOUT: &str = "\
Stop the node first. If its log is complete and one version of the program has run all of it,
damaged versions are dropped, and the node rebuilds them from the log. With any other damage nothing
is changed, and the next step is printed.

Exit status:
  0  the node can be started: nothing was damaged, or it was repaired
  1  the damage remains, or the data directory cannot be read
  2  invalid arguments; nothing was done";

/// Check a stopped node's data directory for corruption, and repair it if possible.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct RepairArguments {
    /// The node's data directory, as given to `serve`.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Let the next program that starts here run every logged transaction whose result is missing,
    /// even one that other code has run or crashed in. Where the code differs, acknowledged results
    /// change.
    #[arg(long)]
    trust_code: bool,
}

pub(crate) fn run(arguments: &RepairArguments) -> Result<Answer, Failure> {
    let repaired = match arguments.trust_code {
        true => Plimsoll::repair_trusting_code(&arguments.folder),
        false => Plimsoll::repair(&arguments.folder),
    };
    let repaired = repaired.map_err(|error| Failure::Failed(error.to_string()))?;
    let folder = arguments.folder.display().to_string();
    if arguments.trust_code {
        say(
            "warning: the next start runs transactions whose results are missing with its own code; where that \
             differs from the code that answered them, acknowledged results change",
        );
    }
    let number = repaired.node.map(|node| node.number());
    let shown = |outcome: &str, damage: Option<&Damage>| {
        let mut shown = json!({ "folder": folder, "node": number, "outcome": outcome });
        if let Some(Damage { file, place, reason }) = damage {
            shown["damaged"] = Value::from(file.as_str());
            shown["place"] = Value::from(place.as_str());
            shown["reason"] = Value::from(reason.as_str());
        }
        shown
    };
    Ok(match repaired.repair {
        Repair::Sound => Answer::new(format!("{folder}: nothing is damaged\n"), shown("sound", None)),
        Repair::Dropped(error) => {
            let damage = Damage::of(error);
            let text = format!(
                "{damage}\nThe damaged versions were dropped, and the log is intact: start the node to rebuild them from it, before you change its program.\nTheir files are kept as `damaged-*`; delete those once it is ready.\n"
            );
            Answer::new(text, shown("repaired", Some(&damage)))
        }
        Repair::Replace(error) => {
            let damage = Damage::of(error);
            let (first, sole, verdict) = damage.advice(&folder);
            let old = number.map_or("OLD".to_owned(), |number| number.to_string());
            let text = format!(
                "{damage}\nNothing was changed. {first} a node with an empty data directory and an unused id NEW, and replace this one:\n\n  plimsoll member replace {old} NEW\n\nIf it is the only replica, {sole}.\n"
            );
            Answer::new(text, shown("replace", Some(&damage))).failed(format!("the node in {folder} {verdict}"))
        }
    })
}

/// What is damaged, without advice.
struct Damage {
    file: String,
    place: String,
    reason: String,
}

impl Damage {
    /// What to try before the node is replaced, what helps a sole replica, and the verdict.
    fn advice(&self, folder: &str) -> (&'static str, String, &'static str) {
        let (name, backup) = (
            self.file.rsplit('/').next().unwrap_or_default(),
            "restore a backup, which loses what was written after it",
        );
        if name.starts_with("versions-") {
            let sole = match self.reason.ends_with(OTHER_CODE) {
                true => format!(
                    "{backup}.\nOr run `plimsoll repair --trust-code {folder}`, which computes all results again: where \
                     the code differs, they change"
                ),
                false => backup.to_owned(),
            };
            let first = "Start the node, and run `plimsoll scrub`: it fetches these rows from the other replicas.\nIf \
                         its disk is failing, start";
            (first, sole, "needs rows from other replicas, or must be replaced")
        } else if name.ends_with(".seg") {
            let sole = format!(
                "and does not start, run `plimsoll recover {folder}`, or `plimsoll rebuild` for an embedded \
                 database.\nBoth lose the transactions from the damage on that were not flushed, and say so"
            );
            let first = "Start the node: if that part of its log is flushed, it replaces it.\nIf it refuses, or its disk \
                         is failing, start";
            (first, sole, "has a damaged log, and must be replaced unless it starts")
        } else {
            (
                "Start",
                backup.to_owned(),
                "has lost acknowledged data and must be replaced",
            )
        }
    }

    fn of(error: StoreError) -> Self {
        match error {
            StoreError::Damaged { file, place, reason } => Self { file, place, reason },
            other => Self {
                file: String::new(),
                place: "the store".to_owned(),
                reason: other.to_string(),
            },
        }
    }
}

impl std::fmt::Display for Damage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {} is damaged: {}", self.file, self.place, self.reason)
    }
}
