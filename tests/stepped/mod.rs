//! Rows in memory, over which a test evaluates one transaction at a time by the rules of any level.
//! It stands for a database of an earlier release, or for one that has stopped between two batches.

#![allow(dead_code, reason = "each test program uses a part of it")]
#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;

use plimsoll::prelude::*;
use plimsoll::schedule::JOBS;
use plimsoll::table::Definition;
use plimsoll::table::catalog::{TABLES, TableState};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_core::codec::encode_value;
use plimsoll_core::record::Rules;
use plimsoll_core::table::name_in;
use plimsoll_core::table::own::OwnTable;
use plimsoll_core::thunk::administer::Administer;
use plimsoll_core::thunk::protected::is_protected;
use plimsoll_core::thunk::{Keys, Order, Portion, Registry, Submitted, View};
use plimsoll_core::transaction::{Outcome, ThunkId, Transaction, Versioned};
use plimsoll_engine::client::admit_submitted;

#[derive(Clone)]
pub(crate) struct Stepped {
    /// 3 for 0.2.0, 4 for 0.3.0, 5 for 0.4.0 and 6 for 0.5.0.
    pub(crate) level: u32,
    pub(crate) rows: BTreeMap<Key, Value>,
    tables: BTreeMap<&'static str, Definition>,
    /// The keys that committed transactions have read or written, once for each time.
    read: Vec<Key>,
    written: Vec<Key>,
    /// How many keys each range deletion has removed.
    pub(crate) range_deletions: Vec<usize>,
    /// The cost of the last transaction, whether it has committed or not.
    pub(crate) cost: u64,
}

impl Stepped {
    pub(crate) fn at(level: u32) -> Self {
        Self {
            level,
            rows: BTreeMap::new(),
            tables: BTreeMap::new(),
            read: Vec::new(),
            written: Vec::new(),
            range_deletions: Vec::new(),
            cost: 0,
        }
    }

    /// Deploys a table, and returns how many keys of the table or index `name` that has read and
    /// written.
    pub(crate) fn deploy_counting(&mut self, table: &Definition, name: &str) -> [usize; 2] {
        self.read.clear();
        self.written.clear();
        self.deploy(table).unwrap();
        let is_counted = |key: &&Key| name_in(key.as_bytes()) == Some(name);
        [&self.read, &self.written].map(|keys| keys.iter().filter(is_counted).count())
    }

    pub(crate) fn call<T: Thunk>(&mut self, thunk: &T) -> Result<(), String> {
        let mut registry = Registry::with_builtins();
        for table in self.tables.values() {
            registry.table(table.clone()).unwrap();
        }
        if !registry.contains(&ThunkId::of::<T>()) {
            registry.register::<T>().unwrap();
        }
        self.evaluate(&registry, ThunkId::of::<T>(), encode_value(thunk).unwrap())
    }

    /// Enters a table into the catalog, with the first batch of its build.
    pub(crate) fn declare(&mut self, table: &Definition) -> Result<(), String> {
        self.maintain(table, Value::default())?;
        self.tables.insert(table.name(), table.clone());
        Ok(())
    }

    pub(crate) fn batch(&mut self, table: &Definition) {
        self.maintain(table, encode_value(&true).unwrap()).unwrap();
    }

    /// Declares a table, and runs its build and migrations to the end.
    pub(crate) fn deploy(&mut self, table: &Definition) -> Result<(), String> {
        self.declare(table)?;
        while !self.state(table).is_settled() {
            self.batch(table);
        }
        self.state(table).problems.pop().map_or(Ok(()), Err)
    }

    /// Runs one job of a built-in thunk, and returns whether there was one. One that fails stays.
    pub(crate) fn run_job<T: Thunk>(&mut self) -> Result<bool, String> {
        let mut jobs = self.rows.iter().flat_map(|(key, value)| JOBS.decode_row(key, value));
        let Some((id, job)) = jobs.find(|(_, job)| job.name == T::NAME) else {
            return Ok(false);
        };
        self.evaluate(&Registry::with_builtins(), ThunkId::of::<T>(), job.arguments)?;
        self.rows.remove(&JOBS.key(id));
        Ok(true)
    }

    pub(crate) fn state(&self, table: &Definition) -> TableState {
        let key = TABLES.key(table.name());
        TABLES.decode_value(&key, &self.rows[&key]).unwrap()
    }

    /// Copies the rows and the catalog into a real database.
    pub(crate) async fn load_into(&self, database: &Plimsoll) {
        let (own, rows): (Vec<_>, Vec<_>) = self.rows.clone().into_iter().partition(|(key, _)| is_protected(key));
        let rows = rows.into_iter().map(|(key, value)| (key, Some(value))).collect();
        database.submit(&Administer::Load(rows)).await.unwrap();
        let own = own.into_iter().map(|(key, value)| (key, Some(value))).collect();
        database.submit(&Administer::Load(own)).await.unwrap();
    }

    fn maintain(&mut self, table: &Definition, arguments: Value) -> Result<(), String> {
        let former = OwnTable {
            table,
            build: 0,
            program: 0,
        }
        .former_thunk();
        let thunk = if self.level > 3 { table.thunk() } else { former };
        self.evaluate(
            Registry::with_builtins()
                .table(table.clone())
                .map_err(|error| error.to_string())?,
            thunk,
            arguments,
        )
    }

    fn evaluate(&mut self, registry: &Registry, thunk: ThunkId, arguments: Value) -> Result<(), String> {
        let call = match Order::is_given_by(&thunk) {
            true => Submitted::bare(thunk, arguments),
            false => Submitted::new(thunk, arguments, Keys::Declared),
        };
        let mut record = admit_submitted(registry, Plimsoll::new_id(), call).unwrap();
        stamp_as_of(self.level, &mut record);
        // A real database does not go on with a build before it declares the table again.
        let now = Timestamp::last_at(Hlc::from_unix_millis(4_102_444_800_000));
        let view = Recording {
            stepped: self,
            read: RefCell::default(),
        };
        let (effects, _) = registry.try_out(&record, now, &view).unwrap();
        let read = view.read.into_inner();
        self.cost = effects.cost;
        if let Outcome::Aborted(abort) = effects.outcome {
            return Err(abort.to_string());
        }
        self.read.extend(read);
        for (key, value) in effects.writes {
            if let Some(Order::Delete(ranges)) = value.as_ref().and_then(|value| Order::of(&key, value)) {
                let before = self.rows.len();
                self.rows
                    .retain(|key, _| !ranges.iter().any(|range| range.contains(key)));
                self.range_deletions.push(before - self.rows.len());
                continue;
            }
            self.written.push(key.clone());
            match value {
                Some(value) => self.rows.insert(key, value),
                None => self.rows.remove(&key),
            };
        }
        Ok(())
    }
}

/// Gives a record the rules that a coordinator at this level did.
pub(crate) fn stamp_as_of(level: u32, record: &mut Transaction) {
    record.header.rules = match level {
        3 => Rules::Level3,
        4 => Rules::Level4,
        5 => Rules::Level5,
        6 => Rules::Level6,
        7 => Rules::Level7,
        _ => panic!("level {level} has no rules of its own"),
    };
}

/// Notes the keys whose values it hands out.
struct Recording<'a> {
    stepped: &'a Stepped,
    read: RefCell<Vec<Key>>,
}

impl View for Recording<'_> {
    fn get(&self, key: &Key) -> Option<Versioned> {
        let found = self.stepped.get(key)?;
        self.read.borrow_mut().push(key.clone());
        Some(found)
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        let found = self.stepped.scan(range, portion, direction);
        self.read.borrow_mut().extend(found.iter().map(|(key, _)| key.clone()));
        found
    }
}

impl View for Stepped {
    fn get(&self, key: &Key) -> Option<Versioned> {
        let (timestamp, value) = (Timestamp::last_at(Hlc::ZERO), self.rows.get(key)?.clone());
        Some(Versioned { timestamp, value })
    }

    fn scan(&self, range: &KeyRange, portion: Portion, direction: Direction) -> Vec<(Key, Versioned)> {
        let end = range.end().map_or(Bound::Unbounded, Bound::Excluded);
        let mut keys = self
            .rows
            .range::<Key, _>((Bound::Included(range.start()), end))
            .map(|(key, _)| key);
        let next = || match direction {
            Direction::Forward => keys.next(),
            Direction::Backward => keys.next_back(),
        };
        let found = std::iter::from_fn(next).take(portion.entries);
        found.map(|key| (key.clone(), self.get(key).unwrap())).collect()
    }
}
