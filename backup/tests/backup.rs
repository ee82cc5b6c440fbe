//! Backups of a database in use, and restores: to any moment that is covered, after backups that
//! failed in the middle, and after restores that did.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, PutOptions, PutPayload, PutResult,
};
use plimsoll::Plimsoll;
use plimsoll::key::{Key, KeyRange, Value};
use plimsoll::limits::VALUE_BYTES_MAX;
use plimsoll::query::{Query, ReadMode};
use plimsoll::runtime::{SubmitError, Watch, WatchError};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll::transaction::Abort;
use plimsoll_backup::{Archive, Backup, BackupError, Keep};
use plimsoll_core::thunk::administer::{Administer, BatchWriter, SortedBatch};
use plimsoll_core::thunk::restore::{Erase, FENCED};
use plimsoll_core::thunk::{Delete, Increment, Put, Resolution, Restoring};
use tokio::time::{sleep, timeout};

const KEYS: u64 = 300;

async fn database() -> Plimsoll {
    Plimsoll::builder().in_memory().open().await.unwrap()
}

fn key(number: u64) -> Key {
    Key::new(format!("k/{number:05}"))
}

fn next(random: &mut u64) -> u64 {
    *random = random
        .wrapping_mul(6_364_136_223_846_793_005)
        .wrapping_add(1_442_695_040_888_963_407);
    *random >> 33
}

/// Writes and deletes keys all over.
async fn write(database: &Plimsoll, random: &mut u64, times: u64) {
    for _ in 0..times {
        let (key, value) = (key(next(random) % KEYS), Value::new(next(random).to_le_bytes()));
        if next(random).is_multiple_of(4) {
            database.submit(&Delete { keys: vec![key] }).await.unwrap();
        } else {
            let entries = vec![(key, value)];
            database.submit(&Put { entries }).await.unwrap();
        }
    }
}

/// Everything that a database has committed.
struct Witness {
    watch: Watch,
    changes: Vec<(Timestamp, Key, Option<Value>)>,
}

impl Witness {
    async fn of(database: &Plimsoll) -> Self {
        let mut watch = database.watch(KeyRange::from(Key::default()));
        watch.begin().await.unwrap();
        let changes = Vec::new();
        Self { watch, changes }
    }

    /// The state at a moment that lies in the past.
    async fn at(&mut self, at: Hlc) -> BTreeMap<Key, Value> {
        while self.watch.resume().unwrap() < Timestamp::last_at(at) {
            if let Ok(batch) = timeout(Duration::from_millis(100), self.watch.next()).await {
                let changes = batch.unwrap().changes.into_iter();
                self.changes
                    .extend(changes.map(|change| (change.timestamp, change.key, change.value)));
            }
        }
        let mut state = BTreeMap::new();
        for (_, key, value) in self.changes.iter().filter(|(timestamp, ..)| timestamp.hlc <= at) {
            match value {
                Some(value) => drop(state.insert(key.clone(), value.clone())),
                None => drop(state.remove(key)),
            }
        }
        state
    }
}

async fn state(database: &Plimsoll) -> BTreeMap<Key, Value> {
    let all = database.scan(KeyRange::from(Key::default()), usize::MAX).await;
    all.unwrap().into_iter().collect()
}

fn memory() -> (Arc<InMemory>, Archive) {
    let store = Arc::new(InMemory::new());
    let archive = Archive::in_store(store.clone(), Path::from("shop"));
    (store, archive)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_moment_of_several_backups_can_be_restored() {
    let (shop, (_, archive)) = (database().await, memory());
    let (mut witness, mut random) = (Witness::of(&shop).await, 1);
    write(&shop, &mut random, 500).await;
    let mut covered = Vec::new();
    for number in 0..4 {
        let other = shop.clone();
        let mut seed = random + number;
        let writer = tokio::spawn(async move { write(&other, &mut seed, 1_000_000).await });
        let taken = match number % 2 {
            0 => archive.backup_until(&shop, sleep(Duration::from_millis(300))).await,
            _ => archive.backup(&shop).await,
        };
        writer.abort();
        let Backup { entries, from, upto } = taken.unwrap();
        assert!(from <= upto, "{from} {upto}");
        // The third one goes on from the second, and reads nothing again.
        assert_eq!(entries == 0, number == 2);
        covered.extend([from, upto, Hlc::from_bits(u64::midpoint(from.bits(), upto.bits()))]);
    }
    covered.sort_unstable();
    covered.dedup();
    assert!(covered.len() >= 6, "{covered:?}");
    for at in covered {
        let again = database().await;
        assert_eq!(archive.restore(&again, Some(at)).await.unwrap().at, at);
        assert!(state(&again).await == witness.at(at).await, "it differs at {at}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_backup_has_only_what_has_changed() {
    let (shop, (store, archive)) = (database().await, memory());
    let value = Value::new(vec![7; 10_000]);
    let entries = (0..50).map(|number| (key(number), value.clone())).collect();
    shop.submit(&Put { entries }).await.unwrap();
    // With the largest value there is no room for many others in one transaction.
    let largest = vec![(key(50), Value::new(vec![7; VALUE_BYTES_MAX]))];
    shop.submit(&Put { entries: largest }).await.unwrap();
    let mut size_before = 0;
    for most in [1_700_000, 30_000, 30_000] {
        archive.backup(&shop).await.unwrap();
        let all = store.list(None).try_collect::<Vec<_>>().await;
        let size = all.unwrap().iter().map(|object| object.size).sum::<u64>();
        assert!(size - size_before <= most, "{size_before} {size}");
        size_before = size;
        let entries = vec![(key(7), Value::new(vec![8; 10_000]))];
        shop.submit(&Put { entries }).await.unwrap();
    }
    archive.backup(&shop).await.unwrap();
    let again = database().await;
    archive.restore(&again, None).await.unwrap();
    assert!(state(&again).await == state(&shop).await);
}

/// A store that fails from some write on, as for a process that is killed there.
#[derive(Debug)]
struct Failing {
    store: Arc<InMemory>,
    writes_left: AtomicI64,
}

impl fmt::Display for Failing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("failing")
    }
}

#[async_trait::async_trait]
impl ObjectStore for Failing {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> object_store::Result<PutResult> {
        if self.writes_left.fetch_sub(1, Ordering::SeqCst) <= 0 {
            return Err(Error::NotImplemented {
                operation: "a write".into(),
                implementer: self.to_string(),
            });
        }
        self.store.put_opts(path, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> object_store::Result<Box<dyn MultipartUpload>> {
        self.store.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> object_store::Result<GetResult> {
        self.store.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, object_store::Result<Path>>,
    ) -> BoxStream<'static, object_store::Result<Path>> {
        self.store.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
        self.store.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> object_store::Result<ListResult> {
        self.store.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> object_store::Result<()> {
        self.store.copy_opts(from, to, options).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_fails_at_any_write_leaves_the_earlier_ones_whole() {
    let (shop, (store, archive)) = (database().await, memory());
    let (mut witness, mut random) = (Witness::of(&shop).await, 1);
    write(&shop, &mut random, 200).await;
    let mut last = archive.backup(&shop).await.unwrap().upto;
    let mut failures = 0;
    for writes in 0.. {
        write(&shop, &mut random, 50).await;
        let failing = Arc::new(Failing {
            store: store.clone(),
            writes_left: AtomicI64::new(writes),
        });
        let taken = Archive::in_store(failing, Path::from("shop")).backup(&shop).await;
        match &taken {
            Ok(backup) => last = backup.upto,
            Err(error) => assert!(matches!(error, BackupError::Store { .. }), "{error}"),
        }
        failures += usize::from(taken.is_err());
        let again = database().await;
        let restored = match archive.restore(&again, None).await {
            Err(BackupError::Incomplete { last, .. }) if taken.is_err() => archive.restore(&again, Some(last)).await,
            restored => restored,
        };
        let restored = restored.unwrap();
        assert!(restored.at >= last, "a whole backup was lost");
        assert!(
            state(&again).await == witness.at(restored.at).await,
            "after {writes} writes"
        );
        if taken.is_ok() {
            break;
        }
    }
    assert!(failures >= 2, "entries and the index are written: {failures}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_backup_writes_nothing_and_names_the_last_whole_moment() {
    let (shop, (store, archive), mut random) = (database().await, memory(), 1);
    write(&shop, &mut random, 20).await;
    let (first, whole) = (archive.backup(&shop).await.unwrap().upto, state(&shop).await);
    write(&shop, &mut random, 20).await;
    archive.backup(&shop).await.unwrap();
    let names = store
        .list(None)
        .map_ok(|object| object.location.to_string())
        .try_collect::<Vec<_>>()
        .await
        .unwrap();
    damage(&store, names.iter().rfind(|name| name.ends_with("/000000")).unwrap()).await;

    let again = database().await;
    let refused = archive.restore(&again, None).await.unwrap_err();
    assert!(
        matches!(refused, BackupError::Incomplete { last, .. } if last == first),
        "{refused}"
    );
    assert!(state(&again).await.is_empty());
    archive.restore(&again, Some(first)).await.unwrap();
    assert!(state(&again).await == whole);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_restore_keeps_clients_out_until_another_has_started_over() {
    let (shop, (_, archive)) = (database().await, memory());
    write(&shop, &mut 1, 50).await;
    archive.backup(&shop).await.unwrap();
    for groups in [1, 3] {
        let folder = tempfile::tempdir().unwrap();
        let open = async || {
            Plimsoll::builder()
                .groups(groups)
                .folder(folder.path())
                .deadline(Duration::from_secs(8))
                .open()
                .await
                .unwrap()
        };
        let (again, fence) = (open().await, Value::new(format!("{FENCED}of another archive")));
        let load = Administer::Restore(fence.clone(), vec![("left".into(), Some("over".into()))]);
        again.submit(&Restoring { since_ms: 0 }).await.unwrap();
        again.submit(&Administer::Fence(fence.clone())).await.unwrap();
        again.submit(&load).await.unwrap();
        again.shutdown().await;

        let (again, add) = (
            open().await,
            Increment {
                key: "stock".into(),
                amount: 5,
            },
        );
        let local = again.read(ReadMode::Snapshot, Query::keys(["left".into()]));
        let (strict, local, added) = tokio::join!(again.get("left"), local, again.submit(&add));
        assert!(
            strict.is_err() && local.is_err() && added.is_err(),
            "{strict:?} {local:?} {added:?}"
        );
        assert!(matches!(archive.backup(&again).await, Err(BackupError::NotEmpty(_))));

        archive.restore(&again, None).await.unwrap();
        // The first restore only seemed dead.
        again.submit(&load).await.unwrap_err();
        let sorted = Administer::RestoreSorted(fence.clone(), SortedBatch::of(&[("left".into(), "over".into())]));
        again.submit(&sorted).await.unwrap_err();
        again.submit(&Erase(fence.clone())).await.unwrap_err();
        again.submit(&Administer::Fence(fence)).await.unwrap_err();
        assert!(state(&again).await == state(&shop).await);
        assert!(matches!(
            archive.restore(&again, None).await,
            Err(BackupError::NotEmpty(_))
        ));
        again.submit(&add).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_without_a_fence_is_not_continued_and_nothing_is_erased() {
    let (shop, (_, archive)) = (database().await, memory());
    write(&shop, &mut 1, 20).await;
    archive.backup(&shop).await.unwrap();
    let again = database().await;
    write(&again, &mut 2, 20).await;
    for (marker, cause) in [("1.0 2.0", "did not keep clients out"), ("import", "an import")] {
        let mark = Administer::Load(vec![(Restoring::UNFINISHED.into(), Some(marker.into()))]);
        again.submit(&mark).await.unwrap();
        let before = state(&again).await;
        let Err(BackupError::NotEmpty(why)) = archive.restore(&again, None).await else {
            panic!("it was not refused");
        };
        assert!(why.contains(cause) && why.contains("new database"), "{why}");
        assert!(state(&again).await == before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_of_the_latest_moment_fails_at_a_hole_and_names_the_last_whole_one() {
    for lost in ["changes/", "/index"] {
        let (shop, (store, archive), mut random) = (database().await, memory(), 1);
        let (mut witness, mut lists) = (Witness::of(&shop).await, Vec::new());
        for _ in 0..3 {
            write(&shop, &mut random, 20).await;
            match lost {
                "changes/" => archive.backup_until(&shop, async {}).await.unwrap(),
                _ => archive.backup(&shop).await.unwrap(),
            };
            lists.push(store.list(None).try_collect::<Vec<_>>().await.unwrap());
        }
        // It is an object of the second backup, on which the third builds.
        let mut second = lists[1].iter().filter(|object| !lists[0].contains(object));
        let object = second.find(|object| object.location.as_ref().contains(lost)).unwrap();
        store.delete(&object.location).await.unwrap();

        assert_eq!(archive.list().await.unwrap().faults.len(), 1, "{lost}");
        let again = database().await;
        let refused = archive.restore(&again, None).await;
        let Err(BackupError::Incomplete { last, .. }) = refused else {
            panic!("{lost}: {refused:?}")
        };
        archive.restore(&again, Some(last)).await.unwrap();
        assert!(state(&again).await == witness.at(last).await, "{lost}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_and_other_clusters_are_refused() {
    let (shop, (store, archive)) = (database().await, memory());
    shop.submit(&Put {
        entries: vec![(key(1), "one".into())],
    })
    .await
    .unwrap();
    let refused = archive.restore(&database().await, None).await.unwrap_err();
    assert_eq!(refused.to_string(), "InMemory/shop holds no complete backup");
    archive.backup(&shop).await.unwrap();
    let refused = archive.backup(&database().await).await.unwrap_err();
    assert!(matches!(refused, BackupError::OtherCluster { .. }), "{refused}");

    damage(&store, "000000").await;
    let refused = archive.restore(&database().await, None).await.unwrap_err();
    assert!(matches!(refused, BackupError::Damaged { .. }), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_takes_a_database_to_other_groups() {
    let ((_, archive), grouped) = (memory(), |count| Plimsoll::builder().in_memory().groups(count).open());
    let (shop, again) = (grouped(3).await.unwrap(), grouped(5).await.unwrap());
    write(&shop, &mut 1, 200).await;
    archive.backup(&shop).await.unwrap();
    archive.restore(&again, None).await.unwrap();
    assert!(state(&shop).await.len() > 50);
    assert_eq!(state(&again).await, state(&shop).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_batches_of_an_incremental_base_are_restored_with_the_values_of_the_earlier_one() {
    let (shop, (_, archive), again) = (database().await, memory(), database().await);
    for (step, text) in [(1, "first"), (3, "second")] {
        let entry = |number| (key(number), Value::new(format!("{number} is of the {text} backup")));
        let entries = (0..5_500).step_by(step).map(entry).collect();
        shop.submit(&Put { entries }).await.unwrap();
        let keys = vec![key(step as u64), key(1_000 + step as u64)];
        shop.submit(&Delete { keys }).await.unwrap();
        archive.backup(&shop).await.unwrap();
    }
    archive.restore(&again, None).await.unwrap();
    assert!(state(&shop).await.len() > 5_000);
    assert!(state(&again).await == state(&shop).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_marker_of_an_import_beside_a_backup_does_not_end_its_restore() {
    let (shop, (_, archive), again) = (database().await, memory(), database().await);
    let import = async {
        for marker in [Some("import".into()), None] {
            let mark = Administer::Load(vec![(Restoring::UNFINISHED.into(), marker)]);
            shop.submit(&mark).await.unwrap();
            write(&shop, &mut 1, 3).await;
        }
    };
    archive.backup(&shop).await.unwrap();
    archive.backup_until(&shop, import).await.unwrap();
    archive.restore(&again, None).await.unwrap();
    assert!(state(&again).await == state(&shop).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sorted_batch_with_a_bad_entry_writes_nothing() {
    let database = database().await;
    let (long_key, long_value) = (vec![b'k'; 5_000], vec![0; VALUE_BYTES_MAX + 1]);
    for (key, value, told) in [
        (&b"a"[..], &b""[..], "not above the one before"),
        (Restoring::UNFINISHED.as_bytes(), b"1", "belongs to Plimsoll"),
        (b"~plimsoll.jobs\0", b"", "belongs to Plimsoll"),
        (b"\xff\xffx", b"", "reserved for Plimsoll"),
        (&long_key, b"", "a key that thunk"),
        (b"c", &long_value, "the value for"),
    ] {
        let mut batch = BatchWriter::default();
        batch.push(b"b", Some(b"good"));
        batch.push(key, Some(value));
        let error = database.submit(&Administer::LoadSorted(batch.finish())).await;
        let error = error.unwrap_err().to_string();
        assert!(error.contains(told), "{error}");
    }
    assert!(state(&database).await.is_empty());
}

/// Flips a bit of the first object whose name ends like this.
async fn damage(store: &InMemory, end: &str) {
    let all = store.list(None).try_collect::<Vec<_>>().await.unwrap();
    let path = &all
        .iter()
        .find(|object| object.location.as_ref().ends_with(end))
        .unwrap()
        .location;
    let mut bytes = store.get(path).await.unwrap().bytes().await.unwrap().to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    store.put(path, bytes.into()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_base_is_named_and_neither_built_on_nor_kept_by_a_prune() {
    let (shop, (store, archive), mut random) = (database().await, memory(), 1);
    write(&shop, &mut random, 20).await;
    archive.backup(&shop).await.unwrap();
    assert_eq!(archive.verify().await.unwrap().faults, [""; 0]);
    damage(&store, "000000").await;
    let faults = archive.verify().await.unwrap().faults;
    assert!(
        matches!(&faults[..], [fault] if fault.contains("000000` is damaged")),
        "{faults:?}"
    );
    assert!(matches!(
        archive.prune(Keep::Last(1)).await,
        Err(BackupError::Damaged { .. })
    ));

    archive.backup(&shop).await.unwrap();
    archive.prune(Keep::Last(1)).await.unwrap();
    let listing = archive.verify().await.unwrap();
    assert!(listing.faults.is_empty() && listing.backups.len() == 1, "{listing:?}");
    let again = database().await;
    archive.restore(&again, None).await.unwrap();
    assert!(state(&again).await == state(&shop).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_keeps_every_moment_of_the_backups_that_it_keeps() {
    let (shop, (_, archive), mut random) = (database().await, memory(), 1);
    let mut witness = Witness::of(&shop).await;
    for _ in 0..11 {
        write(&shop, &mut random, 10).await;
        archive.backup(&shop).await.unwrap();
    }
    let all = archive.list().await.unwrap();
    assert_eq!(
        (all.backups.len(), all.gaps().len(), &all.faults[..]),
        (11, 10, &[][..])
    );
    assert_eq!(archive.prune(Keep::For(Duration::from_secs(3_600))).await.unwrap(), 0);
    for count in [5, 2] {
        let announced = archive.prunable(Keep::Last(count)).await.unwrap();
        assert_eq!(archive.prune(Keep::Last(count)).await.unwrap(), announced);
        let left = archive.verify().await.unwrap();
        assert!(
            left.faults.is_empty() && left.backups.ends_with(&all.backups[11 - count..]),
            "{left:?}"
        );
        for backup in &left.backups {
            let again = database().await;
            archive.restore(&again, Some(backup.upto)).await.unwrap();
            assert!(state(&again).await == witness.at(backup.upto).await);
        }
    }
    let left = archive.list().await.unwrap().backups;
    assert!(
        left.iter().all(|backup| backup.from >= all.backups[8].from),
        "the ninth is full: {left:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_outlasts_a_store_that_fails_and_leaves_no_gap() {
    let (shop, (store, archive), mut random) = (database().await, memory(), 1);
    let first = archive.backup(&shop).await.unwrap();
    let failing = Arc::new(Failing {
        store,
        writes_left: AtomicI64::new(0),
    });
    let follower = Archive::in_store(failing.clone(), Path::from("shop"));
    write(&shop, &mut random, 20).await;
    let mending = async {
        while follower.progress().store_errors < 3 {
            sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(follower.progress().upto, Some(first.upto));
        failing.writes_left.store(1_000, Ordering::SeqCst);
    };
    let taken = tokio::join!(follower.backup_until(&shop, async {}), mending).0.unwrap();
    assert_eq!(
        (follower.progress().upto, follower.progress().gaps),
        (Some(taken.upto), 0)
    );
    let again = database().await;
    archive.restore(&again, None).await.unwrap();
    assert!(state(&again).await == state(&shop).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_of_before_a_restore_is_refused_also_after_a_restart() {
    refuses_earlier_ids(1).await;
    refuses_earlier_ids(4).await;
}

async fn refuses_earlier_ids(groups: u32) {
    let (shop, (_, archive), folder) = (database().await, memory(), tempfile::tempdir().unwrap());
    let visit = Increment {
        key: "visits".into(),
        amount: 1,
    };
    let id = shop.submit(&visit).await.unwrap().id;
    archive.backup(&shop).await.unwrap();
    let open = async || {
        let builder = Plimsoll::builder().in_memory().groups(groups);
        builder.folder(folder.path().join("db")).open().await.unwrap()
    };
    let mut again = open().await;
    archive.restore(&again, None).await.unwrap();
    for visits in [2, 3] {
        let refused = again.submit_as(id, &visit).await;
        assert!(
            matches!(
                refused,
                Err(SubmitError::Aborted {
                    abort: Abort::Expired { .. },
                    ..
                })
            ),
            "{refused:?}"
        );
        assert_eq!(again.status(id).await.unwrap().known, plimsoll::Known::Expired);
        assert_eq!(again.resolve(id).await.unwrap(), Resolution::Expired);
        assert_eq!(again.submit(&visit).await.unwrap().output, visits);
        again.shutdown().await;
        again = open().await;
    }
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn a_new_folder_is_private_and_memory_is_no_place() {
    use std::os::unix::fs::PermissionsExt;
    let above = tempfile::tempdir().unwrap();
    let folder = above.path().join("backup");
    Archive::open(folder.to_str().unwrap())
        .unwrap()
        .backup(&database().await)
        .await
        .unwrap();
    assert_eq!(folder.metadata().unwrap().permissions().mode() & 0o777, 0o700);

    // This one has other content, so it stays as it is.
    let shared = Archive::open(above.path().to_str().unwrap()).unwrap();
    shared.backup(&database().await).await.unwrap();
    for entry in std::fs::read_dir(&above).unwrap().map(Result::unwrap) {
        assert_eq!(entry.metadata().unwrap().permissions().mode() & 0o077, 0, "{entry:?}");
    }
    assert!(matches!(Archive::open("memory:///x"), Err(BackupError::Place { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_other_programs_in_an_archive_are_ignored() {
    let (source, folder) = (database().await, tempfile::tempdir().unwrap());
    write(&source, &mut 1, 20).await;
    let archive = Archive::open(folder.path().to_str().unwrap()).unwrap();
    archive.backup(&source).await.unwrap();
    let entries = std::fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
    for directory in entries.filter(|path| path.is_dir()).chain([folder.path().to_owned()]) {
        for name in [
            ".DS_Store",
            "._000000",
            "Thumbs.db",
            "Icon\r",
            "000000 (1)",
            "index~",
            "7",
        ] {
            std::fs::write(directory.join(name), "view").unwrap();
        }
    }
    let listing = archive.verify().await.unwrap();
    assert_eq!((listing.backups.len(), listing.faults), (1, Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_of_the_old_database_cannot_resume_on_the_restored_one() {
    let (shop, (_, archive)) = (database().await, memory());
    let put = async |database: &Plimsoll, number| {
        let entries = vec![(key(number), "1".into())];
        database.submit(&Put { entries }).await.unwrap().timestamp
    };
    put(&shop, 1).await;
    archive.backup(&shop).await.unwrap();
    for groups in [1, 3] {
        let (lost, range) = (put(&shop, 2).await, KeyRange::prefix("k/".into()));
        let rules = [plimsoll::groups::Rule::in_group(range.clone(), groups)];
        let again = Plimsoll::builder()
            .in_memory()
            .groups(groups)
            .place(rules)
            .open()
            .await
            .unwrap();
        // This one has reconnected before the restore.
        let mut early = again.watch(range.clone());
        early.begin().await.unwrap();
        archive.restore(&again, None).await.unwrap();
        let restored = again.read(ReadMode::Strict, Query::keys([key(1)])).await.unwrap();
        let during = restored.answer.keys[0].as_ref().unwrap().timestamp;
        let (_, mut fresh) = again.follow(range.clone()).await.unwrap();
        put(&again, 3).await;
        for mut watch in [
            early,
            again.watch(range.clone()).after(lost),
            again.watch(range).after(during),
        ] {
            let next = watch.next().await;
            assert!(matches!(next, Err(WatchError::Collected { .. })), "{groups}: {next:?}");
        }
        assert_eq!(fresh.next().await.unwrap().changes[0].key, key(3));
    }
}
