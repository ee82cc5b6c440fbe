//! Rows that another type has written: which type reads a row, and what a write keeps of it.
//!
//! Every write is read back by the same rule as any row. A row that would be taken for one of an
//! earlier type, with another result, excludes that type in its annex, or else is refused. Tests:
//! `tests/table/evolution.rs`, `tests/table/conversions.rs`, `tests/schemas/`.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Table;
use super::row_type::RowType;
use super::writing::Stored;
use crate::codec::{
    self, Annexed, DecodeError, Dialect, Difference, EncodeError, Fit, NewRow, Survey, Unknown, is_same_row,
};
use crate::key::Value;
use crate::thunk::catch;

/// How many earlier types of its values a table can read.
pub(super) const OLDER_TYPES_MAX: usize = 8;

pub(super) const CONVERTED_ALREADY: &str = "is not of the earlier type, and would be converted a second time; go back \
    to the previous definition, or convert from an exact copy of the type that wrote it";

type Decoded<T> = Result<(T, Survey), DecodeError>;

/// An earlier type of a table's values.
pub(super) struct Older<V> {
    /// The version of the rows to which it applies.
    pub(super) version: u32,
    /// Reads a row without converting it, since a conversion need not expect the rows of other
    /// types.
    pub(super) row_type: &'static RowType,
    convert: fn(&Value) -> Decoded<V>,
}

impl<V> Clone for Older<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Copy for Older<V> {}

/// A decoded row.
pub(crate) struct Reading<V> {
    pub(crate) value: V,
    pub(super) is_converted: bool,
    /// Whether the type is known to have skipped a stored field.
    pub(crate) is_partial: bool,
}

impl<K, V, I: Copy> Table<K, V, I> {
    /// The same table, where some rows were written when its values were of an older type. Those
    /// rows are read as the older type and converted. New writes use the new type.
    ///
    /// ```
    /// # use plimsoll_core as plimsoll;
    /// use plimsoll::table::Table;
    /// use serde::{Deserialize, Serialize};
    ///
    /// #[derive(Serialize, Deserialize)]
    /// struct FirstUser {
    ///     name: String,
    /// }
    ///
    /// #[derive(Debug, PartialEq, Serialize, Deserialize)]
    /// struct User {
    ///     name: String,
    ///     city: Option<String>,
    /// }
    ///
    /// impl From<FirstUser> for User {
    ///     fn from(FirstUser { name }: FirstUser) -> Self {
    ///         Self { name, city: None }
    ///     }
    /// }
    ///
    /// const BEFORE: Table<u64, FirstUser> = Table::new("users");
    /// const USERS: Table<u64, User> = Table::new("users").evolved_from::<FirstUser>();
    ///
    /// let stored = BEFORE.encode_value(&FirstUser { name: "Ann".into() }).unwrap();
    /// let ann = USERS.decode_value(&USERS.key(1), &stored).unwrap();
    /// assert_eq!(ann, User { name: "Ann".into(), city: None });
    /// ```
    ///
    /// Call it once for each earlier type, the oldest first. A row is read as the type that it fits
    /// best. If both have the same fields of the same types, writes fail with an error that asks
    /// for a [`version`](Table::version).
    ///
    /// # Panics
    ///
    /// The table has eight earlier types already. For a constant this is an error of compilation.
    #[must_use]
    pub const fn evolved_from<Old: DeserializeOwned + Into<V>>(self) -> Self {
        self.evolved_from_version::<Old>(self.version)
    }

    /// The same table, which stamps the rows that it writes with `version`. A table without one has
    /// version 1. It reads the rows of other versions only through
    /// [`evolved_from_version`](Table::evolved_from_version).
    ///
    /// # Panics
    ///
    /// The version is not between 1 and 65,535. For a constant this is an error of compilation.
    #[must_use]
    pub const fn version(self, version: u32) -> Self {
        assert!(
            version >= 1 && version <= u16::MAX as u32,
            "the version of a table is between 1 and 65,535"
        );
        Self { version, ..self }
    }

    /// Like [`evolved_from`](Table::evolved_from), for exactly the rows of an earlier
    /// [`version`](Table::version).
    ///
    /// # Panics
    ///
    /// The same as for [`evolved_from`](Table::evolved_from).
    #[must_use]
    pub const fn evolved_from_version<Old: DeserializeOwned + Into<V>>(self, version: u32) -> Self {
        let mut older = self.older;
        assert!(
            older[OLDER_TYPES_MAX - 1].is_none(),
            "a table has at most eight earlier types"
        );
        let mut slot = OLDER_TYPES_MAX - 1;
        while slot > 0 {
            older[slot] = older[slot - 1];
            slot -= 1;
        }
        older[0] = Some(Older {
            version,
            row_type: RowType::of::<Old>(),
            convert: |row| codec::decode_row::<Old>(row, Unknown::Refuse).map(|(old, survey)| (old.into(), survey)),
        });
        Self { older, ..self }
    }
}

impl<K, V: DeserializeOwned, I> Table<K, V, I> {
    /// Reads a value as the table's type, or as an earlier one.
    pub(super) fn read(&self, row: &Value) -> Result<Reading<V>, DecodeError> {
        let stamp = Annexed::of(row.as_bytes()).and_then(|annexed| annexed.version());
        if stamp.is_none() && self.version == 1 {
            let own = codec::decode_row(row, Unknown::Refuse);
            let (value, is_converted) = self.by_count(row, own, |older| (older.convert)(row))?;
            return Ok(Reading {
                value,
                is_converted,
                is_partial: false,
            });
        }
        if stamp == Some(self.version) && self.older[0].is_none() {
            return read_as(row);
        }
        match self.by_fit(row, stamp.unwrap_or(1))? {
            Some(older) => Ok(Reading {
                value: (older.convert)(row)?.0,
                is_converted: true,
                is_partial: false,
            }),
            None => read_as(row),
        }
    }

    /// The earlier type from which [`read`](Self::read) would convert a row. No conversion runs.
    pub(super) fn earlier_type_of(&self, row: &Value) -> Result<Option<&Older<V>>, DecodeError> {
        let stamp = Annexed::of(row.as_bytes()).and_then(|annexed| annexed.version());
        let survey = |row_type: &RowType| (row_type.survey)(row, Unknown::Refuse);
        if stamp.is_none() && self.version == 1 {
            let own = survey(RowType::of::<V>()).map(|survey| (None, survey));
            return Ok(self
                .by_count(row, own, |older| Ok((Some(older), survey(older.row_type)?)))?
                .0);
        }
        let older = self.by_fit(row, stamp.unwrap_or(1))?;
        older.map(|older| survey(older.row_type).map(|_| older)).transpose()
    }

    /// The rule for rows with details, and for those of other versions.
    fn by_fit(&self, row: &Value, version: u32) -> Result<Option<&Older<V>>, DecodeError> {
        let best = || self.best_earlier(row, version).map(|(older, _)| older);
        if version == self.version {
            return Ok(best());
        }
        let mut earlier = self
            .earlier(version)
            .filter(|older| !older.row_type.is_excluded_by(row));
        let reason = match (earlier.next(), earlier.next()) {
            (only @ Some(_), None) => return Ok(only),
            (latest @ Some(_), _) => return Ok(best().or(latest)),
            _ if self.earlier(version).next().is_some() => format!("the row {CONVERTED_ALREADY}"),
            _ => format!(
                "the row has version {version}, and the table has version {} and no `evolved_from_version({version})`",
                self.version
            ),
        };
        let expected = crate::names::type_name::<V>();
        Err(DecodeError::Malformed { expected, reason })
    }

    /// The earlier types of a version, the latest first.
    fn earlier(&self, version: u32) -> impl Iterator<Item = &Older<V>> {
        self.older
            .iter()
            .map_while(Option::as_ref)
            .filter(move |older| older.version == version)
    }

    /// The earlier type that a row fits best, unless the table's own fits better. Of types that fit
    /// alike the oldest is right, because the rows of later ones were read back in this way.
    pub(super) fn best_earlier(&self, row: &Value, version: u32) -> Option<(&Older<V>, Fit)> {
        let own = RowType::of::<V>();
        let best_of = |is_eligible: &dyn Fn(&RowType) -> bool| {
            let fits = self
                .earlier(version)
                .filter(|older| !older.row_type.is_excluded_by(row) && is_eligible(older.row_type))
                .filter_map(|older| Some((older, older.row_type.fit(row)?)));
            let best = fits.reduce(|best, next| if next.1.is_as_good_as(&best.1) { next } else { best })?;
            let own = (version == self.version).then(|| own.fit(row)).flatten();
            own.is_none_or(|own| best.1.is_as_good_as(&own)).then_some(best)
        };
        let best = best_of(&|_| true)?;
        if !codec::is_revised() || !best.0.row_type.reads_variant_as_text(row) {
            return Some(best);
        }
        let is_own = version == self.version && own.read(row).is_ok() && !own.reads_variant_as_text(row);
        best_of(&|row_type| !row_type.reads_variant_as_text(row)).or((!is_own).then_some(best))
    }

    /// The rule for rows without details: the latest type with as many fields as the row, or else
    /// the latest one that can read it. It begins with what the table's own type has `found`, and
    /// also returns whether it has chosen an earlier one.
    fn by_count<'a, T>(
        &'a self,
        row: &Value,
        mut found: Decoded<T>,
        decode: impl Fn(&'a Older<V>) -> Decoded<T>,
    ) -> Result<(T, bool), DecodeError> {
        let mut is_converted = false;
        // Level 2 keeps only the latest of the earlier types.
        let knows_all = || Dialect::spoken() == Dialect::Current || Annexed::of(row.as_bytes()).is_some();
        for (age, older) in self.earlier(1).enumerate() {
            if found.as_ref().is_ok_and(|(_, survey)| !survey.is_uneven) || age > 0 && !knows_all() {
                break;
            }
            if !(found.is_ok() && codec::is_revised() && older.row_type.reads_variant_as_text(row))
                && let Ok(converted) = decode(older)
                && (!converted.1.is_uneven || found.is_err())
            {
                (found, is_converted) = (Ok(converted), true);
            }
        }
        found.map(|(value, _)| (value, is_converted))
    }
}

/// Reads a row without a conversion, past the fields that a later program has added.
fn read_as<V: DeserializeOwned>(row: &Value) -> Result<Reading<V>, DecodeError> {
    let reading = |value, is_partial| Reading {
        value,
        is_converted: false,
        is_partial,
    };
    match codec::decode_row(row, Unknown::Refuse) {
        Ok((value, _)) => Ok(reading(value, false)),
        Err(error) => match codec::decode_row(row, Unknown::Survey) {
            Ok((value, found)) if !found.looks_renamed(row, &|row| RowType::of::<V>().read(row)) => {
                Ok(reading(value, true))
            }
            _ => Err(error),
        },
    }
}

impl<K, V: Serialize + DeserializeOwned, I> Table<K, V, I> {
    /// The value with its annex, in any dialect.
    pub(super) fn encode_row(&self, value: &V) -> Result<Value, EncodeError> {
        self.new_row(value).map(NewRow::into_value)
    }

    #[inline]
    fn new_row(&self, value: &V) -> Result<NewRow<'_>, EncodeError> {
        let new = codec::draft_row(value, &self.key_type, self.version);
        match self.version > 1 || self.older[0].is_some() && codec::is_exact() {
            true => new?.try_map(|row| self.unmistakable(row)),
            false => new,
        }
    }

    /// A new row in a form that readers of no level convert to another value.
    fn unmistakable(&self, row: Value) -> Result<Value, EncodeError> {
        // Level 4 does not see the version of a row with exclusions, and assumes the first.
        let Some(annexed) = Annexed::of(row.as_bytes()).filter(|_| self.version == 1 && codec::is_revised()) else {
            let back = at_level_4(|| self.read(&row)).map_err(|error| EncodeError::Unreadable(Box::new(error)))?;
            return match back.is_converted && self.encode_unchecked(&back.value)? != row {
                true => Err(self.ambiguity()),
                false => Ok(row),
            };
        };
        let Some((rival, _)) = at_level_4(|| self.best_earlier(&row, 1)) else {
            return Ok(row);
        };
        // A conversion from a text may well panic at the name of a variant.
        let is_tried = annexed.needs_details() || !rival.row_type.reads_variant_as_text(&row);
        let converted = || self.encode_unchecked(&(rival.convert)(&row).ok()?.0).ok();
        if is_tried && catch(converted).is_ok_and(|converted| converted.as_ref() == Some(&row)) {
            return Ok(row);
        }
        let outline = |older: &Older<V>| {
            let outline = older.row_type.outline();
            (outline != RowType::of::<V>().outline()).then_some(outline.to_le_bytes())
        };
        let mut exclusions = Vec::from_iter(outline(rival));
        loop {
            let row = annexed.excluding(Some(&exclusions));
            match self.best_earlier(&row, 1) {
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
        let (table, version) = (self.name, self.version);
        format!(
            "define table {table} with `.version({}).evolved_from_version::<Old>({version})`",
            version + 1
        )
    }

    pub(super) fn encode_unchecked(&self, value: &V) -> Result<Value, EncodeError> {
        codec::draft_row(value, &self.key_type, self.version).map(NewRow::into_value)
    }

    /// The row that replaces `stored`. It keeps those parts of that which the type does not know.
    #[inline]
    pub(super) fn encode_over(&self, value: &V, stored: Option<&Stored<'_>>) -> Result<NewRow<'_>, EncodeError> {
        let new = self.new_row(value)?;
        let may_hide = |stored: &&Stored<'_>| stored.annex.as_ref().is_some_and(|annex| new.may_lack_parts_of(annex));
        match stored.filter(|_| codec::is_exact()).filter(may_hide) {
            Some(stored) => new.try_map(|new| self.with_hidden_parts(value, new, stored.value)),
            None => Ok(new),
        }
    }

    /// `new` is the encoding of `value`.
    fn with_hidden_parts(&self, value: &V, new: Value, stored: &Value) -> Result<Value, EncodeError> {
        // A row that cannot be read is replaced on purpose, and a conversion has consumed all of
        // one.
        if let Ok(Reading {
            value: before,
            is_converted: false,
            ..
        }) = self.read(stored)
            && let (Some(merged), _) = carry(stored, &before, value)?
        {
            return Ok(with_exclusions_of(&new, merged));
        }
        Ok(new)
    }
}

fn at_level_4<T>(read: impl FnOnce() -> T) -> T {
    let _unrevised = codec::unrevised();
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

/// See [`codec::carry`]. `before` is what the type reads of `stored`.
pub(super) fn carry<V: Serialize + DeserializeOwned>(
    stored: &Value,
    before: &V,
    after: &V,
) -> Result<(Option<Value>, Difference), EncodeError> {
    let Some(annexed) = Annexed::of(stored.as_bytes()) else {
        return Ok(Default::default());
    };
    let base = codec::encode_like(before, &annexed)?;
    if is_same_row(stored, &base) {
        return Ok(Default::default());
    }
    let new = if std::ptr::eq(before, after) {
        base.clone()
    } else {
        codec::encode_like(after, &annexed)?
    };
    codec::carry([stored, &base, &new], &|row| {
        let (value, _) = codec::decode_row::<V>(row, Unknown::Survey).map_err(|error| error.to_string())?;
        codec::encode_like(&value, &annexed).map_err(|error| error.to_string())
    })
}
