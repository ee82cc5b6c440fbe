//! Copies of folders.

use std::fs;
use std::path::Path;

use crate::trouble::Trouble;

/// Copies a folder with all that is in it. There must be nothing at `to`.
pub(crate) fn copy_folder(from: &Path, to: &Path) -> Result<(), Trouble> {
    fs::create_dir(to).map_err(Trouble::at(to))?;
    // A node opens no folder that others can read.
    let rights = fs::metadata(from).map_err(Trouble::at(from))?.permissions();
    fs::set_permissions(to, rights).map_err(Trouble::at(to))?;
    for entry in fs::read_dir(from).map_err(Trouble::at(from))? {
        let entry = entry.map_err(Trouble::at(from))?;
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        match entry.file_type().map_err(Trouble::at(&source))?.is_dir() {
            true => copy_folder(&source, &target)?,
            false => drop(fs::copy(&source, &target).map_err(Trouble::at(&source))?),
        }
    }
    Ok(())
}
