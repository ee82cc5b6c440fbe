//! The enums among the components of a key, which are stored as the names of their variants.
//! Tests: `tests/table/keys.rs`.

use std::ops::Bound;

use super::{KeyEnums, KeyType, TableKey, name_in};
use crate::key::{Key, KeyEnum};

impl KeyEnums {
    pub(super) fn of(list: fn(&mut Self)) -> Self {
        let mut all = Self::default();
        list(&mut all);
        all
    }

    /// Adds a component that is this enum.
    pub fn add(&mut self, of: &'static KeyEnum) {
        self.found.push((self.components, of));
        self.components += 1;
    }

    /// Adds the components of a type without enums.
    pub(super) fn skip(&mut self, describe: fn(&mut Vec<u8>)) {
        let mut described = Vec::new();
        describe(&mut described);
        self.components += KeyType(&described).components();
    }

    /// Adds an option, which is one component.
    pub(super) fn add_optional<K: TableKey>(&mut self) {
        let inner = Self::of(K::list_enums);
        match inner.found[..] {
            [(_, of)] if inner.components == 1 => self.add(of),
            _ => self.components += 1,
        }
    }

    /// The names of the variants, by the number of their component.
    pub(super) fn variants(&self) -> Vec<(usize, Vec<String>)> {
        let names = |of: &KeyEnum| of.variants.iter().map(|name| (*name).to_owned()).collect();
        self.found.iter().map(|(number, of)| (*number, names(of))).collect()
    }

    /// The enum that decides what lies between these bounds, unless its names are in order.
    ///
    /// A single bound of several components is mostly the last key of a page, for which the stored
    /// order is the right one.
    pub(super) fn misordering(&self, describe: fn(&mut Vec<u8>), bounds: [Bound<Key>; 2]) -> Option<&'static KeyEnum> {
        let mut described = Vec::new();
        describe(&mut described);
        let [start, end] = bounds.each_ref().map(|bound| match bound {
            Bound::Included(key) | Bound::Excluded(key) => {
                let table = name_in(key.as_bytes())?;
                Some(KeyType(&described).split(&key.as_bytes()[table.len() + 1..]))
            }
            Bound::Unbounded => None,
        });
        let deciding = match (start, end) {
            (Some(start), Some(end)) => start.iter().zip(&end).position(|(one, other)| one != other)?,
            (Some(only), None) | (None, Some(only)) if only.len() == 1 => 0,
            _ => return None,
        };
        let (_, of) = self.found.iter().find(|(number, _)| *number == deciding)?;
        Some(*of).filter(|of| !of.variants.is_sorted())
    }
}
