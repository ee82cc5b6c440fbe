//! What a process knows beside its replicas: its memory, and how far the database is backed up.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::time::Hlc;

/// The file in a node's data directory that keeps the time of the last backup.
const BACKUP: &str = "last-backup";
const NEW_BACKUP: &str = "last-backup.new";

/// The status of the process in which a replica runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub struct ProcessStatus {
    /// Its resident memory; `None` where the system does not tell.
    pub resident_bytes: Option<u64>,
    /// The last moment that a backup has reported as restorable, in seconds since the Unix epoch.
    pub backed_up_unix_s: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Process {
    /// 0 before the first backup. Whole seconds, so that no client can cause more than one write of
    /// the file a second.
    backed_up_unix_s: AtomicU64,
    /// A node's data directory, locked while the file is written.
    folder: Option<Mutex<PathBuf>>,
}

impl Process {
    /// The process of a node, which remembers the last backup across restarts.
    pub(crate) fn of_node(folder: &Path) -> Self {
        let saved = fs::read_to_string(folder.join(BACKUP)).ok();
        Self {
            backed_up_unix_s: saved.and_then(|text| text.trim().parse().ok()).unwrap_or(0).into(),
            folder: Some(Mutex::new(folder.to_owned())),
        }
    }

    pub(crate) fn status(&self) -> ProcessStatus {
        ProcessStatus {
            resident_bytes: resident_bytes(),
            backed_up_unix_s: Some(self.backed_up_unix_s.load(Ordering::Relaxed)).filter(|at| *at > 0),
        }
    }

    /// Notes that the database can be restored up to `upto`, which counts only up to the cluster's
    /// time `now_ms`: a moment in the future would hide all later reports.
    pub(crate) async fn on_backup(self: Arc<Self>, upto: Hlc, now_ms: u64) {
        let upto_s = upto.unix_millis().min(now_ms) / 1000;
        if self.backed_up_unix_s.fetch_max(upto_s, Ordering::Relaxed) < upto_s {
            crate::blocking::run(move || self.save()).await;
        }
    }

    /// The file is not synced: without it, the status only shows no backup until the next one.
    fn save(&self) {
        let Some(folder) = &self.folder else { return };
        let folder = folder.lock().unwrap_or_else(PoisonError::into_inner);
        let text = format!("{}\n", self.backed_up_unix_s.load(Ordering::Relaxed));
        let new = folder.join(NEW_BACKUP);
        if let Err(error) = fs::write(&new, text).and_then(|()| fs::rename(&new, folder.join(BACKUP))) {
            tracing::debug!(%error, "cannot save the time of the last backup");
        }
    }
}

/// Only Linux has this file.
fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}
