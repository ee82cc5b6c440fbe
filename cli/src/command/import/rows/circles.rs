//! Finds rows of an input that can never be written, because they refer to each other in a circle.
//!
//! The references stay in a temporary file, and memory has one bit for each line.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};

/// The line of a row, and that of the row to which it refers.
const NEED_BYTES: u64 = 16;

/// Which rows need which others to be written first, in the order of the former.
pub(super) struct Needs {
    file: File,
    count: u64,
    last_line: u64,
}

impl Needs {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            file: tempfile::tempfile()?,
            count: 0,
            last_line: 0,
        })
    }

    /// Sets the need at a position. In the end each position must have one, and their lines ascend.
    pub(super) fn set(&mut self, position: u64, line: u64, parent_line: u64) -> io::Result<()> {
        self.count += 1;
        self.last_line = self.last_line.max(line).max(parent_line);
        self.file.seek(SeekFrom::Start(position * NEED_BYTES))?;
        self.file
            .write_all([line, parent_line].map(u64::to_le_bytes).as_flattened())
    }

    /// The first line whose row lies on a circle, or needs one that does.
    ///
    /// Like the import itself, it passes over the rows until a pass can write no further one.
    pub(super) fn first_stuck(self) -> io::Result<Option<u64>> {
        let mut written = Lines::up_to(self.last_line);
        self.each(|line, _| written.set(line, false))?;
        let mut stuck_before = u64::MAX;
        loop {
            let mut stuck = 0;
            let mut first_stuck = None;
            let mut stuck_line = None;
            self.each(|line, parent_line| {
                // A row with several needs stays stuck for this pass once one of them is unmet.
                if stuck_line == Some(line) {
                    return;
                }
                let is_met = written.has(parent_line);
                written.set(line, is_met);
                if !is_met {
                    stuck += 1;
                    stuck_line = Some(line);
                    first_stuck.get_or_insert(line);
                }
            })?;
            if stuck == 0 || stuck == stuck_before {
                return Ok(first_stuck);
            }
            stuck_before = stuck;
        }
    }

    fn each(&self, mut visit: impl FnMut(u64, u64)) -> io::Result<()> {
        let mut file = BufReader::new(&self.file);
        file.rewind()?;
        let mut need = [[0; 8]; 2];
        for _ in 0..self.count {
            file.read_exact(need.as_flattened_mut())?;
            let [line, parent_line] = need.map(u64::from_le_bytes);
            visit(line, parent_line);
        }
        Ok(())
    }
}

/// A set of lines.
struct Lines(Vec<u8>);

impl Lines {
    fn up_to(last: u64) -> Self {
        Self(vec![u8::MAX; (last / 8 + 1) as usize])
    }

    fn has(&self, line: u64) -> bool {
        self.0[(line / 8) as usize] & (1 << (line % 8)) != 0
    }

    fn set(&mut self, line: u64, is_member: bool) {
        if self.has(line) != is_member {
            self.0[(line / 8) as usize] ^= 1 << (line % 8);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_stuck(pairs: &[(u64, u64)]) -> Option<u64> {
        let mut needs = Needs::new().unwrap();
        for (position, (line, parent_line)) in pairs.iter().enumerate().rev() {
            needs.set(position as u64, *line, *parent_line).unwrap();
        }
        needs.first_stuck().unwrap()
    }

    #[test]
    fn a_chain_in_any_order_is_written_and_a_circle_is_not() {
        assert_eq!(first_stuck(&[]), None);
        assert_eq!(first_stuck(&[(2, 3), (3, 4), (4, 9), (5, 2), (5, 4)]), None);
        assert_eq!(first_stuck(&[(2, 9), (3, 5), (4, 5), (5, 4)]), Some(3));
        assert_eq!(first_stuck(&[(2, 9), (2, 3), (3, 2), (3, 9)]), Some(2));
    }
}
