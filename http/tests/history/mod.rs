//! The history of a row names the token of each change, and only those who may read the row see it.

use plimsoll::prelude::*;
use plimsoll_http::Access;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Service;

#[derive(Serialize, Deserialize, Row)]
#[row(table = "fines", key = id, history = "90d")]
struct Fine {
    id: u64,
    cents: i64,
}

#[thunk(name = "court.fine", audit(reason))]
fn impose(tx: &mut Evaluation<'_>, cents: i64, reason: &str, password: &str) -> Result<(), Abort> {
    let _ = (reason, password);
    Fine { id: 7, cents }.save(tx)
}

const TOKENS: &str = "\
writer 0000000000000000 judge
reader 1111111111111111 clerk keys=fines
reader 2222222222222222 other keys=fees keys=~plimsoll.
writer 3333333333333333 app functions=court.
writer 4444444444444444
";

fn token(digit: &str) -> String {
    format!("Authorization: Bearer {}\r\n", digit.repeat(16))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_history_has_the_names_of_tokens_and_keeps_to_their_scopes() {
    let builder = crate::shape::builder().table(Fine::TABLE).thunk::<Impose>();
    let service = Service::of(builder.open().await.unwrap(), Access::Tokens(TOKENS.parse().unwrap())).await;
    let get = async |digit: &str, path: &str| service.asked("GET", path, &token(digit), b"").await;
    for (digit, cents) in [("0", 5), ("3", 6)] {
        let body = json!({ "cents": cents, "reason": "late", "password": "hunter2" }).to_string();
        let called = service
            .asked("POST", "/v1/call/court.fine", &token(digit), body.as_bytes())
            .await;
        assert_eq!(called.status, 200, "{}", called.text());
    }

    let path = "/v1/history/7?table=fines";
    let page = get("1", &format!("{path}&limit=1")).await.json();
    let last = &page["changes"][0];
    assert_eq!(
        (&last["caller"], &last["kind"]),
        (&json!("app"), &json!("updated")),
        "{page}"
    );
    assert_eq!(last["arguments"], json!({ "reason": "late" }));
    assert_eq!(
        (&last["before"]["cents"], &last["after"]["cents"]),
        (&json!(5), &json!(6))
    );
    let next = page["next"].as_str().unwrap();
    let page = get("1", &format!("{path}&before={next}")).await.json();
    let first = &page["changes"][0];
    assert_eq!((&first["caller"], &page["next"]), (&json!("judge"), &json!(null)));

    let (at, _) = first["timestamp"].as_str().unwrap().split_once('@').unwrap();
    let then = get("1", &format!("{path}&at={at}")).await.json();
    assert_eq!(then["value"], json!({ "id": 7, "cents": 5 }));
    for (parameters, status) in [("at=1", 410), ("at=then", 400), ("limit=0", 400), ("at=1&limit=1", 400)] {
        assert_eq!(get("1", &format!("{path}&{parameters}")).await.status, status);
    }
    assert_eq!(
        get("1", &format!("/v1/history/8?table=fines&at={at}")).await.status,
        404
    );

    for digit in ["2", "3"] {
        for path in [path, &format!("{path}&at={at}"), "/v1/scan?prefix=~plimsoll."] {
            assert_eq!(get(digit, path).await.status, 403, "{digit} {path}");
        }
    }
    let erasure = json!({ "ranges": [{ "start": "~plimsoll.h", "end": "~plimsoll.i" }] }).to_string();
    for digit in ["0", "4"] {
        let path = "/v1/call/plimsoll.delete_ranges";
        let refused = service.asked("POST", path, &token(digit), erasure.as_bytes()).await;
        assert_eq!(refused.status, 403, "{}", refused.text());
    }
}
