//! Copies and removes the databases that figures start from.

use std::fs;
use std::path::Path;

use crate::fallible::Fallible;

/// Copies a file or a directory, and syncs it, so that the next figure does not pay for that.
pub(crate) fn copy(from: &Path, to: &Path) -> Fallible {
    if from.is_dir() {
        fs::create_dir(to)?;
        fs::set_permissions(to, from.metadata()?.permissions())?;
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            copy(&entry.path(), &to.join(entry.file_name()))?;
        }
    } else {
        fs::copy(from, to)?;
    }
    Ok(fs::File::open(to)?.sync_all()?)
}

/// Removes a file or a directory, if there is one.
pub(crate) fn remove(path: &str) {
    let _ = fs::remove_dir_all(path).or_else(|_| fs::remove_file(path));
}
