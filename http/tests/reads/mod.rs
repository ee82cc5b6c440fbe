//! Exact numbers, and requests that must not reach beyond what they name. The suite of the clients
//! covers typed scans and live queries.

use std::collections::BTreeMap;

use plimsoll::prelude::*;
use plimsoll_http::Access;
use serde_json::json;

use crate::Service;

#[query(name = "echo")]
fn echo(_: &mut Evaluation<'_>, wide: u128, floats: Vec<f64>) -> Result<(u128, Vec<u64>, Vec<f64>), Abort> {
    Ok((wide, floats.iter().map(|float| float.to_bits()).collect(), floats))
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_keep_every_digit() {
    let service = Service::of(
        crate::shape::builder().query::<Echo>().open().await.unwrap(),
        Access::Open,
    )
    .await;
    let (wide, floats) = (
        10_u128.pow(21) + 1,
        Vec::from_iter((1..200).map(|n| f64::from(n) / 1.1)),
    );
    let arguments = format!(r#"{{"wide":{wide},"floats":{}}}"#, json!(floats));
    let escaped = String::from_iter(arguments.bytes().map(|byte| format!("%{byte:02x}")));
    let bits = Vec::from_iter(floats.iter().map(|float| float.to_bits()));
    let answer = service.get(&format!("/v1/query/echo?args={escaped}")).await.json();
    assert_eq!(answer["output"], json!([wide.to_string(), bits, floats]), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_cursor_leaves_the_range_and_no_part_replaces_a_value() {
    let service = Service::new(Access::Open).await;
    for key in ["a", "b", "c"] {
        service.asked("PUT", &format!("/v1/kv/{key}"), "", b"whole").await;
    }
    assert_eq!(
        service
            .asked("PUT", "/v1/kv/b", "Content-Range: bytes 1-4/5\r\n", b"hale")
            .await
            .status,
        400
    );
    for cursor in ["after=", "after=00", "after=7a&reverse=true"] {
        let page = service.get(&format!("/v1/scan?prefix=b&{cursor}")).await.json();
        let found = Vec::from_iter(
            page["entries"]
                .as_array()
                .unwrap()
                .iter()
                .map(|entry| [&entry["key"], &entry["value"]]),
        );
        assert_eq!(json!(found), json!([["b", "whole"]]), "{cursor}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_parameter_condition_or_cursor_is_passed_over() {
    let service = Service::new(Access::Open).await;
    let put = json!({ "put": { "key": "a", "value": "1" } });
    let operations = json!({ "operations": [put] });
    let resolve = format!("/v1/transactions/{}/resolve", Plimsoll::new_id());
    for (path, body) in [
        ("/v1/call/greet", json!({ "name": "a" })),
        ("/v1/txn", operations.clone()),
        ("/v1/batch", json!({ "transactions": [operations] })),
        ("/v1/feeds/all/next", json!({ "mark": null })),
        ("/v1/feeds/all/acknowledge", json!({})),
        ("/v1/live", json!({})),
        (resolve.as_str(), json!({})),
    ] {
        let answer = service.post(&format!("{path}?DryRun=1"), &body).await;
        assert!(answer.status == 400 && answer.text().contains("?DryRun=1"), "{path}");
    }
    let undefined = json!({ "operations": [{ "expect": { "key": "a" } }, put] });
    let answer = service.post("/v1/txn", &undefined).await;
    assert!(answer.status == 400 && answer.text().contains("`value`"));
    assert_eq!(service.get("/v1/kv/a").await.status, 404);
    let garbled = service.asked("GET", "/v1/watch", "Last-Event-ID: “7”\r\n", b"").await;
    assert_eq!(garbled.status, 400);
}

type Profiles = Vec<BTreeMap<String, String>>;

#[query(name = "repeat")]
fn repeat(_: &mut Evaluation<'_>, profiles: Profiles) -> Result<Profiles, Abort> {
    Ok(profiles)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_posted_query_returns_every_key_of_a_map_as_text() {
    let database = crate::shape::builder().query::<Repeat>().open().await.unwrap();
    let service = Service::of(database, Access::Open).await;
    let profiles = r#"[{"city":"Oslo"},{"$serde_json::private::RawValue":"[1]"}]"#;
    let body = format!(r#"{{"profiles":{profiles}}}"#);
    let answer = service.asked("POST", "/v1/query/repeat", "", body.as_bytes()).await;
    assert!(answer.text().contains(profiles), "{}", answer.text());
    let twice = service
        .asked("POST", "/v1/query/repeat?args=1", "", body.as_bytes())
        .await;
    assert_eq!(twice.status, 400);
}
