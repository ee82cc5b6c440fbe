//! The keys of one run, at a cost that does not depend on how many versions they have.

use std::ops::Range;
use std::sync::Arc;

use super::block::{BLOCK_BYTES, Block, RowSpan};
use super::file::RunFile;
use super::name::{compare_keys, cut, is_upto, precedes};
use super::run::{Part, Run};
use super::section::Section;
use crate::chain::Version;
use crate::{Portion, StoreError};
use plimsoll_core::key::{Direction, Key, KeyRange, Value};
use plimsoll_core::time::Timestamp;
use plimsoll_core::transaction::Versioned;

/// A scan copies so many entries. Later ones share the memory of their blocks, of
/// which the scan then returns most rows anyway.
const COPIED_ENTRIES: usize = 8;

/// A larger block ends with a long value, which the short ones must not keep in memory.
const SHARED_BLOCK_BYTES_MAX: usize = 2 * BLOCK_BYTES;

/// Stands at one key of a range.
pub(crate) struct KeyCursor {
    file: Arc<RunFile>,
    section: Arc<Section>,
    /// The rest of the range, if the run goes on beyond that section.
    rest: Option<Box<(Arc<Run>, KeyRange)>>,
    is_forward: bool,
    /// The bound of the range towards which it moves.
    bound: Option<Key>,
    position: Position,
}

enum Position {
    /// At the version of a key that comes first in its direction.
    Row {
        number: usize,
        block: Block,
        place: usize,
        span: RowSpan,
    },
    /// At one of the section's [chains](Section::chains), none of which it has read.
    Chain(Range<usize>),
    End,
}

impl KeyCursor {
    /// A cursor at the first key that the run has of a range, if it has any.
    pub(crate) fn new(run: &Arc<Run>, range: &KeyRange, direction: Direction) -> Result<Option<Self>, StoreError> {
        let Some(mut cursor) = Self::in_first_section(run, range, direction == Direction::Forward)? else {
            return Ok(None);
        };
        cursor.keep_going()?;
        Ok(Some(cursor).filter(|cursor| cursor.key().is_some()))
    }

    #[inline(always)]
    fn in_first_section(run: &Arc<Run>, range: &KeyRange, is_forward: bool) -> Result<Option<Self>, StoreError> {
        let parts = run.parts_within(range);
        let Some((Part { file, first }, others)) = (if is_forward {
            parts.split_first()
        } else {
            parts.split_last()
        }) else {
            return Ok(None);
        };
        let (start, end) = (range.start().max(first), range.end());
        let (number, rest) = if is_forward {
            let number = file.section_for(start.as_bytes());
            let next = file
                .separator(number + 1)
                .or(others.first().map(|next| next.first.as_bytes()));
            (number, next.map(|next| range.within(&KeyRange::from(Key::new(next)))))
        } else {
            let number = end.map_or(file.sections() - 1, |end| {
                let number = file.section_for(end.as_bytes());
                number - usize::from(file.separator(number) == Some(end.as_bytes()))
            });
            let within = file.separator(number).filter(|lowest| *lowest > start.as_bytes());
            let lowest = within.or(others.last().map(|_| first.as_bytes()));
            (
                number,
                lowest.map(|lowest| KeyRange::new(range.start().clone(), Key::new(lowest))),
            )
        };
        let (from, bound) = if is_forward {
            (Some(start), end)
        } else {
            (end, Some(start))
        };
        let mut cursor = Self {
            file: Arc::clone(file),
            section: file.section(number)?.into_owned(),
            rest: rest
                .filter(|rest| !rest.is_empty())
                .map(|rest| Box::new((Arc::clone(run), rest))),
            is_forward,
            bound: bound.cloned(),
            position: Position::End,
        };
        cursor.seek(|key| from.is_none_or(|from| compare_keys(key, from.as_bytes()).is_lt()))?;
        Ok(Some(cursor))
    }

    /// Ends at the bound, and goes on from the end of a section to the next that has a key.
    #[inline(always)]
    fn keep_going(&mut self) -> Result<(), StoreError> {
        self.keep_within_range();
        match self.position {
            Position::End if self.rest.is_some() => self.enter_rest(),
            _ => Ok(()),
        }
    }

    #[cold]
    fn enter_rest(&mut self) -> Result<(), StoreError> {
        while let Some(rest) = self.rest.take_if(|_| matches!(self.position, Position::End))
            && let Some(next) = Self::in_first_section(&rest.0, &rest.1, self.is_forward)?
        {
            *self = next;
            self.keep_within_range();
        }
        Ok(())
    }

    /// The key; `None` behind the last one.
    #[inline]
    pub(crate) fn key(&self) -> Option<&[u8]> {
        match &self.position {
            Position::Row { block, span, .. } => Some(block.row_in(*span).key()),
            Position::Chain(blocks) => Some(self.section.index.key(blocks.start)),
            Position::End => None,
        }
    }

    /// The newest version of its `key` at or below `at`.
    #[inline]
    pub(crate) fn reached(&self, (key, at): (&[u8], Timestamp)) -> Result<Option<Version>, StoreError> {
        if let Position::Row {
            number,
            block,
            place,
            span,
        } = &self.position
        {
            let row = block.row_in(*span);
            let next = || match place + 1 < block.rows() {
                true => Some(block.row(place + 1).name),
                false => (number + 1 < self.section.blocks()).then(|| self.section.index.name(number + 1)),
            };
            let is_newest = !self.is_forward || next().is_none_or(|next| !is_upto(next, key, at));
            if is_newest && row.at() <= at {
                return Ok(Some(block.version(*span)));
            }
        }
        let found = self.file.find(&self.section, (key, at))?;
        Ok(found.map(|(block, row)| block.version(block.span(row))))
    }

    /// Moves over the keys before `limit` that have a single version, which is a value at or below
    /// `at`, and adds them to `entries`. It stays within its block and `portion`, and returns the
    /// bytes that it has added.
    #[inline]
    pub(crate) fn take_sole(
        &mut self,
        (at, limit): (Timestamp, Option<&[u8]>),
        portion: Portion,
        entries: &mut Vec<(Key, Versioned)>,
    ) -> usize {
        let direction = self.direction();
        let (is_forward, bound) = (self.is_forward, self.bound.as_ref());
        let Position::Row { block, place, span, .. } = &mut self.position else {
            return 0;
        };
        let is_wanted =
            |key: &[u8]| limit.is_none_or(|limit| precedes(key, limit, direction)) && is_within(key, bound, is_forward);
        let (last, step) = if is_forward { (block.rows() - 1, 1) } else { (0, -1) };
        let are_all_wanted = is_wanted(block.key(last));
        let shared_from = if block.bytes() <= SHARED_BLOCK_BYTES_MAX {
            COPIED_ENTRIES
        } else {
            usize::MAX
        };
        let count = portion.entries.min(place.abs_diff(last));
        let (mut own_place, mut own_span) = (*place, *span);
        let (mut row, mut bytes) = (block.row_in(own_span), 0);
        for _ in 0..count {
            let next_place = own_place.wrapping_add_signed(step);
            let next_span = match is_forward {
                true => block.span_after(own_place, own_span),
                false => block.span(next_place),
            };
            let (next, key, timestamp) = (block.row_in(next_span), row.key(), row.at());
            // Neighbours nearly always differ in their last bytes.
            let is_repeated = key.last_chunk::<8>() == next.key().last_chunk() && key == next.key();
            if is_repeated || timestamp > at || bytes >= portion.bytes || !(are_all_wanted || is_wanted(key)) {
                break;
            }
            // Backwards the bound may only be that of a part, and `pass` goes on to the next one.
            if !is_forward && !are_all_wanted && !is_within(next.key(), bound, is_forward) {
                break;
            }
            let Some(value) = row.value() else { break };
            bytes += key.len() + value.len();
            let (key, value) = match entries.len() >= shared_from {
                true => (block.shared_key(own_span), block.shared_value(own_span)),
                false => (Key::new(key), Value::new(value)),
            };
            entries.push((key, Versioned { timestamp, value }));
            (own_place, own_span, row) = (next_place, next_span, next);
        }
        (*place, *span) = (own_place, own_span);
        self.keep_within_range();
        bytes
    }

    /// Moves past all versions of its `key`.
    #[inline]
    pub(crate) fn pass(&mut self, key: &[u8]) -> Result<(), StoreError> {
        let is_forward = self.is_forward;
        let is_below = |other: &[u8]| {
            if is_forward {
                compare_keys(other, key).is_le()
            } else {
                compare_keys(other, key).is_lt()
            }
        };
        // The next row, and then the next block, are far likelier than anything beyond.
        for attempt in 0.. {
            match &self.position {
                Position::Chain(blocks) => self.leave(blocks.clone())?,
                Position::Row { place, .. } if attempt == 0 => self.stand_beside(place + usize::from(is_forward))?,
                Position::Row { block, .. } if attempt < 3 => {
                    self.stand_beside(block.count_while(|name| is_below(cut(name).0)))?
                }
                _ => self.seek(is_below)?,
            }
            if self.key().is_none_or(|next| compare_keys(next, key).is_ne()) {
                break;
            }
        }
        self.keep_going()
    }

    /// Moves to the first key that is not below, or backwards to the last one that is.
    fn seek(&mut self, is_below: impl Fn(&[u8]) -> bool) -> Result<(), StoreError> {
        let Some(number) = self
            .section
            .index
            .count_while(|name| is_below(cut(name).0))
            .checked_sub(1)
        else {
            return self.leave(0..0);
        };
        self.enter(number, None)?;
        match &self.position {
            Position::Row { block, .. } => self.stand_beside(block.count_while(|name| is_below(cut(name).0))),
            Position::Chain(blocks) if self.is_forward => self.leave(blocks.clone()),
            _ => Ok(()),
        }
    }

    /// Moves to the row behind the first `rows` of its block, or backwards to the last of them.
    #[inline]
    fn stand_beside(&mut self, rows: usize) -> Result<(), StoreError> {
        let Position::Row {
            number,
            block,
            place,
            span,
        } = &mut self.position
        else {
            return Ok(());
        };
        let own = *number..*number + 1;
        match rows
            .checked_sub(usize::from(!self.is_forward))
            .filter(|next| *next < block.rows())
        {
            Some(next) => (*place, *span) = (next, block.span(next)),
            None => self.leave(own)?,
        }
        Ok(())
    }

    /// Moves past these blocks. The next one is read only if it may have keys of the range.
    fn leave(&mut self, blocks: Range<usize>) -> Result<(), StoreError> {
        let edge = Some(if self.is_forward { blocks.end } else { blocks.start });
        let edge = edge.filter(|edge| *edge < self.section.blocks() && self.is_within(self.section.index.key(*edge)));
        let direction = self.direction();
        self.position = Position::End;
        edge.and_then(|edge| edge.checked_sub(usize::from(!self.is_forward)))
            .map_or(Ok(()), |next| {
                self.enter(next, (!blocks.is_empty()).then_some(direction))
            })
    }

    fn enter(&mut self, number: usize, scan: Option<Direction>) -> Result<(), StoreError> {
        let chains = &self.section.chains;
        self.position = match chains.get(chains.partition_point(|chain| chain.end <= number)) {
            Some(chain) if chain.start <= number => Position::Chain(chain.clone()),
            _ => {
                let block = self.file.block(&self.section, number, scan)?;
                let place = if self.is_forward { 0 } else { block.rows() - 1 };
                Position::Row {
                    number,
                    span: block.span(place),
                    block,
                    place,
                }
            }
        };
        Ok(())
    }

    #[inline]
    fn direction(&self) -> Direction {
        match self.is_forward {
            true => Direction::Forward,
            false => Direction::Backward,
        }
    }

    #[inline]
    fn is_within(&self, key: &[u8]) -> bool {
        is_within(key, self.bound.as_ref(), self.is_forward)
    }

    #[inline]
    fn keep_within_range(&mut self) {
        if self.key().is_some_and(|key| !self.is_within(key)) {
            self.position = Position::End;
        }
    }
}

/// Whether a scan towards this bound of its range has not left the range at `key`.
#[inline]
fn is_within(key: &[u8], bound: Option<&Key>, is_forward: bool) -> bool {
    bound.is_none_or(|bound| compare_keys(key, bound.as_bytes()).is_lt() == is_forward)
}
