//! Small records that read, write or return much are evaluated in slices, within the budget.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::future::join_all;
use plimsoll::id::NodeId;
use plimsoll::limits::MEMORY_BYTES_MIN;
use plimsoll::prelude::*;
use plimsoll::thunk::{Put, Registry};
use plimsoll::time::Hlc;
use plimsoll_core::groups::{GroupId, GroupMap, Layout, Rule};
use plimsoll_core::transaction::{Record, Settlement, ThunkId};

use crate::pipeline::{evaluate, evaluated_in, evaluation_of};
use plimsoll_engine::client;
use plimsoll_engine::engine::{Budget, Done, Policy, Report, Task, Work, Worker};
use plimsoll_engine::replica::{DiskState, Notes, ReplicaState, StateOptions};
use plimsoll_protocol::{Batch, SyncMark};
use plimsoll_store::disk::SimulatedDisk;

use crate::loopback::PATIENCE;

const BUDGET: usize = 16 << 20;
const LARGE: usize = 50_000;
const RECORDS: u64 = 200;

/// Counts its calls, and writes and returns so many bytes.
#[thunk(name = "amplify", writes("count", "large"))]
fn amplify(tx: &mut Evaluation<'_>, written: usize, returned: usize) -> Result<(u64, Value), Abort> {
    let count = tx.get_as::<u64>(&"count".into())?.unwrap_or(0) + 1;
    tx.put_as(&"count".into(), &count)?;
    tx.put(&"large".into(), Value::new(vec![count as u8; written]))?;
    Ok((count, Value::new(vec![count as u8; returned])))
}

fn registry() -> Arc<Registry> {
    let mut registry = Registry::with_builtins();
    registry.register::<Amplify>().unwrap();
    Arc::new(registry)
}

/// Records under so many different ids. Three coordinators have one at each time.
fn batch<T: Thunk>(thunk: &T, ids: u64) -> Arc<Batch> {
    batch_of(RECORDS, thunk, ids)
}

fn batch_of<T: Thunk>(count: u64, thunk: &T, ids: u64) -> Arc<Batch> {
    const START_MS: u64 = 1_800_000_000_000;
    let (registry, arguments) = (registry(), client::arguments(thunk).unwrap());
    let record = |number: u64| {
        let id = TransactionId::from_parts(START_MS + number % ids, [0; 10]);
        let transaction = client::admit(&registry, id, ThunkId::of::<T>(), arguments.clone()).unwrap();
        let (hlc, node) = (
            Hlc::from_unix_millis(START_MS + number / 3),
            NodeId::new(1 + number as u32 % 3),
        );
        (Timestamp { hlc, node }, Arc::new(Record { hlc, transaction }))
    };
    let (records, upto) = (
        (0..count).map(record).collect(),
        Hlc::from_unix_millis(START_MS + count),
    );
    Arc::new(Batch { records, upto })
}

fn worker(disk: &SimulatedDisk, registry: Arc<Registry>) -> Worker<DiskState> {
    let state = DiskState::open(Arc::new(disk.clone()), registry, StateOptions::default()).unwrap();
    let notes = Notes::with_journal(Arc::new(disk.clone()), state.flushed(), None, Hlc::ZERO).unwrap();
    Worker::noting(NodeId::new(1), state, Policy::default(), notes)
}

/// Evaluates a batch in one piece, and crashes before any flush.
fn at_once(disk: &SimulatedDisk, batch: &Arc<Batch>) -> Vec<Settlement> {
    evaluate(&mut worker(disk, registry()), batch).settlements
}

/// Grants credit at once, and ends a flush only when the worker has nothing else to do.
fn answer_slowly(done: Done<()>, queue: &mut VecDeque<Work>) {
    match done {
        Done::Report(Report::Flush { flush, .. }) => queue.push_back(Work::EndFlush(flush.write())),
        Done::Report(Report::Pressure(_)) => queue.push_front(Work::Resume),
        _ => {}
    }
}

/// Evaluates a batch on the slowest disk.
fn in_slices(worker: Worker<DiskState>, batch: Arc<Batch>) -> Vec<Settlement> {
    let mut worker = worker.within(Budget::new(BUDGET));
    let (mut queue, mut settled) = (VecDeque::from([evaluation_of(batch)]), Vec::new());
    while let Some(work) = queue.pop_front() {
        let mut done = Vec::<Done<()>>::new();
        worker.run(work, &mut done).unwrap();
        let held = worker.state().executor().unflushed_bytes();
        assert!(held < BUDGET as u64 / 8, "{held} bytes wait for a flush");
        worker.run_deferred(&mut done);
        for done in done {
            match evaluated_in(&done) {
                Some(slice) => {
                    assert!(
                        slice.settlements.len() * LARGE < BUDGET / 32,
                        "{} records",
                        slice.settlements.len()
                    );
                    assert!(slice.settlements.iter().all(|one| one.record.hlc <= slice.upto));
                    settled.extend_from_slice(&slice.settlements);
                }
                None => answer_slowly(done, &mut queue),
            }
        }
    }
    settled
}

#[test]
fn a_replica_flushes_what_it_has_applied_while_a_record_waits_for_a_dead_group() {
    let rules = [("", 1), ("other", 2)].map(|(prefix, group)| Rule::in_group(KeyRange::prefix(prefix.into()), group));
    let members = |group: GroupId| vec![NodeId::new(group.number().max(1))];
    let layout = Arc::new(Layout::new(GroupMap::new(2, rules).unwrap(), members).unwrap());
    let state = DiskState::open(Arc::new(SimulatedDisk::new(2)), registry(), StateOptions::default()).unwrap();
    let worker = worker(&SimulatedDisk::new(1), registry()).with_groups(&layout, [(GroupId::FIRST, state)].into());
    let (mut worker, mut batch) = (
        worker.unwrap(),
        Arc::unwrap_or_clone(batch(&amplify(LARGE, 0), RECORDS)),
    );
    let (waiting, record) = &mut batch.records[30];
    Arc::make_mut(record).transaction.footprint.reads.push("other".into());
    let below = waiting.hlc.prev();
    let (batch, void) = (Arc::new(batch), Vec::new());
    let (tasks, behind) = (vec![(GroupId::FIRST, Task::Evaluate { batch, void })], SyncMark(0));
    let mut queue = VecDeque::from([Work::Tasks { tasks, behind }, Work::Relieve]);
    while let Some(work) = queue.pop_front() {
        let mut done = Vec::<Done<()>>::new();
        worker.run(work, &mut done).unwrap();
        worker.run_deferred(&mut done);
        for done in done {
            if let Done::Report(Report::Flush { flush, .. }) = done {
                queue.push_back(Work::EndFlush(flush.write()));
            }
        }
    }
    assert_eq!(worker.states().last().unwrap().1.flushed(), below);
}

#[test]
fn small_records_that_are_kept_for_a_dump_stay_within_their_share_of_the_budget() {
    const COUNT: u64 = 15_000;
    let kept_within = |budget: Budget| {
        let mut worker = worker(&SimulatedDisk::new(1), registry()).within(budget);
        let batch = batch_of(COUNT, &amplify(0, 0), COUNT);
        let records = Vec::from_iter(batch.records.iter().map(|(_, record)| Arc::downgrade(record)));
        let upto = batch.upto;
        let mut queue = VecDeque::from([evaluation_of(batch)]);
        while let Some(work) = queue.pop_front() {
            let mut done = Vec::<Done<()>>::new();
            worker.run(work, &mut done).unwrap();
            worker.run_deferred(&mut done);
            done.into_iter().for_each(|done| answer_slowly(done, &mut queue));
        }
        assert_eq!(worker.state().evaluated(), upto);
        records.iter().filter(|record| record.strong_count() > 0).count()
    };
    assert_eq!(kept_within(Budget::default()), COUNT as usize);
    let kept = kept_within(Budget::new(MEMORY_BYTES_MIN));
    assert!(kept > 2_000, "only {kept} records are kept");
    let bytes = kept * size_of::<Record>();
    assert!(bytes < MEMORY_BYTES_MIN / 64, "{kept} records are kept");
}

#[test]
fn the_hot_rows_of_all_groups_together_take_little_of_a_large_budget() {
    let (groups, behind) = ([1, 2, 3, 4], SyncMark(0));
    let key = |group: u32| Key::from(group.to_string().as_str());
    let rules = [("", 1), ("2", 2), ("3", 3), ("4", 4)]
        .map(|(prefix, group)| Rule::in_group(KeyRange::prefix(prefix.into()), group));
    let layout = Arc::new(Layout::new(GroupMap::new(4, rules).unwrap(), |_| vec![NodeId::new(1)]).unwrap());
    let state = || DiskState::open(Arc::new(SimulatedDisk::new(2)), registry(), StateOptions::default()).unwrap();
    let states = groups.map(|group| (GroupId::new(group), state()));
    let worker = worker(&SimulatedDisk::new(1), registry()).with_groups(&layout, states.into());
    let mut worker = worker.unwrap().within(Budget::new(8 << 30));
    let tasks = Vec::from(groups.map(|group| {
        let entries = vec![(key(group), Value::new(vec![7; LARGE]))];
        let (batch, void) = (batch(&Put { entries }, RECORDS), Vec::new());
        (GroupId::new(group), Task::Evaluate { batch, void })
    }));
    let (mut queue, mut most) = (VecDeque::from([Work::Tasks { tasks, behind }]), 0);
    while let Some(work) = queue.pop_front() {
        let mut done = Vec::<Done<()>>::new();
        worker.run(work, &mut done).unwrap();
        most = most.max(
            worker
                .states()
                .map(|(_, state)| state.executor().unflushed_bytes())
                .sum::<u64>(),
        );
        worker.run_deferred(&mut done);
        done.into_iter().for_each(|done| answer_slowly(done, &mut queue));
    }
    assert!((16 << 20..26 << 20).contains(&most), "{most} bytes wait for a flush");
    let upto = batch(&amplify(0, 0), 1).upto;
    assert!(worker.states().skip(1).all(|(_, state)| state.evaluated() == upto));
}

#[test]
fn writes_outputs_and_repeated_ids_are_cut_by_their_bytes_with_the_same_results() {
    for (thunk, ids) in [
        (amplify(LARGE, 0), RECORDS),
        (amplify(0, LARGE), RECORDS),
        (amplify(0, LARGE), 1),
    ] {
        let batch = batch(&thunk, ids);
        let expected = at_once(&SimulatedDisk::new(1), &batch);
        assert_eq!(expected.len() as u64, RECORDS);
        assert!(in_slices(worker(&SimulatedDisk::new(1), registry()), batch) == expected);
    }
}

#[test]
fn a_journal_larger_than_the_budget_is_replayed_in_slices_without_its_thunk() {
    let (disk, batch) = (SimulatedDisk::new(1), batch(&amplify(LARGE, LARGE), RECORDS));
    let expected = at_once(&disk, &batch);
    assert!(disk.used() > BUDGET as u64);
    assert!(in_slices(worker(&disk.reopen(), Arc::new(Registry::with_builtins())), batch) == expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_that_leave_their_outputs_stop_nobody_and_get_them_later() {
    for groups in [1, 3] {
        let folder = tempfile::tempdir().unwrap();
        let builder = crate::shape::builder()
            .folder(folder.path().join("db"))
            .groups(groups)
            .thunk::<Amplify>();
        let database = builder
            .deadline(PATIENCE)
            .memory(MEMORY_BYTES_MIN)
            .open()
            .await
            .unwrap();
        let large = amplify(0, 1_000_000);
        let mut calls = Vec::from_iter((0..60).map(|_| Box::pin(database.submit(&large))));
        let mut counts = Vec::new();
        // Each is polled once, which submits it.
        calls.retain_mut(|call| {
            let ended = futures_util::FutureExt::now_or_never(call);
            ended.map(|ended| counts.push(ended.unwrap().output.0)).is_none()
        });
        counts.push(database.submit(&amplify(0, 0)).await.unwrap().output.0);
        let answers = database.replicas().await[0].queues.answer_bytes;
        assert!(answers.length <= 2 * answers.limit, "{answers:?}");
        counts.extend(join_all(calls).await.into_iter().map(|ended| ended.unwrap().output.0));
        counts.sort_unstable();
        assert_eq!(counts, Vec::from_iter(1..=61), "each took effect once");
        database.shutdown().await;
    }
}
