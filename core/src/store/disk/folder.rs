//! A folder of the file system as a [`Disk`].
//!
//! It uses positional reads and writes, `fdatasync` for the bytes of a file, and `fsync` of the
//! folder for its names. `docs/internals/storage.md` says what is assumed of the file system.
//! Tests: `tests/store/disk.rs`, the suite for every disk, and `tests/store/folder.rs`.

use std::fs::{self, TryLockError};
use std::io;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError, RwLock, RwLockWriteGuard, Weak};

use super::platform::{
    create_private, free_bytes, is_exposed, is_in_memory, make_private, open_files_max, read_at, read_cached,
    sync_folder, write_at,
};
use super::{Disk, File, LOCK, check_name};
use crate::names::tracing;
use crate::store::StoreError;

/// A folder that only this process has open, as long as this handle or one of its files exists.
#[derive(Clone, Debug)]
pub struct FolderDisk {
    path: PathBuf,
    is_in_memory: bool,
    /// The locked file. The lock ends with its last handle, or with the process.
    lock: Arc<fs::File>,
    /// The handles that were given out.
    handles: Arc<Mutex<Vec<Weak<FolderFile>>>>,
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
            let source = io::Error::new(io::ErrorKind::NotADirectory, "it is a file, not a directory");
            return Err(failed("open it")(source));
        }
        create(&path).map_err(failed("create the directory"))?;
        let lock = options().create(true).open(path.join(LOCK));
        let lock = lock.map_err(failed("create the lock file"))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(StoreError::InUse {
                    folder: path.display().to_string(),
                    is_own: is_own(&lock),
                });
            }
            Err(TryLockError::Error(source)) => return Err(failed("lock the directory")(source)),
        }
        if !is_private(&path).map_err(failed("read the directory's permissions"))? {
            let folder = path.display().to_string();
            return Err(StoreError::Exposed { folder });
        }
        // This number is for a process that finds the folder locked. On a full disk the lock works
        // without it.
        let _ = write_at(&lock, &std::process::id().to_le_bytes(), 0);
        Ok(Self {
            is_in_memory: is_in_memory(&path),
            path,
            lock: Arc::new(lock),
            handles: Arc::default(),
        })
    }

    /// Takes the rights of other users on a folder away. Format 1 left them as they were.
    ///
    /// # Errors
    ///
    /// The folder does not exist, or belongs to another user.
    pub fn make_private(path: &Path) -> io::Result<()> {
        make_private(path)
    }

    fn file(&self, name: &str) -> io::Result<PathBuf> {
        check_name(name)?;
        Ok(self.path.join(name))
    }

    /// The path of a file that is about to lose its name. Its handles stay open from now on,
    /// because they could not open it again.
    fn leaving(&self, name: &str) -> io::Result<PathBuf> {
        let path = self.file(name)?;
        let handles: Vec<_> = self.handles().iter().filter_map(Weak::upgrade).collect();
        let mut of_file = handles.iter().filter(|handle| handle.path == path);
        of_file.try_for_each(|handle| handle.pin())?;
        Ok(path)
    }

    fn handles(&self) -> MutexGuard<'_, Vec<Weak<FolderFile>>> {
        // Each change is one step, so the list is whole even if a thread has panicked.
        self.handles.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn options() -> fs::OpenOptions {
    let mut options = fs::File::options();
    options.read(true).write(true).truncate(false);
    options
}

/// Whether this process has locked the folder.
fn is_own(lock: &fs::File) -> bool {
    let mut holder = [0; 4];
    // Windows lets nobody read a locked file. There the holder may always be this process.
    read_at(lock, &mut holder, 0).map_or(cfg!(windows), |()| u32::from_le_bytes(holder) == std::process::id())
}

/// Drops what the system has cached of a file whose sync has failed. The system may treat the cache
/// as clean. Reads would then return bytes that are on no medium, and no later sync would write
/// them.
fn forget(file: &fs::File) {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed) {
        tracing::error!(%error, "cannot drop a file's page cache after a failed sync; reboot the machine before reopening the store");
    }
    #[cfg(not(target_os = "linux"))]
    {
        let _ = file;
        tracing::error!("a sync failed; reboot the machine before reopening the store");
    }
}

/// Whether only the owner can read the folder. If the folder is empty, the function takes the
/// rights of others away.
fn is_private(path: &Path) -> io::Result<bool> {
    if !is_exposed(path)? {
        return Ok(true);
    }
    if !super::stray::is_empty_directory(path)? {
        return Ok(false);
    }
    make_private(path)?;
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
    match create_private(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
        created => created?,
    }
    sync_folder(above)
}

impl Disk for FolderDisk {
    fn free_bytes(&self) -> Option<u64> {
        free_bytes(&self.path)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let path = self.file(name)?;
        let file = Some(options().create(true).open(&path)?);
        let handle = Arc::new(FolderFile {
            path,
            is_in_memory: self.is_in_memory,
            descriptor: RwLock::new(Descriptor {
                file,
                is_pinned: false,
                spare: None,
            }),
            reads: AtomicU64::new(0),
            _lock: Arc::clone(&self.lock),
        });
        let mut handles = self.handles();
        handles.retain(|handle| handle.strong_count() > 0);
        handles.push(Arc::downgrade(&handle));
        Ok(handle)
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
        fs::rename(self.leaving(from)?, self.leaving(to)?)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.leaving(name)?)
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
    path: PathBuf,
    is_in_memory: bool,
    descriptor: RwLock<Descriptor>,
    reads: AtomicU64,
    /// No other process opens the folder while this file is open.
    _lock: Arc<fs::File>,
}

#[derive(Debug)]
struct Descriptor {
    /// None while the file is [set aside](File::set_aside).
    file: Option<fs::File>,
    /// Whether the path may no longer lead to the file.
    is_pinned: bool,
    /// Set while the file is open again only because it is being read.
    spare: Option<SpareDescriptor>,
}

/// One of the descriptors that a process spends on files that were set aside.
#[derive(Debug)]
struct SpareDescriptor;

/// How many are left. Connections need the rest of the process's limit.
static SPARE_DESCRIPTORS: LazyLock<AtomicU64> = LazyLock::new(|| AtomicU64::new(open_files_max() / 8));

impl SpareDescriptor {
    fn take() -> Option<Self> {
        let taken = SPARE_DESCRIPTORS.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        taken.ok().map(|_| Self)
    }
}

impl Drop for SpareDescriptor {
    fn drop(&mut self) {
        SPARE_DESCRIPTORS.fetch_add(1, Ordering::Relaxed);
    }
}

impl FolderFile {
    /// Does something with the file, which is opened for it if it is set aside. It keeps its name
    /// meanwhile.
    fn with<T>(&self, act: impl FnOnce(&fs::File) -> io::Result<T>) -> io::Result<T> {
        match &self.descriptor.read().unwrap_or_else(PoisonError::into_inner).file {
            Some(file) => act(file),
            None => act(&options().open(&self.path)?),
        }
    }

    /// Opens a file again that was set aside, if it is read often and a descriptor is spare.
    fn note_read(&self) {
        const READS_MIN: u64 = 4;
        if self.reads.fetch_add(1, Ordering::Relaxed) % READS_MIN == READS_MIN - 1
            && let Ok(mut descriptor) = self.descriptor.try_write()
            && descriptor.file.is_none()
            && let Some(spare) = SpareDescriptor::take()
            && let Ok(file) = options().open(&self.path)
        {
            (descriptor.file, descriptor.spare) = (Some(file), Some(spare));
        }
    }

    /// Keeps the file open from now on.
    fn pin(&self) -> io::Result<()> {
        let mut descriptor = self.descriptor();
        if descriptor.file.is_none() {
            descriptor.file = Some(options().open(&self.path)?);
        }
        descriptor.is_pinned = true;
        Ok(())
    }

    fn descriptor(&self) -> RwLockWriteGuard<'_, Descriptor> {
        // Nothing panics with this lock.
        self.descriptor.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl File for FolderFile {
    fn len(&self) -> io::Result<u64> {
        self.with(|file| Ok(file.metadata()?.len()))
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.with(|file| file.set_len(bytes))
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.with(|file| read_at(file, buffer, offset))
    }

    fn read_at_once(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.note_read();
        self.with(|file| match self.is_in_memory {
            true => read_at(file, buffer, offset),
            false if read_cached(file, buffer, offset) => Ok(()),
            false => Err(io::ErrorKind::WouldBlock.into()),
        })
    }

    #[cfg(target_os = "linux")]
    fn announce(&self, offset: u64, bytes: u64) {
        use rustix::fs::{Advice, fadvise};
        // The read itself reports what is wrong with the file.
        let _ = self.with(|file| Ok(fadvise(file, offset, bytes.try_into().ok(), Advice::WillNeed)?));
    }

    #[cfg(target_os = "linux")]
    fn evict(&self, offset: u64, bytes: u64) {
        use rustix::fs::{Advice, fadvise};
        let _ = self.with(|file| Ok(fadvise(file, offset, bytes.try_into().ok(), Advice::DontNeed)?));
    }

    fn set_aside(&self) {
        let mut descriptor = self.descriptor();
        if !descriptor.is_pinned {
            (descriptor.file, descriptor.spare) = (None, None);
        }
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.with(|file| write_at(file, bytes, offset))
    }

    fn sync(&self) -> io::Result<()> {
        // `fdatasync` also writes the length. It leaves out only what is not needed to read the
        // bytes back, such as times.
        self.with(|file| file.sync_data().inspect_err(|_| forget(file)))
    }
}
