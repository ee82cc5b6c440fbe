//! A map with a value for each of a few nodes.
//!
//! Every step walks several such maps, and every message needs some look-ups. The values lie side
//! by side, and nodes mostly have consecutive numbers, so a look-up seldom has to search.

use std::ops::Index;

use plimsoll_core::id::NodeId;

/// Values by node, ascending.
#[derive(Clone, Debug, Hash)]
pub struct NodeMap<T>(Vec<(NodeId, T)>);

impl<T> NodeMap<T> {
    #[inline]
    fn place(&self, node: NodeId) -> Result<usize, usize> {
        node.find_in(&self.0, |(node, _)| *node)
    }

    #[inline]
    pub fn get(&self, node: &NodeId) -> Option<&T> {
        self.place(*node).ok().map(|place| &self.0[place].1)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, node: &NodeId) -> Option<&mut T> {
        self.place(*node).ok().map(|place| &mut self.0[place].1)
    }

    pub(crate) fn contains_key(&self, node: &NodeId) -> bool {
        self.place(*node).is_ok()
    }

    /// Adds a node, unless it has a value already.
    pub fn add(&mut self, node: NodeId, value: T) {
        if let Err(place) = self.place(node) {
            self.0.insert(place, (node, value));
        }
    }

    pub(crate) fn remove(&mut self, node: &NodeId) {
        self.0.retain(|(other, _)| other != node);
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&NodeId, &T)> {
        self.0.iter().map(|(node, value)| (node, value))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&NodeId, &mut T)> {
        self.0.iter_mut().map(|(node, value)| (&*node, value))
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = NodeId> {
        self.0.iter().map(|(node, _)| *node)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|(_, value)| value)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut().map(|(_, value)| value)
    }
}

impl<T> FromIterator<(NodeId, T)> for NodeMap<T> {
    fn from_iter<I: IntoIterator<Item = (NodeId, T)>>(entries: I) -> Self {
        let mut map = Self(Vec::new());
        entries.into_iter().for_each(|(node, value)| map.add(node, value));
        map
    }
}

impl<T> Index<&NodeId> for NodeMap<T> {
    type Output = T;

    fn index(&self, node: &NodeId) -> &T {
        self.get(node).unwrap_or_else(|| panic!("{node} is not in the map"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_behaves_like_a_tree(steps in prop::collection::vec((0..12_u32, any::<Option<u8>>()), 0..60)) {
            let (mut map, mut tree) = (NodeMap::from_iter([]), BTreeMap::new());
            for (number, value) in steps {
                let node = NodeId::new(number);
                if let Some(value) = value {
                    map.add(node, value);
                    tree.entry(node).or_insert(value);
                } else {
                    map.remove(&node);
                    tree.remove(&node);
                }
                prop_assert!(map.iter().eq(&tree));
                for node in (0..13).chain([u32::MAX]).map(NodeId::new) {
                    prop_assert_eq!(map.get(&node), tree.get(&node));
                }
            }
        }
    }
}
