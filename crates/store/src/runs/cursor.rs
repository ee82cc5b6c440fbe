//! Rows of several runs, in one order.

use std::ops::{Bound, Range};
use std::sync::Arc;
use std::vec;

use super::block::{Block, RowSpan};
use super::erased::Erased;
use super::file::RunFile;
use super::name::{FRONT, compare, cut, row_name};
use super::row::Row;
use super::run::Run;
use super::section::Section;
use crate::StoreError;
use plimsoll_core::key::KeyRange;
use plimsoll_core::time::Hlc;

/// How many bytes are read at once when everything is read once.
const STREAM_BYTES: u64 = 256 << 10;

/// Two names. The rows between them are read.
pub(crate) type Bounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// The names of all rows of these keys.
pub(crate) fn bounds_of(range: &KeyRange) -> Bounds {
    let start = row_name(range.start().as_bytes(), FRONT);
    let end = range.end().map(|end| row_name(end.as_bytes(), FRONT));
    (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded))
}

/// How blocks are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reading {
    /// Many at once, and not kept.
    Streamed,
    /// The same, without the blocks that have nothing above this time.
    StreamedAbove(Hlc),
    /// One by one, and not kept.
    Singly,
    /// The same, passing over damaged ones.
    Salvaged,
}

impl Reading {
    /// Whether it reads rows of which this one is the newest, as far as that is known.
    fn wants(self, newest: Option<&Hlc>) -> bool {
        match (self, newest) {
            (Self::StreamedAbove(since), Some(newest)) => *newest > since,
            _ => true,
        }
    }
}

/// The rows of runs between two names, one after the other.
#[derive(Debug)]
pub(crate) struct Rows {
    cursors: Vec<Cursor>,
    /// The places of the cursors that stand at a row. The last one stands at the next row of all.
    order: Vec<usize>,
}

impl Rows {
    pub(crate) fn new(runs: &[Arc<Run>], bounds: &Bounds, reading: Reading) -> Result<Self, StoreError> {
        Self::without(&Erased::default(), runs, bounds, reading)
    }

    /// The same without the blocks that have only erased rows. Other erased rows still come.
    pub(crate) fn without(
        erased: &Erased,
        runs: &[Arc<Run>],
        bounds: &Bounds,
        reading: Reading,
    ) -> Result<Self, StoreError> {
        let (cursors, order) = (Vec::with_capacity(runs.len()), Vec::with_capacity(runs.len()));
        let mut rows = Self { cursors, order };
        for run in runs.iter().filter(|run| reading.wants(Some(&run.totals.newest))) {
            rows.order.push(rows.cursors.len());
            rows.cursors
                .push(Cursor::new(Arc::clone(run), bounds.clone(), reading, erased.clone()));
            rows.advance()?;
        }
        Ok(rows)
    }

    /// The next row; none behind the last one.
    #[inline]
    pub(crate) fn peek(&self) -> Option<Row<'_>> {
        Some(self.cursors[*self.order.last()?].row())
    }

    /// Moves past the next row.
    #[inline]
    pub(crate) fn advance(&mut self) -> Result<(), StoreError> {
        let Some(&cursor) = self.order.last() else {
            return Ok(());
        };
        if !self.cursors[cursor].advance()? {
            self.order.pop();
        } else if self.order.len() > 1 {
            self.settle();
        }
        Ok(())
    }

    /// The next key of the file with this number, if a cursor stands in it.
    pub(crate) fn next_key_in(&self, file: u64) -> Option<&[u8]> {
        let mut cursors = self.order.iter().map(|cursor| &self.cursors[*cursor]);
        Some(cursors.find(|cursor| cursor.file().entry().number == file)?.row().key())
    }

    /// Moves the last cursor to its place. If the runs hardly overlap, it mostly stays.
    fn settle(&mut self) {
        let mut place = self.order.len() - 1;
        let name = self.cursors[self.order[place]].row().name;

        while place > 0 && compare(name, self.cursors[self.order[place - 1]].row().name).is_gt() {
            self.order.swap(place, place - 1);
            place -= 1;
        }
    }
}

/// The rows of one run.
#[derive(Debug)]
struct Cursor {
    run: Arc<Run>,
    bounds: Bounds,
    reading: Reading,
    erased: Erased,
    /// The part of the run that is being read, and the first of its sections that is not begun.
    part: usize,
    next_section: usize,
    section: Option<Arc<Section>>,
    /// The blocks of that section that are not read yet.
    blocks: Range<usize>,
    /// Blocks that were read ahead.
    ahead: vec::IntoIter<Block>,
    block: Block,
    /// The row at which the cursor stands.
    span: RowSpan,
    /// The rows of the block that are still to come.
    rows: Range<usize>,
}

impl Cursor {
    fn new(run: Arc<Run>, bounds: Bounds, reading: Reading, erased: Erased) -> Self {
        Self {
            part: run
                .parts()
                .partition_point(|part| part.last().as_bytes() < key_of(&bounds.0)),
            next_section: 0,
            section: None,
            blocks: 0..0,
            run,
            bounds,
            reading,
            erased,
            ahead: Vec::new().into_iter(),
            block: Block::default(),
            span: RowSpan::default(),
            rows: 0..0,
        }
    }

    #[inline]
    fn row(&self) -> Row<'_> {
        self.block.row_in(self.span)
    }

    /// Moves to the next row, at first to the first one. Returns whether there is one.
    #[inline]
    fn advance(&mut self) -> Result<bool, StoreError> {
        loop {
            if let Some(place) = self.rows.next() {
                self.span = self.block.span(place);
                return Ok(true);
            }
            if !self.enter_block()? {
                return Ok(false);
            }
        }
    }

    /// Moves in front of the wanted rows of the next block. Returns whether there is one.
    fn enter_block(&mut self) -> Result<bool, StoreError> {
        let Some(block) = self.next_block()? else {
            return Ok(false);
        };
        let (start, end) = &self.bounds;
        self.rows = 0..block.rows();
        if is_before(block.row(0).name, start) {
            self.rows.start = block.count_while(|name| is_before(name, start));
        }
        if is_behind(block.row(block.rows() - 1).name, end) {
            self.rows.end = block.count_while(|name| !is_behind(name, end));
        }
        self.block = block;
        Ok(true)
    }

    fn file(&self) -> &RunFile {
        &self.run.parts()[self.part].file
    }

    fn next_block(&mut self) -> Result<Option<Block>, StoreError> {
        while self.ahead.len() == 0 && self.part < self.run.parts().len() {
            let read = match self.section.clone().filter(|_| !self.blocks.is_empty()) {
                Some(section) => self.read_ahead(&section),
                None => self.enter_section(),
            };
            match read {
                Err(error) if error.is_damage() && self.reading == Reading::Salvaged => {}
                read => read?,
            }
        }
        Ok(self.ahead.next())
    }

    /// Moves on by one section, or to the next part.
    fn enter_section(&mut self) -> Result<(), StoreError> {
        let part = &self.run.parts()[self.part];
        if key_of(&self.bounds.0) < part.first.as_bytes() {
            self.bounds.0 = Bound::Included(row_name(part.first.as_bytes(), FRONT));
        }
        let (file, start) = (&part.file, key_of(&self.bounds.0));
        let number = self.next_section.max(file.section_for(start));
        self.next_section = number + 1;
        if is_behind(
            &row_name(file.separator(number).unwrap_or(start), FRONT),
            &self.bounds.1,
        ) {
            self.part = self.run.parts().len();
        } else if number == file.sections() || !self.reading.wants(file.entry().newest.as_ref()) {
            (self.part, self.next_section) = (self.part + 1, 0);
        } else if self
            .reading
            .wants(file.directory().map(|all| &all.sections[number].newest))
        {
            self.blocks = blocks_of(self.section.insert(file.section_once(number)?), &self.bounds);
        }
        Ok(())
    }

    /// Reads the next wanted blocks that follow each other.
    fn read_ahead(&mut self, section: &Arc<Section>) -> Result<(), StoreError> {
        let is_wanted = |block: &usize| {
            self.reading.wants(section.index.newest.get(*block)) && !self.erased.covers_block(&section.index, *block)
        };
        let first = self.blocks.clone().find(is_wanted);
        self.blocks.start = first.unwrap_or(self.blocks.end);
        if !self.blocks.is_empty() {
            let bytes = match self.reading {
                Reading::Singly | Reading::Salvaged => 0,
                Reading::Streamed | Reading::StreamedAbove(_) => STREAM_BYTES,
            };
            let near = section.blocks_within(&self.blocks, bytes);
            self.blocks.start += near.clone().take_while(is_wanted).count();
            self.ahead = self.file().read(section, near.start..self.blocks.start)?.into_iter();
        }
        Ok(())
    }
}

/// The lowest key that a range with this start can have.
fn key_of(start: &Bound<Vec<u8>>) -> &[u8] {
    match start {
        Bound::Unbounded => &[],
        Bound::Included(name) | Bound::Excluded(name) => cut(name).0,
    }
}

fn blocks_of(Section { index, .. }: &Section, bounds: &Bounds) -> Range<usize> {
    // The first wanted row may lie in the block before the first one that begins behind it.
    let first = index.count_while(|name| is_before(name, &bounds.0)).saturating_sub(1);
    let end = index.count_while(|name| !is_behind(name, &bounds.1));
    first..if is_before(&index.last, &bounds.0) {
        first
    } else {
        end.max(first)
    }
}

/// Whether a block is known to be damaged that may have rows of these keys.
pub(crate) fn has_holes(runs: &[Arc<Run>], range: &KeyRange) -> bool {
    runs.iter()
        .flat_map(|run| run.flawed())
        .any(|part| part.file.has_hole_in(range))
}

/// Whether a name lies before a range that starts here.
fn is_before(name: &[u8], start: &Bound<Vec<u8>>) -> bool {
    match start {
        Bound::Unbounded => false,
        Bound::Included(start) => compare(name, start).is_lt(),
        Bound::Excluded(start) => compare(name, start).is_le(),
    }
}

/// Whether a name lies behind a range that ends here.
fn is_behind(name: &[u8], end: &Bound<Vec<u8>>) -> bool {
    match end {
        Bound::Unbounded => false,
        Bound::Included(end) => compare(name, end).is_gt(),
        Bound::Excluded(end) => compare(name, end).is_ge(),
    }
}
