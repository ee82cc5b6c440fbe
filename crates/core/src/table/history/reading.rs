//! Puts the changes of a row, or the row of an earlier time, together from its entries.
//!
//! It does no I/O itself, so that handles and queries share it. All reads must see one snapshot.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::entry::{Cause, Entry, Mark};
use super::state::State;
use crate::codec::decode_value;
use crate::key::history::{BEGINNING, Part, entry_key, state_key, timestamp_in};
use crate::key::{Direction, Key, KeyRange, Value};
use crate::query::{Query, Scan};
use crate::table::{RowError, name_in};
use crate::time::{Hlc, Timestamp};

/// Entries are read so many at a time, since each may have half a megabyte.
const ENTRIES_AT_ONCE: usize = 32;

const END: Timestamp = Timestamp::last_at(Hlc::MAX);

/// One change in the history of a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RowChange<V> {
    /// The timestamp of the transaction.
    pub timestamp: Timestamp,
    /// The first half of its id, as in `019b76da-ab4c-7b1f`, which the command `explain` takes. The
    /// rest is not kept, because anybody who knows an id can look up the output of its call.
    pub id_prefix: String,
    /// The name of the thunk that was submitted.
    pub thunk: String,
    /// The build that has run it; `None` for a built-in thunk, and in an embedded database.
    pub build: Option<String>,
    /// The name in the caller's certificate or token; `None` for a job, and for a call of the
    /// database's own process.
    pub caller: Option<String>,
    /// The arguments that the thunk's `audit` lists, encoded and with their names.
    pub arguments: Vec<(String, Value)>,
    /// What has happened.
    pub kind: ChangeKind,
    /// The row that was replaced or deleted.
    pub before: Option<V>,
    /// The row that was written. It is `None` too if the table was cleared, or its history had a
    /// gap, before the next change.
    pub after: Option<V>,
}

/// What a transaction has done to a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ChangeKind {
    /// There was no row before.
    Inserted,
    /// The row has got another value.
    Updated,
    /// The row was removed.
    Deleted,
    /// All rows of the table were removed. Whether this row was among them is not known.
    Cleared,
    /// The earlier history was erased.
    Forgotten,
}

impl<V> RowChange<V> {
    /// The audited argument with this name; `None` if it was not kept, or is not a `T`.
    pub fn argument<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        let (_, value) = self.arguments.iter().find(|(known, _)| known == name)?;
        decode_value(value).ok()
    }
}

impl RowChange<Value> {
    fn of(timestamp: Timestamp, cause: Cause, kind: ChangeKind) -> Self {
        let named = |(name, value): (Value, Value)| (String::from_utf8_lossy(name.as_bytes()).into_owned(), value);
        Self {
            timestamp,
            id_prefix: cause.id_prefix.to_string(),
            thunk: cause.thunk.name.to_string(),
            build: cause.build.map(|build| build.to_string()),
            caller: cause.caller.map(|caller| caller.to_string()),
            arguments: cause.arguments.into_iter().map(named).collect(),
            kind,
            before: None,
            after: None,
        }
    }

    fn of_mark(mark: Mark) -> Self {
        let kind = match mark.forgets {
            true => ChangeKind::Forgotten,
            false => ChangeKind::Cleared,
        };
        Self::of(mark.at, mark.cause, kind)
    }

    /// The same change with typed rows.
    #[doc(hidden)]
    pub fn decoded<V>(self, decode: impl Fn(&Value) -> Result<V, RowError>) -> Result<RowChange<V>, RowError> {
        Ok(RowChange {
            timestamp: self.timestamp,
            id_prefix: self.id_prefix,
            thunk: self.thunk,
            build: self.build,
            caller: self.caller,
            arguments: self.arguments,
            kind: self.kind,
            before: self.before.as_ref().map(&decode).transpose()?,
            after: self.after.as_ref().map(&decode).transpose()?,
        })
    }
}

/// Which changes to read, the newest first.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    /// Only those below this timestamp.
    pub before: Option<Timestamp>,
    pub limit: usize,
    /// No further entries are read once the rows have so many bytes.
    pub bytes: usize,
}

/// Some changes of a row, the newest first.
#[derive(Clone, Debug)]
pub struct Changes {
    pub changes: Vec<RowChange<Value>>,
    /// Whether there may be earlier ones.
    pub has_more: bool,
}

/// What a query with at most one range has found.
#[derive(Debug)]
pub struct Found {
    pub keys: Vec<Option<Value>>,
    pub entries: Vec<(Key, Value)>,
}

/// The history of one row at a snapshot.
#[derive(Debug)]
pub struct Past<R> {
    read: R,
    row: Key,
    /// The row at the snapshot, and the time of that.
    present: Option<Value>,
    now: Hlc,
    /// The first and the last time of each span in which a change may have no entry.
    gaps: Vec<(Hlc, Hlc)>,
    /// Those of the table and of the row, ascending.
    marks: Vec<Mark>,
}

impl<R, F, E> Past<R>
where
    R: FnMut(Query) -> F,
    F: Future<Output = Result<Found, E>>,
    E: From<RowError>,
{
    /// `read` answers a query at the snapshot `now`.
    pub async fn of(row: Key, now: Hlc, mut read: R) -> Result<Self, E> {
        let table = name_in(row.as_bytes()).unwrap_or_default();
        let keys = [
            row.clone(),
            state_key(table),
            entry_key(&row, Part::Forgetting, BEGINNING),
        ];
        let mut found = read(Query::keys(keys)).await?.keys.into_iter();
        let [present, state, forgetting] = [(); 3].map(|()| found.next().flatten());
        let Some(state) = state else {
            return Err(refusal(&row, "none is kept; add `history = \"90d\"` to its `#[row(..)]`").into());
        };
        let state = State::of(&state).ok_or_else(|| unreadable(&row))?;
        let gaps = Vec::from_iter(state.gaps(now));
        let mut marks = state.marks;
        match forgetting.as_ref().map(Entry::of) {
            Some(Some(Entry::Forgetting(mark))) => marks.push(mark),
            Some(_) => return Err(unreadable(&row).into()),
            None => {}
        }
        marks.sort_by_key(|mark| mark.at);
        Ok(Self {
            read,
            row,
            present,
            now,
            gaps,
            marks,
        })
    }

    /// The stored row as the snapshot `at` had it. A time after the present stands for the present.
    pub async fn row_at(mut self, at: Hlc) -> Result<Option<Value>, E> {
        let at = at.min(self.now);
        if let Some(mark) = self.marks.last().filter(|mark| mark.at.hlc > at) {
            let what = match mark.forgets {
                true => "it was erased",
                false => "the table was cleared",
            };
            let why = format!("{what} at {}, so the row at {at} is not known", mark.at.hlc);
            return Err(refusal(&self.row, why).into());
        }
        let since = self.gaps.iter().map(|(_, last)| *last).fold(Hlc::ZERO, Hlc::max);
        if at < since {
            let why = format!("it is complete only from {since} on, so the row at {at} is not known");
            return Err(refusal(&self.row, why).into());
        }
        let (_, row) = self.replaced_from(Timestamp::last_at(at)).await?;
        Ok(row)
    }

    pub async fn changes(mut self, wanted: Wanted) -> Result<Changes, E> {
        // What the next change has replaced is what this one has written.
        let (mut next_at, mut replaced) = match wanted.before {
            Some(before) => self.replaced_from(before).await?,
            None => (Timestamp::last_at(self.now), self.present.clone()),
        };
        let end = wanted.before.unwrap_or(END);
        let mut marks = Vec::from_iter(self.marks.iter().filter(|mark| mark.at < end).cloned());
        let mut rest = self.between(BEGINNING, end);
        let mut changes = Vec::new();
        let mut bytes = 0;
        let mut has_ended = false;
        // One change beyond the limit shows whether there are more.
        while !has_ended && changes.len() <= wanted.limit && bytes < wanted.bytes {
            let count = (wanted.limit - changes.len()).saturating_add(1).min(ENTRIES_AT_ONCE);
            let found = (self.read)(Query::scan(Scan::backward(rest.clone(), count))).await?;
            has_ended = found.entries.len() < count;
            for (key, stored) in found.entries {
                if bytes >= wanted.bytes {
                    has_ended = false;
                    break;
                }
                rest = rest.beyond(&key, Direction::Backward);
                let Some(at) = timestamp_in(&key, &self.row) else {
                    continue;
                };
                while let Some(mark) = marks.pop_if(|mark| mark.at > at) {
                    changes.push(RowChange::of_mark(mark));
                }
                let mut change = self.change(at, &stored).await?;
                let written = std::mem::replace(&mut replaced, change.before.clone());
                if change.kind != ChangeKind::Deleted && self.is_complete(at, next_at) {
                    change.after = written;
                }
                next_at = at;
                bytes += stored.len() + change.after.as_ref().map_or(0, Value::len);
                changes.push(change);
            }
        }
        if has_ended {
            changes.extend(marks.into_iter().rev().map(RowChange::of_mark));
        }
        let has_more = !has_ended || changes.len() > wanted.limit;
        changes.truncate(wanted.limit);
        Ok(Changes { changes, has_more })
    }

    /// Whether every change of the row between these two has an entry.
    fn is_complete(&self, from: Timestamp, to: Timestamp) -> bool {
        !self.marks.iter().any(|mark| from < mark.at && mark.at < to)
            && !self
                .gaps
                .iter()
                .any(|(first, last)| from.hlc <= *last && *first <= to.hlc)
    }

    fn between(&self, from: Timestamp, to: Timestamp) -> KeyRange {
        let key = |at| entry_key(&self.row, Part::Change, at);
        KeyRange::new(key(from), key(to))
    }

    /// The first change at or above `from` with the row that it has replaced, or else the present.
    async fn replaced_from(&mut self, from: Timestamp) -> Result<(Timestamp, Option<Value>), E> {
        let mut rest = self.between(from, END);
        loop {
            let mut found = (self.read)(Query::scan(Scan::forward(rest.clone(), 1))).await?;
            let Some((key, stored)) = found.entries.pop() else {
                return Ok((Timestamp::last_at(self.now), self.present.clone()));
            };
            match timestamp_in(&key, &self.row) {
                Some(at) => return Ok((at, self.change(at, &stored).await?.before)),
                // It belongs to a raw key that begins with the row's.
                None => rest = rest.beyond(&key, Direction::Forward),
            }
        }
    }

    /// The change in an entry, without the row that it has written.
    async fn change(&mut self, at: Timestamp, stored: &Value) -> Result<RowChange<Value>, E> {
        let Some(Entry::Change {
            cause,
            mut before,
            has_tail,
            is_deletion,
        }) = Entry::of(stored)
        else {
            return Err(unreadable(&self.row).into());
        };
        if has_tail {
            let query = Query::keys([entry_key(&self.row, Part::Tail, at)]);
            let tail = (self.read)(query).await?.keys.pop().flatten();
            let (Some(head), Some(Entry::Tail(tail))) = (&before, tail.as_ref().and_then(Entry::of)) else {
                return Err(unreadable(&self.row).into());
            };
            before = Some(Value::joined([head.as_bytes(), tail.as_bytes()]));
        }
        let kind = match before {
            _ if is_deletion => ChangeKind::Deleted,
            Some(_) => ChangeKind::Updated,
            None => ChangeKind::Inserted,
        };
        Ok(RowChange {
            before,
            ..RowChange::of(at, cause, kind)
        })
    }
}

fn refusal(row: &Key, why: impl Into<String>) -> RowError {
    RowError::History {
        table: name_in(row.as_bytes()).unwrap_or_default().to_owned(),
        why: why.into(),
    }
}

fn unreadable(row: &Key) -> RowError {
    refusal(row, "it is damaged, or a later release has written it")
}
