//! Compares rows from before and after their type has gained `Option` fields.

use std::collections::BTreeSet;

use super::annex::Annexed;
use super::counted::take_number;
use super::description::Tag;
use super::parsed::Parsed;
use super::shape::SHAPE_BYTES;
use super::spelled::name_at;
use crate::key::Value;

/// The names of the fields in these rows, at any depth.
pub(crate) fn field_names(rows: &[Value]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for row in rows.iter().filter_map(Parsed::of) {
        row.tree.each_field(&mut Vec::new(), &mut |path, _, _| {
            names.extend(path.last().map(|name| (*name).to_owned()));
        });
    }
    names
}

/// Whether `fuller` is `stored` with further fields that are `None` or left out. It builds no tree.
pub(crate) fn only_lacks_nones(stored: &Value, fuller: &Value) -> bool {
    let Some((stored, fuller)) = Annexed::of(stored.as_bytes()).zip(Annexed::of(fuller.as_bytes())) else {
        return false;
    };
    let Some((before, after)) = stored.details().zip(fuller.details()) else {
        return false;
    };
    before.skipped().all(|name| after.skipped().any(|other| other == name))
        && only_lacks_none_fields(stored.description, fuller.description) == Some(true)
        && only_lacks_zeros(without_shape(stored.plain), without_shape(fuller.plain))
}

/// `None` if a description ends too early.
fn only_lacks_none_fields(stored: &[u8], fuller: &[u8]) -> Option<bool> {
    let mut stored_rest = stored;
    let mut fuller_rest = fuller;
    while !stored_rest.is_empty() {
        let wanted = take_token(&mut stored_rest, stored)?;
        loop {
            let token @ (tag, _) = take_token(&mut fuller_rest, fuller)?;
            if token == wanted {
                break;
            }
            if tag != Tag::Field || take_token(&mut fuller_rest, fuller)?.0 != Tag::None {
                return Some(false);
            }
        }
    }
    Some(fuller_rest.is_empty())
}

/// Takes the next tag of a description, with the name or number that belongs to it.
fn take_token<'a>(rest: &mut &'a [u8], description: &'a [u8]) -> Option<(Tag, &'a [u8])> {
    let tag = Tag::from_repr(*rest.split_off_first()?)?;
    let operand = match tag {
        Tag::Field | Tag::Variant => match take_number(rest)? {
            number if number % 2 == 0 => rest.split_off(..number / 2)?,
            number => name_at(description, number / 2)?,
        },
        Tag::Again => rest.split_off(..size_of::<u32>())?,
        Tag::Like => {
            let start = *rest;
            take_number(rest)?;
            &start[..start.len() - rest.len()]
        }
        _ => &[],
    };
    Some((tag, operand))
}

/// The plain encoding of `None` is a zero.
fn only_lacks_zeros(mut stored: &[u8], fuller: &[u8]) -> bool {
    for byte in fuller {
        if stored.first() == Some(byte) {
            stored = &stored[1..];
        } else if *byte != 0 {
            return false;
        }
    }
    stored.is_empty()
}

fn without_shape(plain: &[u8]) -> &[u8] {
    &plain[..plain.len().saturating_sub(SHAPE_BYTES)]
}
