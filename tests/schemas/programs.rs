//! A program for each kind and each change, and their thunks.

use plimsoll::prelude::*;
use plimsoll::table::{Definition, IndexEntries, IndexedTable};
use plimsoll::thunk::Registry;
use serde::{Deserialize, Serialize};

use crate::changes::{self, Body, Expect, Facts};
use crate::kinds::{self, Kind};

pub(crate) const BY_TIME: Table<(u32, u64), ()> = Table::new("items.by-time");
pub(crate) const BY_WIDE_TIME: Table<(u64, u64), ()> = Table::new("items.by-time");
const BY_NAME: Table<String, ()> = Table::new("items.by-name");
/// The jobs that have run. Until it has its row, they fail as in a faulty release.
pub(crate) const RUNS: Table<(), Vec<(u64, u64)>> = Table::new("runs");

/// An enum, with a list of its variants.
macro_rules! listed {
    ($name:ident: $($variant:ident)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
        pub(crate) enum $name { $($variant),* }

        impl $name {
            pub(crate) const ALL: &[Self] = &[$(Self::$variant),*];
        }
    };
}
pub(crate) use listed;

listed!(Shape: Plain Validated Tagged Untagged Flattened Skipping Maps Huge);
listed!(Change: First Added Widened Renamed Converted Enumerated Rescaled Alike Versioned Removed Narrowed Misnamed Random);

impl Change {
    pub(crate) fn expect(self) -> Expect {
        match self {
            Self::First | Self::Added | Self::Widened => Expect::TwoWay,
            Self::Renamed | Self::Converted | Self::Enumerated | Self::Versioned => Expect::OneWay,
            Self::Rescaled | Self::Removed => Expect::Either,
            Self::Alike | Self::Narrowed | Self::Misnamed | Self::Random => Expect::Refused,
        }
    }
}

/// What a program has beside its types.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Extra {
    Nothing,
    /// An index that cannot be built.
    UniqueNames,
    /// A migration that adds a second to each row.
    Migration {
        is_faulty: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Program {
    pub(crate) shape: Shape,
    pub(crate) change: Change,
    pub(crate) extra: Extra,
}

/// The table of a program, without its types.
pub(crate) trait Items {
    fn definition(&self, extra: Extra) -> Definition;
    /// Overwrites those facts that it reads of a row.
    fn tell(&self, key: &Key, value: &Value, facts: &mut Facts) -> Result<(), String>;
    fn edit(&self, tx: &mut Evaluation<'_>, id: u64, edit: &dyn Fn(&mut Facts)) -> Result<(), Abort>;
}

impl<V: Kind> Items for IndexedTable<u64, V> {
    fn definition(&self, extra: Extra) -> Definition {
        match extra {
            Extra::Migration { is_faulty: true } => self.migrating([("tick", |tx, id, _| tick(tx, id, true))]),
            Extra::Migration { is_faulty: false } => self.migrating([("tick", |tx, id, _| tick(tx, id, false))]),
            _ => (*self).into(),
        }
    }

    fn tell(&self, key: &Key, value: &Value, facts: &mut Facts) -> Result<(), String> {
        let row = self.decode_value(key, value).map_err(|error| error.to_string())?;
        assert!(row.is_intact(), "{key}");
        row.body().tell(facts);
        Ok(())
    }

    fn edit(&self, tx: &mut Evaluation<'_>, id: u64, edit: &dyn Fn(&mut Facts)) -> Result<(), Abort> {
        let mut row = self.get(tx, id)?.unwrap_or_else(|| V::new(id, Default::default()));
        let mut facts = row.body().facts();
        edit(&mut facts);
        row.body_mut().set(&facts);
        self.put(tx, id, &row)
    }
}

/// The program whose types the migration uses.
pub(crate) const MIGRATING: Table<(), Program> = Table::new("migrating");

fn tick(tx: &mut Evaluation<'_>, id: u64, is_faulty: bool) -> Result<(), Abort> {
    if is_faulty && id == 9 {
        return Err(Abort::Refused("a bug".into()));
    }
    // This cost ends the first batch.
    if id == 0 {
        tx.put(&"ballast".into(), Value::new(vec![0; 1 << 20]))?;
        tx.delete(&"ballast".into())?;
    }
    MIGRATING
        .get(tx, ())?
        .unwrap()
        .items()
        .edit(tx, id, &|facts| facts.seconds += 1)
}

fn by_time<V: Kind>(id: u64, row: &V, entries: &mut IndexEntries) {
    entries.add(BY_TIME, (row.body().facts().seconds as u32, id));
}

impl Program {
    fn table<V: Kind>(self) -> Box<dyn Items> {
        let table = Table::<u64, V>::new("items");
        let table = match self.change {
            Change::Converted | Change::Enumerated | Change::Rescaled | Change::Alike => table.evolved_from::<V::Old>(),
            Change::Versioned => table.version(2).evolved_from_version::<V::Old>(1),
            _ => table,
        };
        Box::new(match (self.extra, self.change) {
            (Extra::UniqueNames, _) => table
                .indexed(|id, row, entries| {
                    by_time(id, row, entries);
                    entries.unique(BY_NAME, &row.body().facts().name, &());
                })
                .declaring(const { &[BY_TIME.index(1), BY_NAME.index(1)] }),
            (_, Change::Widened) => table
                .indexed(|id, row, entries| entries.add(BY_WIDE_TIME, (row.body().facts().seconds, id)))
                .declaring(const { &[BY_WIDE_TIME.index(1)] }),
            _ => table.indexed(by_time).declaring(const { &[BY_TIME.index(1)] }),
        })
    }

    fn around<B: Body>(self) -> Box<dyn Items> {
        match self.shape {
            Shape::Plain => self.table::<kinds::Plain<B>>(),
            Shape::Validated => self.table::<kinds::Validated<B>>(),
            Shape::Tagged => self.table::<kinds::Tagged<B>>(),
            Shape::Untagged => self.table::<kinds::Untagged<B>>(),
            Shape::Flattened => self.table::<kinds::Flattened<B>>(),
            Shape::Skipping => self.table::<kinds::Skipping<B>>(),
            Shape::Maps => self.table::<kinds::Maps<B>>(),
            Shape::Huge => self.table::<kinds::Huge<B>>(),
        }
    }

    pub(crate) fn items(self) -> Box<dyn Items> {
        match self.change {
            Change::First => self.around::<changes::First>(),
            Change::Added => self.around::<changes::Added>(),
            Change::Widened => self.around::<changes::Widened>(),
            Change::Renamed => self.around::<changes::Renamed>(),
            Change::Converted => self.around::<changes::Converted>(),
            Change::Enumerated => self.around::<changes::Enumerated>(),
            Change::Rescaled => self.around::<changes::Rescaled>(),
            Change::Removed => self.around::<changes::Removed>(),
            Change::Narrowed => self.around::<changes::Narrowed>(),
            Change::Misnamed => self.around::<changes::Misnamed>(),
            Change::Random => self.around::<changes::Random>(),
            Change::Alike | Change::Versioned => self.around::<changes::Alike>(),
        }
    }

    pub(crate) fn registry(self) -> Registry {
        let mut registry = Registry::with_builtins();
        registry
            .register::<Save>()
            .unwrap()
            .register::<Plan>()
            .unwrap()
            .register::<Trespass>()
            .unwrap();
        match self.change {
            Change::First => registry.register::<Pay>(),
            _ => registry.register::<PayEdited>(),
        }
        .unwrap();
        registry.table(self.items().definition(self.extra)).unwrap();
        registry.table(RUNS).unwrap().table(MIGRATING).unwrap();
        registry
    }
}

#[thunk]
pub(crate) fn save(tx: &mut Evaluation<'_>, program: Program, rows: Vec<(u64, Facts)>) -> Result<(), Abort> {
    rows.iter()
        .try_for_each(|(id, new)| program.items().edit(tx, *id, &|facts| facts.clone_from(new)))
}

#[thunk]
pub(crate) fn trespass(tx: &mut Evaluation<'_>, key: Key) -> Result<(), Abort> {
    tx.delete(&key)
}

#[thunk]
pub(crate) fn plan(tx: &mut Evaluation<'_>, number: u64) -> Result<(), Abort> {
    tx.schedule(tx.now().hlc, &pay(number, 100))?;
    tx.schedule(tx.now().hlc, &pay_edited(200, None, number)).map(drop)
}

#[thunk(name = "pay")]
fn pay(tx: &mut Evaluation<'_>, from: u64, to: u64) -> Result<(), Abort> {
    let mut runs = RUNS.get(tx, ())?.ok_or(Abort::Malformed("a faulty release".into()))?;
    runs.push((from, to));
    RUNS.put(tx, (), &runs)
}

#[thunk(name = "pay")]
fn pay_edited(tx: &mut Evaluation<'_>, to: u64, fee: Option<u64>, from: u64) -> Result<(), Abort> {
    pay(from, to + fee.unwrap_or(0)).evaluate(tx)
}
