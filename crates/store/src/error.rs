//! What can be wrong with a store on disk.

use std::io;
use std::sync::Arc;

use super::disk::Disk;

/// Why a store cannot be opened, or has failed. After any of these except [`StoreError::Full`], the
/// caller must not use an open store any more. A store that failed while writing makes nothing
/// durable any more and returns nothing.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The medium failed. It is not known whether the last writes are there. Stop the node, check
    /// the medium, and open the store again.
    #[error("{file}: cannot {action}: {source}; no later write is acknowledged")]
    Medium {
        /// The file.
        file: String,
        /// The operation that failed.
        action: &'static str,
        /// The error of the medium.
        source: Arc<io::Error>,
    },
    /// The folder cannot be used. Nothing was opened.
    #[error("{folder}: cannot {action}: {source}")]
    Folder {
        /// The folder.
        folder: String,
        /// The operation that failed.
        action: &'static str,
        /// The error of the system.
        source: Arc<io::Error>,
    },
    /// There is no space. What was durable before still is, and the store can be opened again when
    /// there is space.
    #[error("{file}: the disk is full; free some disk space, and writes resume")]
    Full {
        /// The file that had to grow.
        file: String,
    },
    /// The bytes that were read are not those that were written. No part of them was used.
    /// `Plimsoll::repair` repairs the store or says why the node has to
    /// be replaced.
    #[error(
        "{file}: {place} is damaged: {reason}; stop the node and run `plimsoll repair {}`, which repairs it or says \
         how to replace the node",
        folder_of(file)
    )]
    Damaged {
        /// The file.
        file: String,
        /// The place in the file: an offset, a table, a key.
        place: String,
        /// How the damage was found.
        reason: String,
    },
    /// A later version of this software wrote the file. Nothing was changed. Use that version.
    #[error(
        "{file}: has format {found}, but this version supports formats up to {known}; use the version that wrote it"
    )]
    Future {
        /// The file.
        file: String,
        /// The format of the file.
        found: u32,
        /// The last format that is known here.
        known: u32,
    },
    /// A process has the folder open. Nothing was changed.
    #[error("{folder}: {} has this store open; stop it first, or use another data directory", if *is_own { "this process" } else { "another process" })]
    InUse {
        /// The folder.
        folder: String,
        /// Whether it is this process.
        is_own: bool,
    },
    /// Other users than the owner can read the folder, and so all data. Nothing was changed.
    #[error("{folder}: other users can read this data directory; run `chmod 700 {folder}`")]
    Exposed {
        /// The folder.
        folder: String,
    },
    /// The store belongs to another node, storage or cluster. Nothing was changed.
    #[error("{folder}: belongs to {found}, not to {expected}; use this node's own data directory")]
    Foreign {
        /// The folder.
        folder: String,
        /// The node, storage or cluster to which it belongs.
        found: String,
        /// The node, storage or cluster for which it was opened.
        expected: String,
    },
}

/// The folder of a file that an error names.
fn folder_of(file: &str) -> &str {
    file.rsplit_once('/').map_or(".", |(folder, _)| folder)
}

#[doc(hidden)]
impl StoreError {
    /// The error for what a medium reports about a file of this disk.
    pub fn of_medium(disk: &dyn Disk, name: &str, action: &'static str, error: io::Error) -> Self {
        Self::of_file(format!("{}/{name}", disk.path()), action, error)
    }

    /// The error for what a medium reports about a file.
    pub(crate) fn of_file(file: impl Into<String>, action: &'static str, error: io::Error) -> Self {
        let file = file.into();
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full { file },
            _ => Self::Medium {
                file,
                action,
                source: Arc::new(error),
            },
        }
    }

    /// What is wrong, without the advice for a node that cannot heal.
    pub fn finding(&self) -> String {
        match self {
            Self::Damaged { file, place, reason } => format!("{file}, {place}: {reason}"),
            other => other.to_string(),
        }
    }

    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_medium_without_room_and_a_quota_that_is_used_up_are_the_same_and_all_else_is_a_failure() {
        for kind in [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded] {
            let error = StoreError::of_file("file", "write", kind.into());
            assert!(matches!(error, StoreError::Full { .. }), "{error}");
        }
        let error = StoreError::of_file("file", "write", io::ErrorKind::PermissionDenied.into());
        assert!(matches!(error, StoreError::Medium { .. }), "{error}");
    }
}
