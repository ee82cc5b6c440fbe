//! The keys of one run, at a cost that does not depend on how many versions they have.

use std::ops::Range;
use std::sync::Arc;

use super::block::{Block, RowSpan};
use super::name::{compare_keys, cut, is_upto};
use super::row::Row;
use super::run::Run;
use crate::key::{Direction, Key, KeyRange};
use crate::store::StoreError;
use crate::time::Timestamp;

/// Stands at one key of a range.
pub(in crate::store) struct KeyCursor {
    run: Arc<Run>,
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
    /// At one of the run's [chains](Run::chains), none of which it has read.
    Chain(Range<usize>),
    End,
}

impl KeyCursor {
    pub(in crate::store) fn new(run: &Arc<Run>, range: &KeyRange, direction: Direction) -> Result<Self, StoreError> {
        let is_forward = direction == Direction::Forward;
        let (first, bound) = if is_forward {
            (Some(range.start()), range.end())
        } else {
            (range.end(), Some(range.start()))
        };
        let mut cursor = Self {
            run: Arc::clone(run),
            is_forward,
            bound: bound.cloned(),
            position: Position::End,
        };
        let (lowest, highest) = run.keys();
        if range.start().as_bytes() <= highest && range.end().is_none_or(|end| lowest < end.as_bytes()) {
            cursor.seek(|key| first.is_none_or(|first| compare_keys(key, first.as_bytes()).is_lt()))?;
            cursor.keep_within_range();
        }
        Ok(cursor)
    }

    /// The key; `None` behind the last one.
    #[inline]
    pub(in crate::store) fn key(&self) -> Option<&[u8]> {
        match &self.position {
            Position::Row { block, span, .. } => Some(block.row_in(*span).key()),
            Position::Chain(blocks) => Some(self.run.index().key(blocks.start)),
            Position::End => None,
        }
    }

    /// What `read` makes of the newest version of its `key` at or below `at`.
    #[inline]
    pub(in crate::store) fn reached<T>(
        &self,
        (key, at): (&[u8], Timestamp),
        read: impl FnOnce(Row<'_>) -> T,
    ) -> Result<Option<T>, StoreError> {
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
                false => (number + 1 < self.run.blocks()).then(|| self.run.index().name(number + 1)),
            };
            let is_newest = !self.is_forward || next().is_none_or(|next| !is_upto(next, key, at));
            if is_newest && row.at() <= at {
                return Ok(Some(read(row)));
            }
        }
        Run::find(std::slice::from_ref(&self.run), (key, at), read)
    }

    /// Moves forward over the keys below `limit` that have a single version, which is a value at or
    /// below `at`, for as long as `take` takes them. It stays within its block.
    #[inline]
    pub(in crate::store) fn take_sole(
        &mut self,
        (at, limit): (Timestamp, Option<&[u8]>),
        mut take: impl FnMut(&[u8], Timestamp, &[u8]) -> bool,
    ) {
        let Position::Row { block, place, span, .. } = &mut self.position else {
            return;
        };
        let limit = limit.into_iter().chain(self.bound.as_ref().map(Key::as_bytes)).min();
        let last_key = block.key(block.rows() - 1);
        let limit = limit.filter(|limit| compare_keys(limit, last_key).is_le());
        let mut row = block.row_in(*span);
        while *place + 1 < block.rows() {
            let next_span = block.span(*place + 1);
            let (next, key, timestamp) = (block.row_in(next_span), row.key(), row.at());
            let is_sole = timestamp <= at
                && compare_keys(key, next.key()).is_ne()
                && limit.is_none_or(|limit| compare_keys(key, limit).is_lt());
            if !is_sole || !row.value().is_some_and(|value| take(key, timestamp, value)) {
                break;
            }
            (*place, *span, row) = (*place + 1, next_span, next);
        }
        self.keep_within_range();
    }

    /// Moves past all versions of its `key`.
    #[inline]
    pub(in crate::store) fn pass(&mut self, key: &[u8]) -> Result<(), StoreError> {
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
        self.keep_within_range();
        Ok(())
    }

    /// Moves to the first key that is not below, or backwards to the last one that is.
    fn seek(&mut self, is_below: impl Fn(&[u8]) -> bool) -> Result<(), StoreError> {
        let Some(number) = self
            .run
            .index()
            .count_while(|name| is_below(cut(name).0))
            .checked_sub(1)
        else {
            return self.leave(0..0);
        };
        self.enter(number)?;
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
        let edge = edge.filter(|edge| *edge < self.run.blocks() && self.is_within(self.run.index().key(*edge)));
        self.position = Position::End;
        edge.and_then(|edge| edge.checked_sub(usize::from(!self.is_forward)))
            .map_or(Ok(()), |next| self.enter(next))
    }

    fn enter(&mut self, number: usize) -> Result<(), StoreError> {
        let chains = &self.run.chains;
        self.position = match chains.get(chains.partition_point(|chain| chain.end <= number)) {
            Some(chain) if chain.start <= number => Position::Chain(chain.clone()),
            _ => {
                let block = self.run.block(number)?;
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
    fn is_within(&self, key: &[u8]) -> bool {
        self.bound
            .as_ref()
            .is_none_or(|bound| compare_keys(key, bound.as_bytes()).is_lt() == self.is_forward)
    }

    #[inline]
    fn keep_within_range(&mut self) {
        if self.key().is_some_and(|key| !self.is_within(key)) {
            self.position = Position::End;
        }
    }
}
