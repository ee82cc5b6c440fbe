//! A table as a program registers it.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

use super::audit::Rows;
use super::entries::{Index, IndexEntries, Kind};
use super::index_rules::IndexRules;
use super::partition::Component;
use super::row_key::RowKey;
use super::schema::{Types, Variants};
use super::{Indexing, KeyEnums, KeyType, Table, TableKey};
use crate::codec::value::sample::notated_outline_of;
use crate::codec::{self, Numbers, Outline, Samples};
use crate::key::{Key, Value};
use crate::limits::THUNK_NAME_BYTES_MAX;
use crate::maps::IntoMap;
use crate::record::Rules;
use crate::thunk::job::MAINTENANCE_PREFIX;
use crate::thunk::schema::probe::{Probed, probed};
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
    /// The names of the types of its keys and values.
    type_names: &'static str,
    pub(crate) declared: &'static [Index],
    pub(super) migrations: Vec<(&'static str, ForRow)>,
    /// Whether no call waits for the migrations.
    pub(super) is_online: bool,
    /// For how many seconds its changes are kept; 0 without history.
    pub(super) history_s: u32,
    pub(super) rows: Arc<dyn Rows>,
    pub(crate) row_type: Probed,
    pub(super) key_type: Vec<u8>,
    #[doc(hidden)]
    pub partition: Option<Component>,
    pub(super) types: Types,
    /// Its thunks do not depend on this, because logs name those.
    pub(super) row_key: Option<RowKey>,
    pub(super) variants: Variants,
    /// Its thunks do not depend on the rules of fields, because logs name those.
    pub(super) rules: IndexRules,
    /// Whether a function of the program gives the entries, which may be edited unseen.
    pub(super) has_handwritten_rule: bool,
    /// The outline of each earlier type. Its thunks do not depend on them, because logs name those.
    pub(super) earlier_outlines: Vec<u64>,
    /// Whether the rows' type may change without a change of its outline.
    pub(super) is_opaque: bool,
    /// If only dates, times and decimals make it opaque: the hash of its whole outline.
    pub(super) notated_outline: Option<u64>,
    pub(super) samples: Vec<Value>,
    /// The same samples as level 3 encodes them.
    pub(super) former_samples: Vec<Value>,
    pub(super) sample: Sample,
}

/// Makes values of the rows' type, in which the named fields are `None`.
type Sample = fn(Numbers, &[String]) -> Samples;

impl<K, V, I> From<Table<K, V, I>> for Definition
where
    K: TableKey,
    V: Serialize + DeserializeOwned + 'static,
    I: Indexing<K, V> + Send + Sync + 'static,
{
    fn from(table: Table<K, V, I>) -> Self {
        let typed = Typed {
            type_names: std::any::type_name::<(K, V)>(),
            declared: table.declared,
            key_fields: table.key_fields,
            key_enums: table.key_enums,
            has_handwritten_rule: I::HAS_ENTRIES,
            row_key: RowKey::of(table.key_row_fields, table.row_fields),
            partition: table.partition,
            row_type: probed::<V>(),
            sample: codec::sample_with::<V>,
            notated_outline: notated_outline_of::<V>,
        };
        Self {
            history_s: table.history_s,
            ..Self::of(&typed, Arc::new(table))
        }
    }
}

/// What a definition needs of a table's types, besides its [`Rows`].
struct Typed {
    type_names: &'static str,
    declared: &'static [Index],
    key_fields: fn(&mut Vec<&'static str>),
    key_enums: fn(&mut KeyEnums),
    has_handwritten_rule: bool,
    row_key: Option<RowKey>,
    partition: Option<fn() -> Component>,
    row_type: Probed,
    sample: Sample,
    notated_outline: fn() -> Outline,
}

impl Definition {
    fn of(typed: &Typed, rows: Arc<dyn Rows>) -> Self {
        // The ids of the table's thunks hash its samples, and logs name those ids.
        let _rules = codec::under(Rules::Level6);
        let table = rows.erased();
        // The type's own code may not expect the values that it is given here.
        let mut numbers = Numbers::SAFE;
        if table.types.has_earlier() {
            // Rows name their earlier types by the outlines that extreme numbers give.
            numbers = Numbers::Extreme;
            if cfg!(panic = "abort") {
                let name = table.types.table;
                eprintln!(
                    "plimsoll: trying the types of table {name} on extreme numbers, at which they must not panic"
                );
            }
        }
        let (values, outline) = catch(|| (typed.sample)(numbers, &[])).unwrap_or((
            Vec::new(),
            Outline {
                hash: 0,
                is_opaque: true,
            },
        ));
        let mut notated_outline = None;
        if outline.is_opaque
            && let Ok(whole) = catch(typed.notated_outline)
            && !whole.is_opaque
        {
            notated_outline = Some(whole.hash);
        }
        let samples = || {
            let encoded = values
                .iter()
                .filter_map(|sample| table.encode_unchecked(&**sample).ok());
            let (mut samples, mut bytes): (Vec<Value>, _) = (catch(|| encoded.collect()).unwrap_or_default(), 0);
            samples.dedup();
            samples.retain(|sample| {
                bytes += sample.as_bytes().len();
                bytes <= SAMPLES_BYTES_MAX
            });
            samples
        };
        let fields = |name: fn(&mut Vec<&'static str>)| collected(name).into_iter().map(str::to_owned).collect();
        let keys = |index: &Index| {
            (
                index.name.to_owned(),
                (collected(index.key_type), fields(index.key_fields)),
            )
        };
        let of_indexes = typed.declared.iter().map(|index| (index.name, index.key_enums));
        let variants = of_indexes
            .chain([(table.types.table, typed.key_enums)])
            .map(|(name, list)| (name.to_owned(), KeyEnums::of(list).variants()))
            .filter(|(_, variants)| !variants.is_empty());
        let earlier = || table.types.earlier.iter().flatten();
        let mut definition = Self {
            name: table.types.table,
            type_names: typed.type_names,
            declared: typed.declared,
            migrations: Vec::new(),
            is_online: false,
            history_s: 0,
            row_type: typed.row_type,
            key_type: collected(table.types.key_type),
            partition: typed.partition.map(|component| component()),
            types: Types {
                outline: (outline.hash, table.types.version),
                conversions: earlier().map(|older| older.version).collect(),
                key_fields: fields(typed.key_fields),
                index_keys: typed.declared.iter().map(keys).into_map(),
            },
            row_key: typed.row_key.clone(),
            variants: variants.into_map(),
            rules: IndexRules::default(),
            has_handwritten_rule: typed.has_handwritten_rule
                || typed.declared.iter().any(|index| index.derived.is_none()),
            earlier_outlines: earlier().map(|older| older.row_type.outline()).collect(),
            is_opaque: outline.is_opaque,
            notated_outline,
            samples: samples(),
            former_samples: {
                let _inexact = codec::inexactly();
                samples()
            },
            sample: typed.sample,
            rows,
        };
        definition.rules = definition.own_rules();
        definition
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
    /// registered table. The program's calls and queries wait until the migration has ended if they
    /// touch this table or one that a step has touched, unless it is [online](Definition::online).
    /// If a step fails, its batch has no effect, and is tried again when the database is next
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

pub(super) fn collected<T>(append: fn(&mut Vec<T>)) -> Vec<T> {
    let mut all = Vec::new();
    append(&mut all);
    all
}

/// One step of a migration, for one row.
pub type Migration<K, V> = fn(&mut Evaluation<'_>, K, V) -> Result<(), Abort>;

impl fmt::Debug for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Definition").field(&self.name).finish()
    }
}

impl Definition {
    /// The same table, for whose migrations no call waits. The program must then cope with rows
    /// before and after a step, and a step with rows that the program has written since.
    #[must_use]
    pub fn online(self) -> Self {
        Self {
            is_online: true,
            ..self
        }
    }

    /// The name of the table.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// A stored row as this definition would write it; `None` if it cannot be read.
    pub(crate) fn in_present_type(&self, row: &Value) -> Option<Value> {
        Some(self.rows.erased().audit(row, 0).ok()?.rewritten)
    }

    /// The indexes whose keys end with that of the row, each with the type of what comes before.
    pub(crate) fn indexes_with_row_keys(&self) -> impl Iterator<Item = (&str, KeyType<'_>)> {
        let indexes = self.types.index_keys.iter();
        let indexes = indexes.filter(|(name, _)| !self.rules.is_total(name));
        indexes.filter_map(|(name, (described, _))| {
            let before = described
                .strip_suffix(&self.key_type[..])
                .filter(|before| !before.is_empty())?;
            Some((name.as_str(), KeyType(before)))
        })
    }

    /// The totals and ranks whose keys hold the first component of the row's, each with the type of
    /// what comes before that.
    pub(crate) fn totals_by_partition(&self) -> impl Iterator<Item = (&str, KeyType<'static>)> {
        let is_local = |name: &str| (self.declared.iter()).any(|one| one.name == name && one.begins_with_partition());
        let totals = self.rules.totals.iter().filter(move |total| is_local(&total.name));
        totals.flat_map(|total| {
            let ranks = total.ranks.as_deref().map(|ranks| (ranks, KeyType(total.rank_type())));
            [(total.name.as_str(), KeyType(&[]))].into_iter().chain(ranks)
        })
    }

    /// The indexes through which rows can be scanned.
    pub(crate) fn index_names(&self) -> Vec<&'static str> {
        let indexes = self.declared.iter().filter(|index| index.summed.is_none());
        indexes.map(|index| index.name).collect()
    }

    /// The totals and their ranks, which are read like tables, each with the type of its rows.
    pub(crate) fn total_types(&self) -> impl Iterator<Item = (&'static str, Probed)> {
        let all = self.declared.iter();
        all.filter_map(|index| Some((index.name, (index.summed?.row_type)())))
    }

    /// The name of a total in which both tables keep entries.
    fn total_shared_with(&self, other: &Self) -> Option<&'static str> {
        let mut names = self.declared.iter().map(|index| index.name);
        names.find(|name| self.rules.is_total(name) && other.types.index_keys.contains_key(*name))
    }

    /// Whether `other` is nothing but one of this table's indexes.
    fn has_as_index(&self, other: &Self) -> bool {
        let is_it = |index: &Index| index.name == other.name && (index.type_names)() == other.type_names;
        other.declared.is_empty() && other.migrations.is_empty() && self.declared.iter().any(is_it)
    }

    /// The name of `other`, if it only shares that with one of this table's indexes.
    fn clash_with(&self, other: &Self) -> Option<&'static str> {
        (self.types.index_keys.contains_key(other.name) && !self.has_as_index(other)).then_some(other.name)
    }

    fn thunk_of(&self, suffix: &str, definition: &[u8]) -> ThunkId {
        let mut name = format!("{MAINTENANCE_PREFIX}{suffix}.{}", self.name);
        name.truncate(THUNK_NAME_BYTES_MAX);
        ThunkId {
            name: name.into(),
            version: xxh3_64(definition) as u32,
        }
    }
}

#[doc(hidden)]
impl Definition {
    /// The type of its keys.
    pub fn key_type(&self) -> KeyType<'_> {
        KeyType(&self.key_type)
    }

    /// The thunk that maintains the table. A cluster takes it only once every member has the same
    /// definition, since the version is a hash of that.
    pub fn thunk(&self) -> ThunkId {
        let (
            Types {
                outline,
                conversions,
                key_fields,
                index_keys,
            },
            mut bytes,
        ) = (&self.types, Vec::new());
        codec::encode_plain(
            &(
                self.former_thunk().version,
                outline,
                conversions,
                key_fields,
                index_keys,
            ),
            &mut bytes,
        );
        for total in &self.rules.totals {
            codec::encode_plain(&(&total.name, total.is_decimal), &mut bytes);
        }
        for reference in &self.rules.references {
            codec::encode_plain(&(&reference.index, &reference.parent), &mut bytes);
        }
        if self.history_s > 0 {
            codec::encode_plain(&("history", self.history_s), &mut bytes);
        }
        self.thunk_of("s", &bytes)
    }

    /// The thunk that maintains the table at level 3, exactly as 0.2.0 names it.
    pub fn former_thunk(&self) -> ThunkId {
        // Logs name this hash, in which earlier releases had a flag for each index.
        let indexes: Vec<_> = self
            .declared
            .iter()
            .map(|index| (index.name, index.version, false))
            .collect();
        let migrations: Vec<_> = self.migrations.iter().map(|(name, _)| *name).collect();
        let mut bytes = Vec::new();
        codec::encode_plain(
            &(self.name, &self.key_type, &self.former_samples, indexes, migrations),
            &mut bytes,
        );
        self.thunk_of("", &bytes)
    }

    /// The keys that a stored row claims in unique indexes; none if it cannot be read.
    pub fn unique_keys(&self, row: (&Key, &Value)) -> Vec<Key> {
        let entries = catch(|| self.rows.add_entries(row, IndexEntries::default()))
            .ok()
            .flatten();
        let all = entries.iter().flat_map(IndexEntries::iter);
        all.filter(|(_, entry)| entry.kind == Kind::Unique)
            .map(|(key, _)| Key::new(key))
            .collect()
    }

    /// The type of the keys of one of its indexes.
    pub fn index_key_type(&self, index: &str) -> Option<KeyType<'_>> {
        self.types
            .index_keys
            .get(index)
            .map(|(described, _)| KeyType(described))
    }
}

impl Registry {
    /// Adds a table. A database that is opened with the registry compares the table with its
    /// catalog, refuses unsafe changes, and builds indexes and runs migrations in the background.
    /// Adding an index of a registered table has no effect, since that table maintains it.
    ///
    /// # Errors
    ///
    /// The table is registered already, or has indexes that it does not
    /// [declare](Table::declaring).
    pub fn table(&mut self, table: impl Into<Definition>) -> Result<&mut Self, RegistryError> {
        self.define(table.into())
    }

    fn define(&mut self, table: Definition) -> Result<&mut Self, RegistryError> {
        let mut names: Vec<_> = table
            .declared
            .iter()
            .map(|index| index.name)
            .chain([table.name])
            .collect();
        names.sort_unstable();
        let why = if table.rows.has_rule() && table.declared.is_empty() {
            "it has indexes; name them with `declaring`"
        } else if let Some(index) =
            (table.declared.iter()).find(|index| index.summed.is_some_and(|summed| summed.table != table.name))
        {
            &format!(
                "its total {} names another table; give `Totals::new` this one",
                index.name
            )
        } else if names.windows(2).any(|pair| pair[0] == pair[1]) {
            "the table and each of its indexes need a name of their own"
        } else if let Some(name) = self
            .tables()
            .find_map(|other| other.clash_with(&table).or(table.clash_with(other)))
        {
            &format!("{name} is the name of both a table and an index; rename the index")
        } else if let Some(name) = self
            .tables()
            .filter(|other| other.name != table.name)
            .find_map(|other| other.total_shared_with(&table).or(table.total_shared_with(other)))
        {
            &format!("two tables keep entries in the total {name}; give each a total of its own")
        } else {
            let pairs = self.tables().flat_map(|other| [(other, &table), (&table, other)]);
            let owned = pairs.filter(|(owner, index)| owner.has_as_index(index));
            let owned = Vec::from_iter(owned.map(|(owner, index)| (index.name, owner.name)));
            self.add_table(Arc::new(table))?;
            for (index, owner) in owned {
                self.treat_as_index(index, owner);
            }
            return Ok(self);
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
