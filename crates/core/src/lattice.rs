//! What nodes gossip: a matrix of rows that only ever grows.
//!
//! [`Row`] and [`Matrix`] are join-semilattices (`crdts::CvRDT`): merging is associative,
//! commutative and idempotent. So rows may be lost, repeated, reordered or carried by a third node.
//! Every node computes from its own matrix, by an order statistic, what a majority holds
//! ([`Matrix::stable`]). Lattices merge monotone facts and never choose between outcomes: a decree
//! makes a choice. `tests/lattice.rs` tests the laws, and what they say about the knowledge of
//! nodes.

mod differences;

use std::convert::Infallible;

use crate::encoding::{Decode, Encode};
use crdts::CvRDT;

use crate::id::{Epoch, NodeId};
use crate::quorum;
use crate::time::Hlc;

/// How far one node has come in an epoch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Row {
    /// The node that the row describes.
    pub node: NodeId,
    /// The epoch of `positions`. A row of a later epoch replaces them.
    pub epoch: Epoch,
    /// How far the node durably holds each coordinator's stream, ascending by coordinator. A
    /// coordinator that is not named counts as [`Hlc::ZERO`].
    pub positions: Vec<(NodeId, Hlc)>,
    /// How far the node has evaluated: everything at or below is in its versions.
    pub evaluated: Hlc,
    /// How far the node's versions are durable. It will never again need a record at or below this
    /// bound, also not after a restart.
    pub flushed: Hlc,
    /// The highest bound for which a request waits at the node. A coordinator that sees one above
    /// its last promise makes a new promise at once.
    pub wanted: Hlc,
    /// The node's last digest.
    pub digest: Digest,
}

/// A fold of all outcomes and writes up to a boundary: equal on every replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct Digest {
    /// The boundary: everything at or below is folded in.
    pub boundary: Hlc,
    /// The fold.
    pub value: u64,
}

impl Row {
    /// The row of a node of which nothing is known in `epoch`. It is the lowest one.
    pub fn new(node: NodeId, epoch: Epoch) -> Self {
        Self {
            node,
            epoch,
            positions: Vec::new(),
            evaluated: Hlc::ZERO,
            flushed: Hlc::ZERO,
            wanted: Hlc::ZERO,
            digest: Digest::default(),
        }
    }

    /// How far the node durably holds the stream of `coordinator`.
    #[inline]
    pub fn position(&self, coordinator: NodeId) -> Hlc {
        self.place(coordinator)
            .map_or(Hlc::ZERO, |place| self.positions[place].1)
    }

    #[inline]
    fn place(&self, coordinator: NodeId) -> Result<usize, usize> {
        coordinator.find_in(&self.positions, |(node, _)| *node)
    }

    /// Raises the position in the stream of `coordinator`. A lower position changes nothing.
    #[inline]
    pub fn raise_position(&mut self, coordinator: NodeId, position: Hlc) {
        match self.place(coordinator) {
            Ok(place) => self.positions[place].1 = self.positions[place].1.max(position),
            Err(place) => self.positions.insert(place, (coordinator, position)),
        }
    }

    /// Merges a copy of `other` into this row, by [`CvRDT::merge`]. The positions become those of
    /// the later epoch, or their pointwise maximum in the same epoch. Every other field becomes the
    /// maximum of both.
    ///
    /// The join is associative over epochs too. Whatever the order of several joins, the positions
    /// become the pointwise maximum of exactly those rows that are of the latest epoch among them.
    /// All other fields are a product of chains. Two digests of one node at one boundary would be a
    /// divergence by themselves; the join keeps the greater one until the next boundary.
    ///
    /// In both rows the positions must ascend by coordinator. [`Row::raise_position`] keeps them
    /// so, and a received frame is checked for it.
    ///
    /// # Panics
    ///
    /// Panics if the rows are of two nodes.
    pub fn join(&mut self, other: &Self) {
        self.merge(other.clone());
    }
}

/// The caller tried to merge the rows of two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot merge the rows of two different nodes, {0} and {1}")]
pub struct RowsOfTwoNodes(pub NodeId, pub NodeId);

impl CvRDT for Row {
    type Validation = RowsOfTwoNodes;

    fn validate_merge(&self, other: &Self) -> Result<(), RowsOfTwoNodes> {
        if self.node == other.node {
            Ok(())
        } else {
            Err(RowsOfTwoNodes(self.node, other.node))
        }
    }

    fn merge(&mut self, other: Self) {
        assert_eq!(self.node, other.node, "rows of two nodes have no join");
        if other.epoch > self.epoch {
            self.epoch = other.epoch;
            self.positions = other.positions;
        } else if other.epoch == self.epoch {
            for (coordinator, position) in &other.positions {
                self.raise_position(*coordinator, *position);
            }
        }
        self.evaluated = self.evaluated.max(other.evaluated);
        self.flushed = self.flushed.max(other.flushed);
        self.wanted = self.wanted.max(other.wanted);
        self.digest = self.digest.max(other.digest);
    }
}

/// The rows of all nodes, as far as one node knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Matrix {
    /// Ascending by node. There are few rows, and every frame needs a search through them. Side by
    /// side they are found faster than in a tree.
    rows: Vec<Row>,
}

impl Matrix {
    /// The row of `node`; absent if nothing is known of it.
    #[inline]
    pub fn row(&self, node: NodeId) -> Option<&Row> {
        self.place(node).ok().map(|place| &self.rows[place])
    }

    /// All rows, ascending by node.
    pub fn rows(&self) -> impl Iterator<Item = &Row> {
        self.rows.iter()
    }

    /// The highest bound for which any node is known to wait.
    #[inline]
    pub fn wanted(&self) -> Hlc {
        self.rows.iter().map(|row| row.wanted).max().unwrap_or_default()
    }

    /// The row of `node`, so that the caller can raise it. If nothing is known of the node, it is
    /// the lowest row in `epoch`.
    pub fn row_mut(&mut self, node: NodeId, epoch: Epoch) -> &mut Row {
        let place = self.place(node).unwrap_or_else(|place| {
            self.rows.insert(place, Row::new(node, epoch));
            place
        });
        &mut self.rows[place]
    }

    /// Joins one row into the matrix.
    pub fn join(&mut self, row: &Row) {
        self.merge_row(row.clone());
    }

    /// The same without a copy, for a row that was received.
    pub fn merge_row(&mut self, row: Row) {
        match self.place(row.node) {
            Ok(place) => CvRDT::merge(&mut self.rows[place], row),
            Err(place) => self.rows.insert(place, row),
        }
    }

    /// The place of the row of `node`, or the place where it would have to be.
    #[inline]
    fn place(&self, node: NodeId) -> Result<usize, usize> {
        node.find_in(&self.rows, |row| row.node)
    }

    /// The largest position such that a majority of `members` durably hold the stream of
    /// `coordinator` up to it in `epoch`. Rows of other epochs prove nothing and count as
    /// [`Hlc::ZERO`].
    ///
    /// What was learned stays true. But it cannot be learned again once members have gone on to a
    /// later epoch: their rows no longer say anything about this one, and the result falls. A
    /// caller that needs a bound that never goes back keeps the highest one that it learned.
    ///
    /// # Panics
    ///
    /// Panics for no members, or more than [`MEMBERS_MAX`](crate::limits::MEMBERS_MAX).
    pub fn stable(&self, epoch: Epoch, members: &[NodeId], coordinator: NodeId) -> Hlc {
        let mut reached = [Hlc::ZERO; crate::limits::MEMBERS_MAX];
        let reached = &mut reached[..members.len()];
        for (place, member) in reached.iter_mut().zip(members) {
            if let Some(row) = self.row(*member).filter(|row| row.epoch == epoch) {
                *place = row.position(coordinator);
            }
        }
        quorum::reached_by_majority(reached)
    }

    /// Whether the [stable](Matrix::stable) position in a stream lies above `bound`. This costs
    /// less than to compute it.
    pub fn is_stable_above(&self, bound: Hlc, epoch: Epoch, members: &[NodeId], coordinator: NodeId) -> bool {
        let (mut needed, mut left) = (quorum::majority(members.len()), members.len());
        for member in members {
            let has_passed = |row: &Row| row.epoch == epoch && row.position(coordinator) > bound;
            needed -= usize::from(self.row(*member).is_some_and(has_passed));
            left -= 1;
            if needed == 0 || needed > left {
                break;
            }
        }
        needed == 0
    }
}

impl CvRDT for Matrix {
    type Validation = Infallible;

    fn validate_merge(&self, _: &Self) -> Result<(), Infallible> {
        Ok(())
    }

    fn merge(&mut self, other: Self) {
        for row in other.rows {
            self.merge_row(row);
        }
    }
}
