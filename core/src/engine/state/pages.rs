//! Pages of answers that are being read. Each page is read in slices, so that a short read does not
//! wait for all long ones before it.

use std::collections::VecDeque;
use std::sync::Arc;

use super::shared::Shared;
use super::snapshot::Snapshot;
use crate::engine::call::{Answer, Caller, Page};
use crate::engine::messages::{Done, Question};
use crate::engine::quota::ledger::{AnswerLedger, HeldBytes};
use crate::executor::{self, Pager, SnapshotError, is_readable};
use crate::groups::{Unread, Values};
use crate::id::GroupId;
use crate::limits::PAGE_BYTES_MAX;
use crate::protocol::{Refusal, Reply};
use crate::query::{PageEnd, Query};
use crate::replica::ReplicaState;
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

/// The answer to a caller for whose answer there is no room.
pub(crate) fn refused(answers: &AnswerLedger) -> Answer {
    let limit = answers.bytes_max();
    Answer::Reply(Reply::Refused(Refusal::AnswersWait { limit }))
}

/// A group's part of a page for a front, from a snapshot that it has applied. None if the group has
/// moved away or has failed, and the front then asks another member.
pub(crate) fn part_of<S: ReplicaState>(
    shared: &Shared<S>,
    (group, at): (GroupId, Hlc),
    query: &Query,
    pager: Pager,
) -> Option<Result<Values, Unread>> {
    let (state, map) = (shared.group(group)?, shared.layout()?.map());
    let snapshot = Snapshot::new(&state, at);
    if pager.is_for_client() {
        snapshot.for_client(query);
    }
    let part = pager.part(&snapshot, query, |key| map.owner(key) == group && is_readable(key));
    match snapshot.checked(part) {
        Ok(part) => Some(Ok(part)),
        Err(SnapshotError::Collected { oldest, .. }) => Some(Err(Unread::Collected(oldest))),
        Err(SnapshotError::Failed) => None,
    }
}

/// The first page of a query and its size, from the parts of its groups, in at most `room` bytes.
pub(crate) fn merged(at: Hlc, query: &Query, parts: &Values, room: usize) -> (Page, usize) {
    let mut pager = Pager::of_groups(query, None).within(room);
    let (found, end) = pager.merge(parts, query);
    (Page { at, found, end }, pager.taken())
}
