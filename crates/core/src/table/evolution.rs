//! The earlier types of a table's rows, and the thin generic layer over the code that deals with
//! them: [`choice`](super::choice) for reading, and [`rewriting`](super::rewriting) for writing.
//!
//! Tests: `tests/table/evolution.rs`, `tests/table/conversions.rs`, `tests/schemas/`.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::choice::{Chosen, EARLIER_TYPES_MAX, Earlier, ReadAs, RowTypes};
use super::rewriting::{AnyTable, Decodes};
use super::row_type::RowType;
use super::{RowError, Table};
use crate::codec::{self, AnyRow, DecodeError, EncodeError, Survey, Unknown};
use crate::key::{Key, Value};

type Conversion<V> = fn(&Value) -> Result<(V, Survey), DecodeError>;

/// Reads values that were written before the type of a table's values changed.
pub(super) struct Older<V> {
    /// The latest first.
    pub(super) types: [Option<Earlier>; EARLIER_TYPES_MAX],
    /// By [`Earlier::number`].
    conversions: [Option<Conversion<V>>; EARLIER_TYPES_MAX],
}

impl<V> Older<V> {
    pub(super) const NONE: Self = Self {
        types: [None; EARLIER_TYPES_MAX],
        conversions: [None; EARLIER_TYPES_MAX],
    };

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.types[0].is_none()
    }
}

impl<V> Clone for Older<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Copy for Older<V> {}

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
        let number = match older.types[0] {
            Some(latest) => latest.number + 1,
            None => 0,
        };
        assert!(
            (number as usize) < EARLIER_TYPES_MAX,
            "a table has at most eight earlier types"
        );
        let mut slot = EARLIER_TYPES_MAX - 1;
        while slot > 0 {
            older.types[slot] = older.types[slot - 1];
            slot -= 1;
        }
        older.types[0] = Some(Earlier {
            number,
            version,
            row_type: RowType::of::<Old>(),
        });
        older.conversions[number as usize] =
            Some(|row| codec::decode_row::<Old>(row, Unknown::Refuse).map(|(old, survey)| (old.into(), survey)));
        Self { older, ..self }
    }
}

#[doc(hidden)]
impl<K, V: DeserializeOwned, I> Table<K, V, I> {
    #[inline]
    pub(super) fn row_types(&self) -> RowTypes<'_> {
        RowTypes {
            table: self.name,
            key_type: self.key_type,
            version: self.version,
            own: RowType::of::<V>(),
            earlier: &self.older.types,
        }
    }

    fn decode_as(&self, row: &Value, read_as: ReadAs) -> Result<(V, Survey), DecodeError> {
        match read_as {
            ReadAs::Own(unknown) => codec::decode_row(row, unknown),
            ReadAs::Earlier(number) => self.older.conversions[usize::from(number)].expect("each type has one")(row),
        }
    }

    /// Reads the value at `key` as the table's type, or as an earlier one.
    #[inline(never)]
    pub fn reading(&self, key: &Key, row: &Value) -> Result<(V, Chosen), RowError> {
        let mut kept = None;
        let chosen = self.row_types().read_row(key, row, &mut |read_as, is_kept| {
            let (value, survey) = self.decode_as(row, read_as)?;
            if is_kept(&survey) {
                kept = Some(value);
            }
            Ok(())
        })?;
        Ok((kept.expect("the chosen value was kept"), chosen))
    }
}

impl<K, V: Serialize + DeserializeOwned, I> Decodes for Table<K, V, I> {
    fn decode_boxed(&self, row: &Value, read_as: ReadAs) -> Result<(Box<dyn AnyRow + '_>, Survey), DecodeError> {
        let (value, survey) = self.decode_as(row, read_as)?;
        Ok((Box::new(value), survey))
    }
}

impl<K, V: Serialize + DeserializeOwned, I> Table<K, V, I> {
    #[inline]
    pub(super) fn erased(&self) -> AnyTable<'_> {
        AnyTable {
            types: self.row_types(),
            rows: self,
        }
    }

    /// The value with its annex, in any dialect.
    pub(super) fn encode_row(&self, value: &V) -> Result<Value, EncodeError> {
        self.erased().encode_row(value)
    }
}
