//! Arguments that a node must not take as they come: fields that its build lacks, and the marks of a
//! restore.

use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use plimsoll::Plimsoll;
use plimsoll::thunk::Registry;
use plimsoll_core::thunk::administer::Administer;
use plimsoll_engine::engine::restores::IMPORTING;
use plimsoll_http::Access;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::{sleep, timeout};

use super::Service;
use super::loopback::{Cluster, PATIENCE};

const LENIENT: &str = "Prefer: wait=5, Handling=\"lenient\"; x=1\r\n";

/// A program that has these further fields at every depth of its arguments.
macro_rules! program {
    ([$($attribute:tt)*] $($more:tt)*) => {
        use std::collections::BTreeMap;

        use plimsoll::prelude::*;
        use serde::{Deserialize, Serialize};

        #[derive(Clone, Debug, Serialize, Deserialize)]
        pub(super) struct Style { bold: Option<bool>, $($attribute)* $($more)* }

        #[derive(Clone, Debug, Serialize, Deserialize)]
        pub(super) enum Part {
            Rule,
            Link { to: String, $($attribute)* $($more)* },
            Quote(String, Style),
            Cells(BTreeMap<u32, Style>),
        }

        #[thunk]
        pub(super) fn post(tx: &mut Evaluation<'_>, parts: Option<Vec<Part>>, $($more)*) -> Result<(), Abort> {
            tx.put_as(&"posted".into(), &parts.is_some())
        }

        #[query]
        pub(super) fn feed(tx: &mut Evaluation<'_>, parts: Option<Vec<Part>>, $($more)*) -> Result<bool, Abort> {
            Ok(parts.is_some())
        }

        #[thunk]
        pub(super) fn share(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
            Ok(())
        }
    };
}

#[allow(unused_variables, reason = "only the arguments matter")]
mod old {
    program!([]);
}

#[allow(unused_variables, reason = "only the arguments matter")]
mod new {
    program!([#[serde(alias = "secret")]] private: Option<bool>);

    #[thunk(name = "share", version = 2)]
    pub(super) fn share_again(tx: &mut Evaluation<'_>, private: bool) -> Result<(), Abort> {
        Ok(())
    }
}

fn registry(is_new: bool) -> Registry {
    let mut all = Registry::with_builtins();
    if is_new {
        all.register::<new::Post>().unwrap().query::<new::Feed>().unwrap();
        all.register::<new::Share>()
            .unwrap()
            .register::<new::ShareAgain>()
            .unwrap();
    } else {
        all.register::<old::Post>().unwrap().query::<old::Feed>().unwrap();
        all.register::<old::Share>().unwrap();
    }
    all
}

fn query(route: &str, arguments: &Value) -> String {
    format!(
        "/v1/{route}/feed?args={}",
        utf8_percent_encode(&arguments.to_string(), NON_ALPHANUMERIC)
    )
}

/// Checks the status and a part of the answer, once the node has got over any delay.
async fn expect(
    service: &Service,
    (method, path, headers): (&str, &str, &str),
    body: &str,
    (status, part): (u16, &str),
) {
    for _ in 0..600 {
        let answer = service.asked(method, path, headers, body.as_bytes()).await;
        let found = answer.json()["results"][0]["status"]
            .as_u64()
            .unwrap_or(answer.status.into());
        if found < 503 || answer.text().contains("another build") {
            return assert!(
                found == u64::from(status) && answer.text().contains(part),
                "{path} {body}: {found} {}",
                answer.text()
            );
        }
        sleep(Duration::from_millis(100)).await;
    }
    panic!("{path} {body} is not answered");
}

async fn expect_of_each_route(service: &Service, headers: &str, arguments: &Value, expected: (u16, &str)) {
    let batch = json!({ "transactions": [{ "call": "post", "arguments": arguments }] });
    for (path, body) in [
        ("/v1/call/post", arguments),
        ("/v1/dry-run/call/post", arguments),
        ("/v1/batch", &batch),
    ] {
        expect(service, ("POST", path, headers), &body.to_string(), expected).await;
    }
    expect(service, ("GET", &query("query", arguments), headers), "", expected).await;
    if expected.0 != 200 {
        expect(service, ("GET", &query("live", arguments), headers), "", expected).await;
    }
}

/// Arguments with this field at each depth, and its path there.
fn with_field(name: &str, value: &Value) -> [(Value, String); 4] {
    [
        (json!({ name: value }), ""),
        (
            json!({ "parts": ["Rule", { "Link": { "to": "x", name: value } }] }),
            "parts.*.Link.",
        ),
        (
            json!({ "parts": [{ "Quote": ["x", { name: value }] }] }),
            "parts.*.Quote.1.",
        ),
        (
            json!({ "parts": [{ "Cells": { "7": { name: value } } }] }),
            "parts.*.Cells.*.",
        ),
    ]
    .map(|(arguments, path)| (arguments, format!("`{path}{name}`")))
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_fields_are_refused_unless_handling_is_lenient() {
    let database = crate::shape::builder().registry(registry(false)).open().await.unwrap();
    let service = Service::of(database, Access::Open).await;
    for (arguments, path) in with_field("typo", &json!(false)) {
        expect_of_each_route(&service, "", &arguments, (400, &path)).await;
    }
    let (id, typo) = (Plimsoll::new_id(), r#"{"typo": 1}"#);
    let refusal = plimsoll_http::call(&service.database, id, "post", typo).await;
    assert!(refusal.unwrap_err().to_string().contains("`typo`"));
    assert_eq!(service.database.get("posted").await.unwrap(), None);
    for (headers, value) in [
        (LENIENT, json!(1)),
        ("Prefer: handling=lenient\r\n", json!([])),
        ("", Value::Null),
    ] {
        for (arguments, _) in with_field("typo", &value) {
            expect_of_each_route(&service, headers, &arguments, (200, "")).await;
        }
    }
}

async fn until_active(node: &Plimsoll, is_own: bool) {
    let has_switched = async || {
        let builds = node.builds_of(node.asked_nodes()).await;
        builds.values().any(|build| {
            build
                .active
                .as_ref()
                .is_some_and(|active| (*active == build.own) == is_own)
        })
    };
    let switched = async {
        while !has_switched().await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, switched).await.unwrap();
}

async fn an_old_program_drops_no_field_of_the_active_build(groups: u32) {
    let cluster = Cluster::begun(&format!("arguments-{groups}"), 3, 3, Plimsoll::cluster().groups(groups));
    let open = async |node, is_new| {
        let builder = cluster.node(node, cluster.credentials(Some(node))).build_name("test");
        builder
            .registry(registry(is_new))
            .deadline(PATIENCE)
            .open()
            .await
            .unwrap()
    };
    let (_first, second) = (open(1, true).await, open(2, false).await);
    let last = Service::of(open(3, false).await, Access::Open).await;
    until_active(&last.database, true).await;
    let private = json!({ "private": true });
    expect(&last, ("GET", &query("query", &private), LENIENT), "", (200, "")).await;
    let mut live = BufReader::new(last.sent("GET", &query("live", &private), LENIENT, b"").await).lines();
    while !live.next_line().await.unwrap().unwrap().starts_with("data:") {}

    second.shutdown().await;
    let _second = open(2, true).await;
    until_active(&last.database, false).await;
    let ended = async { while !live.next_line().await.unwrap().unwrap().contains(r#""status":503"#) {} };
    timeout(PATIENCE, ended)
        .await
        .expect("the switch ends the subscription");

    let gateway = Plimsoll::remote(cluster.credentials(None)).node(3, cluster.address(3));
    let gateway = gateway
        .registry(registry(false))
        .deadline(PATIENCE)
        .open()
        .await
        .unwrap();
    let gateway = Service::of(gateway, Access::Open).await;
    let crowded = Value::from_iter(
        (0..300)
            .map(|number| (format!("a{number}"), 1))
            .chain([("private".to_owned(), 1)]),
    );
    for service in [&last, &gateway] {
        for (name, headers, status) in [("private", "", 503), ("private", LENIENT, 503), ("typo", "", 400)] {
            for (arguments, path) in with_field(name, &json!(true)) {
                expect_of_each_route(service, headers, &arguments, (status, &path)).await;
            }
        }
        let [.., (aliased, path)] = with_field("secret", &json!(true));
        expect_of_each_route(service, "", &aliased, (503, &path)).await;
        expect_of_each_route(service, "", &crowded, (503, "more than")).await;
        expect(
            service,
            ("POST", "/v1/call/share", ""),
            &private.to_string(),
            (503, "`private`"),
        )
        .await;
        expect(
            service,
            ("POST", "/v1/call/share@1", LENIENT),
            &private.to_string(),
            (200, ""),
        )
        .await;
    }
    assert_eq!(last.database.get("posted").await.unwrap(), None);
    for (arguments, _) in [with_field("typo", &json!(true)), with_field("private", &Value::Null)].concat() {
        for service in [&last, &gateway] {
            expect_of_each_route(service, LENIENT, &arguments, (200, "")).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_field_that_only_the_active_build_has_is_refused() {
    an_old_program_drops_no_field_of_the_active_build(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_field_that_only_the_active_build_has_is_refused_with_groups() {
    an_old_program_drops_no_field_of_the_active_build(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_request_nor_an_import_makes_a_node_look_half_restored() {
    let service = Service::new(Access::Open).await;
    for (thunk, arguments) in [
        (
            "plimsoll.administer",
            json!({ "Load": [["a", "1"], ["plimsoll.restoring", "1"]] }),
        ),
        ("plimsoll.administer", json!({ "Fence": "fenced 1" })),
        ("plimsoll.restoring", json!({ "since_ms": 1 })),
    ] {
        let batch = json!({ "transactions": [{ "call": thunk, "arguments": arguments }] });
        for (path, body) in [
            (format!("/v1/call/{thunk}"), arguments),
            ("/v1/batch".to_owned(), batch),
        ] {
            expect(
                &service,
                ("POST", &path, ""),
                &body.to_string(),
                (403, "plimsoll restore"),
            )
            .await;
        }
    }
    expect(
        &service,
        ("POST", "/v1/call/plimsoll.administer", ""),
        r#"{"Retry": []}"#,
        (200, ""),
    )
    .await;
    let import = Administer::Load(vec![("plimsoll.restoring".into(), Some(IMPORTING.into()))]);
    service.database.submit(&import).await.unwrap();
    assert!(!service.get("/readyz").await.text().contains("restoring"));
}
