//! Which nodes hold which group.

use std::collections::BTreeSet;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_128;

use super::decreed::LateRules;
use super::map::{GroupMap, GroupsError};
use super::planted::GroupBug;
use super::rule::Rule;
use super::seating::{Seating, check_late};
use super::set::GroupSet;
use crate::codec;
use crate::id::{GenesisId, GroupId, NodeId};
use crate::key::{KeyRange, Value};
use crate::limits::MEMBERS_MAX;
use crate::time::Hlc;

/// The groups of a cluster: their keys and their members. All nodes begin with the same layout.
///
/// The members of the root group are the *fronts*. They serve clients, and coordinate in every
/// group. The root group owns no keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    map: GroupMap,
    /// By the number of the group, from the root group on.
    members: Vec<Vec<NodeId>>,
    nodes: BTreeSet<NodeId>,
    is_uniform: bool,
    /// Only with zones can the members change.
    seating: Option<Arc<Seating>>,
    /// `None` while the map is the first one.
    pub(super) remapped: Option<Arc<Remapped>>,
    pub bug: Option<GroupBug>,
}

/// How a layout has come to its map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Remapped {
    /// The map holds above this, and that of `before` up to it.
    pub(super) since: Hlc,
    pub(super) before: Arc<Layout>,
    /// All late rules so far, and the ranges whose placement they have changed.
    pub(super) rules: Vec<Rule>,
    pub(super) ranges: Vec<KeyRange>,
}

impl Layout {
    /// A layout in which `members` names the members of each group, the root group included.
    /// Members at the same place in their lists send each other contributions, so they should be
    /// in the same region.
    ///
    /// # Errors
    ///
    /// A list is empty, is too long, or names a node twice.
    pub fn new(map: GroupMap, members: impl FnMut(GroupId) -> Vec<NodeId>) -> Result<Self, GroupsError> {
        let members: Vec<_> = [GroupId::ROOT]
            .into_iter()
            .chain(map.all().iter())
            .map(members)
            .collect();
        for (group, list) in (0..).zip(&members) {
            if !(1..=MEMBERS_MAX).contains(&list.len()) || BTreeSet::from_iter(list).len() < list.len() {
                return Err(GroupsError::Members(group));
            }
        }
        let nodes: BTreeSet<_> = members.iter().flatten().copied().collect();
        let is_uniform = members.iter().all(|list| list.len() == nodes.len());
        Ok(Self {
            map,
            members,
            nodes,
            is_uniform,
            seating: None,
            remapped: None,
            bug: None,
        })
    }

    /// The layout of a cluster of processes. All `nodes` are fronts, and are dealt to `replicas`
    /// zones in turn. Each group gets one member in each zone (I-32).
    ///
    /// # Errors
    ///
    /// The zones would differ in size, or the nodes are no possible members.
    pub fn zoned(map: GroupMap, nodes: &[NodeId], replicas: u32) -> Result<Self, GroupsError> {
        // The root group must keep its majority when a zone fails.
        if nodes.is_empty() || !nodes.len().is_multiple_of(replicas as usize) {
            return Err(GroupsError::Zones {
                nodes: nodes.len() as u32,
                replicas,
            });
        }
        let teams: Vec<_> = nodes.chunks(replicas as usize).collect();
        let layout = Self::new(map, |group| match (group.number() as usize).checked_sub(1) {
            None => nodes.to_vec(),
            Some(index) => teams[index % teams.len()].to_vec(),
        })?;
        Ok(layout.in_zones().expect("each node has one position in its team"))
    }

    /// The same layout with a zone for each position in the lists of the groups, so that members
    /// can change. Returns `None` unless all nodes are fronts and have only one position.
    pub fn in_zones(&self) -> Option<Self> {
        let seating = Seating::of(self.fronts(), &self.members[1..])?;
        Some(Self {
            // A node that holds everything today may not tomorrow.
            is_uniform: false,
            seating: Some(Arc::new(seating)),
            ..self.clone()
        })
    }

    /// The layout after changes. `members` names the present members of each group, the root group
    /// included, and `leavers` are former ones that a group may still need.
    pub fn changed<'a>(
        &self,
        seating: &Arc<Seating>,
        members: impl Fn(GroupId) -> &'a [NodeId],
        leavers: impl Iterator<Item = NodeId>,
    ) -> Self {
        let by_zone = |group| {
            let mut list = members(group).to_vec();
            list.sort_by_key(|member| seating.zone_of(*member));
            list
        };
        let fronts = members(GroupId::ROOT).to_vec();
        let members: Vec<_> = [fronts].into_iter().chain(self.map.all().iter().map(by_zone)).collect();
        Self {
            nodes: members.iter().flatten().copied().chain(leavers).collect(),
            members,
            is_uniform: false,
            seating: Some(Arc::clone(seating)),
            ..self.clone()
        }
    }

    pub(super) fn with_map(&self, map: GroupMap) -> Self {
        Self { map, ..self.clone() }
    }

    /// The first layout of a cluster that has these late rules from its start, because it is
    /// rebuilt from one that had them. Returns `None` if they are not possible.
    pub fn beginning_with(mut self, placed: Vec<Rule>) -> Option<Self> {
        if !placed.is_empty() {
            check_late(&placed, self.map.all().len()).ok()?;
            self.seating = Some(Arc::new(self.seating?.with_late(LateRules { placed, closed: None })));
        }
        Some(self)
    }

    /// The zones, and the members that the groups should have; `None` if members cannot change.
    pub fn seating(&self) -> Option<&Arc<Seating>> {
        self.seating.as_ref()
    }

    /// The nodes that should be members of a group and are not yet.
    pub fn learners(&self, group: GroupId) -> impl Iterator<Item = NodeId> {
        let wanted = self.seating.iter().flat_map(move |seating| seating.wanted(group));
        wanted.copied().filter(move |node| !self.members(group).contains(node))
    }

    /// The member of `group` in the zone of `node`, if that is known.
    pub fn in_zone_of(&self, node: NodeId, group: GroupId) -> Option<NodeId> {
        let seating = self.seating.as_ref()?;
        let zone = Some(seating.zone_of(node)?);
        let mut members = self.members(group).iter().copied();
        members.find(|member| seating.zone_of(*member) == zone)
    }

    /// The form in which a data directory keeps it, and a node tells it.
    pub fn encode(&self) -> Value {
        let mut bytes = Vec::new();
        codec::encode_plain(&(Vec::from_iter(self.map.rows()), &self.members), &mut bytes);
        let late = self.seating.as_ref().map(|seating| &seating.late().placed);
        if let Some(rules) = late.filter(|rules| !rules.is_empty()) {
            codec::encode_plain(rules, &mut bytes);
        }
        Value::new(bytes)
    }

    /// Reads what [`Layout::encode`] has written of the first layout of a cluster.
    pub fn decode(encoded: &Value) -> Option<Self> {
        let bytes = encoded.as_bytes();
        let without_rules = || codec::decode_plain(bytes).ok().map(|first| (first, Vec::new()));
        let (first, late) = codec::decode_plain(bytes).ok().or_else(without_rules)?;
        let (rows, members): (Vec<Value>, Vec<Vec<NodeId>>) = first;
        let of_group = |group: GroupId| members.get(group.number() as usize).cloned().unwrap_or_default();
        let layout = Self::new(GroupMap::from_rows(rows.iter())?, of_group).ok()?;
        layout.in_zones()?.beginning_with(late)
    }

    /// The owner of every key.
    pub fn map(&self) -> &GroupMap {
        &self.map
    }

    /// The members of a group; none if there is no such group.
    pub fn members(&self, group: GroupId) -> &[NodeId] {
        self.members.get(group.number() as usize).map_or(&[], Vec::as_slice)
    }

    /// The members of the root group.
    pub fn fronts(&self) -> &[NodeId] {
        self.members(GroupId::ROOT)
    }

    /// The groups whose data `node` stores.
    pub fn held_by(&self, node: NodeId) -> GroupSet {
        self.map
            .all()
            .iter()
            .filter(|group| self.members(*group).contains(&node))
            .collect()
    }

    /// Whether every node is a member of every group for good, as in an embedded database.
    pub fn is_uniform(&self) -> bool {
        self.is_uniform
    }

    /// Whether contributions may have to travel, because some node lacks some group.
    pub fn is_spread(&self) -> bool {
        self.members.iter().any(|list| list.len() < self.nodes.len())
    }

    /// The members of all groups, and those that have just left one, ascending.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().copied()
    }

    /// Whether `node` is among [these](Layout::nodes).
    pub fn has(&self, node: NodeId) -> bool {
        self.nodes.contains(&node)
    }

    /// The member of `giver` that sends its contributions unasked to `node`, a member of
    /// `receiver`. This is the node itself if it is a member of both.
    pub fn neighbour(&self, (node, receiver): (NodeId, GroupId), giver: GroupId) -> NodeId {
        if let Some(neighbour) = self.in_zone_of(node, giver) {
            return neighbour;
        }
        let (givers, receivers) = (self.members(giver), self.members(receiver));
        // A member of both feeds itself, so the others pair off. If it fed a second replica, its
        // wrong values could spoil a majority (I-32).
        let is_paired = |member: &&NodeId| {
            self.is_planted(GroupBug::CrossZone) || !givers.contains(member) || !receivers.contains(member)
        };
        let place = receivers.iter().filter(is_paired).position(|member| *member == node);
        let mut partners = givers.iter().filter(is_paired).chain(givers.iter().cycle());
        place
            .filter(|_| !givers.contains(&node))
            .and_then(|place| partners.nth(place).copied())
            .unwrap_or(node)
    }

    /// The member of `group` in the zone of a front.
    pub fn beside(&self, front: NodeId, group: GroupId) -> NodeId {
        self.in_zone_of(front, group).unwrap_or_else(|| {
            let held = self.held_by(front).iter().next();
            self.neighbour((front, held.unwrap_or(GroupId::ROOT)), group)
        })
    }

    /// A founding that depends on the layout, so that nodes with different layouts refuse each
    /// other (I-28).
    pub fn genesis(&self, genesis: GenesisId) -> GenesisId {
        let mut bytes = Vec::new();
        codec::encode_plain(&(genesis, self.map.fingerprint(), &self.members), &mut bytes);
        GenesisId::new(xxh3_128(&bytes))
    }

    /// Plants a bug in every node with this layout. Never use it in production.
    pub fn plant(&mut self, bug: GroupBug) {
        self.bug = Some(bug);
    }

    /// Whether `bug` is planted.
    pub fn is_planted(&self, bug: GroupBug) -> bool {
        self.bug == Some(bug)
    }
}
