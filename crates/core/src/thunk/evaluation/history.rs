//! Writes the [history](crate::table::history) of rows. Every write of a transaction passes here.
//!
//! The catalog alone decides which tables have one, whatever the program, the thunk or the rules of
//! the record. No catalog below level 7 has any, so the records of those levels keep their writes.

use super::Evaluation;
use super::raw::Writer;
use crate::codec::{self, AnyRow, expiry_of, is_same_row};
use crate::id::IdPrefix;
use crate::key::history::{self, ADDED_BYTES, BEGINNING, HISTORIES, Part, entry_key, state_key};
use crate::key::{Key, KeyRange, Value};
use crate::limits::{AUDITED_BYTES_MAX, KEY_BYTES_MAX};
use crate::record::{Header, Rules};
use crate::table::catalog::{TABLES, is_registered};
use crate::table::history::entry::{Cause, Entry, HEAD_BYTES_MAX, Mark, keeps_values};
use crate::table::history::state::{State, listed, relisted, seconds};
use crate::table::{name_in, range_of};
use crate::time::Hlc;
use crate::transaction::Abort;

static LIST: std::sync::LazyLock<Key> = std::sync::LazyLock::new(|| Key::new(HISTORIES));

/// What an evaluation needs in order to write entries.
pub(super) struct Recording<'a> {
    /// `None` in a query.
    header: Option<&'a Header>,
    tables: Tables,
    audited: Vec<(Value, Value)>,
}

/// The tables whose changes get entries.
enum Tables {
    /// The catalog has not been asked yet.
    Unknown,
    None,
    Listed(Value),
}

impl<'a> Recording<'a> {
    #[inline]
    pub(super) fn of(header: Option<&'a Header>) -> Self {
        Self {
            header,
            tables: Tables::Unknown,
            audited: Vec::new(),
        }
    }
}

impl Evaluation<'_> {
    /// Must come before each write of `key`, and after the checks of that.
    #[inline]
    pub(super) fn keep_history(&mut self, writer: Writer, key: &Key, after: Option<&Value>) -> Result<(), Abort> {
        let list = self.history_list().unwrap_or_default();
        let table = listed(list).find(|(rows, _)| key.as_bytes().starts_with(rows));
        let kept_s = table.map_or(0, |(_, kept_s)| kept_s);
        match kept_s {
            1.. => self.write_entry(writer, key, after, kept_s),
            _ if self.manifest.is_some_and(|manifest| !manifest.histories.is_empty()) => self.await_history(key),
            _ => Ok(()),
        }
    }

    /// Whether [`keep_history`](Self::keep_history) may do anything for the table of this key.
    pub(super) fn may_keep_history(&mut self, key: &[u8]) -> bool {
        let declared = self.manifest.map_or(&[][..], |manifest| &manifest.histories);
        declared.iter().any(|table| name_in(key) == Some(*table))
            || listed(self.history_list().unwrap_or_default()).any(|(rows, _)| key.starts_with(rows))
    }

    /// A new cluster takes calls before its first switch has declared the tables. Those that would
    /// miss their entries wait for it.
    fn await_history(&mut self, key: &Key) -> Result<(), Abort> {
        let has_key = |table: &&&str| {
            let rest = key.as_bytes().strip_prefix(table.as_bytes());
            rest.is_some_and(|rest| rest.first() == Some(&0))
        };
        let table = self
            .manifest
            .and_then(|manifest| manifest.histories.iter().find(has_key));
        match table {
            Some(table) if self.is_marked && !is_registered(self, table) => Err(self.fail(Abort::awaiting(table))),
            _ => Ok(()),
        }
    }

    /// Whether any table has a history, or has had one.
    pub(in crate::thunk) fn has_histories(&mut self) -> bool {
        self.history_list().is_some()
    }

    #[inline]
    fn history_list(&mut self) -> Option<&[u8]> {
        if matches!(self.recording.tables, Tables::Unknown) {
            self.recording.tables = self.stored_catalog(&LIST).map_or(Tables::None, Tables::Listed);
        }
        match &self.recording.tables {
            Tables::Listed(list) => Some(list.as_bytes()),
            Tables::Unknown | Tables::None => None,
        }
    }

    /// A transaction has one entry for a row, with the value that it found, however often it writes
    /// the row. Entries are among its writes, so they are undone with those of a nested thunk.
    #[inline(never)]
    fn write_entry(&mut self, writer: Writer, row: &Key, after: Option<&Value>, kept_s: u32) -> Result<(), Abort> {
        let before = self.found_at(row);
        let is_rewrite = self.is_privileged && writer == Writer::Table;
        let is_unchanged = match (&before, after) {
            (Some(before), Some(after)) => {
                is_same_row(before, after)
                    || before.len() != after.len() && codec::only_adds_nones(before, after)
                    || is_rewrite && keeps_values(before, after)
            }
            (None, None) => true,
            _ => false,
        };
        let was_deleted = self.writes.get(row).map(Option::is_none);
        if is_unchanged {
            if was_deleted.is_some() {
                self.withdraw(entry_key(row, Part::Change, self.now));
                self.withdraw(entry_key(row, Part::Tail, self.now));
            }
            return Ok(());
        }
        self.check_recordable(row, after)?;
        let key = entry_key(row, Part::Change, self.now);
        if was_deleted == Some(after.is_none()) && self.writes.get(&key).is_some() {
            return Ok(());
        }

        let expiry = self.now.hlc.plus(seconds(kept_s));
        let has_tail = before.as_ref().is_some_and(|before| before.len() > HEAD_BYTES_MAX);
        let before = match before {
            Some(whole) if has_tail => {
                let (head, tail) = whole.as_bytes().split_at(HEAD_BYTES_MAX);
                let tail = Entry::Tail(Value::new(tail)).expiring_at(expiry);
                self.write_unchecked(&entry_key(row, Part::Tail, self.now), Some(tail))?;
                Some(Value::new(head))
            }
            whole => whole,
        };
        let entry = Entry::Change {
            cause: self.cause(),
            before,
            has_tail,
            is_deletion: after.is_none(),
        };
        self.write_unchecked(&key, Some(entry.expiring_at(expiry)))
    }

    /// The value at `key` before this transaction, which may write it.
    fn found_at(&self, key: &Key) -> Option<Value> {
        match self.last_read.iter().flatten().find(|(read, _)| read == key) {
            Some((_, found)) => found.clone(),
            None => self.view.view.get(key).map(|found| found.value),
        }
    }

    /// Takes back a write of this transaction, if there is one.
    fn withdraw(&mut self, key: Key) {
        let Some(written) = self.writes.get(&key).cloned() else {
            return;
        };
        if self.calls > 0 {
            self.undo.push((key.clone(), Some(written)));
        }
        self.writes.undo(key, None);
    }

    fn check_recordable(&mut self, row: &Key, after: Option<&Value>) -> Result<(), Abort> {
        let too_large = |what, bytes: usize, limit: usize| Abort::TooLarge {
            what,
            bytes: bytes as u64,
            limit: limit as u64,
        };
        let audited = self.recording.audited.iter().map(|(_, value)| value.len()).sum();
        let abort = if after.and_then(expiry_of).is_some() {
            // No reader sees a row from its expiry on, and nothing is written then.
            Abort::Malformed(format!(
                "the row {row} would expire, which its history could not show; a table has either of the two"
            ))
        } else if row.len() > KEY_BYTES_MAX - ADDED_BYTES {
            let what = "a key in a table with history".to_owned();
            too_large(what, row.len(), KEY_BYTES_MAX - ADDED_BYTES)
        } else if audited > AUDITED_BYTES_MAX {
            let what = format!("what `audit` lists for thunk {}", self.submitted);
            too_large(what, audited, AUDITED_BYTES_MAX)
        } else {
            return Ok(());
        };
        Err(self.fail(abort))
    }

    fn cause(&self) -> Cause {
        let header = self.recording.header;
        Cause {
            id_prefix: IdPrefix::of(self.id),
            thunk: self.submitted.clone(),
            build: header.and_then(|header| header.build),
            caller: header.and_then(|header| header.caller.clone()),
            arguments: self.recording.audited.clone(),
        }
    }

    /// Keeps an argument of `thunk` in the entries, if that is the one which was submitted.
    /// `#[thunk(audit(..))]` calls this.
    #[doc(hidden)]
    pub fn __audit(&mut self, thunk: &str, name: &str, argument: &dyn AnyRow) {
        if self.calls > 0 || self.submitted.name != thunk || self.history_list().is_none() {
            return;
        }
        let by_position = || codec::encode_value_within(argument, usize::MAX).ok();
        let encoded = codec::call::by_name(argument).or_else(by_position).unwrap_or_default();
        self.recording.audited.push((Value::new(name), encoded));
    }

    /// The time of the snapshot, for a query that reads the history of a row of `table`.
    pub(crate) fn snapshot_for_history(&mut self, table: &'static str) -> Result<Hlc, Abort> {
        self.check_readable(table)?;
        if self.is_query() {
            return Ok(self.now.hlc);
        }
        let text = format!(
            "thunk {} reads the history of table {table}, which only a query can",
            self.thunk
        );
        Err(self.fail(Abort::Malformed(text)))
    }

    /// Enters into the catalog for how many seconds the changes of a table are kept from now on.
    pub(crate) fn declare_history(&mut self, table: &str, kept_s: u32) -> Result<(), Abort> {
        if self.rules < Rules::Level7 && kept_s > 0 {
            return Err(Abort::Refused(format!(
                "table {table} keeps a history, which needs level 7; finish the upgrade of all members first"
            )));
        }
        let state = self.history_state(table);
        if state.as_ref().map_or(0, State::kept_s) == kept_s {
            return Ok(());
        }
        let mut state = state.unwrap_or_else(|| State::beginning_at(self.now.hlc));
        state.keep_for(kept_s, self.now.hlc);
        self.store_history_state(table, Some(&state), Self::write_own)
    }

    fn history_state(&mut self, table: &str) -> Option<State> {
        self.history_list()?;
        State::of(&self.catalog(&state_key(table))?)
    }

    /// Writes the state of a table, and the list that follows from the states.
    fn store_history_state(
        &mut self,
        table: &str,
        state: Option<&State>,
        write: fn(&mut Self, &Key, Option<Value>) -> Result<(), Abort>,
    ) -> Result<(), Abort> {
        let old = self.history_list().unwrap_or_default();
        let list = relisted(old, range_of(table).start().as_bytes(), state.map(State::kept_s));
        write(self, &state_key(table), state.map(State::encode))?;
        write(self, &LIST, list.clone())?;
        self.recording.tables = list.map_or(Tables::None, Tables::Listed);
        Ok(())
    }

    /// Does something that adds no entries.
    pub(in crate::thunk) fn without_history<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let tables = std::mem::replace(&mut self.recording.tables, Tables::None);
        let result = work(self);
        self.recording.tables = tables;
        result
    }

    /// Writes a key of an export. A new row gets no entry, since the export has the row's own.
    pub(in crate::thunk) fn import_with_history(&mut self, key: &Key, value: &Value) -> Result<(), Abort> {
        if let Some(rows) = history::rows_of_state(key) {
            let Some((table, state)) = name_in(rows).zip(State::of(value)) else {
                return Err(Abort::Malformed(format!("{key} is not the state of a table's history")));
            };
            return self.store_history_state(table, Some(&state), Self::write_own);
        }
        if *key == *LIST {
            return Ok(());
        }
        match history::contains(key) || self.get(key)?.is_none() {
            true => self.without_history(|this| this.write_own(key, Some(value.clone()))),
            false => self.write_own(key, Some(value.clone())),
        }
    }

    /// Leaves a mark wherever these ranges take the rows of a table with history, or its entries.
    /// All groups take part in a range deletion, so it may write what it has not declared.
    pub(in crate::thunk) fn mark_range_deletion(&mut self, ranges: &[KeyRange]) -> Result<(), Abort> {
        let list = self.history_list().unwrap_or_default().to_vec();
        if ranges.iter().any(|range| range.contains(&LIST)) {
            // A restore erases everything.
            return Ok(());
        }
        for table in listed(&list).filter_map(|(rows, _)| name_in(rows)) {
            if let Some(state) = self.history_state(table) {
                self.mark_table(table, state, ranges)?;
            }
        }
        Ok(())
    }

    fn mark_table(&mut self, table: &str, stored: State, ranges: &[KeyRange]) -> Result<(), Abort> {
        let is_touched = |part: &KeyRange| ranges.iter().any(|range| !range.within(part).is_empty());
        let is_covered = |part: &KeyRange| ranges.iter().any(|range| range.covers(part));
        let (at, cause) = (self.now, self.cause());
        let mark = |forgets| Mark {
            at,
            cause: cause.clone(),
            forgets,
        };
        let rows = range_of(table);
        let entries = history::entries_of(&rows);
        let mut state = stored.clone();

        if state.kept_s() > 0 && is_covered(&rows) {
            state.mark(mark(false));
            if ranges.iter().any(|range| range.contains(&TABLES.key(table))) {
                // The table is dropped.
                state.keep_for(0, at.hlc);
            }
        } else if state.kept_s() > 0 && is_touched(&rows) {
            return Err(self.fail(Abort::Malformed(format!(
                "the range has a part of table {table}, whose history would lack those rows; use `delete_later` for \
                 some rows, and `clear_table` or `plimsoll delete --table {table} --all` for all"
            ))));
        }

        if is_covered(&entries) {
            if state.kept_s() == 0 {
                return self.store_history_state(table, None, Self::write_unchecked);
            }
            state.mark(mark(true));
        } else {
            for range in ranges.iter().filter(|range| !range.within(&entries).is_empty()) {
                let Some(row) = history::sole_row(range).filter(|row| history::past_of(row) == *range) else {
                    return Err(self.fail(Abort::Malformed(format!(
                        "the range has a part of the history of table {table}; use `plimsoll history --forget`"
                    ))));
                };
                let entry = Entry::Forgetting(mark(true)).expiring_at(state.last_expiry(at.hlc));
                self.write_unchecked(&entry_key(&row, Part::Forgetting, BEGINNING), Some(entry))?;
            }
        }
        if state == stored {
            return Ok(());
        }
        self.store_history_state(table, Some(&state), Self::write_unchecked)
    }
}
