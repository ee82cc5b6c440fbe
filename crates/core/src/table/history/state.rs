//! What the catalog knows of a table's history: how long entries are kept, and when some may be
//! missing. The order of fields is their stored format.

use std::time::Duration;

use super::entry::Mark;
use crate::codec::{decode_plain, plain_value};
use crate::encoding::{Decode, Encode};
use crate::key::Value;
use crate::time::Hlc;

/// A table may be cleared all the time, and its state must stay small.
const MARKS_MAX: usize = 16;

/// The first byte of a stored state.
const FORMAT: u8 = 0;

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) struct State {
    /// Any change up to this time may lack its entry.
    since: Hlc,
    /// Ascending. The last one lasts until now.
    periods: Vec<Period>,
    /// Ascending.
    pub(super) marks: Vec<Mark>,
}

/// A time in which the table had one definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
struct Period {
    from: Hlc,
    /// For how many seconds the entries of this time are kept; 0 if none were written.
    kept_s: u32,
}

pub(crate) fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}

impl State {
    pub(crate) fn beginning_at(now: Hlc) -> Self {
        Self {
            since: now,
            periods: Vec::new(),
            marks: Vec::new(),
        }
    }

    pub(crate) fn of(stored: &Value) -> Option<Self> {
        match decode_plain(stored.as_bytes()) {
            Ok((FORMAT, state)) => Some(state),
            _ => None,
        }
    }

    pub(crate) fn encode(&self) -> Value {
        plain_value(&(FORMAT, self))
    }

    /// For how many seconds new entries are kept; 0 if none are written.
    pub(crate) fn kept_s(&self) -> u32 {
        self.periods.last().map_or(0, |period| period.kept_s)
    }

    /// When all entries that were written until `now` have expired.
    pub(crate) fn last_expiry(&self, now: Hlc) -> Hlc {
        let expiries = self.spans(now).map(|(period, end)| end.plus(seconds(period.kept_s)));
        expiries.fold(now, Hlc::max)
    }

    pub(crate) fn keep_for(&mut self, kept_s: u32, now: Hlc) {
        self.periods.push(Period { from: now, kept_s });
        while let [first, next, ..] = self.periods[..]
            && next.from.plus(seconds(first.kept_s)) <= now
        {
            self.since = self.since.max(next.from);
            self.periods.remove(0);
        }
    }

    pub(crate) fn mark(&mut self, mark: Mark) {
        if mark.forgets {
            self.marks.clear();
        }
        self.marks.push(mark);
        if self.marks.len() > MARKS_MAX {
            self.since = self.since.max(self.marks.remove(0).at.hlc);
        }
    }

    /// Each period with its end.
    fn spans(&self, now: Hlc) -> impl Iterator<Item = (Period, Hlc)> {
        let ends = self.periods.iter().skip(1).map(|next| next.from).chain([now]);
        self.periods.iter().copied().zip(ends)
    }

    /// The first and the last time of each span whose entries have expired by `now`, or were never
    /// written. A deploy may shorten the time for which entries are kept, so older ones can outlive
    /// newer ones.
    pub(super) fn gaps(&self, now: Hlc) -> impl Iterator<Item = (Hlc, Hlc)> {
        let expired = self.spans(now).map(move |(period, end)| {
            let last_expired = now.minus(seconds(period.kept_s));
            (period.from, end.min(last_expired))
        });
        expired
            .filter(|(first, last)| first <= last)
            .chain([(Hlc::ZERO, self.since)])
    }
}

/// The tables in the stored list: what the keys of their rows begin with, and [`State::kept_s`].
/// Every write looks through it, so it needs no decoding.
#[inline]
pub(crate) fn listed(mut list: &[u8]) -> impl Iterator<Item = (&[u8], u32)> {
    std::iter::from_fn(move || {
        let (&[length, kept_s @ ..], rest) = list.split_first_chunk::<5>()?;
        let (rows, rest) = rest.split_at_checked(length.into())?;
        list = rest;
        Some((rows, u32::from_le_bytes(kept_s)))
    })
}

/// The list in which the table of these rows has this time, or is left out; `None` if it is empty.
pub(crate) fn relisted(list: &[u8], rows: &[u8], kept_s: Option<u32>) -> Option<Value> {
    let mut tables = Vec::from_iter(listed(list).filter(|(other, _)| *other != rows));
    tables.extend(kept_s.map(|kept_s| (rows, kept_s)));
    tables.sort_unstable();
    let mut bytes = Vec::new();
    for (rows, kept_s) in tables {
        bytes.push(rows.len() as u8);
        bytes.extend_from_slice(&kept_s.to_le_bytes());
        bytes.extend_from_slice(rows);
    }
    (!bytes.is_empty()).then(|| Value::new(bytes))
}
