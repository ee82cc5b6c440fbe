//! Helpers evaluate open transactions ahead, and the results are those of serial evaluation.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use plimsoll::id::{GroupId, NodeId};
use plimsoll::prelude::*;
use plimsoll::thunk::{Delete, Put, Registry, ThunkList};
use plimsoll::time::Hlc;
use plimsoll::transaction::Outcome;
use plimsoll_engine::client;
use plimsoll_engine::engine::{Policy, Worker};
use plimsoll_engine::executor::Journal;
use plimsoll_engine::replica::{MemoryState, Notes};
use plimsoll_protocol::{Batch, Evaluated};
use plimsoll_store::disk::{Disk, SimulatedDisk};
use proptest::prelude::*;

use crate::pipeline::{COSTLY, Replica, evaluate, worker};
use crate::records::{
    Stamped, as_submitted, at_ms, batch, batches, cuts, end_of, evaluate_all, executor, id_made_at_ms, record_of,
};

fn key(name: u8) -> Key {
    Key::new([name % 8])
}

/// Follows the value at one key to another key, and writes there.
#[thunk]
fn chase(tx: &mut Evaluation<'_>, from: u8) -> Result<u8, Abort> {
    let next = tx.get(&key(from))?.map_or(from + 1, |found| found.as_bytes()[0] % 8);
    tx.put(&key(next), Value::new([from + next]))?;
    Ok(next)
}

/// Removes the first or last entry from a key on, and refuses if there is none.
#[thunk]
fn take(tx: &mut Evaluation<'_>, from: u8, is_last: bool) -> Result<(Key, Value), Abort> {
    let direction = if is_last {
        Direction::Backward
    } else {
        Direction::Forward
    };
    let found = tx.scan(&KeyRange::from(key(from)), 1, direction)?.pop();
    let (key, value) = found.ok_or_else(|| Abort::Refused("empty".into()))?;
    tx.delete(&key)?;
    Ok((key, value))
}

/// How often [`counted`] was evaluated.
static COUNTED: AtomicUsize = AtomicUsize::new(0);

#[thunk]
fn counted(tx: &mut Evaluation<'_>, name: u8) -> Result<(), Abort> {
    COUNTED.fetch_add(1, Ordering::Relaxed);
    let found = tx.get(&key(name))?.unwrap_or_default();
    tx.put(&key(name), found)
}

/// Whether [`poisonous`] was evaluated.
static HAS_POISONED: AtomicBool = AtomicBool::new(false);

#[thunk]
fn poisonous(tx: &mut Evaluation<'_>, name: u8) -> Result<(), Abort> {
    HAS_POISONED.store(true, Ordering::Relaxed);
    tx.put(&key(name), Value::default())
}

/// For each test: whether its [`held`] has begun to wait, and whether it may end.
static GATES: [(AtomicBool, AtomicBool); 2] = [const { (AtomicBool::new(false), AtomicBool::new(false)) }; 2];

/// Does not end by itself if key 0 has no value. Returns the value at key 1.
#[thunk]
fn held(tx: &mut Evaluation<'_>, gate: usize) -> Result<Option<Value>, Abort> {
    if tx.get(&key(0))?.is_none() {
        GATES[gate].0.store(true, Ordering::Release);
        until(|| GATES[gate].1.load(Ordering::Acquire));
    }
    tx.get(&key(1))
}

fn until(is_so: impl Fn() -> bool) {
    while !is_so() {
        #[allow(clippy::disallowed_methods, reason = "it stands for work that takes long")]
        thread::sleep(std::time::Duration::from_millis(1));
    }
}

fn registry() -> Arc<Registry> {
    let mut registry = Registry::with_builtins();
    <(Chase, Take, Counted, Poisonous, Held)>::register_in(&mut registry).unwrap();
    Arc::new(registry)
}

/// The record at `ms` that a handle would submit, under the id with this number.
fn record<T: Thunk>(ms: u64, id: u64, thunk: &T) -> Stamped {
    record_of(at_ms(ms), 1, as_submitted(&registry(), id_made_at_ms(id, 0), thunk))
}

fn put(name: u8, value: u8) -> Put {
    let entries = vec![(key(name), Value::new([value]))];
    Put { entries }
}

/// Open and declared records on eight keys. Some repeat the id of the one before.
fn mixed(steps: &[(u8, u8)]) -> Vec<Stamped> {
    let of = |(ms, &(action, name)): (u64, &(u8, u8))| match action {
        0 | 1 => record(ms, ms, &chase(name)),
        2 | 3 => record(ms, ms, &take(name, action == 2)),
        4 | 5 => record(ms, ms, &put(name, ms as u8)),
        6 => record(ms, ms, &Delete { keys: vec![key(name)] }),
        _ => record(ms, ms - 1, &chase(name % 2)),
    };
    (10..).zip(steps).map(of).collect()
}

/// A worker whose helpers take part from the next batch on.
fn helped() -> Replica {
    let mut worker = worker(registry());
    evaluate(&mut worker, &Arc::new(first_batch()));
    worker.pipeline().note_effort(COSTLY);
    worker
}

fn first_batch() -> Batch {
    batch(&[&record(1, 1, &Delete { keys: vec![key(0)] })], at_ms(2))
}

fn serially(batches: &[Batch]) -> Vec<Evaluated> {
    let mut executor = executor();
    executor.set_registry(registry());
    executor.evaluate(&first_batch());
    evaluate_all(&mut executor, batches)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn speculation_changes_nothing_whenever_helpers_come(
        steps in prop::collection::vec((0..8_u8, 0..8_u8), 1..50),
        cuts in cuts(),
        helps in prop::collection::vec((0..6_usize, 0..20_usize), 1..20),
    ) {
        let records = mixed(&steps);
        let batches = batches(&records, &cuts, end_of(&records));
        let expected = serially(&batches);
        let batches: Vec<Arc<Batch>> = batches.into_iter().map(Arc::new).collect();
        let mut worker = helped();
        let (helper, pipeline, mut out) = (worker.helper(), worker.pipeline(), 0);
        for (place, expected) in expected.into_iter().enumerate() {
            let (ahead, count) = helps[place % helps.len()];
            while out < batches.len() && out <= place + ahead {
                pipeline.hand_out(GroupId::ROOT, Arc::clone(&batches[out]), &[]);
                out += 1;
            }
            (0..count).for_each(|_| _ = helper.step());
            prop_assert_eq!(evaluate(&mut worker, &batches[place]), expected);
            pipeline.note_effort(COSTLY);
        }
    }
}

#[test]
fn speculating_threads_come_to_what_one_thread_comes_to() {
    for seed in 0..20_u64 {
        let draw = |step: u64| xxhash_rust::xxh3::xxh3_64_with_seed(&step.to_le_bytes(), seed);
        let steps = Vec::from_iter(
            (0..300)
                .map(draw)
                .map(|drawn| (drawn as u8 % 8, (drawn >> 8) as u8 % 8)),
        );
        let records = mixed(&steps);
        let batches = batches(
            &records,
            &[None, None, None, None, None, None, Some(9)],
            end_of(&records),
        );
        let expected = serially(&batches);
        let batches: Vec<Arc<Batch>> = batches.into_iter().map(Arc::new).collect();
        let mut worker = helped();
        let pipeline = worker.pipeline();
        let found = thread::scope(|scope| {
            for helper in [(); 3].map(|()| worker.helper()) {
                scope.spawn(move || helper.run());
            }
            batches
                .iter()
                .for_each(|batch| pipeline.hand_out(GroupId::ROOT, Arc::clone(batch), &[]));
            let found = Vec::from_iter(batches.iter().map(|batch| evaluate(&mut worker, batch)));
            pipeline.end();
            found
        });
        assert_eq!(found, expected, "seed {seed}");
    }
}

#[test]
fn the_worker_evaluates_again_only_what_has_read_a_changed_key() {
    let records = [(10, 1), (11, 2), (12, 3), (13, 2)].map(|(ms, name)| record(ms, ms, &counted(name)));
    let batch = Arc::new(batch(&records.each_ref(), at_ms(20)));
    let mut worker = helped();
    worker.pipeline().hand_out(GroupId::ROOT, Arc::clone(&batch), &[]);
    while worker.helper().step() {}
    assert_eq!(COUNTED.load(Ordering::Relaxed), 4);
    evaluate(&mut worker, &batch);
    assert_eq!(COUNTED.load(Ordering::Relaxed), 5);
}

/// Followers and a restart would take it for the result.
#[test]
fn a_speculation_is_not_journaled() {
    let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::new(1));
    let notes = Notes::with_journal(Arc::clone(&disk), Hlc::ZERO, Some(1), Hlc::ZERO).unwrap();
    let mut worker = Worker::noting(NodeId::new(1), MemoryState::new(registry()), Policy::default(), notes);
    evaluate(&mut worker, &Arc::new(batch(&[&record(1, 1, &put(1, 1))], at_ms(2))));
    let records = [10, 11].map(|ms| record(ms, ms, &take(0, false)));
    let batch = Arc::new(batch(&records.each_ref(), at_ms(20)));
    worker.pipeline().note_effort(COSTLY);
    worker.pipeline().hand_out(GroupId::ROOT, Arc::clone(&batch), &[]);
    assert!(worker.helper().step() && worker.helper().step());
    let settled = evaluate(&mut worker, &batch)
        .settlements
        .into_iter()
        .map(|settled| settled.outcome);
    let journaled = Journal::read(&*disk, at_ms(2))
        .unwrap()
        .into_iter()
        .map(|(_, result)| Journal::effects_of(&result).unwrap().outcome);
    let outcomes = Vec::from_iter(journaled);
    assert_eq!(outcomes, Vec::from_iter(settled));
    assert_ne!(outcomes[0], outcomes[1], "there is only one entry to take");
}

/// The decree may come after the batch was handed out, and the thunk may end the process.
#[test]
fn a_record_that_a_decree_skips_is_not_speculated() {
    let notes = Notes::with_journal(Arc::new(SimulatedDisk::new(1)), Hlc::ZERO, Some(1), Hlc::ZERO).unwrap();
    let journal = notes.journal().clone();
    let mut worker = Worker::noting(NodeId::new(1), MemoryState::new(registry()), Policy::default(), notes);
    evaluate(&mut worker, &Arc::new(first_batch()));
    let records = [record(10, 10, &take(0, false)), record(11, 11, &poisonous(0))];
    let batch = Arc::new(batch(&records.each_ref(), at_ms(20)));
    worker.pipeline().note_effort(COSTLY);
    worker.pipeline().hand_out(GroupId::ROOT, Arc::clone(&batch), &[]);
    journal.skip(batch.records[1].0, at_ms(20));
    assert!(worker.helper().step() && worker.helper().step());
    let evaluated = evaluate(&mut worker, &batch);
    assert_eq!(evaluated.settlements[1].outcome, Outcome::Aborted(Abort::Skipped));
    assert!(!HAS_POISONED.load(Ordering::Relaxed));
}

/// Lets a helper speculate [`held`] behind a put, and then has the worker evaluate both. `meanwhile`
/// runs beside the worker. Returns the output of [`held`].
fn beside_a_held_helper(
    gate: usize,
    first: &Put,
    meanwhile: impl FnOnce(&dyn Fn() -> Option<Timestamp>) + Send,
) -> Option<Value> {
    let batch = Arc::new(batch(
        &[
            &record(10, 10, &take(7, true)),
            &record(11, 11, first),
            &record(12, 12, &held(gate)),
        ],
        at_ms(20),
    ));
    let mut worker = helped();
    let (helper, pipeline) = (worker.helper(), worker.pipeline());
    pipeline.hand_out(GroupId::ROOT, Arc::clone(&batch), &[]);
    let evaluated = thread::scope(|scope| {
        scope.spawn(|| helper.step());
        until(|| GATES[gate].0.load(Ordering::Acquire));
        scope.spawn(|| meanwhile(&|| pipeline.turn()));
        let evaluated = evaluate(&mut worker, &batch);
        GATES[gate].1.store(true, Ordering::Release);
        evaluated
    });
    client::output::<Held>(&evaluated.settlements[2].outcome)
        .unwrap()
        .unwrap()
}

#[test]
fn a_thunk_that_does_not_end_on_stale_reads_holds_up_no_transaction() {
    assert_eq!(beside_a_held_helper(0, &put(0, 1), |_| {}), None);
}

#[test]
fn a_speculation_that_is_still_running_in_its_turn_is_named_and_sees_all_before_it() {
    let output = beside_a_held_helper(1, &put(1, 7), |turn| {
        until(|| turn().is_some_and(|turn| turn.hlc == at_ms(12)));
        GATES[1].1.store(true, Ordering::Release);
    });
    assert_eq!(output, Some(Value::new([7])));
}
