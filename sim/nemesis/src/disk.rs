//! Copies of folders, and damage to them.

use std::fs;
use std::path::{Path, PathBuf};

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

/// Flips one bit in the largest sorted run of a folder and of each folder in it. Returns the files.
pub(crate) fn flip_bits(folder: &Path, place: usize) -> Result<Vec<(PathBuf, Vec<u8>)>, Trouble> {
    let paths = Vec::from_iter(
        fs::read_dir(folder)
            .map_err(Trouble::at(folder))?
            .flatten()
            .map(|entry| entry.path()),
    );
    let current = if folder.join("versions-b.current").exists() {
        "versions-b-"
    } else {
        "versions-a-"
    };
    let runs = paths.iter().filter(|path| {
        path.file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with(current))
    });
    let largest = runs.filter_map(|path| Some((path.metadata().ok()?.len(), path))).max();
    let mut flipped = Vec::new();
    if let Some((length @ 1.., path)) = largest {
        let mut bytes = fs::read(path).map_err(Trouble::at(path))?;
        bytes[place % length as usize] ^= 4;
        fs::write(path, &bytes).map_err(Trouble::at(path))?;
        flipped.push((path.clone(), bytes));
    }
    for inner in paths.iter().filter(|path| path.is_dir()) {
        flipped.extend(flip_bits(inner, place)?);
    }
    Ok(flipped)
}
