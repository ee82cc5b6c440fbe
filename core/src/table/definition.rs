//! A table as a program registers it, and its comparison with the catalog.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

use super::catalog::{IndexState, MigrationState, TableState};
use super::entries::Index;
use super::{Indexing, KeyType, RowError, Table, TableKey};
use crate::codec::{self, DecodeError};
use crate::key::{Key, Value};
use crate::limits::THUNK_NAME_BYTES_MAX;
use crate::thunk::job::MAINTENANCE_PREFIX;
use crate::thunk::{Evaluation, Registry, RegistryError, catch};
use crate::transaction::{Abort, ThunkId};

/// Bytes of the samples of one type that the catalog keeps.
const SAMPLES_BYTES_MAX: usize = 32 << 10;

/// Does something with one stored row.
pub(super) type ForRow = Arc<dyn Fn(&mut Evaluation<'_>, &Key, &Value) -> Result<(), Abort> + Send + Sync>;

/// A table with its migrations, ready to be registered. Any table converts into one.
#[derive(Clone)]
pub struct Definition {
    pub(super) name: &'static str,
    pub(super) declared: &'static [Index],
    pub(super) migrations: Vec<(&'static str, ForRow)>,
    pub(super) rows: Arc<dyn Rows>,
    key_type: Vec<u8>,
    pub(super) samples: Vec<Value>,
}

/// The rows of a table, without their types.
pub(super) trait Rows: Send + Sync {
    fn has_rule(&self) -> bool;
    /// Whether the table reads this value, and whether it has exactly its present type.
    fn reads(&self, value: &Value) -> Result<bool, DecodeError>;
    fn check(&self, row: &Key, value: &Value) -> Result<(), RowError>;
    /// Writes a row again in its present type, with the entries that it should have.
    fn refresh(&self, evaluation: &mut Evaluation<'_>, row: &Key, value: &Value) -> Result<(), Abort>;
}

impl<K, V, I> Rows for Table<K, V, I>
where
    K: TableKey,
    V: Serialize + DeserializeOwned,
    I: Indexing<K, V> + Send + Sync,
{
    fn has_rule(&self) -> bool {
        self.has_rule()
    }

    fn reads(&self, value: &Value) -> Result<bool, DecodeError> {
        let present = self.encode_row(&self.convert(value)?);
        Ok(present.as_ref() == Ok(value))
    }

    fn check(&self, row: &Key, value: &Value) -> Result<(), RowError> {
        self.decode_row(row, value).map(drop)
    }

    fn refresh(&self, evaluation: &mut Evaluation<'_>, row: &Key, value: &Value) -> Result<(), Abort> {
        let (key, value) = self.decode_row(row, value)?;
        let encoded = evaluation.encoded(row, self.encode_row(&value))?;
        self.writer(evaluation)
            .repair(evaluation, row, encoded, self.entries(key.borrowed(), &value))
    }
}

impl<K, V, I> From<Table<K, V, I>> for Definition
where
    K: TableKey,
    V: Serialize + DeserializeOwned + 'static,
    I: Indexing<K, V> + Send + Sync + 'static,
{
    fn from(table: Table<K, V, I>) -> Self {
        let encoded = || {
            codec::samples::<V>()
                .iter()
                .filter_map(|sample| table.encode_row(sample).ok())
                .collect()
        };
        // The type's own code may not expect the values that it is given here.
        let (mut samples, mut bytes): (Vec<Value>, _) = (catch(encoded).unwrap_or_default(), 0);
        samples.dedup();
        samples.retain(|sample| {
            bytes += sample.as_bytes().len();
            bytes <= SAMPLES_BYTES_MAX
        });
        Self {
            name: table.name,
            declared: table.declared,
            migrations: Vec::new(),
            key_type: table.key_type(),
            samples,
            rows: Arc::new(table),
        }
    }
}

impl<K, V, I> Table<K, V, I>
where
    K: TableKey,
    V: Serialize + DeserializeOwned + 'static,
    I: Indexing<K, V> + Send + Sync + 'static,
{
    /// The table with migrations, to be registered. Each is a name and a step. The database runs
    /// each step once over all rows, in this order and in batches, and records its name.
    ///
    /// A step is part of a transaction, so it must be deterministic. It may read and write any
    /// table. If it fails, its batch has no effect, and is tried again when the database is next
    /// opened.
    pub fn migrating<const N: usize>(self, migrations: [(&'static str, Migration<K, V>); N]) -> Definition {
        let erased = |(name, step): (&'static str, Migration<K, V>)| -> (&'static str, ForRow) {
            let step = move |evaluation: &mut Evaluation<'_>, row: &Key, value: &Value| {
                let (key, value) = self.decode_row(row, value)?;
                step(evaluation, key, value)
            };
            (name, Arc::new(step))
        };
        Definition {
            migrations: migrations.map(erased).into(),
            ..self.into()
        }
    }
}

/// One step of a migration, for one row.
pub type Migration<K, V> = fn(&mut Evaluation<'_>, K, V) -> Result<(), Abort>;

impl fmt::Debug for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Definition").field(&self.name).finish()
    }
}

impl Definition {
    /// The name of the table.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The type of its keys.
    #[doc(hidden)]
    pub fn key_type(&self) -> KeyType<'_> {
        KeyType(&self.key_type)
    }

    /// The thunk that maintains the table. A cluster takes it only once every member has the same
    /// definition, since the version is a hash of that.
    #[doc(hidden)]
    pub fn thunk(&self) -> ThunkId {
        let indexes: Vec<_> = self
            .declared
            .iter()
            .map(|index| (index.name, index.version, index.is_retired))
            .collect();
        let migrations: Vec<_> = self.migrations.iter().map(|(name, _)| *name).collect();
        let mut bytes = Vec::new();
        codec::encode_plain(
            &(self.name, &self.key_type, &self.samples, indexes, migrations),
            &mut bytes,
        );
        let mut name = format!("{MAINTENANCE_PREFIX}{}", self.name);
        name.truncate(THUNK_NAME_BYTES_MAX);
        ThunkId {
            name: name.into(),
            version: xxh3_64(&bytes) as u32,
        }
    }

    /// Whether the catalog has this very definition.
    #[doc(hidden)]
    pub fn is_entered_as(&self, state: &TableState) -> bool {
        state.definition == self.thunk().version
    }

    /// Fails if a stored row is not one of this table.
    pub(super) fn check_row(&self, row: &Key, value: &Value) -> Result<(), String> {
        self.rows.check(row, value).map_err(|error| error.to_string())
    }

    /// The state of the table under this definition, with the work that is then to do. `stored` is
    /// what the catalog has. The error says why the change is unsafe.
    #[doc(hidden)]
    pub fn applied_to(&self, stored: Option<TableState>) -> Result<TableState, String> {
        let (table, own) = (self.name, KeyType(&self.key_type));
        let is_new = stored.is_none();
        let mut state = stored.unwrap_or_default();
        if !is_new && !own.may_be(KeyType(&state.key_description)) {
            let (stored, own) = (state.key_type, own.to_string());
            return Err(RowError::KeyType { table, stored, own }.to_string());
        }
        let mut is_changed = false;
        for sample in &state.samples {
            let read = catch(|| self.rows.reads(sample)).unwrap_or(Ok(false));
            is_changed |= !read.map_err(|error| {
                format!(
                    "the rows of table {table} cannot be read as its new type: {error}; give a new field a default, keep an \
                     old name as an alias, or convert from the earlier type with `evolved_from`"
                )
            })?;
        }
        if is_changed && !state.is_described {
            return Err(format!(
                "table {table} has rows of an earlier release that are still read by position; run the program with the \
                 earlier type until the table is built without problems"
            ));
        }
        let wanted = || self.declared.iter().filter(|index| !index.is_retired);
        let (kept, gone): (Vec<_>, Vec<_>) = state
            .indexes
            .drain(..)
            .partition(|known| wanted().any(|index| known.is(index)));
        let index_state = |index: &Index| IndexState {
            name: index.name.to_owned(),
            version: index.version,
            is_ready: kept.iter().any(|known| known.is(index) && known.is_ready),
        };
        state.indexes = wanted().map(index_state).collect();
        let unready = state
            .indexes
            .iter()
            .filter(|index| !index.is_ready)
            .map(|index| index.name.clone());
        let retired = self
            .declared
            .iter()
            .filter(|index| is_new && index.is_retired)
            .map(|index| index.name.to_owned());
        state
            .to_clean
            .extend(gone.into_iter().map(|index| index.name).chain(unready).chain(retired));
        state.to_clean.sort_unstable();
        state.to_clean.dedup();
        let definition = self.thunk().version;
        let goes_on = state.definition == definition && state.building.is_some();
        if !goes_on && (is_changed || !state.is_described || !state.to_clean.is_empty() || !state.problems.is_empty()) {
            (state.building, state.next, state.is_cleaning) = (Some(0), None, false);
            state.problems.clear();
        }
        let new_samples: Vec<_> = self
            .samples
            .iter()
            .filter(|sample| !state.samples.contains(sample))
            .cloned()
            .collect();
        state.samples.extend(new_samples);
        // A migration that the program has dropped before its end never will end.
        state
            .migrations
            .retain(|known| known.is_done || self.migrations.iter().any(|(name, _)| known.name == *name));
        for (name, _) in &self.migrations {
            if state.migrations.iter().all(|known| known.name != *name) {
                let name = (*name).to_owned();
                state.migrations.push(MigrationState {
                    name,
                    rows: 0,
                    is_done: false,
                    next: None,
                });
            }
        }
        (state.key_type, state.key_description, state.definition) =
            (own.to_string(), self.key_type.clone(), definition);
        Ok(state)
    }
}

impl Registry {
    /// Adds a table. A database that is opened with the registry compares the table with its
    /// catalog, refuses unsafe changes, and builds indexes and runs migrations in the background.
    ///
    /// # Errors
    ///
    /// The table is registered already, or has indexes that it does not
    /// [declare](Table::declaring).
    pub fn table(&mut self, table: impl Into<Definition>) -> Result<&mut Self, RegistryError> {
        let table = table.into();
        let mut names: Vec<_> = table
            .declared
            .iter()
            .map(|index| index.name)
            .chain([table.name])
            .collect();
        names.sort_unstable();
        let why = if table.rows.has_rule() && table.declared.is_empty() {
            "it has indexes; name them with `declaring`"
        } else if names.windows(2).any(|pair| pair[0] == pair[1]) {
            "the table and each of its indexes need a name of their own"
        } else {
            return self.add_table(Arc::new(table));
        };
        Err(RegistryError::Table {
            table: table.name,
            why: why.to_owned(),
        })
    }

    /// The registered tables.
    #[doc(hidden)]
    pub fn tables(&self) -> impl Iterator<Item = &Definition> {
        self.maintained().filter_map(|table| (table as &dyn Any).downcast_ref())
    }
}
