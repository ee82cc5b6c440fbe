//! Records that are evaluated before their turn come to what they would have come to in it.

use crate::records;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use plimsoll::id::{GroupId, NodeId, TransactionId};
use plimsoll::key::{Key, KeyRange};
use plimsoll::thunk::{Append, Evaluation, Increment, Put, Registry, Thunk};
use plimsoll::transaction::{Abort, Footprint};
use plimsoll_engine::client;
use plimsoll_engine::engine::{Done, Policy, Report, Task, Work, Worker};
use plimsoll_engine::replica::{MemoryState, ReplicaState};
use plimsoll_protocol::host::News;
use plimsoll_protocol::{Batch, Evaluated, Input, SyncMark};
use proptest::prelude::*;
use records::{
    Gather, Newer, Stamped, at_ms, batch, batches, cuts, end_of, evaluate_all, executor, full_registry, id_made_at_ms,
    records, stamped, step,
};
use serde::{Deserialize, Serialize};

pub(crate) type Replica = Worker<MemoryState>;

/// More time than any of the records takes: helpers come.
pub(crate) const COSTLY: Duration = Duration::from_secs(9);

pub(crate) fn worker(registry: Arc<Registry>) -> Replica {
    Worker::new(NodeId::new(1), MemoryState::new(registry), Policy::default())
}

/// The work that has the root group evaluate a batch.
pub(crate) fn evaluation_of(batch: Arc<Batch>) -> Work {
    let void = Vec::new();
    Work::Tasks {
        tasks: vec![(GroupId::ROOT, Task::Evaluate { batch, void })],
        behind: SyncMark::default(),
    }
}

/// The root group's batch, or the part of it, that the worker reports with this.
pub(crate) fn evaluated_in<C>(done: &Done<C>) -> Option<&Evaluated> {
    let Done::Report(Report::News { news, .. }) = done else {
        return None;
    };
    match &news[..] {
        [(GroupId::ROOT, News::Node(Input::Evaluated(evaluated)))] => Some(evaluated),
        _ => None,
    }
}

/// Has the worker evaluate a batch that was handed out.
pub(crate) fn evaluate<S: ReplicaState>(worker: &mut Worker<S>, batch: &Arc<Batch>) -> Evaluated {
    let mut done = Vec::<Done<()>>::new();
    worker
        .run(evaluation_of(Arc::clone(batch)), &mut done)
        .expect("a sound store");
    let evaluated = done.last().and_then(evaluated_in);
    evaluated.unwrap_or_else(|| panic!("{done:?}")).clone()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn helpers_change_nothing_whenever_they_come(
        steps in prop::collection::vec(step(), 1..40),
        cuts in cuts(),
        helps in prop::collection::vec((0..3_usize, 0..30_usize), 1..20),
    ) {
        let records = records(&steps);
        let batches = batches(&records, &cuts, end_of(&records));
        let expected = evaluate_all(&mut executor(), &batches);
        let batches: Vec<Arc<Batch>> = batches.into_iter().map(Arc::new).collect();
        let mut worker = worker(full_registry());
        let (helper, pipeline) = (worker.helper(), worker.pipeline());
        let mut out = 0;
        for (place, expected) in expected.into_iter().enumerate() {
            let (ahead, count) = helps[place % helps.len()];
            while out < batches.len() && out <= place + ahead {
                pipeline.hand_out(GroupId::ROOT, Arc::clone(&batches[out]), &[]);
                out += 1;
            }
            for _ in 0..count {
                helper.step();
            }
            prop_assert_eq!(evaluate(&mut worker, &batches[place]), expected);
            pipeline.note_effort(COSTLY);
        }
    }
}

/// Records of which some take long, on a few keys.
fn slow_records(seed: u8) -> Vec<Stamped> {
    let key = |number: u64| Key::new(vec![(number % 5) as u8]);
    let of = |number: u64| {
        let (at, id) = (at_ms(number), id_made_at_ms(0, 0).as_u128() + u128::from(number));
        let (id, mixed) = (TransactionId::from_u128(id), number * 7 + u64::from(seed) * number);
        match mixed % 4 {
            0 => {
                let gather = Gather {
                    range: KeyRange::new(key(mixed), Key::new(vec![9])),
                    into: key(number / 3),
                    is_backward: false,
                    lasts_us: mixed % 300,
                };
                stamped(at, 1, id, &gather)
            }
            1 => stamped(
                at,
                1,
                id,
                &Append {
                    key: key(number / 2),
                    bytes: "x".into(),
                },
            ),
            _ => stamped(
                at,
                1,
                id,
                &Increment {
                    key: Key::new(vec![7, number as u8]),
                    amount: 1,
                },
            ),
        }
    };
    (1..=300).map(of).collect()
}

#[test]
fn threads_come_to_what_one_thread_comes_to() {
    for seed in 0..8 {
        let records = slow_records(seed);
        let batches = batches(
            &records,
            &[None, None, Some(9), None, None, None, None],
            end_of(&records),
        );
        let expected = evaluate_all(&mut executor(), &batches);
        let batches: Vec<Arc<Batch>> = batches.into_iter().map(Arc::new).collect();
        let mut worker = worker(full_registry());
        let pipeline = worker.pipeline();
        thread::scope(|scope| {
            for _ in 0..3 {
                let helper = worker.helper();
                scope.spawn(move || helper.run());
            }
            for batch in &batches {
                pipeline.hand_out(GroupId::ROOT, Arc::clone(batch), &[]);
            }
            let mut evaluate = |batch| {
                let evaluated = evaluate(&mut worker, batch);
                pipeline.note_effort(COSTLY);
                evaluated
            };
            let found: Vec<Evaluated> = batches.iter().map(&mut evaluate).collect();
            pipeline.end();
            assert_eq!(found, expected, "seed {seed}");
        });
    }
}

fn output<T: Thunk>(evaluated: &Evaluated, place: usize) -> Result<T::Output, Abort> {
    client::output::<T>(&evaluated.settlements[place].outcome).expect("an output of this thunk")
}

#[test]
fn nothing_behind_a_lacking_thunk_is_evaluated_and_batches_that_were_out_come_back_void() {
    let increment = |ms: u64, name| {
        stamped(
            at_ms(ms),
            1,
            id_made_at_ms(0, name),
            &Increment {
                key: "sum".into(),
                amount: 1,
            },
        )
    };
    let newer = stamped(at_ms(20), 1, id_made_at_ms(0, 2), &Newer { key: "new".into() });
    let first = Arc::new(batch(&[&increment(10, 1), &newer, &increment(30, 3)], at_ms(35)));
    let second = Arc::new(batch(&[&increment(40, 4)], at_ms(45)));
    let third = Arc::new(batch(&[&increment(50, 5)], at_ms(55)));
    let mut worker = worker(Arc::new(Registry::with_builtins()));
    let (helper, pipeline) = (worker.helper(), worker.pipeline());
    evaluate(&mut worker, &Arc::new(batch(&[&increment(5, 9)], at_ms(6))));
    pipeline.note_effort(COSTLY);
    pipeline.hand_out(GroupId::ROOT, Arc::clone(&first), &[]);
    pipeline.hand_out(GroupId::ROOT, Arc::clone(&second), &[]);
    let stopped = evaluate(&mut worker, &first);
    assert_eq!((stopped.upto, stopped.settlements.len()), (at_ms(20).prev(), 1));
    // The engine does not know of it yet.
    pipeline.hand_out(GroupId::ROOT, Arc::clone(&third), &[]);
    assert!(!helper.step(), "what is out rests on what was not evaluated");
    for batch in [&second, &third] {
        let void = evaluate(&mut worker, batch);
        assert_eq!(
            (void.upto, void.settlements.len(), void.blocked),
            (stopped.upto, 0, stopped.blocked.clone())
        );
    }
    let mut done = Vec::<Done<()>>::new();
    worker.run(Work::Load(full_registry()), &mut done).expect("memory");
    let again = [&newer, &increment(30, 3), &increment(40, 4), &increment(50, 5)];
    let again = Arc::new(batch(&again, at_ms(60)));
    pipeline.hand_out(GroupId::ROOT, Arc::clone(&again), &[]);
    let evaluated = evaluate(&mut worker, &again);
    assert_eq!((evaluated.upto, evaluated.blocked.clone()), (at_ms(60), None));
    assert_eq!(output::<Increment>(&evaluated, 3), Ok(5));
}

#[test]
fn helpers_come_for_a_record_that_takes_long_and_not_for_one_that_only_has_many_keys() {
    for (keys, is_helped) in [(1_u16, true), (1_000, false)] {
        let put = |ms: u64| {
            let entries = (0..keys)
                .map(|key| (format!("{ms}/{key}").into(), "x".into()))
                .collect();
            stamped(at_ms(ms), 1, id_made_at_ms(ms, 0), &Put { entries })
        };
        let mut worker = worker(full_registry());
        let (helper, pipeline) = (worker.helper(), worker.pipeline());
        evaluate(&mut worker, &Arc::new(batch(&[&put(1)], at_ms(1))));
        pipeline.note_effort(Duration::from_millis(3));
        pipeline.hand_out(GroupId::ROOT, Arc::new(batch(&[&put(2), &put(3)], at_ms(3))), &[]);
        assert_eq!(helper.step(), is_helped, "{keys} keys");
    }
}

/// Whether [`Held`] may come to its end.
static IS_OPEN: AtomicBool = AtomicBool::new(false);
static HAS_BEGUN: AtomicBool = AtomicBool::new(false);

/// Adds one to a key, and takes as long as the test wants.
#[derive(Serialize, Deserialize)]
struct Held {
    key: Key,
}

impl Thunk for Held {
    const NAME: &'static str = "test.held";
    const VERSION: u32 = 1;
    type Output = i64;

    fn footprint(&self) -> Footprint {
        Footprint::new().write(self.key.clone())
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<i64, Abort> {
        while !IS_OPEN.load(Ordering::Acquire) {
            HAS_BEGUN.store(true, Ordering::Release);
            #[allow(clippy::disallowed_methods, reason = "it stands for work that takes long")]
            thread::sleep(Duration::from_millis(1));
        }
        let found: i64 = evaluation.get_as(&self.key)?.unwrap_or_default();
        evaluation.put_as(&self.key, &(found + 1))?;
        Ok(found + 1)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_takes_long_holds_up_only_who_reads_what_it_writes() {
    for (replicas, groups) in [(1, 1), (3, 1), (1, 2), (3, 3)] {
        IS_OPEN.store(false, Ordering::Release);
        HAS_BEGUN.store(false, Ordering::Release);
        let builder = crate::shape::builder()
            .replicas(replicas)
            .groups(groups)
            .thunk::<Held>();
        let database = builder.deadline(Duration::from_secs(60)).open().await.unwrap();
        let increment = |key: &str| Increment {
            key: key.into(),
            amount: 1,
        };
        database.submit(&increment("other")).await.unwrap();
        let held = |key: &str| {
            let (database, held) = (database.clone(), Held { key: key.into() });
            tokio::spawn(async move { database.submit(&held).await.unwrap().output })
        };
        let first = held("held");
        // On a busy machine the scan below could otherwise overtake that task.
        while !HAS_BEGUN.load(Ordering::Acquire) {
            assert!(!first.is_finished());
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        for count in 2..30 {
            assert_eq!(database.submit(&increment("other")).await.unwrap().output, count);
        }
        let others = KeyRange::new("a".into(), "p".into());
        assert!(database.get("other").await.unwrap().is_some());
        let after = {
            let database = database.clone();
            tokio::spawn(async move { database.scan(others, 9).await.unwrap().len() })
        };
        let second = held("held");
        for count in 30..60 {
            assert_eq!(database.submit(&increment("other")).await.unwrap().output, count);
        }
        assert!(![first.is_finished(), second.is_finished(), after.is_finished()].contains(&true));
        IS_OPEN.store(true, Ordering::Release);
        assert_eq!(
            (first.await.unwrap(), second.await.unwrap(), after.await.unwrap()),
            (1, 2, 2)
        );
    }
}
