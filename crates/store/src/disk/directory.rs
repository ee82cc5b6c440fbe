//! The directory of a [`FolderDisk`](super::FolderDisk), in which it finds its files by name.
//!
//! A path may lead elsewhere later: the program changes its working directory, or somebody moves
//! the directory. If another database lay there, a flush would remove its files as strays.

pub(super) use imp::Directory;

/// A descriptor stays with the directory, wherever that goes.
#[cfg(unix)]
mod imp {
    use std::path::Path;
    use std::{fs, io};

    use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, fstatvfs, openat, renameat, statat, unlinkat};
    use rustix::io::retry_on_intr;

    #[derive(Debug)]
    pub(in super::super) struct Directory(fs::File);

    impl Directory {
        pub(in super::super) fn open(path: &Path) -> io::Result<Self> {
            fs::File::open(path).map(Self)
        }

        /// Opens a file for reading and writing.
        pub(in super::super) fn file(&self, name: &str, may_create: bool) -> io::Result<fs::File> {
            let mut flags = OFlags::RDWR | OFlags::CLOEXEC;
            flags.set(OFlags::CREATE, may_create);
            Ok(retry_on_intr(|| openat(&self.0, name, flags, Mode::from_raw_mode(0o666)))?.into())
        }

        /// The names of the regular files, as far as they are text.
        pub(in super::super) fn files(&self) -> io::Result<Vec<String>> {
            let mut names = Vec::new();
            for entry in Dir::read_from(&self.0)? {
                let entry = entry?;
                let kind = match entry.file_type() {
                    // Some file systems do not list the types.
                    FileType::Unknown => match statat(&self.0, entry.file_name(), AtFlags::SYMLINK_NOFOLLOW) {
                        Err(rustix::io::Errno::NOENT) => continue,
                        found => FileType::from_raw_mode(found?.st_mode),
                    },
                    kind => kind,
                };
                if let (FileType::RegularFile, Ok(name)) = (kind, entry.file_name().to_str()) {
                    names.push(name.to_owned());
                }
            }
            Ok(names)
        }

        pub(in super::super) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
            Ok(renameat(&self.0, from, &self.0, to)?)
        }

        pub(in super::super) fn remove(&self, name: &str) -> io::Result<()> {
            Ok(unlinkat(&self.0, name, AtFlags::empty())?)
        }

        pub(in super::super) fn sync(&self) -> io::Result<()> {
            self.0.sync_all()
        }

        pub(in super::super) fn free_bytes(&self) -> Option<u64> {
            let found = fstatvfs(&self.0).ok()?;
            // Some file systems report no size at all.
            (found.f_blocks > 0).then(|| found.f_bavail.saturating_mul(found.f_frsize))
        }
    }
}

/// An absolute path is enough, since Windows does not move a directory in which a file is open.
#[cfg(windows)]
mod imp {
    use std::os::windows::fs::OpenOptionsExt;
    use std::path::{Path, PathBuf};
    use std::{fs, io};

    #[derive(Debug)]
    pub(in super::super) struct Directory(PathBuf);

    impl Directory {
        pub(in super::super) fn open(path: &Path) -> io::Result<Self> {
            std::path::absolute(path).map(Self)
        }

        pub(in super::super) fn file(&self, name: &str, may_create: bool) -> io::Result<fs::File> {
            let mut options = fs::File::options();
            options.read(true).write(true).create(may_create).truncate(false);
            options.open(self.0.join(name))
        }

        pub(in super::super) fn files(&self) -> io::Result<Vec<String>> {
            let mut names = Vec::new();
            for entry in fs::read_dir(&self.0)? {
                let entry = entry?;
                if entry.file_type()?.is_file() {
                    names.extend(entry.file_name().into_string());
                }
            }
            Ok(names)
        }

        pub(in super::super) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
            fs::rename(self.0.join(from), self.0.join(to))
        }

        pub(in super::super) fn remove(&self, name: &str) -> io::Result<()> {
            fs::remove_file(self.0.join(name))
        }

        pub(in super::super) fn sync(&self) -> io::Result<()> {
            /// `FILE_FLAG_BACKUP_SEMANTICS`, without which a directory cannot be opened.
            const OF_A_DIRECTORY: u32 = 0x0200_0000;
            let mut options = fs::File::options();
            options.write(true).custom_flags(OF_A_DIRECTORY);
            options.open(&self.0)?.sync_all()
        }

        pub(in super::super) fn free_bytes(&self) -> Option<u64> {
            None
        }
    }
}
