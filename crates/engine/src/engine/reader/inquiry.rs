//! What a front asks the member of a group beside rows, and how that member's reader answers.
//!
//! The member answers at once from what it has evaluated, and keeps nothing for the front. So the
//! front can put its next question to any member.

use std::collections::VecDeque;

use super::watches::seek_in_group;
use crate::engine::messages::Report;
use crate::engine::state::shared::Shared;
use crate::executor::{Changes, ChangesQuery, Search, SnapshotError, Sought, Status};
use crate::replica::ReplicaState;
use plimsoll_core::codec;
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::id::{GroupId, TransactionId};
use plimsoll_core::key::Value;
use plimsoll_core::limits::CHANGES_WALKS_MAX;
use plimsoll_protocol::host::News;
use plimsoll_protocol::message::ReadId;
use plimsoll_store::StoreError;

/// A question to one group.
#[derive(Clone, Debug, Encode, Decode)]
pub(crate) enum Inquiry {
    Changes(ChangesQuery),
    Status(TransactionId),
    /// Keep the following changes at hand.
    AnnounceWatch,
}

/// Its answer.
#[derive(Debug, Encode, Decode)]
pub(crate) enum Finding {
    Changes(Result<Changes, SnapshotError>),
    Status(Status),
    WatchAnnounced,
}

/// The searches for other fronts that take several steps, in the order of their turns.
#[derive(Debug, Default)]
pub(crate) struct Inquiries(VecDeque<(GroupId, ReadId, Search)>);

impl Inquiries {
    pub(crate) fn are_begun(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns the answer, if one step is enough. A question that is not understood gets none.
    pub(crate) fn begin<S: ReplicaState>(
        &mut self,
        shared: &Shared<S>,
        (group, id): (GroupId, ReadId),
        question: &Value,
    ) -> Result<Option<Report>, StoreError> {
        let is_same = |(of, known, _): &(_, ReadId, _)| (*of, ReadId { at: id.at, ..*known }) == (group, id);
        // If the group has moved away, the front asks another member.
        let Some(state) = shared.group(group) else {
            return Ok(None);
        };
        Ok(match codec::decode_plain(question.as_bytes()) {
            Ok(Inquiry::Status(asked)) => Some(report(group, id, &Finding::Status(state.noted_status(asked)?))),
            Ok(Inquiry::AnnounceWatch) => {
                state.read().executor().keep_changes();
                Some(report(group, id, &Finding::WatchAnnounced))
            }
            Ok(Inquiry::Changes(query)) if !self.0.iter().any(is_same) => {
                self.seek(shared, (group, id, Search::new(query)))
            }
            Ok(Inquiry::Changes(_)) | Err(_) => None,
        })
    }

    /// Takes the search that has waited longest one step further.
    pub(crate) fn go_on<S: ReplicaState>(&mut self, shared: &Shared<S>) -> Option<Report> {
        let next = self.0.pop_front()?;
        self.seek(shared, next)
    }

    fn seek<S: ReplicaState>(
        &mut self,
        shared: &Shared<S>,
        (group, id, search): (GroupId, ReadId, Search),
    ) -> Option<Report> {
        let (state, query) = (shared.group(group)?, search.query().clone());
        let found = match seek_in_group(&state, id.at, search) {
            Ok(Sought::Searching(search)) if self.0.len() < CHANGES_WALKS_MAX => {
                self.0.push_back((group, id, search));
                return None;
            }
            Ok(Sought::Searching(_)) => Ok(Changes::none(query.after)),
            Ok(Sought::Found(found)) => {
                // If another group is behind, the front asks for some of these again.
                if found.upto > query.after {
                    state.read().executor().keep_answer(&query, found.clone());
                }
                Ok(found)
            }
            // The front asks another member.
            Err(SnapshotError::Failed) => return None,
            Err(collected) => Err(collected),
        };
        Some(report(group, id, &Finding::Changes(found)))
    }
}

fn report(group: GroupId, id: ReadId, finding: &Finding) -> Report {
    Report::of(group, News::Informed(id, codec::plain_value(finding)))
}
