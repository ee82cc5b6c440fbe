//! Where an export goes: standard output, or a new file that appears only when it is whole.

use std::fs;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use plimsoll::text::escaped;
use tempfile::NamedTempFile;
use tokio::task::spawn_blocking;

use crate::command::{Failure, print};

/// How much is written at a time.
const WRITE_BYTES: usize = 256 << 10;

pub(super) struct Output {
    /// With the name that it is to get. `None` is standard output.
    file: Option<(NamedTempFile, PathBuf)>,
    is_terminal: bool,
    pending: Vec<u8>,
}

fn failed(path: &Path, error: &io::Error) -> Failure {
    Failure::Failed(format!("{}: {error}", path.display()))
}

impl Output {
    pub(super) fn standard() -> Self {
        Self {
            file: None,
            is_terminal: io::stdout().is_terminal(),
            pending: Vec::new(),
        }
    }

    /// The file of a table in a directory, which is created if necessary.
    pub(super) fn of_table(directory: &Path, table: &str, extension: &str) -> Result<Self, Failure> {
        // The name of a table may have any visible character.
        let safe = |letter: char| match "/\\:*?\"<>|%".contains(letter) {
            true => format!("%{:02X}", u32::from(letter)),
            false => letter.to_string(),
        };
        let path = directory.join(format!("{}.{extension}", String::from_iter(table.chars().map(safe))));
        if path.symlink_metadata().is_ok() {
            let why = format!("{} exists; remove it, or choose another directory", path.display());
            return Err(Failure::Failed(why));
        }
        let file = fs::create_dir_all(directory).and_then(|()| NamedTempFile::new_in(directory));
        Ok(Self {
            file: Some((file.map_err(|error| failed(directory, &error))?, path)),
            is_terminal: false,
            pending: Vec::new(),
        })
    }

    pub(super) fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    pub(super) async fn write(&mut self, text: &str) -> Result<(), Failure> {
        let text = if self.is_terminal { escaped(text) } else { text.into() };
        self.write_with(|out| out.extend_from_slice(text.as_bytes())).await
    }

    /// Writes what `append` adds, and escapes none of it for a terminal.
    pub(super) async fn write_with(&mut self, append: impl FnOnce(&mut Vec<u8>)) -> Result<(), Failure> {
        append(&mut self.pending);
        if self.pending.len() >= WRITE_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> Result<(), Failure> {
        let mut bytes = std::mem::take(&mut self.pending);
        match &mut self.file {
            Some((file, path)) => file.write_all(&bytes).map_err(|error| failed(path, &error))?,
            None => {
                // The reader may pause, and the snapshot's lease must be renewed meanwhile.
                let printed = spawn_blocking(move || print(&bytes).map(|()| bytes)).await;
                bytes = printed.map_err(|error| Failure::Failed(error.to_string()))??;
            }
        }
        bytes.clear();
        self.pending = bytes;
        Ok(())
    }

    /// Gives a file its name. All must have been flushed.
    pub(super) fn finish(self) -> Result<(), Failure> {
        assert!(self.pending.is_empty(), "the last rows are written");
        let Some((file, path)) = self.file else { return Ok(()) };
        file.as_file().sync_all().map_err(|error| failed(&path, &error))?;
        let named = file.persist_noclobber(&path);
        named.map(drop).map_err(|error| failed(&path, &error.error))
    }
}
