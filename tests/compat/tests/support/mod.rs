//! Runs programs, and unpacks the data of released commits.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

pub fn run(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {}\n{errors}", output.status);
}

pub fn unpacked(archive: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    // Wine has no tar, so tests/platforms/wine unpacks the archives beforehand.
    if let Some(all) = std::env::var_os("PLIMSOLL_UNPACKED") {
        copy_directory(&Path::new(&all).join(archive), directory.path());
        return directory;
    }
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("data").join(archive);
    let mut tar = Command::new("tar");
    run(tar
        .args(["--no-same-owner", "-xf"])
        .arg(archive)
        .current_dir(&directory));
    directory
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy_directory(&from, &to);
        } else {
            fs::copy(from, to).unwrap();
        }
    }
}
