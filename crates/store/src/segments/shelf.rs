//! The durable part of a log, for other threads than the one that writes it.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::super::StoreError;
use super::segment::Segment;
use plimsoll_core::codec;
use plimsoll_core::encoding::Decode;

/// Copies of the segments. A segment may be recycled while it is read, which its checksums show.
#[derive(Debug, Default)]
pub struct Shelf(Mutex<Shown>);

#[derive(Debug, Default)]
struct Shown {
    segments: VecDeque<Segment>,
    /// The number of the last segment that is damaged.
    damaged: Option<u64>,
}

impl Shelf {
    fn shown(&self) -> MutexGuard<'_, Shown> {
        // Each change leaves segments that were durable.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn show(&self, segments: &VecDeque<Segment>) {
        let (shown, first) = (&mut *self.shown(), segments.front().map_or(0, Segment::number));
        while shown
            .segments
            .pop_front_if(|segment| segment.number() < first)
            .is_some()
        {}
        shown.damaged.take_if(|damaged| *damaged < first);
        for (place, segment) in segments.iter().enumerate().skip(shown.segments.len().saturating_sub(1)) {
            match shown.segments.get_mut(place) {
                Some(copy) => copy.follow(segment),
                None => shown.segments.push_back(segment.clone()),
            }
        }
    }

    /// The number of the last segment that is known to be damaged.
    pub fn damaged(&self) -> Option<u64> {
        self.shown().damaged
    }

    /// How many entries are durable.
    pub fn end(&self) -> u64 {
        self.shown().segments.back().map_or(0, Segment::end)
    }

    /// The first segment that has entries from this number on.
    fn segment_from(&self, entry: u64) -> Option<Segment> {
        self.shown()
            .segments
            .iter()
            .find(|segment| segment.end() > entry.max(segment.first()))
            .cloned()
    }

    pub(super) fn on_failed(&self, segment: &Segment, error: &StoreError) {
        let mut shown = self.shown();
        if shown.segments.iter().any(|kept| kept.number() == segment.number()) && shown.damaged < Some(segment.number())
        {
            tracing::warn!(
                damage = error.finding(),
                "the log is damaged; replacing that segment, so keep the node running"
            );
            shown.damaged = Some(segment.number());
        }
    }

    /// Shows the durable ones of these entries. Returns `None` if one is dropped or damaged.
    pub fn read<E: Decode<()>>(&self, mut entries: Range<u64>, mut visit: impl FnMut(E)) -> Option<()> {
        while let Some(segment) = self.segment_from(entries.start).filter(|_| !entries.is_empty()) {
            let mut is_whole = segment.first() <= entries.start;
            let read = segment.read(
                entries.start,
                (entries.end - entries.start) as usize,
                &mut |_, bytes| {
                    is_whole &= codec::decode_plain(bytes).map(&mut visit).is_ok();
                    Ok(())
                },
            );
            read.inspect_err(|error| self.on_failed(&segment, error))
                .ok()
                .filter(|()| is_whole)?;
            entries.start = segment.end();
        }
        Some(())
    }

    /// Checks some entries from this number on. Returns the next number, and the bytes read.
    pub fn scrub(&self, from: u64) -> Option<(u64, u64)> {
        let segment = self.segment_from(from)?;
        let read = segment.scrub(from.max(segment.first()));
        Some(
            read.inspect_err(|error| self.on_failed(&segment, error))
                .unwrap_or((segment.end(), 0)),
        )
    }
}
