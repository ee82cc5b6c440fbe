//! What one transaction may cost, whatever it is made of.

use std::collections::BTreeMap;

use plimsoll::key::{Direction, Key, KeyRange, Value};
use plimsoll::limits::{EVALUATION_COST_MAX, VALUE_BYTES_MAX};
use plimsoll::thunk::{Evaluation, Merge, Operator, Thunk};
use plimsoll::transaction::{Abort, Footprint, Outcome};
use plimsoll_core::codec;
use serde::{Deserialize, Serialize};

use crate::thunks::database::Database;

/// Scans everything, so often.
#[derive(Serialize, Deserialize)]
struct ScanAll {
    times: usize,
    limit: usize,
    is_forward: bool,
    /// Whether it goes on after an error.
    is_stubborn: bool,
}

impl Thunk for ScanAll {
    const NAME: &'static str = "test.scan-all";
    const VERSION: u32 = 1;
    type Output = Vec<Key>;

    fn footprint(&self) -> Footprint {
        Footprint::new().scan(KeyRange::from(Key::default()))
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<Vec<Key>, Abort> {
        let direction = if self.is_forward {
            Direction::Forward
        } else {
            Direction::Backward
        };
        let mut found = Vec::new();
        for _ in 0..self.times {
            match evaluation.scan(&KeyRange::from(Key::default()), self.limit, direction) {
                Ok(entries) => found = entries.into_iter().map(|(key, _)| key).collect(),
                Err(_) if self.is_stubborn => {}
                Err(abort) => return Err(abort),
            }
        }
        Ok(found)
    }
}

const TOO_COSTLY: Abort = Abort::TooCostly {
    limit: EVALUATION_COST_MAX,
};

#[test]
fn a_few_hundred_bytes_that_unite_a_large_set_a_hundred_times_are_refused() {
    let mut database = Database::with::<ScanAll>();
    let elements: Vec<Vec<u8>> = (0_u32..240_000)
        .map(|number| number.to_be_bytes()[1..].to_vec())
        .collect();
    let large = codec::encode_value(&elements).unwrap();
    assert!(large.as_bytes().len() > VALUE_BYTES_MAX * 9 / 10);
    database.store(&[("set", large.clone())]);
    let small = codec::encode_value(&vec![b"x".to_vec()]).unwrap();
    let unions = |count| Merge {
        operands: vec![("set".into(), Operator::Union, small.clone()); count],
    };
    assert_eq!(database.run(&unions(100)), Err(TOO_COSTLY));
    assert_eq!(database.dry_run(&unions(60)), Outcome::Aborted(TOO_COSTLY));
    assert_eq!(database.contents(), BTreeMap::from([("set".into(), large)]));
    assert!(database.run(&unions(1)).is_ok());
}

#[test]
fn reading_too_much_is_refused_also_to_who_passes_over_it() {
    let mut database = Database::with::<ScanAll>();
    for number in 0..10 {
        database.store(&[(&number.to_string(), Value::new(vec![0; VALUE_BYTES_MAX - 100]))]);
    }
    for (times, is_stubborn, refused) in [(1, false, false), (2, false, true), (2, true, true)] {
        let scans = ScanAll {
            times,
            limit: usize::MAX,
            is_forward: true,
            is_stubborn,
        };
        let found = database.run(&scans);
        assert_eq!(found.clone().err(), refused.then_some(TOO_COSTLY), "{times} times");
        assert!(refused || found.unwrap().len() == 10);
    }
}

/// A long scan is read in pages, which nobody sees.
#[test]
fn a_scan_of_any_length_gives_each_entry_once() {
    let mut database = Database::with::<ScanAll>();
    let names: Vec<String> = (0..600).map(|number| format!("{number:03}")).collect();
    let entries: Vec<(&str, Value)> = names.iter().map(|name| (name.as_str(), "v".into())).collect();
    database.store(&entries);
    for is_forward in [true, false] {
        let mut expected: Vec<Key> = names.iter().map(|name| name.as_str().into()).collect();
        if !is_forward {
            expected.reverse();
        }
        for limit in [0, 1, 255, 256, 257, 512, 513, 599, 600, 601, usize::MAX] {
            let scan = ScanAll {
                times: 1,
                limit,
                is_forward,
                is_stubborn: false,
            };
            let found = database.run(&scan).unwrap();
            assert_eq!(found, expected[..limit.min(600)], "{limit}, {is_forward}");
        }
    }
}
