//! The keys and values on a line of a script, with or without quotes.

/// Other white space, such as U+3000, may be part of a key.
const SPACING: [char; 2] = [' ', '\t'];

/// A key or a value as it was written.
#[derive(Debug)]
pub(super) struct Field(pub(super) Vec<u8>);

/// Splits what follows an operation into at most two fields: a key, and a value that extends to the
/// end of the line. A quote is special only at the start of a field, so JSON needs none.
pub(super) fn split(text: &str) -> Result<Vec<Field>, String> {
    let text = text.trim_matches(SPACING);
    if text.is_empty() {
        return Ok(Vec::new());
    }
    if text.starts_with(['“', '„', '‘']) {
        return Err("the key starts with a typographic quote; use straight quotes, as in \"my key\"".to_owned());
    }
    let (key, rest) = quoted(text)?.unwrap_or_else(|| {
        let (word, rest) = text.split_once(SPACING).unwrap_or((text, ""));
        (Field(word.into()), rest)
    });
    let rest = rest.trim_start_matches(SPACING);
    Ok(match quoted(rest)? {
        Some((value, "")) => vec![key, value],
        Some((_, more)) => return Err(after_quote(more)),
        None if rest.is_empty() => vec![key],
        None => vec![key, Field(rest.into())],
    })
}

/// The quoted field at the start of a text, and the rest; `None` if it starts with no quote. Single
/// quotes are literal. Double quotes have the escapes that `get` and `scan` print.
fn quoted(text: &str) -> Result<Option<(Field, &str)>, String> {
    let mut bytes = text.bytes();
    let Some(quote) = bytes.next().filter(|first| matches!(first, b'"' | b'\'')) else {
        return Ok(None);
    };
    let mut field = Vec::new();
    while let Some(byte) = bytes.next() {
        if byte == quote {
            let rest = &text[text.len() - bytes.len()..];
            return match rest.is_empty() || rest.starts_with(SPACING) {
                true => Ok(Some((Field(field), rest))),
                false => Err(after_quote(rest)),
            };
        }
        field.push(match (quote, byte) {
            (b'"', b'\\') => escape(&mut bytes).ok_or(
                r#"unknown escape; double quotes allow \\, \", \', \n, \r, \t and \xff, and single quotes are literal"#,
            )?,
            _ => byte,
        });
    }
    Err(format!("the closing {} is missing", char::from(quote)))
}

/// The byte that the text after a backslash stands for.
fn escape(bytes: &mut impl Iterator<Item = u8>) -> Option<u8> {
    match bytes.next()? {
        b'n' => Some(b'\n'),
        b'r' => Some(b'\r'),
        b't' => Some(b'\t'),
        b'x' => {
            let mut digit = || char::from(bytes.next()?).to_digit(16);
            u8::try_from(digit()? * 16 + digit()?).ok()
        }
        byte => matches!(byte, b'\\' | b'"' | b'\'').then_some(byte),
    }
}

fn after_quote(more: &str) -> String {
    let more = more.trim();
    format!("unexpected `{more}` after the closing quote; put quotes around the whole key or value")
}
