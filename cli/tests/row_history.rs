//! The stock program shows, imports and erases the history of another program's rows.

use plimsoll::prelude::*;
use serde::{Deserialize, Serialize};

use crate::support::{Cluster, plimsoll, refused, succeeded};

#[derive(Serialize, Deserialize, Row)]
#[row(table = "fees", key = id, history = "90d")]
struct Fee {
    id: u64,
    cents: i64,
    #[row(index)]
    payer: String,
}

#[thunk(audit(reason))]
fn charge(tx: &mut Evaluation<'_>, cents: i64, reason: &str) -> Result<(), Abort> {
    let _ = reason;
    let payer = "ann".to_owned();
    Fee { id: 7, cents, payer }.save(tx)
}

/// The lines of a history, without their times.
fn untimed(history: &str) -> Vec<&str> {
    Vec::from_iter(history.lines().map(|line| line.split_once("Z  ").expect("a time").1))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_history_is_shown_goes_through_an_export_and_is_forgotten() {
    let mut cluster = Cluster::new(1);
    let (folder, file) = (cluster.folder().join("embedded"), cluster.folder().join("export"));
    let builder = Plimsoll::builder().folder(&folder).table(Fee::TABLE);
    let database = builder.thunk::<Charge>().open().await.unwrap();
    let first = database
        .submit(&charge(99, ""))
        .await
        .unwrap()
        .timestamp
        .hlc
        .to_string();
    let support = database.limited_to("support".parse().unwrap());
    support.submit(&charge(9_999, "\u{202e}\u{9b}88")).await.unwrap();
    database.shutdown().await;

    let history = ["history", "--table", "fees", "7"];
    let stopped = |arguments: &[&str]| plimsoll(&[arguments, &["--folder", folder.to_str().unwrap()]].concat());
    let shown = succeeded(&stopped(&history));
    let expected = [
        r#"-  charge {"reason":""}  inserted {"cents":99,"id":7,"payer":"ann"}"#,
        r#"support  charge {"reason":"\u202e\u009b88"}  cents: 99 -> 9999"#,
    ];
    assert_eq!(untimed(&shown), expected);
    std::fs::write(&file, succeeded(&stopped(&["export"]))).unwrap();

    cluster.start(1, &[1]).await;
    let ask = async |who: &str, arguments: &[&str]| cluster.ask_as(who, &[1], arguments).await;
    let import = ["import", file.to_str().unwrap()];
    assert!(refused(&ask("client", &import).await, 1).contains("admin"));
    for _ in 0..2 {
        succeeded(&ask("admin", &import).await);
        assert_eq!(succeeded(&ask("client", &history).await), shown);
    }
    let get_at = ["get", "--table", "fees", "7", "--at"];
    let then = ask("client", &[&get_at[..], &[&first]].concat()).await;
    assert!(succeeded(&then).contains(r#""cents":99,"#));
    let before = ask("client", &[&get_at[..], &["2025-01-01T00:00:00Z"]].concat()).await;
    assert!(refused(&before, 1).contains("complete only from"));
    refused(&ask("client", &["history", "--table", "fees", "8"]).await, 3);

    succeeded(&ask("client", &["delete", "--table", "fees", "7"]).await);
    let last = ask("client", &[&history[..], &["--limit", "1"]].concat()).await;
    let deleted = r#"client  plimsoll.administer  deleted {"cents":9999,"id":7,"payer":"ann"}"#;
    assert_eq!(untimed(&String::from_utf8_lossy(&last.stdout)), [deleted]);

    let json = succeeded(&ask("client", &[&history[..], &["--json"]].concat()).await);
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    let id = json["changes"][0]["id_prefix"].as_str().unwrap();
    let explained = succeeded(&ask("admin", &["explain", id]).await);
    assert!(explained.contains("deleted    fees 7"), "{explained}");

    let forget = [&history[..], &["--forget"]].concat();
    assert!(refused(&ask("client", &forget).await, 1).contains("admin"));
    refused(&ask("admin", &["history", "--table", "fee", "--forget"]).await, 3);
    succeeded(&ask("admin", &forget).await);
    let left = succeeded(&ask("client", &history).await);
    assert_eq!(
        untimed(&left),
        ["admin  plimsoll.delete_ranges  erased the earlier history"]
    );
}
