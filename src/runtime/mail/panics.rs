//! The captures of panics that a replica keeps, and their line in the log.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use plimsoll_core::capture::{Capture, CapturedPanic};
use plimsoll_core::codec::encoded_len;
use plimsoll_core::id::{IdPrefix, NodeId, TransactionId};
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::ThunkId;
use plimsoll_engine::engine::Panic;

/// The directory of the captures within a data directory. No backup reads it.
const FOLDER: &str = "captures";

const CAPTURES_MAX: usize = 100;
const DISK_BYTES_MAX: u64 = 64 << 20;

/// What a replica without a data directory keeps in memory instead.
const MEMORY_BYTES_MAX: u64 = 8 << 20;

#[derive(Default)]
pub(crate) struct KeptPanics {
    /// Unset for a replica in memory.
    folder: OnceLock<PathBuf>,
    /// `None` until the files are first needed. It stays locked while they are read or written.
    kept: Mutex<Option<Vec<Kept>>>,
    /// The last panic of each thunk that this process has logged.
    latest: Mutex<BTreeMap<ThunkId, TransactionId>>,
}

struct Kept {
    panic: CapturedPanic,
    bytes: u64,
    content: Content,
}

enum Content {
    File(PathBuf),
    Memory(Box<Capture>),
}

/// Locks. Each change is one step, so the data is complete even if a thread has panicked.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl KeptPanics {
    /// Keeps the captures in this data directory.
    pub(crate) fn keep_in(&self, data_directory: &Path) {
        self.folder.get_or_init(|| data_directory.join(FOLDER));
    }

    /// Keeps the capture of a panic, and logs the panic. This may wait for the disk.
    pub(crate) fn add(
        &self,
        node: NodeId,
        Panic {
            call,
            location,
            capture,
        }: Panic,
    ) {
        let stored = capture.and_then(|capture| self.store(&call, capture));
        lock(&self.latest).insert(call.thunk.clone(), call.id);
        let CapturedPanic { id, thunk, message, .. } = &call;
        let thunk = thunk.name.as_str();
        match stored {
            Ok(()) => tracing::error!(
                %node, thunk, %id, location, reason = message,
                "a thunk has panicked; `explain` shows this call, and only a few panics a minute are logged"
            ),
            Err(why) => tracing::error!(
                %node, thunk, %id, location, reason = message, why,
                "a thunk has panicked, and its call could not be captured; only a few panics a minute are logged"
            ),
        }
    }

    /// The beginning of the id of each thunk's last logged panic. This does not wait for the disk.
    pub(crate) fn latest(&self) -> Vec<(ThunkId, String)> {
        let public = |id: &TransactionId| IdPrefix::of(*id).to_string();
        Vec::from_iter(lock(&self.latest).iter().map(|(thunk, id)| (thunk.clone(), public(id))))
    }

    /// This may wait for the disk.
    pub(crate) fn list(&self) -> Vec<CapturedPanic> {
        self.with_kept(|kept| kept.iter().map(|one| one.panic.clone()).collect())
    }

    /// The capture of a record, if it is kept. This may wait for the disk.
    pub(crate) fn get(&self, timestamp: Timestamp) -> Option<Result<Capture, String>> {
        self.with_kept(|kept| {
            let found = kept.iter().find(|one| one.panic.timestamp == timestamp)?;
            Some(match &found.content {
                Content::File(path) => Capture::load(path).map_err(|error| error.to_string()),
                Content::Memory(capture) => Ok(Capture::clone(capture)),
            })
        })
    }

    fn with_kept<T>(&self, work: impl FnOnce(&mut Vec<Kept>) -> T) -> T {
        let found = || self.folder.get().map_or(Vec::new(), |folder| kept_in(folder));
        work(lock(&self.kept).get_or_insert_with(found))
    }

    fn store(&self, panic: &CapturedPanic, capture: Capture) -> Result<(), String> {
        self.with_kept(|kept| {
            let (content, bytes, bytes_max) = match self.folder.get() {
                Some(folder) => {
                    let path = folder.join(format!("{}.json", capture.record_id()));
                    let bytes = save(&capture, folder, &path)?;
                    (Content::File(path), bytes, DISK_BYTES_MAX)
                }
                None => {
                    let bytes = encoded_len(&capture) as u64;
                    (Content::Memory(Box::new(capture)), bytes, MEMORY_BYTES_MAX)
                }
            };
            kept.retain(|one| one.panic.timestamp != panic.timestamp);
            let panic = panic.clone();
            kept.push(Kept { panic, bytes, content });
            while kept.len() > CAPTURES_MAX || kept.iter().map(|one| one.bytes).sum::<u64>() > bytes_max {
                if let Content::File(path) = kept.remove(least_needed(kept)).content {
                    remove(&path);
                }
            }
            Ok(())
        })
    }
}

/// The index of the oldest capture of the thunk that has the most. So a thunk that keeps panicking
/// does not push out the only capture of another.
fn least_needed(kept: &[Kept]) -> usize {
    let count = |thunk: &ThunkId| kept.iter().filter(|other| other.panic.thunk == *thunk).count();
    let need = |index: &usize| {
        (
            std::cmp::Reverse(count(&kept[*index].panic.thunk)),
            kept[*index].panic.timestamp,
        )
    };
    (0..kept.len()).min_by_key(need).expect("only captures take room")
}

/// Returns the size of the file. It is not synced, since a capture is only an aid.
fn save(capture: &Capture, folder: &Path, path: &Path) -> Result<u64, String> {
    match fs::create_dir(folder) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => {
            return Err(format!("{}: {error}", folder.display()));
        }
        _ => {}
    }
    if let Err(error) = capture.save(path) {
        remove(path);
        return Err(error.to_string());
    }
    Ok(fs::metadata(path).map_or(0, |file| file.len()))
}

fn remove(path: &Path) {
    if let Err(error) = fs::remove_file(path) {
        tracing::debug!(path = %path.display(), %error, "cannot remove a capture");
    }
}

/// The captures that earlier processes have left.
fn kept_in(folder: &Path) -> Vec<Kept> {
    let mut kept = Vec::new();
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        let name = entry.file_name();
        let stem = name.to_str().and_then(|name| name.strip_suffix(".json"));
        if stem.is_none_or(|stem| stem.parse::<TransactionId>().is_err()) {
            continue;
        }
        match Capture::load(&path) {
            Ok(capture) => {
                let panic = CapturedPanic::of(capture.id(), capture.timestamp(), capture.thunk(), capture.outcome());
                let bytes = entry.metadata().map_or(0, |file| file.len());
                let content = Content::File(path);
                kept.extend(panic.map(|panic| Kept { panic, bytes, content }));
            }
            // A power cut may have torn it, and nothing else would ever free its space.
            Err(error) => {
                tracing::warn!(%error, "removing a capture that cannot be read");
                remove(&path);
            }
        }
    }
    kept
}
