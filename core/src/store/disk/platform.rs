//! What differs among operating systems for a [`FolderDisk`](super::FolderDisk).

pub(super) use cached::{is_in_memory, read_cached};
pub(super) use imp::{
    create_private, free_bytes, is_exposed, make_private, open_files_max, read_at, sync_folder, write_at,
};

#[cfg(target_os = "linux")]
mod cached {
    use std::path::Path;
    use std::{fs, io};

    use rustix::io::{ReadWriteFlags, preadv2};

    /// Returns whether the page cache had all the bytes. The read that follows otherwise reports
    /// any error.
    pub(in super::super) fn read_cached(file: &fs::File, buffer: &mut [u8], offset: u64) -> bool {
        preadv2(file, &mut [io::IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT) == Ok(buffer.len())
    }

    /// Whether the directory is on tmpfs, which refuses such reads although it never waits.
    pub(in super::super) fn is_in_memory(path: &Path) -> bool {
        const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;
        rustix::fs::statfs(path).is_ok_and(|found| found.f_type == TMPFS_MAGIC)
    }
}

/// Other systems do not tell what they have cached, so every read may have to wait.
#[cfg(not(target_os = "linux"))]
mod cached {
    pub(in super::super) fn read_cached(_: &std::fs::File, _: &mut [u8], _: u64) -> bool {
        false
    }

    pub(in super::super) fn is_in_memory(_: &std::path::Path) -> bool {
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

    pub(in super::super) fn sync_folder(path: &Path) -> io::Result<()> {
        fs::File::open(path)?.sync_all()
    }

    pub(in super::super) fn open_files_max() -> u64 {
        rustix::process::getrlimit(rustix::process::Resource::Nofile)
            .current
            .unwrap_or(u64::MAX)
    }

    pub(in super::super) fn free_bytes(path: &Path) -> Option<u64> {
        let found = rustix::fs::statvfs(path).ok()?;
        // Some file systems report no size at all.
        (found.f_blocks > 0).then(|| found.f_bavail.saturating_mul(found.f_frsize))
    }
}

/// A folder inherits the access rights of the one above it, and they are not checked.
#[cfg(windows)]
mod imp {
    use std::os::windows::fs::{FileExt, OpenOptionsExt};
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

    pub(in super::super) fn free_bytes(_: &Path) -> Option<u64> {
        None
    }

    pub(in super::super) fn is_exposed(_: &Path) -> io::Result<bool> {
        Ok(false)
    }

    pub(in super::super) fn make_private(_: &Path) -> io::Result<()> {
        Ok(())
    }

    pub(in super::super) fn sync_folder(path: &Path) -> io::Result<()> {
        /// `FILE_FLAG_BACKUP_SEMANTICS`, without which a folder cannot be opened.
        const OF_A_FOLDER: u32 = 0x0200_0000;
        fs::File::options()
            .write(true)
            .custom_flags(OF_A_FOLDER)
            .open(path)?
            .sync_all()
    }
}
