//! The rows of tables as JSON, without the types of the program that wrote them.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll::Plimsoll;
use plimsoll::Refusal;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::query::{Query, ReadMode, Scan};
use plimsoll::runtime::ReadError;
use plimsoll::table::catalog::TABLES;
use plimsoll::thunk::Registry;
use plimsoll_core::codec::outline_of;
use plimsoll_core::codec::value::annex::annex_at;
use plimsoll_core::codec::{Datum, decode_value};
use plimsoll_core::feed::FeedName;
use plimsoll_core::feed::access::key_type_of;
use plimsoll_core::table::key_type::key_prefix;
use plimsoll_core::table::{KeyType, name_in, range_of};
use plimsoll_core::table::{Number, Variants, outline_in, variants_in};
use plimsoll_core::thunk::Operator;
use serde_json::{Value as Json, json};

use crate::exact;

/// Shows rows. It learns the key type of each table from the catalog and from the rows that it sees,
/// for deletions and for rows that do not describe themselves.
#[derive(Clone, Debug, Default)]
pub struct Typed {
    key_types: BTreeMap<String, Vec<u8>>,
    variants: Variants,
    /// The indexes of each table of the catalog.
    indexes: BTreeMap<String, Vec<String>>,
    /// The tables of [`Number`]s, whose rows do not describe themselves.
    of_numbers: BTreeSet<String>,
}

impl Typed {
    /// Knows the tables of the catalog, if this client may read it.
    pub async fn of(database: &Plimsoll) -> Self {
        let all = Scan::forward(TABLES.all(), usize::MAX);
        let tables = database.rows(ReadMode::Snapshot, TABLES, all).await.unwrap_or_default();
        let (mut typed, number) = (Self::default(), outline_of::<Number>());
        for (name, table) in tables {
            if outline_in(&table) == Some(number) {
                typed.of_numbers.insert(name.clone());
            }
            typed.variants.extend(variants_in(&table));
            let indexes = table.indexes.into_iter().map(|index| index.name);
            typed.indexes.insert(name.clone(), indexes.collect());
            typed.key_types.insert(name, table.key_description);
        }
        typed
    }

    /// The same for the HTTP API, where a [`Number`] is its eight bytes, as generated clients expect.
    pub(crate) async fn for_clients(database: &Plimsoll) -> Self {
        let mut typed = Self::of(database).await;
        typed.of_numbers.clear();
        typed
    }

    /// Knows the table of a feed, whose consumer need not be allowed to read the catalog.
    pub(crate) fn of_feed(registry: &Registry, name: &FeedName) -> Self {
        Self {
            key_types: [(name.table.clone(), key_type_of(registry, name))].into(),
            ..Self::default()
        }
    }

    /// The `table`, `key` and `value` of a row, and when it `expires` if it does. What is not known of
    /// it comes as bytes, in `raw_key` or `raw_value`. A deletion has neither form of the value.
    pub fn row(&mut self, key: &Key, value: Option<&Value>) -> Json {
        let (table, annexed) = (name_in(key.as_bytes()), value.and_then(|value| annex_at(key, value)));
        if let Some((table, annexed)) = table.zip(annexed)
            && self.key_types.get(table).is_none_or(|known| known != annexed.key_type)
        {
            self.key_types.insert(table.to_owned(), annexed.key_type.to_vec());
        }
        let mut json = json!({ "table": table });
        match table.and_then(|table| KeyType(self.key_types.get(table)?).decode(key)) {
            Some((_, key)) => json["key"] = json!(key),
            None => json["raw_key"] = json!(key),
        }
        match value.map(|value| (value, annexed.and_then(|_| decode_value::<Datum>(value).ok()))) {
            Some((_, Some(datum))) => json["value"] = json!(datum),
            Some((value, None)) => match Operator::number(value) {
                Ok(number) if table.is_some_and(|table| self.of_numbers.contains(table)) => {
                    json["value"] = json!(number);
                }
                _ => json["raw_value"] = json!(value),
            },
            None => {}
        }
        if let Some(expiry) = annexed.and_then(|annexed| annexed.expiry) {
            json["expires"] = json!(expiry.to_string());
        }
        json
    }

    /// Whether a table exists: it is registered, or has a row.
    async fn exists(&self, (database, mode): (&Plimsoll, ReadMode), table: &str) -> Result<bool, ReadError> {
        if self.key_types.contains_key(table) {
            return Ok(true);
        }
        // The catalog was read without waiting, so it may lack a table that has just been declared.
        let query = Query {
            keys: vec![TABLES.key(table)],
            ranges: vec![Scan::forward(range_of(table), 1)],
        };
        match database.read(mode, query).await {
            Ok(found) => Ok(found.answer.keys[0].is_some() || !found.answer.ranges[0].is_empty()),
            // Such a client cannot tell an empty table from none.
            Err(ReadError::Refused(Refusal::OutOfScope { .. })) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// The type of the keys of a table or index, by its first row or else by the catalog.
    pub(crate) async fn key_type(
        &mut self,
        (database, mode): (&Plimsoll, ReadMode),
        table: &str,
    ) -> Result<Option<KeyType<'_>>, ReadError> {
        let first = match database
            .read(mode, Query::scan(Scan::forward(range_of(table), 1)))
            .await
        {
            Err(ReadError::Refused(Refusal::OutOfScope { .. })) if self.key_types.contains_key(table) => Vec::new(),
            first => first?.answer.ranges,
        };
        for (key, found) in first.iter().flatten() {
            self.row(key, Some(&found.value));
        }
        Ok(self.key_types.get(table).map(|described| KeyType(described)))
    }

    /// The stored key for a key of `table` in JSON. A text needs no quotes. The inner error says why
    /// there is no such key.
    ///
    /// # Errors
    ///
    /// The table could not be read, to learn the type of its keys.
    pub async fn key(
        &mut self,
        database: &Plimsoll,
        table: &str,
        text: &str,
    ) -> Result<Result<Key, String>, ReadError> {
        let (all, enums) = (range_of(table), self.variants.get(table).cloned().unwrap_or_default());
        let Some(key_type) = self.key_type((database, ReadMode::Strict), table).await? else {
            return Ok(Err(unknown_keys(table)));
        };
        let encoded = |datum: Datum| {
            let mut bytes = all.start().as_bytes().to_vec();
            key_type.encode(&datum, &mut bytes).map(|()| Key::new(bytes))
        };
        let Some(datum) = [exact::key(text), Some(Datum::Text(text.to_owned()))]
            .into_iter()
            .flatten()
            .find(|datum| encoded(datum.clone()).is_some())
        else {
            let why = format!("{text:?} is not a key of type {key_type}; write several parts as a JSON list");
            return Ok(Err(why));
        };
        let named = match datum {
            Datum::List(parts) => with_stored_names(parts, &enums).map(Datum::List),
            one => with_stored_names(vec![one], &enums).map(|mut parts| parts.remove(0)),
        };
        Ok(named.map(|datum| encoded(datum).expect("a name is a text like any other")))
    }

    /// The keys of a table or its index within a prefix, a start and an end, each of which is the first
    /// parts of a key in JSON. It fails like [`Typed::key`].
    pub async fn range(
        &mut self,
        source: (&Plimsoll, ReadMode),
        table: &str,
        index: Option<&str>,
        bounds: [Option<&str>; 3],
    ) -> Result<Result<KeyRange, String>, ReadError> {
        let name = index.unwrap_or(table);
        let enums = self.variants.get(name).cloned().unwrap_or_default();
        if !self.exists(source, table).await? {
            return Ok(Err(format!("there is no table {table:?}; see `plimsoll tables`")));
        }
        if let Some((index, known)) = index.zip(self.indexes.get(table))
            && !known.iter().any(|known| known == index)
        {
            return Ok(Err(format!(
                "table {table:?} has no index {index:?}; its indexes are {known:?}"
            )));
        }
        if index.is_none() && bounds == [None; 3] {
            return Ok(Ok(range_of(name)));
        }
        let Some(key_type) = self.key_type(source, name).await? else {
            // Only its entries say of which type the keys of an index are, so this one is empty.
            return Ok(index.map(range_of).ok_or_else(|| unknown_keys(table)));
        };
        let key = |text: &str| {
            let parts = match exact::key(text) {
                Some(Datum::List(parts)) => parts,
                one => vec![one.unwrap_or_else(|| Datum::Text(text.to_owned()))],
            };
            key_prefix(name, key_type, &with_stored_names(parts, &enums)?).ok_or_else(|| {
                format!("{text:?} does not begin a key of type {key_type}; write its first parts as a JSON list")
            })
        };
        Ok(within(range_of(name), bounds, key, String::from))
    }
}

/// Keys hold the Rust names of variants, while rows show those that serde gives them. Its
/// `rename_all` changes only the case and the separators.
fn with_stored_names(mut parts: Vec<Datum>, enums: &[(usize, Vec<String>)]) -> Result<Vec<Datum>, String> {
    let plain = |name: &str| name.replace(['_', '-'], "").to_lowercase();
    for (number, variants) in enums {
        if let Some(Datum::Text(name)) = parts.get_mut(*number)
            && !variants.contains(name)
        {
            let mut alike = variants.iter().filter(|variant| plain(variant) == plain(name));
            let (Some(variant), None) = (alike.next(), alike.next()) else {
                return Err(format!("{name:?} is none of the variants {}", variants.join(", ")));
            };
            name.clone_from(variant);
        }
    }
    Ok(parts)
}

/// The part of `all` that lies within a prefix, a start and an end.
pub(crate) fn within<E>(
    all: KeyRange,
    bounds: [Option<&str>; 3],
    key: impl Fn(&str) -> Result<Key, E>,
    error: fn(&'static str) -> E,
) -> Result<KeyRange, E> {
    let [prefix, from, to] = bounds.map(|text| text.map(&key).transpose());
    match (prefix?, from?, to?) {
        (Some(prefix), None, None) => Ok(KeyRange::prefix(prefix)),
        (None, from, to) => {
            let from = from.unwrap_or_else(|| all.start().clone());
            Ok(match to.or(all.end().cloned()) {
                Some(to) => KeyRange::new(from, to),
                None => KeyRange::from(from),
            })
        }
        _ => Err(error("give either `prefix`, or `from` and `to`")),
    }
}

fn unknown_keys(table: &str) -> String {
    format!("the type of the keys of table {table:?} is not known; see `plimsoll tables`")
}
