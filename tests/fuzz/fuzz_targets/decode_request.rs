//! Any bytes as a request of a client, and as the file that keeps where nodes are: what a client of
//! the cluster can offer.

#![no_main]

mod first;

use std::sync::LazyLock;

use plimsoll_engine::client::arguments;
use plimsoll::runtime::fuzzing;
use plimsoll::thunk::{Entry, Increment, Intent, Operator, Put, Registry, Thunk, Write};
use plimsoll::transaction::ThunkId;

static REGISTRY: LazyLock<Registry> = LazyLock::new(Registry::with_builtins);

fn submitted<T: Thunk>(thunk: &T) -> (ThunkId, plimsoll::key::Value) {
    (ThunkId::of::<T>(), arguments(thunk).expect("it is small"))
}

fn requests() -> Vec<Vec<u8>> {
    let entry = Entry {
        key: "a".into(),
        value: "b".into(),
        on_conflict: Intent::Append(Operator::Union),
    };
    fuzzing::requests([
        submitted(&Put {
            entries: vec![("a".into(), "b".into())],
        }),
        submitted(&Increment {
            key: "a".into(),
            amount: -1,
        }),
        submitted(&Write { entries: vec![entry] }),
    ])
}

libfuzzer_sys::fuzz_target!(init: first::put("decode_request", requests()), |bytes: &[u8]| {
    fuzzing::request(bytes, &REGISTRY);
    fuzzing::directory(bytes);
});
