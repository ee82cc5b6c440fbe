//! Carries what a type cannot read of a stored row over to the row that replaces it.
//!
//! This is a three-way merge. Its *base* is the stored row after the type has read and written it.
//! What the stored row has beyond that, and the type ignores when it is [probed](Parsed), goes into
//! the new row at the same field, map key or list index.

use std::collections::{BTreeMap, BTreeSet};

use super::super::EncodeError;
use super::added::Additions;
use super::annex::{Annexed, is_same_row};
use super::description::Tag;
use super::details::encode_names;
use super::fault::UNKNOWN_VARIANT;
use super::parsed::Parsed;
use super::shortcuts::takes_shortcuts;
use super::tree::Tree;
use crate::key::Value;

/// No variant has this name.
const NO_NAME: &str = "\0?\0";
/// Each probe reads the whole row, so only so many different texts of one field get one.
const TEXTS_PROBED_MAX: usize = 32;

/// How a stored row differs from its type.
#[derive(Debug, Default)]
pub(crate) struct Difference {
    /// The first part that the type ignores, in words.
    pub(crate) unknown: Option<String>,
    /// The first part that the type may misread: a number that it rounds, or an unknown field
    /// beside one that the row lacks, as after a rename.
    pub(crate) misread: Option<String>,
    /// Whether the type writes a field or a variant under another name than it has read.
    pub(crate) is_renamed: bool,
    /// Whether the type differs only in having narrower integers.
    pub(crate) is_narrowed: bool,
}

impl Difference {
    /// What [`carry`] would find, if `base` has all parts of `stored` unchanged, so that there is
    /// nothing to carry. The descriptions alone would not show a text that the type has replaced.
    pub(crate) fn without_loss(stored: &Value, base: &Value) -> Option<Self> {
        if !takes_shortcuts() {
            return None;
        }
        let added = Additions::of(stored, base)?;
        Some(Self {
            is_narrowed: added.fields == 0 && added.is_narrower,
            ..Self::default()
        })
    }
}

/// Reads a row as the type, and writes it again.
type Rewrite<'a> = &'a dyn Fn(&Value) -> Result<Value, String>;

/// Returns `new` with the parts of `stored` that `base` has lost; `None` if there are none.
///
/// It fails if such a part has no place in `new`, because its list was changed.
pub(crate) fn carry(
    [stored, base, new]: [&Value; 3],
    rewrite: Rewrite<'_>,
) -> Result<(Option<Value>, Difference), EncodeError> {
    let Some((row, known)) = Parsed::of(stored).zip(Parsed::of(base)) else {
        return Ok(Default::default());
    };

    let mut merged = Parsed::of(new).filter(|new| new.details.is_textual == row.details.is_textual);
    let mut merge = Merge {
        row: &row,
        base,
        rewrite,
        path: Vec::new(),
        probed: BTreeMap::new(),
        found: Difference::default(),
        losses: 0,
        is_stuck: merged.is_none(),
    };
    merge.part(&row.tree, &known.tree, merged.as_mut().map(|merged| &mut merged.tree));
    let Merge {
        mut found, is_stuck, ..
    } = merge;
    found.is_narrowed = row.tree == known.tree && known.details.widths < row.details.widths;
    if let Some(part) = found.unknown.as_ref().filter(|_| is_stuck) {
        let reason = format!(
            "the stored row has {part}, which the type lacks and this change would lose; use the program that wrote it, or delete the row first"
        );
        return Err(EncodeError::Unsupported { reason });
    }
    // That the writer has skipped a field tells its rows from those that need a conversion.
    let mut foreign: BTreeSet<_> = row.details.skipped().collect();
    known.details.skipped().for_each(|name| {
        foreign.remove(name);
    });
    known.tree.each_field(&mut Vec::new(), &mut |path, _, _| {
        foreign.remove(path[path.len() - 1]);
    });
    let Some(mut merged) = merged.filter(|_| found.unknown.is_some() || !foreign.is_empty()) else {
        return Ok((None, found));
    };
    foreign.extend(merged.details.skipped());
    let skipped = encode_names(&mut Vec::from_iter(foreign));
    merged.details.skipped = &skipped;
    merged.details.widths += row.details.widths.saturating_sub(known.details.widths);
    let merged = merged.to_value(None)?;
    rewrite(&merged).map_err(|reason| EncodeError::Unsupported { reason })?;
    Ok((Some(merged), found))
}

struct Merge<'m, 'a> {
    row: &'m Parsed<'a>,
    base: &'m Value,
    rewrite: Rewrite<'m>,
    /// The fields and variants that lead to the present part.
    path: Vec<&'a str>,
    /// Whether the type ignores a name, by its path. The elements of a list share their probes.
    probed: BTreeMap<Vec<&'a str>, BTreeMap<Question<'a>, bool>>,
    found: Difference,
    losses: usize,
    is_stuck: bool,
}

/// The name of a field or variant, and the text that may be its enum's tag.
type Question<'a> = (&'a str, Option<&'a str>);
type Entries<'a> = [(Tree<'a>, Tree<'a>)];

impl<'a> Merge<'_, 'a> {
    /// `new` is `None` where the program has replaced the part by one of another kind.
    fn part(&mut self, stored: &Tree<'a>, base: &Tree<'a>, new: Option<&mut Tree<'a>>) {
        match (stored, base) {
            _ if stored == base => {}
            (_, Tree::Some(base)) => {
                let stored = if let Tree::Some(content) = stored {
                    content
                } else {
                    stored
                };
                self.part(
                    stored,
                    base,
                    if let Some(Tree::Some(new)) = new {
                        Some(new)
                    } else {
                        None
                    },
                );
            }
            _ if self.is_ignored_variant(stored, base) || self.is_rounded(stored, base) => keep(stored, base, new),
            (Tree::Variant(before, _, stored), Tree::Variant(name, _, base)) => {
                self.found.is_renamed |= before != name;
                let new = match new {
                    Some(Tree::Variant(now, _, new)) if now == name => Some(&mut **new),
                    _ => None,
                };
                self.path.push(name);
                self.part(stored, base, new);
                self.path.pop();
            }
            (Tree::List(_, all), Tree::List(_, known)) if all.len() != known.len() => {
                self.whole(stored, base, new, &mut all.iter())
            }
            (Tree::List(tag, stored), Tree::List(_, base)) => {
                let mut new = if let Some(Tree::List(_, new)) = new {
                    Some(new)
                } else {
                    None
                };
                for (index, (stored, base)) in stored.iter().zip(base).enumerate() {
                    let (has_list, losses) = (new.is_some(), self.losses);
                    let element = new
                        .as_mut()
                        .and_then(|new| new.get_mut(index))
                        .filter(|new| *tag == Tag::Tuple || **new == *base);
                    let is_changed = has_list && element.is_none();
                    self.part(stored, base, element);
                    self.is_stuck |= is_changed && self.losses > losses;
                }
            }
            (Tree::Map(Tag::Map, all), Tree::Map(Tag::Map, known)) => {
                let (mut new, losses) = (new, self.losses);
                self.whole(stored, base, new.as_deref_mut(), &mut all.iter().map(|(key, _)| key));
                if self.losses == losses {
                    self.entries(false, all, known, new);
                }
            }
            (Tree::Map(tag, stored), Tree::Map(_, base)) => {
                let new = new.filter(|new| *tag != Tag::Struct || !self.is_other_variant(stored, base, new));
                self.entries(true, stored, base, new);
            }
            // The tag of an enum.
            (Tree::Text(_), Tree::Text(_)) => self.found.is_renamed = true,
            _ => {}
        }
    }

    fn entries(&mut self, are_fields: bool, stored: &Entries<'a>, base: &Entries<'a>, new: Option<&mut Tree<'a>>) {
        let mut new = if let Some(Tree::Map(_, new)) = new {
            Some(new)
        } else {
            None
        };
        let mut added: BTreeMap<_, _> = base.iter().map(|(key, value)| (identity(key), value)).collect();
        let indexes: BTreeMap<_, _> = new
            .iter()
            .flat_map(|new| new.iter())
            .map(|(key, _)| identity(key))
            .zip(0_usize..)
            .collect();
        // The variants of a tagged enum share a path, and may have fields of the same name.
        let variant = stored.first().and_then(|(_, tag)| tag.name());
        let (mut unknown, mut aliases) = (None, 0);
        for (key, value) in stored {
            let (name, index) = (key.name().unwrap_or_default(), indexes.get(&identity(key)));
            if let Some(base) = added.remove(&identity(key)) {
                self.path.push(if are_fields { name } else { "" });
                self.part(
                    value,
                    base,
                    new.as_mut().zip(index).map(|(new, index)| &mut new[*index].1),
                );
                self.path.pop();
            } else if are_fields
                && self.probe((name, variant), |this| {
                    this.row.ignores(value, |row| this.reads_alike(row))
                })
            {
                unknown = Some(self.lose("the field", name));
                if let Some(new) = new.as_mut().filter(|_| index.is_none()) {
                    new.push((key.clone(), value.clone()));
                }
            } else {
                aliases += 1;
            }
        }
        self.found.is_renamed |= aliases > 0 && !added.is_empty();
        added.retain(|key, _| self.row.details.skipped().all(|skipped| key.name() != Some(skipped)));
        if added.len() > aliases && self.found.misread.is_none() {
            self.found.misread = unknown;
        }
    }

    /// Merges a set, or the keys of a map, in which unknown variants may have become one.
    fn whole(
        &mut self,
        stored: &Tree<'a>,
        base: &Tree<'a>,
        new: Option<&mut Tree<'a>>,
        keys: &mut dyn Iterator<Item = &Tree<'a>>,
    ) {
        let known: BTreeSet<_> = match base {
            Tree::List(_, elements) => elements.iter().map(identity).collect(),
            Tree::Map(_, entries) => entries.iter().map(|(key, _)| identity(key)).collect(),
            _ => return,
        };
        if keys
            .filter(|key| !known.contains(&identity(key)))
            .any(|key| self.is_ignored_variant(key, &Tree::Unit))
        {
            self.is_stuck |= new.as_ref().is_some_and(|new| **new != *base);
            keep(stored, base, new);
        }
    }

    fn reads_alike(&self, edited: &Value) -> bool {
        (self.rewrite)(edited).is_ok_and(|again| is_same_row(&again, self.base))
    }

    /// Runs a probe once for each name and variant. What looks like a variant may be any text.
    fn probe(&mut self, (name, variant): Question<'a>, probe: impl FnOnce(&Self) -> bool) -> bool {
        let known = self.probed.entry(self.path.clone()).or_default();
        let key = (name, variant.filter(|_| known.len() < TEXTS_PROBED_MAX));
        if let Some(is_ignored) = known.get(&key) {
            return *is_ignored;
        }
        let is_ignored = probe(self);
        self.probed
            .entry(self.path.clone())
            .or_default()
            .insert(key, is_ignored);
        is_ignored
    }

    /// Whether this is a variant, or the tag of one, that the type reads as its `other`.
    fn is_ignored_variant(&mut self, stored: &Tree<'a>, base: &Tree<'a>) -> bool {
        let (name, key, spoilt) = match stored {
            Tree::Variant(name, _, content) => (*name, (*name, None), Tree::Variant(NO_NAME, 0, content.clone())),
            Tree::Text(name) => (*name, ("", Some(*name)), Tree::Text(NO_NAME)),
            _ => return false,
        };
        let is_ignored = base.name() != Some(name)
            && self.probe(key, |this| {
                this.row.passes_with(stored, &spoilt, |row| this.reads_alike(row))
            });
        if is_ignored {
            self.lose("the variant", name);
        }
        is_ignored
    }

    /// The reader refuses to round a number, but serde does so in what it has buffered.
    fn is_rounded(&mut self, stored: &Tree<'a>, base: &Tree<'a>) -> bool {
        let read = match base {
            Tree::Float32(bits) => f32::from_bits(*bits).into(),
            Tree::Float64(bits) => f64::from_bits(*bits),
            _ => return false,
        };
        let is_rounded = match stored {
            Tree::Unsigned(number) => read as u128 != *number,
            Tree::Signed(number) => read as i128 != *number,
            Tree::Float64(bits) => matches!(base, Tree::Float32(_)) && read.to_bits() != *bits && !read.is_nan(),
            _ => false,
        };
        if is_rounded {
            let part = self.lose("more digits in", "");
            self.found.misread.get_or_insert(part);
        }
        is_rounded
    }

    /// Whether a struct is the variant of a tagged enum, and the program has chosen another one.
    fn is_other_variant(&self, stored: &Entries<'a>, base: &Entries<'a>, new: &Tree<'a>) -> bool {
        let (Some((name, tag @ Tree::Text(_))), Some(first), Tree::Map(_, new)) = (stored.first(), base.first(), new)
        else {
            return false;
        };
        let is_tag = |edited: &Value| match (self.rewrite)(edited) {
            // Any other text would be written again.
            Ok(again) => Annexed::of(again.as_bytes())
                .is_some_and(|again| memchr::memmem::find(again.plain, NO_NAME.as_bytes()).is_none()),
            Err(error) => error.contains(UNKNOWN_VARIANT),
        };
        first.0 == *name && new.first() != Some(first) && self.row.passes_with(tag, &Tree::Text(NO_NAME), is_tag)
    }

    /// Notes a part that the type ignores, and returns it in words.
    fn lose(&mut self, what: &str, name: &str) -> String {
        let names: Vec<_> = self
            .path
            .iter()
            .copied()
            .chain([name])
            .filter(|name| !name.is_empty())
            .collect();
        let part = format!("{what} `{}`", names.join(".").escape_debug());
        self.losses += 1;
        self.found.unknown.get_or_insert_with(|| part.clone());
        part
    }
}

/// Keeps the stored part, unless the program has changed it.
fn keep<'a>(stored: &Tree<'a>, base: &Tree<'a>, new: Option<&mut Tree<'a>>) {
    if let Some(new) = new.filter(|new| **new == *base) {
        new.clone_from(stored);
    }
}

/// A key, whatever its position among the variants of its enum is.
fn identity<'a>(key: &Tree<'a>) -> Tree<'a> {
    match key {
        Tree::Variant(name, _, content) => Tree::Variant(name, 0, content.clone()),
        key => key.clone(),
    }
}
