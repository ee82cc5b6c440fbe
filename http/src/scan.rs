//! Ranges of keys, of a table or of an index, page by page.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use plimsoll::key::{Direction, Key, KeyRange, Value};
use plimsoll::query::{ReadMode, Scan};
use plimsoll::runtime::{Entries, Snapshot};
use plimsoll::table::Cursor;
use plimsoll::transaction::Versioned;
use plimsoll_core::table::key_scan::rest_of;
use plimsoll_core::table::walk::{Found, Walk};
use serde::Deserialize;
use serde_json::json;

use crate::Door;
use crate::caller::Allowed;
use crate::flight::{COUNTED_FROM, Need};
use crate::limits::PAGE_BYTES;
use crate::parameters::{Form, Parameters, read_mode};
use crate::problem::Problem;
use crate::typed::{Typed, within};

/// Entries of one answer, unless the request says otherwise, and at most.
const LIMIT: usize = 100;
const LIMIT_MAX: usize = 10_000;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ScanParameters {
    #[serde(default)]
    mode: Option<String>,
    #[serde(default)]
    hex: bool,
    #[serde(default)]
    number: bool,
    /// Only the rows of this table, with their types.
    table: Option<String>,
    /// In the order of this index of the table, to whose keys the bounds then apply.
    index: Option<String>,
    prefix: Option<String>,
    /// The start of the string that follows the prefix in a table's key.
    starting_with: Option<String>,
    from: Option<String>,
    to: Option<String>,
    /// The `next` of the answer before.
    after: Option<String>,
    limit: Option<usize>,
    /// From the last key to the first.
    #[serde(default)]
    reverse: bool,
}

/// Where the entries of a page come from.
enum Source<'a> {
    Range(Entries),
    Index(Walk<'a>, std::vec::IntoIter<Found>),
}

impl Source<'_> {
    /// The next entry, and in an index the position behind it.
    async fn next(&mut self, snapshot: &Snapshot) -> Result<Option<(Key, Versioned, Option<Cursor>)>, Problem> {
        let (walk, ready) = match self {
            Self::Range(entries) => return Ok(entries.next().await?.map(|(key, stored)| (key, stored, None))),
            Self::Index(walk, ready) => (walk, ready),
        };
        while ready.len() == 0
            && let Some(query) = walk.query()
        {
            let answer = snapshot.read(query).await?;
            *ready = walk.take(answer.keys, answer.ranges).map_err(Problem::bad)?.into_iter();
        }
        Ok(ready.next().map(|row| {
            let behind = walk.behind(&row);
            (row.key, row.stored, Some(behind))
        }))
    }
}

/// `GET /v1/scan`: entries in the order of keys, page by page at one snapshot.
pub(crate) async fn scan(
    State(door): State<Arc<Door>>,
    Allowed(database): Allowed,
    Parameters(parameters): Parameters<ScanParameters>,
) -> Result<Response, Problem> {
    let ScanParameters {
        mode: how,
        hex,
        number,
        table,
        index,
        prefix,
        starting_with,
        from,
        to,
        after,
        limit,
        reverse,
    } = parameters;
    let form = Form { hex, number };
    let limit = limit.unwrap_or(LIMIT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(Problem::bad(format!("`limit` must be from 1 to {LIMIT_MAX}")));
    }
    if starting_with.is_some() && (table.is_none() || from.is_some() || to.is_some()) {
        return Err(Problem::bad(
            "`starting_with` needs a `table`, and neither `from` nor `to`",
        ));
    }
    let mut typed = match table {
        Some(_) => Some(Typed::for_clients(&database).await),
        None => None,
    };
    let snapshot = database.snapshot(read_mode(how.as_deref())?).await?;
    let (source, direction) = (
        (&database, ReadMode::At(snapshot.at())),
        if reverse {
            Direction::Backward
        } else {
            Direction::Forward
        },
    );
    let bounds = [&prefix, &from, &to].map(Option::as_deref);
    let range = match table.as_deref().zip(typed.as_mut()) {
        Some((table, typed)) if let Some(text) = &starting_with => typed
            .starting_with(source, table, index.as_deref(), prefix.as_deref(), text)
            .await?
            .map_err(Problem::bad)?,
        Some((table, typed)) => typed
            .range(source, table, index.as_deref(), bounds)
            .await?
            .map_err(Problem::bad)?,
        None if index.is_some() => return Err(Problem::bad("`index` needs its `table`")),
        None => within(
            KeyRange::from(Key::default()),
            bounds,
            |text| form.key(text),
            Problem::bad,
        )?,
    };
    let (mut scan, cursor) = (
        Scan {
            range,
            limit,
            direction,
        },
        after.as_deref().filter(|after| index.is_some() && !after.is_empty()),
    );
    let cursor = cursor.map(str::parse).transpose().map_err(Problem::bad)?;
    let mut found = match table.as_deref().filter(|_| index.is_some()) {
        Some(table) => Source::Index(
            Walk::paged(table, scan, cursor.as_ref()).map_err(Problem::bad)?,
            Default::default(),
        ),
        None => {
            if let Some(last) = after {
                scan.range = rest_of(&scan.range, &Form { hex: true, ..form }.key(&last)?, direction);
            }
            Source::Range(snapshot.scan(scan))
        }
    };
    let (held, mut count, mut next) = (door.flight.begin(), 0, None);
    let mut page = format!(r#"{{"at":"{}","entries":["#, snapshot.at()).into_bytes();
    while next.is_none()
        && let Some((key, versioned, behind)) = found.next(&snapshot).await?
    {
        let mut entry = match &mut typed {
            Some(typed) => typed.row(&key, Some(&versioned.value)),
            None => json!({ "key": key, "value": form.json(&key, &versioned.value) }),
        };
        entry["timestamp"] = json!(versioned.timestamp.to_string());
        page.extend((count > 0).then_some(b','));
        serde_json::to_writer(&mut page, &entry).expect("a vector takes everything");
        count += 1;
        // When memory is short, a page ends early. Only its first entry cannot be left for later.
        let has_room = match count {
            _ if page.len() < COUNTED_FROM => true,
            1 => held.charge(page.len(), Need::Required).map(|()| true)?,
            _ => held
                .charge(page.len().next_multiple_of(COUNTED_FROM), Need::Optional)
                .is_ok(),
        };
        next = (count == limit || page.len() >= PAGE_BYTES || !has_room)
            .then(|| behind.map_or_else(|| Value::new(key.as_bytes()).hex(), |behind| behind.to_string()));
    }
    page.extend(format!(r#"],"next":{}}}"#, json!(next)).bytes());
    Ok(([(CONTENT_TYPE, "application/json")], page).into_response())
}
