//! With and without shortcuts, every level gives the same bytes, values and errors.

use std::collections::BTreeMap;
use std::fmt::Debug;

use proptest::collection::{btree_map, vec};
use proptest::option::of;
use proptest::prelude::*;
use proptest::sample::Index;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::super::annex::Annexed;
use super::super::call::{Output, hash_by_name};
use super::super::datum::Datum;
use super::super::details::Details;
use super::super::dialect::{Dialect, inexactly, under};
use super::super::named::Unknown;
use super::super::parsed::Draft;
use super::super::row::{decode_row, draft_row, encode_row};
use super::super::shortcuts::without_shortcuts;
use super::super::{decode_value, encode_value};
use super::{Line, Order, Status, order};
use crate::key::Value;
use crate::limits::VALUE_BYTES_MAX;
use crate::time::Hlc;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Account {
    #[serde(alias = "number")]
    id: Id,
    opened: Date,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    lines: Vec<Line>,
    limits: BTreeMap<u16, (bool, f64)>,
    status: Status,
    #[serde(rename = "a name of more than 63 bytes, whose length needs a second byte in a description")]
    long: i16,
    // These two names get the same slot.
    abcde: u8,
    axcye: Option<Id>,
    more_than_sixteen_bytes: (),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Id(u64);

#[derive(Clone, Debug, Deserialize)]
struct Date(String);

impl Serialize for Date {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{}", self.0))
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Loose {
    Number(i64),
    Named { id: u8, lines: Vec<String> },
    Adjacent(Adjacent),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "t", content = "c")]
enum Adjacent {
    Empty,
    Address(core::net::IpAddr),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Flat {
    #[serde(flatten)]
    account: Account,
    loose: Loose,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename = "plimsoll::bare")]
struct Bare([u8; 8]);

/// Reads the rows of the other types in another order, by an alias, and past its own errors.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
#[allow(dead_code, reason = "the fields are compared as text")]
struct Lenient {
    #[serde(alias = "id")]
    number: u32,
    #[serde(deserialize_with = "or_error")]
    status: String,
    opened: Option<String>,
    #[serde(deserialize_with = "or_error")]
    lines: String,
    limits: BTreeMap<u64, Datum>,
    abcde: i64,
}

fn or_error<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(format!(
        "{:?}",
        Vec::<(u8, u8)>::deserialize(from).map_err(|error| error.to_string())
    ))
}

#[derive(Clone, Debug)]
enum Sample {
    Order(Order),
    Account(Account),
    Accounts(Vec<Account>),
    Flat(Flat),
    Bare(Bare),
    Number(i64),
    Units(Vec<()>),
}

fn sample() -> impl Strategy<Value = Sample> {
    let account = || {
        let limits = btree_map(any::<u16>(), (any::<bool>(), prop::num::f64::ANY), 0..4);
        (order(), ".{0,12}", limits, any::<(i16, u8)>(), of(0_u64..600)).prop_map(
            |(order, date, limits, (long, abcde), other)| Account {
                id: Id(order.id),
                opened: Date(date),
                lines: order.lines,
                limits,
                status: order.status,
                long,
                abcde,
                axcye: other.map(Id),
                more_than_sixteen_bytes: (),
            },
        )
    };
    let loose = prop_oneof![
        any::<i64>().prop_map(Loose::Number),
        (any::<u8>(), vec("[a-b]{0,2}", 0..3)).prop_map(|(id, lines)| Loose::Named { id, lines }),
        Just(Loose::Adjacent(Adjacent::Empty)),
        any::<[u8; 4]>().prop_map(|bytes| Loose::Adjacent(Adjacent::Address(bytes.into()))),
    ];
    prop_oneof![
        3 => order().prop_map(Sample::Order),
        3 => account().prop_map(Sample::Account),
        2 => vec(account(), 0..4).prop_map(Sample::Accounts),
        2 => (account(), loose).prop_map(|(account, loose)| Sample::Flat(Flat { account, loose })),
        1 => any::<[u8; 8]>().prop_map(|bytes| Sample::Bare(Bare(bytes))),
        1 => any::<i64>().prop_map(Sample::Number),
        1 => vec(Just(()), 0..4).prop_map(Sample::Units),
    ]
}

#[derive(Clone, Debug)]
struct Case {
    sample: Sample,
    dialect: Dialect,
    level: u8,
    version: u32,
    /// Bytes to overwrite. Small ones are tags.
    damage: Vec<(Index, u8)>,
}

fn case() -> impl Strategy<Value = Case> {
    let dialect = prop_oneof![3 => Just(Dialect::Current), 1 => Just(Dialect::AnyNan), 1 => Just(Dialect::Shapeless)];
    let damage = vec((any::<Index>(), prop_oneof![0_u8..25, 250_u8..=255, any::<u8>()]), 8);
    (sample(), dialect, 3_u8..=5, 1_u32..3, damage).prop_map(|(sample, dialect, level, version, damage)| Case {
        sample,
        dialect,
        level,
        version,
        damage,
    })
}

impl Case {
    /// All that the codec makes of the sample, as text.
    fn results(&self) -> Vec<String> {
        let _dialect = self.dialect.enter();
        let _level = (
            (self.level < 4).then(inexactly),
            (self.level < 5).then(|| under(crate::rules::Rules::Level4)),
        );
        match &self.sample {
            Sample::Order(value) => self.results_of(value),
            Sample::Account(value) => self.results_of(value),
            Sample::Accounts(value) => self.results_of(value),
            Sample::Flat(value) => self.results_of(value),
            Sample::Bare(value) => self.results_of(value),
            Sample::Number(value) => self.results_of(value),
            Sample::Units(value) => self.results_of(value),
        }
    }

    fn results_of<T: Debug + Serialize + DeserializeOwned>(&self, value: &T) -> Vec<String> {
        let mut results = Vec::new();
        let mut note = |result: &dyn Debug| results.push(format!("{result:?}"));
        let (row, plain) = (encode_row(value, b"Q", self.version), encode_value(value));
        note(&(&row, &plain, hash_by_name(value)));
        note(&linked(value, self.version));
        note(&[40, VALUE_BYTES_MAX].map(|limit| output(value, limit)));

        for whole in [row.ok(), plain.ok(), compact(value)].iter().flatten() {
            let mut all = vec![whole.clone()];
            for (position, byte) in self.damage.iter().filter(|_| !whole.as_bytes().is_empty()) {
                let mut bytes = whole.as_bytes().to_vec();
                *position.get_mut(&mut bytes) = *byte;
                all.push(Value::new(bytes));
            }
            for stored in &all {
                note(&decode_value::<T>(stored));
                note(&read::<T>(stored));
                note(&read::<Lenient>(stored));
                note(&read::<Account>(stored));
                note(&read::<Datum>(stored));
            }
        }
        results
    }
}

fn linked<T: Serialize + DeserializeOwned>(value: &T, version: u32) -> Option<Value> {
    let row = draft_row(value, &|out| out.push(b'Q'), version).ok()?;
    Some(row.linked(Some(Hlc::from_bits(7)), [&[1; 9][..], &[2; 130]].into_iter()))
}

fn output<T: Serialize + DeserializeOwned>(value: &T, limit: usize) -> impl Debug {
    Output::of(value, limit, true).map(|output| (output.plain.clone(), output.finish(value)))
}

/// The form that otherwise only a row of about a megabyte gets.
fn compact<T: Serialize>(value: &T) -> Option<Value> {
    let details = Some(Details {
        is_compact: true,
        ..Details::of_version(2)
    });
    let Draft { writer } = Draft::write(details, &|writer| value.serialize(writer)).ok()?;
    Some(Annexed::new(writer.written.bytes(), b"Q", &writer.description.bytes).assemble([], details))
}

fn read<T: Debug + DeserializeOwned>(stored: &Value) -> impl Debug {
    [Unknown::Refuse, Unknown::SkipNone, Unknown::Survey].map(|unknown| decode_row::<T>(stored, unknown))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn shortcuts_change_no_byte_value_or_error(case in case()) {
        let with_shortcuts = case.results();
        let _general = without_shortcuts();
        let general = case.results();
        prop_assert_eq!(with_shortcuts.len(), general.len());
        for (one, other) in with_shortcuts.iter().zip(&general) {
            prop_assert_eq!(one, other);
        }
    }
}
