//! What a cell of CSV may mean. Only the table's type knows which of that it does.

use std::iter::Peekable;
use std::str::Chars;

use plimsoll_core::table::input::{Input, is_json_literal};
use plimsoll_http::rows::parse_json;

use super::records::Cell;

/// An array of PostgreSQL has at most six dimensions, but an exported list may have more.
const DEPTH_MAX: usize = 40;

/// The quotes of a cell mean nothing in a file that `quotes_all` of them.
pub(super) fn input_of(Cell { text, is_quoted }: Cell, quotes_all: bool) -> Input {
    if text.is_empty() && !is_quoted {
        return Input::Empty;
    }
    match structure_of(&text) {
        Some(structure) => Input::Structured(text, Box::new(structure)),
        None if is_quoted && !quotes_all && is_json_literal(&text) => Input::Quoted(text),
        None => Input::Cell(text),
    }
}

/// What a cell means as an array, or as an object, list or string of JSON.
pub(crate) fn structure_of(text: &str) -> Option<Input> {
    json_of(text).or_else(|| whole_array(text))
}

fn json_of(text: &str) -> Option<Input> {
    if !text.trim_start().starts_with(['{', '[', '"']) {
        return None;
    }
    parse_json(text).ok()
}

/// Reads an array as PostgreSQL writes it: `{a,"b c",NULL,{1,2}}`.
fn whole_array(text: &str) -> Option<Input> {
    let mut rest = text.trim().chars().peekable();
    let array = array(&mut rest, 0)?;
    rest.next().is_none().then_some(array)
}

fn array(rest: &mut Peekable<Chars<'_>>, depth: usize) -> Option<Input> {
    rest.next_if(|letter| *letter == '{' && depth < DEPTH_MAX)?;
    let mut elements = Vec::new();
    if rest.next_if_eq(&'}').is_some() {
        return Some(Input::List(elements));
    }
    loop {
        while rest.next_if_eq(&' ').is_some() {}
        elements.push(match rest.peek()? {
            '{' => array(rest, depth + 1)?,
            '"' => quoted_element(rest)?,
            _ => bare_element(rest)?,
        });
        while rest.next_if_eq(&' ').is_some() {}
        match rest.next()? {
            ',' => {}
            '}' => return Some(Input::List(elements)),
            _ => return None,
        }
    }
}

fn quoted_element(rest: &mut Peekable<Chars<'_>>) -> Option<Input> {
    rest.next();
    let mut text = String::new();
    loop {
        match rest.next()? {
            '"' => break,
            '\\' => text.push(rest.next()?),
            letter => text.push(letter),
        }
    }
    // An element of a `jsonb[]` is JSON itself.
    Some(match json_of(&text) {
        Some(structure) => Input::Structured(text, Box::new(structure)),
        None => Input::Text(text),
    })
}

fn bare_element(rest: &mut Peekable<Chars<'_>>) -> Option<Input> {
    let is_part = |letter: &char| !matches!(letter, ',' | '{' | '}' | '"' | '\\');
    let text = String::from_iter(std::iter::from_fn(|| rest.next_if(is_part)));
    match text.trim_end_matches(' ') {
        "" => None,
        text if text.eq_ignore_ascii_case("null") => Some(Input::Null),
        text => Some(Input::Cell(text.to_owned())),
    }
}
