//! Lists of live queries, tokens that change under a stream, and tokens for functions only.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll::prelude::*;
use plimsoll_http::{Access, Tokens};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::Service;

const SECRET: &str = "ann@example.org";

#[derive(Serialize, Deserialize, Row)]
#[row(table = "people", key = id)]
struct Person {
    id: u64,
    #[row(unique)]
    email: String,
}

fn text_at(db: &mut Evaluation<'_>, key: &str) -> Result<String, Abort> {
    let value = db
        .get(&key.into())?
        .ok_or_else(|| Abort::Refused(format!("no {key}")))?;
    Ok(String::from_utf8_lossy(value.as_bytes()).into_owned())
}

#[query(name = "app.show")]
fn show(db: &mut Evaluation<'_>, key: &str) -> Result<String, Abort> {
    text_at(db, key)
}

#[query(name = "app.stumble")]
fn stumble(db: &mut Evaluation<'_>) -> Result<(), Abort> {
    Err(Abort::Malformed(text_at(db, "secret")?))
}

#[query(name = "private")]
fn private(db: &mut Evaluation<'_>) -> Result<String, Abort> {
    text_at(db, "secret")
}

/// Saves a person under the address at a key.
#[thunk(name = "app.join")]
fn join(tx: &mut Evaluation<'_>, id: u64, key: &str) -> Result<(), Abort> {
    let email = text_at(tx, key)?;
    assert!(id > 0, "{email} has no id");
    Person { id, email }.save(tx)
}

async fn service(access: Access) -> Service {
    let builder = crate::shape::builder().table(Person::TABLE).thunk::<Join>();
    let builder = builder.query::<Show>().query::<Stumble>().query::<Private>();
    Service::of(builder.open().await.unwrap(), access).await
}

fn token(name: &str) -> String {
    format!("{name}-0123456789abcdef")
}

fn bearer(name: &str) -> String {
    format!("Authorization: Bearer {}\r\n", token(name))
}

fn showing(key: &str) -> Json {
    json!({ "query": "app.show", "arguments": { "key": key } })
}

struct Events(Lines<BufReader<TcpStream>>);

impl Events {
    async fn open(service: &Service, method: &str, path: &str, headers: &str, body: &str) -> Self {
        let mut lines = BufReader::new(service.sent(method, path, headers, body.as_bytes()).await).lines();
        let mut head = String::new();
        while let Some(line) = lines.next_line().await.unwrap().filter(|line| !line.is_empty()) {
            head += &line;
        }
        assert!(
            head.contains(" 200 ") && head.contains("x-accel-buffering: no"),
            "{head}"
        );
        Self(lines)
    }

    async fn of_list(service: &Service, headers: &str, list: Json) -> Self {
        let body = json!({ "subscriptions": list }).to_string();
        Self::open(service, "POST", "/v1/live", headers, &body).await
    }

    /// The next data that is no heartbeat; `None` when the stream has ended.
    async fn next(&mut self) -> Option<Json> {
        let next = async {
            loop {
                let line = self.0.next_line().await.unwrap()?;
                if let Some(data) = line.strip_prefix("data: ").filter(|data| *data != "{}") {
                    return Some(serde_json::from_str(data).unwrap());
                }
            }
        };
        timeout(Duration::from_secs(60), next).await.expect("an event comes")
    }

    /// So many events, by the positions that they name.
    async fn several(&mut self, count: usize) -> Vec<Json> {
        let mut events = BTreeMap::new();
        for _ in 0..count {
            let event = self.next().await.unwrap();
            assert_eq!(events.insert(event["subscription"].as_u64().unwrap(), event), None);
        }
        events.into_values().collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_subscription_of_a_list_has_its_own_results_aborts_and_end() {
    let service = service(Access::Open).await;
    service.asked("PUT", "/v1/kv/a", "", b"one").await;
    let list = json!([
        showing("a"),
        showing("b"),
        { "query": "nothing" },
        { "query": "app.show", "arguments": { "key": 7 } },
        { "query": "app.show", "arguments": { "key": "a", "colour": "red" } },
        "app.show",
    ]);
    let mut events = Events::of_list(&service, "", list).await;
    let first = events.several(6).await;
    assert_eq!(
        (&first[0]["output"], &first[1]["reason"]),
        (&json!("one"), &json!("no b"))
    );
    let statuses: Json = first.iter().map(|event| event["status"].clone()).collect();
    assert_eq!(statuses, json!([null, null, 404, 400, 400, 400]));
    for (position, key) in [(1, "b"), (0, "a")] {
        service.asked("PUT", &format!("/v1/kv/{key}"), "", b"two").await;
        let event = events.next().await.unwrap();
        assert_eq!(
            (&event["subscription"], &event["output"]),
            (&json!(position), &json!("two"))
        );
    }

    let mut many = Events::of_list(&service, "", json!(vec![showing("a"); 100])).await;
    assert!(many.several(100).await.iter().all(|event| event["output"] == "two"));
    let mut doomed = Events::of_list(&service, "", json!([{ "query": "nothing" }])).await;
    assert_eq!(doomed.next().await.unwrap()["status"], 404);
    assert_eq!(doomed.next().await, None);

    for (list, status, part) in [
        (json!([]), 400, "is empty"),
        (json!({}), 400, "expected a sequence"),
        (json!(vec![showing("a"); 1_001]), 413, "the limit is 1000"),
    ] {
        let answer = service.post("/v1/live", &json!({ "subscriptions": list })).await;
        assert!(
            answer.status == status && answer.text().contains(part),
            "{}",
            answer.text()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_that_may_only_read_can_post_a_list() {
    let service = service(Access::Open).await;
    let page = "Origin: http://localhost:3000\r\n";
    assert_eq!(service.asked("PUT", "/v1/kv/a", page, b"one").await.status, 403);
    let mut events = Events::of_list(&service, page, json!([showing("a")])).await;
    assert_eq!(events.next().await.unwrap()["reason"], "no a");
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_the_tokens_ends_the_streams_of_those_that_are_gone_or_allow_less() {
    let names = ["kept", "narrowed", "removed"];
    let [kept, narrowed, removed] = names.map(token);
    let tokens: Tokens = format!("writer {kept}\nreader {narrowed}\nreader {removed}")
        .parse()
        .unwrap();
    let service = service(Access::Tokens(tokens.clone())).await;
    let mut streams = Vec::new();
    for headers in names.map(bearer) {
        let one = "/v1/live/app.show?args=%7B%22key%22:%22a%22%7D";
        let mut one = Events::open(&service, "GET", one, &headers, "").await;
        let mut list = Events::of_list(&service, &headers, json!([showing("a")])).await;
        for live in [&mut one, &mut list] {
            assert_eq!(live.next().await.unwrap()["outcome"], "aborted");
        }
        streams.push([
            one,
            list,
            Events::open(&service, "GET", "/v1/watch?prefix=a", &headers, "").await,
        ]);
    }
    tokens.replace(&format!("writer {kept}\nreader {narrowed} n keys=b").parse().unwrap());
    assert_eq!(
        service.asked("PUT", "/v1/kv/a", &bearer("kept"), b"news").await.status,
        200
    );
    for (of_token, status) in streams.iter_mut().zip([None, Some(503), Some(401)]) {
        for stream in of_token {
            let event = stream.next().await.unwrap();
            assert_eq!(event["status"].as_u64(), status, "{event}");
            match status {
                None => assert!(event.to_string().contains("news"), "{event}"),
                Some(_) => assert_eq!(stream.next().await, None),
            }
        }
    }
    for (name, status) in names.into_iter().zip([200, 403, 401]) {
        assert_eq!(
            service.asked("GET", "/v1/kv/a", &bearer(name), b"").await.status,
            status
        );
    }
}

/// The token `app` is for functions only. Its prefix `pl` is also one of the built-in thunks.
async fn service_with_a_secret() -> Service {
    let tokens = format!(
        "writer {}\nwriter {} app functions=app. functions=pl",
        token("all"),
        token("app")
    );
    let service = service(Access::Tokens(tokens.parse().unwrap())).await;
    service
        .asked("PUT", "/v1/kv/secret", &bearer("all"), SECRET.as_bytes())
        .await;
    service
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_for_functions_reaches_nothing_else() {
    let (service, app) = (service_with_a_secret().await, bearer("app"));
    let (get, call) = (
        r#"{"operations":[{"get":{"key":"secret"}}]}"#,
        r#"{"id":1,"key":"secret"}"#,
    );
    for (method, path, body) in [
        ("GET", "/v1/kv/secret", ""),
        ("PUT", "/v1/kv/secret", "x"),
        ("DELETE", "/v1/kv/secret", ""),
        ("GET", "/v1/scan", ""),
        ("GET", "/v1/scan?table=people", ""),
        ("GET", "/v1/watch", ""),
        ("POST", "/v1/txn", get),
        ("POST", "/v1/dry-run/txn", get),
        ("POST", "/v1/dry-run/call/app.join", call),
        ("POST", "/v1/call/plimsoll.get", r#"{"keys":["secret"]}"#),
        ("POST", "/v1/call/plimsoll.get@1", r#"{"keys":["secret"]}"#),
        ("GET", "/v1/query/private", ""),
        ("GET", "/v1/live/private", ""),
    ] {
        let answer = service.asked(method, path, &app, body.as_bytes()).await;
        let is_told = answer.text().contains("functions that begin with app. or pl");
        assert!(answer.status == 403 && is_told, "{path}: {}", answer.text());
    }
    let batch = format!(
        r#"{{"transactions":[{get},{{"call":"plimsoll.get","arguments":{{"keys":["secret"]}}}},{{"call":"app.join","arguments":{call}}}]}}"#
    );
    let results = &service.asked("POST", "/v1/batch", &app, batch.as_bytes()).await.json()["results"];
    assert_eq!(json!([0, 1, 2].map(|n| &results[n]["status"])), json!([403, 403, 200]));
    let mut events = Events::of_list(&service, &app, json!([showing("secret"), { "query": "private" }])).await;
    let events = events.several(2).await;
    assert_eq!(
        (&events[0]["output"], &events[1]["status"]),
        (&json!(SECRET), &json!(403))
    );

    let listed = service.asked("GET", "/v1/thunks", &app, b"").await.json();
    assert_eq!(
        listed,
        json!({ "thunks": ["app.join@1"], "queries": ["app.show", "app.stumble"] })
    );
    let described = service.asked("GET", "/v1/openapi.json", &app, b"").await;
    assert!(described.text().contains("/query/app.show") && !described.text().contains("/query/private"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_for_functions_sees_their_refusals_and_of_other_aborts_only_the_kind() {
    let service = service_with_a_secret().await;
    let ask = async |name: &str, method: &str, path: &str, body: Json| {
        let body = body.to_string();
        service.asked(method, path, &bearer(name), body.as_bytes()).await.json()
    };
    let join = async |name, id: u64, key| ask(name, "POST", "/v1/call/app.join", json!({ "id": id, "key": key })).await;
    assert_eq!(join("app", 1, "secret").await["outcome"], "committed");
    assert_eq!(join("app", 2, "absent").await["reason"], "no absent");
    assert!(join("all", 2, "secret").await["detail"].is_object());

    let taken = join("app", 2, "secret").await;
    assert_eq!((&taken["kind"], &taken["detail"]), (&json!("taken"), &Json::Null));
    for name in ["all", "app"] {
        let called = join(name, 0, "secret").await;
        let path = format!("/v1/transactions/{}", called["id"].as_str().unwrap());
        let batch = json!({ "transactions": [{ "call": "app.join", "arguments": { "id": 0, "key": "secret" } }] });
        let mut list = Events::of_list(&service, &bearer(name), json!([{ "query": "app.stumble" }])).await;
        let mut one = Events::open(&service, "GET", "/v1/live/app.stumble", &bearer(name), "").await;
        for (kind, abort) in [
            ("panicked", called),
            (
                "panicked",
                ask(name, "POST", &format!("{path}/resolve"), json!({})).await,
            ),
            ("panicked", ask(name, "GET", &path, json!({})).await),
            (
                "panicked",
                ask(name, "POST", "/v1/batch", batch).await["results"][0].take(),
            ),
            ("malformed", ask(name, "GET", "/v1/query/app.stumble", json!({})).await),
            ("malformed", list.next().await.unwrap()),
            ("malformed", one.next().await.unwrap()),
        ] {
            assert_eq!(abort["outcome"], "aborted", "{abort}");
            assert_eq!(abort.to_string().contains(SECRET), name == "all", "{abort}");
            assert_eq!(abort["kind"].as_str(), (name == "app").then_some(kind), "{abort}");
        }
    }
}
