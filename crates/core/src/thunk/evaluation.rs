//! The context in which a thunk is evaluated.
//!
//! A thunk can touch declared keys only, and sees its own writes. Time and randomness come from the
//! transaction itself, and nested thunks have savepoints. Tests: `tests/thunks/`.

mod checks;
mod gathered;
mod history;
mod lineage;
mod locks;
mod random;
mod raw;
mod registered;
mod row_writes;
mod scope;

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;

pub(crate) use self::gathered::Gathered;
use self::raw::Writer;
use super::access::{Access, Touch};
use super::cost::Metered;
use super::invocation::Invocation;
use super::live::is_hidden;
use super::manifest::Manifest;
use super::protected;
use super::unwind::catch;
use super::view::Portion;
use super::writes::Writes;
use super::{Operator, OperatorError, Thunk};
use crate::codec::{self, DecodeError, EncodeError};
use crate::id::{GroupId, TransactionId};
use crate::key::{Direction, INDEXES_PREFIX, Key, KeyRange, Value, WriteSet};
use crate::limits::{ACCESS_COST, CALLS_NESTED_MAX, ENTRY_COST, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::record::{Rules, Seed};
use crate::table::recent::Recent;
use crate::time::{Hlc, Timestamp};
use crate::transaction::{Abort, Footprint, ThunkId, Versioned};

/// Pairs of an index and a table.
pub(crate) type SharedIndexes = std::sync::Arc<[(&'static str, &'static str)]>;

/// The context of one evaluation: what the thunk may touch, what it has written so far, and the
/// time at which it runs.
///
/// An access to an undeclared key aborts the transaction, even if the thunk ignores the error.
pub struct Evaluation<'a> {
    view: Metered<'a>,
    access: Access<'a>,
    pub(super) rules: Rules,
    pub(crate) is_marked: bool,
    /// What the program may use; `None` for Plimsoll's own thunks, and before level 7.
    pub(crate) manifest: Option<&'a Manifest>,
    /// The table that was last found in the manifest.
    registered: &'static str,
    locks: Option<Box<locks::Locks>>,
    /// The scope of the client that has scheduled this job, or enqueued this action.
    inherited: Option<scope::Scope>,
    /// Whether the schedule is being changed for the program, which no scope limits.
    keeps_books: bool,
    /// The thunk of the record, and the one that runs at the moment.
    submitted: &'a ThunkId,
    thunk: ThunkId,
    id: TransactionId,
    now: Timestamp,
    /// From when on the result may differ only because time has passed, as far as the thunk and the
    /// rules of its tables say.
    pub(super) until: Cell<Hlc>,
    writes: Writes,
    /// How many nested thunks are being evaluated at the moment.
    calls: usize,
    /// What nested thunks have overwritten, in order, so that it can be restored: the key, and the
    /// earlier write of this transaction if there was one.
    undo: Vec<(Key, Option<Option<Value>>)>,
    seed: Option<&'a Seed>,
    draws: Option<Box<random::Draws>>,
    /// How many jobs were scheduled so far.
    jobs: u32,
    lineage: Option<std::rc::Rc<lineage::Lineage>>,
    /// The owner of the first key that was touched, which gets the jobs (P-10).
    near: OnceCell<Option<GroupId>>,
    /// Whether Plimsoll's own code runs, which may write protected keys.
    is_privileged: bool,
    /// What the tables remember during this evaluation.
    pub(crate) tables: Option<Box<dyn Any>>,
    /// The indexes that several tables of the program share, once with each of those.
    pub(crate) shared_indexes: Option<SharedIndexes>,
    /// The last table that was found to have no indexes in the catalog.
    pub(crate) unindexed: Cell<&'static str>,
    /// The last key of a table that a raw write was found to be allowed, with that writer.
    raw_allowed: Option<(Writer, Key)>,
    pub(crate) recent: RefCell<Recent>,
    recording: history::Recording<'a>,
    /// The last stored values that were read. A write looks at the row that it replaces, which is
    /// mostly one of these.
    last_read: [Option<(Key, Option<Value>)>; 2],
    /// The first undeclared access, oversized value, call that was too deep, or cost above the
    /// bound. The transaction aborts with it, whatever the thunk returns.
    fault: Option<Abort>,
}

impl<'a> Evaluation<'a> {
    /// The context of an invocation, over the snapshot just below its timestamp.
    #[inline]
    pub(super) fn of(invocation: &Invocation<'a>, access: Access<'a>, mut view: Metered<'a>) -> Self {
        // A query writes nothing, so it hardly reads again what it has scanned.
        view.keeps_scans = !matches!(access, Access::Reading);
        Self {
            view,
            access,
            rules: invocation.rules,
            is_marked: invocation.is_marked,
            manifest: None,
            registered: "",
            locks: None,
            inherited: None,
            keeps_books: false,
            submitted: invocation.thunk,
            thunk: invocation.thunk.clone(),
            id: invocation.id,
            now: invocation.now,
            until: Cell::new(Hlc::MAX),
            writes: Writes::default(),
            calls: 0,
            undo: Vec::new(),
            seed: invocation.seed,
            draws: None,
            jobs: 0,
            lineage: None,
            near: OnceCell::new(),
            is_privileged: false,
            tables: None,
            shared_indexes: None,
            unindexed: Cell::new(""),
            raw_allowed: None,
            recent: RefCell::default(),
            recording: history::Recording::of(invocation.header),
            last_read: [None, None],
            fault: None,
        }
    }

    /// The transaction's timestamp. A thunk has no other time.
    pub fn now(&self) -> Timestamp {
        self.until.set(self.now.hlc);
        self.now
    }

    /// Whether a row that expires at `end` is seen.
    #[inline]
    pub(crate) fn sees(&self, end: Option<Hlc>) -> bool {
        let Some(end) = end else { return true };
        if self.now.hlc < end {
            self.until.set(self.until.get().min(end));
        }
        self.now.hlc < end
    }

    pub(super) fn is_query(&self) -> bool {
        matches!(self.access, Access::Reading)
    }

    /// Stored entries, for a transaction that may read everything and has not written in `range`.
    pub(crate) fn portion(&mut self, range: &KeyRange, portion: Portion) -> Result<Vec<(Key, Versioned)>, Abort> {
        self.view.portion(range, portion).map_err(|abort| self.fail(abort))
    }

    /// The transaction's id, as its caller knows it.
    pub fn id(&self) -> TransactionId {
        self.id
    }

    /// The value at `key`, including writes of this transaction. Returns `None` if there is none.
    ///
    /// # Errors
    ///
    /// The footprint does not declare `key` as read or written, and no declared range contains it.
    pub fn get(&mut self, key: &Key) -> Result<Option<Value>, Abort> {
        self.read(key, codec::takes_shortcuts())
    }

    /// The same for a key that is about to be written, after which only its history asks for the
    /// stored value.
    pub(crate) fn get_before_write(&mut self, key: &Key) -> Result<Option<Value>, Abort> {
        if self.manifest.is_some_and(|manifest| !manifest.histories.is_empty()) {
            return self.get(key);
        }
        self.read(key, false)
    }

    #[inline(always)]
    fn read(&mut self, key: &Key, is_remembered: bool) -> Result<Option<Value>, Abort> {
        self.check(Touch::Reads(key))?;
        match self.writes.get(key).cloned() {
            Some(written) => {
                let bytes = written.as_ref().map_or(0, |value| value.as_bytes().len());
                self.charge(ACCESS_COST + bytes)?;
                Ok(written.filter(|value| !self.hides(key, value)))
            }
            // A write of a row reads it again, and pays for that.
            None if self.last_read[0].as_ref().is_some_and(|(read, _)| read == key) => {
                let found = self.last_read[0].as_ref().and_then(|(_, found)| found.clone());
                let paid = self.view.pay_again(found.as_ref());
                paid.map(|()| found).map_err(|abort| self.fail(abort))
            }
            None => {
                let found = self.stored(key)?.map(|versioned| versioned.value);
                if is_remembered {
                    self.last_read.swap(0, 1);
                    self.last_read[0] = Some((key.clone(), found.clone()));
                }
                Ok(found)
            }
        }
    }

    /// The timestamp of the transaction that wrote the stored value at `key`. Writes of this
    /// transaction do not change it. Returns `None` if no value is stored.
    ///
    /// # Errors
    ///
    /// The same as for [`get`](Evaluation::get).
    pub fn version(&mut self, key: &Key) -> Result<Option<Timestamp>, Abort> {
        self.check(Touch::Reads(key))?;
        Ok(self.stored(key)?.map(|versioned| versioned.timestamp))
    }

    /// The first `limit` entries of `range` in this direction, including writes of this
    /// transaction.
    ///
    /// # Errors
    ///
    /// No single declared range covers `range`. Several declared ranges that cover it together are
    /// not enough.
    pub fn scan(&mut self, range: &KeyRange, limit: usize, direction: Direction) -> Result<Vec<(Key, Value)>, Abort> {
        if let Err(error) = range.check_order()
            && self.rules >= Rules::Level7
        {
            return Err(Abort::Malformed(error.to_string()));
        }
        match &self.access {
            // Groups send each other all that a footprint covers, so it names no more than is
            // needed.
            Access::Noted(_) if self.has_groups() && self.rules != Rules::Bare && !range.start().is_system() => {
                let found = self.entries(range, limit, direction);
                let last = found
                    .as_ref()
                    .ok()
                    .filter(|found| found.len() == limit)
                    .and_then(|found| found.last());
                let needed = last.and_then(|(last, _)| self.part_with_margin(range, last, direction));
                self.check(Touch::Scans(needed.as_ref().unwrap_or(range)))?;
                return found;
            }
            Access::Discovered(footprint) if !footprint.may_scan(range) => {
                if let Some((part, _)) = range.split_by(&footprint.ranges, direction) {
                    let found = self.entries(&part, limit, direction)?;
                    if found.len() == limit {
                        return Ok(found);
                    }
                }
            }
            _ => {}
        }
        self.check(Touch::Scans(range))?;
        self.entries(range, limit, direction)
    }

    fn entries(&mut self, range: &KeyRange, limit: usize, direction: Direction) -> Result<Vec<(Key, Value)>, Abort> {
        let found = self.writes.scan(&mut self.view, self.rules, (range, limit, direction));
        found.map_err(|abort| self.fail(abort))
    }

    /// The part of `range` to note for a scan that has ended at `last`; `None` for all of it. It
    /// has some further rows, because others may remove the first ones before the transaction runs.
    fn part_with_margin(&self, range: &KeyRange, last: &Key, direction: Direction) -> Option<KeyRange> {
        const MARGIN: Portion = Portion {
            entries: 128,
            bytes: 64 << 10,
        };
        let passed = range.through(last, direction);
        if matches!(&self.access, Access::Noted(found) if found.may_scan(&passed)) {
            return Some(passed);
        }
        let rest = Some(range.beyond(last, direction).of_users()).filter(|rest| !rest.is_empty())?;
        let further = self.view.view.scan(&rest, MARGIN, direction);
        let (last, _) = further.last().filter(|_| MARGIN.is_filled_by(&further))?;
        // A bound of a footprint may be no longer than a key.
        (last.as_bytes().len() < KEY_BYTES_MAX).then(|| range.through(last, direction))
    }

    /// Writes `value` to `key`.
    ///
    /// # Errors
    ///
    /// The footprint does not declare `key` as written, the value has more than
    /// [`VALUE_BYTES_MAX`] bytes, or `key` belongs to an index or to a table that has one.
    pub fn put(&mut self, key: &Key, value: Value) -> Result<(), Abort> {
        self.put_by(Writer::Raw, key, value)
    }

    /// The same for a table's own code, which keeps the indexes.
    pub(crate) fn put_in_table(&mut self, key: &Key, value: Value) -> Result<(), Abort> {
        self.put_by(Writer::Table, key, value)
    }

    #[inline]
    fn put_by(&mut self, writer: Writer, key: &Key, value: Value) -> Result<(), Abort> {
        let bytes = value.as_bytes().len();
        if bytes > VALUE_BYTES_MAX {
            return Err(self.too_large(key, bytes));
        }
        self.write(writer, key, Some(value))
    }

    /// Removes `key`.
    ///
    /// # Errors
    ///
    /// The footprint does not declare `key` as written, or `key` belongs to an index or to a table
    /// that has one.
    pub fn delete(&mut self, key: &Key) -> Result<(), Abort> {
        self.write(Writer::Raw, key, None)
    }

    /// The same for a table's own code, which keeps the indexes.
    pub(crate) fn delete_in_table(&mut self, key: &Key) -> Result<(), Abort> {
        self.write(Writer::Table, key, None)
    }

    /// Combines `operand` with the value at `key`, and writes the result.
    ///
    /// # Errors
    ///
    /// The same as for [`put`](Evaluation::put). Or the stored value or the operand is not of the
    /// operator's type, or a sum overflows.
    pub fn merge(&mut self, key: &Key, operator: Operator, operand: &Value) -> Result<(), Abort> {
        self.merge_by(Writer::Raw, key, operator, operand)
    }

    /// The same for a table of numbers, which has no indexes.
    pub(crate) fn merge_in_table(&mut self, key: &Key, operator: Operator, operand: &Value) -> Result<(), Abort> {
        self.merge_by(Writer::Table, key, operator, operand)
    }

    fn merge_by(&mut self, writer: Writer, key: &Key, operator: Operator, operand: &Value) -> Result<(), Abort> {
        self.check(Touch::Writes(key))?;
        let stored = self.get(key)?;
        let both = operand.as_bytes().len() + stored.as_ref().map_or(0, |stored| stored.as_bytes().len());
        self.charge(operator.cost_per_byte() * both)?;
        match operator.apply(stored.as_ref(), operand) {
            Ok(merged) => self.put_by(writer, key, merged),
            Err(OperatorError::TooLarge { bytes }) => Err(self.too_large(key, bytes)),
            Err(error) => Err(Abort::Malformed(format!(
                "{operator} at {key} by thunk {}: {error}",
                self.thunk
            ))),
        }
    }

    /// The value at `key`, decoded from the encoding of [`put_as`](Evaluation::put_as).
    ///
    /// # Errors
    ///
    /// The same as for [`get`](Evaluation::get), or the stored value is of another type.
    pub fn get_as<T: serde::de::DeserializeOwned>(&mut self, key: &Key) -> Result<Option<T>, Abort> {
        let Some(value) = self.get(key)? else { return Ok(None) };
        codec::decode_value(&value)
            .map(Some)
            .map_err(|error| other_type(key, &error))
    }

    /// Encodes `value` with the names of its fields and variants, and writes it to `key`.
    ///
    /// # Errors
    ///
    /// The same as for [`put`](Evaluation::put), or [`Abort::Malformed`] if `key` belongs to a
    /// registered table or the value could not be read back.
    pub fn put_as<T: serde::Serialize + serde::de::DeserializeOwned>(
        &mut self,
        key: &Key,
        value: &T,
    ) -> Result<(), Abort> {
        let value = self.encoded(key, codec::encode_raw(value))?;
        self.put_by(Writer::Encoding, key, value)
    }

    /// The encoding of the value for `key`, or the abort for the lack of one.
    #[inline]
    pub(crate) fn encoded<T>(&mut self, key: &Key, encoded: Result<T, EncodeError>) -> Result<T, Abort> {
        match encoded {
            Ok(value) => Ok(value),
            Err(EncodeError::Oversized { bytes, .. }) => Err(self.too_large(key, bytes)),
            Err(error) => Err(Abort::Malformed(format!("the value for {key}: {error}"))),
        }
    }

    /// Evaluates another thunk within this transaction. If it aborts, its writes are undone, and
    /// the calling thunk may continue. The nested thunk need not be registered, because it is part
    /// of the code of the thunk that calls it.
    ///
    /// The nested thunk may touch what the *outer* transaction declares. Any other access aborts
    /// the whole transaction.
    ///
    /// # Errors
    ///
    /// The nested thunk aborts or panics, or there are already [`CALLS_NESTED_MAX`] nested calls.
    /// Too many nested calls abort the whole transaction.
    pub fn call<T: Thunk>(&mut self, nested: &T) -> Result<T::Output, Abort> {
        let thunk = ThunkId::of::<T>();
        if self.calls == CALLS_NESTED_MAX {
            let limit = CALLS_NESTED_MAX as u64;
            return Err(self.fail(Abort::TooDeep { thunk, limit }));
        }
        self.charge(ACCESS_COST)?;
        let savepoint = self.undo.len();
        let calls = self.calls;
        let outer = std::mem::replace(&mut self.thunk, thunk);
        self.calls = calls + 1;
        let result = catch(|| nested.evaluate(self));
        self.calls = calls;
        let nested = std::mem::replace(&mut self.thunk, outer);
        let result = result.unwrap_or_else(|message| {
            let thunk = nested;
            Err(Abort::Panicked { thunk, message })
        });
        if result.is_err() {
            self.roll_back(savepoint);
        }
        if calls == 0 {
            self.undo.clear();
        }
        result
    }

    /// Restores everything that nested thunks have overwritten since `savepoint`.
    fn roll_back(&mut self, savepoint: usize) {
        self.recent.get_mut().forget_indexes();
        for (key, before) in self.undo.drain(savepoint..).rev() {
            self.writes.undo(key, before);
        }
    }

    /// Whether this record is evaluated as the release before did.
    #[inline]
    pub(crate) fn is_bare(&self) -> bool {
        self.rules == Rules::Bare
    }

    /// Whether an output that cannot be read by position is encoded like a row, and does not abort.
    pub(super) fn has_outputs_like_rows(&self) -> bool {
        self.rules >= Rules::Level6
    }

    /// Whether the thunk may write `key`. Unlike an access, asking does not abort the transaction.
    pub(crate) fn may_write(&self, key: &Key) -> bool {
        match &self.access {
            Access::Declared(footprint) | Access::Discovered(footprint) => footprint.may_write(key),
            Access::Within(ranges, _) => ranges.iter().any(|allowed| allowed.contains(key)),
            Access::Noted(_) => true,
            Access::Reading => false,
        }
    }

    pub(super) fn has_actions(&self) -> bool {
        self.rules >= Rules::Level5
    }

    /// Whether leases can be short, attempts are counted, and an unknown outcome keeps its action.
    pub(crate) fn has_short_leases(&self) -> bool {
        self.rules >= Rules::Level6
    }

    /// Whether the database has groups.
    pub(crate) fn has_groups(&self) -> bool {
        self.view.view.has_groups()
    }

    /// Raises the cost limit of this evaluation by so many bytes.
    pub(crate) fn raise_cost_limit(&mut self, bytes: u64) {
        self.view.limit += bytes;
    }

    /// The group that owns `key`, if there are groups.
    pub(crate) fn owner(&self, key: &Key) -> Option<GroupId> {
        self.view.view.owner(key)
    }

    pub(crate) fn announce(&self, keys: &[Key]) {
        self.view.view.announce(keys);
    }

    /// The group in which the transaction is open.
    fn group(&self) -> Option<GroupId> {
        match self.access {
            Access::Within(_, group) => group,
            _ => None,
        }
    }

    /// Whether the thunk may read any key, at worst at the price of another attempt.
    pub(crate) fn has_discovered(&self) -> bool {
        matches!(self.access, Access::Discovered(_))
    }

    /// Does something, unless it needs a key that was not discovered. Then its writes are undone,
    /// the transaction goes on, and this returns `false`.
    pub(crate) fn unless_missed(&mut self, work: impl FnOnce(&mut Self) -> Result<(), Abort>) -> Result<bool, Abort> {
        let (savepoint, calls, was_sound) = (self.undo.len(), self.calls, self.fault.is_none());
        self.calls = calls + 1;
        let result = work(self);
        self.calls = calls;
        let is_miss = |fault: &mut Abort| was_sound && matches!(fault, Abort::Undeclared { .. });
        let has_missed = self.fault.take_if(is_miss).is_some();
        if has_missed {
            self.roll_back(savepoint);
        }
        if calls == 0 {
            self.undo.clear();
        }
        if has_missed { Ok(false) } else { result.map(|()| true) }
    }

    /// A row of the catalog, at no cost. All later transactions wait for its writers.
    pub(crate) fn catalog(&self, key: &Key) -> Option<Value> {
        self.writes
            .get(key)
            .cloned()
            .unwrap_or_else(|| self.view.view.catalog(key))
    }

    /// The value at `key`, at no cost and whatever the thunk has declared. So `key` must be one
    /// that it may write.
    pub(crate) fn peek(&self, key: &Key) -> Option<Value> {
        match self.writes.get(key) {
            Some(written) => written.clone().filter(|value| !self.hides(key, value)),
            None => match self.last_read.iter().flatten().find(|(read, _)| read == key) {
                Some((_, found)) => found.clone(),
                None => self.view.peek(key).map(|found| found.value),
            },
        }
    }

    /// What this transaction has written at `key`, if anything: a value, or `None` for a deletion.
    pub(crate) fn written(&self, key: &Key) -> Option<&Option<Value>> {
        self.writes.get(key)
    }

    /// The keys of `range` that this transaction has written, and whether each has a value.
    pub(crate) fn written_within(&mut self, range: &KeyRange) -> Result<BTreeMap<Key, bool>, Abort> {
        let written = self.writes.keys_within(range);
        self.charge(ENTRY_COST * written.len())?;
        Ok(written)
    }

    /// The value that a write of `key` would replace, at no cost; `None` if it is not allowed.
    pub(crate) fn replaced(&mut self, key: &Key) -> Result<Option<Value>, Abort> {
        // The value may keep the thunk from the write, and groups show only the keys that were
        // found.
        if self.has_groups() && !self.is_bare() {
            self.check(Touch::Writes(key))?;
        }
        Ok(self.may_write(key).then(|| self.peek(key)).flatten())
    }

    /// Does something that sees expired values too.
    pub(crate) fn with_expired<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let live = self.view.view;
        (self.view.view, self.last_read) = (live.with_expired().unwrap_or(live), [None, None]);
        // Expired values that a scan finds here must not answer later reads.
        let keeps_scans = std::mem::replace(&mut self.view.keeps_scans, false);
        let result = work(self);
        self.view.keeps_scans = keeps_scans;
        (self.view.view, self.last_read) = (live, [None, None]);
        result
    }

    fn hides(&self, key: &Key, value: &Value) -> bool {
        is_hidden(self.rules, key, value, self.now.hlc) && self.view.view.with_expired().is_some()
    }

    /// Fails unless this is an open transaction, or the dry run of one.
    pub(crate) fn check_open(&mut self, doing: &str) -> Result<(), Abort> {
        if !self.is_bare() && !matches!(self.access, Access::Declared(_)) {
            return Ok(());
        }
        let text = format!(
            "thunk {} {doing}, which only an open transaction can: it must declare no keys, and the database must \
             have no member or client of an earlier release",
            self.thunk
        );
        Err(self.fail(Abort::Malformed(text)))
    }

    /// The keys that were noted, if any. A written key is not also listed as read.
    pub(super) fn take_found(&mut self) -> Footprint {
        let Access::Noted(found) = &mut self.access else {
            return Footprint::new();
        };
        let mut found = std::mem::take(found);
        found.reads.retain(|key| found.writes.binary_search(key).is_err());
        found
    }

    /// Ends the evaluation, and returns the writes.
    ///
    /// # Errors
    ///
    /// A fault aborts the transaction, whatever the thunk returned.
    pub fn finish(mut self) -> Result<BTreeMap<Key, Option<Value>>, Abort> {
        self.take_writes().map(BTreeMap::from)
    }

    /// The same without moving the evaluation, which is large.
    pub(super) fn take_writes(&mut self) -> Result<WriteSet, Abort> {
        match self.fault.take() {
            Some(fault) => Err(fault),
            None => Ok(self.writes.take_entries()),
        }
    }

    /// The bytes that the evaluation has touched so far.
    pub(crate) fn cost(&self) -> u64 {
        self.view.cost()
    }

    /// Takes back what was counted since the [cost](Self::cost) was `before`.
    pub(crate) fn refund_since(&mut self, before: u64) {
        self.view.refund(before);
    }

    /// Does something whose cost does not count afterwards.
    pub(crate) fn free_of_charge<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.cost();
        let result = work(self);
        self.view.refund(before);
        result
    }

    /// Counts `bytes` more touched bytes. If there are too many, it returns an error, and the
    /// transaction aborts whatever the thunk returns.
    #[inline]
    pub(super) fn charge(&mut self, bytes: usize) -> Result<(), Abort> {
        self.view.charge(bytes).map_err(|abort| self.fail(abort))
    }

    #[inline(always)]
    fn stored(&mut self, key: &Key) -> Result<Option<Versioned>, Abort> {
        self.view.get(key).map_err(|abort| self.fail(abort))
    }

    fn write(&mut self, writer: Writer, key: &Key, value: Option<Value>) -> Result<(), Abort> {
        self.check(Touch::Writes(key))?;
        let deletes_failure = || value.is_none() && self.rules >= Rules::Level5 && super::job::failures().contains(key);
        if protected::is_protected(key) && self.rules >= Rules::Level4 && !self.is_privileged && !deletes_failure() {
            return Err(self.fail(Abort::Refused(protected::protection(&self.thunk, key))));
        }
        if writer != Writer::Table {
            self.check_raw_write(writer, key)?;
        }
        if value.is_some() {
            self.await_deletion(key.as_bytes())?;
        }
        self.keep_history(writer, key, value.as_ref())?;
        self.write_unchecked(key, value)
    }

    /// Makes the call wait if `delete_later` has yet to pass this key, and would delete its value.
    #[inline]
    pub(crate) fn await_deletion(&mut self, key: &[u8]) -> Result<(), Abort> {
        if self.rules < Rules::Level7 || self.is_privileged || self.recent.get_mut().has_no_deletions {
            return Ok(());
        }
        crate::table::deletion::await_pass(self, key).map_err(|abort| self.fail(abort))
    }

    /// A row of the catalog as it was before this transaction, at no cost.
    pub(crate) fn stored_catalog(&self, key: &Key) -> Option<Value> {
        self.view.view.catalog(key)
    }

    /// Does something with or without the right to write protected keys.
    pub(crate) fn with_privilege<T>(&mut self, is_privileged: bool, work: impl FnOnce(&mut Self) -> T) -> T {
        let before = std::mem::replace(&mut self.is_privileged, is_privileged);
        let result = work(self);
        self.is_privileged = before;
        result
    }

    /// Writes a key that goes with one that the thunk may write, and lies in the same group.
    #[inline]
    pub(super) fn write_unchecked(&mut self, key: &Key, mut value: Option<Value>) -> Result<(), Abort> {
        if let Some(value) = &mut value {
            value.detach();
        }
        let bytes = value.as_ref().map_or(0, |value| value.as_bytes().len());
        self.charge(ACCESS_COST + key.as_bytes().len() + bytes)?;
        if key.as_bytes().starts_with(INDEXES_PREFIX) {
            self.recent.get_mut().forget_indexes();
            self.raw_allowed = None;
        }
        let mut written = key.clone();
        written.detach();
        if self.calls > 0 {
            let before = self.writes.insert(written, value);
            self.undo.push((key.clone(), before));
        } else {
            self.writes.put(written, value);
        }
        Ok(())
    }

    fn too_large(&mut self, key: &Key, bytes: usize) -> Abort {
        self.fail(Abort::TooLarge {
            what: format!("the value for {key}"),
            bytes: bytes as u64,
            limit: VALUE_BYTES_MAX as u64,
        })
    }

    #[cold]
    pub(crate) fn fail(&mut self, abort: Abort) -> Abort {
        self.fault.get_or_insert(abort).clone()
    }
}

/// The abort of a thunk without declared keys that touches a key of the system.
pub(super) fn system_key(thunk: &ThunkId, key: &Key) -> Abort {
    Abort::Malformed(format!(
        "thunk {thunk} touches the key {key}, but keys that begin with \\xff\\xff are reserved for Plimsoll: use another key"
    ))
}

/// The abort for a stored value that is not of the type as which it is read.
pub fn other_type(key: &Key, error: &DecodeError) -> Abort {
    Abort::Malformed(format!(
        "the value at {key}: {error}; read it as the type that it was written as"
    ))
}
