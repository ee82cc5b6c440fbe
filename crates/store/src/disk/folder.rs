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

use super::directory::Directory;
use super::platform::{
    create_private, is_exposed, is_in_memory, is_out_of_descriptors, make_private, open_files_max, read_at,
    read_cached, write_at,
};
use super::{Disk, File, LOCK, check_name};
use crate::StoreError;

/// A folder that only this process has open, as long as this handle or one of its files exists.
#[derive(Clone, Debug)]
pub struct FolderDisk {
    /// Only for messages.
    path: PathBuf,
    folder: Arc<Folder>,
    /// The handles that were given out.
    handles: Arc<Mutex<Vec<Weak<FolderFile>>>>,
}

/// What a disk shares with its files.
#[derive(Debug)]
struct Folder {
    directory: Directory,
    is_in_memory: bool,
    /// The locked file. The lock ends when it is closed, or with the process.
    _lock: fs::File,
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
        let directory = Directory::open(&path).map_err(failed("open the directory"))?;
        let lock = directory.file(LOCK, true);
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
        let folder = Arc::new(Folder {
            directory,
            is_in_memory: is_in_memory(&lock),
            _lock: lock,
        });
        Ok(Self {
            path,
            folder,
            handles: Arc::default(),
        })
    }

    /// Creates a folder and those above it durably, for their owner alone, unless they exist.
    ///
    /// # Errors
    ///
    /// One of them cannot be created.
    pub fn create_private(path: &Path) -> io::Result<()> {
        create(path)
    }

    /// Takes the rights of other users on a folder away. Format 1 left them as they were.
    ///
    /// # Errors
    ///
    /// The folder does not exist, or belongs to another user.
    pub fn make_private(path: &Path) -> io::Result<()> {
        make_private(path)
    }

    /// Prepares for a file to lose its name. Its handles stay open from now on, because they could
    /// not open it again.
    fn pin(&self, name: &str) -> io::Result<()> {
        check_name(name)?;
        let handles: Vec<_> = self.handles().iter().filter_map(Weak::upgrade).collect();
        let mut of_file = handles.iter().filter(|handle| handle.name == name);
        of_file.try_for_each(|handle| handle.pin())
    }

    fn handles(&self) -> MutexGuard<'_, Vec<Weak<FolderFile>>> {
        // Each change is one step, so the list is whole even if a thread has panicked.
        self.handles.lock().unwrap_or_else(PoisonError::into_inner)
    }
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
    let synced = Directory::open(above).and_then(|above| above.sync());
    if synced.as_ref().is_err_and(is_out_of_descriptors) {
        // The next attempt would take the name for durable.
        let _ = fs::remove_dir(path);
    }
    synced
}

impl Disk for FolderDisk {
    fn free_bytes(&self) -> Option<u64> {
        self.folder.directory.free_bytes()
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        check_name(name)?;
        let file = Some(with_descriptor(|| self.folder.directory.file(name, true))?);
        let handle = Arc::new_cyclic(|own| FolderFile {
            own: Weak::clone(own),
            name: name.to_owned(),
            folder: Arc::clone(&self.folder),
            descriptor: RwLock::new(Descriptor {
                file,
                is_pinned: false,
                spare: None,
            }),
            reads: AtomicU64::new(0),
        });
        let mut handles = self.handles();
        handles.retain(|handle| handle.strong_count() > 0);
        handles.push(Arc::downgrade(&handle));
        Ok(handle)
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let mut names = with_descriptor(|| self.folder.directory.files())?;
        // A file with another name was not created by a store.
        names.retain(|name| check_name(name).is_ok());
        names.sort_unstable();
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.pin(from)?;
        self.pin(to)?;
        self.folder.directory.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.pin(name)?;
        self.folder.directory.remove(name)
    }

    fn sync(&self) -> io::Result<()> {
        self.folder.directory.sync()
    }

    fn path(&self) -> String {
        self.path.display().to_string()
    }
}

#[derive(Debug)]
struct FolderFile {
    own: Weak<Self>,
    name: String,
    /// No other process opens the folder while this file is open.
    folder: Arc<Folder>,
    descriptor: RwLock<Descriptor>,
    reads: AtomicU64,
}

#[derive(Debug)]
struct Descriptor {
    /// None while the file is [set aside](File::set_aside).
    file: Option<fs::File>,
    /// Whether the name may no longer lead to the file.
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
        let taken = SPARE_DESCRIPTORS.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        taken.ok().map(|_| Self)
    }
}

impl Drop for SpareDescriptor {
    fn drop(&mut self) {
        SPARE_DESCRIPTORS.fetch_add(1, Ordering::Relaxed);
    }
}

/// The files of the process that have taken a spare descriptor.
fn spare_holders() -> MutexGuard<'static, Vec<Weak<FolderFile>>> {
    static HOLDERS: Mutex<Vec<Weak<FolderFile>>> = Mutex::new(Vec::new());
    HOLDERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Does something that needs a descriptor. If there is none, it closes the spare ones first.
fn with_descriptor<T>(open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    match open() {
        Err(error) if is_out_of_descriptors(&error) => {
            let mut holders = std::mem::take(&mut *spare_holders());
            holders.retain(|file| file.upgrade().is_some_and(|file| !file.close_spare()));
            spare_holders().append(&mut holders);
            open()
        }
        result => result,
    }
}

impl FolderFile {
    fn open_again(&self) -> io::Result<fs::File> {
        with_descriptor(|| self.folder.directory.file(&self.name, false))
    }

    /// Closes the file if only its reads keep it open. Returns `false` if it is in use.
    fn close_spare(&self) -> bool {
        let Ok(mut descriptor) = self.descriptor.try_write() else {
            return false;
        };
        if !descriptor.is_pinned && descriptor.spare.take().is_some() {
            descriptor.file = None;
        }
        true
    }

    /// Does something with the file, which is opened for it if it is set aside. It keeps its name
    /// meanwhile.
    fn with<T>(&self, act: impl FnOnce(&fs::File) -> io::Result<T>) -> io::Result<T> {
        match &self.descriptor.read().unwrap_or_else(PoisonError::into_inner).file {
            Some(file) => act(file),
            None => act(&self.open_again()?),
        }
    }

    /// Opens a file again that was set aside, if it is read often and a descriptor is spare.
    fn note_read(&self) {
        const READS_MIN: u64 = 4;
        if self.reads.fetch_add(1, Ordering::Relaxed) % READS_MIN == READS_MIN - 1
            && let Ok(mut descriptor) = self.descriptor.try_write()
            && descriptor.file.is_none()
            && let Some(spare) = SpareDescriptor::take()
            && let Ok(file) = self.folder.directory.file(&self.name, false)
        {
            (descriptor.file, descriptor.spare) = (Some(file), Some(spare));
            let mut holders = spare_holders();
            holders.retain(|file| file.strong_count() > 0 && !file.ptr_eq(&self.own));
            holders.push(Weak::clone(&self.own));
        }
    }

    /// Keeps the file open from now on.
    fn pin(&self) -> io::Result<()> {
        let mut descriptor = self.descriptor();
        if descriptor.file.is_none() {
            descriptor.file = Some(self.open_again()?);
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
        self.with(|file| match self.folder.is_in_memory {
            true => read_at(file, buffer, offset),
            false => read_cached(file, buffer, offset),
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
