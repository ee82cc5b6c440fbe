//! The rows of tables as JSON, without the types of the program that wrote them.

use std::collections::BTreeMap;

use plimsoll::Plimsoll;
use plimsoll::codec::{Datum, decode_value};
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::protocol::{Query, ReadMode, Scan};
use plimsoll::runtime::ReadError;
use plimsoll::table::catalog::TABLES;
use plimsoll::table::{KeyType, name_in, range_of};
use plimsoll_core::internal::annex_at;
use serde_json::{Value as Json, json};

/// Shows rows. It learns the key type of each table from the catalog and from the rows that it sees,
/// for deletions and for rows that do not describe themselves.
#[derive(Clone, Debug, Default)]
pub struct Typed(BTreeMap<String, Vec<u8>>);

impl Typed {
    /// Knows the tables of the catalog, if this client may read it.
    pub async fn of(database: &Plimsoll) -> Self {
        let all = Scan::forward(TABLES.all(), usize::MAX);
        let tables = database.rows(ReadMode::Snapshot, TABLES, all).await.unwrap_or_default();
        Self(
            tables
                .into_iter()
                .map(|(name, table)| (name, table.key_description))
                .collect(),
        )
    }

    /// The `table`, `key` and `value` of a row, and when it `expires` if it does. What is not known of
    /// it comes as bytes, in `raw_key` or `raw_value`. A deletion has neither form of the value.
    pub fn row(&mut self, key: &Key, value: Option<&Value>) -> Json {
        let (table, annexed) = (name_in(key.as_bytes()), value.and_then(|value| annex_at(key, value)));
        if let Some((table, annexed)) = table.zip(annexed)
            && self.0.get(table).is_none_or(|known| known != annexed.key_type)
        {
            self.0.insert(table.to_owned(), annexed.key_type.to_vec());
        }
        let mut json = json!({ "table": table });
        match table.and_then(|table| KeyType(self.0.get(table)?).decode(key)) {
            Some((_, key)) => json["key"] = json!(key),
            None => json["raw_key"] = json!(key),
        }
        match value.map(|value| (value, annexed.and_then(|_| decode_value::<Datum>(value).ok()))) {
            Some((_, Some(datum))) => json["value"] = json!(datum),
            Some((value, None)) => json["raw_value"] = json!(value),
            None => {}
        }
        if let Some(expiry) = annexed.and_then(|annexed| annexed.expiry) {
            json["expires"] = json!(expiry.to_string());
        }
        json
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
        let all: KeyRange = range_of(table);
        let first = database
            .read(ReadMode::Strict, Query::scan(Scan::forward(all.clone(), 1)))
            .await?;
        for (key, found) in first.answer.ranges.iter().flatten() {
            self.row(key, Some(&found.value));
        }
        let Some(key_type) = self.0.get(table).map(|described| KeyType(described)) else {
            return Ok(Err(format!(
                "the type of the keys of table {table:?} is not known; see `plimsoll tables`"
            )));
        };
        let encoded = |datum: Datum| {
            let mut bytes = all.start().as_bytes().to_vec();
            key_type.encode(&datum, &mut bytes).map(|()| Key::new(bytes))
        };
        let key = serde_json::from_str(text)
            .ok()
            .and_then(encoded)
            .or_else(|| encoded(Datum::Text(text.to_owned())));
        Ok(key.ok_or_else(|| format!("{text:?} is not a key of type {key_type}; write several parts as a JSON list")))
    }
}
