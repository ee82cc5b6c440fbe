//! The stock program shows and changes the rows and jobs that another program has written.

use plimsoll::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::support::{Cluster, plimsoll, refused, succeeded};

#[derive(Serialize, Deserialize, Row)]
#[row(table = "orders", key = (customer, number))]
struct Order {
    customer: String,
    number: i32,
    #[row(index)]
    city: String,
}

const STOCK: Table<String, u32> = Table::new("stock");
const TOTALS: Table<String, plimsoll::table::Number> = Table::new("totals");

#[thunk]
fn place(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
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
        .table(TOTALS)
        .open()
        .await
        .unwrap();
    database.submit(&place()).await.unwrap();
    database.submit(&STOCK.putting("a", &1_000).unwrap()).await.unwrap();
    database.submit(&TOTALS.adding("sold", 49_900)).await.unwrap();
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
    assert!(succeeded(&run(&["scan", "--table", "totals"])).contains(r#""value":49900"#));
    assert!(refused(&run(&["export", "--table", "order"]), 1).contains("no table \"order\""));
    assert!(refused(&run(&["scan", "--table", "order"]), 2).contains("no table \"order\""));
    assert!(refused(&run(&["scan", "--table", "orders", "--index", "city"]), 2).contains("no index \"city\""));
    assert!(refused(&run(&["get", "7", "--table", "orders"]), 2).contains("not a key of type (String, i32)"));
    assert!(succeeded(&run(&["get", "a", "--table", "stock"])).contains(r#""value":1000"#));
    assert_eq!(
        succeeded(&run(&["scan", "--prefix", "stock"])),
        "\"stock\\x00a\\x00\\x00\"\t\"\\xfb\\xe8\\x03\\x18H\"\n"
    );
    assert_eq!(
        plimsoll::encode_value(&1_000_u32).unwrap().as_bytes(),
        b"\xfb\xe8\x03\x18H"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_with_dates_and_decimals_are_text_and_a_scan_takes_the_start_of_a_string() {
    const RATES: Table<(jiff::civil::Date, String, rust_decimal::Decimal), u8> = Table::new("rates");
    let folder = tempfile::tempdir().unwrap();
    let builder = Plimsoll::builder().folder(folder.path()).table(RATES);
    let database = builder.open().await.unwrap();
    for name in ["SMITH", "SNOW"] {
        let key = (jiff::civil::date(2022, 6, 1), name, "4.90".parse().unwrap());
        database.submit(&RATES.putting(key, &1).unwrap()).await.unwrap();
    }
    database.shutdown().await;
    let place = ["--table", "rates", "--folder", folder.path().to_str().unwrap()];
    let run = |arguments: &[&str]| plimsoll(&[arguments, &place].concat());
    let row = "{\"key\":[\"2022-06-01\",\"SMITH\",\"4.9\"],\"table\":\"rates\",\"value\":1}\n";
    assert_eq!(succeeded(&run(&["get", r#"["2022-06-01","SMITH",4.900]"#])), row);
    assert_eq!(
        succeeded(&run(&["scan", "--prefix", "2022-06-01", "--starting-with", "SM"])),
        row
    );
    assert!(refused(&run(&["scan", "--starting-with", "SM"]), 2).contains("(Date, String, Decimal)"));
}

#[thunk]
fn remind(tx: &mut Evaluation<'_>, whom: &str) -> Result<(), Abort> {
    tx.schedule_every("place", std::time::Duration::from_millis(100), &place())?;
    tx.schedule(
        tx.now().hlc.plus(std::time::Duration::from_secs(3_600)),
        &Remind { whom: whom.into() },
    )?;
    tx.call(&place())
}

#[tokio::test(flavor = "multi_thread")]
#[allow(clippy::disallowed_methods, reason = "it waits for a real node")]
async fn imported_jobs_are_listed_retried_and_cancelled_and_a_row_goes_with_its_entries() {
    let mut cluster = Cluster::new(1);
    let (folder, file) = (cluster.folder().join("shop"), cluster.folder().join("all.jsonl"));
    let database = Plimsoll::builder()
        .folder(&folder)
        .thunks::<(Remind, Place)>()
        .table(Order::TABLE)
        .open()
        .await
        .unwrap();
    database.submit(&remind("ann\u{9b}")).await.unwrap();
    database.shutdown().await;
    std::fs::write(
        &file,
        succeeded(&plimsoll(&["export", "--folder", folder.to_str().unwrap()])),
    )
    .unwrap();
    cluster.start(1, &[1]).await;
    let run = async |arguments: &[&str]| cluster.asked(&[1], arguments).await;
    for _ in 0..2 {
        run(&["import", file.to_str().unwrap()]).await;
    }
    run(&["delete", "--from", "p"]).await;
    assert!(refused(&cluster.ask(&[1], &["put", "~plimsoll.x", "1"]).await, 1).contains("belongs to Plimsoll"));
    for _ in 0..600 {
        if cluster.log(1).contains("a scheduled transaction failed") && !run(&["jobs", "--failed"]).await.is_empty() {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }

    let listed = run(&["jobs"]).await;
    let jobs: Vec<Vec<_>> = listed.lines().map(|line| line.split('\t').collect()).collect();
    let shown: Vec<_> = jobs.iter().map(|job| [job[1], job[3], job[4]]).collect();
    assert_eq!(
        shown,
        [
            ["retrying", "place v1", "{}"],
            ["waiting", "remind v1", r#"{"whom":"ann "}"#]
        ]
    );
    let tried = run(&["jobs", "cancel", "--name", "remind", "--dry-run"]).await;
    assert_eq!(tried, "1 would be cancelled\n");
    assert_eq!(run(&["jobs", "retry", jobs[0][0]]).await, "1 retried\n");
    assert_eq!(
        cluster.ask(&[1], &["jobs", "retry", jobs[1][0]]).await.status.code(),
        Some(3)
    );
    assert_eq!(run(&["jobs", "cancel", jobs[0][0], jobs[1][0]]).await, "2 cancelled\n");
    assert_eq!(
        run(&["jobs"]).await + &run(&["scan", "--prefix", "~plimsoll.needed"]).await,
        ""
    );

    assert!(
        run(&["delete", r#"["ann",-7]"#, "--table", "orders"])
            .await
            .starts_with("removed")
    );
    assert_eq!(
        run(&["tables", "--check", "orders"]).await,
        "0 rows, 0 index entries, 0 faults\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn status_fails_while_an_index_has() {
    const BY_COUNT: Table<u32, ()> = Table::new("stock.by-count");
    let mut cluster = Cluster::new(1);
    let (folder, file) = (cluster.folder().join("shop"), cluster.folder().join("all.jsonl"));
    let database = Plimsoll::builder().folder(&folder).open().await.unwrap();
    for item in ["a", "b"] {
        database.submit(&STOCK.putting(item, &1).unwrap()).await.unwrap();
    }
    database.shutdown().await;
    let unique = STOCK.indexed(|_, count, entries| entries.unique(BY_COUNT, *count, &()));
    let builder = Plimsoll::builder()
        .folder(&folder)
        .table(unique.declaring(const { &[BY_COUNT.index(1)] }));
    let database = builder.open().await.unwrap();
    database.table_ready("stock").await.unwrap_err();
    database.shutdown().await;
    std::fs::write(
        &file,
        succeeded(&plimsoll(&["export", "--folder", folder.to_str().unwrap()])),
    )
    .unwrap();
    cluster.start(1, &[1]).await;
    cluster.asked(&[1], &["import", file.to_str().unwrap()]).await;
    let status = cluster.ask(&[1], &["status"]).await;
    let told = String::from_utf8_lossy(&status.stderr);
    assert!(
        status.status.code() == Some(1) && told.contains("table stock has failed"),
        "{told}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_mixes_no_rows_into_an_indexed_table_and_fills_one_that_was_cleared() {
    let mut cluster = Cluster::new(1);
    let mut files = Vec::new();
    for city in ["Rome", "Oslo"] {
        let folder = cluster.folder().join(city);
        let builder = Plimsoll::builder().folder(&folder).thunk::<MoveTo>();
        let database = builder.table(Order::TABLE).open().await.unwrap();
        database.submit(&move_to(city)).await.unwrap();
        database.shutdown().await;
        let export = succeeded(&plimsoll(&["export", "--folder", folder.to_str().unwrap()]));
        let file = folder.with_extension("jsonl");
        std::fs::write(&file, export).unwrap();
        files.push(file.to_str().unwrap().to_owned());
    }
    cluster.start(1, &[1]).await;
    let run = async |arguments: &[&str]| cluster.asked(&[1], arguments).await;
    let assert_is_in = async |city: &str| {
        assert!(run(&["scan", "--table", "orders"]).await.contains(city));
        let check = run(&["tables", "--check", "orders"]).await;
        assert_eq!(check, "1 rows, 1 index entries, 0 faults\n");
    };
    run(&["import", &files[0]]).await;
    let told = refused(&cluster.ask(&[1], &["import", &files[1]]).await, 1);
    assert!(told.contains("delete --table orders --all"), "{told}");
    assert_is_in("Rome").await;

    let clear = ["delete", "--table", "orders", "--all", "--dry-run"];
    assert_eq!(run(&clear).await, "1 rows would be removed\n");
    assert_eq!(
        run(&["delete", "--prefix", "orders", "--with-tables", "--dry-run"]).await,
        "2 keys would be removed\n"
    );
    for range in [
        &["--from", "a"][..],
        &["--prefix", "order"],
        &["--from", "a", "--to", "p"],
    ] {
        let told = refused(&cluster.ask(&[1], &[&["delete"], range].concat()).await, 2);
        assert!(told.contains("rows of table orders"), "{told}");
    }
    let (credentials, node) = (cluster.credentials("client"), format!("1={}", cluster.address(1)));
    let bench = plimsoll(&["bench", "--cluster", credentials.to_str().unwrap(), "--node", &node]);
    assert!(refused(&bench, 1).contains("rows of table orders"));
    assert!(refused(&cluster.ask(&[1], &["watch", "--table", "order"]).await, 1).contains("no table"));
    assert_is_in("Rome").await;
    assert!(refused(&cluster.ask(&[1], &clear[..4]).await, 0).contains("removing 1 rows"));
    run(&["import", &files[1]]).await;
    assert_is_in("Oslo").await;

    let only_rows = cluster.folder().join("only-rows.jsonl");
    std::fs::write(
        &only_rows,
        run(&["export", "--hex", "--prefix", "6f726465727300"]).await,
    )
    .unwrap();
    run(&clear[..4]).await;
    let told = refused(&cluster.ask(&[1], &["import", only_rows.to_str().unwrap()]).await, 1);
    assert!(told.contains("table orders now disagrees with its indexes"), "{told}");
    run(&["import", &files[1]]).await;
    assert_is_in("Oslo").await;

    run(&["put", "newer", "1"]).await;
    let told = refused(&cluster.ask(&[1], &["import", &files[1]]).await, 1);
    assert!(told.contains("would replace the catalog"), "{told}");
    run(&["import", &files[1], "--overwrite"]).await;
}

#[thunk]
fn move_to(tx: &mut Evaluation<'_>, city: String) -> Result<(), Abort> {
    let (customer, number) = ("ann".into(), 1);
    Order { customer, number, city }.save(tx)
}
