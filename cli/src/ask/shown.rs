//! Keys and values as a user writes and reads them.
//!
//! They are bytes. On the command line they are text in UTF-8, or hexadecimal digits with `--hex`.
//! In JSON they are strings if they are UTF-8, and `{"hex": "..."}` otherwise. With `--hex` they
//! always have the second form.

use plimsoll::internal::text::is_command;
use plimsoll::key::{Key, Value};
use plimsoll::thunk::Operator;
use plimsoll_core::codec::value::annex::plain_at;
use serde_json::json;

/// How bytes are written and read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct Form {
    /// Read and print keys and values as hexadecimal, two digits per byte.
    #[arg(long)]
    pub(crate) hex: bool,
}

impl Form {
    fn bytes(self, text: &str) -> Result<Vec<u8>, String> {
        match self.hex {
            false => Ok(text.as_bytes().to_vec()),
            true => match Value::from_hex(text) {
                Some(value) => Ok(value.as_bytes().to_vec()),
                None => Err(format!(
                    "`{text}` is not hexadecimal: with --hex give two of the digits 0-9 and a-f for each byte"
                )),
            },
        }
    }

    /// The key that a user wrote.
    pub(crate) fn key(self, text: &str) -> Result<Key, String> {
        Ok(Key::new(self.bytes(text)?))
    }

    /// The value that a user wrote.
    pub(crate) fn value(self, text: &str) -> Result<Value, String> {
        Ok(Value::new(self.bytes(text)?))
    }

    /// Writes bytes on one line: as text if they are plain text, otherwise in quotes with escapes.
    pub(crate) fn line(self, bytes: &[u8]) -> String {
        let is_plain = |text: &&str| !text.starts_with('"') && !text.chars().any(char::is_control);
        match str::from_utf8(bytes).ok().filter(is_plain) {
            _ if self.hex => Value::new(bytes).hex(),
            Some(text) => text.to_owned(),
            // Control characters must not reach a terminal.
            None => format!("\"{}\"", bytes.escape_ascii()),
        }
    }

    /// Bytes in JSON.
    pub(crate) fn json(self, bytes: &[u8]) -> serde_json::Value {
        let value = Value::new(bytes);
        match self.hex {
            false => json!(value),
            true => json!({ "hex": value.hex() }),
        }
    }
}

/// Writes JSON on one line that is safe for a terminal: JSON itself escapes only some control characters.
pub(crate) fn json_line(json: &serde_json::Value) -> String {
    let text = serde_json::to_string(json).expect("its keys are texts");
    // JSON has escaped the control characters below the space, so plain ASCII needs nothing more.
    if text.is_ascii() && !text.contains('\x7f') {
        return text + "\n";
    }
    let mut line = String::with_capacity(text.len() + 1);
    for letter in text.chars() {
        match is_command(letter) {
            true => line += &format!("\\u{:04x}", u32::from(letter)),
            false => line.push(letter),
        }
    }
    line + "\n"
}

/// How values are printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct Found {
    #[command(flatten)]
    pub(crate) form: Form,
    /// Print eight-byte values as integers, which is how `add`, `min` and `max` store them.
    #[arg(long)]
    pub(crate) number: bool,
}

impl Found {
    fn as_number(self, value: &Value) -> Option<i64> {
        Operator::number(value).ok().filter(|_| self.number)
    }

    /// A value on one line.
    pub(crate) fn line(self, key: &Key, value: &Value) -> String {
        self.as_number(value)
            .map_or_else(|| self.form.line(plain_at(key, value)), |number| number.to_string())
    }

    /// A value in JSON.
    pub(crate) fn json(self, key: &Key, value: &Value) -> serde_json::Value {
        self.as_number(value)
            .map_or_else(|| self.form.json(plain_at(key, value)), |number| json!(number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_plain_text_or_quoted_and_never_both() {
        let line = |bytes: &[u8]| Form::default().line(bytes);
        assert_eq!(line("Zürich 1".as_bytes()), "Zürich 1");
        assert_eq!(line(b"\x1b[2J"), r#""\x1b[2J""#);
        assert_eq!(line(b"a\nb"), r#""a\nb""#);
        assert_eq!(line(b"\"a\""), r#""\"a\"""#, "what looks quoted is quoted");
        assert_eq!(line(&[255]), r#""\xff""#);
        assert_eq!(Form { hex: true }.line(b"a\n"), "610a");
    }

    #[test]
    fn json_holds_strings_bytes_and_numbers() {
        let text = Found::default();
        assert_eq!(text.json(&"k".into(), &Value::from("a\n")), json!("a\n"));
        assert_eq!(text.json(&"k".into(), &Value::new(vec![255])), json!({ "hex": "ff" }));
        let form = Form { hex: true };
        let hex = Found { form, number: false };
        assert_eq!(hex.json(&"k".into(), &Value::from("a")), json!({ "hex": "61" }));
        let number = Found { number: true, ..text };
        assert_eq!(number.json(&"k".into(), &Operator::of_number(-3)), json!(-3));
        assert_eq!(
            number.line(&"k".into(), &Value::from("text")),
            "text",
            "four bytes are no number"
        );
    }
}
