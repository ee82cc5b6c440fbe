//! Iterators, queries with a raised cost limit, and ranges by the start of a string.

use std::collections::BTreeMap;

use plimsoll::limits::QUERY_COST_MAX;
use plimsoll::prelude::*;
use plimsoll::runtime::QueryError;
use plimsoll::thunk::Registry;
use plimsoll::time::Hlc;
use plimsoll::transaction::Versioned;
use plimsoll_core::thunk::query::{query_arguments, query_call, query_id};
use plimsoll_core::thunk::{Portion, View};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use super::{STRICT, all, also_with_groups, builder};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "wares", key = id)]
struct Ware {
    id: u32,
    #[row(index)]
    price: u32,
    #[row(index)]
    name: Option<String>,
}

fn ware(id: u32) -> Ware {
    Ware {
        id,
        price: 1 + id * 7 % 31,
        name: Some(format!("n{id}")),
    }
}

#[thunk]
fn stock(tx: &mut Evaluation<'_>, count: u32) -> Result<(), Abort> {
    (0..count).try_for_each(|id| ware(id).save(tx))
}

#[query]
fn listed(db: &mut Evaluation<'_>, is_by_price: bool, is_backward: bool) -> Result<Vec<u32>, Abort> {
    let range = if is_by_price {
        Ware::BY_PRICE.all()
    } else {
        Ware::TABLE.range(3..)
    };
    let direction = if is_backward {
        Direction::Backward
    } else {
        Direction::Forward
    };
    let mut wares = Ware::TABLE.iter(db, &range, direction)?;
    let mut ids = Vec::new();
    while let Some((id, _)) = wares.next(db)? {
        ids.push(id);
    }
    assert!(wares.next(db)?.is_none());
    Ok(ids)
}

/// Adds a ware first, and then moves each entry ahead of the loop.
#[thunk]
fn double(tx: &mut Evaluation<'_>, added: u32) -> Result<(), Abort> {
    ware(added).save(tx)?;
    let mut wares = Ware::TABLE.iter(tx, &Ware::BY_PRICE.all(), Direction::Forward)?;
    while let Some((_, mut ware)) = wares.next(tx)? {
        ware.price *= 2;
        ware.save(tx)?;
    }
    Ok(())
}

/// Changes, removes and adds rows ahead of the loop, within its batch and beyond.
#[thunk]
fn disturb(tx: &mut Evaluation<'_>) -> Result<Vec<(u32, u32)>, Abort> {
    let mut wares = Ware::TABLE.iter(tx, &Ware::TABLE.all(), Direction::Forward)?;
    let mut met = Vec::new();
    while let Some((id, found)) = wares.next(tx)? {
        met.push((id, found.price));
        if id == 0 {
            for ahead in [1, 50] {
                Ware {
                    price: 0,
                    ..ware(ahead)
                }
                .save(tx)?;
                Ware::TABLE.delete(tx, ahead + 1)?;
            }
            ware(1_000).save(tx)?;
        }
    }
    Ok(met)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_iterator_meets_each_row_once_as_it_was_last_written() {
    let builder = builder().table(Ware::TABLE).query::<Listed>();
    let db = builder.thunks::<(Stock, Double, Disturb)>().open().await.unwrap();
    assert_eq!(db.query(&listed(true, false)).await.unwrap(), [0_u32; 0]);
    db.submit(&stock(60)).await.unwrap();
    let mut by_price = Vec::from_iter(0..60);
    by_price.sort_by_key(|id| ware(*id).price);
    for (is_by_price, mut expected) in [(true, by_price), (false, Vec::from_iter(3..60))] {
        assert_eq!(db.query(&listed(is_by_price, false)).await.unwrap(), expected);
        expected.reverse();
        assert_eq!(db.query(&listed(is_by_price, true)).await.unwrap(), expected);
    }

    db.submit(&double(60)).await.unwrap();
    let mut model = BTreeMap::from_iter((0..=60).map(|id| (id, 2 * ware(id).price)));
    let stored = all(&db, Ware::TABLE).await;
    assert_eq!(
        BTreeMap::from_iter(stored.iter().map(|(id, row)| (*id, row.price))),
        model
    );

    model.extend([(1, 0), (50, 0)]);
    model.retain(|id, _| ![2, 51].contains(id));
    assert_eq!(db.submit(&disturb()).await.unwrap().output, Vec::from_iter(model));

    let named = Scan::forward(Ware::BY_NAME.starting_with("n6"), 9);
    assert_eq!(db.keys_by(STRICT, Ware::TABLE, named).await.unwrap(), [6, 60]);
    db.shutdown().await;
}

also_with_groups!(an_iterator_meets_each_row_once_as_it_was_last_written);

const BLOBS: Table<u32, Value> = Table::new("report-blobs");
const BLOB_BYTES: usize = 512 << 10;

fn weigh(db: &mut Evaluation<'_>, times: u32) -> Result<u64, Abort> {
    let mut bytes = 0;
    for _ in 0..times {
        let mut blobs = BLOBS.iter(db, &BLOBS.all(), Direction::Forward)?;
        while let Some((_, blob)) = blobs.next(db)? {
            bytes += blob.len() as u64;
        }
    }
    Ok(bytes)
}

#[query]
fn weight(db: &mut Evaluation<'_>, times: u32) -> Result<u64, Abort> {
    weigh(db, times)
}

#[query(name = "weight.report", cost_mib = 80)]
fn weight_report(db: &mut Evaluation<'_>, times: u32) -> Result<u64, Abort> {
    weigh(db, times)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_has_its_own_limit_and_cannot_be_live() {
    let builder = builder().table(BLOBS).query::<Weight>().query::<WeightReport>();
    let db = builder.open().await.unwrap();
    let blob = Value::new(vec![7; BLOB_BYTES]);
    db.submit(&BLOBS.putting(1, &blob).unwrap()).await.unwrap();
    let error = db.query(&weight(130)).await.unwrap_err().to_string();
    for word in ["64 MiB", "`iter`", "cost_mib", "total"] {
        assert!(error.contains(word), "{error}");
    }
    assert!(db.query(&weight_report(130)).await.unwrap() > QUERY_COST_MAX);
    let error = db.query(&weight_report(170)).await.unwrap_err().to_string();
    assert!(error.contains("80 MiB"), "{error}");
    assert!(matches!(db.live(&weight_report(1)).await, Err(QueryError::NotLive(_))));
    db.shutdown().await;
}

/// A snapshot without any row.
struct Empty;

impl View for Empty {
    fn get(&self, _: &Key) -> Option<Versioned> {
        None
    }

    fn scan(&self, _: &KeyRange, _: Portion, _: Direction) -> Vec<(Key, Versioned)> {
        Vec::new()
    }
}

const VISITS: Table<(String, u32), ()> = Table::new("report-visits");
const VISITED: u32 = 12_000;

fn visit(number: u32) -> Key {
    let tenant = if number.is_multiple_of(2) { "ann" } else { "cy" };
    VISITS.key((tenant, number.wrapping_mul(2_654_435_761)))
}

#[query(cost_mib = 100)]
fn visit_all(db: &mut Evaluation<'_>) -> Result<(), Abort> {
    (0..VISITED).try_for_each(|number| db.get(&visit(number)).map(drop))
}

#[test]
fn what_a_report_notes_of_its_reads_is_bounded_covers_them_and_spares_other_tenants() {
    let mut registry = Registry::new();
    registry.table(VISITS).unwrap().query::<VisitAll>().unwrap();
    let call = query_call(query_id("visit_all"), query_arguments(&visit_all()).unwrap());
    let run = registry.run_query(&call, (Hlc::ZERO, &Empty)).unwrap();
    run.result.unwrap();
    let read = run.basis.read;
    assert!(read.reads.len() + read.ranges.len() <= 4_096);
    let is_covered = |key: Key| read.ranges.iter().any(|range| range.contains(&key)) || read.reads.contains(&key);
    assert!((0..VISITED).step_by(41).all(|number| is_covered(visit(number))));
    let tenants = ["ann", "cy"].map(|tenant| VISITS.prefix((tenant,)));
    assert!(
        read.ranges
            .iter()
            .all(|range| tenants.iter().any(|tenant| tenant.covers(range)))
    );
}

proptest! {
    #[test]
    fn a_range_by_the_start_of_a_string_has_exactly_such_keys(
        [city, name, start] in prop::array::uniform3("[a\\x00\\x01é\u{10ffff}]{0,3}"),
    ) {
        const NAMES: Table<String, ()> = Table::new("t");
        const NICKNAMES: Table<(Option<String>, u8), ()> = Table::new("t");
        const PLACES: Table<(String, String), ()> = Table::new("t");
        let is_such = name.starts_with(&start);
        prop_assert_eq!(NAMES.starting_with(&start).contains(&NAMES.key(&name)), is_such);
        let nicknames = NICKNAMES.starting_with(start.as_str());
        prop_assert_eq!(nicknames.contains(&NICKNAMES.key((Some(&name), 255))), is_such);
        prop_assert!(!nicknames.contains(&NICKNAMES.key((None, 255))));
        let place = PLACES.key((&city, &name));
        prop_assert_eq!(PLACES.starting_with(("a", &start)).contains(&place), city == "a" && is_such);
        prop_assert_eq!(PLACES.starting_with(&start).contains(&place), city.starts_with(&start));
    }
}
