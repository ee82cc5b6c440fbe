//! Any transactions of the built-in thunks, evaluated one after the other by two replicas: nothing
//! that a client may submit stops a replica, or parts two of them.

#![no_main]

mod first;

use std::sync::{Arc, LazyLock};

use plimsoll_engine::client;
use plimsoll_core::codec;
use plimsoll_core::handoff::Batch;
use plimsoll::id::{NodeId, TransactionId};
use plimsoll::key::{KeyRange, Value};
use plimsoll_engine::replica::{MemoryState, ReplicaState};
use plimsoll::thunk::{
    Append, CompareAndSet, Delete, Entry, Expected, Increment, Intent, Merge, Operation, Operations, Operator, Put,
    Registry, Thunk, Write,
};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Record, ThunkId};

static REGISTRY: LazyLock<Arc<Registry>> = LazyLock::new(|| Arc::new(Registry::with_builtins()));

/// Where transactions begin: a minute after the first moment that a timestamp can name.
const BEGIN: Hlc = Hlc::from_unix_millis(1_704_067_260_000);

fn encoded<T: Thunk>(thunk: &T) -> Vec<u8> {
    let place = REGISTRY
        .ids()
        .position(|id| *id == ThunkId::of::<T>())
        .expect("it is built in");
    let arguments = client::arguments(thunk).expect("it is small");
    let bytes = arguments.as_bytes();
    [&[place as u8, bytes.len() as u8], bytes].concat()
}

/// Transactions that find something of each other.
fn transactions() -> Vec<Vec<u8>> {
    let union = |value: &'static str| Entry {
        key: "s".into(),
        value: codec::encode_value(&vec![Value::from(value)]).expect("it is small"),
        on_conflict: Intent::Append(Operator::Union),
    };
    let entries = vec![("a".into(), "1".into()), ("s".into(), "".into())];
    let all = [
        encoded(&Put { entries }),
        encoded(&Increment {
            key: "n".into(),
            amount: i64::MAX,
        }),
        encoded(&Append {
            key: "a".into(),
            bytes: "2".into(),
        }),
        encoded(&CompareAndSet {
            key: "a".into(),
            expected: Some("12".into()),
            new: None,
        }),
        encoded(&Merge {
            operands: vec![("n".into(), Operator::Add, Value::new(1_i64.to_le_bytes()))],
        }),
        encoded(&Write {
            entries: vec![union("x"), union("y")],
        }),
        encoded(&Operations {
            operations: vec![
                Operation::Get { key: "a".into() },
                Operation::Write(Entry {
                    key: "a".into(),
                    value: "3".into(),
                    on_conflict: Intent::Ignore(Expected::Absent),
                }),
            ],
        }),
        encoded(&Delete {
            keys: vec!["a".into(), "b".into()],
        }),
    ];
    let together = all.concat();
    all.into_iter().chain([together]).collect()
}

/// The transactions that the bytes are: the place of a thunk, how many bytes its arguments have,
/// and these.
fn records(mut bytes: &[u8]) -> Vec<(Timestamp, Arc<Record>)> {
    let mut records = Vec::new();
    while let [place, length, rest @ ..] = bytes
        && records.len() < 16
    {
        let (arguments, rest) = rest.split_at(rest.len().min(usize::from(*length)));
        bytes = rest;
        let thunk = REGISTRY.ids().nth(usize::from(*place)).cloned();
        let Some(thunk) = thunk else { continue };
        let hlc = Hlc::from_bits(BEGIN.bits() + records.len() as u64 + 1);
        let id = TransactionId::from_parts(BEGIN.unix_millis(), [records.len() as u8; 10]);
        if let Ok(transaction) = client::admit(&REGISTRY, id, thunk, Value::new(arguments)) {
            let node = NodeId::new(1);
            records.push((Timestamp { hlc, node }, Arc::new(Record { hlc, transaction })));
        }
    }
    records
}

libfuzzer_sys::fuzz_target!(init: first::put("evaluate", transactions()), |bytes: &[u8]| {
    let records = records(bytes);
    let upto = BEGIN.plus(std::time::Duration::from_secs(1));
    let mut first = MemoryState::new(Arc::clone(&REGISTRY));
    let evaluated = first.evaluate(&Batch { records: records.clone(), upto });
    let evaluated = evaluated.expect("memory does not fail");
    assert_eq!(evaluated.settlements.len(), records.len(), "each has an end");
    // Another replica, which takes them one by one.
    let mut second = MemoryState::new(Arc::clone(&REGISTRY));
    let mut settlements = Vec::new();
    for record in records {
        let upto = record.0.hlc;
        let evaluated = second.evaluate(&Batch { records: vec![record], upto });
        settlements.extend(evaluated.expect("memory does not fail").settlements);
    }
    assert_eq!(settlements, evaluated.settlements, "two replicas come to different ends");
    let all = KeyRange::from("".into());
    let portion = plimsoll_store::Portion::of_entries(1_000);
    let scan = |state: &MemoryState, at| state.scan(at, &all, portion, plimsoll::key::Direction::Forward);
    let last = second.evaluated();
    assert_eq!(scan(&first, upto), scan(&second, last), "two replicas hold different values");
});
