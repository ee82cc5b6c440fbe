//! Pages of answers that are being read. Each page is read in slices, so that a short read does not
//! wait for all long ones before it.

use std::collections::VecDeque;
use std::sync::Arc;

use super::call::{Answer, Caller, Page};
use super::ledger::{AnswerLedger, HeldBytes};
use super::shared::Shared;
use super::snapshot::{Room, Snapshot};
use crate::executor;
use crate::groups::Values;
use crate::limits::{ENTRY_BYTES, PAGE_BYTES_MAX};
use crate::protocol::{Refusal, Reply};
use crate::query::{PageEnd, Query};
use crate::replica::ReplicaState;
use crate::thunk::{Portion, View};
use crate::time::Hlc;

/// A page that is partly read.
#[derive(Debug)]
struct Reading<C> {
    caller: C,
    /// The part of the query that is still to be read.
    rest: Query,
    page: Page,
    /// The bytes of the page so far, which already count as held.
    held: Vec<HeldBytes>,
    bytes: usize,
}

/// The pages that are being read, in the order of their turns.
#[derive(Debug)]
pub(super) struct Pages<C> {
    begun: VecDeque<Reading<C>>,
}

impl<C> Default for Pages<C> {
    fn default() -> Self {
        let begun = VecDeque::new();
        Self { begun }
    }
}

impl<C: Caller> Pages<C> {
    /// Whether there are pages to continue with.
    pub(super) fn are_begun(&self) -> bool {
        !self.begun.is_empty()
    }

    /// Begins to read a snapshot. Returns the answer if one slice is enough.
    pub(super) fn begin<S: ReplicaState>(
        &mut self,
        shared: &Arc<Shared<S>>,
        at: Hlc,
        query: Query,
        caller: C,
    ) -> Option<(C, Answer)> {
        let (found, end) = (executor::Answer::default(), None);
        self.read_on(
            shared,
            Reading {
                caller,
                rest: query,
                page: Page { at, found, end },
                held: Vec::new(),
                bytes: 0,
            },
        )
    }

    /// Reads the next slice of the page that has waited longest. Returns the answer if that was the
    /// last slice.
    pub(super) fn go_on<S: ReplicaState>(&mut self, shared: &Arc<Shared<S>>) -> Option<(C, Answer)> {
        let next = self.begun.pop_front()?;
        self.read_on(shared, next)
    }

    fn read_on<S: ReplicaState>(&mut self, shared: &Arc<Shared<S>>, mut reading: Reading<C>) -> Option<(C, Answer)> {
        if reading.caller.is_gone() {
            // The caller's time is up, and it would not receive the answer.
            return None;
        }
        let (answers, share) = (shared.answers(), reading.caller.share());
        let room = answers.room(share).min(PAGE_BYTES_MAX - reading.bytes);
        let mut room = Room::new(room);
        let slice = match Snapshot::new(shared, reading.page.at).read(&reading.rest, &mut room) {
            Ok(slice) => slice,
            Err(error) => return Some((reading.caller, Answer::Rows(Err(error), HeldBytes::default()))),
        };
        reading.held.push(answers.hold(share, room.taken()));
        reading.bytes += room.taken();
        let is_full = slice.end == Some(PageEnd::default());
        if is_full && reading.page.end.is_none() {
            let refused = refused(answers);
            return Some((reading.caller, refused));
        }
        let is_last = is_full || slice.end.is_none();
        reading.take_in(slice);
        if is_last {
            let held = HeldBytes::together(reading.held);
            return Some((reading.caller, Answer::Rows(Ok(reading.page), held)));
        }
        self.begun.push_back(reading);
        None
    }
}

impl<C> Reading<C> {
    fn take_in(&mut self, slice: Page) {
        let is_within_range = self.page.end.as_ref().is_some_and(|end| end.within.is_some());
        self.page.found.append(slice.found, is_within_range);
        if let Some(end) = &slice.end {
            self.rest = self.rest.behind(end);
        }
        self.page.end = match (self.page.end.take(), slice.end) {
            (Some(before), Some(end)) => Some(before.then(end)),
            (_, end) => end,
        };
    }
}

/// The answer to a caller for whose answer there is no room.
pub(super) fn refused(answers: &AnswerLedger) -> Answer {
    let limit = answers.bytes_max();
    Answer::Reply(Reply::Refused(Refusal::AnswersWait { limit }))
}

/// The first page of a query and its size, from [the pages](Values::page_bytes) of its groups.
pub(super) fn gathered(at: Hlc, query: &Query, values: &Values) -> (Page, usize) {
    let (mut found, mut bytes, mut within) = (executor::Answer::default(), 0, None);
    for key in &query.keys {
        if bytes >= Values::page_bytes(query) {
            break;
        }
        let entry = values.get(key).map(|value| (key.clone(), value));
        bytes += entry.as_ref().map_or(ENTRY_BYTES, Values::weight_of);
        found.keys.push(entry.map(|(_, value)| value));
    }
    for scan in &query.ranges {
        if bytes >= Values::page_bytes(query) {
            break;
        }
        let (range, mut entries, mut taken) = (scan.range.of_users(), Vec::new(), bytes);
        for entry in values.scan(&range, Portion::of_entries(scan.limit), scan.direction) {
            taken += Values::weight_of(&entry);
            within = (taken >= Values::page_bytes(query) && entries.len() + 1 < scan.limit)
                .then(|| (entry.0.clone(), entries.len() + 1));
            entries.push(entry);
            if within.is_some() {
                break;
            }
        }
        // Each group has counted up to the limit by itself.
        bytes += values.within(&range).iter().map(Values::weight_of).sum::<usize>();
        found.ranges.push(entries);
    }
    let (keys, ranges) = (found.keys.len(), found.ranges.len() - usize::from(within.is_some()));
    let end = (keys + ranges < query.parts()).then_some(PageEnd { keys, ranges, within });
    (Page { at, found, end }, bytes)
}
