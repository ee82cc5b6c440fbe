//! A search tree over the first keys of the blocks of a section. It is made when that is read.
//!
//! A binary search among the keys themselves waits for memory twice in most of its steps. A node of
//! this tree is one line of the processor's caches, and chooses among sixteen children. All keys
//! below a node begin with the same bytes, so the node holds only the four bytes that follow them.

/// How many children a node has.
const FANOUT: usize = 16;

/// The levels of nodes, from the one above the blocks to the root.
#[derive(Debug)]
pub(super) struct BlockTree {
    levels: Vec<Vec<Branch>>,
    blocks: usize,
}

#[derive(Debug)]
#[repr(align(64))]
struct Branch {
    /// How many bytes all keys have in common that a search can bring here.
    common: u32,
    /// The next four bytes of the first key of each child but the first.
    heads: [u32; FANOUT - 1],
}

/// How far a search has come.
#[derive(Clone, Copy, Debug)]
pub(super) struct Descent {
    /// How many levels are left.
    height: usize,
    /// The place in the next level, and in the end the number of the block.
    pub(super) place: usize,
}

impl BlockTree {
    /// The tree over `blocks` blocks. `first_key` gives the first key of a block, and `last_key` is
    /// the last one of the run.
    pub(super) fn new<'a>(blocks: usize, first_key: impl Fn(usize) -> &'a [u8], last_key: &'a [u8]) -> Self {
        let key = |block: usize| (block < blocks).then(|| first_key(block));
        let (mut levels, mut span) = (Vec::new(), 1);
        while span < blocks {
            let branch = |first: usize| {
                let (low, high) = (first_key(first), key(first + span * FANOUT).unwrap_or(last_key));
                let common = low.iter().zip(high).take_while(|(low, high)| low == high).count();
                let head = |child| key(first + (child + 1) * span).map_or(u32::MAX, |key| head_of(key, common));
                Branch {
                    common: common as u32,
                    heads: std::array::from_fn(head),
                }
            };
            levels.push((0..blocks).step_by(span * FANOUT).map(branch).collect());
            span *= FANOUT;
        }
        Self { levels, blocks }
    }

    /// Begins a search. Its key must lie between the first and the last key of the run.
    pub(super) fn root(&self) -> Descent {
        let height = self.levels.len();
        Descent { height, place: 0 }
    }

    /// Loads the node of the next step, see [`touch`](crate::touch::touch).
    #[inline]
    pub(super) fn touch(&self, descent: Descent) -> u8 {
        let level = descent.height.checked_sub(1);
        level.map_or(0, |level| self.levels[level][descent.place].common as u8)
    }

    /// Takes one step towards the last block that satisfies `is_begun`, or else the first block.
    /// Returns `false` if the search was there already.
    ///
    /// `is_begun` must hold for blocks that begin below `key`, and for none that begins above it.
    /// It is asked only where four bytes do not decide.
    #[inline(always)]
    pub(super) fn descend(&self, descent: &mut Descent, key: &[u8], is_begun: impl Fn(usize) -> bool) -> bool {
        let Some(height) = descent.height.checked_sub(1) else {
            return false;
        };
        let branch = &self.levels[height][descent.place];
        let head = head_of(key, branch.common as usize);
        let (first, span) = (descent.place * FANOUT, 1 << (height as u32 * FANOUT.ilog2()));
        let is_begun = |block| block < self.blocks && is_begun(block);
        let mut child = branch.heads.partition_point(|other| *other < head);
        // Below a node that spans several tables, many children have the same four bytes.
        if branch.heads.get(child) == Some(&head) {
            let mut end = branch.heads.partition_point(|other| *other <= head);
            while child < end {
                let middle = child.midpoint(end);
                match is_begun((first + middle + 1) * span) {
                    true => child = middle + 1,
                    false => end = middle,
                }
            }
        }
        let place = first + child;
        *descent = Descent { height, place };
        true
    }
}

/// The four bytes of `key` from `from` on, with zeros behind its end.
#[inline]
fn head_of(key: &[u8], from: usize) -> u32 {
    let padded = || std::array::from_fn(|place| key.get(from + place).copied().unwrap_or(0));
    u32::from_be_bytes(
        key.get(from..)
            .and_then(<[u8]>::first_chunk)
            .map_or_else(padded, |head| *head),
    )
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Keys that are often equal, begin with each other, or differ late.
    fn keys(count: std::ops::Range<usize>) -> impl Strategy<Value = Vec<Vec<u8>>> {
        let part = (proptest::sample::select(&[0, 1, 255][..]), 1..6_usize);
        let parts = vec(part.prop_map(|(byte, times)| vec![byte; times]), 0..4);
        vec(parts.prop_map(|parts| parts.concat()), count)
    }

    proptest! {
        #[test]
        fn a_search_ends_where_a_binary_search_does(mut firsts in keys(2..400), others in keys(0..50)) {
            firsts.sort();
            let last = firsts.pop().unwrap();
            let tree = BlockTree::new(firsts.len(), |block| &firsts[block], &last);
            for key in firsts.iter().chain(&others).filter(|key| (&firsts[0]..=&last).contains(key)) {
                for is_begun in [Vec::lt, Vec::le] {
                    let mut descent = tree.root();
                    while tree.descend(&mut descent, key, |block| is_begun(&firsts[block], key)) {}
                    let begun = firsts.partition_point(|first| is_begun(first, key));
                    prop_assert_eq!(descent.place, begun.saturating_sub(1));
                }
            }
        }
    }
}
