//! Which members may apply the result of a record as soon as they have it.
//!
//! Any other member *holds* the result until a majority has it. So a record can be voided without
//! the members that it does not trust. The node that issues a record chooses, and writes its choice
//! behind the [mark](super::marks::Marked) of the build. Safety does not depend on that choice.

use std::collections::BTreeSet;

use crate::id::{GroupId, NodeId};
use crate::key::Key;
use crate::transaction::Footprint;

const NOBODY: u8 = 0;
const ALL_BUT: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trust<'a> {
    /// The usual case, which takes no bytes.
    All,
    /// All except the nodes with these big-endian numbers, which were down or about to stop.
    AllBut(&'a [[u8; 4]]),
    /// This group runs the record, and no majority of it was live with the record's build.
    Nobody(GroupId),
}

/// Whom the new records of a node trust.
#[derive(Clone, Debug, Default)]
pub struct Trusted {
    /// The members that are down, cannot evaluate, or are about to stop.
    pub absent: Vec<[u8; 4]>,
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

    /// The trust of a record that `runner` runs, or else several groups.
    pub fn by(&self, runner: Option<GroupId>) -> Trust<'_> {
        match runner {
            Some(group) if self.without_majority.contains(&group) => Trust::Nobody(group),
            _ if self.absent.is_empty() => Trust::All,
            _ => Trust::AllBut(&self.absent),
        }
    }
}

impl<'a> Trust<'a> {
    #[inline(never)]
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        match bytes {
            [] => Some(Self::All),
            [NOBODY, group] => Some(Self::Nobody(GroupId::new((*group).into()))),
            [ALL_BUT, nodes @ ..] => match nodes.as_chunks() {
                (nodes, []) => Some(Self::AllBut(nodes)),
                _ => None,
            },
            _ => None,
        }
    }

    pub(crate) fn to_bytes(self) -> Vec<u8> {
        match self {
            Self::All => Vec::new(),
            Self::AllBut(nodes) => [&[ALL_BUT], nodes.as_flattened()].concat(),
            Self::Nobody(group) => vec![NOBODY, group.number() as u8],
        }
    }

    /// Adds this to a mark that was just [put](super::marks::Marked::put).
    #[inline]
    pub(crate) fn put(self, footprint: &mut Footprint) {
        if self != Self::All {
            let mark = footprint.reads.last_mut().expect("the record is marked");
            *mark = Key::new([mark.as_bytes(), &self.to_bytes()].concat());
        }
    }

    #[inline]
    pub fn includes(self, node: NodeId) -> bool {
        match self {
            Self::All => true,
            Self::AllBut(nodes) => !nodes.contains(&node.number().to_be_bytes()),
            Self::Nobody(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::marks::Marked;
    use crate::thunk::build::Build;
    use crate::transaction::Content;

    #[test]
    fn a_mark_keeps_its_build_and_its_trust() {
        let (build, absent) = (Some(Build::of_hash(7)), [2_u32, 300].map(u32::to_be_bytes));
        for (trust, included) in [
            (Trust::All, [true; 3]),
            (Trust::AllBut(&absent), [true, false, false]),
            (Trust::Nobody(GroupId::new(64)), [false; 3]),
        ] {
            let (mut footprint, content) = (Footprint::new().read(Key::new("row")), Content::from_bits(9));
            Marked { build, content }.put(&mut footprint);
            trust.put(&mut footprint);
            assert_eq!(Trust::of(&footprint), trust);
            assert_eq!([1, 2, 300].map(|node| trust.includes(NodeId::new(node))), included);
            let mark = Marked::take(&mut footprint).unwrap();
            assert_eq!((mark.build, mark.content), (build, content));
            assert_eq!(footprint.reads, [Key::new("row")]);
        }
    }
}
