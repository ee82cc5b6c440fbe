//! Tests of what threads share without waiting for each other, under every order of their steps
//! that makes a difference. Loom runs each test once for each order.
//!
//! `docs/internals/verification.md#thread-interleavings` has the command that runs them.

use loom::model::Builder;
use loom::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use loom::thread::{self, JoinHandle};

use super::*;
use crate::engine::state::shared::Shared;
use plimsoll_core::handoff::{Batch, Evaluated};
use plimsoll_core::id::GroupId;
use plimsoll_core::thunk::Increment;
use plimsoll_core::transaction::Record;
use plimsoll_protocol::host::News;

/// Loom gives a thread a stack of 32 KiB. A step of a replica needs more in a debug build.
const STACK_WORDS: usize = 1 << 18;

/// How often a thread may be interrupted within one order. Bugs that were planted to try these
/// tests show with at most four interruptions.
const PREEMPTIONS_MAX: usize = 4;

/// Runs a test under all orders.
fn permute(test: fn()) {
    let mut model = Builder::new();
    model.preemption_bound = Some(PREEMPTIONS_MAX);
    model.check(move || spawn(test).join().expect("it has not panicked"));
}

fn spawn<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let thread = thread::Builder::new().stack_size(STACK_WORDS);
    thread.spawn(run).expect("memory")
}

fn worker_in_memory() -> Worker<MemoryState> {
    let state = MemoryState::new(Arc::new(Registry::with_builtins()));
    Worker::new(NodeId::new(1), state, Policy::default())
}

/// A record that adds one to a key, so many seconds after the start.
fn increment(second: u64, key: &str) -> (Timestamp, Arc<Record>) {
    let (ms, node) = (START_MS + second * 1_000, NodeId::new(1));
    let (key, amount) = (key.into(), 1);
    let arguments = client::arguments(&Increment { key, amount }).expect("plain data");
    let (id, thunk) = (TransactionId::from_parts(ms, [0; 10]), ThunkId::of::<Increment>());
    let admitted = client::admit(&Registry::with_builtins(), id, thunk, arguments);
    let (hlc, transaction) = (Hlc::from_unix_millis(ms), admitted.expect("a sound transaction"));
    (Timestamp { hlc, node }, Arc::new(Record { hlc, transaction }))
}

fn batch(records: Vec<(Timestamp, Arc<Record>)>) -> Arc<Batch> {
    let upto = records.last().expect("one at least").0.hlc;
    Arc::new(Batch { records, upto })
}

fn evaluate<S: ReplicaState>(worker: &mut Worker<S>, batch: &Arc<Batch>) -> Evaluated {
    let task = Task::Evaluate {
        batch: Arc::clone(batch),
        void: Vec::new(),
    };
    let work = Work::Tasks {
        tasks: vec![(GroupId::ROOT, task)],
        behind: SyncMark::default(),
    };
    let mut done = Vec::<Done<u64>>::new();
    worker.run(work, &mut done).expect("a sound store");
    let Some(Done::Report(Report::News { mut news, .. })) = done.pop() else {
        panic!("the worker reports no batch");
    };
    match news.pop() {
        Some((GroupId::ROOT, News::Node(plimsoll_protocol::Input::Evaluated(evaluated)))) => evaluated,
        other => panic!("{other:?}"),
    }
}

/// When the version of "a" was written that the snapshot at `at` shows.
fn written<S: ReplicaState>(shared: &Shared<S>, at: Hlc) -> Option<Hlc> {
    let found = shared.read().get(at, &"a".into()).expect("the snapshot is kept");
    found.map(|found| found.timestamp.hlc)
}

#[test]
fn who_sees_a_bound_finds_everything_below_it_and_nobody_reads_after_the_end() {
    permute(|| {
        let mut replica = Replica::in_memory(Policy::default());
        replica.pass(20);
        let reader = LocalReader::beside(&replica.worker);
        let [is_told, has_ended] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
        let reading = {
            let (is_told, has_ended) = (Arc::clone(&is_told), Arc::clone(&has_ended));
            spawn(move || {
                let before = (is_told.load(Ordering::Acquire), has_ended.load(Ordering::Acquire));
                (before, reader.read(ReadMode::Snapshot, &Query::keys(["a".into()])))
            })
        };
        let submit = replica.put(1, "a", 1);
        replica.step([submit]);
        replica.sync();
        while replica.answers.is_empty() {
            replica.pass(1);
        }
        is_told.store(true, Ordering::Release);
        replica.step([Input::Failed("the test is over".to_owned())]);
        has_ended.store(true, Ordering::Release);
        let ((was_told, had_ended), page) = reading.join().expect("it has not panicked");
        let Some((1, Answer::Settled(settled, _))) = replica.answers.pop() else {
            panic!("{:?}", replica.answers);
        };
        if let Some(page) = page {
            let page = page.expect("it is in memory");
            let is_there = page.found.keys[0].is_some();
            assert_eq!(is_there, page.at >= settled.record.hlc, "at {}", page.at);
            assert!(is_there || !was_told, "its caller was told of the commit");
            assert!(!had_ended, "nobody reads any more");
        }
    });
}

#[test]
fn a_watch_that_waits_hears_of_every_change() {
    const CHANGES: u64 = 2;
    permute(|| {
        let shared = Shared::new(GroupId::ROOT, 0, Arc::default());
        // How often the worker has told the reader of a change. In a process this is a message.
        let told = Arc::new(AtomicU64::new(0));
        let watching = {
            let (shared, told) = (Arc::clone(&shared), Arc::clone(&told));
            spawn(move || {
                shared.want_news();
                let seen = *shared.read();
                match told.load(Ordering::Acquire) {
                    0 => (0, seen),
                    _ => {
                        shared.take_news();
                        (1, *shared.read())
                    }
                }
            })
        };
        for change in 1..=CHANGES {
            *shared.write() = change;
            if shared.has_news() {
                told.fetch_add(1, Ordering::Release);
            }
        }
        let (heard, mut seen) = watching.join().expect("it has not panicked");
        if told.load(Ordering::Acquire) > heard {
            shared.take_news();
            seen = *shared.read();
        }
        assert_eq!(seen, CHANGES, "it waits for ever");
    });
}

#[test]
fn what_a_helper_evaluates_beside_the_worker_is_taken_in_once_and_in_order() {
    permute(|| {
        let mut worker = worker_in_memory();
        let first = batch(vec![increment(1, "a")]);
        evaluate(&mut worker, &first);
        let pipeline = worker.pipeline();
        pipeline.note_effort(Duration::from_secs(1));
        let second = batch(vec![increment(2, "a"), increment(3, "b"), increment(4, "a")]);
        pipeline.hand_out(GroupId::ROOT, Arc::clone(&second), &[]);
        let helper = worker.helper();
        let helping = spawn(move || {
            helper.step();
            helper.step();
        });
        let evaluated = evaluate(&mut worker, &second);
        helping.join().expect("it has not panicked");
        let outputs = evaluated.settlements.iter();
        let outputs: Vec<_> = outputs.map(|end| client::output::<Increment>(&end.outcome)).collect();
        assert_eq!(outputs, [Ok(Ok(2)), Ok(Ok(1)), Ok(Ok(3))]);
    });
}

#[test]
fn a_lease_that_is_taken_while_versions_are_collected_keeps_its_snapshot_or_is_refused() {
    permute(|| {
        let mut worker = worker_in_memory();
        let at = evaluate(&mut worker, &batch(vec![increment(1, "a")])).upto;
        let shared = worker.shared();
        let leasing = spawn(move || shared.lease(at));
        evaluate(&mut worker, &batch(vec![increment(2, "a"), increment(60, "b")]));
        match leasing.join().expect("it has not panicked") {
            Some(Ok(_leases)) => assert_eq!(written(&worker.shared(), at), Some(at)),
            _ => assert!(worker.state().get(at, &"a".into()).is_err(), "nothing keeps it"),
        }
    });
}

#[test]
fn a_reader_finds_its_versions_while_their_layer_is_handed_over_to_the_disk() {
    permute(|| {
        let (disk, registry) = (Arc::new(SimulatedDisk::new(1)), Arc::new(Registry::with_builtins()));
        let state = DiskState::open(disk, registry, StateOptions::default()).expect("a sound disk");
        let mut worker = Worker::new(NodeId::new(1), state, Policy::default());
        let records = vec![increment(1, "a"), increment(2, "a")];
        let times = [records[0].0.hlc, records[1].0.hlc];
        evaluate(&mut worker, &batch(records));
        let shared = worker.shared();
        let reading = spawn(move || times.map(|at| written(&shared, at)));
        let mut done = Vec::<Done<u64>>::new();
        worker.run_deferred(&mut done);
        let Some(Done::Report(Report::Flush { flush, .. })) = done.pop() else {
            panic!("no flush begins");
        };
        let ended = worker.run(Work::EndFlush(flush.write()), &mut done);
        ended.expect("a sound disk");
        assert_eq!(reading.join().expect("it has not panicked"), times.map(Some));
    });
}
