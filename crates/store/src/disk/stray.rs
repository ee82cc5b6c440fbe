//! Files that operating systems, file managers and sync tools leave in any directory.

use std::path::Path;
use std::{fs, io};

use super::LOCK;

const FILES: [&str; 4] = ["thumbs.db", "ehthumbs.db", "desktop.ini", "icon\r"];

/// The beginnings of the directories at the root of a volume.
const DIRECTORIES: [&str; 10] = [
    "lost+found",
    "system volume information",
    "$recycle.bin",
    "@eadir",
    ".fseventsd",
    ".spotlight-",
    ".temporaryitems",
    ".trash",
    ".snapshot",
    ".stfolder",
];

/// Whether a file of this name is hidden, like `.DS_Store`, or is otherwise a file manager's.
pub fn is_stray_file(name: &str) -> bool {
    name.starts_with('.') || FILES.iter().any(|stray| name.eq_ignore_ascii_case(stray))
}

/// Whether a directory holds nothing but its lock and stray entries.
///
/// # Errors
///
/// It cannot be listed.
pub fn is_empty_directory(path: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        let is_ignored = DIRECTORIES.iter().any(|stray| name.starts_with(stray))
            || entry.file_type()?.is_file() && (name == LOCK || is_stray_file(&name));
        if !is_ignored {
            return Ok(false);
        }
    }
    Ok(true)
}
