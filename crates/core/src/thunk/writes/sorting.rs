//! Sorts a large write set. The keys of a table all begin with its name, so comparing whole keys
//! spends most of its time on bytes that are equal.

use std::collections::BTreeMap;

use crate::key::{Key, Value};

type Write = (Key, Option<Value>);

/// With more tables than this, looking up each key's table costs more than it saves.
const TABLES_MAX: usize = 16;

/// A rank has one byte for the table, these bytes of the rest of the key, and then the position of
/// the write.
const RANKED_BYTES: usize = 12;
const POSITION_BITS: u32 = 24;

/// The writes, whose keys are distinct, as a tree.
pub(super) fn into_tree(mut writes: Vec<Write>) -> BTreeMap<Key, Option<Value>> {
    let Some(mut ranks) = ranks_of(&writes) else {
        return BTreeMap::from_iter(writes);
    };
    let position = |rank: &u128| (rank % (1 << POSITION_BITS)) as usize;
    ranks.sort_unstable();
    for tied in ranks.chunk_by_mut(|one, other| one >> POSITION_BITS == other >> POSITION_BITS) {
        tied.sort_unstable_by_key(|rank| &writes[position(rank)].0);
    }
    // The tree sorts its input once more, which takes one comparison for each key that is in order.
    // So the ranks decide only how long this takes.
    let sorted = ranks.iter().map(|rank| std::mem::take(&mut writes[position(rank)]));
    BTreeMap::from_iter(sorted)
}

/// Returns `None` if there are too many writes or tables, or a key is of no table.
fn ranks_of(writes: &[Write]) -> Option<Vec<u128>> {
    if writes.len() >= 1 << POSITION_BITS {
        return None;
    }
    let mut tables = Vec::<&[u8]>::new();
    let mut ranks = Vec::with_capacity(writes.len());
    for (position, (key, _)) in writes.iter().enumerate() {
        let key = key.as_bytes();
        let is_of = |table: &&[u8]| key.get(table.len() - 1) == Some(&0) && key.starts_with(table);
        let table = match tables.iter().position(is_of) {
            Some(table) => table,
            None if tables.len() == TABLES_MAX => return None,
            None => {
                let name_end = key.iter().position(|byte| *byte == 0)?;
                tables.push(&key[..=name_end]);
                tables.len() - 1
            }
        };
        let rest = &key[tables[table].len()..];
        let rest = &rest[..rest.len().min(RANKED_BYTES)];
        let mut rank = [0; 16];
        rank[0] = table as u8;
        rank[1..=rest.len()].copy_from_slice(rest);
        ranks.push(u128::from_be_bytes(rank) + position as u128);
    }
    // The tables were numbered as they appeared.
    let earlier_than = |table: &&[u8]| tables.iter().filter(|other| *other < table).count() as u8;
    let numbers = Vec::from_iter(tables.iter().map(earlier_than));
    for rank in &mut ranks {
        let mut bytes = rank.to_be_bytes();
        bytes[0] = numbers[usize::from(bytes[0])];
        *rank = u128::from_be_bytes(bytes);
    }
    Some(ranks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_write_keeps_its_value_whatever_the_keys() {
        for (tables, separator) in [(3, "\0"), (40, "\0"), (3, "/")] {
            let write = |number: u64| {
                let table = number * 7 % tables;
                let padding = "x".repeat(number as usize % 20);
                let key = format!("t{table}{separator}{padding}{}", number * 7_919 % 1_000);
                (Key::new(key.as_bytes()), Some(Value::new(number.to_be_bytes())))
            };
            let writes = Vec::from_iter((0..1_000).map(write));
            assert_eq!(into_tree(writes.clone()), BTreeMap::from_iter(writes));
        }
    }
}
