//! Writes of a table's rows that must mind its other types. None of this is compiled for each
//! table.
//!
//! Every write is read back by the same rule as any row. A row that would be taken for one of an
//! earlier type, with another result, excludes that type in its annex, or else is refused. A write
//! over a row of a later type keeps the parts that this type does not know.

use super::choice::{Chosen, Earlier, ReadAs, RowTypes};
use super::writing::Stored;
use crate::codec::{self, Annexed, AnyRow, DecodeError, Difference, EncodeError, NewRow, Survey, Unknown, is_same_row};
use crate::key::Value;
use crate::record::Rules;
use crate::thunk::catch;

/// Makes values of a table's type.
pub(super) trait Decodes {
    fn decode_boxed(&self, row: &Value, read_as: ReadAs) -> Result<(Box<dyn AnyRow + '_>, Survey), DecodeError>;
}

/// A table without its type parameters.
#[derive(Clone, Copy)]
pub(super) struct AnyTable<'t> {
    pub(super) types: RowTypes<'t>,
    pub(super) rows: &'t dyn Decodes,
}

impl<'t> AnyTable<'t> {
    /// Reads a value as the table's type, or as an earlier one.
    pub(super) fn read(&self, row: &Value) -> Result<(Box<dyn AnyRow + 't>, Chosen), DecodeError> {
        let mut kept = None;
        let chosen = self.types.read(row, &mut |read_as, is_kept| {
            let (value, survey) = self.rows.decode_boxed(row, read_as)?;
            if is_kept(&survey) {
                kept = Some(value);
            }
            Ok(())
        })?;
        Ok((kept.expect("the chosen value was kept"), chosen))
    }

    /// A row as the table's own type writes it, after it was read in this way.
    pub(super) fn reencoded(&self, row: &Value, read_as: ReadAs) -> Option<Value> {
        let (value, _) = self.rows.decode_boxed(row, read_as).ok()?;
        self.encode_unchecked(&*value).ok()
    }

    /// The value with its annex, in any dialect.
    pub(super) fn encode_row(&self, value: &dyn AnyRow) -> Result<Value, EncodeError> {
        self.new_row(value).map(NewRow::into_value)
    }

    #[inline(always)]
    fn new_row(&self, value: &dyn AnyRow) -> Result<NewRow<'_>, EncodeError> {
        let new = codec::draft_row(value, &self.types.key_type, self.types.version);
        match self.types.version > 1 || self.types.has_earlier() && codec::is_exact() {
            true => new?.try_map(|row| self.unmistakable(row)),
            false => new,
        }
    }

    /// A new row in a form that readers of no level convert to another value.
    fn unmistakable(&self, row: Value) -> Result<Value, EncodeError> {
        // Level 4 does not see the version of a row with exclusions, and assumes the first.
        let Some(annexed) = Annexed::of(row.as_bytes()).filter(|_| self.types.version == 1 && codec::is_revised())
        else {
            let (back, chosen) =
                at_level_4(|| self.read(&row)).map_err(|error| EncodeError::Unreadable(Box::new(error)))?;
            return match chosen.is_converted() && self.encode_unchecked(&*back)? != row {
                true => Err(self.ambiguity()),
                false => Ok(row),
            };
        };
        let Some((rival, _)) = at_level_4(|| self.types.best_earlier(&row, 1)) else {
            return Ok(row);
        };
        // A conversion from a text may well panic at the name of a variant.
        let is_tried = annexed.needs_details() || !rival.row_type.reads_variant_as_text(&row);
        let converted = || self.reencoded(&row, ReadAs::Earlier(rival.number));
        if is_tried && catch(converted).is_ok_and(|converted| converted.as_ref() == Some(&row)) {
            return Ok(row);
        }
        let outline = |older: &Earlier| {
            let outline = older.row_type.outline();
            (outline != self.types.own.outline()).then_some(outline.to_le_bytes())
        };
        let mut exclusions = Vec::from_iter(outline(rival));
        loop {
            let row = annexed.excluding(Some(&exclusions));
            match self.types.best_earlier(&row, 1) {
                Some((rival, _)) => exclusions.push(outline(rival).ok_or_else(|| self.ambiguity())?),
                None => return codec::check_size(row.as_bytes().len()).map(|()| row),
            }
        }
    }

    fn ambiguity(&self) -> EncodeError {
        let remedy = match codec::is_revised() {
            true => format!(
                "if no stored row is converted yet, {}, which converts every row, also one that was converted before; \
                 if all are, remove the conversion, after which none is converted",
                self.ask_for_version()
            ),
            false => self.ask_for_version(),
        };
        let reason = format!("the row would be taken for one of an earlier type and converted; {remedy}");
        EncodeError::Unsupported { reason }
    }

    pub(super) fn ask_for_version(&self) -> String {
        let (table, version) = (self.types.table, self.types.version);
        format!(
            "define table {table} with `.version({}).evolved_from_version::<Old>({version})`",
            version + 1
        )
    }

    pub(super) fn encode_unchecked(&self, value: &dyn AnyRow) -> Result<Value, EncodeError> {
        codec::draft_row(value, &self.types.key_type, self.types.version).map(NewRow::into_value)
    }

    /// The row that replaces `stored`. It keeps those parts of that which the type does not know.
    #[inline]
    pub(super) fn encode_over(
        &self,
        value: &dyn AnyRow,
        stored: Option<&Stored<'_>>,
    ) -> Result<NewRow<'_>, EncodeError> {
        let new = self.new_row(value)?;
        let may_hide = |stored: &&Stored<'_>| stored.annex.as_ref().is_some_and(|annex| new.may_lack_parts_of(annex));
        match stored.filter(|_| codec::is_exact()).filter(may_hide) {
            Some(stored) => new.try_map(|new| self.with_hidden_parts(value, new, stored.value)),
            None => Ok(new),
        }
    }

    /// `new` is the encoding of `value`.
    fn with_hidden_parts(&self, value: &dyn AnyRow, new: Value, stored: &Value) -> Result<Value, EncodeError> {
        // A row that cannot be read is replaced on purpose, and a conversion has consumed all of
        // one.
        if let Ok((before, chosen)) = self.read(stored)
            && !chosen.is_converted()
            && let (Some(merged), _) = self.carry(stored, &*before, Some(value))?
        {
            return Ok(with_exclusions_of(&new, merged));
        }
        Ok(new)
    }

    /// See [`codec::carry`]. `before` is what the type reads of `stored`, and `after` what takes
    /// its place, unless it stays.
    pub(super) fn carry(
        &self,
        stored: &Value,
        before: &dyn AnyRow,
        after: Option<&dyn AnyRow>,
    ) -> Result<(Option<Value>, Difference), EncodeError> {
        let Some(annexed) = Annexed::of(stored.as_bytes()) else {
            return Ok(Default::default());
        };
        let base = codec::encode_like(before, &annexed)?;
        if is_same_row(stored, &base) {
            return Ok(Default::default());
        }
        if let Some(difference) = Difference::without_loss(stored, &base) {
            return Ok((None, difference));
        }
        let new = match after {
            Some(after) => codec::encode_like(after, &annexed)?,
            None => base.clone(),
        };
        codec::carry([stored, &base, &new], &|row| {
            let decoded = self.rows.decode_boxed(row, ReadAs::Own(Unknown::Survey));
            let (value, _) = decoded.map_err(|error| error.to_string())?;
            codec::encode_like(&*value, &annexed).map_err(|error| error.to_string())
        })
    }
}

fn at_level_4<T>(read: impl FnOnce() -> T) -> T {
    let _rules = codec::under(Rules::Level4);
    read()
}

/// A merged row has the details of the stored one, which may not have needed exclusions.
pub(super) fn with_exclusions_of(new: &Value, merged: Value) -> Value {
    let exclusions = Annexed::of(new.as_bytes()).and_then(|new| new.exclusions());
    match Annexed::of(merged.as_bytes()).filter(|_| exclusions.is_some()) {
        Some(annexed) => annexed.excluding(exclusions),
        None => merged,
    }
}
