//! The input of a command: a file, or standard input.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use crate::command::Failure;

/// An open file, or standard input.
pub(crate) struct Input {
    /// What messages call it.
    pub(crate) name: String,
    pub(crate) source: Box<dyn Read + Send>,
}

impl Input {
    /// Opens a file; `-` is standard input.
    pub(crate) fn open(path: &Path) -> Result<Self, Failure> {
        if path.as_os_str() == "-" {
            let (name, source) = ("standard input".to_owned(), Box::new(io::stdin()));
            return Ok(Self { name, source });
        }
        let name = path.display().to_string();
        match File::open(path) {
            Ok(file) => Ok(Self {
                name,
                source: Box::new(file),
            }),
            Err(error) => Err(Failure::Usage(format!("{name}: {error}"))),
        }
    }
}
