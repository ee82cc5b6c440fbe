//! Rows on their way into and out of their stored form.

use super::super::EncodeError;
use super::VALUE_ENCODING_BYTES_MAX;
use super::annex::Annexed;
use super::details::Details;
use super::fault::Fault;
use super::lent::Lent;
use super::named::{NamedReader, Unknown};
use super::tree::{Edit, Tree};
use super::write::ValueWriter;
use super::write::json::{HeldEntry, Sorter, Write};
use crate::key::Value;

/// A value that is written, and has no annex yet.
pub(super) struct Draft {
    pub(super) writer: Lent<ValueWriter>,
}

impl Draft {
    #[inline]
    pub(super) fn write(
        details: Option<Details<'_>>,
        write: &dyn Fn(&mut ValueWriter) -> Result<(), Fault>,
    ) -> Result<Self, EncodeError> {
        Self::try_write(details, write).map_err(Fault::into_encode_error)
    }

    #[inline]
    fn try_write(
        details: Option<Details<'_>>,
        write: &dyn Fn(&mut ValueWriter) -> Result<(), Fault>,
    ) -> Result<Self, Fault> {
        let draft = Self::in_one_pass(details, write)?;
        if draft.writer.json.is_unsorted && draft.writer.written.len() <= VALUE_ENCODING_BYTES_MAX {
            return Self::sorting_json(details, write);
        }
        Ok(draft)
    }

    #[cold]
    fn sorting_json(
        details: Option<Details<'_>>,
        write: &dyn Fn(&mut ValueWriter) -> Result<(), Fault>,
    ) -> Result<Self, Fault> {
        Self::in_one_pass(details, &|writer| {
            writer.json.sorter = Some(&ByTrees);
            write(writer)
        })
    }

    #[inline]
    fn in_one_pass(
        details: Option<Details<'_>>,
        write: &dyn Fn(&mut ValueWriter) -> Result<(), Fault>,
    ) -> Result<Self, Fault> {
        let mut lent = ValueWriter::lent(true);
        let writer = &mut *lent;
        if let Some(details) = details {
            (writer.is_textual, writer.description.is_compact) = (details.is_textual, details.is_compact);
        }
        write(writer)?;
        writer.check_elements()?;
        if writer.written.len() > 0 {
            let shape = if writer.description.is_reordered {
                Default::default()
            } else {
                writer.shape
            };
            writer.written.push(&shape.to_bytes());
        }
        Ok(Self { writer: lent })
    }

    #[inline]
    fn annexed<'a>(&'a self, key_type: &'a [u8]) -> Annexed<'a> {
        Annexed::new(self.writer.written.bytes(), key_type, &self.writer.description.bytes)
    }

    #[inline]
    pub(super) fn reader(&self, details: Option<Details<'_>>) -> NamedReader<'_> {
        NamedReader::new(self.annexed(&[]), details, Unknown::Refuse)
    }

    fn to_value(&self, key_type: &[u8], details: Option<Details<'_>>) -> Value {
        self.annexed(key_type).assemble([], details)
    }
}

/// Sorts the entries of JSON objects as trees.
struct ByTrees;

impl Sorter for ByTrees {
    fn apart(&self, write: Write<'_>) -> Result<Value, Fault> {
        Ok(Draft::try_write(None, write)?.to_value(&[], None))
    }

    fn write_sorted(&self, entries: &[HeldEntry], writer: &mut ValueWriter) -> Result<(), Fault> {
        let trees = entries
            .iter()
            .map(|entry| Some((Parsed::of(&entry.key)?.tree, Parsed::of(&entry.value)?.tree)));
        let Some(mut trees) = trees.collect::<Option<Vec<_>>>() else {
            return Err(Fault::new("an entry of a JSON object cannot be read back"));
        };
        trees.sort_unstable();
        for (key, value) in trees {
            writer.mark_element();
            key.write(writer, None)?;
            value.write(writer, None)?;
            writer.end_element();
        }
        Ok(())
    }
}

/// A stored row as a tree.
///
/// Serde does not say what a type drops inside `flatten`, a tagged enum or `other`. So the type is
/// *probed*: it gets the row with one part spoilt, and has ignored that part if it does not mind.
pub(super) struct Parsed<'a> {
    pub(super) tree: Tree<'a>,
    pub(super) details: Details<'a>,
    key_type: &'a [u8],
}

impl<'a> Parsed<'a> {
    pub(super) fn of(value: &'a Value) -> Option<Self> {
        let annexed = Annexed::of(value.as_bytes())?;
        Some(Self {
            tree: NamedReader::new(annexed, annexed.details(), Unknown::Refuse)
                .tree()
                .ok()?,
            details: annexed.details().unwrap_or(Details::of_version(1)),
            key_type: annexed.key_type,
        })
    }

    pub(super) fn to_value(&self, edit: Edit<'_>) -> Result<Value, EncodeError> {
        let details = Some(self.details);
        Ok(Draft::write(details, &|writer| self.tree.write(writer, edit))?.to_value(self.key_type, details))
    }

    /// Whether the row passes `test` with `other` in place of `part`.
    pub(super) fn passes_with(&self, part: &Tree<'_>, other: &Tree<'_>, test: impl FnOnce(&Value) -> bool) -> bool {
        self.to_value(Some((part, other))).is_ok_and(|edited| test(&edited))
    }

    /// Whether a type `reads` the row whatever the value of this field is. No ordinary type accepts
    /// both of the values that are tried.
    pub(super) fn ignores(&self, value: &Tree<'_>, reads: impl Fn(&Value) -> bool) -> bool {
        [Tree::Bytes(b"\xff"), Tree::Bool(true)]
            .iter()
            .all(|spoilt| self.passes_with(value, spoilt, &reads))
    }
}
