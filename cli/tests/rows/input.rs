//! What `import --table` takes, and what it refuses.

use std::fmt::Write;

use serde_json::json;
use tokio::io::AsyncWriteExt;

use super::*;

pub(super) const FILMS_CSV: (&str, &[u8]) = ("films.csv", include_bytes!("films.csv"));
const FILMS_JSON: (&str, &[u8]) = ("films.jsonl", include_bytes!("films.jsonl"));

#[tokio::test(flavor = "multi_thread")]
async fn what_postgresql_exports_arrives_unchanged() {
    let shop = Shop::open().await;
    succeeded(&shop.import("films", FILMS_CSV, &[]).await);
    let films = shop.all::<Film>().await;
    let first = Film {
        id: 1,
        title: "Åsa, the \"first\"".to_owned(),
        note: None,
        released: Some(jiff::civil::date(2022, 3, 4)),
        added: "2022-06-01T12:00:00.123456Z".parse().unwrap(),
        shown: Some("2022-06-01T20:15:00".parse().unwrap()),
        price: Some(Decimal::new(490, 2)),
        rating: Rating::Pg13,
        tags: ["drama", "two words", "a,b", "q\"b\\s", "NULL", ""]
            .map(str::to_owned)
            .into(),
        seats: Some(vec![Some(1), None, Some(-3)]),
        is_new: true,
        score: Some(0.1),
        code: Some("0198f0c0-0000-7000-8000-000000000000".parse().unwrap()),
        poster: Some(vec![0, 255]),
        extra: Some(json!({ "cast": ["ann", 7], "cut": null })),
    };
    let second = Film {
        id: 2,
        title: "two\nlines".to_owned(),
        note: Some(String::new()),
        released: None,
        added: "1890-01-01T00:00:00Z".parse().unwrap(),
        shown: None,
        price: Some(Decimal::new(1_234_567_890_123_456_789, 2)),
        rating: Rating::G,
        tags: Vec::new(),
        seats: None,
        is_new: false,
        score: Some(f64::NEG_INFINITY),
        code: None,
        poster: None,
        extra: Some(json!("12")),
    };
    assert_eq!(films[..2], [first, second]);
    assert_eq!(films[2].note.as_deref(), Some(" x "));
    assert_eq!(films[2].tags, ["007"]);
    let again = succeeded(&shop.import("films", FILMS_JSON, &["--json"]).await);
    assert_eq!(again, "{\"differing\":0,\"equal\":3,\"rows\":0}\n");
    shop.database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_as_people_and_spreadsheets_save_them_give_the_same_rows() {
    let shop = Shop::open().await;
    let plain = "id,email,hired,wage\n1,å,2022-03-04,4.5\n2,\"b,c\",,\n";
    succeeded(&shop.import("staff", ("a.csv", plain.as_bytes()), &[]).await);
    let utf16 = format!("\u{feff}{plain}");
    let utf16 = Vec::from_iter(utf16.encode_utf16().flat_map(u16::to_le_bytes));
    let texts = [
        "\u{feff}Our \"staff;;;\r\n;;;\r\nID;E-Mail ;Hired;Wage;\r\n1;å;2022/03/04;4,5;\r\n;;;;\r\n2;b,c;;\r\n",
        "wage\tid\temail\thired\r4.5\t1.0\tå\t2022-03-04 00:00:00\r\r\t2\tb,c\t",
        "\"id\",\"email\",\"hired\",\"wage\",\"visits\"\n\"1\",\"å\",\"2022-03-04\",\"4,5\",\"\"\n\"2\",\"b,c\",\"\",\"\",\"0\"\n",
        "id, email, hired, wage\n1, å, 2022-03-04, 4.5\nid, email, hired, wage\n2, \"b,c\", ,\n",
    ];
    for content in texts.map(str::as_bytes).into_iter().chain([&utf16[..]]) {
        let said = succeeded(&shop.import("staff", ("a.CSV", content), &[]).await);
        assert!(
            said.starts_with("0 rows written") && said.contains("2 were equal"),
            "{said}"
        );
    }
    let other_names = ("a.txt", "Nr,mail,age\n2,\"b,c\",9\n".as_bytes());
    let flags = ["--format=csv", "--rename=nr=id", "--rename=mail=email", "--ignore=age"];
    assert!(succeeded(&shop.import("staff", other_names, &flags).await).contains("1 were equal"));
    shop.database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_input_is_refused_with_its_place_and_changes_nothing() {
    let shop = Shop::open().await;
    succeeded(&shop.import("staff", ("a.csv", b"id,email\n9,z\n"), &[]).await);
    let csv: [(&[u8], &str); 20] = [
        (
            b"id,email,hired\n1,a,\n2,b,03/04/2022\n",
            "line 3, column hired: \"03/04/2022\" is ambiguous",
        ),
        (b"id,email,hired\n1,a,22-03-04\n", "line 2, column hired"),
        (
            b"id,email,wage\n1,\"a\r\n\",\n2,b,\"1,234\"\n",
            "line 4, column wage: \"1,234\" is ambiguous",
        ),
        (
            b"id;email;wage\n1;a;1.234\n",
            "line 2, column wage: \"1.234\" is ambiguous",
        ),
        (
            b"id,email,wage\n1,a,0.00000000000000000000000000001\n",
            "would be rounded",
        ),
        (b"id,email\n,a\n", "line 2, column id: an empty cell is not a number"),
        (
            b"id,emial\n1,a\n",
            "line 1, column 2: table staff has no field \"emial\"",
        ),
        (b"id,email,Email\n1,a,b\n", "line 1, column 3: an earlier column"),
        (b"id\n1\n", "line 2: missing field `email`"),
        (b"1,a\n", "it has no header"),
        (
            b"id,email,wage\n1,a,1\n2,b",
            "line 3, column wage: the row ends before it",
        ),
        (
            b"id,email,wage\n1,a,1,234\n",
            "line 2, column 4: the header has no name",
        ),
        (
            b"id,email\n1,\"a\n2,b\n",
            "line 2, column 2: the cell does not end at its closing quote",
        ),
        (
            b"id,email\n1,a\n2,Z\xfcrich\n",
            "line 3, column 2: the cell is not valid UTF-8",
        ),
        (
            b"id,email\n1,a\n9,b\n",
            "line 3: the row staff[9] exists with another value; pass --replace",
        ),
        (b"id,email\n1,a\n1,b\n", "line 3: the row has the key of line 2"),
        (
            b"id,email,boss\n1,a,9\n2,b,3\n",
            "line 3: the row refers to one of its own table",
        ),
        (
            b"id,email,boss\n1,a,\n2,b,3\n3,c,2\n",
            "line 3: the row cannot be written, because rows refer to each other in a circle",
        ),
        // A parent that comes later must hide no other fault of the row.
        (
            b"id,email,boss,mentor\n1,a,2,7\n2,b,,\n",
            "line 2: the row refers to one of its own table",
        ),
        (
            b"id,email,boss\n1,a,2\n2,a,\n",
            "line 3: the row has the same key in the unique index staff.by-email as line 2",
        ),
    ];
    let json: [(&[u8], &str); 4] = [
        (
            b"{\"id\":1,\"email\":\"a\"}\n\n{\"id\":2,",
            "line 3: EOF while parsing an object at column 8",
        ),
        (b"{\"id\":1,\"email\":7}", "line 1, column email: 7 is not a text"),
        (b"{\"id\":1,\"id\":2,\"email\":\"a\"}", "line 1: an earlier field"),
        (
            b"{\"table\":\"films\",\"key\":1,\"value\":{}}",
            "line 1: it is a row of table films",
        ),
    ];
    let files = csv.map(|case| ("a.csv", case)).into_iter();
    for (name, (content, told)) in files.chain(json.map(|case| ("a.jsonl", case))) {
        let said = refused(&shop.import("staff", (name, content), &[]).await, 1);
        assert!(said.contains(told) && said.contains("nothing was written"), "{said}");
    }
    assert!(refused(&shop.import("stuff", FILMS_CSV, &[]).await, 1).contains("no table \"stuff\""));
    let null_key = ("a.jsonl", &b"{\"key\":null,\"value\":1}"[..]);
    assert!(refused(&shop.import("sales", null_key, &[]).await, 1).contains("null is not a key"));
    let other = ("a.csv", &b"id,email\n9,b\n"[..]);
    let said = succeeded(&shop.import("staff", other, &["--replace", "--dry-run"]).await);
    assert!(said.starts_with("1 rows would be written, 1 of them over"), "{said}");
    assert_eq!(shop.all::<Staff>().await, [staff(9, "z")]);
    succeeded(&shop.import("staff", other, &["--replace"]).await);
    assert_eq!(shop.all::<Staff>().await, [staff(9, "b")]);
    shop.database.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipe_of_several_batches_is_checked_as_a_whole_and_completes_an_earlier_run() {
    const ROWS: u32 = 600;
    let mut text = "id,email,boss\n".to_owned();
    // All rows but the first have their boss in the last batch.
    for id in 1..=ROWS {
        writeln!(text, "{id},{id}@x,{}", if id == 1 || id == ROWS { 1 } else { ROWS }).unwrap();
    }
    for groups in [1, 2] {
        let shop = Shop::with_groups(groups).await;
        let piped = async |text: &str| {
            let mut command = command(&shop.cluster, &["import", "--table=staff", "--format=csv", "--json"]);
            let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
            child.stdin.take().unwrap().write_all(text.as_bytes()).await.unwrap();
            child.wait_with_output().await.unwrap()
        };
        let said = refused(&piped(&format!("{text}601,1@x,\n")).await, 1);
        assert!(
            said.contains("line 602: the row has the same key in the unique index staff.by-email as line 2"),
            "{said}"
        );
        assert_eq!(shop.all::<Staff>().await, []);

        succeeded(&piped("id,email,boss\n1,1@x,1\n").await);
        assert_eq!(
            succeeded(&piped(&text).await),
            "{\"differing\":0,\"equal\":1,\"rows\":599}\n"
        );
        assert_eq!(shop.all::<Staff>().await.len(), ROWS as usize);
        assert!(shop.done(&["tables", "--check", "staff"]).await.contains(" 0 faults"));
        shop.database.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_misses_its_deadline_is_sent_again_and_counted_once() {
    let shop = Shop::with_groups(1).await;
    let file = ("a.csv", &b"key,value\n1,slow\n2,quick\n"[..]);
    let said = succeeded(&shop.import("slow", file, &["--deadline=3", "--json"]).await);
    assert_eq!(said, "{\"differing\":0,\"equal\":0,\"rows\":2}\n");
    assert!(HAS_DELAYED.iter().all(|delayed| delayed.load(Ordering::Relaxed)));
    assert_eq!(shop.done(&["scan", "--count", "--table=slow"]).await, "2\n");
    shop.database.shutdown().await;
}
