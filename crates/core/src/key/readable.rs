//! Byte strings in formats that people read, such as JSON. A string that is UTF-8 is written as
//! text, another one as hexadecimal digits, as in `{"hex": "00ff"}`.

use std::fmt;

use serde::de::{Error, MapAccess, Visitor};
use serde::ser::{SerializeMap, Serializer};

use super::Value;
use super::string::ByteString;

/// The name that stands before the digits.
const HEX: &str = "hex";

impl Value {
    /// The bytes in hexadecimal, two digits for each.
    pub fn hex(&self) -> String {
        let mut digits = Vec::new();
        push_hex(self.as_bytes(), &mut digits);
        String::from_utf8(digits).expect("digits are ASCII")
    }

    /// The value whose bytes these digits are. Returns `None` if there is any other character, or
    /// half a byte.
    pub fn from_hex(digits: &str) -> Option<Self> {
        let string = ByteString::filled(digits.len() / 2, |bytes| hex::decode_to_slice(digits, bytes));
        string.ok().map(Self)
    }
}

/// Appends two digits for each byte. The compiler turns this loop into vector instructions, which
/// it cannot do for a table of digits.
pub fn push_hex(bytes: &[u8], out: &mut Vec<u8>) {
    let digit = |half: u8| half.wrapping_add(if half < 10 { b'0' } else { b'a' - 10 });
    let start = out.len();
    out.resize(start + 2 * bytes.len(), 0);
    for (pair, byte) in out[start..].as_chunks_mut::<2>().0.iter_mut().zip(bytes) {
        *pair = [digit(byte >> 4), digit(byte & 0xF)];
    }
}

pub(super) fn serialize<S: Serializer>(value: &Value, serializer: S) -> Result<S::Ok, S::Error> {
    match str::from_utf8(value.as_bytes()) {
        Ok(text) => serializer.serialize_str(text),
        Err(_) => {
            let mut map = serializer.serialize_map(Some(1))?;
            map.serialize_entry(HEX, &value.hex())?;
            map.end()
        }
    }
}

/// A visitor that accepts both forms.
pub(super) struct Readable;

impl<'de> Visitor<'de> for Readable {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a text, or the digits of bytes as in {\"hex\": \"00ff\"}")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        Ok(Value::new(text))
    }

    fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Value, M::Error> {
        let entry: Option<(String, String)> = map.next_entry()?;
        let digits = entry.filter(|(name, _)| name == HEX).map(|(_, digits)| digits);
        let value = digits.as_deref().and_then(Value::from_hex);
        match map.next_key::<String>()? {
            None => {
                value.ok_or_else(|| M::Error::custom("bytes are given as {\"hex\": \"00ff\"}, two digits for each"))
            }
            Some(other) => Err(M::Error::unknown_field(&other, &[HEX])),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Key;

    #[test]
    fn hex_goes_there_and_back_and_nothing_else_is_taken_for_it() {
        let all = Value::new((0..=255).collect::<Vec<u8>>());
        assert_eq!(all.hex(), hex::encode(&all));
        assert_eq!(Value::from_hex(&all.hex()), Some(all));
        assert_eq!(Value::from_hex(""), Some(Value::default()));
        assert_eq!(Value::from_hex("FfA0"), Some(Value::new([255, 160])));
        for text in ["f", "fff", "0x", "g0", "+1", "é"] {
            assert_eq!(Value::from_hex(text), None, "{text}");
        }
    }

    #[test]
    fn json_has_text_where_it_is_one_and_digits_where_not() {
        for (bytes, json) in [
            (&b"Z\xC3\xBCrich"[..], r#""Zürich""#),
            (b"", r#""""#),
            (b"\xFF\0", r#"{"hex":"ff00"}"#),
        ] {
            let key = Key::new(bytes);
            assert_eq!(serde_json::to_string(&key).unwrap(), json);
            assert_eq!(serde_json::from_str::<Key>(json).unwrap(), key);
        }
        for (json, told) in [
            ("5", "a text, or the digits"),
            (r#"{"hex":"f"}"#, "two digits"),
            (r#"{"text":"f"}"#, "two digits"),
            (r#"{"hex":"ff","more":1}"#, "unknown field `more`"),
        ] {
            let error = serde_json::from_str::<Key>(json).unwrap_err().to_string();
            assert!(error.contains(told), "{json}: {error}");
        }
    }
}
