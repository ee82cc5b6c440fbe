//! A capture as a file.
//!
//! The file is JSON with a fixed set of members, whose values are short texts and hexadecimal
//! digits. The capture itself has the encoding of records and rows, which is exact and which every
//! later release reads, so JSON only makes it safe to keep in a repository and to pass on.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

use super::captured::Capture;
use super::error::CaptureError;
use crate::codec::{decode_plain, encode_plain};
use crate::limits::CAPTURE_BYTES_MAX;

const KIND: &str = "plimsoll capture ";
const VERSION: &str = "1";

/// Two digits for each byte, and room for the other members and for a formatter's spaces.
const FILE_BYTES_MAX: usize = 2 * CAPTURE_BYTES_MAX + 4_096;

const CUT_OFF: &str = "is a capture that has been cut off; copy or save it again";
const DAMAGED: &str = "is a capture that has been damaged or edited; copy or save it again";

impl Capture {
    /// Writes the capture to a file that only its owner may read.
    ///
    /// # Errors
    ///
    /// The file cannot be written.
    pub fn save(&self, path: impl AsRef<Path>) -> Result<(), CaptureError> {
        let path = path.as_ref();
        let written = create_private(path).and_then(|mut file| file.write_all(self.to_json().as_bytes()));
        written.map_err(|error| CaptureError::File {
            path: path.to_owned(),
            error,
        })
    }

    /// Reads a file that [`save`](Self::save) or `explain --save` has written.
    ///
    /// # Errors
    ///
    /// The file cannot be read, or is no whole capture.
    pub fn load(path: impl AsRef<Path>) -> Result<Self, CaptureError> {
        let path = path.as_ref().to_owned();
        let mut bytes = Vec::new();
        let read = File::open(&path).and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
        if let Err(error) = read {
            return Err(CaptureError::File { path, error });
        }
        if bytes.len() > FILE_BYTES_MAX {
            let why = format!("is too large for a capture, whose file has at most {FILE_BYTES_MAX} bytes");
            return Err(CaptureError::Invalid { path, why });
        }
        Self::from_json(&String::from_utf8_lossy(&bytes)).map_err(|why| CaptureError::Invalid {
            path,
            why: why.to_owned(),
        })
    }
}

#[doc(hidden)]
impl Capture {
    pub fn to_json(&self) -> String {
        let mut bytes = Vec::new();
        encode_plain(self, &mut bytes);
        let checksum = xxh3_64(&bytes);
        let id = self.id();
        let data = hex::encode(bytes);
        format!(
            "{{\n  \"format\": \"{KIND}{VERSION}\",\n  \"id\": \"{id}\",\n  \"checksum\": \"{checksum:016x}\",\n  \
             \"data\": \"{data}\"\n}}\n"
        )
    }

    /// The error continues a sentence that begins with the name of the file.
    pub fn from_json(text: &str) -> Result<Self, &'static str> {
        let is_whole = text.trim_end().ends_with('}');
        let Some(version) = member(text, "format").and_then(|format| format.strip_prefix(KIND)) else {
            return Err("is not a capture; `explain ID --save FILE` writes one");
        };
        if version != VERSION {
            return Err("is a capture of a later release of Plimsoll; replay it with that one");
        }
        if !is_whole {
            return Err(CUT_OFF);
        }
        let bytes = member(text, "data").and_then(|data| hex::decode(data).ok());
        let checksum = member(text, "checksum").and_then(|checksum| u64::from_str_radix(checksum, 16).ok());
        let bytes = bytes.filter(|bytes| Some(xxh3_64(bytes)) == checksum).ok_or(DAMAGED)?;
        decode_plain(&bytes).map_err(|_| DAMAGED)
    }
}

/// The text of a member. No value has a quote or an escape in it.
fn member<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = json.split_once(&format!("\"{name}\""))?;
    let rest = rest.trim_start().strip_prefix(':')?.trim_start().strip_prefix('"')?;
    Some(rest.split_once('"')?.0)
}

fn create_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    #[cfg(unix)]
    {
        use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};

        const OF_THE_OWNER: u32 = 0o600;
        let file = options.mode(OF_THE_OWNER).open(path)?;
        // That mode counts only for a new file. A pipe or a terminal keeps its own.
        if file.metadata()?.is_file() {
            file.set_permissions(std::fs::Permissions::from_mode(OF_THE_OWNER))?;
        }
        Ok(file)
    }
    #[cfg(not(unix))]
    options.open(path)
}
