//! What happened when: told on standard error as it happens, and kept beside the logs of the nodes.

use std::fmt::Display;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use tokio::time::Instant;

use crate::trouble::Trouble;

/// The name of its file.
const NAME: &str = "nemesis.log";

/// The journal of a run. Its times are those of the histories.
pub(crate) struct Journal {
    start: Instant,
    file: Mutex<File>,
}

impl Journal {
    pub(crate) fn new(folder: &Path, start: Instant) -> Result<Self, Trouble> {
        let path = folder.join(NAME);
        let file = Mutex::new(File::create(&path).map_err(Trouble::at(&path))?);
        Ok(Self { start, file })
    }

    pub(crate) fn tell(&self, what: impl Display) {
        let line = format!("{:8.3} s  {what}", self.start.elapsed().as_secs_f64());
        eprintln!("{line}");
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        // Standard error has it: a full disk does not end the run.
        let _ = writeln!(file, "{line}");
    }
}
