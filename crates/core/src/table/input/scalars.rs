//! Numbers, truth values and dates as databases and spreadsheets write them. Whatever could mean
//! two things is refused. Each error continues a sentence that begins with the value.

use std::borrow::Cow;

use crate::codec::notation::{Notation, NotationError};

/// Which marks may begin the fraction of a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Marks {
    /// Only a point, as in JSON.
    Point,
    /// A point, or a comma that cannot be a separator of thousands.
    PointOrComma,
    /// Either, unless it can be a separator of thousands. Spreadsheets put semicolons between
    /// cells in the countries where `1.234` is an integer.
    Unknown,
}

/// Whether two names differ only in their letter case and in what separates their words.
pub fn is_same_word(one: &str, other: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = char> {
        let is_separator = |letter: char| letter.is_whitespace() || matches!(letter, '_' | '-');
        let letters = name.chars().filter(move |letter| !is_separator(*letter));
        letters.flat_map(char::to_lowercase)
    }
    letters(one).eq(letters(other))
}

/// The words that PostgreSQL takes for truth values.
pub(super) fn truth(text: &str) -> Option<bool> {
    let is_among = |words: [&str; 6]| words.iter().any(|word| word.eq_ignore_ascii_case(text.trim()));
    if is_among(["t", "true", "y", "yes", "on", "1"]) {
        return Some(true);
    }
    is_among(["f", "false", "n", "no", "off", "0"]).then_some(false)
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// A number as Rust parses it.
pub(super) fn number(text: &str, allowed: Marks) -> Result<Cow<'_, str>, &'static str> {
    let text = text.trim();
    let marks = if allowed == Marks::Point {
        &['.'][..]
    } else {
        &['.', ',']
    };
    let Some((whole, fraction)) = text.trim_start_matches(['-', '+']).split_once(marks) else {
        return Ok(text.into());
    };
    let has_comma = text.contains(',');
    if is_digits(whole) && fraction.contains(marks) {
        return Err("has separators of thousands; remove them");
    }
    let may_be_grouped =
        is_digits(whole) && whole.len() <= 3 && !whole.starts_with('0') && is_digits(fraction) && fraction.len() == 3;
    if may_be_grouped && (has_comma || allowed == Marks::Unknown) {
        return Err(
            "is ambiguous, since its mark may separate thousands or begin a fraction; remove the mark, or add a 0 to \
             the fraction",
        );
    }
    if has_comma && allowed != Marks::Point {
        return Ok(text.replace(',', ".").into());
    }
    Ok(text.into())
}

/// A [`number`] without a fraction of zeros, which programs add to a column that has gaps.
pub(super) fn whole(number: &str) -> &str {
    match number.split_once('.') {
        Some((whole, fraction)) if fraction.bytes().all(|digit| digit == b'0') => whole,
        _ => number,
    }
}

/// The digits of a [`number`] from the first to the last that is not 0.
fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    let digits = String::from_iter(mantissa.chars().filter(char::is_ascii_digit));
    digits.trim_matches('0').to_owned()
}

/// Whether a float has all digits of the [`number`] from which it was parsed.
pub(super) fn is_exact(float: f64, number: &str) -> bool {
    significant_digits(&format!("{float:e}")) == significant_digits(number)
}

/// Whether a cell is a number in JSON, which has neither `007` nor `+7`.
pub(super) fn is_json_number(text: &str) -> bool {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let whole = unsigned.split(['.', 'e', 'E']).next().unwrap_or_default();
    is_digits(whole)
        && (whole == "0" || !whole.starts_with('0'))
        && !text.ends_with('.')
        && text.parse::<f64>().is_ok_and(f64::is_finite)
}

/// Whether a type that takes anything may read a cell as a number, a truth value or null.
pub fn is_json_literal(text: &str) -> bool {
    matches!(text, "true" | "false" | "null") || is_json_number(text)
}

/// A date, a time or a decimal in the form that its type reads. Left to themselves, `chrono` takes
/// `03-04-22` for a day of the year 3, `jiff` drops an offset, and `rust_decimal` rounds.
pub(super) fn canonical(notation: Notation, text: &str) -> Result<String, String> {
    // Spreadsheets write `2022/12/31`, and a date as its midnight.
    let text = text.trim().replacen('/', "-", 2);
    let text = match notation {
        Notation::Date => text.strip_suffix(" 00:00:00").unwrap_or(&text),
        _ => &text,
    };
    notation.canonical(text).map_err(|error| match error {
        NotationError::Malformed(_) => format!("is ambiguous or invalid; write it like {}", notation.example()),
        NotationError::Inexact => format!("does not fit: {error}"),
    })
}
