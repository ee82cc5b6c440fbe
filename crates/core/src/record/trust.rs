//! Which members may apply the result of a record as soon as they have it.
//!
//! Any other member *holds* the result until a majority has it. So a record can be voided without
//! the members that it does not trust. The node that issues a record chooses, and writes its choice
//! into the header. Safety does not depend on that choice.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::encoding::{Decode, Encode};
use crate::id::{GroupId, NodeId};
use crate::transaction::Transaction;

/// What the [bytes](Trust::to_bytes) of a trust begin with.
pub(super) const NOBODY: u8 = 0;
pub(super) const ALL_BUT: u8 = 1;

/// The order of the variants is their stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Trust {
    /// The usual case, which takes no bytes in a record.
    #[default]
    All,
    /// All except these nodes, which were down or about to stop.
    AllBut(Arc<Vec<NodeId>>),
    /// This group runs the record, and no majority of it was live with the record's build.
    Nobody(GroupId),
}

impl Trust {
    #[inline]
    pub fn includes(&self, node: NodeId) -> bool {
        match self {
            Self::All => true,
            Self::AllBut(absent) => !absent.contains(&node),
            Self::Nobody(_) => false,
        }
    }

    /// What the class of a voiding is a hash of, so these bytes cannot change.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::All => Vec::new(),
            Self::AllBut(nodes) => {
                let numbers = nodes.iter().flat_map(|node| node.number().to_be_bytes());
                [ALL_BUT].into_iter().chain(numbers).collect()
            }
            Self::Nobody(group) => vec![NOBODY, group.number() as u8],
        }
    }
}

/// Whom the new records of a node trust.
#[derive(Clone, Debug, Default)]
pub struct Trusted {
    /// The members that are down, cannot evaluate, or are about to stop.
    pub absent: Arc<Vec<NodeId>>,
    /// The groups in which no majority is live with this node's build.
    pub without_majority: BTreeSet<GroupId>,
    /// Those of them in which none is live at all. Their calls wait, as they could not commit
    /// anyway.
    pub awaited: BTreeSet<GroupId>,
}

impl Trusted {
    #[inline]
    pub fn are_all(&self) -> bool {
        self.absent.is_empty() && self.without_majority.is_empty()
    }

    /// Sets the trust of a transaction that `runner` runs, or else several groups.
    #[inline]
    pub fn apply_to(&self, transaction: &mut Transaction, runner: Option<GroupId>) {
        // Without a build every replica computes the result itself, so none has to hold it.
        if transaction.header.build.is_none() {
            return;
        }
        transaction.header.trust = match runner {
            Some(group) if self.without_majority.contains(&group) => Trust::Nobody(group),
            _ if self.absent.is_empty() => Trust::All,
            _ => Trust::AllBut(Arc::clone(&self.absent)),
        };
    }
}
