//! Any bytes as a value of a type that contains itself, and as lists whose elements take no bytes:
//! what a few bytes say must not cost more than they are.

#![no_main]

use std::collections::BTreeMap;

use plimsoll_core::codec;
use plimsoll::key::Value;
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Tree {
    Leaf,
    Few(Box<Tree>),
    Two(Box<Tree>, Box<Tree>),
    Many { children: Vec<Tree> },
    Named(BTreeMap<u8, Tree>),
    Maybe(Option<Box<Tree>>),
    Nothing(Vec<()>),
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let value = Value::new(bytes);
    if let Ok(tree) = codec::decode_value::<Tree>(&value) {
        let again = codec::encode_value(&tree).expect("it was neither larger nor deeper before");
        assert_eq!(codec::decode_value(&again), Ok(tree));
    }
});
