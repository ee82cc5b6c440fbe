//! Which members operators want as coordinators.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::groups::Seating;
use plimsoll_core::id::NodeId;

/// Which members issue timestamps, out of those that can. The others pass on the requests of their
/// clients.
///
/// It is written as `auto`, as a number of nodes (`3`), or as a list of nodes (`n1,n3`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Placement {
    /// All members.
    #[default]
    All,
    /// At most this many. Nodes that coordinate already go first, and then those with lower
    /// numbers.
    AtMost(u32),
    /// These nodes, ascending. While none of them can coordinate, all members that can do so
    /// coordinate.
    Nodes(Vec<NodeId>),
    /// All members of a cluster with groups, which should hold the groups like this. It cannot be
    /// requested as such.
    #[doc(hidden)]
    Seated(Arc<Seating>),
}

#[doc(hidden)]
impl Placement {
    /// The nodes that should coordinate. `able` are those that can, and `current` are those that do
    /// now.
    pub(crate) fn choose(&self, able: &BTreeSet<NodeId>, current: &[NodeId]) -> BTreeSet<NodeId> {
        let chosen: BTreeSet<NodeId> = match self {
            Self::All | Self::Seated(_) => able.clone(),
            Self::AtMost(count) => {
                let (stay, come): (Vec<NodeId>, Vec<NodeId>) = able.iter().partition(|node| current.contains(node));
                stay.into_iter().chain(come).take(*count as usize).collect()
            }
            Self::Nodes(nodes) => able.iter().copied().filter(|node| nodes.contains(node)).collect(),
        };
        if chosen.is_empty() { able.clone() } else { chosen }
    }

    /// The coordinators of `ended` that are not among the `next` ones, although this placement
    /// would have chosen them. So they have resigned, or were removed for ill health.
    pub(crate) fn left_out(&self, ended: &[NodeId], next: &[NodeId]) -> Vec<NodeId> {
        let wanted = self.choose(&ended.iter().chain(next).copied().collect(), ended);
        let removed = ended.iter().copied().filter(|node| !next.contains(node));
        removed.filter(|node| wanted.contains(node)).collect()
    }

    /// The zones and groups of the members, if they have any.
    pub fn seating(&self) -> Option<&Arc<Seating>> {
        match self {
            Self::Seated(seating) => Some(seating),
            Self::All | Self::AtMost(_) | Self::Nodes(_) => None,
        }
    }

    /// Whether a decree may contain it. A number must not be 0. A list must not be empty, and its
    /// nodes must ascend.
    pub(crate) fn is_possible(&self) -> bool {
        match self {
            Self::All => true,
            Self::Seated(seating) => seating.is_possible(),
            Self::AtMost(count) => *count > 0,
            Self::Nodes(nodes) => !nodes.is_empty() && nodes.is_sorted_by(|one, next| one < next),
        }
    }
}

impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All | Self::Seated(_) => f.write_str("auto"),
            Self::AtMost(count) => write!(f, "{count}"),
            Self::Nodes(nodes) => {
                let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
                f.write_str(&nodes.join(","))
            }
        }
    }
}

/// The text is no placement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected `auto`, a number of nodes (at least 1), or a list of distinct nodes such as n1,n3")]
pub struct NoPlacement;

impl FromStr for Placement {
    type Err = NoPlacement;

    fn from_str(text: &str) -> Result<Self, NoPlacement> {
        if text == "auto" {
            return Ok(Self::All);
        }
        if let Ok(count) = text.parse() {
            return Some(Self::AtMost(count)).filter(Self::is_possible).ok_or(NoPlacement);
        }
        let node = |word: &str| {
            let number = word.strip_prefix('n')?.parse().ok()?;
            Some(NodeId::new(number))
        };
        let nodes: Option<Vec<NodeId>> = text.split(',').map(node).collect();
        let mut nodes = nodes.ok_or(NoPlacement)?;
        nodes.sort_unstable();
        Some(Self::Nodes(nodes)).filter(Self::is_possible).ok_or(NoPlacement)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::node;
    use super::*;

    #[test]
    fn who_coordinates_stays_and_somebody_always_does() {
        let set = |numbers: &[u32]| numbers.iter().copied().map(node).collect::<BTreeSet<NodeId>>();
        let choose = |placement: &str, able: &[u32], current: &[u32]| {
            let current: Vec<NodeId> = current.iter().copied().map(node).collect();
            placement.parse::<Placement>().unwrap().choose(&set(able), &current)
        };
        assert_eq!(choose("auto", &[1, 2, 3], &[1]), set(&[1, 2, 3]));
        assert_eq!(choose("1", &[1, 2, 3], &[1, 2, 3]), set(&[1]));
        assert_eq!(choose("2", &[1, 2, 3], &[3]), set(&[1, 3]));
        assert_eq!(choose("n2,n3", &[1, 3], &[1]), set(&[3]));
        assert_eq!(choose("n2", &[1, 3], &[1]), set(&[1, 3]));
    }

    #[test]
    fn a_placement_is_read_as_it_is_written() {
        for text in ["auto", "1", "31", "n4", "n1,n3"] {
            assert_eq!(text.parse::<Placement>().unwrap().to_string(), text);
        }
        assert_eq!("n3,n1".parse(), Ok(Placement::Nodes(vec![node(1), node(3)])));
        for text in ["", "0", "1,2", "n1,n1", "n1,", "all", "-1"] {
            assert_eq!(text.parse::<Placement>(), Err(NoPlacement), "{text}");
        }
    }
}
