//! The model for derived rows, whose indexes the catalog declares, with totals and references.
//!
//! Calls come between the batches of a build, and some have the rules of level 6, as do the first
//! rows. Then the rows are restored into a real database in the middle of a build, and it goes on.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use plimsoll::prelude::*;
use plimsoll::table::catalog::{TABLES, TableState};
use plimsoll::table::{Definition, IndexEntries, Total, Totals};
use plimsoll_core::table::checking::check_table;
use plimsoll_core::table::range_of;
use plimsoll_core::thunk::administer::Administer;
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::stepped::Stepped;
use crate::table::{STRICT, builder};

const ROWS: u64 = 150;
const SHOPS: u32 = 6;
/// With this, each pass of a build takes several batches.
const PADDING_BYTES: usize = 4 << 10;

#[derive(Serialize, Deserialize, Row)]
#[row(table = "shops", key = id)]
struct Shop {
    id: u32,
}

/// A sale, whatever its type.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Fact {
    shop: u32,
    code: String,
    cents: i32,
    note: Option<u8>,
}

trait Sale: Row<Key = u64> {
    /// What the row stores for one cent.
    const UNITS: i32;

    fn of(id: u64, fact: Fact) -> Self;
    fn fact(self) -> Fact;
}

macro_rules! sale {
    (
        $(#[$of_row:meta])* $name:ident, $units:literal,
        $(#[$shop:meta])? shop, $(#[$code:meta])? code, $(#[$amount:meta])? amount $(, $(#[$of_note:meta])? $note:ident)?
    ) => {
        #[derive(Serialize, Deserialize, Row)]
        $(#[$of_row])*
        struct $name {
            id: u64,
            $($(#[$of_note])? $note: Option<u8>,)?
            $(#[$shop])?
            shop: u32,
            $(#[$code])?
            code: String,
            $(#[$amount])?
            amount: i32,
            padding: Value,
        }

        impl Sale for $name {
            const UNITS: i32 = $units;

            fn of(id: u64, fact: Fact) -> Self {
                let (amount, padding) = (fact.cents * Self::UNITS, Value::new(vec![0; PADDING_BYTES]));
                Self { id, shop: fact.shop, code: fact.code, amount, padding $(, $note: fact.note)? }
            }

            fn fact(self) -> Fact {
                let note = [$(self.$note,)? None][0];
                Fact { shop: self.shop, code: self.code, cents: self.amount / Self::UNITS, note }
            }
        }
    };
}

sale!(
    #[row(table = "sales", key = id)]
    Plain,
    1,
    #[row(index)]
    shop,
    #[row(unique)]
    code,
    amount
);
sale!(
    #[row(table = "sales", key = id, total(amount, by = shop, ranked), total)]
    Summed,
    1,
    #[row(index)]
    shop,
    #[row(unique)]
    code,
    #[row(index)]
    amount
);
sale!(
    #[row(table = "sales", key = id, total(amount, by = shop, ranked), total)]
    Noted,
    1,
    #[row(index)]
    shop,
    #[row(unique)]
    code,
    #[row(index)]
    amount,
    note
);
sale!(
    #[row(table = "sales", key = id, total(amount, by = shop, ranked), total)]
    Referring,
    1,
    #[row(references = Shop)]
    shop,
    #[row(unique)]
    code,
    #[row(index)]
    amount,
    #[row(index)]
    note
);
sale!(
    #[row(table = "sales", key = id, total, rule(by_sign, BY_SIGN.index(1), BY_LENGTH.index(1)))]
    Computed,
    1,
    #[row(index)]
    shop,
    code,
    amount,
    note
);
sale!(
    #[row(table = "sales", key = id, version = 2, evolved_from_version = (Referring, 1))]
    #[row(total(amount, by = shop, ranked))]
    Converted,
    10,
    #[row(references = Shop)]
    shop,
    #[row(unique)]
    code,
    #[row(index)]
    amount,
    note
);

const BY_SIGN: Totals<bool> = Totals::new("sales", "sales.by-sign");
const BY_LENGTH: Table<(u64, u64), ()> = Table::new("sales.by-length");

fn by_sign(sale: &Computed, entries: &mut IndexEntries) {
    entries.total(BY_SIGN, sale.amount < 0, sale.amount);
    entries.add(BY_LENGTH, (sale.code.len() as u64, sale.id));
}

impl From<Referring> for Converted {
    fn from(sale: Referring) -> Self {
        Self::of(sale.id, sale.fact())
    }
}

fn add_a_cent(tx: &mut Evaluation<'_>, _: u64, sale: Converted) -> Result<(), Abort> {
    let amount = sale.amount + Converted::UNITS;
    Converted { amount, ..sale }.save(tx)
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Version {
    Plain,
    Summed,
    Noted,
    Referring,
    Computed,
    Converted,
    Migrated,
}

macro_rules! with_sale {
    ($version:expr, $call:ident($($argument:expr),*)) => {
        match $version {
            Version::Plain => $call::<Plain>($($argument),*),
            Version::Summed => $call::<Summed>($($argument),*),
            Version::Noted => $call::<Noted>($($argument),*),
            Version::Referring => $call::<Referring>($($argument),*),
            Version::Computed => $call::<Computed>($($argument),*),
            Version::Converted | Version::Migrated => $call::<Converted>($($argument),*),
        }
    };
}

impl Version {
    fn definition(self) -> Definition {
        fn of<S: Sale + 'static>() -> Definition {
            S::TABLE.into()
        }
        match self {
            Self::Migrated => Converted::TABLE.migrating([("add-a-cent", add_a_cent)]),
            _ => with_sale!(self, of()),
        }
    }

    fn refers(self) -> bool {
        matches!(self, Self::Referring | Self::Converted | Self::Migrated)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Step {
    Put(u64, Fact),
    Delete(u64),
    /// Deletes the rows from this id on, five at most.
    DeleteLater(u64),
    OpenShop(u32),
    CloseShop(u32),
}

fn take<S: Sale>(tx: &mut Evaluation<'_>, step: Step) -> Result<(), Abort> {
    match step {
        Step::Put(id, fact) => S::of(id, fact).save(tx),
        Step::Delete(id) => S::TABLE.delete(tx, id),
        Step::DeleteLater(id) => S::TABLE.delete_later(tx, S::TABLE.range(id..id + 5)),
        Step::OpenShop(id) => Shop { id }.save(tx),
        Step::CloseShop(id) => Shop { id }.remove(tx),
    }
}

#[thunk]
fn change_sales(tx: &mut Evaluation<'_>, version: Version, steps: Vec<Step>) -> Result<(), Abort> {
    steps
        .into_iter()
        .try_for_each(|step| with_sale!(version, take(tx, step)))
}

type Stored = BTreeMap<Key, Value>;

fn rows<K: TableKey, V: DeserializeOwned>(stored: &Stored, table: Table<K, V>) -> Vec<(K, V)> {
    let within = scan(stored, &table.all());
    Vec::from_iter(within.iter().map(|(key, value)| table.decode_row(key, value).unwrap()))
}

fn scan(stored: &Stored, range: &KeyRange) -> Stored {
    let from = stored.range(range.start().clone()..);
    let within = from.take_while(|(key, _)| range.contains(key));
    within.map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn state_in(stored: &Stored) -> TableState {
    let key = TABLES.key("sales");
    TABLES.decode_value(&key, &stored[&key]).unwrap()
}

#[derive(Default)]
struct Model {
    shops: BTreeSet<u32>,
    sales: BTreeMap<u64, Fact>,
}

impl Model {
    fn draw(&self, version: Version, random: &mut Xoshiro256PlusPlus) -> Step {
        let id = random.random_range(0..ROWS + 10);
        let shop = random.random_range(0..SHOPS + 2);
        let mut fact = self.sales.get(&id).cloned().unwrap_or_else(|| first_fact(id));
        match random.random_range(0..12) {
            0 => return Step::Delete(id),
            1 => return Step::DeleteLater(id),
            2 => return Step::OpenShop(shop),
            3 => return Step::CloseShop(shop),
            4..=6 => fact.shop = shop,
            7..=8 => fact.code = format!("c{}", random.random_range(0..2 * ROWS)),
            9 if !matches!(version, Version::Plain | Version::Summed) => {
                fact.note = random.random::<u8>().checked_sub(99)
            }
            _ => fact.cents = random.random_range(-500..500),
        }
        Step::Put(id, fact)
    }

    fn is_duplicate(&self, step: &Step) -> bool {
        let mut sales = self.sales.iter();
        matches!(step, Step::Put(id, fact) if sales.any(|(other, known)| other != id && known.code == fact.code))
    }

    fn leaves_orphan(&self, step: &Step) -> bool {
        match step {
            Step::Put(_, fact) => !self.shops.contains(&fact.shop),
            Step::CloseShop(shop) => self.sales.values().any(|fact| fact.shop == *shop),
            _ => false,
        }
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Put(id, fact) => drop(self.sales.insert(id, fact)),
            Step::Delete(id) => drop(self.sales.remove(&id)),
            Step::DeleteLater(first) => self.sales.retain(|id, _| !(first..first + 5).contains(id)),
            Step::OpenShop(id) => drop(self.shops.insert(id)),
            Step::CloseShop(id) => drop(self.shops.remove(&id)),
        }
    }

    fn totals<K: Ord>(&self, key: impl Fn(&Fact) -> K, amount: impl Fn(&Fact) -> i32) -> Vec<(K, (u64, i128))> {
        let mut totals = BTreeMap::<K, (u64, i128)>::new();
        for fact in self.sales.values() {
            let (count, sum) = totals.entry(key(fact)).or_default();
            *count += 1;
            *sum += i128::from(amount(fact));
        }
        totals.into_iter().collect()
    }

    fn entries<K: Ord>(&self, key: impl Fn(u64, &Fact) -> K) -> Vec<(K, ())> {
        let keys = BTreeSet::from_iter(self.sales.iter().map(|(id, fact)| key(*id, fact)));
        keys.into_iter().map(|key| (key, ())).collect()
    }
}

fn first_fact(id: u64) -> Fact {
    Fact {
        shop: id as u32 % SHOPS,
        code: format!("c{id}"),
        cents: id as i32 - 20,
        note: None,
    }
}

fn totals<K: TableKey>(stored: &Stored, name: &'static str) -> Vec<(K, (u64, i128))> {
    let all = rows(stored, Table::<K, Total>::new(name)).into_iter();
    all.map(|(key, total)| (key, (total.count, total.sum))).collect()
}

/// Whatever is ready must agree with the model, and nothing must be left of what was dropped.
fn compare<S: Sale>(stored: &Stored, model: &Model) {
    let state = state_in(stored);
    assert_eq!(state.problems, [] as [String; 0]);
    check_table("sales", &|range| scan(stored, range)).unwrap();
    let sales = rows(stored, S::TABLE).into_iter().map(|(id, sale)| (id, sale.fact()));
    assert_eq!(BTreeMap::from_iter(sales), model.sales);
    let is_ready = |name: &str| {
        let index = state.indexes.iter().find(|index| index.name == name);
        if index.is_none() && state.is_settled() {
            assert!(scan(stored, &range_of(name)).is_empty(), "{name} is left");
        }
        index.is_some_and(|index| index.is_ready)
    };
    if is_ready(Plain::BY_SHOP.name()) {
        assert_eq!(rows(stored, Plain::BY_SHOP), model.entries(|id, fact| (fact.shop, id)));
    }
    if is_ready(Plain::BY_CODE.name()) {
        assert_eq!(rows(stored, Plain::BY_CODE), model.entries(|_, fact| fact.code.clone()));
    }
    if is_ready(Referring::BY_NOTE.name()) {
        let wanted = model.entries(|id, fact| (fact.note, id));
        assert_eq!(rows(stored, Referring::BY_NOTE), wanted);
    }
    if is_ready(BY_LENGTH.name()) {
        let wanted = model.entries(|id, fact| (fact.code.len() as u64, id));
        assert_eq!(rows(stored, BY_LENGTH), wanted);
    }
    // An index stays ready during a conversion, and a total does not.
    if is_ready(Summed::BY_AMOUNT.name()) && (S::UNITS == 1 || state.is_settled()) {
        let wanted = model.entries(|id, fact| (fact.cents * S::UNITS, id));
        assert_eq!(rows(stored, Summed::BY_AMOUNT), wanted);
    }
    if is_ready(Summed::COUNT.name()) {
        assert_eq!(totals(stored, Summed::COUNT.name()), model.totals(|_| (), |_| 1));
    }
    if is_ready(BY_SIGN.name()) {
        let wanted = model.totals(|fact| fact.cents < 0, |fact| fact.cents);
        assert_eq!(totals(stored, BY_SIGN.name()), wanted);
    }
    let by_shop = model.totals(|fact| fact.shop, |fact| fact.cents * S::UNITS);
    if is_ready(Summed::AMOUNT_BY_SHOP.name()) {
        assert_eq!(totals(stored, Summed::AMOUNT_BY_SHOP.name()), by_shop);
    }
    if is_ready("sales.amount-by-shop.ranked") {
        let ranks = BTreeMap::from_iter(by_shop.iter().map(|(shop, total)| ((total.1, *shop), *total)));
        assert_eq!(totals(stored, "sales.amount-by-shop.ranked"), Vec::from_iter(ranks));
    }
}

enum Database {
    Stepped(Stepped),
    Real(Plimsoll),
}

impl Database {
    async fn open(folder: &Path, version: Version) -> Self {
        let builder = builder().folder(folder).evaluate_once().thunk::<ChangeSales>();
        let builder = builder.table(version.definition()).table(Shop::TABLE);
        Self::Real(builder.open().await.unwrap())
    }

    async fn call<T: Thunk>(&mut self, thunk: &T) -> Result<(), String> {
        match self {
            Self::Stepped(rows) => rows.call(thunk),
            Self::Real(database) => database
                .submit(thunk)
                .await
                .map(drop)
                .map_err(|error| error.to_string()),
        }
    }

    async fn stored(&self) -> Stored {
        match self {
            Self::Stepped(rows) => rows.rows.clone(),
            Self::Real(database) => {
                let everything = Scan::forward(KeyRange::from(Key::default()), usize::MAX);
                let found = database.read(STRICT, Query::scan(everything)).await.unwrap();
                let found = found.answer.ranges.into_iter().flatten();
                found.map(|(key, found)| (key, found.value)).collect()
            }
        }
    }

    async fn settle(&mut self, version: Version) {
        match self {
            Self::Stepped(rows) => rows.deploy(&version.definition()).unwrap(),
            Self::Real(database) => drop(database.table_ready("sales").await.unwrap()),
        }
    }

    /// A real database crashes, and opens with that version.
    async fn deploy(self, folder: &Path, version: Version) -> Self {
        match self {
            Self::Stepped(mut rows) => {
                rows.declare(&version.definition()).unwrap();
                Self::Stepped(rows)
            }
            Self::Real(database) => {
                database.stop_replica(1).await.unwrap();
                drop(database);
                Self::open(folder, version).await
            }
        }
    }

    async fn restore(self, folder: &Path, version: Version) -> Self {
        let Self::Stepped(rows) = self else { return self };
        let database = builder().folder(folder).open().await.unwrap();
        rows.load_into(&database).await;
        database.shutdown().await;
        Self::open(folder, version).await
    }
}

/// Totals and indexes are added, rolled back and added again, and a reference comes and goes. The
/// table gains an optional field, and then an index on it, while most rows lack it.
const VERSIONS: [Version; 10] = [
    Version::Plain,
    Version::Summed,
    Version::Plain,
    Version::Summed,
    Version::Noted,
    Version::Referring,
    Version::Computed,
    Version::Referring,
    Version::Converted,
    Version::Migrated,
];

/// The rows move into a real database during the build of the version with the number `restored_at`.
async fn run(seed: u64, restored_at: Option<usize>) {
    let (mut random, folder) = (Xoshiro256PlusPlus::seed_from_u64(seed), tempfile::tempdir().unwrap());
    let mut model = Model::default();
    let mut rows = Stepped::at(6);
    rows.deploy(&Shop::TABLE.into()).unwrap();
    rows.deploy(&Version::Plain.definition()).unwrap();
    let sales = (0..ROWS).map(|id| Step::Put(id, first_fact(id)));
    let steps = Vec::from_iter((0..SHOPS).map(Step::OpenShop).chain(sales));
    rows.call(&change_sales(Version::Plain, steps.clone())).unwrap();
    steps.into_iter().for_each(|step| model.take(step));
    rows.level = 7;

    let mut database = Database::Stepped(rows);
    let (mut refused, mut during_builds) = (0, 0);
    for (number, version) in VERSIONS.into_iter().enumerate() {
        let was_settled = state_in(&database.stored().await).is_settled();
        database = database.deploy(folder.path(), version).await;
        if version == Version::Noted && was_settled {
            assert!(
                state_in(&database.stored().await).is_settled(),
                "an option needs no pass"
            );
        }
        if restored_at == Some(number) {
            assert!(!state_in(&database.stored().await).is_settled());
            database = database.restore(folder.path(), version).await;
        }
        if version == Version::Migrated {
            database.settle(version).await;
            model.sales.values_mut().for_each(|fact| fact.cents += 1);
        }
        let steps = if matches!(database, Database::Real(_)) { 6 } else { 30 };
        for _ in 0..steps {
            let is_settled = state_in(&database.stored().await).is_settled();
            let step = model.draw(version, &mut random);
            let (is_duplicate, leaves_orphan) = (model.is_duplicate(&step), model.leaves_orphan(&step));
            // Without the index nothing would refuse these, and a later build would fail.
            if is_duplicate && version == Version::Computed || leaves_orphan && !version.refers() {
                continue;
            }
            if let Database::Stepped(rows) = &mut database {
                // A lagging coordinator may still stamp records with the level before. At that
                // level a duplicate may pass an index build, and `delete_later` leaves all to a job.
                let may_lag = !is_duplicate && !matches!(step, Step::DeleteLater(_));
                rows.level = if may_lag && random.random_bool(0.2) { 6 } else { 7 };
            }
            let ended = match &step {
                Step::Delete(id) if random.random() => {
                    database
                        .call(&Administer::DeleteRows(vec![Plain::TABLE.key(*id)]))
                        .await
                }
                Step::CloseShop(id) if random.random() => {
                    database.call(&Administer::DeleteRows(vec![Shop::TABLE.key(*id)])).await
                }
                _ => database.call(&change_sales(version, vec![step.clone()])).await,
            };
            let is_wrong = is_duplicate || leaves_orphan;
            match ended {
                Ok(()) => {
                    assert!(!is_wrong, "seed {seed}: {step:?} commits under {version:?}");
                    during_builds += usize::from(!is_settled);
                    model.take(step);
                }
                Err(_) if is_wrong => refused += 1,
                Err(why) => {
                    let waits = ["sales.by-code", "sales.by-shop"].map(|index| Abort::awaiting(index).to_string());
                    assert!(!is_settled && waits.contains(&why), "seed {seed}: {step:?}: {why}");
                }
            }
            if let Database::Stepped(rows) = &mut database {
                rows.level = 7;
                match random.random_range(0..12) {
                    // A node declares its tables at each start.
                    0 => rows.declare(&version.definition()).unwrap(),
                    1..=3 => rows.batch(&version.definition()),
                    _ => {}
                }
            }
            with_sale!(version, compare(&database.stored().await, &model));
        }
        // Only a deploy over a settled table takes the shortcuts.
        if number < 2 || number == 3 && seed % 4 != 1 || random.random_bool(0.6) {
            database.settle(version).await;
            with_sale!(version, compare(&database.stored().await, &model));
        }
    }
    database.settle(Version::Migrated).await;
    compare::<Converted>(&database.stored().await, &model);
    assert!(
        refused > 0 && during_builds > 0,
        "seed {seed}: {refused}, {during_builds}"
    );
    if let Database::Real(database) = database {
        assert_eq!(
            database.check_indexes("sales").await.unwrap().examples,
            [] as [String; 0]
        );
        database.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn indexes_totals_and_references_agree_with_the_model() {
    for seed in 0..3 {
        run(seed, None).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn they_agree_after_a_restore_during_a_build() {
    run(3, Some(1)).await;
    // The restored rows lack the field whose index is being built.
    run(4, Some(5)).await;
}

#[test]
fn they_agree_with_groups() {
    crate::table::GROUPS.set(3);
    they_agree_after_a_restore_during_a_build();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "300 seeds: with --release in some minutes"]
async fn three_hundred_seeds() {
    for seed in 0..300 {
        run(seed, (seed % 10 == 0).then_some(5)).await;
    }
}
