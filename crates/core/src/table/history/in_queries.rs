//! The methods with which a query function reads the history of a row.

use std::future::ready;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use serde::de::DeserializeOwned;

use super::reading::{Found, Past, RowChange, Wanted};
use crate::key::{Key, Value};
use crate::query::Query;
use crate::table::{Table, TableKey};
use crate::thunk::Evaluation;
use crate::time::{Hlc, Timestamp};
use crate::transaction::Abort;

impl<K: TableKey, V: DeserializeOwned, I> Table<K, V, I> {
    /// The last `limit` changes of a row, the newest first. To go on from there, pass the timestamp
    /// of the last one as `before`.
    ///
    /// # Errors
    ///
    /// The table keeps no history, a row in it is not of the table's type, or this is a thunk and
    /// no query.
    pub fn history(
        &self,
        evaluation: &mut Evaluation<'_>,
        key: K::Borrowed<'_>,
        before: Option<Timestamp>,
        limit: usize,
    ) -> Result<Vec<RowChange<V>>, Abort> {
        let row = self.key(key);
        let stored = changes(evaluation, self.name, row.clone(), before, limit)?.into_iter();
        let typed = stored.map(|change| change.decoded(|value| self.decode_value(&row, value)));
        Ok(typed.collect::<Result<_, _>>()?)
    }

    /// The row as it was at an earlier time, or `None` if there was none.
    ///
    /// # Errors
    ///
    /// Like those of [`history`](Self::history), or the history is not complete from that time on.
    pub fn get_at(&self, evaluation: &mut Evaluation<'_>, key: K::Borrowed<'_>, at: Hlc) -> Result<Option<V>, Abort> {
        let row = self.key(key);
        let stored = row_at(evaluation, self.name, row.clone(), at)?;
        Ok(stored.map(|value| self.decode_value(&row, &value)).transpose()?)
    }
}

fn changes(
    evaluation: &mut Evaluation<'_>,
    table: &'static str,
    row: Key,
    before: Option<Timestamp>,
    limit: usize,
) -> Result<Vec<RowChange<Value>>, Abort> {
    let now = evaluation.snapshot_for_history(table)?;
    // The cost limit bounds the bytes.
    let bytes = usize::MAX;
    let past = at_once(Past::of(row, now, |query| ready(read(evaluation, &query))))?;
    Ok(at_once(past.changes(Wanted { before, limit, bytes }))?.changes)
}

fn row_at(evaluation: &mut Evaluation<'_>, table: &'static str, row: Key, at: Hlc) -> Result<Option<Value>, Abort> {
    let now = evaluation.snapshot_for_history(table)?;
    let past = at_once(Past::of(row, now, |query| ready(read(evaluation, &query))))?;
    at_once(past.row_at(at))
}

fn read(evaluation: &mut Evaluation<'_>, query: &Query) -> Result<Found, Abort> {
    let keys = query.keys.iter().map(|key| evaluation.get(key));
    let keys = keys.collect::<Result<_, _>>()?;
    let entries = match query.ranges.first() {
        Some(scan) => evaluation.scan(&scan.range, scan.limit, scan.direction)?,
        None => Vec::new(),
    };
    Ok(Found { keys, entries })
}

fn at_once<T>(reading: impl Future<Output = T>) -> T {
    match pin!(reading).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("the reads of a query never wait"),
    }
}
