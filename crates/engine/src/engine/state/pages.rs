//! The parts that groups give to a page, and the page that a front makes of them.

use super::shared::Shared;
use super::snapshot::Snapshot;
use crate::engine::call::{Answer, Page};
use crate::engine::quota::ledger::AnswerLedger;
use crate::executor::{Pager, SnapshotError, is_readable};
use crate::replica::ReplicaState;
use plimsoll_core::feed::keys::Kind;
use plimsoll_core::groups::{Unread, Values};
use plimsoll_core::id::GroupId;
use plimsoll_core::query::Query;
use plimsoll_core::time::Hlc;
use plimsoll_protocol::{Refusal, Reply};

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
    let (state, layout) = (shared.group(group)?, shared.pipeline().layout_at(at)?);
    let map = layout.map();
    let snapshot = Snapshot::new(&state, at);
    if pager.is_for_client() {
        snapshot.for_client(query);
    }
    let shows = |key: &_| map.owner(key) == group && (is_readable(key) || Kind::of(key) == Some(Kind::Tracker));
    let part = pager.part(&snapshot, query, shows);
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
