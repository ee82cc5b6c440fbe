//! The content of one flush, which can be read while evaluation and further flushes continue.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use super::super::runs::Reading;
use super::super::{History, OutcomeVisitor, StoreError, VersionVisitor};
use super::read;
use super::reader::Reader;
use super::state::Standing;
use super::store::Store;
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::Key;
use plimsoll_core::time::{Hlc, Timestamp};

/// The versions and outcomes on disk as one flush left them. Another thread than the one that
/// evaluates may read them.
///
/// If a read fails, the error is kept, as in [`DiskVersions`](super::DiskVersions).
#[derive(Debug)]
pub struct FlushedVersions {
    store: Arc<Store>,
    reader: Arc<Reader>,
    /// Why the versions can no longer be read.
    lost: OnceLock<StoreError>,
}

impl FlushedVersions {
    pub(super) fn new(store: Arc<Store>, reader: Arc<Reader>) -> Self {
        let lost = OnceLock::new();
        Self { store, reader, lost }
    }

    /// The state of the executor at the flush.
    pub fn standing(&self) -> &Standing {
        &self.reader.state.beside
    }

    fn read(&self, read: impl FnOnce(&Reader) -> Result<(), StoreError>) {
        if self.failure().is_none()
            && let Err(error) = read(&self.reader)
        {
            let _ = self.lost.set(error);
        }
    }
}

impl History for FlushedVersions {
    type Checked<T> = Result<T, StoreError>;

    fn checked<T>(&self, found: T) -> Result<T, StoreError> {
        self.failure().map_or(Ok(found), Err)
    }

    fn failure(&self) -> Option<StoreError> {
        let is_outdated = self.store.patched_from.load(Ordering::Acquire) > self.oldest().bits();
        let outdated = is_outdated.then(|| StoreError::Damaged {
            file: self.reader.file.clone(),
            place: "a healed block".to_owned(),
            reason: "it is whole only from the next flush on".to_owned(),
        });
        self.lost.get().or(self.store.failure()).cloned().or(outdated)
    }

    fn evaluated(&self) -> Hlc {
        self.reader.state.evaluated
    }

    fn oldest(&self) -> Hlc {
        self.reader.state.oldest
    }

    fn history(&self, oldest: Hlc, after: Option<(&Key, Timestamp)>, visit: &mut VersionVisitor<'_>) {
        let erasures: Vec<_> = self.reader.erasures.iter().collect();
        self.read(|reader| {
            read::history(
                (reader, Reading::Streamed),
                (Vec::new(), &erasures),
                oldest,
                after,
                visit,
            )
        });
    }

    fn settled(&self, after: Option<TransactionId>, visit: &mut OutcomeVisitor<'_>) {
        self.read(|reader| read::settled(reader, after, visit));
    }
}
