//! A rebuild with other groups keeps everything that a program can observe, or is refused.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use plimsoll::action::{Action, ActionError, Failed, Run, action};
use plimsoll::groups::GroupMap;
use plimsoll::id::TransactionId;
use plimsoll::limits::VERSION_RETENTION;
use plimsoll::prelude::*;
use plimsoll::runtime::Rebuild;
use plimsoll::table::{Feed, FeedMark};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_core::thunk::administer::Administer;
use plimsoll_core::thunk::{DeleteRange, Put, Registry, Restoring};
use plimsoll_engine::replica::{DiskState, ReplicaState, StateOptions};
use plimsoll_store::disk::FolderDisk;
use plimsoll_store::{DiskVersions, History, Versions};
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::deploys::ledger::{files, soon};
use crate::loopback::{Cluster, PATIENCE};

const STRICT: ReadMode = ReadMode::Strict;
const SHOPS: u32 = 12;
const PRICES: Table<(), u64> = Table::new("prices");
/// How often each job and each action has taken effect.
const DONE: Table<(u32, String), u32> = Table::new("done").partitioned_by::<u32>();
const BULK: Table<u32, String> = Table::new("bulk");
const SEARCH: Feed<(u32, u64), Sale> = Feed::new("search", Sale::TABLE);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "sales", key = (shop, number), partition = shop)]
struct Sale {
    shop: u32,
    number: u64,
    #[row(index)]
    cents: u64,
    #[row(expires)]
    ends: Hlc,
    note: String,
}

#[thunk]
fn sell(tx: &mut Evaluation<'_>, shop: u32, number: u64, bytes: usize) -> Result<u64, Abort> {
    let sale = Sale {
        shop,
        number,
        cents: PRICES.get(tx, ())?.unwrap_or(0),
        ends: tx.now().hlc.plus(Duration::from_secs(3_600)),
        note: "n".repeat(bytes),
    };
    sale.save(tx).map(|()| sale.cents)
}

#[thunk]
fn revoke(tx: &mut Evaluation<'_>, shop: u32, number: u64) -> Result<(), Abort> {
    Sale::TABLE.delete(tx, (shop, number)).map(drop)
}

#[thunk]
fn reprice(tx: &mut Evaluation<'_>, cents: u64) -> Result<(), Abort> {
    PRICES.put(tx, (), &cents)
}

#[thunk]
fn count(tx: &mut Evaluation<'_>, shop: u32, what: &str) -> Result<(), Abort> {
    let before = DONE.get(tx, (shop, what))?.unwrap_or(0);
    DONE.put(tx, (shop, what), &(before + 1))
}

#[action(then = charged)]
async fn charge(_: Run<'_, ()>, shop: u32, what: &str) -> Result<(), ActionError> {
    let _ = (shop, what);
    Ok(())
}

#[thunk]
fn charged(tx: &mut Evaluation<'_>, call: Charge, result: Result<(), Failed>) -> Result<(), Abort> {
    result.map_err(|failed| Abort::Refused(format!("{failed:?}")))?;
    tx.call(&count(call.shop, call.what))
}

#[thunk]
fn plan(tx: &mut Evaluation<'_>, shop: u32, life: usize) -> Result<(), Abort> {
    charge(shop, format!("action {life}")).enqueue(tx)?;
    let due = tx.now().hlc.plus(Duration::from_millis(300));
    tx.schedule(due, &count(shop, format!("job {life}"))).map(drop)
}

fn registry() -> Registry {
    let mut registry = Registry::with_builtins();
    registry.register::<Sell>().unwrap();
    registry.register::<Revoke>().unwrap();
    registry.register::<Reprice>().unwrap();
    registry.register::<Count>().unwrap();
    registry.register::<Plan>().unwrap();
    registry.action::<Charge>().unwrap().feed(SEARCH).unwrap();
    registry.table(Sale::TABLE).unwrap().table(DONE).unwrap();
    registry.table(PRICES).unwrap().table(BULK).unwrap();
    registry
}

async fn open(folder: &Path, groups: u32) -> Plimsoll {
    let builder = Plimsoll::builder().folder(folder).registry(registry());
    let builder = builder.groups(groups).place([PRICES.shared()]);
    builder.deadline(PATIENCE).open().await.unwrap()
}

fn regroup<P: AsRef<Path>>(sources: impl IntoIterator<Item = P>, groups: u32) -> Rebuild {
    let rebuild = Plimsoll::rebuild(sources).registry(registry());
    rebuild.groups(groups).place([PRICES.shared()])
}

/// A program's clients, and what they expect of the database.
struct Model {
    random: Xoshiro256PlusPlus,
    price: u64,
    sales: BTreeMap<(u32, u64), u64>,
    answered: Vec<(Sell, Committed<u64>)>,
    done: BTreeMap<(u32, String), u32>,
    sink: BTreeMap<(u32, u64), Sale>,
    mark: Option<FeedMark>,
    copies: u32,
}

impl Model {
    fn new() -> Self {
        Self {
            random: Xoshiro256PlusPlus::seed_from_u64(1),
            price: 0,
            sales: BTreeMap::new(),
            answered: Vec::new(),
            done: BTreeMap::new(),
            sink: BTreeMap::new(),
            mark: None,
            copies: 0,
        }
    }

    async fn write(&mut self, db: &Plimsoll, count: usize) {
        for _ in 0..count {
            let key = (self.random.random_range(0..SHOPS), self.random.random_range(0..4));
            if self.random.random_ratio(1, 4) {
                db.submit(&revoke(key.0, key.1)).await.unwrap();
                self.sales.remove(&key);
            } else {
                // Large rows end a feed's batch in the middle of a round.
                let call = sell(key.0, key.1, self.random.random_range(0..200_000));
                let answer = db.submit(&call).await.unwrap();
                assert_eq!(answer.output, self.price, "the shared price is read");
                self.sales.insert(key, self.price);
                self.answered.push((call, answer));
            }
        }
    }

    async fn take_batch(&mut self, db: &Plimsoll, acknowledges: bool) {
        let mut feed = db.consume(SEARCH, self.mark.clone()).await.unwrap();
        let batch = timeout(PATIENCE, feed.next()).await.expect("a change is lost").unwrap();
        self.copies += u32::from(batch.starts_over);
        for (key, row) in &batch.rows {
            match row {
                Some(row) => self.sink.insert(*key, row.clone()),
                None => self.sink.remove(key),
            };
        }
        self.mark = Some(batch.mark.clone());
        if acknowledges {
            batch.acknowledge().await.unwrap();
        }
    }

    async fn check(&mut self, db: &Plimsoll) {
        for (call, first) in &self.answered {
            assert_eq!(&db.submit_as(first.id, call).await.unwrap(), first);
        }
        let all = Scan::forward(Sale::TABLE.all(), usize::MAX);
        let rows = BTreeMap::from_iter(db.rows(STRICT, Sale::TABLE, all).await.unwrap());
        let cents = BTreeMap::from_iter(rows.iter().map(|(key, sale)| (*key, sale.cents)));
        assert_eq!(cents, self.sales);
        let by_cents = Scan::forward(Sale::BY_CENTS.all(), usize::MAX);
        let indexed = db.keys_by(STRICT, Sale::TABLE, by_cents).await.unwrap();
        assert_eq!(indexed.len(), rows.len());
        while self.sink != rows || self.mark.is_none() {
            self.take_batch(db, true).await;
        }
        assert_eq!(self.copies, 1, "the feed starts over");
    }

    /// Checks what earlier lives have left. Leaves jobs, actions, a deleted range, markers in two
    /// rounds, and every other time a batch that is stored but not acknowledged.
    async fn live(&mut self, db: &Plimsoll, life: usize) {
        db.table_ready("sales").await.unwrap();
        self.check(db).await;
        self.write(db, 12).await;
        self.price += 100;
        db.submit(&reprice(self.price)).await.unwrap();
        self.write(db, 12).await;
        self.take_batch(db, life.is_multiple_of(2)).await;
        self.write(db, 6).await;

        let entries = Vec::from_iter((0..400).map(|key| BULK.entry(key, &format!("{life:900}")).unwrap()));
        db.submit(&Put { entries }).await.unwrap();
        let range = BULK.range(..50);
        db.submit(&DeleteRange { range }).await.unwrap();
        for shop in 0..4 {
            db.submit(&plan(shop, life)).await.unwrap();
            let planned = ["job", "action"].map(|what| ((shop, format!("{what} {life}")), 1));
            self.done.extend(planned);
        }
    }

    async fn end(&mut self, db: &Plimsoll) {
        self.check(db).await;
        let worker = tokio::spawn(db.worker(()).action::<Charge>().run());
        let done = soon(async || {
            let done = db.rows(STRICT, DONE, Scan::forward(DONE.all(), usize::MAX)).await;
            done.ok().filter(|done| done.len() == self.done.len())
        });
        assert_eq!(BTreeMap::from_iter(done.await), self.done);
        worker.abort();
    }
}

/// The states of a stopped embedded replica.
struct Stored {
    map: Option<GroupMap>,
    groups: Vec<DiskState>,
    /// The oldest snapshot of the root group, which is not among `groups` if there is a map.
    oldest_of_root: Hlc,
}

fn state_in(folder: &Path) -> DiskState {
    let disk = Arc::new(FolderDisk::open(folder).unwrap());
    DiskState::open(disk, Arc::new(registry()), StateOptions::default()).unwrap()
}

impl Stored {
    fn open(folder: &Path) -> Self {
        let folder = folder.join("replica-1");
        let root = state_in(&folder);
        let map = root.executor().group_map();
        let oldest_of_root = root.executor().versions().oldest();
        let groups = match &map {
            Some(map) => {
                Vec::from_iter((1..=map.all().len()).map(|group| state_in(&folder.join(format!("group-{group}")))))
            }
            None => vec![root],
        };
        Self {
            map,
            groups,
            oldest_of_root,
        }
    }

    fn versions(&self) -> impl Iterator<Item = &DiskVersions> {
        self.groups.iter().map(|state| state.executor().versions())
    }

    /// Every version of a user's key that the snapshots from `oldest` on show. It checks that each
    /// lies with its owner, and each entry of the expiry queue with the key that it holds.
    fn history(&self, oldest: Hlc) -> BTreeMap<(Key, Timestamp), Option<Value>> {
        let mut all = BTreeMap::new();
        for (versions, group) in self.versions().zip(1..) {
            let is_owned = |key: &Key| self.map.as_ref().is_none_or(|map| map.owner(key).number() == group);
            versions.history(oldest, None, &mut |key, at, value| {
                if !key.is_system() {
                    assert!(is_owned(key), "{key} is in group {group}");
                    all.insert((key.clone(), at), value.cloned());
                } else if let Some(queued) = value.filter(|_| key.as_bytes().starts_with(QUEUE)) {
                    assert!(is_owned(&Key::new(queued.as_bytes())), "{key} is in group {group}");
                }
                ControlFlow::Continue(())
            });
        }
        all
    }

    fn newest(versions: &DiskVersions, prefix: &[u8]) -> Vec<(Key, Value)> {
        let (range, at) = (KeyRange::prefix(Key::new(prefix)), Timestamp::last_at(Hlc::MAX));
        let found = versions.scan(&range, at, usize::MAX, Direction::Forward);
        Vec::from_iter(found.into_iter().map(|(key, found)| (key, found.value)))
    }

    fn queue(&self) -> BTreeMap<Key, Value> {
        BTreeMap::from_iter(self.versions().flat_map(|versions| Self::newest(versions, QUEUE)))
    }
}

const QUEUE: &[u8] = b"\xff\xffexpires";

/// Compares the files of two databases, which unlike reads does not depend on how long a test takes.
fn compare(old: &Path, new: &Path, at: Hlc, ids: &[TransactionId]) {
    let (old, new) = (Stored::open(old), Stored::open(new));
    let retained = old.versions().map(History::oldest).chain([old.oldest_of_root]);
    let oldest = retained.fold(at.minus(VERSION_RETENTION), Hlc::max);
    for versions in new.versions() {
        assert_eq!(versions.oldest(), oldest, "the rebuild has ended at {at}");
    }
    // The rebuild may have replayed a job that came after a last flush.
    let flushed = old.versions().map(History::evaluated).min().unwrap();
    let [before, after] = [&old, &new].map(|stored| {
        let mut history = stored.history(oldest);
        history.retain(|(_, at), _| at.hlc <= flushed);
        history
    });
    assert!(
        before.len() > 350 && before == after,
        "{} became {}",
        before.len(),
        after.len()
    );
    assert!(!old.queue().is_empty() && old.queue() == new.queue());

    let first = old.versions().next().unwrap();
    let catalog = Stored::newest(
        old.versions()
            .find(|one| !Stored::newest(one, CATALOG).is_empty())
            .unwrap(),
        CATALOG,
    );
    for (versions, group) in new.versions().zip(1..) {
        assert!(ids.iter().all(|id| versions.outcome(*id).is_some()));
        assert_eq!(Stored::newest(versions, b"\xff\xffg"), [], "contributions are dropped");
        assert_eq!(Stored::newest(versions, LEVELS), Stored::newest(first, LEVELS));
        for (key, value) in catalog.iter().filter(|_| new.map.is_some()) {
            let copy = [b"\xff\xff@c", &[group][..], key.as_bytes()].concat();
            assert_eq!(Stored::newest(versions, &copy)[0].1, *value, "{key}");
        }
    }
}

const CATALOG: &[u8] = b"~plimsoll.tables\0";
const LEVELS: &[u8] = b"\xff\xfflevel";

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_database_keeps_everything_with_more_groups_fewer_and_none() {
    let (folder, mut model) = (tempfile::tempdir().unwrap(), Model::new());
    let data = |life: usize| folder.path().join(life.to_string());
    for (life, (groups, next)) in [(1, 4), (4, 2), (2, 1)].into_iter().enumerate() {
        let db = open(&data(life), groups).await;
        model.live(&db, life).await;
        db.shutdown().await;

        let before = files(&data(life));
        let rebuilt = regroup([data(life)], next).into_embedded(data(life + 1), 1).unwrap();
        assert_eq!(files(&data(life)), before);
        let ids = Vec::from_iter(model.answered.iter().map(|(_, answer)| answer.id));
        compare(&data(life), &data(life + 1), rebuilt.at, &ids);
    }
    let db = open(&data(3), 1).await;
    model.end(&db).await;
    db.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crashed_replica_becomes_a_cluster_with_groups_and_that_an_embedded_database() {
    let (cluster, folder) = (Cluster::new("regrouped", 3), tempfile::tempdir().unwrap());
    let (first, last) = (folder.path().join("first"), folder.path().join("last"));
    let (db, mut model) = (open(&first, 1).await, Model::new());
    model.live(&db, 0).await;
    drop(db);

    std::fs::remove_dir_all(&cluster.folder).unwrap();
    let data = |node: u32| cluster.folder.join(format!("node-{node}"));
    regroup([&first], 3)
        .into_nodes([1, 2, 3].map(|node| (node, data(node))))
        .unwrap();
    let nodes = join_all([1, 2, 3].map(async |node| {
        let builder = cluster.node(node, cluster.credentials(Some(node)));
        builder.registry(registry()).deadline(PATIENCE).open().await.unwrap()
    }))
    .await;
    model.live(&nodes[0], 1).await;
    join_all(nodes.into_iter().map(Plimsoll::shutdown)).await;

    let refusal = regroup([data(1)], 2).into_embedded(&last, 1).unwrap_err().to_string();
    assert!(refusal.contains("majority"), "{refusal}");
    regroup([1, 2, 3].map(data), 2).into_embedded(&last, 1).unwrap();
    let db = open(&last, 2).await;
    model.end(&db).await;
    db.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_that_has_lapsed_still_starts_over() {
    let (folder, mut model) = (tempfile::tempdir().unwrap(), Model::new());
    let (old, new) = (folder.path().join("old"), folder.path().join("new"));
    let db = open(&old, 1).await;
    model.write(&db, 4).await;
    model.check(&db).await;
    db.clear_table("sales").await.unwrap();
    db.shutdown().await;

    regroup([&old], 2).into_embedded(&new, 1).unwrap();
    let db = open(&new, 2).await;
    model.take_batch(&db, true).await;
    assert_eq!(model.copies, 2);
    db.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_import_and_an_unknown_key_of_the_system_are_refused_by_name() {
    let folder = tempfile::tempdir().unwrap();
    let (old, new) = (folder.path().join("old"), folder.path().join("new"));
    let refusal = || regroup([&old], 2).into_embedded(&new, 1).unwrap_err().to_string();
    for marker in [Some(Value::from("an import")), None] {
        let db = open(&old, 1).await;
        let mark = Administer::Load(vec![(Restoring::UNFINISHED.into(), marker.clone())]);
        db.submit(&mark).await.unwrap();
        db.shutdown().await;
        if marker.is_some() {
            assert!(refusal().contains("unfinished"), "{}", refusal());
        }
    }

    let disk = Arc::new(FolderDisk::open(old.join("replica-1")).unwrap());
    let mut versions = DiskVersions::open(disk, "versions-a", 1 << 20).unwrap();
    let at = Timestamp::last_at(versions.evaluated());
    versions.put(Key::new(b"\xff\xfflater"), at, Some(Value::default()));
    let flushed = versions.begin_flush(Vec::new(), versions.standing().clone()).write();
    versions.end_flush(flushed).unwrap();
    drop(versions);
    assert!(refusal().contains("later"), "{}", refusal());
    assert_eq!(Vec::from_iter(files(&new).into_keys()), [new.join("lock")]);
}
