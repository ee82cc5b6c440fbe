//! The stock program imports, changes and exports the typed rows of a node in this process.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

mod input;
mod output;
mod totals;

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::process::{Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use plimsoll::net::{Credentials, CredentialsFiles};
use plimsoll::prelude::*;
use plimsoll::table::Number;
use plimsoll::thunk::Registry;
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tokio::process::Command;
use uuid::Uuid;

use crate::support::{Cluster, PATIENCE, PROGRAM, refused, succeeded};

/// The table of `films.sql`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "films", key = id)]
struct Film {
    id: u32,
    title: String,
    note: Option<String>,
    released: Option<Date>,
    added: Timestamp,
    shown: Option<DateTime>,
    price: Option<Decimal>,
    rating: Rating,
    tags: Vec<String>,
    seats: Option<Vec<Option<i32>>>,
    is_new: bool,
    score: Option<f64>,
    code: Option<Uuid>,
    poster: Option<Vec<u8>>,
    extra: Option<Json>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Rating {
    G,
    Pg13,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "staff", key = id)]
struct Staff {
    id: u32,
    #[row(unique)]
    email: String,
    #[row(references = Staff)]
    boss: Option<u32>,
    hired: Option<Date>,
    wage: Option<Decimal>,
    #[serde(default)]
    visits: u8,
    #[row(references = Staff)]
    mentor: Option<u32>,
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "fees", key = id)]
#[row(total(cents, by = month))]
struct Fee {
    id: u32,
    staff: u32,
    month: String,
    cents: i64,
}

/// Its fields go by what their cells look like.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Note {
    value: Option<Json>,
    list: Vec<Json>,
    mixed: Mixed,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Mixed {
    Number(u64),
    Text(String),
}

/// The first dry run and the first transaction that read the text `slow` outlast a short deadline.
#[derive(Clone, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
struct Slow(String);

static HAS_DELAYED: [AtomicBool; 2] = [const { AtomicBool::new(false) }; 2];

impl From<String> for Slow {
    #[allow(clippy::disallowed_methods, reason = "it stands for a busy node")]
    fn from(text: String) -> Self {
        let is_dry_run = std::thread::current()
            .name()
            .is_some_and(|name| name.contains("dry-run"));
        if text == "slow" && !HAS_DELAYED[usize::from(is_dry_run)].swap(true, Ordering::Relaxed) {
            std::thread::sleep(Duration::from_secs(4));
        }
        Self(text)
    }
}

impl From<Slow> for String {
    fn from(Slow(text): Slow) -> Self {
        text
    }
}

/// Its JSON differs from what is stored, and serde buffers a part of it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Login {
    from: IpAddr,
    session: Uuid,
    tries: BTreeMap<u8, u128>,
    way: Way,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Way {
    Password { hint: Option<String> },
}

const LOGINS: Table<(String, u64), Login> = Table::new("logins");
const NOTES: Table<Vec<u8>, Note> = Table::new("notes");
const SLOW: Table<u8, Slow> = Table::new("slow");
const SALES: Table<String, Number> = Table::new("sales");

struct Shop {
    cluster: Cluster,
    database: Plimsoll,
}

impl Shop {
    async fn open() -> Self {
        Self::with_groups(crate::shape::groups()).await
    }

    async fn with_groups(groups: u32) -> Self {
        let cluster = Cluster::new(1);
        let mut registry = Registry::with_builtins();
        registry.table(Film::TABLE).unwrap().table(Staff::TABLE).unwrap();
        registry.table(LOGINS).unwrap().table(SALES).unwrap();
        registry.table(NOTES).unwrap().table(SLOW).unwrap();
        registry.table(Fee::TABLE).unwrap();
        let data = cluster.folder().join("data");
        let builder = Plimsoll::cluster().groups(groups).replicas(1);
        builder.place_tables(&registry).begin([(1, &data)]).unwrap();
        let node = Plimsoll::node(credentials(&cluster, "node-1"))
            .folder(data)
            .registry(registry);
        let node = node.deadline(PATIENCE).listen(cluster.address(1).parse().unwrap());
        let database = node.open().await.unwrap();
        for table in ["films", "staff", "logins", "sales", "notes", "slow", "fees"] {
            database.table_ready(table).await.unwrap();
        }
        Self { cluster, database }
    }

    async fn run(&self, arguments: &[&str]) -> Output {
        command(&self.cluster, arguments)
            .stdin(Stdio::null())
            .output()
            .await
            .unwrap()
    }

    async fn done(&self, arguments: &[&str]) -> String {
        succeeded(&self.run(arguments).await)
    }

    /// Imports a file of this name and content.
    async fn import(&self, table: &str, (name, content): (&str, &[u8]), flags: &[&str]) -> Output {
        fs::write(self.cluster.folder().join(name), content).unwrap();
        self.run(&[&["import", "--table", table, name], flags].concat()).await
    }

    async fn all<R: Row>(&self) -> Vec<R> {
        let all = Scan::forward(R::TABLE.all(), usize::MAX);
        let rows = self.database.rows(ReadMode::Strict, R::TABLE, all).await.unwrap();
        rows.into_iter().map(|(_, row)| row).collect()
    }
}

fn credentials(cluster: &Cluster, name: &str) -> Credentials {
    let folder = cluster.credentials(name);
    let files = CredentialsFiles {
        certificate: folder.join("certificate.pem"),
        key: folder.join("key.pem"),
        authority: folder.join("authority.pem"),
    };
    Credentials::read(&files).unwrap()
}

/// A command that runs in the cluster's directory, and asks its first node.
fn command(cluster: &Cluster, arguments: &[&str]) -> Command {
    let mut command = Command::new(PROGRAM);
    command.args(arguments);
    if !arguments.iter().any(|argument| argument.starts_with("--deadline")) {
        command.arg(format!("--deadline={}", 4 * PATIENCE.as_secs()));
    }
    command
        .current_dir(cluster.folder())
        .env("PLIMSOLL_CREDENTIALS", cluster.credentials("client"))
        .env("PLIMSOLL_NODES", format!("1={}", cluster.address(1)))
        .kill_on_drop(true);
    command
}

fn staff(id: u32, email: &str) -> Staff {
    Staff {
        id,
        email: email.to_owned(),
        boss: None,
        hired: None,
        wage: None,
        visits: 0,
        mentor: None,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_put_or_an_update_keeps_the_indexes_and_a_wrong_one_changes_nothing() {
    let shop = Shop::open().await;
    let write = async |verb, key, json, flags: &[&str]| {
        shop.run(&[&[verb, "--table", "staff", key, json], flags].concat())
            .await
    };
    succeeded(&write("put", "1", r#"{"id":1,"email":"a","wage":12345678901234567.89}"#, &[]).await);
    succeeded(&write("put", "2", r#"{"id":2,"email":"b","boss":1}"#, &[]).await);
    let row: Json = serde_json::from_str(&shop.done(&["get", "--json", "--table", "staff", "1"]).await).unwrap();
    let expect = ["--expect", row["timestamp"].as_str().unwrap()];
    succeeded(&write("update", "1", r#"{"email":"c"}"#, &expect).await);

    for (verb, key, json, flags, told) in [
        ("update", "1", r#"{"email":"d"}"#, &expect[..], "expected the version"),
        ("update", "2", r#"{"email":"c"}"#, &[], "staff.by-email"),
        ("update", "2", r#"{"boss":9}"#, &[], "does not exist"),
        ("update", "2", r#"{"emial":null}"#, &[], "unknown field `emial`"),
        ("update", "2", r#"{"visits":256}"#, &[], "field visits: 256 is not"),
        ("update", "2", r#"{"id":3}"#, &[], "the row is staff[3], not staff[2]"),
        ("update", "3", "{}", &[], "there is no row staff[3]"),
        ("put", "3", r#"{"id":3}"#, &[], "missing field `email`"),
    ] {
        let said = refused(&write(verb, key, json, flags).await, 1);
        assert!(said.contains(told), "{json}: {said}");
    }
    refused(&write("update", "2", "{email}", &[]).await, 2);

    let first = Staff {
        wage: Some("12345678901234567.89".parse().unwrap()),
        ..staff(1, "c")
    };
    let second = Staff {
        boss: Some(1),
        ..staff(2, "b")
    };
    assert_eq!(shop.all::<Staff>().await, [first, second]);
    assert!(shop.done(&["tables", "--check", "staff"]).await.contains(" 0 faults"));
    let count = ["scan", "--count", "--table", "staff"];
    assert_eq!(shop.done(&count).await, "2\n");
    let by_email = [&count[..], &["--index", "staff.by-email", "--from", "c"]].concat();
    assert_eq!(shop.done(&by_email).await, "1\n");
    shop.database.shutdown().await;
}
