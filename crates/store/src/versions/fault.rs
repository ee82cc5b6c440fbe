//! Translates the errors of the database into errors of a store.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use redb::{CommitError, CompactionError, DatabaseError, StorageError, TableError, TransactionError};

use super::super::StoreError;

/// The place of a failure.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place<'a> {
    pub(super) file: &'a str,
    pub(super) table: &'a str,
    /// The action that failed.
    pub(super) action: &'static str,
}

impl Place<'_> {
    /// The error for bytes that are not what was written.
    pub(super) fn damaged(self, key: &dyn Display, reason: impl Into<String>) -> StoreError {
        StoreError::Damaged {
            file: self.file.to_owned(),
            place: format!("table {}, key {key}", self.table),
            reason: reason.into(),
        }
    }

    /// Translates an error. `key` is what was searched, and names the place of a damage.
    pub(super) fn storage(self, key: &dyn Display, error: StorageError) -> StoreError {
        match error {
            StorageError::Io(error) => self.medium(key, error),
            StorageError::Corrupted(reason) => self.damaged(key, reason),
            other => self.other(other),
        }
    }

    pub(super) fn table(self, error: TableError) -> StoreError {
        match error {
            TableError::Storage(error) => self.storage(&"any", error),
            other => self.damaged(&"any", other.to_string()),
        }
    }

    pub(super) fn transaction(self, error: TransactionError) -> StoreError {
        match error {
            TransactionError::Storage(error) => self.storage(&"any", error),
            other => self.other(other),
        }
    }

    pub(super) fn commit(self, error: CommitError) -> StoreError {
        match error {
            CommitError::Storage(error) => self.storage(&"any", error),
            other => self.other(other),
        }
    }

    pub(super) fn compaction(self, error: CompactionError) -> StoreError {
        match error {
            CompactionError::Storage(error) => self.storage(&"any", error),
            other => self.other(other),
        }
    }

    pub(super) fn database(self, error: DatabaseError) -> StoreError {
        match error {
            DatabaseError::Storage(error) => self.storage(&"any", error),
            DatabaseError::DatabaseAlreadyOpen => StoreError::InUse {
                folder: self.file.to_owned(),
                is_own: false,
            },
            other => self.damaged(&"any", other.to_string()),
        }
    }

    fn medium(self, key: &dyn Display, error: io::Error) -> StoreError {
        if let Some(store) = error.get_ref().and_then(|inner| inner.downcast_ref::<StoreError>()) {
            return match store {
                // The layer below the tables does not know the content of a damaged block.
                StoreError::Damaged { place, reason, .. } => self.damaged(key, format!("{place}: {reason}")),
                known => known.clone(),
            };
        }
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
                StoreError::Full {
                    file: self.file.to_owned(),
                }
            }
            io::ErrorKind::InvalidData => self.damaged(key, error.to_string()),
            _ => StoreError::Medium {
                file: self.file.to_owned(),
                action: self.action,
                source: Arc::new(error),
            },
        }
    }

    fn other(self, error: impl Display) -> StoreError {
        StoreError::Medium {
            file: self.file.to_owned(),
            action: self.action,
            source: Arc::new(io::Error::other(error.to_string())),
        }
    }
}
