//! Totals as a program defines and reads them. Tests: `tests/table/totals.rs`.

use std::fmt;
use std::ops::RangeBounds;

use serde::de::DeserializeOwned;

use super::entries::{Index, IndexEntries, Summed};
use super::index_rules::within;
use super::lookup::Lookup;
use super::share::Amount;
use super::sums::Total;
use super::{NAME_END, PrefixBounds, PrefixOf, RowError, Table, TableKey, begin, range_of};
use crate::codec;
use crate::key::{Key, KeyRange, Value, with_buffer};
use crate::query::{Query, Scan};
use crate::thunk::schema::probe::probed;
use crate::thunk::{Direction, Evaluation};
use crate::transaction::{Abort, Versioned};

/// A count and a sum of a table's rows for each key of type `K`, which every write keeps exact.
///
/// `#[row(total(cents, by = month))]` defines one as the constant `CENTS_BY_MONTH`. For a computed
/// key, define it yourself, [add](IndexEntries::total) to it in a rule, and declare its
/// [`index`](Totals::index). Its sums are of type `S`: `i128` for integers, or `Decimal`.
pub struct Totals<K, S = i128> {
    table: &'static str,
    entries: Table<K, Total<S>>,
    ranks: Option<&'static str>,
}

/// A number that a total can sum exactly: an integer other than `u128`, a `Decimal` with the
/// feature `rust_decimal`, or an `Option` of these, whose `None` adds 0.
#[diagnostic::on_unimplemented(
    message = "a total cannot sum `{Self}` exactly",
    note = "use an integer, or `Decimal` with the feature `rust_decimal`"
)]
pub trait Summand: Copy {
    /// The type of the sums.
    type Sum;

    #[doc(hidden)]
    const IS_DECIMAL: bool = false;

    #[doc(hidden)]
    fn amount(self) -> Amount;
}

macro_rules! integers {
    ($($integer:ty),*) => {$(
        impl Summand for $integer {
            type Sum = i128;

            fn amount(self) -> Amount {
                Amount { units: i128::from(self), scale: 0 }
            }
        }
    )*};
}

integers!(u8, u16, u32, u64, i8, i16, i32, i64, i128);

#[cfg(feature = "rust_decimal")]
impl Summand for rust_decimal::Decimal {
    type Sum = Self;

    const IS_DECIMAL: bool = true;

    fn amount(self) -> Amount {
        Amount {
            units: self.mantissa(),
            scale: self.scale() as u8,
        }
    }
}

impl<A: Summand> Summand for Option<A> {
    type Sum = A::Sum;

    const IS_DECIMAL: bool = A::IS_DECIMAL;

    fn amount(self) -> Amount {
        self.map(A::amount).unwrap_or_default()
    }
}

impl IndexEntries {
    /// Adds the row to this key of a total. A row that is added to one key twice counts once, with
    /// both amounts.
    #[inline(always)]
    pub fn total<K: TableKey, A: Summand>(&mut self, totals: Totals<K, A::Sum>, key: K::Borrowed<'_>, amount: A) {
        let name = totals.entries.name;
        if self.wants(name) {
            with_buffer(|bytes| {
                begin(name, bytes);
                K::encode(key, bytes);
                self.add_share(name, bytes, amount.amount());
            });
        }
    }
}

impl<K: TableKey, S: Summand + Default + DeserializeOwned> Totals<K, S> {
    /// The total with this `name` over the rows of `table`.
    ///
    /// # Panics
    ///
    /// The same as for [`Table::new`].
    pub const fn new(table: &'static str, name: &'static str) -> Self {
        Self {
            table,
            entries: Table::new(name),
            ranks: None,
        }
    }

    /// This total as an index that its table declares. Raise `version` whenever its rule changes,
    /// so that it is built again.
    pub const fn index(&self, version: u32) -> Index {
        self.summing(self.entries.index(version), false)
    }

    const fn summing(&self, index: Index, is_ranks: bool) -> Index {
        let summed = Summed {
            table: self.table,
            is_decimal: S::IS_DECIMAL,
            ranks: self.ranks,
            is_ranks,
            row_type: probed::<Total<S>>,
        };
        Index {
            summed: Some(summed),
            ..index
        }
    }

    /// The name under which tools read it as a table.
    pub const fn name(&self) -> &'static str {
        self.entries.name
    }

    /// The total of the rows with this key, including writes of this transaction.
    ///
    /// # Errors
    ///
    /// The same as for [`Table::scan_by`].
    pub fn get(&self, evaluation: &mut Evaluation<'_>, key: K::Borrowed<'_>) -> Result<Total<S>, Abort> {
        self.lookup().when_ready(evaluation)?;
        let key = self.entries.key(key);
        match evaluation.get(&key)? {
            Some(stored) => Ok(self.decode(&key, &stored)?.1),
            None => Ok(Total::default()),
        }
    }

    /// The first `limit` totals of `range` that have rows, in the order of their keys.
    ///
    /// # Errors
    ///
    /// The same as for [`Table::scan_by`].
    pub fn scan(
        &self,
        evaluation: &mut Evaluation<'_>,
        range: &KeyRange,
        limit: usize,
        direction: Direction,
    ) -> Result<Vec<(K, Total<S>)>, Abort> {
        self.lookup().when_ready(evaluation)?;
        let mut totals = Vec::new();
        for (key, stored) in evaluation.scan(range, limit, direction)? {
            totals.push(self.decode(&key, &stored)?);
        }
        Ok(totals)
    }

    /// The `limit` totals with the largest sums, the largest first. Of equal sums, that with the
    /// larger key comes first.
    ///
    /// # Errors
    ///
    /// The total is not `ranked`. Or the same as for [`Table::scan_by`].
    pub fn top(&self, evaluation: &mut Evaluation<'_>, limit: usize) -> Result<Vec<(K, Total<S>)>, Abort> {
        self.scan(evaluation, &self.ranks()?, limit, Direction::Backward)
    }

    /// The range of all keys.
    pub fn all(&self) -> KeyRange {
        self.entries.all()
    }

    /// Like [`Table::range`].
    pub fn range<'k>(&self, bounds: impl RangeBounds<K::Borrowed<'k>>) -> KeyRange {
        self.entries.range(bounds)
    }

    /// Like [`Table::prefix`].
    pub fn prefix<P: PrefixOf<K>>(&self, components: P) -> KeyRange {
        self.entries.prefix(components)
    }

    /// Like [`Table::between`].
    pub fn between<P: PrefixOf<K> + Clone>(&self, bounds: impl PrefixBounds<P>) -> KeyRange {
        self.entries.between(bounds)
    }

    /// A total and its ranks get ready together.
    fn lookup(&self) -> Lookup {
        Lookup::new(self.table, &self.entries.first())
    }

    /// Decodes an entry of the total or of its ranks.
    fn decode(&self, key: &Key, stored: &Value) -> Result<(K, Total<S>), RowError> {
        let table = self.entries.name;
        let sum_bytes = if S::IS_DECIMAL { 32 } else { 16 };
        let ranked = self
            .ranks
            .and_then(|ranks| within(ranks, key.as_bytes())?.get(sum_bytes..));
        let own = match ranked {
            Some(own) => self
                .entries
                .decode_key(&Key::joined([table.as_bytes(), &[NAME_END], own]))?,
            None => {
                self.entries.check_key_type(stored)?;
                self.entries.decode_key(key)?
            }
        };
        let total = codec::decode_value(stored).map_err(|error| RowError::Value {
            table,
            key: key.clone(),
            error,
        })?;
        Ok((own, total))
    }
}

#[doc(hidden)]
impl<K: TableKey, S: Summand + Default + DeserializeOwned> Totals<K, S> {
    /// The same total, whose entries lie in the table `ranks` too, in the order of their sums.
    pub const fn ranked(self, ranks: &'static str) -> Self {
        Self {
            ranks: Some(ranks),
            ..self
        }
    }

    /// That table as an index.
    pub const fn index_of_ranks(&self, version: u32) -> Index {
        let name = self.ranks.expect("the total is ranked");
        let index = match S::IS_DECIMAL {
            true => Table::<(i128, u128, K), ()>::new(name).index(version),
            false => Table::<(i128, K), ()>::new(name).index(version),
        };
        self.summing(index, true)
    }

    /// The range of that table.
    pub fn ranks(&self) -> Result<KeyRange, RowError> {
        self.ranks.map(range_of).ok_or_else(|| RowError::Index {
            table: self.table,
            index: self.entries.name.to_owned(),
            why: "`top` needs a total that is `ranked`",
        })
    }

    /// What a reader outside of transactions reads for a scan.
    pub fn query(&self, scan: Scan) -> Query {
        Query {
            keys: vec![self.lookup().catalog_key()],
            ranges: vec![scan],
        }
    }

    /// The totals in the answer to that query.
    pub fn take(
        &self,
        keys: &[Option<Versioned>],
        ranges: &[Vec<(Key, Versioned)>],
    ) -> Result<Vec<(K, Total<S>)>, RowError> {
        let indexes = keys.iter().flatten().next();
        self.lookup().check_stored(indexes.map(|stored| &stored.value))?;
        let found = ranges.iter().flatten();
        found.map(|(key, stored)| self.decode(key, &stored.value)).collect()
    }

    /// The name of the table whose rows it sums.
    pub fn table(&self) -> &'static str {
        self.table
    }
}

impl<K, S> Clone for Totals<K, S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, S> Copy for Totals<K, S> {}

impl<K, S> fmt::Debug for Totals<K, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Totals").field(&self.entries.name).finish()
    }
}
