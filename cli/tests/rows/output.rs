//! What `export --table` writes, and for how long it can.

use plimsoll::runtime::{ReadError, SnapshotError};
use plimsoll::thunk::Put;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::sleep;

use super::input::FILMS_CSV;
use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn an_export_is_imported_again_unchanged() {
    let shop = Shop::open().await;
    succeeded(&shop.import("films", FILMS_CSV, &[]).await);
    let login = Login {
        from: [10, 0, 0, 1].into(),
        // Its bytes are valid UTF-8, so JSON has them as a text.
        session: Uuid::from_bytes(*b"0123456789abcdef"),
        tries: [(1, u128::MAX)].into(),
        way: Way::Password { hint: None },
    };
    let putting = LOGINS.putting(("ann", 7), &login).unwrap();
    shop.database.submit(&putting).await.unwrap();
    shop.database.submit(&SALES.adding("[1]", -5)).await.unwrap();

    let tables = ["--table=films", "--table=logins", "--table=sales", "--table=staff"];
    for format in ["csv", "jsonl"] {
        let export = [&["export", "--out=dump", "--format", format], &tables[..]].concat();
        shop.done(&export).await;
        assert!(refused(&shop.run(&export).await, 1).contains("exists"));
        for (table, rows) in [("films", 3), ("logins", 1), ("sales", 1), ("staff", 0)] {
            let file = format!("dump/{table}.{format}");
            let said = shop.done(&["import", "--table", table, &file]).await;
            assert_eq!(
                said,
                format!("0 rows written, 0 of them over other values; {rows} were equal\n")
            );
        }
    }
    assert_eq!(fs::read_dir(shop.cluster.folder().join("dump")).unwrap().count(), 8);
    let read = |name: &str| fs::read_to_string(shop.cluster.folder().join("dump").join(name)).unwrap();
    assert_eq!(read("staff.csv"), "id,email,boss,hired,wage,visits,mentor\n");
    assert_eq!(read("sales.csv"), "key,value\n[1],-5\n");
    let third =
        "\n3,=1+1,\" x \",0099-12-31,2022-12-31T23:59:59Z,2022-06-01T00:00:00.5,-0.5,G,\"{\"\"007\"\"}\",{},true,,";
    assert!(read("films.csv").contains(third), "{}", read("films.csv"));
    assert!(read("films.csv").ends_with(",00000000-0000-0000-0000-000000000000,\\x,\n"));
    let sheet = shop.done(&["export", "--table=films", "--format=spreadsheet"]).await;
    assert!(sheet.starts_with("\u{feff}id,") && sheet.contains("\n3,'=1+1,") && sheet.contains(",-0.5,"));
    refused(&shop.run(&[&["export", "--format=csv"], &tables[..]].concat()).await, 2);

    let update = |json| ["update", "--table=logins", r#"["ann",7]"#, json];
    let misspelt = shop.run(&update(r#"{"way":{"kind":"Password","hnit":"x"}}"#)).await;
    assert!(refused(&misspelt, 1).contains("unknown field \"hnit\""));
    shop.done(&update(r#"{"from":"::1"}"#)).await;
    let from = "::1".parse().unwrap();
    let stored = shop.database.row(ReadMode::Strict, LOGINS, ("ann", 7)).await.unwrap();
    assert_eq!(stored, Some(Login { from, ..login }));
    shop.database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_cell_of_an_export_passes_for_a_value_of_another_type() {
    let shop = Shop::open().await;
    let put = async |key: &[u8], value: Option<Json>, mixed: Mixed| {
        let list = Vec::from_iter(value.clone());
        let putting = NOTES.putting(key, &Note { value, list, mixed }).unwrap();
        shop.database.submit(&putting).await.unwrap();
    };
    let text = |text: &str| Mixed::Text(text.to_owned());
    put(b"a", Some(json!("12")), text("12")).await;
    put(b"\\x41", Some(json!([])), text("true")).await;
    put(b"\xff", Some(json!("{a}")), Mixed::Number(12)).await;
    put(b"", None, text("")).await;
    let round_trip = async |table: &str, format: &str, rows: u32| {
        let exported = shop.done(&["export", "--table", table, "--format", format]).await;
        let file = ("exported", exported.as_bytes());
        let said = succeeded(&shop.import(table, file, &["--format", format]).await);
        let all_equal = format!("0 rows written, 0 of them over other values; {rows} were equal\n");
        assert_eq!(said, all_equal, "{exported}");
    };
    round_trip("notes", "jsonl", 4).await;
    put(b"b", Some(Json::Null), text("null")).await;
    round_trip("notes", "csv", 5).await;

    succeeded(&shop.import("slow", ("a.csv", b"key,value\n1,12\n"), &[]).await);
    let plain = shop.done(&["export", "--table=slow", "--format=csv"]).await;
    assert_eq!(plain, "key,value\n1,12\n");

    let long = ["update", "--table=notes", "a", r#"{"value":12345678901234567.89}"#];
    assert!(refused(&shop.run(&long).await, 1).contains("would be rounded"));

    put(b"c", None, text("[1]")).await;
    let said = refused(&shop.run(&["export", "--table=notes", "--format=csv"]).await, 1);
    assert!(said.contains("\"[1]\", which would be read back as JSON"), "{said}");
    shop.database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_outlasts_the_retention_of_versions_while_its_reader_pauses() {
    const KEYS: usize = 48;
    // Each node lacks the group of the other.
    let cluster = Cluster::of_groups(2, 1).await;
    let database = cluster.handle(&[1, 2]).await;
    let write = async |number: usize, value: &str| {
        let entries = vec![(format!("k{number}").as_str().into(), value.into())];
        database.submit(&Put { entries }).await.unwrap();
    };
    for number in 0..KEYS {
        write(number, &"x".repeat(128 << 10)).await;
    }
    let earlier = database.snapshot(ReadMode::Strict).await.unwrap();
    let mut export = command(&cluster, &["export"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(export.stdout.take().unwrap()).lines();
    lines.next_line().await.unwrap().unwrap();

    let pause = plimsoll::limits::VERSION_RETENTION + Duration::from_secs(5);
    for second in 0..pause.as_secs() as usize {
        write(second % KEYS, "new").await;
        sleep(Duration::from_secs(1)).await;
    }
    let collected = earlier.get("k0").await.unwrap_err();
    assert!(matches!(
        collected,
        ReadError::Snapshot(SnapshotError::Collected { .. })
    ));

    let mut rows = 1;
    while let Some(line) = lines.next_line().await.unwrap() {
        assert!(line.contains("xxx"));
        rows += 1;
    }
    assert!(export.wait().await.unwrap().success());
    assert_eq!(rows, KEYS);
}
