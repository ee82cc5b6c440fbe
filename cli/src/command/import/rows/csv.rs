//! The rows of a CSV file: its header and delimiter, and then a row for each record.

use std::io::BufRead;

use plimsoll_core::table::input::Input;
use plimsoll_core::table::put_rows::{Batch, NewRow, Values};

use super::cells::input_of;
use super::columns::{Columns, Role};
use super::records::{Cell, Record, Records, Text};

const DELIMITERS: [u8; 4] = *b",;\t|";

/// How many lines may stand above the header.
const TITLE_LINES_MAX: usize = 50;

pub(super) struct CsvRows<R> {
    records: Records<R>,
    header: Header,
    /// `None` for a column without a name, which must stay empty.
    roles: Vec<Option<Role>>,
}

struct Header {
    delimiter: u8,
    cells: Vec<Cell>,
}

impl Header {
    /// Whether the file is from a program that puts quotes around every cell.
    fn quotes_all(&self) -> bool {
        self.cells.iter().all(|name| name.is_quoted)
    }

    /// The line as a header, if it names the key's columns with one of the delimiters.
    fn of(line: &[u8], columns: &Columns) -> Option<Self> {
        let of_key = columns.roles_of_key();
        let candidate = |delimiter| {
            let Record { cells, .. } = Records::new(Text::new(line), delimiter, true).next().ok()??;
            let roles = Vec::from_iter(cells.iter().filter_map(|cell| columns.role_of(&cell.text).ok()));
            let names_key = !roles.is_empty() && of_key.iter().all(|role| roles.contains(role));
            names_key.then_some((roles.len(), Self { delimiter, cells }))
        };
        // Of equally good ones this takes the last.
        let candidates = DELIMITERS.into_iter().rev().filter_map(candidate);
        candidates.max_by_key(|(known, _)| *known).map(|(_, header)| header)
    }
}

impl<R: BufRead> CsvRows<R> {
    /// Reads up to the end of the header.
    pub(super) fn begin(source: R, columns: &Columns) -> Result<Self, String> {
        let mut text = Text::new(source);
        for _ in 0..=TITLE_LINES_MAX {
            let Some((number, line)) = text.next_line()? else { break };
            let Some(header) = Header::of(&line, columns) else {
                continue;
            };
            let roles = roles_of(&header.cells, columns).map_err(|why| format!("line {number}, {why}"))?;
            // Whoever types a space after each comma of the header does so in the rows too.
            let mut later = line.split(|byte| *byte == header.delimiter).skip(1);
            let skips_spaces = later.all(|name| name.starts_with(b" "));
            return Ok(Self {
                records: Records::new(text, header.delimiter, skips_spaces),
                header,
                roles,
            });
        }
        Err(format!(
            "it has no header, which is a line at its top that names the key's columns ({}); add one, pass --rename \
             COLUMN=FIELD, or save the file as UTF-8",
            columns.names_of_key()
        ))
    }

    /// What all batches of this file have in common.
    pub(super) fn empty_batch(&self) -> Batch {
        let name = |role: &Option<Role>| match role {
            Some(Role::Field(name)) => Some(Input::Text(name.clone())),
            _ => None,
        };
        Batch {
            columns: self.roles.iter().filter_map(name).collect(),
            may_group_by_point: self.header.delimiter == b';',
            ..Batch::default()
        }
    }

    /// The next row with its line and about its size.
    pub(super) fn next(&mut self) -> Result<Option<(u64, usize, NewRow)>, String> {
        while let Some(Record { line, cells }) = self.records.next()? {
            if self.is_filler(&cells) {
                continue;
            }
            let bytes = cells.iter().map(|cell| cell.text.len() + 1).sum();
            let row = self.row_of(cells).map_err(|why| format!("line {line}, {why}"))?;
            return Ok(Some((line, bytes, row)));
        }
        Ok(None)
    }

    /// Whether a record is an empty row, or the header of a further file that was appended.
    fn is_filler(&self, cells: &[Cell]) -> bool {
        let names = &self.header.cells;
        let is_blank = |cell: &Cell| cell.text.trim().is_empty() && (!cell.is_quoted || self.header.quotes_all());
        let is_name = |(cell, name): (&Cell, &Cell)| {
            cell.text.trim_start_matches('\u{feff}') == name.text && cell.is_quoted == name.is_quoted
        };
        let is_header = names.len() > 1 && cells.len() == names.len() && cells.iter().zip(names).all(is_name);
        is_header || cells.iter().all(is_blank)
    }

    fn row_of(&self, cells: Vec<Cell>) -> Result<NewRow, String> {
        if let Some(missing) = (cells.len()..self.roles.len()).find(|position| self.roles[*position].is_some()) {
            return Err(format!(
                "column {}: the row ends before it, after {} of {} cells",
                self.header.cells[missing].text.trim(),
                cells.len(),
                self.roles.len()
            ));
        }
        let quotes_all = self.header.quotes_all();
        let mut key = None;
        let mut value = None;
        let mut fields = Vec::with_capacity(cells.len());
        for (position, cell) in cells.into_iter().enumerate() {
            match self.roles.get(position).and_then(Option::as_ref) {
                Some(Role::Ignored) => {}
                // An empty cell beyond the header may come from a stray delimiter, which has
                // shifted the cells before it.
                None if position >= self.roles.len() || !cell.text.trim().is_empty() => {
                    return Err(format!(
                        "column {}: the header has no name for it; put quotes around a cell that has a {:?}",
                        position + 1,
                        char::from(self.header.delimiter)
                    ));
                }
                None => {}
                Some(_) if self.header.delimiter == b'\t' && !cell.is_quoted && cell.text == "\\N" => {
                    return Err(format!(
                        "column {}: \\N is NULL in PostgreSQL's text format, which is not CSV; export with `CSV HEADER`",
                        self.header.cells[position].text.trim()
                    ));
                }
                Some(Role::Key) => key = Some(input_of(cell, quotes_all)),
                Some(Role::Value) => value = Some(input_of(cell, quotes_all)),
                Some(Role::Field(_)) => fields.push(input_of(cell, quotes_all)),
            }
        }
        let values = value.map_or(Values::Cells(fields), Values::Whole);
        Ok(NewRow { key, values })
    }
}

fn roles_of(header: &[Cell], columns: &Columns) -> Result<Vec<Option<Role>>, String> {
    let mut roles = Vec::new();
    for (number, Cell { text, .. }) in (1..).zip(header) {
        let role = match columns.role_of(text) {
            Ok(Role::Ignored) => Some(Role::Ignored),
            _ if text.trim().is_empty() => None,
            Ok(role) if roles.iter().flatten().any(|earlier| role.overlaps(earlier)) => {
                return Err(format!(
                    "column {number}: an earlier column has the value of {text:?} too"
                ));
            }
            Ok(role) => Some(role),
            Err(why) => return Err(format!("column {number}: {why}")),
        };
        roles.push(role);
    }
    Ok(roles)
}
