//! `explain`, `replay` and `deploy plan --replay` against real processes.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use plimsoll::Plimsoll;
use plimsoll::thunk::Put;
use serde_json::Value;

use crate::support::{Cluster, plimsoll, refused, succeeded};

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_explains_and_saves_a_call_and_anybody_replays_the_file() {
    let mut cluster = Cluster::new(3);
    for node in 1..=3 {
        cluster.start(node, &[1, 2, 3]).await;
    }
    let entries = vec![("a\x1b[2J".into(), "b\x1b[2J".into())];
    let database = cluster.handle(&[1]).await;
    let id = database.submit(&Put { entries }).await.unwrap().id.to_string();
    let path = cluster.folder().join("put.json");
    let file = path.to_str().unwrap();

    for command in [
        &["explain", &id][..],
        &["explain", &id[..18]],
        &["explain", "--panics"],
        &["deploy", "plan", "--replay", "9"],
    ] {
        let told = refused(&cluster.ask_as("client", &[1], command).await, 1);
        assert!(told.contains("this request needs admin"), "{command:?}: {told}");
    }
    let admin = async |arguments: &[&str]| cluster.ask_as("admin", &[1], arguments).await;
    let shown = succeeded(&admin(&["explain", &id, "--save", file]).await);
    assert!(shown.contains("plimsoll.put") && !shown.contains('\x1b'), "{shown:?}");
    assert_eq!(succeeded(&admin(&["explain", &id[..18]]).await), shown);
    refused(&admin(&["explain", "019b76da-ab4c-7b1f"]).await, 3);
    refused(&admin(&["explain", &id[..17]]).await, 2);
    let json: Value = serde_json::from_str(&succeeded(&admin(&["explain", &id, "--json"]).await)).unwrap();
    assert_eq!(
        (&json["outcome"], &json["caller"]),
        (&"committed".into(), &"client".into()),
        "{json}"
    );
    assert_eq!(succeeded(&admin(&["explain", "--panics"]).await), "");
    let unknown = refused(&admin(&["explain", &Plimsoll::new_id().to_string()]).await, 3);
    assert!(unknown.contains("for up to 30 s"), "{unknown}");

    let twin = format!("{}-8000-000000000000", &id[..18]);
    let entries = vec![("c".into(), "d".into())];
    database
        .submit_as(twin.parse().unwrap(), &Put { entries })
        .await
        .unwrap();
    succeeded(&admin(&["explain", &twin]).await);
    let several = refused(&admin(&["explain", &id[..18]]).await, 1);
    assert!(several.contains(&id) && several.contains(&twin), "{several}");

    let replayed = succeeded(&plimsoll(&["replay", file]));
    assert!(
        replayed.contains("committed") && !replayed.contains('\x1b'),
        "{replayed:?}"
    );
    let whole = std::fs::read(&path).unwrap();
    std::fs::write(&path, &whole[..whole.len() - 9]).unwrap();
    assert!(refused(&plimsoll(&["replay", file]), 1).contains("has been cut off"));
}
