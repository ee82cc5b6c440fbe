//! A disk in memory for the versions: it keeps its files when they are closed, and fails when it is
//! told to.

#![allow(dead_code, reason = "each test file uses a part of it")]

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use plimsoll_store::StoreError;
use plimsoll_store::disk::{Disk, File};
use plimsoll_store::versions::DiskVersions;

/// One disk. Clones are the same one.
#[derive(Clone, Default)]
pub(crate) struct Memory(Arc<Mutex<State>>);

type Content = Arc<Mutex<Vec<u8>>>;

#[derive(Default)]
struct State {
    files: BTreeMap<String, Content>,
    /// No file grows.
    is_full: bool,
    /// Writes until one finds it full.
    until_full: Option<u64>,
    /// Operations until it fails; none: it does not.
    left: Option<u64>,
    /// Bytes that were read from files.
    bytes_read: u64,
    /// The most bytes that were written to a file between two syncs.
    synced_at_once: u64,
}

impl Memory {
    /// The versions that it holds.
    pub(crate) fn open_versions(&self, cache_bytes: usize) -> Result<DiskVersions, StoreError> {
        DiskVersions::open(Arc::new(self.clone()), "versions", cache_bytes)
    }

    /// Lets no file grow any more, or again.
    pub(crate) fn set_full(&self, is_full: bool) {
        self.state().is_full = is_full;
    }

    /// Lets one write find it full, after this many.
    pub(crate) fn refuse_once_after(&self, writes: u64) {
        self.state().until_full = Some(writes);
    }

    /// Whether the write came that was to be refused.
    pub(crate) fn has_refused(&self) -> bool {
        self.state().until_full.take().is_none()
    }

    /// Lets every operation after this many fail.
    pub(crate) fn fail_after(&self, operations: u64) {
        self.state().left = Some(operations);
    }

    /// Lets nothing fail any more.
    pub(crate) fn recover(&self) {
        self.state().left = None;
    }

    /// How many bytes were read from its files so far.
    pub(crate) fn bytes_read(&self) -> u64 {
        self.state().bytes_read
    }

    /// The most bytes that one sync made durable.
    pub(crate) fn synced_at_once(&self) -> u64 {
        self.state().synced_at_once
    }

    /// How many bytes its files have.
    pub(crate) fn bytes_stored(&self) -> u64 {
        let state = self.state();
        let files = state.files.values();
        files
            .map(|file| file.lock().expect("no test panics in here").len() as u64)
            .sum()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no test panics in here")
    }

    fn operate(&self) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.state();
        match &mut state.left {
            Some(0) => return Err(io::Error::other("planted")),
            Some(left) => *left -= 1,
            None => {}
        }
        Ok(state)
    }
}

impl fmt::Debug for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Memory")
    }
}

impl Disk for Memory {
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let content = Arc::clone(self.operate()?.files.entry(name.to_owned()).or_default());
        let disk = self.clone();
        let unsynced = AtomicU64::new(0);
        Ok(Arc::new(MemoryFile {
            disk,
            content,
            unsynced,
        }))
    }

    fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.operate()?.files.keys().cloned().collect())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.operate()?;
        let content = state.files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.files.insert(to.to_owned(), content);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.operate()?.files.remove(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.operate().map(drop)
    }

    fn path(&self) -> String {
        "memory".to_owned()
    }
}

#[derive(Debug)]
struct MemoryFile {
    disk: Memory,
    content: Content,
    /// Bytes that were written since the last sync.
    unsynced: AtomicU64,
}

impl MemoryFile {
    fn content(&self) -> MutexGuard<'_, Vec<u8>> {
        self.content.lock().expect("no test panics in here")
    }

    fn grow(state: &State, content: &mut Vec<u8>, bytes: usize) -> io::Result<()> {
        if bytes > content.len() && state.is_full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        content.resize(bytes, 0);
        Ok(())
    }
}

impl File for MemoryFile {
    fn len(&self) -> io::Result<u64> {
        drop(self.disk.operate()?);
        Ok(self.content().len() as u64)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        let state = self.disk.operate()?;
        let mut content = self.content();
        Self::grow(&state, &mut content, bytes as usize)
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.disk.operate()?.bytes_read += buffer.len() as u64;
        let (content, from) = (self.content(), offset as usize);
        let bytes = content.get(from..from + buffer.len());
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.disk.operate()?;
        state.until_full = match state.until_full {
            Some(0) => {
                state.until_full = None;
                return Err(io::ErrorKind::StorageFull.into());
            }
            Some(left) => Some(left - 1),
            None => None,
        };
        let (mut content, from) = (self.content(), offset as usize);
        let end = content.len().max(from + bytes.len());
        Self::grow(&state, &mut content, end)?;
        content[from..from + bytes.len()].copy_from_slice(bytes);
        self.unsynced.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.disk.operate()?;
        let synced = self.unsynced.swap(0, Ordering::Relaxed);
        state.synced_at_once = state.synced_at_once.max(synced);
        Ok(())
    }
}
