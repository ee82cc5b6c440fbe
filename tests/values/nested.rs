//! Types that contain themselves, and lists without bytes: what a few bytes can say of them is
//! bounded.

use std::collections::BTreeMap;

use plimsoll::key::Value;
use plimsoll::limits::{EMPTY_ELEMENTS_MAX, VALUE_NESTING_MAX};
use plimsoll_core::codec::{DecodeError, EncodeError, decode_value, encode_value};
use proptest::collection::vec;
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

/// A type that contains itself in every way that there is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Tree {
    Leaf,
    Few(Box<Tree>),
    Two(Box<Tree>, Box<Tree>),
    Many { children: Vec<Tree> },
    Named(BTreeMap<u8, Tree>),
    Maybe(Option<Box<Tree>>),
}

/// Its bytes say nothing: each is another one, without end.
#[derive(Debug, Serialize, Deserialize)]
struct Endless(Box<Endless>);

/// A chain of `depth` structs within each other.
pub(crate) fn chain(depth: usize) -> Tree {
    (1..depth).fold(Tree::Few(Box::new(Tree::Leaf)), |tree, _| Tree::Few(Box::new(tree)))
}

#[test]
fn a_value_of_the_deepest_nesting_is_written_and_read_and_a_deeper_one_neither() {
    let limit = VALUE_NESTING_MAX;
    let deepest = encode_value(&chain(limit)).expect("exactly at the limit");
    assert_eq!(decode_value(&deepest), Ok(chain(limit)));
    let refused = encode_value(&chain(limit + 1));
    assert_eq!(refused, Err(EncodeError::TooDeep { limit }));
    let refused = encode_value(&chain(10 * limit)).unwrap_err().to_string();
    assert!(refused.contains("nested deeper than 128"), "{refused}");
}

#[test]
fn bytes_that_say_they_are_deeper_than_the_stack_are_refused() {
    for kind in 1..=5 {
        for beside in [1, 2, 3] {
            let bytes = [[kind, beside], [1, 1]].concat().repeat(200_000);
            assert!(decode_value::<Tree>(&Value::new(bytes)).is_err(), "{kind} {beside}");
        }
    }
    let limit = VALUE_NESTING_MAX;
    let few = Value::new([1; 1_000_000]);
    assert_eq!(decode_value::<Tree>(&few), Err(DecodeError::TooDeep { limit }));
    for nothing in [&[][..], &[0, 0, 0]] {
        let refused = decode_value::<Endless>(&Value::new(nothing));
        assert!(matches!(refused, Err(DecodeError::TooDeep { .. })), "{refused:?}");
    }
}

#[test]
fn a_list_of_nothing_has_as_many_elements_as_can_be_counted() {
    let longest = vec![(); EMPTY_ELEMENTS_MAX as usize];
    let value = encode_value(&longest).expect("at the limit");
    assert_eq!(decode_value(&value), Ok(longest));
    let longer = encode_value(&vec![(); 2 * EMPTY_ELEMENTS_MAX as usize]);
    assert!(matches!(longer, Err(EncodeError::Unsupported { .. })), "{longer:?}");
    // Eight bytes of a length, and two of any shape.
    let endless = Value::new([253, 255, 255, 255, 255, 255, 255, 255, 127, 0, 0]);
    let refused = decode_value::<Vec<()>>(&endless).unwrap_err().to_string();
    assert!(refused.contains("take no bytes"), "{refused}");
    assert!(decode_value::<BTreeMap<(), ()>>(&endless).is_err());
    // Each of many lists says that it is nearly as long as one may be.
    let many = [&[252, 0, 0, 1, 0][..], &[251, 255, 255].repeat(65_536)].concat();
    assert!(decode_value::<Vec<Vec<()>>>(&Value::new(many)).is_err());
}

fn tree() -> impl Strategy<Value = Tree> {
    Just(Tree::Leaf).prop_recursive(12, 64, 4, |inner| {
        let boxed = inner.clone().prop_map(Box::new);
        prop_oneof![
            boxed.clone().prop_map(Tree::Few),
            (boxed.clone(), boxed.clone()).prop_map(|(left, right)| Tree::Two(left, right)),
            vec(inner.clone(), 0..4).prop_map(|children| Tree::Many { children }),
            proptest::collection::btree_map(any::<u8>(), inner, 0..4).prop_map(Tree::Named),
            proptest::option::of(boxed).prop_map(Tree::Maybe),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn trees_come_back_as_they_were(tree in tree()) {
        let value = encode_value(&tree).expect("not deep");
        prop_assert_eq!(decode_value(&value), Ok(tree));
    }

    /// Bytes of which most mean something to a tree.
    #[test]
    fn hostile_bytes_are_refused_or_a_tree_that_comes_back(bytes in vec(0_u8..7, 0..3_000)) {
        if let Ok(tree) = decode_value::<Tree>(&Value::new(bytes)) {
            let again = encode_value(&tree).expect("it was not deeper before");
            prop_assert_eq!(decode_value(&again), Ok(tree));
        }
    }
}
