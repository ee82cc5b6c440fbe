//! Runs programs, and unpacks the data of released commits.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

pub fn run(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {}\n{errors}", output.status);
}

pub fn unpacked(archive: &str) -> TempDir {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("data").join(archive);
    let directory = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    run(tar
        .args(["--no-same-owner", "-xf"])
        .arg(archive)
        .current_dir(&directory));
    directory
}
