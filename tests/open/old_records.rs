//! Records of key discovery, which handles and jobs submitted at levels 2 and 3. Logs still hold
//! them.

use plimsoll::prelude::*;
use plimsoll::schedule::{JOBS, JobId};
use plimsoll::thunk::Thunk;
use plimsoll_core::codec::encode_value;
use plimsoll_core::record::{Keys, Rules, Submitted, legacy};
use plimsoll_core::thunk::job::Run;
use plimsoll_core::thunk::{Guarded, Guards};
use plimsoll_core::transaction::{Footprint, Outcome, ThunkId, Transaction};
use plimsoll_engine::client;

use super::support::{Insert, ROWS, SEQUENCE, insert, registry};
use crate::records::{Executor, as_submitted, at_ms, batch, executor, id_made_at_ms, record_of};

#[thunk]
fn insert_later(tx: &mut Evaluation<'_>) -> Result<JobId, Abort> {
    tx.schedule(tx.now().hlc, &insert(7))
}

/// Evaluates one record in each millisecond.
struct Log {
    executor: Executor,
    ms: u64,
}

impl Log {
    fn new() -> Self {
        let mut registry = registry();
        registry.register::<InsertLater>().unwrap();
        let mut executor = executor();
        executor.set_registry(registry.into());
        Self { executor, ms: 0 }
    }

    fn evaluate(&mut self, transaction: Transaction) -> Outcome {
        self.ms += 1;
        let record = record_of(at_ms(self.ms), 1, transaction);
        let mut evaluated = self.executor.evaluate(&batch(&[&record], at_ms(self.ms)));
        evaluated.settlements.remove(0).outcome
    }

    fn append(&mut self, call: Submitted) -> Outcome {
        let id = id_made_at_ms(self.ms, 0);
        let mut transaction = client::admit_submitted(self.executor.registry(), id, call).unwrap();
        transaction.header.rules = transaction.header.rules.min(Rules::Level3);
        self.evaluate(transaction)
    }

    fn get(&self, key: &Key) -> Option<Value> {
        Some(self.executor.get(at_ms(self.ms), key).unwrap()?.value)
    }
}

/// What a dry run of an insert finds if the row gets this number.
fn found(number: u64) -> Footprint {
    Footprint::new().write_all([SEQUENCE.key(()), ROWS.key(number)])
}

fn missed(number: u64) -> Outcome {
    let key = ROWS.key(number);
    Outcome::Aborted(Abort::KeyMissed { key })
}

fn with_keys(arguments: Value, keys: Keys) -> Submitted {
    Submitted::new(ThunkId::of::<Insert>(), arguments, keys)
}

#[test]
fn a_call_commits_with_its_discovered_keys_and_has_no_effect_if_it_needs_another() {
    let arguments = || encode_value(&insert(7)).unwrap();
    let of_level_2 = |found| {
        let guarded = Guarded::new(&ThunkId::of::<Insert>(), arguments(), Guards::default(), None);
        legacy::unwrap(
            ThunkId::of::<Guarded>(),
            encode_value(&guarded.touching(found)).unwrap(),
        )
    };
    let of_level_3 = |found| with_keys(arguments(), Keys::Discovered(found));
    for record in [&of_level_2 as &dyn Fn(Footprint) -> _, &of_level_3] {
        let mut log = Log::new();
        assert!(matches!(log.append(record(found(1))), Outcome::Committed(_)));
        assert_eq!(log.append(record(found(1))), missed(2));
        assert_eq!(log.get(&ROWS.key(2)), None);
        assert!(matches!(log.append(record(found(2))), Outcome::Committed(_)));
        assert!(log.get(&ROWS.key(2)).is_some());
    }
}

#[test]
fn a_job_with_discovered_keys_stays_due_after_a_miss_and_runs_once() {
    let mut log = Log::new();
    let scheduling = as_submitted(log.executor.registry(), id_made_at_ms(0, 1), &insert_later());
    let id = client::output::<InsertLater>(&log.evaluate(scheduling))
        .unwrap()
        .unwrap();
    let job = JOBS
        .decode_value(&JOBS.key(id), &log.get(&JOBS.key(id)).unwrap())
        .unwrap();
    assert_eq!(job.name, Insert::NAME);
    let run = |number| {
        let keys = found(number).write_all([id.job_key(), id.failure_key(), job.needed_key(id)]);
        with_keys(
            job.arguments.clone(),
            Keys::DiscoveredRun(keys, Run { due: job.due, id }),
        )
    };
    assert_eq!(log.append(run(2)), missed(1));
    assert!(matches!(log.append(run(1)), Outcome::Committed(_)));
    assert_eq!(log.get(&JOBS.key(id)), None);
    assert!(matches!(log.append(run(2)), Outcome::Aborted(Abort::Stale { .. })));
    assert_eq!(log.get(&ROWS.key(2)), None);
}
