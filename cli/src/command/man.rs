//! `man`: the manual pages.

use std::fs;
use std::path::PathBuf;

use super::{Answer, Failure};

#[derive(clap::Args)]
pub(crate) struct ManArguments {
    /// Output directory, such as /usr/local/share/man/man1; created if missing.
    folder: PathBuf,
}

/// Writes a page for `program`, and one for each of its commands.
pub(crate) fn run(arguments: &ManArguments, program: clap::Command) -> Result<Answer, Failure> {
    let folder = &arguments.folder;
    let written = fs::create_dir_all(folder).and_then(|()| clap_mangen::generate_to(program, folder));
    written.map_err(|error| Failure::Failed(format!("{}: {error}", folder.display())))?;
    Ok(Answer::new(
        format!("the pages are in {}: try `man plimsoll`\n", folder.display()),
        serde_json::json!({ "folder": folder }),
    ))
}
