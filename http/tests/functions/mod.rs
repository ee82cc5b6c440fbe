//! Thunks that clients may not call, and thunks whose types can only be read by name.

use plimsoll::prelude::*;
use plimsoll_http::Access;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Service;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Contact {
    Mail { address: String },
    Nobody,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Profile {
    #[serde(skip_serializing_if = "Option::is_none")]
    bio: Option<String>,
    settings: Option<serde_json::Value>,
    #[serde(flatten)]
    contact: Contact,
}

#[thunk(name = "shop.echo")]
fn echo(_: &mut Evaluation<'_>, profile: Profile) -> Result<Profile, Abort> {
    Ok(profile)
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Order {
    Refund {
        #[serde(alias = "amount")]
        cents: Option<u32>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        notes: Vec<String>,
        #[serde(default, alias = "by")]
        route: Option<Route>,
    },
    Cancel,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Route {
    Card { card: u32, fee: Option<u32> },
    Bank { iban: String },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", content = "with")]
enum Notice {
    Mail { copy: Option<bool> },
}

#[thunk(name = "shop.settle")]
fn settle(_: &mut Evaluation<'_>, orders: Vec<Order>, notice: Option<Notice>) -> Result<(usize, bool), Abort> {
    Ok((orders.len(), notice.is_some()))
}

#[thunk(name = "shop.paid", internal)]
fn paid(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    tx.put(&"paid".into(), "yes".into())
}

async fn open() -> Service {
    let database = crate::shape::builder()
        .thunks::<(Echo, Settle, Paid)>()
        .open()
        .await
        .unwrap();
    Service::of(database, Access::Open).await
}

#[tokio::test(flavor = "multi_thread")]
async fn arguments_and_outputs_may_be_of_any_type_that_a_row_may_be() {
    let service = open().await;
    for profile in [
        json!({ "settings": null, "kind": "Nobody" }),
        json!({ "bio": "hi", "settings": { "dark": true, "sizes": [1, -2.5, null] }, "kind": "Mail", "address": "a" }),
    ] {
        for path in ["/v1/call/shop.echo", "/v1/dry-run/call/shop.echo"] {
            let answer = service.post(path, &json!({ "profile": profile })).await;
            assert_eq!(answer.json()["output"], profile, "{}", answer.text());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_misspelt_field_is_refused_in_flattened_structs_and_in_enums_of_every_form() {
    let service = open().await;
    let order = |order| json!({ "orders": [order] });
    let mut long = vec![json!({ "kind": "Refund", "amount": 1 }); 500];
    long.push(json!({ "kind": "Cancel", "amount": 1 }));
    for (thunk, arguments, path) in [
        (
            "echo",
            json!({ "profile": { "boi": "x", "kind": "Nobody" } }),
            "profile.boi",
        ),
        (
            "settle",
            order(json!({ "kind": "Refund", "cent": 300 })),
            "orders.*.cent",
        ),
        (
            "settle",
            order(json!({ "kind": "Cancel", "cents": 300 })),
            "orders.*.cents",
        ),
        (
            "settle",
            order(json!({ "kind": "Refund", "by": { "card": 1, "fe": 2 } })),
            "orders.*.by.fe",
        ),
        (
            "settle",
            json!({ "orders": [], "notice": { "kind": "Mail", "with": { "cc": true } } }),
            "notice.with.cc",
        ),
        (
            "settle",
            json!({ "orders": [{ "kind": "Cancel" }], "notic": 1 }),
            "notic",
        ),
        ("settle", json!({ "orders": long }), "orders.*.amount"),
    ] {
        let (route, body) = (format!("/v1/call/shop.{thunk}"), format!(" {arguments:#}\n"));
        let answer = service.asked("POST", &route, "", body.as_bytes()).await;
        assert_eq!(answer.status, 400, "{path}");
        assert!(answer.text().contains(&format!(": `{path}`;")), "{}", answer.text());
        let lenient = "Prefer: handling=lenient\r\n";
        let answer = service.asked("POST", &route, lenient, body.as_bytes()).await;
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn aliases_defaults_skipped_fields_and_nulls_are_not_taken_for_misspelt() {
    let service = open().await;
    let refund = json!({ "kind": "Refund", "amount": 0, "notes": [], "by": { "iban": "x" }, "later": null });
    for count in [1, 500] {
        let arguments = json!({ "orders": vec![&refund; count] });
        let answer = service.post("/v1/call/shop.settle", &arguments).await;
        assert_eq!(answer.json()["output"], json!([count, false]), "{}", answer.text());
    }
    let settings = serde_json::Value::from_iter((0..500).map(|number| (format!("a{number}"), json!({ "b": 1 }))));
    let arguments = json!({ "profile": { "settings": settings, "kind": "Nobody" } });
    assert_eq!(service.post("/v1/call/shop.echo", &arguments).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_internal_thunk_is_forbidden_and_not_listed() {
    let service = open().await;
    for path in [
        "/v1/call/shop.paid",
        "/v1/call/shop.paid@1",
        "/v1/dry-run/call/shop.paid",
    ] {
        let answer = service.post(path, &json!({})).await;
        assert_eq!(answer.status, 403, "{path}");
        assert!(answer.text().contains("is internal"), "{}", answer.text());
    }
    assert_eq!(service.get("/v1/kv/paid").await.status, 404);
    for path in ["/v1/thunks", "/v1/openapi.json"] {
        let listed = service.get(path).await;
        assert!(listed.text().contains("shop.echo") && !listed.text().contains("shop.paid"));
    }
}
