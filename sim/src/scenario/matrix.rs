//! Round trips from a user's own file, as a spreadsheet saves it.
//!
//! The header names the regions, after one cell that is ignored. Each further row has a region and
//! its round trips to them, in milliseconds. An empty cell says nothing. Titles above the header,
//! empty rows and empty columns are skipped, and regions match in any letter case.

use std::path::Path;

use plimsoll::internal::text;

use super::WorldConfig;
use crate::delays::{GivenDelays, between};

/// What may separate cells. A space comes last, because the others are often followed by one.
const SEPARATORS: [u8; 5] = *b",;\t| ";

/// How far down the header is looked for.
const TITLE_ROWS_MAX: usize = 50;

/// A line, from 1, and what is wrong there.
type Mistake = (usize, String);

/// Moves the delays of `delays_file`, which is relative to `folder`, into `rtt_ms`. So the scenario
/// needs the file no more. What `rtt_ms` has already takes precedence.
pub(super) fn include(world: &mut WorldConfig, folder: &Path) -> Result<(), String> {
    let Some(path) = world.delays_file.take().map(|file| folder.join(file)) else {
        return Ok(());
    };
    let name = path.display();
    let text = text::read(&path).map_err(|error| format!("{name} cannot be read: {error}"))?;
    let matrix = parse(&text, &world.regions).map_err(|(line, why)| format!("{name}:{line}: {why}"))?;
    let given = world.rtt_ms.clone();
    for from in &world.regions {
        let open = world
            .regions
            .iter()
            .filter(|to| between(&given, None, from, to).is_none());
        for to in open {
            if let Some(rtt_ms) = between(&matrix, None, from, to) {
                world.rtt_ms.entry(from.clone()).or_default().insert(to.clone(), rtt_ms);
            } else if from != to && world.delays.is_none() {
                let rows: Vec<&str> = matrix.keys().map(String::as_str).collect();
                return Err(format!(
                    "{name} has no round trip between {from} and {to}: add it there; it has rows for {}",
                    rows.join(", ")
                ));
            }
        }
    }
    Ok(())
}

/// A row that has some content.
struct Row {
    line: usize,
    cells: Vec<String>,
}

impl Row {
    fn cell(&self, column: usize) -> &str {
        self.cells.get(column).map_or("", String::as_str)
    }

    fn filled(&self) -> impl Iterator<Item = (usize, &str)> {
        let cells = self.cells.iter().map(String::as_str).enumerate();
        cells.filter(|(_, cell)| !cell.is_empty())
    }

    /// Whether it can be the first row below a header: a label, and then a number in some column
    /// that the header names.
    fn follows(&self, header: &Self) -> bool {
        let is_number = |cell: &str| {
            let digits = cell.trim_start_matches(['-', '+', '.']);
            digits.starts_with(|first: char| first.is_ascii_digit())
        };
        let mut values = self.filled().skip(1);
        values.any(|(column, cell)| is_number(cell) && !header.cell(column).is_empty())
    }
}

fn rows(text: &str, separator: u8) -> Vec<Row> {
    let mut reader = csv::ReaderBuilder::new();
    reader.has_headers(false).flexible(true).delimiter(separator);
    // Reading cannot fail: the text is valid UTF-8 in memory, and rows may have any length.
    let records = reader.from_reader(text.as_bytes()).into_records().flatten();
    let rows = records.filter_map(|record| {
        let position = record.position()?;
        // A record's position lies before the empty lines that precede it.
        let skipped = text.bytes().skip(position.byte() as usize);
        let line = position.line() as usize + skipped.take_while(|byte| *byte == b'\n').count();
        let cells = record.iter().map(|cell| cell.trim().trim_matches('"').trim());
        let cells = cells.filter(|cell| separator != b' ' || !cell.is_empty());
        let cells = cells.map(str::to_owned).collect();
        Some(Row { line, cells })
    });
    let has_content = |row: &Row| row.filled().next().is_some_and(|(_, cell)| !cell.starts_with('#'));
    rows.filter(has_content).collect()
}

/// The scenario's spelling of a region, or the cell itself if the scenario does not have it.
fn region<'a>(cell: &'a str, regions: &'a [String]) -> &'a str {
    let alike = || regions.iter().find(|known| known.to_lowercase() == cell.to_lowercase());
    let known = regions.iter().find(|known| *known == cell).or_else(alike);
    known.map_or(cell, String::as_str)
}

/// Finds the separator and the header. Returns the rows from the header on.
fn table(text: &str, regions: &[String]) -> Option<(u8, Vec<Row>)> {
    let found = SEPARATORS.into_iter().filter_map(|separator| {
        let mut rows = rows(text, separator);
        let known = |row: &Row| {
            let names = row.cells.iter().skip(1).map(|cell| region(cell, regions));
            names.filter(|name| regions.iter().any(|known| known == name)).count()
        };
        // A title may name regions too, but no numbers follow it. The row below the header may be
        // without numbers, as in a triangular matrix; it then has only its label.
        let is_header = |at: &usize| {
            let mut below = rows[at + 1..].iter().filter(|row| row.filled().count() > 1);
            let width = rows[*at].cells.len();
            let is_aligned = |row: &Row| row.filled().next().is_some_and(|(label, _)| label + 1 < width);
            below
                .next()
                .is_some_and(|row| is_aligned(row) && row.follows(&rows[*at]))
        };
        // Of equal candidates the first one wins, since the later ones are rows of numbers.
        let candidates = (0..rows.len().min(TITLE_ROWS_MAX)).filter(is_header).rev();
        let header = candidates.max_by_key(|at| known(&rows[*at]))?;
        Some((known(&rows[header]), separator, rows.split_off(header)))
    });
    let best = found.rev().max_by_key(|(known, ..)| *known);
    best.map(|(_, separator, rows)| (separator, rows))
}

fn parse(text: &str, regions: &[String]) -> Result<GivenDelays, Mistake> {
    let Some((separator, rows)) = table(text, regions) else {
        let why = "found no table; a header must list the regions, as in from,west,east, above rows such as \
                   west,0.3,70.5, with commas, semicolons, tabs, bars or spaces between the cells";
        return Err((1, why.to_owned()));
    };
    let (header, rows) = (&rows[0], &rows[1..]);
    let labels = rows.iter().filter_map(|row| Some(row.filled().next()?.0)).min();
    let labels = labels.unwrap_or_default();
    let columns = header.filled().filter(|(column, _)| *column > labels);
    let columns: Vec<(usize, &str)> = columns.map(|(column, to)| (column, region(to, regions))).collect();
    for (place, (_, to)) in columns.iter().enumerate() {
        if columns[..place].iter().any(|(_, earlier)| earlier == to) {
            return Err((header.line, format!("{to} has two columns: keep one")));
        }
    }
    let width = columns.last().map_or(0, |(column, _)| column + 1);
    let mut matrix = GivenDelays::new();
    for row in rows {
        let from = region(row.cell(labels), regions);
        let is_note = row.filled().count() == 1 && !regions.iter().any(|known| from.starts_with(known.as_str()));
        if is_note && !from.is_empty() {
            continue;
        }
        let is_named = |column: usize| column == labels || columns.iter().any(|(named, _)| *named == column);
        // With a cell too few or too many, it is unknown which values have shifted.
        if row.cells.len() < width || !row.filled().all(|(column, _)| is_named(column)) {
            let why = format!(
                "this line has {} cells, but the header in line {} has {width}; each value needs a region above it, \
                 and the header needs a first cell such as `from`",
                row.cells.len(),
                header.line
            );
            return Err((row.line, why));
        }
        if from.is_empty() {
            return Err((row.line, "this line names no region in its first cell".to_owned()));
        }
        let filled = columns.iter().filter(|(column, _)| !row.cell(*column).is_empty());
        let delays = filled.map(|(column, to)| match millis(row.cell(*column), separator) {
            Ok(rtt_ms) => Ok(((*to).to_owned(), rtt_ms)),
            Err(advice) => {
                let cell = row.cell(*column);
                let why = format!("`{cell}` is not a valid round-trip time to {to}; {advice}");
                Err((row.line, why))
            }
        });
        let delays = delays.collect::<Result<_, _>>()?;
        if matrix.insert(from.to_owned(), delays).is_some() {
            return Err((row.line, format!("{from} has two lines: keep one")));
        }
    }
    Ok(matrix)
}

/// The milliseconds in a cell. The error says how to write them.
fn millis(cell: &str, separator: u8) -> Result<f64, &'static str> {
    // Spreadsheets that separate cells with semicolons group thousands with a point.
    let groups: &[char] = if separator == b';' { &[',', '.'] } else { &[','] };
    let may_be_thousands = cell
        .split_once(groups)
        .is_some_and(|(whole, rest)| (1..=3).contains(&whole.len()) && !whole.starts_with('0') && rest.len() == 3);
    match cell.replace(',', ".").parse::<f64>() {
        Ok(_) if may_be_thousands => Err("it could be thousands or decimals, so write it as in 1200 or 1.2"),
        Ok(rtt_ms) if rtt_ms.is_finite() && rtt_ms >= 0.0 => Ok(rtt_ms),
        _ => Err("write milliseconds, as in 70.5, or leave the cell empty"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<GivenDelays, Mistake> {
        parse(text, &["a", "b"].map(str::to_owned))
    }

    #[test]
    fn a_bundled_table_is_such_a_file() {
        let matrix = parsed(include_str!("../../data/rtt-aws.csv")).unwrap();
        assert_eq!((matrix.len(), matrix["us-east-1"]["eu-west-1"]), (19, 70.5));
    }

    #[test]
    fn a_table_is_read_however_it_was_saved() {
        let clean = parsed("from,a,b\na,0.3,70.5\nb,,0.3\n").unwrap();
        assert_eq!((clean["a"]["b"], clean["b"].len()), (70.5, 1));
        for text in [
            "from;a;b\na;0,3;70,5\nb;;0,3\n",
            "sep=;\n;a;b\na;0.3;70.5\nb;;0.3\n",
            "\ta\tb\na\t0.3\t70.5\nb\t\t0.3\n",
            "| from | a | b |\n| a | 0.3 | 70.5 |\n| b | | 0.3 |\n",
            "Round trips, a, b\nMeasured in May\n\nfrom,a,b\na,0.3,70.5\nb,,0.3\n",
            "Round trips,,\nExported,2026-05-01,\n,,\nfrom,a,b\n,,\na,0.3,70.5\n\nb,,0.3\n,,\nSource: ping,,\n",
            "# ms\n,From,A,B,\n,A,0.3,70.5,\n,B,,0.3,\n",
            "\"from,\nto\",\"a\", \"b\"\n\"a\", 0.3 ,\"70,5\"\nb,,0.3\n",
        ] {
            assert_eq!(parsed(text).as_ref(), Ok(&clean), "{text}");
        }
        let full = parsed("from,a,b\na,1,2\nb,3,4");
        assert_eq!(parsed("from  a  b\na     1  2\nb     3  4"), full);
        assert_eq!(parsed("from,a,b\na,,\nb,3,").unwrap()["b"]["a"], 3.0);
    }

    #[test]
    fn a_mistake_is_named_with_its_line() {
        for (text, line, part) in [
            ("", 1, "must list the regions"),
            ("from:a:b\na:1:2", 1, "commas, semicolons, tabs"),
            ("title\n,a,A\na,1,2", 2, "a has two columns"),
            (",a,b\n\na,1", 3, "2 cells, but the header in line 1 has 3"),
            (",a,b\na,0,3,70,5", 2, "5 cells, but the header"),
            (",a,b\na,1,2\nb;1;2", 3, "1 cells, but the header"),
            ("a,b\na,1,2", 2, "the header needs a first cell"),
            (",a,b\na,1,2\n,1,2", 3, "names no region"),
            (",a,b\na,1,20ms", 2, "`20ms` is not a valid round-trip time to b"),
            (",a,b\na,-1,2", 2, "`-1` is not a valid round-trip time"),
            (";a;b\na;1;1.200", 2, "thousands or decimals"),
            (",a,b\na,1,\"1,200\"", 2, "thousands or decimals"),
            (",a,b\na,1,2\nA,1,2", 3, "a has two lines"),
        ] {
            let error = parsed(text).unwrap_err();
            assert!(error.0 == line && error.1.contains(part), "{text}: {error:?}");
        }
    }
}
