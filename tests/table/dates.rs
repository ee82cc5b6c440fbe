//! Dates, times and decimals: their keys, their text, and rows that hold them.

use std::fmt::{Debug, Display};
use std::str::FromStr;

use chrono::{DateTime, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, Timelike, Utc};
use jiff::{Timestamp, civil};
use plimsoll::prelude::*;
use plimsoll::table::Definition;
use plimsoll_core::codec::Datum;
use plimsoll_core::codec::notation::{Notation, NotationError};
use plimsoll_core::table::KeyType;
use proptest::prelude::*;
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

use super::laws::{check_bytes, check_one, check_two, encoding};
use super::{STRICT, also_with_groups, builder};
use crate::stepped::Stepped;

fn parsed<T: FromStr<Err: Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

fn hex_of<K: TableKey + FromStr<Err: Debug>>(text: &str) -> String {
    hex::encode(encoding(&parsed::<K>(text)))
}

#[test]
fn the_bytes_are_pinned_and_the_same_for_both_crates() {
    for (text, bytes) in [("2022-06-01", "80004ac8"), ("1969-12-31", "7fffffff")] {
        assert_eq!([hex_of::<NaiveDate>(text), hex_of::<civil::Date>(text)], [bytes; 2]);
    }
    let (text, bytes) = ("12:00:01.5", "0000a8c11dcd6500");
    assert_eq!([hex_of::<NaiveTime>(text), hex_of::<civil::Time>(text)], [bytes; 2]);
    for (text, bytes) in [
        ("2022-06-01T12:00:00.123456", "80000000629754c0075bca00"),
        ("1969-12-31T23:59:59.5", "7fffffffffffffff1dcd6500"),
    ] {
        assert_eq!(
            [hex_of::<NaiveDateTime>(text), hex_of::<civil::DateTime>(text)],
            [bytes; 2]
        );
        let text = &format!("{text}Z");
        assert_eq!([hex_of::<DateTime<Utc>>(text), hex_of::<Timestamp>(text)], [bytes; 2]);
    }
    assert_eq!(
        hex_of::<DateTime<FixedOffset>>("2022-06-01T14:00:00.123456+02:00"),
        "80000000629754c0075bca00"
    );
    for (text, bytes) in [
        ("4.9", "8000002538bba05cfcd53d9c88000000"),
        ("4.90", "8000002538bba05cfcd53d9c88000000"),
        ("-4.9", "7fffffdac7445fa3032ac26378000000"),
        ("-0.00", "80000000000000000000000000000000"),
        ("0.0000000000000000000000000001", "80000001636dde0cab971a2bb0000000"),
        ("79228162514264337593543950335", "80000048f1b17dd65e674c1d9fffffff"),
    ] {
        assert_eq!(hex_of::<Decimal>(text), bytes, "{text}");
    }
    let mut described = Vec::new();
    <(NaiveDate, NaiveTime, NaiveDateTime, DateTime<Utc>, Decimal)>::describe(&mut described);
    <(civil::Date, civil::Time, civil::DateTime, Timestamp)>::describe(&mut described);
    assert_eq!(described, b"DCLTNDCLT");
}

/// The laws of keys. Tools must also show each key as a text that they and the type read back.
fn check<K: TableKey + Ord + Debug + FromStr<Err: Debug>>(one: &K, other: &K, damage: (usize, u8)) {
    check_one(one);
    check_two(one, other);
    let mut damaged = encoding(one);
    let position = damage.0 % damaged.len();
    damaged[position] = damage.1;
    check_bytes::<K>(&damaged);

    let mut described = Vec::new();
    K::describe(&mut described);
    let key_type = KeyType(&described);
    let in_table = |bytes: &[u8]| Key::new([b"t\0", bytes].concat());
    assert!(!key_type.show(&in_table(&damaged)).is_empty());
    let Some((_, Datum::Text(text))) = key_type.decode(&in_table(&encoding(one))) else {
        panic!("{one:?} has no text");
    };
    assert_eq!(parsed::<K>(&text), *one, "{text}");
    assert_eq!(from_text(key_type, &text), Some(encoding(one)), "{text}");
}

fn from_text(key_type: KeyType<'_>, text: impl Display) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    key_type.encode(&Datum::Text(text.to_string()), &mut bytes)?;
    Some(bytes)
}

/// Seconds up to these extremes, often nearly equal, with nanoseconds.
fn moment(least: i64, most: i64) -> impl Strategy<Value = (i64, u32)> {
    let seconds = prop_oneof![
        Just(least),
        Just(most),
        -2..2_i64,
        -4_000_000_000..4_000_000_000_i64,
        least..=most
    ];
    let nanos = prop_oneof![Just(0), Just(500_000_000), Just(123_456_000), 0..1_000_000_000_u32];
    (seconds, nanos)
}

fn chrono_instant() -> impl Strategy<Value = DateTime<Utc>> {
    let moments = moment(
        DateTime::<Utc>::MIN_UTC.timestamp(),
        DateTime::<Utc>::MAX_UTC.timestamp(),
    );
    (moments, any::<bool>()).prop_map(|((seconds, nanos), may_leap)| {
        let instant = DateTime::from_timestamp(seconds, nanos).unwrap();
        let leap = if may_leap && instant.second() == 59 {
            1_000_000_000
        } else {
            0
        };
        // The last second of all has no leap second.
        instant.with_nanosecond(nanos + leap).unwrap_or(instant)
    })
}

fn jiff_instant() -> impl Strategy<Value = Timestamp> {
    let moments = moment(Timestamp::MIN.as_second(), Timestamp::MAX.as_second());
    moments.prop_map(|(seconds, nanos)| Timestamp::new(seconds, nanos.cast_signed()).unwrap())
}

fn decimal() -> impl Strategy<Value = Decimal> {
    let most = Decimal::MAX.mantissa();
    let round = (-20..20_i128, 0..27_u32).prop_map(|(digits, zeros)| digits * 10_i128.pow(zeros));
    let mantissa = prop_oneof![Just(most), Just(-most), -100..100_i128, round, -most..=most];
    (mantissa, prop_oneof![0..3_u32, 0..=28_u32])
        .prop_map(|(mantissa, scale)| Decimal::from_i128_with_scale(mantissa, scale))
}

proptest! {
    #[test]
    fn the_types_of_chrono_obey_the_laws(one in chrono_instant(), other in chrono_instant(), damage: (usize, u8)) {
        check(&one, &other, damage);
        check(&one.fixed_offset(), &other.fixed_offset(), damage);
        check(&one.naive_utc(), &other.naive_utc(), damage);
        check(&one.date_naive(), &other.date_naive(), damage);
        check(&one.time(), &other.time(), damage);
    }

    #[test]
    fn the_types_of_jiff_obey_the_laws(one in jiff_instant(), other in jiff_instant(), damage: (usize, u8)) {
        check(&one, &other, damage);
        prop_assert_eq!(from_text(KeyType(b"T"), one), Some(encoding(&one)));
        let [one, other] = [one, other].map(|instant| jiff::tz::Offset::UTC.to_datetime(instant));
        check(&one, &other, damage);
        check(&one.date(), &other.date(), damage);
        check(&one.time(), &other.time(), damage);
    }

    #[test]
    fn decimals_obey_the_laws(one in decimal(), other in decimal(), damage: (usize, u8)) {
        check(&one, &other, damage);
        check_two(&one, &one.normalize());
        prop_assert_eq!(Notation::Decimal.canonical(&one.to_string()), Ok(one.to_string()));
    }
}

#[test]
fn texts_are_read_as_postgresql_writes_them_and_nothing_is_guessed() {
    use Notation::{Date, DateTime, Decimal, OffsetDateTime, Time};
    for (notation, text, canonical) in [
        (OffsetDateTime, "2022-06-01 12:00:00+00", "2022-06-01T12:00:00Z"),
        (
            OffsetDateTime,
            "2022-06-01T12:00:00.123456+00:00",
            "2022-06-01T12:00:00.123456Z",
        ),
        (
            OffsetDateTime,
            "2022-06-01 00:00:00.5-0330",
            "2022-06-01T00:00:00.500-03:30",
        ),
        (OffsetDateTime, "1890-01-01 00:53:28+00:53:28", "1890-01-01T00:00:00Z"),
        (OffsetDateTime, "2022-06-01 12:00 UTC", "2022-06-01T12:00:00Z"),
        (DateTime, "2024-02-29 12:00:00", "2024-02-29T12:00:00"),
        (Time, "23:59:60", "23:59:60"),
        (Decimal, "+04.90", "4.90"),
        (Decimal, "-1.5E+3", "-1500"),
        (Decimal, ".5e-2", "0.005"),
        (
            Decimal,
            "10.000000000000000000000000000000",
            "10.000000000000000000000000000",
        ),
    ] {
        assert_eq!(notation.canonical(text).as_deref(), Ok(canonical));
    }
    for (notation, text) in [
        (Date, "03/04/2022"),
        (Date, "2022-02-29"),
        (Date, "2022-13-01"),
        (Date, "0044-03-15 BC"),
        (Date, "2022-06-01T00:00:00"),
        (OffsetDateTime, "2022-06-01 12:00:00"),
        (OffsetDateTime, "infinity"),
        (DateTime, "2022-06-01 12:00:00+02"),
        (Time, "24:00:00"),
        (Time, "12:00:00.1234567891"),
        (Decimal, "1,234"),
        (Decimal, "NaN"),
        (Decimal, ""),
    ] {
        assert_eq!(
            notation.canonical(text),
            Err(NotationError::Malformed(notation)),
            "{text}"
        );
    }
    for text in ["1e-29", "1e29", "1e2000000000", "79228162514264337593543950336"] {
        assert_eq!(Decimal.canonical(text), Err(NotationError::Inexact), "{text}");
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "takings", key = (day, till))]
struct Taking {
    day: NaiveDate,
    till: u8,
    #[row(index)]
    amount: Decimal,
    #[row(unique, sparse)]
    closed: Option<Timestamp>,
}

#[thunk]
fn take(tx: &mut Evaluation<'_>, taking: Taking) -> Result<Decimal, Abort> {
    taking.save(tx)?;
    Ok(taking.amount)
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_are_keyed_and_indexed_by_dates_and_decimals() {
    let table = Taking::TABLE.partitioned_by::<NaiveDate>();
    let db = builder().table(table).thunk::<Take>().open().await.unwrap();
    let taking = |day, amount| Taking {
        day: parsed(day),
        till: 1,
        amount: parsed(amount),
        closed: None,
    };
    let mut all = [
        taking("1969-12-31", "10"),
        taking("2022-06-01", "4.90"),
        taking("2022-06-02", "-0.5"),
        taking("2022-07-01", "4.9"),
    ];
    all[0].closed = Some(parsed("2022-06-01 12:00:00+00"));
    for one in [&taking("2022-06-01", "7")].into_iter().chain(&all) {
        let output = db.submit(&take(one.clone())).await.unwrap().output;
        assert_eq!(output.to_string(), one.amount.to_string());
    }
    let amounts = |rows: Vec<(_, Taking)>| Vec::from_iter(rows.iter().map(|(_, row)| row.amount.to_string()));
    let june = table.between((parsed("2022-06-01"),)..(parsed::<NaiveDate>("2022-07-01"),));
    let in_june = db.rows(STRICT, table, Scan::forward(june, 9)).await.unwrap();
    assert_eq!(amounts(in_june), ["4.90", "-0.5"]);
    let by_amount = async |range| amounts(db.rows_by(STRICT, table, Scan::forward(range, 9)).await.unwrap());
    assert_eq!(by_amount(Taking::BY_AMOUNT.all()).await, ["-0.5", "4.90", "4.9", "10"]);
    let equal = Taking::BY_AMOUNT.prefix((parsed::<Decimal>("4.900"),));
    assert_eq!(by_amount(equal).await, ["4.90", "4.9"]);

    all[1].closed = all[0].closed;
    let taken = db.submit(&take(all[1].clone())).await.unwrap_err().to_string();
    assert!(taken.contains("2022-06-01T12:00:00Z"), "{taken}");
    db.shutdown().await;
}

#[derive(Serialize, Deserialize)]
struct Fee {
    amount: Decimal,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct DatedFee {
    amount: Decimal,
    due: Option<civil::Date>,
}

const FEES: Table<u8, Fee> = Table::new("fees");
const DATED_FEES: Table<u8, DatedFee> = Table::new("fees");

#[thunk]
fn set_fee(tx: &mut Evaluation<'_>, amount: Decimal) -> Result<(), Abort> {
    FEES.put(tx, 1, &Fee { amount })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_with_a_decimal_keeps_a_new_field_through_a_rollback() {
    let folder = tempfile::tempdir().unwrap();
    let earlier = || builder().folder(folder.path()).table(FEES).thunk::<SetFee>().open();
    let later = || builder().folder(folder.path()).table(DATED_FEES).open();
    let fee = |amount| DatedFee {
        amount: parsed(amount),
        due: Some(civil::date(2022, 6, 1)),
    };
    earlier().await.unwrap().shutdown().await;
    let db = later().await.unwrap();
    db.submit(&DATED_FEES.putting(1, &fee("1.5")).unwrap()).await.unwrap();
    db.shutdown().await;
    let db = earlier().await.unwrap();
    db.submit(&set_fee(parsed("2.5"))).await.unwrap();
    db.shutdown().await;
    let db = later().await.unwrap();
    assert_eq!(db.row(STRICT, DATED_FEES, 1).await.unwrap(), Some(fee("2.5")));
    db.shutdown().await;
}

/// The same type name and the same outline up to the date, whatever `$last` is.
macro_rules! booking {
    ($last:ty) => {{
        #[derive(Serialize, Deserialize)]
        struct Booking {
            day: NaiveDate,
            price: Option<Decimal>,
            made: (Timestamp, civil::Time, DateTime<Utc>),
            last: $last,
        }
        Definition::from(Table::<u8, Booking>::new("bookings"))
    }};
}

#[test]
fn another_build_checks_rows_with_dates_only_if_their_type_may_have_changed() {
    let [first, narrowed, opaque] = [booking!(u64), booking!(u8), booking!(Datum)];
    assert_eq!(first.thunk(), narrowed.thunk());
    let mut rows = Stepped::at(7);
    rows.deploy(&first).unwrap();
    let state = rows.state(&first);
    assert!(!first.may_differ_unseen(&state) && !first.needs_check(&state, 77));
    for other in [&narrowed, &opaque] {
        assert!(other.may_differ_unseen(&state) && other.needs_check(&state, 77));
    }
    // That type may write rows which the first would misread.
    rows.deploy(&narrowed).unwrap();
    assert!(first.may_differ_unseen(&rows.state(&first)));
}

also_with_groups!(rows_are_keyed_and_indexed_by_dates_and_decimals);
