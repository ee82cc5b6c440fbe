//! A file that becomes a spare segment, filled with zeros a piece at a time.
//!
//! Every commit waits while the log writes zeros, and a whole segment of them takes up to a tenth
//! of a second. The file has no name of a segment until it is whole, and a log that is opened
//! removes it. Tests: `tests/store/segments.rs`.

use std::io;

use super::super::StoreError;
use super::super::disk::Disk;
use super::segment::fill;

const NAME: &str = "log-blank";

/// How many zeros are worth a sync.
const PIECE_BYTES: u64 = 1 << 20;

/// How far the file has come.
#[derive(Debug, Default)]
pub(super) struct Blank {
    /// How many zeros are durable.
    filled: u64,
}

impl Blank {
    /// Removes the file that an earlier run may have begun for a segment of `bytes` bytes.
    pub(super) fn remove_left(disk: &dyn Disk, bytes: u64) -> Result<(), StoreError> {
        match (bytes >= PIECE_BYTES).then(|| disk.remove(NAME).and_then(|()| disk.sync())) {
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                Err(StoreError::of_medium(disk, NAME, "remove", error))
            }
            _ => Ok(()),
        }
    }

    /// How many bytes the file has.
    pub(super) fn bytes(&self) -> u64 {
        self.filled
    }

    /// Fills the file up to `bytes`, if a whole piece is missing.
    pub(super) fn grow(&mut self, disk: &dyn Disk, bytes: u64) -> Result<(), StoreError> {
        if bytes < self.filled + PIECE_BYTES {
            return Ok(());
        }
        self.fill(disk, bytes).map_err(|error| failed(disk, error))
    }

    /// If the file was begun, fills it up to `bytes` and gives it this name.
    pub(super) fn finish(mut self, disk: &dyn Disk, bytes: u64, name: &str) -> Result<(), StoreError> {
        if self.filled == 0 {
            return Ok(());
        }
        let renamed = self.fill(disk, bytes).and_then(|()| disk.rename(NAME, name));
        renamed.map_err(|error| failed(disk, error))
    }

    /// After an error nothing counts as filled.
    fn fill(&mut self, disk: &dyn Disk, bytes: u64) -> io::Result<()> {
        let from = std::mem::take(&mut self.filled);
        fill(&*disk.open(NAME)?, from, bytes)?;
        self.filled = bytes;
        Ok(())
    }
}

/// Gives the space of the file back, as far as the medium allows.
fn failed(disk: &dyn Disk, error: io::Error) -> StoreError {
    let _ = disk.remove(NAME);
    StoreError::of_medium(disk, NAME, "lengthen", error)
}
