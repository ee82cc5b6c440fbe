//! `compact`: gives back the disk space of deleted data.

use std::path::PathBuf;

use clap::Args;
use plimsoll::Plimsoll;
use serde_json::json;

use super::{Answer, Failure};

const ABOUT: &str = "\
Stop the node first. A running node reclaims most of this space by itself.

Exit status:
  0  done
  1  the data directory is in use, damaged or not writable
  2  invalid arguments; nothing was done";

/// Reclaim disk space in a stopped node's data directory.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct CompactArguments {
    /// The node's data directory, as given to `serve`.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

pub(crate) fn run(arguments: &CompactArguments) -> Result<Answer, Failure> {
    let compacted = Plimsoll::compact(&arguments.folder).map_err(|error| Failure::Failed(error.to_string()))?;
    let folder = arguments.folder.display().to_string();
    let mib = |bytes: u64| bytes.div_ceil(1 << 20);
    let (before, now) = (compacted.bytes_before, compacted.bytes);
    let text = format!("{folder}: {} MiB, {} before\n", mib(now), mib(before));
    Ok(Answer::new(
        text,
        json!({ "folder": folder, "bytes_before": before, "bytes": now }),
    ))
}
