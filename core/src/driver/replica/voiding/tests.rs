//! The rules that the simulator seldom reaches, because another one mostly decides first.

use std::sync::Arc;

use super::*;
use crate::driver::{Gate, Policy, Shape, Worker};
use crate::executor::SerialExecutor;
use crate::groups::{GroupMap, Layout};
use crate::handoff::Batch;
use crate::id::{Epoch, TransactionId};
use crate::protocol::config::Membership;
use crate::protocol::decree::Decree;
use crate::protocol::host::Restart;
use crate::protocol::testing::{config, node};
use crate::protocol::{LogEntry, Recovered};
use crate::replica::{MemoryState, Notes};
use crate::store::MemoryVersions;
use crate::store::disk::SimulatedDisk;
use crate::thunk::build::{Active, Marked};
use crate::thunk::{Put, Registry};
use crate::time::at;
use crate::transaction::{Content, Record, ThunkId};

/// The driver of node 1, which has flushed up to `at(20)` and has the result of `at(9)`.
fn driver(shape: Shape, log: Vec<LogEntry>) -> Driver<u32> {
    let (recovered, flushed) = (
        Recovered::from_entries(log),
        [GroupId::ROOT, GroupId::FIRST].map(|group| (group, at(20).hlc)).into(),
    );
    let restart = Restart {
        recovered: &recovered,
        flushed: &flushed,
        now: Monotonic(0),
    };
    let mut driver = Driver::new(config(node(1)), shape, Some(restart), Policy::default(), Gate::new(1));
    let notes = Notes::with_journal(Arc::new(SimulatedDisk::new(1)), Hlc::ZERO, None, Hlc::ZERO).unwrap();
    driver.watch_over(&Worker::noting(
        node(1),
        MemoryState::new(Arc::default()),
        Policy::default(),
        notes,
    ));
    Arc::make_mut(&mut driver.code.registry).set_build(1);
    driver.journal().adopt([(at(9), "result".into())]);
    driver.journal().seal();
    driver
}

fn three() -> Membership {
    let nodes = [1, 2, 3].map(node).to_vec();
    Membership::new(Epoch::FIRST, nodes.clone(), nodes).unwrap()
}

fn from(time: u64) -> Voiding {
    Voiding::From(at(time).hlc, Voiding::tag(Build::of_hash(7)))
}

fn tidy(driver: &Driver<u32>) {
    driver.release_journal(at(20).hlc, Monotonic(0));
    driver.limits.watchdog.pipeline().notes().tidy_journal(at(20).hlc);
}

#[test]
fn a_result_is_claimed_behind_a_gap_and_after_the_journal_has_dropped_it() {
    let driver = driver(Shape::Whole(three()), Vec::new());
    assert!(!driver.consents_to(from(5)) && driver.consents_to(from(10)) && driver.consents_to(Voiding::Record(at(5))));
    tidy(&driver);
    assert!(!driver.journal().may_hold(at(9)));
    assert!(!driver.consents_to(Voiding::Record(at(9))) && driver.consents_to(from(10)));
}

#[test]
fn nothing_is_voided_that_a_removed_member_may_have_run() {
    let (first, members) = (three(), [1, 2].map(node).to_vec());
    let removal = Decree {
        epoch: Epoch::FIRST.next(),
        cut: first.members.iter().map(|member| (*member, at(30).hlc)).collect(),
        start: at(40).hlc,
        coordinators: members.clone(),
        members,
        placement: first.placement.clone(),
        skipped: None,
    };
    let driver = driver(Shape::Whole(first), vec![LogEntry::Decree(removal)]);
    assert!(!driver.consents_to(from(25)) && driver.consents_to(from(41)));
}

#[test]
fn a_result_stays_until_the_groups_elsewhere_have_flushed_it() {
    let members = |group: GroupId| {
        [&[1, 2][..], &[1], &[2]][group.number() as usize]
            .iter()
            .copied()
            .map(node)
            .collect()
    };
    let layout = Layout::new(GroupMap::new(2, []).unwrap(), members).unwrap();
    let driver = driver(Shape::Groups(Arc::new(layout)), Vec::new());
    tidy(&driver);
    assert!(driver.journal().may_hold(at(9)));
}

#[test]
fn a_repeated_id_gets_its_first_outcome_behind_a_switch() {
    let (registry, ms) = (Arc::new(Registry::with_builtins()), 1_800_000_000_000);
    let arguments = crate::codec::encode_value(&Put {
        entries: vec![("key".into(), "value".into())],
    })
    .unwrap();
    let mut transaction = crate::client::admit(
        &registry,
        TransactionId::from_parts(ms, [0; 10]),
        ThunkId::of::<Put>(),
        arguments,
    )
    .unwrap();
    Marked {
        build: Some(Build::of_hash(u64::MAX / 3)),
        content: Content::UNKNOWN,
    }
    .put(&mut transaction.footprint);
    let mut executor = SerialExecutor::new(registry, MemoryVersions::default());
    let [first, second] = [1, 2].map(|time| {
        let (hlc, transaction) = (Hlc::from_unix_millis(ms + time), transaction.clone());
        let records = vec![(Timestamp { hlc, node: node(1) }, Arc::new(Record { hlc, transaction }))];
        let settlement = executor.evaluate(&Batch { records, upto: hlc }).settlements.remove(0);
        executor.active = Some(Arc::new(Active {
            build: Build::of_hash(7),
            switches: 1,
            thunks: Vec::new(),
        }));
        (settlement.effective, settlement.outcome)
    });
    assert_eq!(first, second);
}
