//! What a decree says of late rules: those that hold, and the ranges that are closed for more.

use super::claim::{Mode, Region};
use super::map::GroupMap;
use super::rule::Rule;
use crate::encoding::{Decode, Encode};
use crate::id::{Epoch, NodeId};
use crate::key::KeyRange;
use crate::transaction::Transaction;

/// The part of a seating that concerns them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct LateRules {
    /// In the order of their decrees. The list only grows.
    pub placed: Vec<Rule>,
    pub closed: Option<Closed>,
}

/// Ranges in which nothing is written while a node checks that they have no rows (L-1).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Closed {
    /// The first epoch in which they were closed. It tells one attempt from the next.
    pub since: Epoch,
    pub by: NodeId,
    pub ranges: Vec<KeyRange>,
}

impl Closed {
    /// Whether a transaction could write a key of the ranges.
    pub fn may_be_written_by(&self, transaction: &Transaction, map: &GroupMap) -> bool {
        let (footprint, placement) = (&transaction.footprint, &transaction.header.placement);
        let claims = Vec::from_iter(placement.claims.iter().filter(|claim| claim.mode != Mode::Reads));
        let is_claimed = |range: &KeyRange| {
            claims.iter().any(|claim| match &claim.region {
                Region::Partition(_) => map.has_partitions(range),
                Region::Prefix(prefix) => !range.within(&KeyRange::prefix(prefix.clone())).is_empty(),
            })
        };
        let is_named = |range: &KeyRange| footprint.writes.iter().any(|key| range.contains(key));
        placement.open_in.is_some() || self.ranges.iter().any(|range| is_named(range) || is_claimed(range))
    }
}
