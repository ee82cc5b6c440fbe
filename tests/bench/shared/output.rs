//! Runs other programs.

use std::process::Command;

use crate::fallible::{Fallible, ensure};

/// What a command has printed, with its standard error last. It must succeed.
pub(crate) fn output_of(command: &mut Command) -> Fallible<String> {
    let output = command.output()?;
    ensure!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}
