//! The files in folders of credentials. They are written once, or replaced in one step.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use plimsoll::internal::text;
use plimsoll::net::{Authority, Issued, REVOKED, Serial};

use super::{AUTHORITY, CERTIFICATE, KEY};
use crate::command::Failure;

/// One file to be written.
pub(super) struct File {
    pub(super) path: PathBuf,
    text: String,
    is_secret: bool,
}

/// An authority that is kept in a folder, and what its nodes and clients trust.
pub(super) struct Kept {
    pub(super) authority: Authority,
    pub(super) trusted: Trusted,
}

/// What nodes and clients trust. Every folder of credentials gets these files from the folder of
/// its authority.
pub(super) struct Trusted {
    /// The certificates of the authorities, as PEM.
    pub(super) authorities: String,
    /// The list of revoked certificates; empty if there is none.
    pub(super) revoked: String,
}

impl Kept {
    pub(super) fn read(folder: &Path) -> Result<Self, Failure> {
        let read = |name: &str| {
            let path = folder.join(name);
            text::read(&path).map_err(|error| {
                let path = path.display();
                Failure::Failed(format!(
                    "{path}: cannot be read: {error}; --authority must be a directory created by `plimsoll certs \
                     authority`"
                ))
            })
        };
        let authority = Authority::from_pem(&read(CERTIFICATE)?, &read(KEY)?)
            .map_err(|error| Failure::Failed(format!("{}: {error}", folder.display())))?;
        let trusted = Trusted {
            authorities: read(AUTHORITY)?,
            revoked: revoked(folder)?.0,
        };
        Ok(Self { authority, trusted })
    }
}

/// Reads the list of revoked certificates in a folder: its text and its serial numbers, which are
/// empty if there is none. A list that nodes would refuse is an error, so it is never passed on.
pub(super) fn revoked(folder: &Path) -> Result<(String, BTreeSet<Serial>), Failure> {
    let path = folder.join(REVOKED);
    let list = match text::read(&path) {
        Ok(list) => list,
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(unreadable(&path, &error)),
    };
    let serials = Serial::list(&list).map_err(|why| Failure::Failed(format!("{}: {why}", path.display())))?;
    Ok((list, serials))
}

/// The files of a folder of credentials.
pub(super) fn credentials(folder: &Path, issued: Issued, trusted: &Trusted) -> Vec<File> {
    let file = |name: &str, text: &str, is_secret| File {
        path: folder.join(name),
        text: text.to_owned(),
        is_secret,
    };
    let mut files = vec![
        file(CERTIFICATE, &issued.certificate, false),
        file(KEY, &issued.key, true),
        file(AUTHORITY, &trusted.authorities, false),
    ];
    if !trusted.revoked.is_empty() {
        files.push(file(REVOKED, &trusted.revoked, false));
    }
    files
}

/// Writes the files. None of them may exist: this is checked before the first one is written.
pub(super) fn write_all(files: &[File]) -> Result<(), Failure> {
    for file in files {
        // A broken link counts as well, because writing would follow it.
        if file.path.symlink_metadata().is_ok() {
            return Err(is_there(&file.path));
        }
    }
    for file in files {
        let folder = file.path.parent().expect("a file of credentials lies in a folder");
        fs::create_dir_all(folder).map_err(|error| unwritable(folder, &error))?;
        write(file).map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => is_there(&file.path),
            _ => unwritable(&file.path, &error),
        })?;
    }
    Ok(())
}

fn write(file: &File) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    if file.is_secret {
        use std::os::unix::fs::OpenOptionsExt;
        // The mode is set when the file is created, so others can never open it.
        options.mode(0o600);
    }
    #[cfg(not(unix))]
    let _ = file.is_secret;
    let mut out = options.open(&file.path)?;
    out.write_all(file.text.as_bytes())?;
    out.sync_all()
}

/// Replaces a file that is not secret, in one step. A node that reads it meanwhile sees the old
/// text or the new one.
pub(super) fn replace(path: &Path, text: &str) -> Result<(), Failure> {
    let new = path.with_extension("new");
    let written = fs::File::create(&new).and_then(|mut out| {
        out.write_all(text.as_bytes())?;
        out.sync_all()
    });
    let replaced = written.and_then(|()| fs::rename(&new, path));
    replaced.map_err(|error| unwritable(path, &error))
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> Failure {
    Failure::Failed(format!("{}: cannot be read: {error}", path.display()))
}

fn is_there(path: &Path) -> Failure {
    Failure::Failed(format!(
        "{} already exists and was not overwritten; choose another directory, or remove it if no node or client \
         uses it",
        path.display()
    ))
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::Failed(format!("{}: cannot be written: {error}", path.display()))
}
