//! The codec's shortcuts give the bytes and values of its general paths.

mod shortcuts;

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::collection::{btree_map, vec};
use proptest::option::of;
use proptest::prelude::*;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::annex::Annexed;
use super::call::{Output, by_name, hash_by_name};
use super::description::Tag;
use super::encode_value;
use super::named::Unknown;
use super::parsed::{Draft, Parsed};
use super::row::{ExactAnnex, decode_row, encode_row};
use super::tree::Tree;
use super::write::ValueWriter;
use crate::key::{Key, Value};
use crate::time::Hlc;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Order {
    id: u64,
    total_cents: i128,
    /// It has the fields of a `std` date, which the core may not name.
    placed: Duration,
    status: Status,
    lines: Vec<Line>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    coupon: Option<String>,
    #[serde(rename = "größe")]
    size: Option<Option<u16>>,
    extra: Option<Extra>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Status {
    Open,
    Shipped { id: u32, weight: f32 },
    Cancelled(String),
    Split(i8, char),
    Reopened(Box<Status>),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Line {
    id: i32,
    is_gift: bool,
    floor: Option<u8>,
    note: Value,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Extra {
    Origin {
        address: [u8; 4],
    },
    Labels {
        #[serde(flatten)]
        all: BTreeMap<String, i64>,
    },
}

fn order() -> impl Strategy<Value = Order> {
    let status = prop_oneof![
        Just(Status::Open),
        (any::<u32>(), -9.0_f32..9.0).prop_map(|(id, weight)| Status::Shipped { id, weight }),
        ".{0,40}".prop_map(Status::Cancelled),
        any::<(i8, char)>().prop_map(|(part, mark)| Status::Split(part, mark)),
        Just(Status::Reopened(Box::new(Status::Open))),
    ];
    let line = (-2..300, any::<bool>(), of(0_u8..=255), "[a-z]{0,3}").prop_map(|(id, is_gift, floor, note)| Line {
        id,
        is_gift,
        floor,
        note: note.into(),
    });
    let extra = prop_oneof![
        any::<u32>().prop_map(|bits| Extra::Origin {
            address: bits.to_le_bytes()
        }),
        btree_map("[a-c]{1,2}", -1_i64..2, 0..4).prop_map(|all| Extra::Labels { all }),
    ];
    let numbers = (any::<u64>(), any::<i128>(), 0_u32..64);
    (
        numbers,
        status,
        vec(line, 0..6),
        of("[A-Z]{0,40}"),
        of(of(0_u16..3)),
        of(extra),
    )
        .prop_map(|((id, total, shift), status, lines, coupon, size, extra)| Order {
            id: id >> shift,
            total_cents: total >> (2 * shift),
            placed: Duration::from_nanos(id),
            status,
            lines,
            coupon,
            size,
            extra,
        })
}

/// The definition of the stored hash.
fn hash(tree: &Tree<'_>) -> u64 {
    let bytes = |bytes: &[u8]| {
        if bytes.is_empty() {
            0
        } else {
            xxh3_64_with_seed(bytes, 0)
        }
    };
    let number = |number: u128| if number == 0 { 0 } else { bytes(&number.to_le_bytes()) };
    let pair = |first: u64, second: u64| xxh3_64_with_seed(&second.to_le_bytes(), first);
    match tree {
        Tree::Unit | Tree::None => 0,
        Tree::Byte(value) => number((*value).into()),
        Tree::SignedByte(value) => number(*value as u128),
        Tree::Unsigned(value) => number(*value),
        Tree::Signed(value) => number(*value as u128),
        Tree::Bool(value) => number((*value).into()),
        Tree::Char(value) => number((*value).into()),
        Tree::Float32(bits) => number(f64::from(f32::from_bits(*bits)).to_bits().into()),
        Tree::Float64(bits) => number((*bits).into()),
        Tree::Text(text) => bytes(text.as_bytes()),
        Tree::Bytes(value) => bytes(value),
        Tree::Some(content) => match (&**content, hash(content)) {
            (Tree::Some(_), hash) | (_, hash @ 0) => pair(1, hash),
            (_, hash) => hash,
        },
        Tree::Variant(name, _, content) => pair(bytes(name.as_bytes()), hash(content)),
        Tree::List(_, elements) => elements.iter().map(hash).fold(0, pair),
        Tree::Map(tag, entries) => {
            let entries = entries.iter().map(|(key, value)| (hash(key), hash(value)));
            let counted = entries.filter(|(_, value)| *value != 0 || *tag != Tag::Struct);
            counted.map(|(key, value)| pair(key, value)).fold(0, u64::wrapping_add)
        }
    }
}

/// Fails in the middle of a value, and so leaves its writer with open containers.
struct Failing;

impl Serialize for Failing {
    fn serialize<S: serde::Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        Err(serde::ser::Error::custom("on purpose"))
    }
}

proptest! {
    #[test]
    fn a_used_writer_writes_what_a_new_one_does(order in order(), earlier in order(), version in 1_u32..3) {
        // While these are lent, the thread has no spare writer.
        let spare = [false; 2].map(ValueWriter::lent);
        let by_new = encode_row(&order, b"Q", version).unwrap();
        drop(spare);
        encode_row(&earlier, b"Q", 1).unwrap();
        prop_assert_eq!(&encode_row(&order, b"Q", version).unwrap(), &by_new);
        prop_assert_eq!(hash_by_name(&vec![(&earlier, [Failing])]), None);
        prop_assert_eq!(encode_row(&order, b"Q", version).unwrap(), by_new);
    }

    #[test]
    fn a_row_is_read_alike_by_its_own_type_in_a_survey_and_without_a_type(order in order()) {
        let row = encode_row(&order, b"Q", 2).unwrap();
        let annexed = Annexed::of(row.as_bytes()).unwrap();
        prop_assert!(ExactAnnex::of(row.as_bytes(), annexed, 1).is_none());
        let exact = ExactAnnex::of(row.as_bytes(), annexed, 2).unwrap();
        prop_assert_eq!(&exact.decode::<Order>(row.as_bytes()).unwrap(), &order);
        prop_assert_eq!(&decode_row::<Order>(&row, Unknown::Survey).unwrap().0, &order);
        prop_assert_eq!(&Parsed::of(&row).unwrap().to_value(None).unwrap(), &row);
    }

    #[test]
    fn links_of_any_length_leave_the_rest_of_a_row_alone(order in order(), links in vec(".{0,70}", 0..5), expiry in of(any::<u64>())) {
        let (links, expiry) = (Vec::from_iter(links.into_iter().map(Key::from)), expiry.map(Hlc::from_bits));
        let row = encode_row(&order, b"Q", 1).unwrap();
        let linked = Annexed::of(row.as_bytes()).unwrap().with(expiry, &links);
        let annexed = Annexed::of(linked.as_bytes()).unwrap();
        prop_assert_eq!((Vec::from_iter(annexed.links()), crate::codec::expiry_of(&linked)), (links, expiry));
        prop_assert_eq!(annexed.with(None, []), row);
    }

    #[test]
    fn outputs_and_hashes_are_those_of_the_long_way(order in order()) {
        let output = Output::of(&order, usize::MAX, true).ok().map(|output| output.finish(&order));
        // An output needs a plain encoding.
        prop_assert_eq!(output, encode_value(&order).ok().and(by_name(&order)));
        let draft = Draft::write(None, &|writer| order.serialize(writer)).unwrap();
        prop_assert_eq!(hash_by_name(&order), Some(hash(&draft.reader(None).tree().unwrap())));
    }
}

#[test]
fn an_output_skips_its_read_back_only_if_its_type_cannot_fail_it() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Plain {
        Counted { count: u16, names: Vec<String> },
        Empty,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    enum Widened {
        Empty,
        Counted { names: Vec<String>, count: u64 },
    }
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Address(core::net::IpAddr),
    }
    #[derive(Serialize, Deserialize)]
    struct Renamed {
        #[serde(rename(serialize = "other"))]
        field: u8,
    }
    use super::call::{always_reads_back, by_name_unchecked, decode_output};
    assert!(always_reads_back::<Vec<Plain>>());
    assert!(!always_reads_back::<Option<Untagged>>() && !always_reads_back::<Vec<Renamed>>());

    let (count, names) = (7, vec!["a".to_owned()]);
    let plain = vec![
        Plain::Empty,
        Plain::Counted {
            count,
            names: names.clone(),
        },
    ];
    let output = by_name_unchecked(&plain).unwrap();
    assert_eq!(decode_output::<Vec<Plain>>(&output).unwrap(), plain);
    let widened = [Widened::Empty, Widened::Counted { count: 7, names }];
    assert_eq!(decode_output::<Vec<Widened>>(&output).unwrap(), widened);
}

#[test]
fn arguments_that_are_read_back_element_by_element_are_accepted_and_refused_alike() {
    use super::call::{EachOf, encode, encode_checked_by, reads_as};

    #[derive(Serialize, Deserialize)]
    #[serde(try_from = "u16")]
    struct Even(u16);
    impl TryFrom<u16> for Even {
        type Error = &'static str;
        fn try_from(number: u16) -> Result<Self, Self::Error> {
            number.is_multiple_of(2).then_some(Self(number)).ok_or("it is odd")
        }
    }
    #[derive(Serialize, Deserialize)]
    struct Arguments {
        numbers: Vec<Even>,
        name: String,
    }
    let reads_back = reads_as::<(EachOf<Vec<Even>, Even>, String)>;
    for (numbers, is_readable) in [(&[][..], true), (&[2, 400], true), (&[2, 400, 7], false)] {
        let arguments = Arguments {
            numbers: numbers.iter().copied().map(Even).collect(),
            name: "a".to_owned(),
        };
        let plain = super::encode_trusted(&arguments, 100).unwrap();
        assert_eq!(reads_back(&plain), is_readable);
        for limit in [4, 100] {
            let quick = encode_checked_by(&arguments, limit, reads_back);
            assert_eq!(format!("{quick:?}"), format!("{:?}", encode(&arguments, limit)));
        }
    }
}
