//! Why a backup was not written, or a database not restored.

use plimsoll::runtime::{ReadError, SubmitError, WatchError};
use plimsoll::time::Hlc;
use plimsoll_core::codec::DecodeError;

/// Why a backup was not written, or a database not restored. What was whole in the archive before
/// still is.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// There can be no archive at this place.
    #[error(
        "{place} cannot be used as a backup location: {reason}; nothing was read or written; give a directory, or \
         check the object store's URL and settings"
    )]
    Place {
        /// The place.
        place: String,
        /// Why it cannot be used.
        reason: String,
    },
    /// The archive could not be read or written.
    #[error("{place}: {}", with_causes(error))]
    Store {
        /// The place of the archive.
        place: String,
        /// What the store says.
        error: object_store::Error,
    },
    /// An object in the archive is not what was written.
    #[error("{place}: `{object}` is damaged: {error}")]
    Damaged {
        /// The place of the archive.
        place: String,
        /// The name of the object.
        object: String,
        /// What is wrong with it.
        error: DecodeError,
    },
    /// The archive holds backups of another cluster.
    #[error("{place} holds backups of another cluster; give each cluster its own backup location")]
    OtherCluster {
        /// The place of the archive.
        place: String,
    },
    /// The database could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The changes of the database could not be read.
    #[error(transparent)]
    Watch(WatchError),
    /// Changes were dropped by the nodes before they could be written into the archive.
    #[error("the backup fell behind the database's changes; run it closer to a node, or write to faster storage")]
    Behind,
    /// The database holds data, or a restore into it was interrupted.
    #[error("{0}")]
    NotEmpty(String),
    /// The archive does not cover the moment.
    #[error("{place} {}", nothing_of(*at, covered))]
    NotCovered {
        /// The place of the archive.
        place: String,
        /// The moment that was asked for.
        at: Option<Hlc>,
        /// What can be restored: the first and the last moment of each backup.
        covered: Vec<(Hlc, Hlc)>,
    },
    /// The latest moment was asked for, but the archive's newest objects cannot be used.
    #[error(
        "{place} is whole only up to {last}; later objects are damaged, lie behind a missing one, or belong to a backup \
         that has not finished. Nothing was written. To restore that moment, name it: `--at {last}`"
    )]
    Incomplete {
        /// The place of the archive.
        place: String,
        /// The last moment that can be restored.
        last: Hlc,
    },
    /// An entry could not be written into the database. The restore can be run again.
    #[error("the restore is incomplete: {0}. Run the restore again")]
    Write(SubmitError),
}

/// An error with those of its causes that it does not mention itself. An HTTP client says only
/// "builder error" or "error sending request", and leaves the reason to its causes.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

fn nothing_of(at: Option<Hlc>, covered: &[(Hlc, Hlc)]) -> String {
    let all: Vec<String> = covered
        .iter()
        .map(|(from, upto)| format!("from {from} to {upto}"))
        .collect();
    match at {
        Some(at) if !all.is_empty() => format!("has no backup of {at}; its backups cover {}", all.join(", and ")),
        _ => "holds no complete backup".to_owned(),
    }
}
