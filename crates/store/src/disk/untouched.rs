//! A view of a disk through which nothing can change it.
//!
//! Opening a store finishes what a crash has interrupted, and so it writes. Through this view the
//! same code runs, and what it writes stays in memory.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{Disk, File};
use plimsoll_core::maps::IntoMap;

#[derive(Debug)]
pub struct Untouched {
    disk: Arc<dyn Disk>,
    /// All files by name; `None` for those that have not been opened.
    files: Mutex<BTreeMap<String, Option<Arc<CopyOnWrite>>>>,
}

#[derive(Debug)]
struct CopyOnWrite(Mutex<Content>);

#[derive(Debug)]
enum Content {
    Original(Arc<dyn File>),
    Copied(Vec<u8>),
}

/// Each change is one step, so the state is whole even if a thread has panicked.
fn lock<T>(lock: &Mutex<T>) -> MutexGuard<'_, T> {
    lock.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Untouched {
    pub fn new(disk: Arc<dyn Disk>) -> io::Result<Self> {
        let files = Mutex::new(disk.names()?.into_iter().map(|name| (name, None)).into_map());
        Ok(Self { disk, files })
    }

    /// A view in which the disk has no files.
    pub(crate) fn empty(disk: Arc<dyn Disk>) -> Self {
        Self {
            disk,
            files: Mutex::default(),
        }
    }

    fn file(&self, name: &str) -> io::Result<Arc<CopyOnWrite>> {
        let mut files = lock(&self.files);
        let content = match files.get(name) {
            Some(Some(file)) => return Ok(Arc::clone(file)),
            Some(None) => Content::Original(self.disk.open(name)?),
            None => Content::Copied(Vec::new()),
        };
        let file = Arc::new(CopyOnWrite(Mutex::new(content)));
        files.insert(name.to_owned(), Some(Arc::clone(&file)));
        Ok(file)
    }
}

impl Disk for Untouched {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.file(name)?)
    }

    fn names(&self) -> io::Result<Vec<String>> {
        Ok(lock(&self.files).keys().cloned().collect())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let file = self.file(from)?;
        self.remove(from)?;
        lock(&self.files).insert(to.to_owned(), Some(file));
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        lock(&self.files)
            .remove(name)
            .map(drop)
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn path(&self) -> String {
        self.disk.path()
    }
}

impl CopyOnWrite {
    fn change(&self, change: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        let mut content = lock(&self.0);
        let mut bytes = match &mut *content {
            Content::Copied(bytes) => std::mem::take(bytes),
            Content::Original(file) => {
                let mut bytes = vec![0; file.len()? as usize];
                file.read(0, &mut bytes)?;
                bytes
            }
        };
        change(&mut bytes);
        *content = Content::Copied(bytes);
        Ok(())
    }
}

impl File for CopyOnWrite {
    fn len(&self) -> io::Result<u64> {
        match &*lock(&self.0) {
            Content::Original(file) => file.len(),
            Content::Copied(bytes) => Ok(bytes.len() as u64),
        }
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.change(|bytes| bytes.resize(length as usize, 0))
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        match &*lock(&self.0) {
            Content::Original(file) => file.read(offset, buffer),
            Content::Copied(bytes) => {
                io::Read::read_exact(&mut bytes.get(offset as usize..).unwrap_or_default(), buffer)
            }
        }
    }

    fn set_aside(&self) {
        if let Content::Original(file) = &*lock(&self.0) {
            file.set_aside();
        }
    }

    fn write(&self, offset: u64, written: &[u8]) -> io::Result<()> {
        let range = offset as usize..offset as usize + written.len();
        self.change(|bytes| {
            bytes.resize(bytes.len().max(range.end), 0);
            bytes[range].copy_from_slice(written);
        })
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
