//! Types that have changed since a value was written: whoever reads it reads what was written, or
//! an error.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll::table::{Number, Table};
use plimsoll_core::codec::{DecodeError, decode_value, encode_value};
use proptest::prelude::*;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

fn read_as<R: DeserializeOwned>(value: &(impl Serialize + DeserializeOwned)) -> Result<R, DecodeError> {
    decode_value(&encode_value(value).expect("small"))
}

#[test]
fn a_number_read_with_another_sign_is_an_error_that_names_the_change() {
    let error = read_as::<(u32, i32)>(&(7_u32, 8_u32)).unwrap_err();
    assert!(matches!(error, DecodeError::OtherType { .. }), "{error}");
    assert!(error.to_string().contains("the type has changed"), "{error}");

    const OLD: Table<u8, (u32, u32)> = Table::new("pairs");
    const NEW: Table<u8, (u32, i32)> = Table::new("pairs");
    // A row is described, so it is read for as long as its number fits.
    let (key, value) = OLD.entry(1, &(7, 8)).expect("small");
    assert_eq!(NEW.decode_row(&key, &value).expect("8 fits"), (1, (7, 8)));
    let (key, value) = OLD.entry(1, &(7, u32::MAX)).expect("small");
    let error = NEW.decode_row(&key, &value).unwrap_err().to_string();
    assert!(error.contains("pairs[1]") && error.contains("4294967295"), "{error}");
}

#[test]
fn parts_of_the_same_bytes_and_another_meaning_are_told_apart() {
    let other = |error| matches!(error, Err(DecodeError::OtherType { .. }));
    assert!(other(read_as::<(bool, u8)>(&(1_u8, true)).map(drop)));
    assert!(other(read_as::<Option<u8>>(&(true, 9_u8)).map(drop)));
    assert!(other(read_as::<Result<u8, u8>>(&Some(9_u8)).map(drop)));
    assert!(other(read_as::<[u8; 4]>(&1.5_f32).map(drop)));
    assert!(other(read_as::<i64>(&7_u64).map(drop)));
    assert!(other(read_as::<u8>(&7_i8).map(drop)));
    assert!(other(read_as::<char>(&65_u8).map(drop)));
}

/// What has the same bytes and the same meaning goes on being read.
#[test]
fn a_wider_integer_a_map_for_pairs_and_a_byte_string_for_bytes_read_the_same() {
    assert_eq!(read_as::<u64>(&u32::MAX), Ok(u64::from(u32::MAX)));
    assert_eq!(read_as::<i128>(&i16::MIN), Ok(i128::from(i16::MIN)));
    assert!(read_as::<u16>(&u32::MAX).is_err(), "too large for it");
    let pairs = vec![(1_u8, "a".to_owned()), (2, "b".to_owned())];
    assert_eq!(read_as::<BTreeMap<u8, String>>(&pairs), Ok(pairs.into_iter().collect()));
    assert_eq!(read_as::<BTreeSet<u8>>(&vec![1_u8, 2]), Ok([1, 2].into()));
    let bytes = plimsoll::key::Value::new([7; 300]);
    assert_eq!(read_as::<Vec<u8>>(&bytes), Ok(vec![7; 300]));
    assert_eq!(read_as::<plimsoll::key::Value>(&vec![7_u8; 300]), Ok(bytes));
}

#[test]
fn a_new_variant_at_the_end_leaves_the_old_ones_readable() {
    #[derive(Serialize, Deserialize)]
    enum Old {
        One(u8),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum New {
        One(u8),
        Two { more: String },
    }
    assert_eq!(read_as::<New>(&Old::One(3)), Ok(New::One(3)));
    let two = New::Two { more: "a".into() };
    assert_eq!(read_as::<New>(&two), Ok(two));
}

/// The operators of numbers know nothing of shapes, so a number alone has none; within another
/// value it is a part like any other.
#[test]
fn a_number_is_bare_alone_and_a_part_within_others() {
    assert_eq!(encode_value(&Number(5)).expect("small").as_bytes(), 5_i64.to_le_bytes());
    assert_eq!(read_as::<Number>(&Number(-5)), Ok(Number(-5)));
    assert_eq!(
        read_as::<(Number, Vec<Number>)>(&(Number(1), vec![Number(2)])),
        Ok((Number(1), vec![Number(2)]))
    );
    assert!(read_as::<i64>(&Number(5)).is_err());
    assert!(read_as::<Number>(&5_i64).is_err());
}

/// Numbers of two signs, told by the tests themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sign {
    Plus,
    Any,
}

proptest! {
    /// Whatever numbers lie in a value and whichever of them are signed: read with other signs it
    /// is an error.
    #[test]
    fn numbers_of_other_signs_are_never_read(
        numbers: (u16, u32, u64, u16),
        written in proptest::array::uniform4(prop_oneof![Just(Sign::Plus), Just(Sign::Any)]),
    ) {
        let (a, b, c, d) = numbers;
        let stored = match written {
            [Sign::Plus, Sign::Plus, ..] => encode_value(&(a, b, c, d)),
            [Sign::Plus, Sign::Any, ..] => encode_value(&(a, b as i32, c, d)),
            [Sign::Any, Sign::Plus, ..] => encode_value(&(a as i16, b, c, d as i16)),
            [Sign::Any, Sign::Any, ..] => encode_value(&(a as i16, b as i32, c as i64, d as i16)),
        };
        let stored = stored.expect("small");
        let is_plain = written[..2] == [Sign::Plus, Sign::Plus];
        prop_assert_eq!(decode_value::<(u16, u32, u64, u16)>(&stored).is_ok(), is_plain);
        prop_assert!(decode_value::<(u16, u32, u64, i16)>(&stored).is_err());
    }
}
