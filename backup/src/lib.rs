//! Backups of a [Plimsoll](plimsoll) database, from which it can be restored as it was at any
//! moment that they cover.
//!
//! An [`Archive`] is a folder or an object store. [`Archive::backup`] writes the present state of a
//! database into it while the database is in use, [`Archive::backup_until`] continues with every
//! change, and [`Archive::restore`] writes a past state into a new database. [`Archive::list`],
//! [`Archive::verify`] and [`Archive::prune`] look after the backups.
//!
//! ```
//! use plimsoll::prelude::*;
//! use plimsoll::thunk::Put;
//! use plimsoll_backup::Archive;
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = std::env::temp_dir().join(format!("plimsoll-backup-{}", std::process::id()));
//! # let folder = folder.to_str().expect("a name in Unicode");
//! let shop = Plimsoll::builder().in_memory().open().await?;
//! shop.submit(&Put { entries: vec![("apples".into(), "7".into())] }).await?;
//!
//! let archive = Archive::open(folder)?;
//! let backup = archive.backup(&shop).await?;
//!
//! let again = Plimsoll::builder().in_memory().open().await?;
//! archive.restore(&again, Some(backup.upto)).await?;
//! assert_eq!(again.get("apples").await?, Some("7".into()));
//! # std::fs::remove_dir_all(folder)?;
//! # Ok(())
//! # }
//! ```
//!
//! # What is in an archive
//!
//! | object | content |
//! |---|---|
//! | `cluster` | the cluster that the backups are of |
//! | `base-TIME/000000`, `000001`, .. | every entry, in the order of keys |
//! | `base-TIME/index` | how many of these there are. It is written last: a base without it is not whole, and is not used |
//! | `changes/AFTER_UPTO` | everything that was written after one timestamp, up to another |
//!
//! The entries of a base are read while the database is in use, over some time, from several
//! snapshots. None of them is older than the moment at which the base began. The changes since
//! that moment are in the archive too. So the base with the changes up to any later moment gives
//! the state of that moment, from the last snapshot on.
//!
//! Most bases after the first are incremental: for an entry that has not changed since an earlier
//! base they have only the key. Every object has a checksum, and is written as a whole or not at all.

mod archive;
mod base;
mod changes;
mod coverage;
mod error;
mod part;
mod plan;
mod progress;
mod restore;
mod take;
mod target;
mod tasks;
mod upkeep;
mod uploads;

pub use archive::Archive;
pub use error::BackupError;
pub use progress::Progress;
pub use restore::Restored;
pub use take::Backup;
pub use upkeep::{Keep, Listed, Listing};
