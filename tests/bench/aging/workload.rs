//! The rows and thunks. An order has a key of 16 bytes, one index, and text that does not compress.

use std::sync::LazyLock;
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll::time::Hlc;
use serde::{Deserialize, Serialize};

use crate::embedded::mixed;
use crate::setting::setting;

#[derive(Clone, Debug, Serialize, Deserialize, Row)]
#[row(table = "orders", key = id)]
pub(crate) struct Order {
    id: u128,
    #[row(index)]
    customer: u64,
    cents: u64,
    text: String,
}

/// The same table with one more index.
#[derive(Serialize, Deserialize, Row)]
#[row(table = "orders", key = id)]
struct IndexedOrder {
    id: u128,
    #[row(index)]
    customer: u64,
    #[row(index)]
    cents: u64,
    text: String,
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "sessions", key = id)]
struct Session {
    id: u128,
    #[row(expires)]
    ends: Hlc,
    text: String,
}

const COUNTS: Table<u64, u64> = Table::new("counts");
const QUEUE: Table<u64, String> = Table::new("queue");

pub(crate) fn id(number: u64) -> u128 {
    static IS_ORDERED: LazyLock<bool> = LazyLock::new(|| setting("ORDERED", 0) == 1);
    let high = if *IS_ORDERED { number } else { mixed(number) };
    u128::from(high) << 64 | u128::from(mixed(!number))
}

pub(crate) fn text(number: u64) -> String {
    static BYTES: LazyLock<u64> = LazyLock::new(|| setting("TEXT_BYTES", 40));
    let words = (0..BYTES.div_ceil(8)).map(|word| mixed(number << 12 | word));
    let letters = words.flat_map(u64::to_le_bytes).map(|byte| char::from(48 + byte % 64));
    letters.take(*BYTES as usize).collect()
}

pub(crate) fn order(number: u64) -> Order {
    Order {
        id: id(number),
        customer: mixed(number << 1) % 5_000,
        cents: mixed(number) % 100_000,
        text: text(number),
    }
}

#[thunk]
pub(crate) fn add(tx: &mut Evaluation<'_>, rows: &[Order]) -> Result<(), Abort> {
    rows.iter().try_for_each(|row| row.save(tx))
}

#[thunk]
pub(crate) fn edit(tx: &mut Evaluation<'_>, id: u128) -> Result<(), Abort> {
    let mut row = Order::load(tx, id)?.ok_or_else(|| Abort::Refused("no such row".into()))?;
    row.cents += 1;
    row.save(tx)
}

#[thunk]
pub(crate) fn remove(tx: &mut Evaluation<'_>, ids: &[u128]) -> Result<(), Abort> {
    ids.iter().try_for_each(|id| Order::TABLE.delete(tx, *id))
}

#[thunk]
pub(crate) fn count(tx: &mut Evaluation<'_>, key: u64) -> Result<(), Abort> {
    let before = COUNTS.get(tx, key)?.unwrap_or(0);
    COUNTS.put(tx, key, &(before + 1))
}

/// Pushes an item, and pops one once the queue has a thousand.
#[thunk]
pub(crate) fn pass(tx: &mut Evaluation<'_>, text: &str) -> Result<(), Abort> {
    let newest = QUEUE.scan(tx, &QUEUE.all(), 1, Direction::Backward)?;
    let last = newest.first().map_or(0, |(key, _)| *key);
    QUEUE.put(tx, last + 1, &text.to_owned())?;
    let oldest = QUEUE.scan(tx, &QUEUE.all(), usize::from(last >= 1_000), Direction::Forward)?;
    oldest.into_iter().try_for_each(|(key, _)| QUEUE.delete(tx, key))
}

/// Writes rows that last two seconds.
#[thunk]
pub(crate) fn begin(tx: &mut Evaluation<'_>, texts: &[String]) -> Result<(), Abort> {
    let ends = tx.now().hlc.plus(Duration::from_secs(2));
    texts.iter().try_for_each(|text| {
        let id = tx.uuid().as_u128();
        let text = text.clone();
        Session { id, ends, text }.save(tx)
    })
}

/// Opens the database, and waits for its indexes.
pub(crate) async fn open(folder: &str, has_second_index: bool) -> Plimsoll {
    let builder = Plimsoll::builder()
        .replicas(1)
        .folder(folder)
        .memory((setting("BUDGET_MIB", 128) as usize) << 20)
        .deadline(Duration::from_secs(60))
        .table(Session::TABLE)
        .table(COUNTS)
        .table(QUEUE)
        .thunks::<(Add, Edit, Remove, Count, Pass, Begin)>();
    let builder = match has_second_index {
        true => builder.table(IndexedOrder::TABLE),
        false => builder.table(Order::TABLE),
    };
    let builder = match setting("GROUP_COUNT", 0) {
        0 => builder,
        groups => builder.groups(groups.try_into().unwrap()),
    };
    let db = builder.open().await.unwrap();
    db.table_ready("orders").await.unwrap();
    db
}
