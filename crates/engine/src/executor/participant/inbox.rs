//! What other groups have given for the records that a replica has not applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use plimsoll_core::codec;
use plimsoll_core::groups::{Contribution, Given, Note};
use plimsoll_core::id::GroupId;
use plimsoll_core::key::Value;
use plimsoll_core::time::Timestamp;

/// So many large contributions are put together at once. Later ones are asked for again.
const IN_PIECES_MAX: usize = 2;

#[derive(Debug, Default)]
pub(super) struct Inbox {
    whole: BTreeMap<Timestamp, Vec<(GroupId, Given)>>,
    bytes: usize,
    /// By record and giver: the hash of the whole, and its pieces so far.
    pieces: BTreeMap<(Timestamp, GroupId), (u64, Pieces)>,
}

type Pieces = BTreeMap<usize, Value>;

impl Inbox {
    pub(super) fn of(&self, at: Timestamp) -> &[(GroupId, Given)] {
        self.whole.get(&at).map_or(&[], Vec::as_slice)
    }

    /// Keeps the latest word of `giver`. The record that `is_first` always has room.
    pub(super) fn add(&mut self, giver: GroupId, (at, given): (Timestamp, Given), bytes_max: usize, is_first: bool) {
        // A replica that is far behind needs the early ones first.
        while self.bytes >= bytes_max
            && let Some(last) = self.whole.last_entry().filter(|last| *last.key() > at)
        {
            self.bytes -= weight(&last.remove());
        }
        let has_room = self.bytes < bytes_max || is_first;
        let Some(given) = self
            .assemble((at, giver), given)
            .filter(|given| has_room && *given != Given::Forgotten)
        else {
            return;
        };
        let received = self.whole.entry(at).or_default();
        match received.iter_mut().find(|(known, _)| *known == giver) {
            Some((_, known)) if given.replaces(known) => self.bytes -= std::mem::replace(known, given.clone()).weight(),
            Some(_) => return,
            None => received.push((giver, given.clone())),
        }
        self.bytes += given.weight();
    }

    /// Puts what `complete` makes of the start values for a record in their place, or drops them.
    pub(super) fn complete(&mut self, at: Timestamp, complete: impl Fn(&Contribution) -> Option<Contribution>) {
        let Some(received) = self.whole.get_mut(&at) else {
            return;
        };
        self.bytes -= weight(received);
        received.retain_mut(|(_, given)| {
            if !given.is_start() {
                return true;
            }
            let Some(completed) = given.contribution().and_then(&complete) else {
                return false;
            };
            *given = Given::Present(Arc::new(completed));
            true
        });
        self.bytes += weight(received);
    }

    fn assemble(&mut self, of: (Timestamp, GroupId), given: Given) -> Option<Given> {
        let Some(Note::Piece {
            hash,
            index,
            count,
            bytes,
        }) = given.note()
        else {
            return Some(given);
        };
        let (known, pieces) = self.pieces.entry(of).or_default();
        if std::mem::replace(known, *hash) != *hash {
            pieces.clear();
        }
        pieces.insert(*index, bytes.clone());
        if pieces.len() < *count {
            if self.pieces.len() > IN_PIECES_MAX {
                self.pieces.pop_last();
            }
            return None;
        }
        let (_, pieces) = self.pieces.remove(&of)?;
        codec::decode_verified(&Vec::from_iter(pieces.values().map(Value::as_bytes)).concat()).ok()
    }

    pub(super) fn pass(&mut self, is_applied: impl Fn(Timestamp) -> bool) {
        while let Some(first) = self.whole.first_entry().filter(|first| is_applied(*first.key())) {
            self.bytes -= weight(&first.remove());
        }
        self.pieces.retain(|(at, _), _| !is_applied(*at));
    }
}

fn weight(received: &[(GroupId, Given)]) -> usize {
    received.iter().map(|(_, given)| given.weight()).sum()
}
