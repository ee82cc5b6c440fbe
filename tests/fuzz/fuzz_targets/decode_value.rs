//! Any bytes as a user's value: what a client of another release can offer as arguments. Also as
//! a capture, and as the stored history of a row, which come from files.

#![no_main]

mod first;

use std::collections::BTreeMap;
use std::future::ready;
use std::pin::pin;
use std::sync::LazyLock;
use std::task::{Context, Waker};

use plimsoll::capture::Capture;
use plimsoll::key::{Key, Value};
use plimsoll::table::RowError;
use plimsoll::thunk::Registry;
use plimsoll::time::Hlc;
use plimsoll_core::codec;
use plimsoll_core::query::Query;
use plimsoll_core::table::history::reading::{Found, Past, Wanted};

static REGISTRY: LazyLock<Registry> = LazyLock::new(Registry::with_builtins);

type Arguments = (
    u8,
    BTreeMap<String, Vec<Option<(i128, f64)>>>,
    Result<char, std::time::Duration>,
    Box<[u16]>,
);

/// The tutorial's capture, as a file and as the bytes behind its checksum.
fn captures() -> [Vec<u8>; 2] {
    let file = include_str!("../../../examples/tickets/tests/long-name.json");
    let mut bytes = Vec::new();
    codec::encode_plain(&Capture::from_json(file).expect("it is whole"), &mut bytes);
    [file.into(), bytes]
}

fn take_as_capture(bytes: &[u8]) {
    drop(Capture::from_json(&String::from_utf8_lossy(bytes)));
    let Ok(capture) = codec::decode_plain::<Capture>(bytes) else {
        return;
    };
    let shown = capture.to_string();
    assert!(!shown.contains(|letter: char| letter.is_control() && letter != '\n'));
    drop(capture.shown());
    drop(capture.replay(&REGISTRY).map(|replay| replay.to_string()));
}

/// The first byte says how many of the others are the state of the table. The rest is an entry.
fn take_as_history(bytes: &[u8]) {
    let Some((length, rest)) = bytes.split_first() else {
        return;
    };
    let Some((state, entry)) = rest.split_at_checked((*length).into()) else {
        return;
    };
    let row = Key::new(b"t\0r");
    let read = |query: Query| {
        let keys = match query.keys.len() {
            // The row, the state, and who has erased the row's history.
            3 => vec![None, Some(Value::new(state)), None],
            _ => vec![Some(Value::new(entry))],
        };
        let first = query.ranges.iter().map(|scan| scan.range.start().clone());
        let entries = Vec::from_iter(first.map(|key| (key, Value::new(entry))));
        ready(Ok::<_, RowError>(Found { keys, entries }))
    };
    let wanted = Wanted {
        before: None,
        limit: 9,
        bytes: usize::MAX,
    };
    let reading = pin!(async {
        Past::of(row, Hlc::from_bits(1 << 60), read)
            .await?
            .changes(wanted)
            .await
    });
    assert!(reading.poll(&mut Context::from_waker(Waker::noop())).is_ready());
}

libfuzzer_sys::fuzz_target!(init: first::put("decode_value", captures()), |bytes: &[u8]| {
    take_as_capture(bytes);
    take_as_history(bytes);
    let value = Value::new(bytes);
    if let Ok(arguments) = codec::decode_value::<Arguments>(&value) {
        let again = codec::encode_value(&arguments).expect("it was not larger before");
        let back = codec::decode_value::<Arguments>(&again).expect("just encoded");
        // As text, because a float that is no number is not equal to itself.
        assert_eq!(format!("{back:?}"), format!("{arguments:?}"));
    }
});
