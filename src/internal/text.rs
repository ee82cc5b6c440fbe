//! Text that people wrote: how it is read from files, and how it is shown on terminals.
//!
//! Every text input of the command line and the simulator is read here, so that all of them accept
//! the same files: UTF-8, or UTF-16 with a byte order mark, with LF, CRLF or CR.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};

/// The limit of a line, and of a file that is read whole, so that a device or a dump that is named
/// by mistake cannot exhaust memory.
const BYTES_MAX: usize = 64 << 20;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Reads a text file. Each line of the result ends with LF, and keeps its number.
///
/// # Errors
///
/// The file cannot be read, is too large, or is not text.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    read_from(File::open(path)?, BYTES_MAX)
}

/// Like [`read`], for any source of up to `bytes_max` bytes of text.
///
/// # Errors
///
/// Those of [`read`]. A text that is too large gives [`io::ErrorKind::FileTooLarge`].
pub fn read_from(source: impl Read, bytes_max: usize) -> io::Result<String> {
    let mut text = String::new();
    for line in Lines::new(source) {
        text += &line?;
        text.push('\n');
        if text.len() > bytes_max {
            let why = format!("it has more than {bytes_max} bytes");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
        }
    }
    Ok(text)
}

/// The lines of a text that have [`content`], each with its number, counted from 1.
pub fn entries(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().flat_map(|line| line.split('\r'));
    (1..)
        .zip(lines)
        .filter_map(|(number, line)| Some((number, content(line)?)))
}

/// A line without the spacing around it; `None` if it is blank or a `#` comment.
pub fn content(line: &str) -> Option<&str> {
    let line = line.trim_start_matches(BYTE_ORDER_MARK).trim();
    (!line.is_empty() && !line.starts_with('#')).then_some(line)
}

/// Reads one prefix of a client's scope, in which `\,` stands for a comma.
///
/// # Errors
///
/// It has a bare comma. Taking that literally would deny what a list is meant to allow, and
/// splitting there could allow more than was meant.
pub fn prefix(text: &str) -> Result<String, String> {
    match text.replace("\\,", "").contains(',') {
        false => Ok(text.replace("\\,", ",")),
        true => Err(format!(
            "`{text}` has a comma, but must be one prefix; repeat the option for each prefix, or write `\\,` for a \
             comma that is part of it"
        )),
    }
}

/// Whether a terminal may obey this character instead of showing it: a control character, or one
/// that breaks or reorders a line.
pub fn is_command(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces the characters that a terminal would obey with escapes such as `\u{1b}`. Line feeds and
/// tabs stay.
pub fn escaped(text: &str) -> Cow<'_, str> {
    let is_obeyed = |letter: char| is_command(letter) && !matches!(letter, '\n' | '\t');
    if !text.contains(is_obeyed) {
        return Cow::Borrowed(text);
    }
    let mut safe = String::new();
    for letter in text.chars() {
        match is_obeyed(letter) {
            true => safe.extend(letter.escape_default()),
            false => safe.push(letter),
        }
    }
    Cow::Owned(safe)
}

/// Lays out rows of equal length in columns that are as wide as necessary, two spaces apart. The
/// columns with the indexes in `right_aligned` are padded on the left.
pub fn columns(rows: &[impl AsRef<[String]>], right_aligned: &[usize]) -> String {
    let mut widths = vec![0; rows.first().map_or(0, |row| row.as_ref().len())];
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row.as_ref()) {
            *width = cell.chars().count().max(*width);
        }
    }
    let mut text = String::new();
    for row in rows {
        let mut line = String::new();
        for (column, (cell, width)) in row.as_ref().iter().zip(&widths).enumerate() {
            line += &match right_aligned.contains(&column) {
                true => format!("{cell:>width$}  "),
                false => format!("{cell:<width$}  "),
            };
        }
        text += line.trim_end();
        text.push('\n');
    }
    text
}

/// The text of a source in UTF-8. That passes through unchecked, because the decoder would replace
/// invalid bytes silently.
pub fn decoded<R: Read>(source: R) -> DecodeReaderBytes<R, Vec<u8>> {
    DecodeReaderBytesBuilder::new()
        .utf8_passthru(true)
        .strip_bom(true)
        .build(source)
}

/// The lines of a source of any size, without their endings. An error names its line, and is the
/// last item.
#[derive(Debug)]
pub struct Lines<R> {
    source: BufReader<DecodeReaderBytes<R, Vec<u8>>>,
    number: usize,
    /// The last line ended with CR, so an LF that follows belongs to it.
    is_after_cr: bool,
    has_failed: bool,
}

impl<R: Read> Lines<R> {
    /// Reads nothing before the first line is asked for.
    pub fn new(source: R) -> Self {
        Self {
            source: BufReader::new(decoded(source)),
            number: 0,
            is_after_cr: false,
            has_failed: false,
        }
    }

    /// Reads up to the next CR or LF. Returns the text before it, and which of them it was.
    fn piece(&mut self) -> io::Result<(String, Option<u8>)> {
        let mut bytes = Vec::new();
        let ending = loop {
            if bytes.len() > BYTES_MAX {
                return Err(self.invalid(&format!("has more than {BYTES_MAX} bytes")));
            }
            let buffer = match self.source.fill_buf() {
                Ok([]) => break None,
                Ok(buffer) => buffer,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            let end = buffer.iter().position(|byte| matches!(byte, b'\r' | b'\n'));
            let count = end.map_or(buffer.len(), |at| at + 1);
            bytes.extend_from_slice(&buffer[..count]);
            self.source.consume(count);
            if end.is_some() {
                break bytes.pop();
            }
        };
        // Zero bytes are valid UTF-8, but only binary files and UTF-16 without a mark have them.
        match String::from_utf8(bytes) {
            Ok(text) if !text.contains('\0') => Ok((text, ending)),
            _ => {
                Err(self
                    .invalid("is not valid UTF-8 text; save the file as UTF-8, or as UTF-16 with a byte order mark"))
            }
        }
    }

    fn line(&mut self) -> io::Result<Option<String>> {
        self.number += 1;
        let (mut line, mut ending) = self.piece()?;
        if self.is_after_cr && line.is_empty() && ending == Some(b'\n') {
            (line, ending) = self.piece()?;
        }
        self.is_after_cr = ending == Some(b'\r');
        // Files that were concatenated have a mark in front of each part.
        line.drain(..line.len() - line.trim_start_matches(BYTE_ORDER_MARK).len());
        Ok((ending.is_some() || !line.is_empty()).then_some(line))
    }

    fn invalid(&self, why: &str) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, format!("line {} {why}", self.number))
    }
}

impl<R: Read> Iterator for Lines<R> {
    type Item = io::Result<String>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_failed {
            return None;
        }
        let line = self.line();
        self.has_failed = line.is_err();
        line.transpose()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Delivers one byte at a time, as a pipe may.
    struct Trickle<'a>(&'a [u8]);

    impl Read for Trickle<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            (&mut self.0).take(1).read(buffer)
        }
    }

    proptest! {
        #[test]
        fn every_encoding_and_line_ending_gives_the_same_text(
            // U+0A0D and U+0D0A have the bytes of CR and LF in UTF-16.
            lines in prop::collection::vec("[a #\té\u{a0d}\u{d0a}😀]{0,5}", 0..5),
            ending in prop::sample::select(vec!["\n", "\r\n", "\r"]),
            mark in prop::sample::select(vec!["", "\u{feff}"]),
        ) {
            let clean: String = ["first".to_owned()].iter().chain(&lines).map(|line| format!("{line}\n")).collect();
            let saved = format!("{mark}{}", clean.replace('\n', ending));
            prop_assert_eq!(entries(&saved).collect::<Vec<_>>(), entries(&clean).collect::<Vec<_>>());
            let marked = format!("\u{feff}{}", clean.replace('\n', ending));
            let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
            for bytes in [saved.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                prop_assert_eq!(&read_from(&bytes[..], 1_000).unwrap(), &clean);
                prop_assert_eq!(&read_from(Trickle(&bytes), 1_000).unwrap(), &clean);
            }
        }
    }

    #[test]
    fn short_and_concatenated_files_are_read() {
        for (saved, clean) in [("", ""), ("\u{feff}", ""), ("a", "a\n"), ("a\r\n\u{feff}b", "a\nb\n")] {
            assert_eq!(read_from(saved.as_bytes(), 10).unwrap(), clean);
        }
        assert_eq!(read_from(&b"\xff\xfe"[..], 10).unwrap(), "");
    }

    #[test]
    fn what_is_not_text_is_refused_with_its_line() {
        for bytes in [&b"a\r\nZ\xfcrich\n"[..], b"\xef\xbb\xbfa\nZ\xfcrich\n", b"a\nb\0\n"] {
            let error = read_from(bytes, 100).unwrap_err().to_string();
            assert!(error.starts_with("line 2 is not valid UTF-8"), "{error}");
        }
        for unmarked_utf16 in [b"a\0\n\0", b"\0a\0\n"] {
            let error = read_from(&unmarked_utf16[..], 100).unwrap_err().to_string();
            assert!(
                error.starts_with("line 1 ") && error.contains("byte order mark"),
                "{error}"
            );
        }
        let endless = read_from(io::repeat(b'\n'), 100).unwrap_err();
        assert_eq!(endless.kind(), io::ErrorKind::FileTooLarge);
    }

    #[test]
    fn entries_keep_the_numbers_of_their_lines() {
        let found: Vec<_> = entries("\u{feff}# title\r\n\r\n  a b \t\r\n \u{a0}\n  # c\nd").collect();
        assert_eq!(found, [(3, "a b"), (6, "d")]);
    }

    #[test]
    fn control_characters_are_escaped_and_layout_is_kept() {
        assert_eq!(escaped("ä\t\x1b[2J\r\u{9b}\n"), "ä\t\\u{1b}[2J\\r\\u{9b}\n");
        assert_eq!(escaped("שלום\u{202e}txt.exe"), "שלום\\u{202e}txt.exe");
    }

    #[test]
    fn columns_are_as_wide_as_their_longest_cell() {
        let rows = [["name", "calls", "note"], ["Zürich", "7", ""]].map(|row| row.map(str::to_owned));
        assert_eq!(columns(&rows, &[1]), "name    calls  note\nZürich      7\n");
    }

    #[test]
    fn a_list_is_not_taken_for_a_prefix() {
        assert!(prefix("a/,b/").unwrap_err().contains("has a comma"));
        assert_eq!(prefix(r"a\,b").unwrap(), "a,b");
    }
}
