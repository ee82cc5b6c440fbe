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

#[thunk(name = "shop.paid", internal)]
fn paid(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    tx.put(&"paid".into(), "yes".into())
}

async fn open() -> Service {
    let database = crate::shape::builder().thunks::<(Echo, Paid)>().open().await.unwrap();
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
