//! Equal values have equal bytes, whatever the order of insertion, the hasher or serde's buffering.

#![allow(clippy::disallowed_types, reason = "these tests are about hash maps")]

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasherDefault, DefaultHasher};

use plimsoll::{decode_value, encode_value};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde::ser::{SerializeMap, SerializeStruct};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value as Json, json};

type Fixed = BuildHasherDefault<DefaultHasher>;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Everything {
    random: HashMap<u16, u16>,
    fixed: HashMap<u16, HashSet<u16, Fixed>, Fixed>,
    tagged: Tagged,
    #[serde(flatten)]
    buffered: Buffered,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    Counts(HashMap<String, u16>),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Buffered {
    Only {
        names: HashSet<String>,
        counts: HashMap<String, u16>,
        /// Lists must keep their order beside and around the sets.
        list: Vec<u16>,
        sets: Vec<HashSet<u16>>,
    },
}

/// The value of these numbers, which go into its maps and sets in the order of `inserted`.
fn everything(numbers: &[u16], inserted: &[u16]) -> Everything {
    let counts = || inserted.iter().map(|number| (number.to_string(), *number)).collect();
    let multiples = |of: u16| inserted.iter().copied().filter(move |number| number % of == 0);
    Everything {
        random: inserted.iter().map(|number| (*number, 1)).collect(),
        fixed: inserted
            .iter()
            .map(|number| (*number, multiples(2).collect()))
            .collect(),
        tagged: Tagged::Counts(counts()),
        buffered: Buffered::Only {
            names: inserted.iter().map(u16::to_string).collect(),
            counts: counts(),
            list: numbers.to_vec(),
            sets: [2, 3, 2, 1].map(|of| multiples(of).collect()).into(),
        },
    }
}

/// A fixed hasher in each form of enum that serde hands over with the collection's type.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct InEnums {
    internal: Internal,
    adjacent: Adjacent,
    untagged: Untagged,
    #[serde(flatten)]
    flat_tagged: Internal,
    #[serde(flatten)]
    flat_newtype: Newtype,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Collections {
    set: HashSet<u16, Fixed>,
    map: HashMap<String, u16, Fixed>,
    list: Vec<u16>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Internal {
    Fields { set: HashSet<u16, Fixed> },
    Wrapped(Collections),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", content = "content")]
enum Adjacent {
    Fields { all: Collections },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Fields { all: Collections },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Newtype {
    Wrapped(Collections),
}

fn in_enums(numbers: &[u16], inserted: &[u16]) -> InEnums {
    let all = Collections {
        set: inserted.iter().copied().collect(),
        map: inserted.iter().map(|number| (number.to_string(), *number)).collect(),
        list: numbers.to_vec(),
    };
    InEnums {
        internal: Internal::Wrapped(all.clone()),
        adjacent: Adjacent::Fields { all: all.clone() },
        untagged: Untagged::Fields { all: all.clone() },
        flat_tagged: Internal::Fields { set: all.set.clone() },
        flat_newtype: Newtype::Wrapped(all),
    }
}

/// Writes itself as a JSON object does with `preserve_order`.
struct Ordered(Vec<(String, Json)>);

impl Serialize for Ordered {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.0.len()))?;
        self.0
            .iter()
            .try_for_each(|(key, value)| map.serialize_entry(key, value))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for Ordered {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(BTreeMap::deserialize(deserializer)?.into_iter().collect()))
    }
}

/// Writes itself as a JSON number does with `arbitrary_precision`.
struct Precise(String);

const PRECISE: &str = "$serde_json::private::Number";

impl Serialize for Precise {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct(PRECISE, 1)?;
        fields.serialize_field(PRECISE, &self.0)?;
        fields.end()
    }
}

impl<'de> Deserialize<'de> for Precise {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(Json::deserialize(deserializer)?.to_string()))
    }
}

fn in_two_orders() -> impl Strategy<Value = (Vec<u16>, Vec<u16>)> {
    let numbers = prop::collection::btree_set(0..600_u16, 0..9).prop_map(Vec::from_iter);
    numbers.prop_flat_map(|numbers| (Just(numbers.clone()).prop_shuffle(), Just(numbers).prop_shuffle()))
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn maps_and_sets_have_one_encoding_and_lists_keep_their_order((numbers, shuffled) in in_two_orders()) {
        let value = everything(&numbers, &numbers);
        let encoded = encode_value(&value).unwrap();
        prop_assert_eq!(&encoded, &encode_value(&everything(&numbers, &shuffled)).unwrap());
        prop_assert_eq!(decode_value::<Everything>(&encoded).unwrap(), value);
    }

    #[test]
    fn a_fixed_hasher_within_an_enum_has_one_encoding((numbers, shuffled) in in_two_orders()) {
        let value = in_enums(&numbers, &numbers);
        let encoded = encode_value(&value).unwrap();
        prop_assert_eq!(&encoded, &encode_value(&in_enums(&numbers, &shuffled)).unwrap());
        prop_assert_eq!(decode_value::<InEnums>(&encoded).unwrap(), value);
    }

    #[test]
    fn a_json_object_has_the_bytes_of_a_sorted_one((numbers, _) in in_two_orders()) {
        // Keys of more than 250 bytes have a longer prefix.
        let entry = |number: &u16| ("k".repeat(usize::from(*number)), json!({ "n": [number, null] }));
        let sorted = Json::Object(numbers.iter().map(entry).collect());
        let ordered = Ordered(numbers.iter().map(entry).collect());
        prop_assert_eq!(encode_value(&(ordered, json!(1))), encode_value(&(sorted, json!(1))));
    }
}

#[test]
fn a_precise_number_has_the_bytes_of_an_ordinary_one_unless_that_would_lose_digits() {
    for text in ["3", "-1", "2.50", "0.1", "1e+30", "-0", "18446744073709551615"] {
        let ordinary: Json = serde_json::from_str(text).unwrap();
        let precise = encode_value(&vec![Precise(text.into()), Precise(text.into())]);
        assert_eq!(precise, encode_value(&vec![ordinary.clone(), ordinary]), "{text}");
    }
    for text in ["0.12345678901234567890123", "18446744073709551617", "1e999", "1e-999"] {
        let stored = encode_value(&Precise(text.into())).unwrap();
        assert_eq!(decode_value(&stored), Ok(json!({ PRECISE: text })));
    }
}
