//! Reads the files of a running node again, some of which may be pipes.
//!
//! A secret manager often delivers through a pipe, as in `--http-tokens <(command)`. Opening a pipe
//! may block until it has a writer, and one that has been read gives nothing the second time, which
//! must not be taken for an empty file.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;

/// How often to check whether a regular file has replaced a pipe that nothing writes to.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Returns `read(path)`, which opens `files`. If one may block, it runs on a thread of its own.
pub(super) async fn without_blocking<T: Send + 'static>(
    path: &Path,
    files: &[PathBuf],
    read: fn(&Path) -> Result<T, String>,
) -> Result<T, String> {
    let may_block = || {
        let mut found = files.iter().filter_map(|file| fs::metadata(file).ok());
        found.any(|found| !found.is_file())
    };
    if may_block() {
        let (reply, mut result) = oneshot::channel();
        let path = path.to_owned();
        let thread = std::thread::Builder::new().name("plimsoll-reload".to_owned());
        let started = thread.spawn(move || drop(reply.send(read(&path))));
        started.map_err(|error| format!("cannot start a thread to read a pipe: {error}"))?;
        while may_block() {
            if let Ok(result) = timeout(CHECK_EVERY, &mut result).await {
                return result.map_err(|error| error.to_string())?;
            }
        }
    }
    read(path)
}

/// Returns an error if `content` is empty because the file is a pipe without more to give.
pub(super) fn check_not_spent(file: &Path, content: &[u8]) -> Result<(), String> {
    match content.is_empty() && is_pipe(file) {
        true => Err("it is a pipe that gave nothing; a pipe can be read only once for each write".to_owned()),
        false => Ok(()),
    }
}

#[cfg(unix)]
fn is_pipe(file: &Path) -> bool {
    use std::os::unix::fs::FileTypeExt;
    fs::metadata(file).is_ok_and(|found| found.file_type().is_fifo())
}

#[cfg(not(unix))]
fn is_pipe(file: &Path) -> bool {
    fs::metadata(file).is_ok_and(|found| !found.is_file())
}
