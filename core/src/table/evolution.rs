//! Rows that another type has written: which type reads a row, and what a write keeps of it.
//!
//! Every write is read back by the same rule as any row. So a row that could be taken for one of an
//! earlier type, with another result, is never stored. Tests: `tests/table/evolution.rs`,
//! `tests/schemas/`.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Table, with_buffer};
use crate::codec::{
    self, Annexed, DecodeError, Dialect, Difference, EncodeError, Encoded, Fit, Survey, Unknown, is_same_row,
};
use crate::key::Value;

/// How many earlier types of its values a table can read.
pub(super) const OLDER_TYPES_MAX: usize = 8;

type Decode<T> = fn(&Value) -> Result<(T, Survey), DecodeError>;

/// An earlier type of a table's values.
pub(super) struct Older<V> {
    /// The version of the rows to which it applies.
    pub(super) version: u32,
    /// Reads a row without converting it, since a conversion need not expect the rows of other
    /// types.
    survey: Decode<()>,
    convert: Decode<V>,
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

fn survey<T: DeserializeOwned>(row: &Value) -> Result<((), Survey), DecodeError> {
    codec::decode_row::<T>(row, Unknown::Survey).map(|(_, survey)| ((), survey))
}

fn fit(survey: Decode<()>, row: &Value) -> Option<Fit> {
    Some(Fit::of(row, survey(row).ok()?.1, &|row| survey(row).map(drop)))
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
    /// best. If the types look alike, writes fail with an error that asks for a
    /// [`version`](Table::version).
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
            survey: survey::<Old>,
            convert: |row| codec::decode_row::<Old>(row, Unknown::Refuse).map(|(old, survey)| (old.into(), survey)),
        });
        Self { older, ..self }
    }
}

impl<K, V: DeserializeOwned, I> Table<K, V, I> {
    /// Reads a value as the table's type, or as an earlier one.
    pub(super) fn read(&self, row: &Value) -> Result<Reading<V>, DecodeError> {
        let stamp = Annexed::of(row.as_bytes()).and_then(|annexed| annexed.version());
        let version = stamp.unwrap_or(1);
        let is_own = version == self.version;
        if is_own && stamp.is_none() {
            return self.read_by_count(row);
        }
        let mut earlier = self.earlier(version);
        let older = match (earlier.next(), earlier.next()) {
            (None, _) => None,
            (only, None) if !is_own => only,
            (latest, _) => self
                .best_earlier(row, version)
                .map(|(older, _)| older)
                .or(latest.filter(|_| !is_own)),
        };
        match older {
            Some(older) => Ok(Reading {
                value: (older.convert)(row)?.0,
                is_converted: true,
                is_partial: false,
            }),
            None if is_own => read_as(row),
            None => Err(DecodeError::Malformed {
                expected: crate::names::type_name::<V>(),
                reason: format!(
                    "the row has version {version}, and the table has version {} and no `evolved_from_version({version})`",
                    self.version
                ),
            }),
        }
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
        let fits = self
            .earlier(version)
            .filter_map(|older| Some((older, fit(older.survey, row)?)));
        let best = fits.reduce(|best, next| if next.1.is_as_good_as(&best.1) { next } else { best })?;
        let own = (version == self.version).then(|| fit(survey::<V>, row)).flatten();
        own.is_none_or(|own| best.1.is_as_good_as(&own)).then_some(best)
    }

    /// The rule for rows without details: the latest type with as many fields as the row, or else
    /// the latest one that can read it.
    fn read_by_count(&self, row: &Value) -> Result<Reading<V>, DecodeError> {
        let (mut found, mut is_converted) = (codec::decode_row(row, Unknown::Refuse), false);
        // Level 2 keeps only the latest of the earlier types.
        let knows_all = || Dialect::spoken() == Dialect::Current || Annexed::of(row.as_bytes()).is_some();
        for (age, older) in self.earlier(1).enumerate() {
            if found.as_ref().is_ok_and(|(_, survey)| !survey.is_uneven) || age > 0 && !knows_all() {
                break;
            }
            if let Ok(converted) = (older.convert)(row)
                && (!converted.1.is_uneven || found.is_err())
            {
                (found, is_converted) = (Ok(converted), true);
            }
        }
        found.map(|(value, _)| Reading {
            value,
            is_converted,
            is_partial: false,
        })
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
            Ok((value, found)) if !found.looks_renamed(row, &|row| survey::<V>(row).map(drop)) => {
                Ok(reading(value, true))
            }
            _ => Err(error),
        },
    }
}

impl<K, V: Serialize + DeserializeOwned, I> Table<K, V, I> {
    /// The value with its annex, in any dialect.
    pub(super) fn encode_row(&self, value: &V) -> Result<Encoded, EncodeError> {
        let encoded = self.encode_unchecked(value)?;
        if self.version > 1 || self.older[0].is_some() && codec::is_exact() {
            let back = self
                .read(&encoded.value)
                .map_err(|error| EncodeError::Unreadable(Box::new(error)))?;
            if back.is_converted && self.encode_unchecked(&back.value)?.value != encoded.value {
                let reason = format!(
                    "the row would be taken for one of an earlier type and converted; {}",
                    self.ask_for_version()
                );
                return Err(EncodeError::Unsupported { reason });
            }
        }
        Ok(encoded)
    }

    pub(super) fn ask_for_version(&self) -> String {
        let (table, version) = (self.name, self.version);
        format!(
            "define table {table} with `.version({}).evolved_from_version::<Old>({version})`",
            version + 1
        )
    }

    pub(super) fn encode_unchecked(&self, value: &V) -> Result<Encoded, EncodeError> {
        with_buffer(|key_type| {
            (self.key_type)(key_type);
            codec::encode_row(value, key_type, self.version)
        })
    }

    /// The row that replaces `stored`. It keeps those parts of that which the type does not know.
    pub(super) fn encode_over(&self, value: &V, stored: Option<&Value>) -> Result<Value, EncodeError> {
        let Encoded { value: new, is_opaque } = self.encode_row(value)?;
        let may_hide = |stored: &&Value| {
            Annexed::of(stored.as_bytes()).is_some_and(|stored| {
                is_opaque || Annexed::of(new.as_bytes()).is_none_or(|new| !new.looks_like(&stored))
            })
        };
        // A row that cannot be read is replaced on purpose, and a conversion has consumed all of
        // one.
        if let Some(stored) = stored.filter(|_| codec::is_exact()).filter(may_hide)
            && let Ok(Reading {
                value: before,
                is_converted: false,
                ..
            }) = self.read(stored)
            && let (Some(merged), _) = carry(stored, &before, value)?
        {
            return Ok(merged);
        }
        Ok(new)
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
