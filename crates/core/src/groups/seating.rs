//! Which zone each node is in, which members each group should have, and the late rules.
//!
//! Every decree of the root group carries this, so its changes have one order. A group follows it
//! by decrees of its own. See `docs/internals/groups.md#moving-a-replica`.

use std::collections::BTreeMap;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};

use super::decreed::LateRules;
use super::map;
use super::rule::Rule;
use crate::encoding::{Decode, Encode};
use crate::id::{GroupId, NodeId};
use crate::limits::{GROUPS_MAX, MEMBERS_MAX};

/// The zones of a cluster's nodes, and the node that each group should have in each zone.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Seating {
    /// Counted from 1. Nodes that have left stay here, since a group may still have them.
    zones: BTreeMap<NodeId, u32>,
    /// By group, and then by zone.
    groups: Vec<Vec<NodeId>>,
    late: LateRules,
}

/// What a seating can have from level 6 on. The encoding of earlier levels begins with the number
/// of nodes, which is never zero. So a zero announces a list of these, which the rest then follows.
#[derive(Encode, Decode)]
enum Addition {
    LateRules(LateRules),
}

impl Encode for Seating {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        if self.late != LateRules::default() {
            (0_usize, vec![Addition::LateRules(self.late.clone())]).encode(encoder)?;
        }
        (&self.zones, &self.groups).encode(encoder)
    }
}

impl<Context> Decode<Context> for Seating {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (mut zones, mut late) = (BTreeMap::decode(decoder)?, LateRules::default());
        if zones.is_empty() {
            for Addition::LateRules(rules) in Vec::decode(decoder)? {
                late = rules;
            }
            zones = BTreeMap::decode(decoder)?;
        }
        let groups = Vec::decode(decoder)?;
        Ok(Self { zones, groups, late })
    }
}

bincode::impl_borrow_decode!(Seating);

/// Why the nodes or the groups of a cluster cannot be changed like this.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Encode, Decode)]
#[non_exhaustive]
pub enum SeatingError {
    /// The cluster has no groups, and so no zones.
    #[error("this cluster has no groups or zones; every member holds all data")]
    Undivided,
    /// A node should join without a zone.
    #[error("a cluster with groups needs the zone of a new node; add one from 1 to {zones} with `--zone`")]
    NeedsZone {
        /// How many zones there are.
        zones: u32,
    },
    /// There is no such zone.
    #[error("there is no zone {zone}; the zones are 1 to {zones}")]
    NoZone {
        /// The zone that was named.
        zone: u32,
        /// How many zones there are.
        zones: u32,
    },
    /// The node is known in another zone.
    #[error("{node} is in zone {zone}, and nodes cannot change their zone")]
    OtherZone {
        /// The node.
        node: NodeId,
        /// Its zone.
        zone: u32,
    },
    /// There is no such group.
    #[error("there is no group {group}; the groups are 1 to {groups}")]
    NoGroup {
        /// The group that was named.
        group: u32,
        /// How many groups there are.
        groups: u32,
    },
    /// A group should move to a node that is no member of the cluster.
    #[error("{0} is not a member of the cluster; add it first with `plimsoll member add`")]
    Stranger(NodeId),
    /// A group should move to a node that is not heard.
    #[error("{0} is not reachable; start it before moving a group there")]
    Unreachable(NodeId),
    /// A group should move to two nodes of one zone.
    #[error("{0} and {1} are in the same zone, but a group has one member in each zone")]
    SameZone(NodeId, NodeId),
    /// A node that should leave still holds a group.
    #[error("{node} still holds group {group}; move the group first, or use `plimsoll member replace`")]
    Holds {
        /// The node.
        node: NodeId,
        /// One of its groups.
        group: u32,
    },
    /// A replica should be rebuilt at a node that has none.
    #[error("{node} has no replica of group {group}")]
    NoReplica {
        /// The node.
        node: NodeId,
        /// The group.
        group: u32,
    },
    /// A late rule would give rows another owner. The words name their table or range.
    #[error(
        "{0} has rows, and a rule cannot move them; give a new table or index another name, or use \
         `plimsoll rebuild --groups`"
    )]
    HasRows(String),
    /// Late rules are not possible, for this reason.
    #[error("the rules were not added: {0}")]
    NotPlaced(String),
}

/// Checks that these can be late rules among so many groups.
pub fn check_late(rules: &[Rule], groups: usize) -> Result<(), SeatingError> {
    for Rule { range, target } in rules {
        let range = range.of_users();
        map::check(&range, target, groups as u32).map_err(|error| SeatingError::NotPlaced(error.to_string()))?;
        if map::has_own_tables(&range) {
            let start = range.start();
            return Err(SeatingError::NotPlaced(format!(
                "the keys from {start} include Plimsoll's own tables; name single tables or a narrower range"
            )));
        }
    }
    Ok(())
}

impl Seating {
    /// The seating in which each member's position in the list of a group is its zone. Other fronts
    /// are dealt to the zones in turn. Returns `None` if the lists contradict each other.
    pub(super) fn of(fronts: &[NodeId], groups: &[Vec<NodeId>]) -> Option<Self> {
        let dealt = (1..=groups.first()?.len() as u32).cycle();
        let mut zones: BTreeMap<_, _> = fronts.iter().copied().zip(dealt).collect();
        zones.extend(groups.iter().flat_map(|members| members.iter().copied().zip(1..)));
        let seating = Self {
            zones,
            groups: groups.to_vec(),
            late: LateRules::default(),
        };
        Some(seating).filter(|seating| seating.zones.len() == fronts.len() && seating.is_possible())
    }

    /// Whether every group has one member in each zone, and the rules fit the groups.
    pub fn is_possible(&self) -> bool {
        let count = self.zone_count();
        let is_seated =
            |members: &Vec<NodeId>| members.iter().map(|node| self.zone_of(*node)).eq((1..=count).map(Some));
        (1..=MEMBERS_MAX).contains(&(count as usize))
            && self.groups.len() <= GROUPS_MAX as usize
            && self.groups.iter().all(is_seated)
            && self.zones.values().all(|zone| (1..=count).contains(zone))
            && check_late(&self.late.placed, self.groups.len()).is_ok()
    }

    pub fn late(&self) -> &LateRules {
        &self.late
    }

    pub fn with_late(&self, late: LateRules) -> Self {
        Self { late, ..self.clone() }
    }

    /// How many zones there are.
    pub fn zone_count(&self) -> u32 {
        self.groups.first().map_or(0, Vec::len) as u32
    }

    /// The zone of a node that is or was a member, counted from 1.
    pub fn zone_of(&self, node: NodeId) -> Option<u32> {
        self.zones.get(&node).copied()
    }

    /// The members that a group should have, by zone; none if there is no such group.
    pub fn wanted(&self, group: GroupId) -> &[NodeId] {
        let found = self.groups.get((group.number() as usize).wrapping_sub(1));
        found.map_or(&[], Vec::as_slice)
    }

    /// The seating with a further node, which holds nothing.
    pub fn joined(&self, node: NodeId, zone: u32) -> Result<Self, SeatingError> {
        let (mut next, zones) = (self.clone(), self.zone_count());
        match next.zones.insert(node, zone) {
            _ if !(1..=zones).contains(&zone) => Err(SeatingError::NoZone { zone, zones }),
            Some(known) if known != zone => Err(SeatingError::OtherZone { node, zone: known }),
            _ => Ok(next),
        }
    }

    /// The seating in which `joins` has the zone and the groups of `leaves`.
    pub fn replaced(&self, leaves: NodeId, joins: NodeId) -> Result<Self, SeatingError> {
        let mut next = self.joined(joins, self.zone_of(leaves).ok_or(SeatingError::Stranger(leaves))?)?;
        for seat in next.groups.iter_mut().flatten().filter(|seat| **seat == leaves) {
            *seat = joins;
        }
        Ok(next)
    }

    /// Checks that no group should have `node`.
    pub fn check_free(&self, node: NodeId) -> Result<(), SeatingError> {
        match (1..).zip(&self.groups).find(|(_, members)| members.contains(&node)) {
            Some((group, _)) => Err(SeatingError::Holds { node, group }),
            None => Ok(()),
        }
    }

    /// Checks that there is such a group.
    pub fn check_group(&self, group: GroupId) -> Result<(), SeatingError> {
        match self.wanted(group) {
            [] => Err(SeatingError::NoGroup {
                group: group.number(),
                groups: self.groups.len() as u32,
            }),
            _ => Ok(()),
        }
    }

    /// The seating in which each of `to` holds `group` for its zone. They must be among `fronts`.
    pub fn moved(&self, group: GroupId, to: &[NodeId], fronts: &[NodeId]) -> Result<Self, SeatingError> {
        self.check_group(group)?;
        let mut next = self.clone();
        for (index, node) in to.iter().copied().enumerate() {
            let zone = self.zone_of(node).filter(|_| fronts.contains(&node));
            let zone = zone.ok_or(SeatingError::Stranger(node))?;
            let is_rival = |other: &&NodeId| **other != node && self.zone_of(**other) == Some(zone);
            if let Some(other) = to[..index].iter().find(is_rival) {
                return Err(SeatingError::SameZone(*other, node));
            }
            next.groups[group.number() as usize - 1][zone as usize - 1] = node;
        }
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes<const N: usize>(numbers: [u32; N]) -> Vec<NodeId> {
        numbers.map(NodeId::new).to_vec()
    }

    #[test]
    fn a_group_moves_within_zones_and_only_to_members() {
        let (fronts, [four, five, seven]) = (nodes([1, 2, 3, 4, 5, 6, 7]), [4, 5, 7].map(NodeId::new));
        let first = Seating::of(&fronts[..6], &[nodes([1, 2, 3]), nodes([1, 2, 3])]).unwrap();
        let (seating, group) = (first.joined(seven, 1).unwrap(), GroupId::new(2));
        let moved = seating.moved(group, &nodes([6, 7]), &fronts).unwrap();
        assert_eq!(moved.wanted(group), nodes([7, 2, 6]));
        assert_eq!(
            moved.check_free(seven),
            Err(SeatingError::Holds { node: seven, group: 2 })
        );
        assert_eq!(moved.check_free(five), Ok(()));
        assert_eq!(
            seating.moved(group, &nodes([4, 7]), &fronts),
            Err(SeatingError::SameZone(four, seven))
        );
        assert_eq!(
            seating.moved(group, &[seven], &fronts[..6]),
            Err(SeatingError::Stranger(seven))
        );
        assert_eq!(
            seating.joined(seven, 2),
            Err(SeatingError::OtherZone { node: seven, zone: 1 })
        );
        assert_eq!(first.joined(seven, 4), Err(SeatingError::NoZone { zone: 4, zones: 3 }));
    }

    #[test]
    fn a_replacement_takes_over_every_group_and_may_be_repeated() {
        let first = Seating::of(&nodes([1, 2, 3]), &[nodes([1, 2, 3]), nodes([1, 2, 3])]).unwrap();
        let [two, nine] = [2, 9].map(NodeId::new);
        let replaced = first.replaced(two, nine).unwrap();
        assert_eq!(replaced.groups, [nodes([1, 9, 3]), nodes([1, 9, 3])]);
        assert_eq!(replaced.replaced(two, nine), Ok(replaced));
    }

    #[test]
    fn lists_that_put_a_node_into_two_zones_are_no_seating() {
        assert_eq!(
            Seating::of(&nodes([1, 2, 3]), &[nodes([1, 2, 3]), nodes([2, 3, 1])]),
            None
        );
        assert_eq!(Seating::of(&nodes([1, 2]), &[nodes([1, 2, 3])]), None);
    }
}
