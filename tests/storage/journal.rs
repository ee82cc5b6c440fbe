//! The journal, the notes and the list of thunks of a replica that is crashed in every operation of
//! its disk, and then starts with edited code.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::thunk::Registry;
use plimsoll::time::Hlc;
use plimsoll_core::thunk::Level;
use plimsoll_core::transaction::{Outcome, Record, ThunkId};
use plimsoll_engine::client;
use plimsoll_engine::engine::{Done, Policy, Report, Work, Worker};
use plimsoll_engine::replica::{Deployed, DiskState, Format, Identity, Notes, StateOptions};
use plimsoll_protocol::Batch;
use plimsoll_store::disk::{Crash, Disk, SimulatedDisk};

use super::replica::{N1, OWN};
use super::workload::START_MS;
use crate::pipeline::{evaluated_in, evaluation_of};

const TOTALS: Table<u64, u64> = Table::new("totals");
const BATCHES: u64 = 14;

const POLICY: Policy = Policy {
    prune_bytes: usize::MAX,
    flush_bytes: u64::MAX,
    flush_after: Duration::from_secs(4),
    flush_effort: Duration::MAX,
};

#[thunk(name = "add", writes(TOTALS.key(number % 3)))]
fn add(tx: &mut Evaluation<'_>, number: u64) -> Result<u64, Abort> {
    let total = TOTALS.get(tx, number % 3)?.unwrap_or(0) + number;
    TOTALS.put(tx, number % 3, &total).map(|()| total)
}

#[thunk(name = "add", writes(TOTALS.key(number % 3)))]
fn edited(tx: &mut Evaluation<'_>, number: u64) -> Result<u64, Abort> {
    TOTALS.delete(tx, number % 3).map(|()| 0)
}

fn registry<T: Thunk>() -> Arc<Registry> {
    let mut registry = Registry::with_builtins();
    registry.register::<T>().expect("it is the only one");
    Arc::new(registry)
}

/// The log: a batch of two records for each second.
fn batch(second: u64) -> Arc<Batch> {
    let record = |number: u64| {
        let (made_ms, arguments) = (
            START_MS + number * 500,
            client::arguments(&add(number)).expect("a number"),
        );
        let id = TransactionId::from_parts(made_ms, [0; 10]);
        let transaction = client::admit(&registry::<Add>(), id, ThunkId::of::<Add>(), arguments).expect("it is known");
        let hlc = Hlc::from_unix_millis(made_ms);
        (Timestamp { hlc, node: N1 }, Arc::new(Record { hlc, transaction }))
    };
    let records = vec![record(second * 2), record(second * 2 + 1)];
    Arc::new(Batch {
        upto: records[1].0.hlc,
        records,
    })
}

/// A replica's worker on a disk, in a boot of the machine.
struct Life {
    worker: Worker<DiskState>,
    /// Results up to here may be lost.
    doubtful: Hlc,
    reported: BTreeMap<Timestamp, Outcome>,
}

impl Life {
    fn open(disk: &SimulatedDisk, registry: Arc<Registry>, boot: u64) -> Self {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        if Identity::load(&*disk).expect("a sound disk").is_none() {
            OWN.create(&*disk).expect("a sound disk");
        }
        Identity::raise_format(&*disk, Format::of(Level::CURRENT)).expect("a sound disk");
        let state = DiskState::open(Arc::clone(&disk), Arc::clone(&registry), StateOptions::default());
        let state = state.expect("a sound disk");
        let notes = Notes::with_journal(Arc::clone(&disk), state.flushed(), Some(boot), batch(BATCHES).upto);
        let notes = notes.expect("a sound disk");
        Deployed::of(&registry, 1).save(&*disk).expect("a sound disk");
        Self {
            doubtful: notes.unjournalled_upto(),
            worker: Worker::noting(N1, state, POLICY, notes),
            reported: BTreeMap::new(),
        }
    }

    /// Does the work. A flush that it begins is returned, and not written yet.
    fn step(&mut self, work: Work) -> Option<impl FnOnce() -> Work + use<>> {
        let (mut done, mut begun) = (Vec::<Done<()>>::new(), None);
        self.worker.run(work, &mut done).expect("a sound disk");
        self.worker.run_deferred(&mut done);
        for done in done {
            if let Some(evaluated) = evaluated_in(&done) {
                let outcomes = evaluated
                    .settlements
                    .iter()
                    .map(|one| (one.record, one.outcome.clone()));
                self.reported.extend(outcomes);
            } else if let Done::Report(Report::Flush { flush, .. }) = done {
                begun = Some(move || Work::EndFlush(flush.write()));
            }
        }
        begun
    }

    /// Evaluates the log above the versions and closes. `watch` sees what was reported before each step.
    fn run(mut self, mut watch: impl FnMut(&Self)) -> BTreeMap<Timestamp, Outcome> {
        let flushed = self.worker.evaluated();
        let batches = (0..BATCHES).map(batch).filter(|batch| batch.upto > flushed);
        for work in batches.map(evaluation_of).chain([Work::Close]) {
            watch(&self);
            let mut next = self.step(work);
            while let Some(flush) = next {
                watch(&self);
                next = self.step(flush());
            }
        }
        watch(&self);
        self.reported
    }
}

#[test]
fn a_crash_in_any_operation_changes_no_reported_outcome_or_is_known_to_have_lost_results() {
    let disk = SimulatedDisk::new(1);
    disk.record();
    // Each crashed disk, with the outcomes that were reported before that operation.
    let (mut crashed, mut told) = (Vec::new(), BTreeMap::new());
    let outcomes = Life::open(&disk, registry::<Add>(), 1).run(|life| {
        crashed.extend(disk.recorded().into_iter().map(|disk| (disk, told.clone())));
        assert_eq!(crashed.len() as u64, disk.operations(), "no operation is left out");
        disk.record();
        told.clone_from(&life.reported);
    });
    assert_eq!(outcomes.len() as u64, 2 * BATCHES);
    assert!(
        Life::open(&disk, registry::<Edited>(), 2).run(|_| {}).is_empty(),
        "a close leaves nothing to replay"
    );

    let (mut recalled, mut lost) = (0, 0);
    for (disk, told) in crashed {
        let operation = disk.operations();
        // The end of a process keeps every write, and the machine keeps running.
        for (crash, boot) in [(Crash::KeepAll, 1), (Crash::LoseAll, 2), (Crash::Random(operation), 2)] {
            let same = Life::open(&disk.fork().crash(crash), registry::<Add>(), boot).run(|_| {});
            assert!(
                same.iter().all(|(at, outcome)| outcomes[at] == *outcome),
                "{operation} {crash:?}"
            );

            let disk = disk.fork().crash(crash);
            let edits = Deployed::of(&registry::<Edited>(), 1).edited_since(&Deployed::load(&disk).unwrap());
            let life = Life::open(&disk, registry::<Edited>(), boot);
            let doubtful = life.doubtful;
            for (at, outcome) in life.run(|_| {}).iter().filter(|(at, _)| told.contains_key(at)) {
                if told[at] == *outcome {
                    recalled += 1;
                } else {
                    assert!(
                        boot == 2 && at.hlc <= doubtful && edits.len() == 1,
                        "{operation} {crash:?}: {at}"
                    );
                    lost += 1;
                }
            }
        }
    }
    assert!(recalled > 100 && lost > 100, "{recalled} {lost}");
}
