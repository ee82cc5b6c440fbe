//! A folder of the file system as a [`Disk`].
//!
//! It uses positional reads and writes, `fdatasync` for the bytes of a file, and `fsync` of the
//! folder for its names. `docs/storage.md` says what is assumed of the file system. Tests:
//! `tests/store/disk.rs`, the suite for every disk, and `tests/store/folder.rs`.

use std::fs::{self, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Disk, File, LOCK, check_name};
use crate::store::StoreError;

/// A folder that only this process has open, as long as this handle or one of its files exists.
#[derive(Clone, Debug)]
pub struct FolderDisk {
    path: PathBuf,
    /// The locked file. The lock ends with its last handle, or with the process.
    lock: Arc<fs::File>,
}

impl FolderDisk {
    /// Opens and locks the folder at `path`, and creates it if it does not exist.
    ///
    /// # Errors
    ///
    /// - [`StoreError::InUse`]: another process, or this one, has it open.
    /// - [`StoreError::Folder`]: it cannot be created or read.
    /// - [`StoreError::Exposed`]: it is not empty, and other users can read it.
    ///
    /// Nothing was changed, except that the folder and its lock may now exist.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, StoreError> {
        let path = path.into();
        let failed = |action| {
            let folder = path.display().to_string();
            move |source: io::Error| StoreError::Folder {
                folder,
                action,
                source: Arc::new(source),
            }
        };
        if path.is_file() {
            let source = io::Error::new(io::ErrorKind::NotADirectory, "it is a file, and a folder is needed");
            return Err(failed("open it")(source));
        }
        create(&path).map_err(failed("create the folder"))?;
        let mut options = fs::File::options();
        let lock = options.read(true).write(true).create(true).truncate(false);
        let lock = lock.open(path.join(LOCK)).map_err(failed("create the lock"))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(StoreError::InUse {
                    folder: path.display().to_string(),
                    is_own: is_own(&lock),
                });
            }
            Err(TryLockError::Error(source)) => return Err(failed("lock the folder")(source)),
        }
        if !is_private(&path).map_err(failed("read the rights on the folder"))? {
            let folder = path.display().to_string();
            return Err(StoreError::Exposed { folder });
        }
        // This number is for a process that finds the folder locked. On a full disk the lock works
        // without it.
        let _ = lock.write_all_at(&std::process::id().to_le_bytes(), 0);
        Ok(Self {
            path,
            lock: Arc::new(lock),
        })
    }

    fn file(&self, name: &str) -> io::Result<PathBuf> {
        check_name(name)?;
        Ok(self.path.join(name))
    }
}

/// Whether this process has locked the folder.
fn is_own(lock: &fs::File) -> bool {
    let mut holder = [0; 4];
    lock.read_exact_at(&mut holder, 0).is_ok() && u32::from_le_bytes(holder) == std::process::id()
}

/// Drops what the system has cached of a file whose sync has failed. The system may treat the cache
/// as clean. Reads would then return bytes that are on no medium, and no later sync would write
/// them.
fn forget(file: &fs::File) {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed) {
        tracing::error!(%error, "after a failed sync the cache of a file cannot be dropped: restart the machine before the store is opened");
    }
    #[cfg(not(target_os = "linux"))]
    {
        let _ = file;
        tracing::error!("a sync has failed: restart the machine before the store is opened");
    }
}

/// The owner of a folder has all rights on it, and other users have none.
const OF_THE_OWNER: u32 = 0o700;

/// Whether only the owner can read the folder. If the folder is empty, the function takes the
/// rights of others away.
fn is_private(path: &Path) -> io::Result<bool> {
    const OF_OTHERS: u32 = 0o077;
    if fs::metadata(path)?.permissions().mode() & OF_OTHERS == 0 {
        return Ok(true);
    }
    for entry in fs::read_dir(path)? {
        if entry?.file_name() != LOCK {
            return Ok(false);
        }
    }
    fs::set_permissions(path, fs::Permissions::from_mode(OF_THE_OWNER))?;
    Ok(true)
}

/// Creates a folder and those above it, for their owner alone, and makes their names durable.
fn create(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    // A relative path of one name has the empty path above it, which is the current folder.
    let above = match path.parent() {
        Some(above) if above.as_os_str().is_empty() => Path::new("."),
        Some(above) => above,
        None => return Ok(()),
    };
    create(above)?;
    match fs::DirBuilder::new().mode(OF_THE_OWNER).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
        created => created?,
    }
    sync_folder(above)
}

fn sync_folder(path: &Path) -> io::Result<()> {
    fs::File::open(path)?.sync_all()
}

impl Disk for FolderDisk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let path = self.file(name)?;
        let mut options = fs::File::options();
        let file = options.read(true).write(true).create(true).truncate(false).open(path)?;
        Ok(Arc::new(FolderFile {
            file,
            _lock: Arc::clone(&self.lock),
        }))
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            // A file with another name, or a folder, was not created by a store.
            if let Ok(name) = entry.file_name().into_string()
                && check_name(&name).is_ok()
                && entry.file_type()?.is_file()
            {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.file(from)?, self.file(to)?)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.file(name)?)
    }

    fn sync(&self) -> io::Result<()> {
        sync_folder(&self.path)
    }

    fn path(&self) -> String {
        self.path.display().to_string()
    }
}

#[derive(Debug)]
struct FolderFile {
    file: fs::File,
    /// No other process opens the folder while this file is open.
    _lock: Arc<fs::File>,
}

impl File for FolderFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset)
    }

    #[cfg(target_os = "linux")]
    fn announce(&self, offset: u64, bytes: u64) {
        // The read itself reports what is wrong with the file.
        let _ = rustix::fs::fadvise(&self.file, offset, bytes.try_into().ok(), rustix::fs::Advice::WillNeed);
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        // `fdatasync` also writes the length. It leaves out only what is not needed to read the
        // bytes back, such as times.
        self.file.sync_data().inspect_err(|_| forget(&self.file))
    }
}
