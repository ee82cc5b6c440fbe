//! Finds the names that a description has spelled out, so that each stands there once.

use super::counted::{is_same_name, take_number};

const SLOTS: usize = u64::BITS as usize;

/// The positions of names in a description. Most have a slot of their own, so a new name is known
/// to be new without a search. The slot depends on nothing but the name's bytes.
pub(super) struct SpelledNames {
    /// A bit for each slot that may be taken, and for each that is.
    vacant: u64,
    taken: u64,
    slots: [usize; SLOTS],
    /// The positions of the names that got no slot.
    others: Vec<usize>,
}

impl Default for SpelledNames {
    fn default() -> Self {
        Self {
            vacant: 0,
            taken: 0,
            slots: [0; SLOTS],
            others: Vec::new(),
        }
    }
}

/// This is a constant where the name is one.
#[inline]
fn slot_of(name: &[u8]) -> usize {
    let byte = |byte: Option<&u8>| usize::from(*byte.unwrap_or(&0));
    let letters = byte(name.first()) * 5 + byte(name.get(name.len() / 2)) * 11 + byte(name.last());
    letters.wrapping_add(name.len().wrapping_mul(23)) % SLOTS
}

impl SpelledNames {
    #[inline]
    pub(super) fn clear(&mut self) {
        (self.vacant, self.taken) = (0, 0);
        self.others.clear();
    }

    /// Without this call, which must precede the first name, every name is searched for.
    #[inline]
    pub(super) fn use_slots(&mut self) {
        self.vacant = u64::MAX;
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.taken == 0 && self.others.is_empty()
    }

    /// Notes a name if its slot is vacant, which proves that it is new. Returns whether it was.
    #[inline]
    pub(super) fn add_if_vacant(&mut self, name: &[u8], position: usize) -> bool {
        let slot = slot_of(name);
        let bit = self.vacant & 1 << slot;
        if bit != 0 {
            (self.vacant, self.taken, self.slots[slot]) = (self.vacant ^ bit, self.taken | bit, position);
        }
        bit != 0
    }

    /// Notes a name that [`find`](Self::find) has not found.
    pub(super) fn add(&mut self, name: &[u8], position: usize) {
        if !self.add_if_vacant(name, position) {
            self.others.push(position);
        }
    }

    #[inline]
    pub(super) fn find(&self, name: &[u8], description: &[u8]) -> Option<usize> {
        let is_at = |position: &usize| name_at(description, *position).is_some_and(|known| is_same_name(known, name));
        let slot = slot_of(name);
        let in_slot = (self.taken & 1 << slot != 0).then(|| self.slots[slot]);
        in_slot
            .filter(is_at)
            .or_else(|| self.others.iter().copied().find(is_at))
    }
}

/// The name that is spelled out at this position of a description.
#[inline]
pub(super) fn name_at(description: &[u8], position: usize) -> Option<&[u8]> {
    let mut rest = description.get(position..)?;
    let length = take_number(&mut rest)? / 2;
    rest.get(..length)
}
