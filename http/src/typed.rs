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
use plimsoll_core::table::checking::Expected;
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
    /// The totals and their ranks, which are read like tables, each with the table that it sums.
    totals: BTreeMap<String, String>,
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
            for (total, key_type) in Expected::of(&table).totals() {
                typed.totals.insert(total.clone(), name.clone());
                typed.key_types.insert(total, key_type);
            }
            let indexes = table.indexes.into_iter().map(|index| index.name);
            let indexes = indexes.filter(|index| !typed.totals.contains_key(index));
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

    /// The same for a write. A client whose scope hides the catalog cannot learn the keys of an
    /// empty table from its rows, so this also knows the table if the program has it.
    pub async fn for_writing(database: &Plimsoll, table: &str) -> Self {
        let mut typed = Self::of(database).await;
        if let Some(own) = database.registry().tables().find(|own| own.name() == table) {
            let known = typed.key_types.entry(table.to_owned());
            known.or_insert_with(|| own.key_type().0.to_vec());
        }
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
        let mut json = json!({ "table": name_in(key.as_bytes()) });
        match self.typed_key(key, value) {
            Some(key) => json["key"] = json!(key),
            None => json["raw_key"] = json!(key),
        }
        let Some(value) = value else { return json };
        match self.typed_value(key, value) {
            Some(value) => json["value"] = json!(value),
            None => json["raw_value"] = json!(value),
        }
        if let Some(expiry) = annex_at(key, value).and_then(|annexed| annexed.expiry) {
            json["expires"] = json!(expiry.to_string());
        }
        json
    }

    /// The key of a row, if its type is known.
    pub fn typed_key(&mut self, key: &Key, value: Option<&Value>) -> Option<Datum> {
        let table = name_in(key.as_bytes())?;
        if let Some(annexed) = value.and_then(|value| annex_at(key, value))
            && self.key_types.get(table).is_none_or(|known| known != annexed.key_type)
        {
            self.key_types.insert(table.to_owned(), annexed.key_type.to_vec());
        }
        Some(KeyType(self.key_types.get(table)?).decode(key)?.1)
    }

    /// The value of a row, if its type is known.
    pub fn typed_value(&self, key: &Key, value: &Value) -> Option<Datum> {
        if let Some(datum) = annex_at(key, value).and_then(|_| decode_value(value).ok()) {
            return Some(datum);
        }
        let is_number = self.of_numbers.contains(name_in(key.as_bytes())?);
        let number = Operator::number(value).ok().filter(|_| is_number)?;
        Some(i128::from(number).into())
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

    /// Why a total cannot be read, if this is one whose build has yet to add some rows.
    async fn unfinished(
        &self,
        (database, mode): (&Plimsoll, ReadMode),
        name: &str,
    ) -> Result<Option<String>, ReadError> {
        let Some(table) = self.totals.get(name) else {
            return Ok(None);
        };
        let indexes = database.row(mode, TABLES, table).await?.unwrap_or_default().indexes;
        if indexes.iter().any(|index| index.name == name && index.is_ready) {
            return Ok(None);
        }
        Ok(Some(format!(
            "the build of the total {name:?} has not finished, or has failed; see `plimsoll tables`"
        )))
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
        if let Some(why) = self.unfinished((database, ReadMode::Strict), table).await? {
            return Ok(Err(why));
        }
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
        if let Some(why) = self.unfinished(source, table).await? {
            return Ok(Err(why));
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

    /// Like [`Typed::range`] with only a prefix, after which a string must begin with `text`.
    pub async fn starting_with(
        &mut self,
        source: (&Plimsoll, ReadMode),
        table: &str,
        index: Option<&str>,
        prefix: Option<&str>,
        text: &str,
    ) -> Result<Result<KeyRange, String>, ReadError> {
        let whole = match self.range(source, table, index, [prefix, None, None]).await? {
            Ok(whole) => whole,
            Err(why) => return Ok(Err(why)),
        };
        let Some(key_type) = self.key_type(source, index.unwrap_or(table)).await? else {
            return Ok(index.map(range_of).ok_or_else(|| unknown_keys(table)));
        };
        Ok(key_type.starting_with(whole.start(), text).ok_or_else(|| {
            format!("no string comes next in a key of type {key_type}; give all parts before the string as the prefix")
        }))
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
