//! How well a row fits a type that can read it.
//!
//! Earlier types need not be `Serialize`, so this is judged from their reading alone.

use std::collections::{BTreeMap, BTreeSet};

use super::super::DecodeError;
use super::annex::Annexed;
use super::description::Tag;
use super::fault::DUPLICATE_FIELD;
use super::named::{Names, Survey};
use super::parsed::Parsed;
use super::tree::Tree;
use crate::key::Value;

/// Each probe reads the whole row, and a flattened map may have any number of fields.
const PROBES_MAX: usize = 256;

/// Reads a row as some type.
type Read<'a> = &'a dyn Fn(&Value) -> Result<(), DecodeError>;

#[derive(Debug)]
pub(crate) struct Fit {
    /// The stored fields that the type drops.
    pub(crate) ignored: BTreeSet<String>,
    /// Signs that a later type wrote the row: wider integers, and skipped fields that this one
    /// lacks.
    lacks: usize,
    /// The fields of the type that the row's writer did not know.
    defaulted: BTreeSet<&'static str>,
    /// Of two types that fit alike, the one that accepts less has written the row.
    latitude: (bool, usize),
}

impl Fit {
    pub(crate) fn of(row: &Value, survey: Survey, read: Read<'_>) -> Self {
        let Survey {
            names,
            widths,
            is_opaque,
            has_decimal,
            ..
        } = survey;
        // The fit decides which type reads a stored row, so it must stay as each release had it.
        let is_opaque = is_opaque || has_decimal;
        let Names {
            unknown: mut ignored,
            absent: mut defaulted,
            ..
        } = *names.unwrap_or_default();
        let mut lacks = 0;
        if let Some(details) = Annexed::of(row.as_bytes()).and_then(|annexed| annexed.details()) {
            lacks += details.skipped().filter(|name| !defaulted.remove(*name)).count();
            lacks += usize::from(widths < details.widths);
        }
        if is_opaque && let Some(parsed) = Parsed::of(row) {
            let mut fields = BTreeMap::new();
            parsed.tree.each_field(&mut Vec::new(), &mut |path, value, _| {
                fields.entry(path.join(".")).or_insert(value);
            });
            let probed = fields.into_iter().take(PROBES_MAX);
            let dropped = probed.filter(|(_, value)| parsed.ignores(value, |row| read(row).is_ok()));
            ignored.extend(dropped.map(|(path, _)| path));
        }
        Self {
            ignored,
            lacks,
            defaulted,
            latitude: (is_opaque, widths),
        }
    }

    fn loss(&self) -> (usize, usize) {
        (self.ignored.len(), self.lacks)
    }

    /// Whether the row is rather of this type than of `other`, or fits both alike.
    pub(crate) fn is_as_good_as(&self, other: &Self) -> bool {
        let is_as_close = match self.defaulted == other.defaulted {
            true => self.latitude <= other.latitude,
            false => self.defaulted.is_subset(&other.defaulted),
        };
        self.loss() < other.loss() || self.loss() == other.loss() && is_as_close
    }
}

/// Whether a type has a text where the row has the variant of an enum. It then reads the variant's
/// name, but cannot have written the row. Unlike an enum, a text accepts that name as bytes too.
pub(crate) fn reads_variant_as_text(row: &Value, read: Read<'_>) -> bool {
    let may_have_one = Annexed::of(row.as_bytes()).is_some_and(|row| row.description.contains(&(Tag::Variant as u8)));
    let Some(parsed) = may_have_one.then(|| Parsed::of(row)).flatten() else {
        return false;
    };
    let mut variants = BTreeMap::new();
    parsed.tree.unit_variants("", &mut variants);
    variants.into_iter().take(PROBES_MAX).any(|([_, name], variant)| {
        let accepts = |other| parsed.passes_with(variant, &other, |row| read(row).is_ok());
        accepts(Tree::Bytes(name.as_bytes())) && !accepts(Tree::Bool(true))
    })
}

impl Survey {
    /// Whether a struct has a stored field that its type lacks, and lacks one that its type has.
    /// That may be a rename, so to skip the one and default the other could misread the row.
    pub(crate) fn looks_renamed(&self, row: &Value, read: Read<'_>) -> bool {
        let Some(Names { suspects, .. }) = self.names.as_deref().filter(|names| !names.suspects.is_empty()) else {
            return false;
        };
        let Some(parsed) = Parsed::of(row) else { return true };
        let mut structs = BTreeMap::new();
        parsed.tree.each_field(&mut Vec::new(), &mut |path, _, parent| {
            structs.entry(path.to_vec()).or_insert(parent);
        });
        // Serde lists aliases among the fields. An alias of a stored field makes that a duplicate.
        let is_alias_in = |parent: &Tree<'_>, name| {
            let Tree::Map(tag, fields) = parent else { return false };
            let longer = Tree::Map(*tag, [&fields[..], &[(Tree::Text(name), Tree::Unit)]].concat());
            fields.iter().all(|(field, _)| field.name() != Some(name))
                && parsed.passes_with(parent, &longer, |row| {
                    read(row).is_err_and(|error| error.to_string().contains(DUPLICATE_FIELD))
                })
        };
        !suspects.iter().all(|(unknown, absent)| {
            let mut parents = structs
                .iter()
                .filter(|(path, _)| path.last() == Some(&unknown.as_str()));
            parsed.details.skipped().any(|skipped| skipped == *absent)
                || parents.any(|(_, parent)| is_alias_in(parent, absent))
        })
    }
}
