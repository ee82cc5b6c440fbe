//! Keys, values and times as people read them.

use std::fmt::Debug;
use std::rc::Rc;

use plimsoll::key::{Key, Value};
use plimsoll::time::Hlc;
use plimsoll_core::codec::{Datum, decode_value};
use plimsoll_core::table::{Definition, Table, TableKey, name_in};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::clock::START_UNIX_MS;

/// No load is longer than a day.
const RUN_MS_MAX: u64 = 86_400_000;

/// The tables whose types the kit knows. Other rows are written as bytes.
#[derive(Clone, Default)]
pub(super) struct Tables(Vec<Rc<dyn Typed>>);

/// A table without its types. Each method returns `None` for what does not belong to the table.
trait Typed {
    fn key_in_words(&self, key: &Key) -> Option<String>;
    fn value_in_words(&self, key: &Key, value: &Value) -> Option<String>;
}

impl<K: TableKey + Debug, V: Debug + DeserializeOwned, I> Typed for Table<K, V, I> {
    fn key_in_words(&self, key: &Key) -> Option<String> {
        Some(match format!("{:?}", self.decode_key(key).ok()?).as_str() {
            "()" => self.name().to_owned(),
            key => format!("{}[{key}]", self.name()),
        })
    }

    fn value_in_words(&self, key: &Key, value: &Value) -> Option<String> {
        let (_, value) = self.decode_row(key, value).ok()?;
        Some(with_times(&format!("{value:?}")))
    }
}

impl Typed for Definition {
    fn key_in_words(&self, key: &Key) -> Option<String> {
        (name_in(key.as_bytes())? == self.name()).then(|| self.key_type().show(key))
    }

    fn value_in_words(&self, key: &Key, value: &Value) -> Option<String> {
        self.key_in_words(key)?;
        Some(with_times(&decode_value::<Datum>(value).ok()?.to_string()))
    }
}

impl Tables {
    pub(super) fn add_registered(&mut self, table: Definition) {
        self.0.push(Rc::new(table));
    }

    pub(super) fn add<K, V, I>(&mut self, table: Table<K, V, I>)
    where
        K: TableKey + Debug,
        V: Debug + DeserializeOwned + 'static,
        I: 'static,
    {
        self.0.push(Rc::new(table));
    }

    pub(super) fn key(&self, key: &Key) -> String {
        let typed = self.0.iter().find_map(|table| table.key_in_words(key));
        typed.unwrap_or_else(|| key.to_string())
    }

    pub(super) fn value(&self, key: &Key, value: Option<&Value>) -> String {
        let Some(value) = value else {
            return "nothing".to_owned();
        };
        let typed = self.0.iter().find_map(|table| table.value_in_words(key, value));
        typed.unwrap_or_else(|| format!("{value:?}"))
    }
}

/// Writes a value as JSON, which most types support; otherwise writes its bytes.
pub(super) fn in_words(value: &impl Serialize, bytes: &Value) -> String {
    serde_json::to_string(value).map_or_else(|_| format!("{bytes:?}"), |json| with_times(&json))
}

/// The time of a timestamp, in seconds since the run began.
pub(super) fn seconds(at: Hlc) -> f64 {
    at.unix_millis().saturating_sub(START_UNIX_MS) as f64 / 1e3
}

/// Writes each number that is a moment of the run, in Unix milliseconds, as seconds of the run.
fn with_times(text: &str) -> String {
    let mut written = String::with_capacity(text.len());
    for piece in text.split_inclusive(|letter: char| !letter.is_ascii_digit()) {
        let (digits, rest) = piece.split_at(piece.bytes().take_while(u8::is_ascii_digit).count());
        let since_ms = digits.parse().ok().and_then(|ms: u64| ms.checked_sub(START_UNIX_MS));
        match since_ms.filter(|ms| *ms <= RUN_MS_MAX) {
            Some(ms) => written.push_str(&format!("<time {:.3} s>{rest}", ms as f64 / 1e3)),
            None => written.push_str(piece),
        }
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_the_types_of_its_own_table_and_only_moments_of_the_run_become_times() {
        const KNOWN: Table<String, (u64, u64, u64)> = Table::new("known");
        const OTHER: Table<String, (u64, u64, u64)> = Table::new("other");
        let mut tables = Tables::default();
        tables.add(KNOWN);
        let value = KNOWN.encode_value(&(900, START_UNIX_MS + 1_250, u64::MAX)).unwrap();
        assert_eq!(tables.key(&KNOWN.key("zoë")), "known[\"zoë\"]");
        let expected = format!("(900, <time 1.250 s>, {})", u64::MAX);
        assert_eq!(tables.value(&KNOWN.key("zoë"), Some(&value)), expected);
        assert_eq!(tables.value(&OTHER.key("zoë"), Some(&value)), format!("{value:?}"));
        tables.add_registered(OTHER.into());
        assert_eq!(tables.key(&OTHER.key("zoë")), "other[\"zoë\"]");
        assert_eq!(tables.value(&OTHER.key("zoë"), Some(&value)), expected);
    }
}
