//! Totals: their readers, their exactness, and the tools that change their rows.

use std::collections::BTreeMap;

use plimsoll::prelude::*;
use plimsoll::table::{Definition, IndexEntries, Total, Totals};
use plimsoll_core::codec::Annexed;
use plimsoll_core::table::checking::{check_shares, check_table};
use plimsoll_core::thunk::administer::Administer;
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

use super::{STRICT, also_with_groups, builder, until};
use crate::stepped::Stepped;

#[derive(Serialize, Deserialize, Row)]
#[row(table = "tips", key = (shop, id), partition = shop)]
#[row(total(cents, by = shop, ranked))]
#[row(total(by = (month, shop)))]
struct Tip {
    shop: u32,
    id: u64,
    month: String,
    cents: Option<i64>,
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "tips", key = (shop, id), partition = shop)]
#[row(total(cents, by = shop, ranked), version = 1)]
struct Rebuilt {
    shop: u32,
    id: u64,
    month: String,
    cents: Option<i64>,
}

#[thunk]
fn give_tips(
    tx: &mut Evaluation<'_>,
    shop: u32,
    ids: (u64, u64),
    month: &str,
    cents: Option<i64>,
) -> Result<u64, Abort> {
    for id in ids.0..ids.1 {
        let month = month.to_owned();
        Tip { shop, id, month, cents }.save(tx)?;
    }
    Ok(Tip::CENTS_BY_SHOP.get(tx, shop)?.count)
}

#[thunk]
fn forget_tips(tx: &mut Evaluation<'_>, range: KeyRange) -> Result<(), Abort> {
    Tip::TABLE.delete_later(tx, range)
}

#[query]
fn best_shops(db: &mut Evaluation<'_>) -> Result<Vec<(u32, Total)>, Abort> {
    Tip::CENTS_BY_SHOP.top(db, 2)
}

fn plain<K, S>(totals: Vec<(K, Total<S>)>) -> Vec<(K, u64, S)> {
    Vec::from_iter(totals.into_iter().map(|(key, total)| (key, total.count, total.sum)))
}

async fn open(folder: &std::path::Path, table: impl Into<Definition>) -> Plimsoll {
    let builder = builder().folder(folder).evaluate_once().table(table);
    let builder = builder.thunk::<GiveTips>().thunk::<ForgetTips>().query::<BestShops>();
    builder.open().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_reader_sees_the_totals_and_every_tool_keeps_them() {
    let folder = tempfile::tempdir().unwrap();
    let database = open(folder.path(), Tip::TABLE).await;
    let mut live = database.live(&best_shops()).await.unwrap();
    assert_eq!(live.next().await.unwrap().output, []);
    let committed = database.submit(&give_tips(1, (0, 300), "june", Some(i64::MAX))).await;
    assert_eq!(committed.unwrap().output, 300);
    let large = i128::from(i64::MAX);
    assert_eq!(plain(live.next().await.unwrap().output), [(1, 300, 300 * large)]);

    database.submit(&give_tips(2, (0, 2), "june", Some(-5))).await.unwrap();
    database.submit(&give_tips(2, (1, 3), "july", None)).await.unwrap();
    database.submit(&give_tips(3, (0, 1), "july", Some(7))).await.unwrap();
    let top = async || plain(database.top(STRICT, Tip::CENTS_BY_SHOP, 9).await.unwrap());
    assert_eq!(top().await, [(1, 300, 300 * large), (3, 1, 7), (2, 3, -5)]);
    let july = Scan::forward(Tip::COUNT_BY_MONTH_SHOP.prefix(("july",)), 9);
    let july = database.totals(STRICT, Tip::COUNT_BY_MONTH_SHOP, july).await.unwrap();
    let key = |shop| ("july".to_owned(), shop);
    assert_eq!(plain(july), [(key(2), 2, 2), (key(3), 1, 1)]);
    let nothing = database.total(STRICT, Tip::CENTS_BY_SHOP, 4).await.unwrap();
    assert_eq!(nothing, Total::default());
    let unranked = database.top(STRICT, Tip::COUNT_BY_MONTH_SHOP, 1).await.unwrap_err();
    assert!(unranked.to_string().contains("ranked"), "{unranked}");

    let entry = Table::<u32, Total>::new(Tip::CENTS_BY_SHOP.name());
    assert!(database.submit(&entry.deleting(3)).await.is_err());
    assert!(
        database
            .submit(&Administer::DeleteRows(vec![entry.key(3)]))
            .await
            .is_err()
    );
    assert!(database.submit(&forget_tips(entry.all())).await.is_err());
    let row = Administer::DeleteRows(vec![Tip::TABLE.key((3, 0))]);
    database.submit(&row).await.unwrap();
    database.submit(&forget_tips(Tip::TABLE.prefix((1,)))).await.unwrap();
    until("the job has ended", async || top().await == [(2, 3, -5)]).await;
    assert_eq!(database.check_indexes("tips").await.unwrap().faults, 0);

    // Only a privileged write can damage a total.
    let lost = Administer::Load(vec![(entry.key(2), None)]);
    database.submit(&lost).await.unwrap();
    let check = database.check_indexes("tips").await.unwrap();
    assert_eq!(check.examples, ["tips.cents-by-shop[2] is missing"]);
    drop(live);
    database.shutdown().await;

    let database = open(folder.path(), Rebuilt::TABLE).await;
    database.table_ready("tips").await.unwrap();
    let repaired = database.total(STRICT, Rebuilt::CENTS_BY_SHOP, 2).await.unwrap();
    assert_eq!((repaired.count, repaired.sum), (3, -5));
    assert_eq!(database.check_indexes("tips").await.unwrap().faults, 0);
    assert!(
        database
            .total(STRICT, Tip::COUNT_BY_MONTH_SHOP, ("july", 2))
            .await
            .is_err()
    );
    database.clear_table("tips").await.unwrap();
    assert_eq!(database.top(STRICT, Rebuilt::CENTS_BY_SHOP, 9).await.unwrap(), []);
    database.shutdown().await;
}

also_with_groups!(every_reader_sees_the_totals_and_every_tool_keeps_them);

#[derive(Serialize, Deserialize, Row)]
#[row(table = "bills", key = id, total(price, by = id, ranked), total(price))]
#[row(rule(by_line, BY_LINE.index(1)))]
struct Bill {
    id: u64,
    price: Decimal,
    lines: Vec<(String, i128)>,
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "bills", key = id)]
struct Unsummed {
    id: u64,
    price: Decimal,
    lines: Vec<(String, i128)>,
}

const BY_LINE: Totals<String> = Totals::new("bills", "bills.by-line");

fn by_line(bill: &Bill, entries: &mut IndexEntries) {
    for (article, amount) in &bill.lines {
        entries.total(BY_LINE, article, *amount);
    }
}

#[thunk]
fn charge(tx: &mut Evaluation<'_>, id: u64, price: &str, lines: Vec<(String, i128)>) -> Result<(), Abort> {
    let price = price.parse().unwrap();
    Bill { id, price, lines }.save(tx)
}

#[thunk]
fn charge_unsummed(tx: &mut Evaluation<'_>, id: u64, price: &str) -> Result<(), Abort> {
    let (price, lines) = (price.parse().unwrap(), Vec::new());
    Unsummed { id, price, lines }.save(tx)
}

/// Refuses with the sum of all prices, the bills by their prices, and the total of tea.
#[thunk]
fn tell_bills(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    let ids = Vec::from_iter(Bill::PRICE_BY_ID.top(tx, 9)?.into_iter().map(|(id, _)| id));
    let (all, tea) = (Bill::PRICE.get(tx, ())?, BY_LINE.get(tx, "tea")?);
    Err(Abort::Refused(format!(
        "<{} {ids:?} {} {}>",
        all.sum, tea.count, tea.sum
    )))
}

#[test]
fn sums_are_exact_or_the_write_aborts() {
    let mut rows = Stepped::at(7);
    rows.deploy(&Bill::TABLE.into()).unwrap();
    let tea = |amounts: &[i128]| Vec::from_iter(amounts.iter().map(|amount| ("tea".to_owned(), *amount)));
    for (id, price) in [(1, "4.90"), (2, "-0.005"), (3, "4.1"), (4, "-1")] {
        rows.call(&charge(id, price, tea(&[2, 2]))).unwrap();
    }
    let told = rows.call(&tell_bills()).unwrap_err();
    assert!(told.contains("<7.995 [1, 3, 2, 4] 4 16>"), "{told}");
    for (price, lines) in [
        ("79228162514264337593543950335", tea(&[])),
        ("0.0000000000000000000000000001", tea(&[])),
        ("1", tea(&[i128::MAX])),
        ("1", tea(&[i128::MIN, -1])),
    ] {
        let refused = rows.call(&charge(5, price, lines)).unwrap_err();
        assert!(refused.contains("would overflow"), "{price}: {refused}");
    }
    // The sum has room again without its zeros at the end.
    rows.call(&charge(2, "0", tea(&[]))).unwrap();
    rows.call(&charge(5, "79228162514264337593543950327", tea(&[])))
        .unwrap();
    let told = rows.call(&tell_bills()).unwrap_err();
    assert!(
        told.contains("<79228162514264337593543950335 [5, 1, 3, 2, 4] 3 12>"),
        "{told}"
    );
}

#[test]
fn a_total_needs_level_7_and_a_faulty_row_fails_its_build() {
    let mut rows = Stepped::at(6);
    rows.deploy(&Unsummed::TABLE.into()).unwrap();
    rows.call(&charge_unsummed(1, "79228162514264337593543950335")).unwrap();
    rows.call(&charge_unsummed(2, "1")).unwrap();
    assert!(rows.deploy(&Bill::TABLE.into()).unwrap_err().contains("needs level 7"));
    rows.level = 7;
    let problem = rows.deploy(&Bill::TABLE.into()).unwrap_err();
    assert!(problem.starts_with("bills[2] cannot be added"), "{problem}");
    assert_eq!(
        rows.call(&tell_bills()),
        Err(Abort::awaiting("bills.price-by-id").to_string())
    );
    assert!(rows.call(&charge_unsummed(2, "-5")).unwrap_err().contains("bypass"));
    rows.call(&charge(2, "-5", Vec::new())).unwrap();
    rows.deploy(&Bill::TABLE.into()).unwrap();
    let told = rows.call(&tell_bills()).unwrap_err();
    assert!(told.contains("<79228162514264337593543950330 [1, 2] 0 0>"), "{told}");
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "fares", key = id)]
struct UnsummedFare {
    id: u64,
    month: String,
    cents: Option<i64>,
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "fares", key = id, total(cents, by = month), total)]
struct Fare {
    id: u64,
    month: String,
    cents: Option<i64>,
}

#[thunk]
fn fill_fares(tx: &mut Evaluation<'_>, count: u64) -> Result<(), Abort> {
    (0..count).try_for_each(|id| {
        let month = "june".to_owned();
        let cents = if id == 5 { None } else { Some(10) };
        UnsummedFare { id, month, cents }.save(tx)
    })
}

#[thunk]
fn move_fare(tx: &mut Evaluation<'_>, id: u64) -> Result<(), Abort> {
    let month = "july".to_owned();
    let cents = Some(7);
    Fare { id, month, cents }.save(tx)
}

fn check(rows: &Stepped, table: &Definition) {
    let scan = |range: &KeyRange| {
        let within = rows.rows.iter().filter(|(key, _)| range.contains(key));
        BTreeMap::from_iter(within.map(|(key, value)| (key.clone(), value.clone())))
    };
    check_table(table.name(), &scan).unwrap();
    check_shares(table, &scan).unwrap();
}

#[test]
fn a_build_writes_no_row_and_counts_writes_on_both_sides_of_its_position_once() {
    let mut rows = Stepped::at(7);
    let summed = Definition::from(Fare::TABLE);
    rows.deploy(&UnsummedFare::TABLE.into()).unwrap();
    rows.call(&fill_fares(600)).unwrap();
    let [_, written] = rows.clone().deploy_counting(&summed, "fares");
    assert_eq!(written, 0);

    // The declaration passes about 260 rows.
    rows.declare(&summed).unwrap();
    assert!(!rows.state(&summed).is_settled());
    let delete = |ids: [u64; 2]| Administer::DeleteRows(ids.map(|id| Fare::TABLE.key(id)).into());
    rows.call(&move_fare(0)).unwrap();
    rows.call(&move_fare(599)).unwrap();
    rows.call(&delete([1, 598])).unwrap();
    rows.deploy(&summed).unwrap();
    check(&rows, &summed);

    rows.call(&move_fare(2)).unwrap();
    rows.call(&delete([3, 5])).unwrap();
    check(&rows, &summed);
    let totals = Table::<String, Total>::new(Fare::CENTS_BY_MONTH.name());
    for (month, count, sum) in [("june", 593, 5_930), ("july", 3, 21)] {
        let key = totals.key(month);
        let total = totals.decode_value(&key, &rows.rows[&key]).unwrap();
        assert_eq!((total.count, total.sum), (count, sum));
    }
}

#[test]
fn a_build_of_decimal_totals_writes_no_row_and_a_missing_share_is_noticed() {
    let mut rows = Stepped::at(7);
    let summed = Definition::from(Bill::TABLE);
    rows.deploy(&Unsummed::TABLE.into()).unwrap();
    for (id, price) in [(1, "4.90"), (2, "-0.005"), (3, "4.1")] {
        rows.call(&charge_unsummed(id, price)).unwrap();
    }
    let [_, written] = rows.deploy_counting(&summed, "bills");
    assert_eq!(written, 0);
    rows.call(&charge(3, "5", vec![("tea".to_owned(), 2)])).unwrap();
    rows.call(&Administer::DeleteRows(vec![Bill::TABLE.key(2)])).unwrap();
    check(&rows, &summed);
    let told = rows.call(&tell_bills()).unwrap_err();
    assert!(told.contains("<9.900 [3, 1] 1 2>"), "{told}");

    let key = Bill::TABLE.key(3);
    let unlisted = Annexed::of(rows.rows[&key].as_bytes()).unwrap().with(None, []);
    rows.rows.insert(key, unlisted);
    let scan =
        |range: &KeyRange| BTreeMap::from_iter(rows.rows.clone().into_iter().filter(|row| range.contains(&row.0)));
    assert!(check_shares(&summed, &scan).unwrap_err().contains("bills.by-line"));
}
