//! Why a capture cannot be saved, loaded or replayed.

use std::io;
use std::path::PathBuf;

/// Why a capture cannot be saved, loaded or replayed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CaptureError {
    /// Its file cannot be read or written.
    #[error("{}: {error}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What the system says.
        error: io::Error,
    },
    /// The file is no capture, or one that is cut off, damaged, too large or of a later release.
    #[error("{} {why}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// This program lacks the thunk, or cannot read its arguments.
    #[error("the capture is of another program: {0}")]
    OtherProgram(String),
    /// The thunk reads something that the captured run did not, so its result is not known.
    #[error(
        "the thunk now reads {0}, which the capture does not have; `deploy plan --replay` fetches such rows for recent \
         calls"
    )]
    NotCaptured(String),
}
