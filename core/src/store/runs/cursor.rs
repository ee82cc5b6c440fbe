//! Rows of several runs, in one order.

use std::ops::{Bound, Range};
use std::sync::Arc;
use std::vec;

use super::block::{Block, RowSpan};
use super::name::{FRONT, compare, row_name};
use super::row::Row;
use super::run::Run;
use crate::key::KeyRange;
use crate::store::StoreError;
use crate::time::Hlc;

/// How many bytes are read at once when everything is read once.
const STREAM_BYTES: u64 = 256 << 10;

/// Two names. The rows between them are read.
pub(in crate::store) type Bounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// All names.
pub(in crate::store) const ALL: Bounds = (Bound::Unbounded, Bound::Unbounded);

/// The names of all rows of these keys.
pub(in crate::store) fn bounds_of(range: &KeyRange) -> Bounds {
    let start = row_name(range.start().as_bytes(), FRONT);
    let end = range.end().map(|end| row_name(end.as_bytes(), FRONT));
    (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded))
}

/// How blocks are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum Reading {
    /// Many at once, and not kept.
    Streamed,
    /// The same, without the blocks that have nothing above this time.
    StreamedAbove(Hlc),
    /// One by one, and not kept, passing over damaged ones.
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
pub(in crate::store) struct Rows {
    cursors: Vec<Cursor>,
    /// The places of the cursors that stand at a row. The last one stands at the next row of all.
    order: Vec<usize>,
}

impl Rows {
    pub(in crate::store) fn new(runs: &[Arc<Run>], bounds: &Bounds, reading: Reading) -> Result<Self, StoreError> {
        let (cursors, order) = (Vec::with_capacity(runs.len()), Vec::with_capacity(runs.len()));
        let mut rows = Self { cursors, order };
        for run in runs.iter().filter(|run| reading.wants(run.entry().newest.as_ref())) {
            rows.order.push(rows.cursors.len());
            rows.cursors.push(Cursor::new(Arc::clone(run), bounds.clone(), reading));
            rows.advance()?;
        }
        Ok(rows)
    }

    /// The next row; none behind the last one.
    #[inline]
    pub(in crate::store) fn peek(&self) -> Option<Row<'_>> {
        Some(self.cursors[*self.order.last()?].row())
    }

    /// Moves past the next row.
    #[inline]
    pub(in crate::store) fn advance(&mut self) -> Result<(), StoreError> {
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
    /// Blocks that are not read yet.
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
    fn new(run: Arc<Run>, bounds: Bounds, reading: Reading) -> Self {
        Self {
            blocks: blocks_of(&run, &bounds),
            run,
            bounds,
            reading,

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

    fn next_block(&mut self) -> Result<Option<Block>, StoreError> {
        if self.reading == Reading::Salvaged {
            let mut read = self.blocks.by_ref().map(|number| self.run.read(number..number + 1));
            return Ok(read
                .find(|read| !read.as_ref().is_err_and(StoreError::is_damage))
                .transpose()?
                .and_then(|mut one| one.pop()));
        }
        if self.ahead.len() == 0 {
            self.read_ahead()?;
        }
        Ok(self.ahead.next())
    }

    /// Reads the next wanted blocks that follow each other.
    fn read_ahead(&mut self) -> Result<(), StoreError> {
        let is_wanted = |block: &usize| self.reading.wants(self.run.index().newest.get(*block));
        let first = self.blocks.clone().find(is_wanted);
        self.blocks.start = first.unwrap_or(self.blocks.end);
        if !self.blocks.is_empty() {
            let near = self.run.blocks_within(&self.blocks, STREAM_BYTES);
            let end = near.start + near.clone().take_while(is_wanted).count();
            self.ahead = self.run.read(near.start..end)?.into_iter();
            self.blocks.start = end;
        }
        Ok(())
    }
}

fn blocks_of(run: &Run, bounds: &Bounds) -> Range<usize> {
    // The first wanted row may lie in the block before the first one that begins behind it.
    let first = run
        .index()
        .count_while(|name| is_before(name, &bounds.0))
        .saturating_sub(1);
    let end = run.index().count_while(|name| !is_behind(name, &bounds.1));
    first..if is_before(&run.index().last, &bounds.0) {
        first
    } else {
        end.max(first)
    }
}

/// Whether a block is known to be damaged that may have rows of these keys.
pub(in crate::store) fn has_holes(runs: &[Arc<Run>], range: &KeyRange) -> bool {
    runs.iter()
        .any(|run| run.has_hole_in(blocks_of(run, &bounds_of(range))))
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
