//! Pages of answers that are being read. Each page is read in slices, so that a short read does not
//! wait for all long ones before it.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::engine::call::{Answer, Caller, Page};
use crate::engine::messages::{Done, Question};
use crate::engine::quota::ledger::HeldBytes;
use crate::engine::state::pages::refused;
use crate::engine::state::shared::Shared;
use crate::engine::state::snapshot::Snapshot;
use crate::executor::{self, Pager};
use crate::replica::ReplicaState;
use plimsoll_core::limits::PAGE_BYTES_MAX;
use plimsoll_core::query::{PageEnd, Query};
use plimsoll_core::time::Hlc;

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
pub(crate) struct Pages<C> {
    begun: VecDeque<Reading<C>>,
    /// Whether its thread may wait for the disk.
    pub(crate) may_wait: bool,
}

impl<C: Caller> Pages<C> {
    pub(crate) fn new(may_wait: bool) -> Self {
        let begun = VecDeque::new();
        Self { begun, may_wait }
    }

    /// Whether there are pages to continue with.
    pub(crate) fn are_begun(&self) -> bool {
        !self.begun.is_empty()
    }

    /// Begins to read a snapshot. Returns the answer if one slice is enough.
    pub(crate) fn begin<S: ReplicaState>(
        &mut self,
        shared: &Arc<Shared<S>>,
        at: Hlc,
        query: Query,
        caller: C,
    ) -> Option<Done<C>> {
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
    pub(crate) fn go_on<S: ReplicaState>(&mut self, shared: &Arc<Shared<S>>) -> Option<Done<C>> {
        let next = self.begun.pop_front()?;
        self.read_on(shared, next)
    }

    fn read_on<S: ReplicaState>(&mut self, shared: &Arc<Shared<S>>, mut reading: Reading<C>) -> Option<Done<C>> {
        if reading.caller.is_gone() {
            // The caller's time is up, and it would not receive the answer.
            return None;
        }
        let (answers, share) = (shared.answers(), reading.caller.share());
        let room = answers.room(share).min(PAGE_BYTES_MAX - reading.bytes);
        let mut pager = Pager::slice(reading.page.at, room);
        let read = || Snapshot::new(shared, reading.page.at).read(&reading.rest, &mut pager);
        let slice = match shared.pipeline().unless_cold(!self.may_wait, read) {
            Some(Ok(slice)) => slice,
            Some(Err(error)) => {
                return Some(Done::Answer(
                    reading.caller,
                    Answer::Rows(Err(error), HeldBytes::default()),
                ));
            }
            // The page ends here, and the caller asks for the next one.
            None if reading.page.end.is_some() => return Some(reading.into_answer()),
            None => {
                let (at, query, caller) = (reading.page.at, reading.rest, reading.caller);
                return Some(Done::Cold(Question::Read { at, query, caller }));
            }
        };
        reading.held.push(answers.hold(share, pager.taken()));
        reading.bytes += pager.taken();
        let is_full = slice.end == Some(PageEnd::default());
        if is_full && reading.page.end.is_none() {
            return Some(Done::Answer(reading.caller, refused(answers)));
        }
        let is_last = is_full || slice.end.is_none();
        reading.take_in(slice);
        if is_last {
            return Some(reading.into_answer());
        }
        self.begun.push_back(reading);
        None
    }
}

impl<C> Reading<C> {
    fn into_answer(self) -> Done<C> {
        Done::Answer(self.caller, Answer::Rows(Ok(self.page), HeldBytes::together(self.held)))
    }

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
