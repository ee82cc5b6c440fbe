//! The stock program shows the typed rows of a directory that another program has written.

use plimsoll::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::support::{plimsoll, refused, succeeded};

#[derive(Serialize, Deserialize, Row)]
#[row(table = "orders", key = (customer, number))]
struct Order {
    customer: String,
    number: i32,
    #[row(index)]
    city: String,
}

const STOCK: Table<String, u32> = Table::new("stock");

#[thunk]
fn place(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    STOCK.put(tx, "a", &1_000)?;
    Order {
        customer: "ann".into(),
        number: -7,
        city: "Rome\u{9b}".into(),
    }
    .save(tx)
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_rows_and_keys_are_shown_with_their_types() {
    let folder = tempfile::tempdir().unwrap();
    let database = Plimsoll::builder()
        .folder(folder.path())
        .thunk::<Place>()
        .table(Order::TABLE)
        .open()
        .await
        .unwrap();
    database.submit(&place()).await.unwrap();
    database.shutdown().await;
    let run = |arguments: &[&str]| plimsoll(&[arguments, &["--folder", folder.path().to_str().unwrap()]].concat());

    let listed = succeeded(&run(&["tables"]));
    let orders = "orders\n  key (String, i32)\n  fields customer, number, city\n  index orders.by-city: ready\n";
    assert!(
        listed.starts_with(orders) && listed.contains("stock\n  key String\n  not registered\n"),
        "{listed}"
    );
    assert_eq!(
        succeeded(&run(&["tables", "--check", "orders"])),
        "1 rows, 1 index entries, 0 faults\n"
    );
    assert!(refused(&run(&["tables", "--check", "stock"]), 3).contains("not in the catalog"));

    let value = json!({ "customer": "ann", "number": -7, "city": "Rome\u{9b}" });
    let row = json!({ "table": "orders", "key": ["ann", -7], "value": value });
    for command in [&["scan"][..], &["export"], &["get", r#"["ann",-7]"#]] {
        let line = succeeded(&run(&[command, &["--table", "orders"]].concat()));
        assert!(
            serde_json::from_str::<serde_json::Value>(&line).unwrap() == row && !line.contains('\u{9b}'),
            "{line}"
        );
    }
    assert!(refused(&run(&["get", "7", "--table", "orders"]), 2).contains("not a key of type (String, i32)"));
    assert!(succeeded(&run(&["get", "a", "--table", "stock"])).contains(r#""value":1000"#));
    assert_eq!(
        succeeded(&run(&["scan", "--prefix", "stock"])),
        "\"stock\\x00a\\x00\\x00\"\t\"\\xfb\\xe8\\x03\\x18H\"\n"
    );
    assert_eq!(
        plimsoll::codec::encode_value(&1_000_u32).unwrap().as_bytes(),
        b"\xfb\xe8\x03\x18H"
    );
}
