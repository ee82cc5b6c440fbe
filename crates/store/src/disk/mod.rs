//! What a store needs of a medium: files in a folder, and the moment at which written bytes are
//! durable.
//!
//! This is the seam at which tests crash the production store. The log and the versions see a
//! [`Disk`] and nothing else. Written bytes can be read back at once. They survive a crash of the
//! machine only after the file was [synced](File::sync). Until then any part of them may survive.
//! `docs/internals/storage.md` says what is assumed.

mod directory;
mod folder;
pub mod platform;
mod simulated;
pub mod stray;
pub mod untouched;
mod verified;

pub use folder::FolderDisk;
pub use simulated::{Crash, Fault, FaultRates, SECTOR_BYTES, SimulatedDisk};
pub use verified::VerifiedBackend;

use std::fmt::Debug;
use std::io;
use std::sync::Arc;

/// What a medium answers for a bad sector.
pub(super) const EIO: i32 = 5;

/// The file that locks a folder. No file of a store has this name.
const LOCK: &str = "lock";

/// A folder of files, without folders in it.
///
/// Names consist of ASCII letters, digits, `-` and `.`, and do not begin with a point. `lock` is
/// reserved for the folder. With any other name, every call returns
/// [`io::ErrorKind::InvalidInput`].
pub trait Disk: Send + Sync + Debug {
    /// The file of this name, created empty if there is none. Its name is durable once the folder
    /// is [synced](Disk::sync).
    ///
    /// Handles of one file see each other's writes.
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// The names of all files, ascending.
    fn names(&self) -> io::Result<Vec<String>>;

    /// Renames a file, and replaces a file that has the new name. The new name is durable once the
    /// folder is synced. Until then the file has one of the two names.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file. The removal is durable once the folder is synced. An open handle still reads
    /// the old content. The space is free when all handles are closed.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes the names durable.
    fn sync(&self) -> io::Result<()>;

    /// The name of the folder in errors.
    fn path(&self) -> String;

    /// How many more bytes fit on the medium; `None` if it does not tell.
    fn free_bytes(&self) -> Option<u64> {
        None
    }
}

/// The bytes of one file. Several threads may use one handle.
pub trait File: Send + Sync + Debug {
    /// How many bytes it has.
    fn len(&self) -> io::Result<u64>;

    /// Whether it has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Cuts the file, or lengthens it with zeros.
    fn set_len(&self, bytes: u64) -> io::Result<()>;

    /// Fills `buffer` with the bytes from `offset` on.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::UnexpectedEof`]: the file ends before.
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// The same, but only from a cache in front of the medium. A medium that is as fast as memory
    /// simply reads.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::WouldBlock`]: the read might have to wait.
    fn read_at_once(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read(offset, buffer)
    }

    /// Announces that so many bytes from `offset` on will soon be read. It waits for nothing, and
    /// has no visible effect.
    fn announce(&self, offset: u64, bytes: u64) {
        let _ = (offset, bytes);
    }

    /// Lets the next read of these bytes come from the medium, and not from a cache in front of it.
    fn evict(&self, offset: u64, bytes: u64) {
        let _ = (offset, bytes);
    }

    /// Announces that the file is synced, and will seldom be read. The medium may close it between
    /// reads, as a process can have only so many files open. It has no other visible effect.
    fn set_aside(&self) {}

    /// Writes `bytes` from `offset` on. The file grows if necessary.
    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes durable what was written before the call, and the length.
    ///
    /// # Errors
    ///
    /// What was written since the last success may or may not be durable, and no later sync can
    /// tell. Stop using the file. From then on reads return the durable bytes. So the next process
    /// that opens the file does not rely on bytes that a power cut takes away.
    fn sync(&self) -> io::Result<()>;
}

/// Refuses a text that is no name for a file of a store.
fn check_name(name: &str) -> io::Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.';
    if name.is_empty() || name.starts_with('.') || name == LOCK || !name.bytes().all(is_allowed) {
        let reason =
            format!("{name:?} is not a valid store file name; use letters, digits, `-` and `.`, and not `{LOCK}`");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
    }
    Ok(())
}
