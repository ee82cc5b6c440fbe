//! What differs among operating systems for a [`FolderDisk`](super::FolderDisk).

use std::io;

pub(super) use cached::{is_in_memory, read_cached};
pub(super) use imp::{create_private, is_exposed, make_private, open_files_max, read_at, write_at};

/// What the system answers if the process has no descriptor left, or the machine has none: `EMFILE`
/// and `ENFILE`, or `ERROR_TOO_MANY_OPEN_FILES`.
pub(super) const NO_DESCRIPTOR: &[i32] = if cfg!(windows) { &[4] } else { &[24, 23] };

/// Whether an operation has failed for lack of a file descriptor.
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|code| NO_DESCRIPTOR.contains(&code))
}

#[derive(Debug, thiserror::Error)]
#[error("the system does not tell whether the read would wait")]
struct Untold;

fn untold() -> io::Error {
    io::Error::new(io::ErrorKind::WouldBlock, Untold)
}

/// Whether a read was refused only because nobody knows if its bytes are cached.
pub(crate) fn is_untold(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Untold>())
}

#[cfg(target_os = "linux")]
mod cached {
    use std::{fs, io};

    use rustix::io::{Errno, ReadWriteFlags, preadv2};

    /// Fails with [`io::ErrorKind::WouldBlock`] unless the page cache has all the bytes. The read
    /// that follows then reports any other error.
    pub(in super::super) fn read_cached(file: &fs::File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        match preadv2(file, &mut [io::IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT) {
            Ok(bytes) if bytes == buffer.len() => Ok(()),
            // The answers of overlayfs and FUSE, of old kernels, and of sandboxes.
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::PERM) => Err(super::untold()),
            _ => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    /// Whether the file is on tmpfs, which refuses such reads although it never waits.
    pub(in super::super) fn is_in_memory(file: &fs::File) -> bool {
        const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;
        rustix::fs::fstatfs(file).is_ok_and(|found| found.f_type == TMPFS_MAGIC)
    }
}

/// Other systems do not tell what they have cached.
#[cfg(not(target_os = "linux"))]
mod cached {
    pub(in super::super) fn read_cached(_: &std::fs::File, _: &mut [u8], _: u64) -> std::io::Result<()> {
        Err(super::untold())
    }

    pub(in super::super) fn is_in_memory(_: &std::fs::File) -> bool {
        false
    }
}

#[cfg(unix)]
mod imp {
    use std::os::unix::fs::{DirBuilderExt, FileExt, PermissionsExt};
    use std::path::Path;
    use std::{fs, io};

    /// The owner of a folder has all rights on it, and other users have none.
    const OF_THE_OWNER: u32 = 0o700;

    pub(in super::super) fn read_at(file: &fs::File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        file.read_exact_at(buffer, offset)
    }

    pub(in super::super) fn write_at(file: &fs::File, bytes: &[u8], offset: u64) -> io::Result<()> {
        file.write_all_at(bytes, offset)
    }

    pub(in super::super) fn create_private(path: &Path) -> io::Result<()> {
        fs::DirBuilder::new().mode(OF_THE_OWNER).create(path)
    }

    pub(in super::super) fn is_exposed(path: &Path) -> io::Result<bool> {
        Ok(fs::metadata(path)?.permissions().mode() & 0o077 != 0)
    }

    pub(in super::super) fn make_private(path: &Path) -> io::Result<()> {
        fs::set_permissions(path, fs::Permissions::from_mode(OF_THE_OWNER))
    }

    pub(in super::super) fn open_files_max() -> u64 {
        rustix::process::getrlimit(rustix::process::Resource::Nofile)
            .current
            .unwrap_or(u64::MAX)
    }
}

/// A folder inherits the access rights of the one above it, and they are not checked.
#[cfg(windows)]
mod imp {
    use std::os::windows::fs::FileExt;
    use std::path::Path;
    use std::{fs, io};

    pub(in super::super) fn read_at(file: &fs::File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let length = buffer.len();
        transfer(length, io::ErrorKind::UnexpectedEof, |done| {
            file.seek_read(&mut buffer[done..], offset + done as u64)
        })
    }

    pub(in super::super) fn write_at(file: &fs::File, bytes: &[u8], offset: u64) -> io::Result<()> {
        transfer(bytes.len(), io::ErrorKind::WriteZero, |done| {
            file.seek_write(&bytes[done..], offset + done as u64)
        })
    }

    /// Repeats `step`, which gets the number of bytes that are done, until all are.
    fn transfer(
        length: usize,
        stuck: io::ErrorKind,
        mut step: impl FnMut(usize) -> io::Result<usize>,
    ) -> io::Result<()> {
        let mut done = 0;
        while done < length {
            match step(done)? {
                0 => return Err(stuck.into()),
                bytes => done += bytes,
            }
        }
        Ok(())
    }

    pub(in super::super) fn create_private(path: &Path) -> io::Result<()> {
        fs::create_dir(path)
    }

    pub(in super::super) fn open_files_max() -> u64 {
        1 << 16
    }

    pub(in super::super) fn is_exposed(_: &Path) -> io::Result<bool> {
        Ok(false)
    }

    pub(in super::super) fn make_private(_: &Path) -> io::Result<()> {
        Ok(())
    }
}
