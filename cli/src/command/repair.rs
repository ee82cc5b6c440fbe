//! `repair`: checks and repairs a damaged folder.

use std::path::PathBuf;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::replica::Repair;
use plimsoll::store::StoreError;
use serde_json::{Value, json};

use super::{Answer, Failure};

const ABOUT: &str = "\
Stop the node first. If its log is intact, damaged versions are dropped, and the node rebuilds them
from the log. A node that has lost acknowledged writes or votes must be replaced; in that case
nothing is changed, and the command to replace it is printed.

Exit status:
  0  the node can be started: nothing was damaged, or it was repaired
  1  the node needs its peers or must be replaced, or the data directory cannot be read
  2  invalid arguments; nothing was done";

/// Check a stopped node's data directory for corruption, and repair it if possible.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct RepairArguments {
    /// The node's data directory, as given to `serve`.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

pub(crate) fn run(arguments: &RepairArguments) -> Result<Answer, Failure> {
    let repaired = Plimsoll::repair(&arguments.folder).map_err(|error| Failure::Failed(error.to_string()))?;
    let folder = arguments.folder.display().to_string();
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
                "{damage}\nThe damaged versions were dropped, and the log is intact: start the node to rebuild them from it.\nTheir files are kept as `damaged-*`; delete those once it is ready.\n"
            );
            Answer::new(text, shown("repaired", Some(&damage)))
        }
        Repair::Replace(error) => {
            let damage = Damage::of(error);
            let is_derived = damage
                .file
                .rsplit('/')
                .next()
                .is_some_and(|name| name.starts_with("versions-"));
            let advice = match is_derived {
                true => {
                    "Start the node, and run `plimsoll scrub`: it fetches these rows from the other replicas.\nIf its disk is failing, start"
                }
                false => "Start",
            };
            let old = number.map_or("OLD".to_owned(), |number| number.to_string());
            let text = format!(
                "{damage}\nNothing was changed. {advice} a node with an empty data directory and an unused id NEW, and replace this one:\n\n  plimsoll member replace {old} NEW\n"
            );
            let shown = shown("replace", Some(&damage));
            Answer::new(text, shown).failed(match is_derived {
                true => format!("the node in {folder} needs rows from other replicas, or must be replaced"),
                false => format!("the node in {folder} has lost acknowledged data and must be replaced"),
            })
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
