//! The records of CSV, with their line numbers and with whether each cell had quotes.

use std::io::{self, BufRead};

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};
use plimsoll::limits::RECORD_BYTES_MAX;

/// A larger row fits into no transaction, unless most of it is ignored.
const ROW_BYTES_MAX: usize = 4 * RECORD_BYTES_MAX;

pub(super) struct Cell {
    pub(super) text: String,
    pub(super) is_quoted: bool,
}

pub(super) struct Record {
    /// Where it begins, counted from 1.
    pub(super) line: u64,
    pub(super) cells: Vec<Cell>,
}

/// Text in UTF-8 whose lines are counted.
pub(super) struct Text<R> {
    source: R,
    /// That of the next byte.
    line: u64,
    /// The last byte was CR, so an LF that follows ends no further line.
    is_after_cr: bool,
}

fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

impl<R: BufRead> Text<R> {
    pub(super) fn new(source: R) -> Self {
        Self {
            source,
            line: 1,
            is_after_cr: false,
        }
    }

    fn buffer(&mut self) -> Result<&[u8], String> {
        loop {
            match self.source.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.to_string()),
                Ok([]) => return Ok(&[]),
                Ok(_) => break,
            }
        }
        self.source.fill_buf().map_err(|error| error.to_string())
    }

    /// Passes these bytes, with which the buffer begins.
    fn consume(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.line += u64::from(*byte == b'\r' || *byte == b'\n' && !self.is_after_cr);
            self.is_after_cr = *byte == b'\r';
        }
        self.source.consume(bytes.len());
    }

    /// Passes such bytes, and returns the next other one.
    fn skip(&mut self, is_skipped: impl Fn(u8) -> bool) -> Result<Option<u8>, String> {
        loop {
            match self.buffer()?.first().copied() {
                Some(byte) if is_skipped(byte) => self.consume(&[byte]),
                next => return Ok(next),
            }
        }
    }

    /// The next line that is not empty, with its number. Quotes mean nothing here, since a title
    /// may have an odd one.
    pub(super) fn next_line(&mut self) -> Result<Option<(u64, Vec<u8>)>, String> {
        if self.skip(is_line_end)?.is_none() {
            return Ok(None);
        }
        let mut bytes = Vec::new();
        while let Some(byte) = self.buffer()?.first().copied().filter(|byte| !is_line_end(*byte)) {
            if bytes.len() > ROW_BYTES_MAX {
                return Err(format!("line {} has more than {ROW_BYTES_MAX} bytes", self.line));
            }
            bytes.push(byte);
            self.consume(&[byte]);
        }
        Ok(Some((self.line, bytes)))
    }
}

pub(super) struct Records<R> {
    text: Text<R>,
    parser: Reader,
    /// Whether spaces after a delimiter are no part of the cell.
    skips_spaces: bool,
    /// The present cell as it is written, and what it means.
    written: Vec<u8>,
    unquoted: Vec<u8>,
}

impl<R: BufRead> Records<R> {
    pub(super) fn new(text: Text<R>, delimiter: u8, skips_spaces: bool) -> Self {
        Self {
            text,
            parser: ReaderBuilder::new().delimiter(delimiter).build(),
            skips_spaces,
            written: Vec::new(),
            unquoted: vec![0; 1 << 10],
        }
    }

    pub(super) fn next(&mut self) -> Result<Option<Record>, String> {
        if self.text.skip(is_line_end)?.is_none() {
            return Ok(None);
        }
        let line = self.text.line;
        let mut cells = Vec::new();
        let mut room = ROW_BYTES_MAX;
        loop {
            if self.skips_spaces && !cells.is_empty() {
                self.text.skip(|byte| byte == b' ')?;
            }
            let place = |why| format!("line {line}, column {}: {why}", cells.len() + 1);
            let (cell, is_last) = self.cell(room).map_err(place)?;
            room = room.saturating_sub(self.written.len());
            cells.push(cell);
            if is_last {
                return Ok(Some(Record { line, cells }));
            }
        }
    }

    /// The next cell, and whether it ends its record.
    fn cell(&mut self, room: usize) -> Result<(Cell, bool), String> {
        self.written.clear();
        let mut length = 0;
        let (is_last, has_ending) = loop {
            let input = self.text.buffer()?;
            let (result, taken, given) = self.parser.read_field(input, &mut self.unquoted[length..]);
            let before = self.written.len();
            self.written.extend_from_slice(&input[..taken]);
            self.text.consume(&self.written[before..]);
            length += given;
            if self.written.len() > room {
                return Err(format!(
                    "the row has more than {ROW_BYTES_MAX} bytes; check that its quotes are closed"
                ));
            }
            match result {
                ReadFieldResult::InputEmpty => {}
                ReadFieldResult::OutputFull => self.unquoted.resize(2 * self.unquoted.len(), 0),
                ReadFieldResult::Field { record_end } => break (record_end, taken > 0),
                ReadFieldResult::End => break (true, false),
            }
        };
        let written = &self.written[..self.written.len() - usize::from(has_ending)];
        let unquoted = &self.unquoted[..length];
        let is_quoted = written.starts_with(b"\"");
        // The parser makes a cell of anything. A quote that is never closed would swallow all later
        // rows.
        let doubled = || unquoted.iter().filter(|byte| **byte == b'"').count();
        if is_quoted && (!written.ends_with(b"\"") || written.len() != length + doubled() + 2) {
            return Err("the cell does not end at its closing quote; write a quote within it as \"\"".to_owned());
        }
        let text = str::from_utf8(unquoted).map_err(
            |_| "the cell is not valid UTF-8 text; save the file as UTF-8, or as UTF-16 with a byte order mark",
        )?;
        let text = text.to_owned();
        Ok((Cell { text, is_quoted }, is_last))
    }
}
