//! One member's vote on the decree that ends the epoch: the acceptor of single-decree Paxos.
//!
//! These are steps 1 and 3 of `docs/internals/protocol.md#epoch-changes`. The acceptor decides only
//! what may be promised and accepted. Two things are left to the caller. The acceptor's state must
//! be durable before any node is told of it. And a decree may be accepted only where the streams up
//! to its cut are held.

use super::decree::{Ballot, Decree};
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::record::Skip;

/// What a member has promised and accepted for the end of one epoch. All of it must be durable
/// before any node is told of it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Acceptor {
    /// The highest ballot promised; [`Ballot::ZERO`] if none. With a promise, the epoch is fenced
    /// here.
    pub promised: Ballot,
    /// The decree accepted with the highest ballot.
    pub accepted: Option<(Ballot, Decree)>,
    /// The lowest record that any proposer wanted to skip. The member evaluates nothing at or above
    /// it before the epoch has ended.
    pub waits_before: Option<Skip>,
}

/// The member has promised a higher ballot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outbid(pub Ballot);

impl Acceptor {
    /// Nothing promised.
    pub const fn new() -> Self {
        Self {
            promised: Ballot::ZERO,
            accepted: None,
            waits_before: None,
        }
    }

    /// Whether a ballot was promised, which means that the epoch is fenced here.
    pub fn is_fenced(&self) -> bool {
        self.promised > Ballot::ZERO
    }

    /// Promises `ballot`. If there is a record to `skip`, the member also promises to evaluate
    /// nothing at or above it before the epoch has ended. The same ballot may be promised again.
    ///
    /// # Errors
    ///
    /// The member has promised a higher ballot. Nothing changes.
    ///
    /// # Panics
    ///
    /// Panics if `ballot` passes `promised` but lies below `accepted`. No method leaves the fields
    /// in such a state.
    pub fn prepare(&mut self, ballot: Ballot, skip: Option<Skip>) -> Result<(), Outbid> {
        if ballot < self.promised {
            return Err(Outbid(self.promised));
        }
        self.assert_within(ballot);
        self.promised = ballot;
        self.waits_before = [self.waits_before.take(), skip].into_iter().flatten().min();
        Ok(())
    }

    /// Checks that `ballot` may still be accepted.
    ///
    /// # Errors
    ///
    /// The member has promised a higher ballot.
    pub(crate) fn check_ballot(&self, ballot: Ballot) -> Result<(), Outbid> {
        if ballot < self.promised {
            Err(Outbid(self.promised))
        } else {
            Ok(())
        }
    }

    /// Whether `ballot` was accepted, and no higher one since.
    pub(crate) fn has_accepted(&self, ballot: Ballot) -> bool {
        self.accepted.as_ref().is_some_and(|(accepted, _)| *accepted == ballot)
    }

    /// Accepts `decree` with `ballot`. The caller must durably hold the streams up to the decree's
    /// cut.
    ///
    /// # Errors
    ///
    /// The member has promised a higher ballot. Nothing changes.
    ///
    /// # Panics
    ///
    /// Panics if `ballot` passes `promised` but lies below `accepted`. No method leaves the fields
    /// in such a state.
    pub fn accept(&mut self, ballot: Ballot, decree: Decree) -> Result<(), Outbid> {
        self.check_ballot(ballot)?;
        self.assert_within(ballot);
        self.promised = ballot;
        self.accepted = Some((ballot, decree));
        Ok(())
    }

    /// A vote is also a promise, so a ballot that passes the promise cannot lie below the vote.
    fn assert_within(&self, ballot: Ballot) {
        if let Some((accepted, _)) = &self.accepted {
            assert!(
                *accepted <= ballot,
                "I-5: ballot {ballot} is admitted after a vote in {accepted}"
            );
        }
    }
}

impl Default for Acceptor {
    fn default() -> Self {
        Self::new()
    }
}
