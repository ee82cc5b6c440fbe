//! Every path over a real connection, against replicas of this process.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

mod arguments;
mod batch;
mod dates;
mod effects;
mod figures;
mod functions;
mod grouped;
mod guards;
mod history;
mod live;
#[allow(dead_code, reason = "each test binary uses a part of it")]
#[path = "../../tests/loopback/mod.rs"]
mod loopback;
mod overview;
mod reads;
mod rows;
mod semantics;
#[path = "../../tests/shape/mod.rs"]
mod shape;

use std::net::SocketAddr;
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::thunk::{Evaluation, Thunk};
use plimsoll::time::Hlc;
use plimsoll::transaction::{Abort, Footprint};
use plimsoll_http::{Access, router, serve};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

/// Counts how often somebody was greeted, and greets nobody without a name.
#[derive(Serialize, Deserialize)]
struct Greet {
    name: String,
}

impl Thunk for Greet {
    const NAME: &'static str = "greet";
    const VERSION: u32 = 2;
    type Output = (String, i64);

    fn footprint(&self) -> Footprint {
        Footprint::new().write(self.name.as_str())
    }

    fn evaluate(&self, evaluation: &mut Evaluation<'_>) -> Result<(String, i64), Abort> {
        if self.name.is_empty() {
            return Err(Abort::Refused("somebody has a name".into()));
        }
        let key = self.name.as_str().into();
        let times = evaluation.get_as::<i64>(&key)?.unwrap_or_default() + 1;
        evaluation.put_as(&key, &times)?;
        Ok((format!("hello {}", self.name), times))
    }
}

struct Service {
    address: SocketAddr,
    database: Plimsoll,
}

struct Answer {
    status: u16,
    head: String,
    body: Vec<u8>,
}

impl Answer {
    async fn of(mut stream: TcpStream) -> Self {
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();
        let end = answer.windows(4).position(|window| window == b"\r\n\r\n").unwrap();
        let head = String::from_utf8(answer[..end].to_vec()).unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        let body = answer[end + 4..].to_vec();
        Self { status, head, body }
    }

    fn json(&self) -> Value {
        let text = String::from_utf8_lossy(&self.body);
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {text}"))
    }

    fn text(&self) -> &str {
        str::from_utf8(&self.body).unwrap()
    }
}

impl Service {
    async fn new(access: Access) -> Self {
        match grouped::open().await {
            Some(database) => Self::of(database, access).await,
            None => Self::of(crate::shape::builder().thunk::<Greet>().open().await.unwrap(), access).await,
        }
    }

    async fn of(database: Plimsoll, access: Access) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, router(database.clone(), access)));
        Self { address, database }
    }

    async fn sent(&self, method: &str, path: &str, headers: &str, body: &[u8]) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        let length = body.len();
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.write_all(body).await.unwrap();
        stream
    }

    async fn asked(&self, method: &str, path: &str, headers: &str, body: &[u8]) -> Answer {
        Answer::of(self.sent(method, path, headers, body).await).await
    }

    async fn get(&self, path: &str) -> Answer {
        self.asked("GET", path, "", b"").await
    }

    async fn post(&self, path: &str, body: &Value) -> Answer {
        self.asked("POST", path, "", body.to_string().as_bytes()).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_is_put_got_and_removed_as_it_is() {
    let service = Service::new(Access::Open).await;
    let bytes = [0, 255, b'\n'];
    let put = service.asked("PUT", "/v1/kv/a/b%20c", "", &bytes).await;
    assert_eq!((put.status, &put.json()["outcome"]), (200, &json!("committed")));
    let got = service.get("/v1/kv/a/b%20c").await;
    assert_eq!((got.status, &got.body[..]), (200, &bytes[..]));
    let timestamp = put.json()["timestamp"].as_str().unwrap().to_owned();
    assert!(
        got.head.contains(&format!("plimsoll-timestamp: {timestamp}")),
        "{}",
        got.head
    );
    assert_eq!(service.get("/v1/kv/612f622063?hex=true").await.body, bytes);

    let removed = service.asked("DELETE", "/v1/kv/a/b%20c", "", b"").await;
    assert_eq!(removed.json()["removed"], json!(true));
    let gone = service.get("/v1/kv/a/b%20c").await;
    assert_eq!(gone.status, 404);
    assert!(gone.json()["reason"].as_str().unwrap().contains("there is nothing at"));

    service.asked("PUT", "/v1/kv/n?number=true", "", b"-5").await;
    assert_eq!(service.get("/v1/kv/n?number=true").await.text(), "-5");
    for (path, told) in [
        ("/v1/kv/a?mode=loose", "expected strict, snapshot"),
        ("/v1/kv/a?mood=strict", "unknown field"),
        ("/v1/kv/a?hex=true", "two digits for each byte"),
        ("/v1/scan?prefix=a&from=b", "either `prefix`"),
        ("/v1/scan?limit=0", "from 1 to 10000"),
        ("/v1/watch?after=yesterday", "is not a valid start position"),
        ("/v1/transactions/7", "expected a UUIDv7"),
    ] {
        let answer = service.get(path).await;
        let reason = answer.json()["reason"].to_string();
        assert!(
            answer.status == 400 && reason.contains(told),
            "{path}: {} {reason}",
            answer.status
        );
    }
    assert_eq!(service.get("/nowhere").await.status, 404);
    assert_eq!(service.asked("PUT", "/v1/scan", "", b"").await.status, 405);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_goes_on_page_by_page_at_one_snapshot() {
    let service = Service::new(Access::Open).await;
    let keys = ["k/1", "k/2", "k/3", "other"];
    let operations: Vec<Value> = keys
        .iter()
        .map(|key| json!({ "put": { "key": key, "value": "v" } }))
        .collect();
    let put = service.post("/v1/txn", &json!({ "operations": operations })).await;
    assert_eq!(put.json()["output"], json!([true, true, true, true]));
    let first = service.get("/v1/scan?prefix=k/&limit=2").await.json();
    let found = |page: &Value| {
        page["entries"]
            .as_array()
            .unwrap()
            .iter()
            .map(|entry| entry["key"].clone())
            .collect::<Vec<_>>()
    };
    assert_eq!(found(&first), ["k/1", "k/2"]);
    service.asked("PUT", "/v1/kv/k/4", "", b"later").await;
    let (at, next) = (first["at"].as_str().unwrap(), first["next"].as_str().unwrap());
    let rest = service
        .get(&format!("/v1/scan?prefix=k/&limit=2&mode=at:{at}&after={next}"))
        .await
        .json();
    assert_eq!((found(&rest), &rest["next"]), (vec![json!("k/3")], &Value::Null));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thunk_is_called_by_its_name_and_takes_effect_once_under_an_id() {
    let service = Service::new(Access::Open).await;
    let thunks = service.get("/v1/thunks").await.json();
    assert!(
        thunks["thunks"].as_array().unwrap().contains(&json!("greet@2")),
        "{thunks}"
    );
    let greeted = service.post("/v1/call/greet", &json!({ "name": "ann" })).await.json();
    assert_eq!(greeted["output"], json!(["hello ann", 1]));

    let id_for = async |call| {
        service
            .post("/v1/ids", &json!({ "call": call, "arguments": { "name": "ann" } }))
            .await
            .json()
    };
    assert!(id_for("greet").await["id"].is_string() && id_for("gret").await.to_string().contains("gret"));
    let id = service.post("/v1/ids", &json!(null)).await.json()["id"]
        .as_str()
        .unwrap()
        .to_owned();
    let header = format!("Idempotency-Key: {id}\r\n");
    let again = async || {
        service
            .asked("POST", "/v1/call/greet@2", &header, br#"{"name": "ann"}"#)
            .await
            .json()
    };
    let (first, second) = (again().await, again().await);
    assert_eq!((&first["output"], &first["id"]), (&json!(["hello ann", 2]), &json!(id)));
    assert_eq!(first, second, "the first outcome is told");
    let known = service.get(&format!("/v1/transactions/{id}")).await.json();
    assert_eq!(
        (&known["outcome"], &known["timestamp"]),
        (&json!("committed"), &first["timestamp"])
    );
    // A slow machine suspends coordinators, which loses traces or leaves them on another node.
    let traced = async {
        loop {
            let called = service.post("/v1/call/greet", &json!({ "name": "bob" })).await.json();
            let id = called["id"].as_str().unwrap().to_owned();
            let trace = service.get(&format!("/v1/transactions/{id}/trace")).await;
            if trace.status != 404 {
                break (id, called, trace.json());
            }
        }
    };
    let (id, called, trace) = tokio::time::timeout(Duration::from_secs(60), traced).await.unwrap();
    assert_eq!(trace["id"], id);
    let issuer = format!("n{}", trace["coordinator"]);
    assert!(
        called["timestamp"].as_str().unwrap().ends_with(&issuer),
        "{called} {trace}"
    );
    assert!(trace["evaluated_ms"].as_f64() >= trace["logged_ms"].as_f64(), "{trace}");
    let never = "0198f0c0-0000-7000-8000-000000000000";
    let lost = service.get(&format!("/v1/transactions/{never}/trace")).await;
    assert_eq!(lost.status, 404);

    let refused = service.post("/v1/call/greet", &json!({ "name": "" })).await;
    assert_eq!(
        (refused.status, refused.json()["reason"].as_str()),
        (409, Some("somebody has a name"))
    );
    for (path, body, status, told) in [
        ("/v1/call/greet", json!({}), 400, "missing field `name`"),
        (
            "/v1/call/greet@1",
            json!({ "name": "x" }),
            404,
            "greet v1 is not registered",
        ),
        (
            "/v1/call/greet@x",
            json!({ "name": "x" }),
            400,
            "is not a valid thunk version",
        ),
        ("/v1/call/meet", json!({ "name": "x" }), 404, "not registered"),
        (
            "/v1/txn",
            json!({ "operations": [{ "move": {} }] }),
            400,
            "unknown variant `move`",
        ),
    ] {
        let answer = service.post(path, &body).await;
        let reason = answer.json()["reason"].to_string();
        assert!(
            answer.status == status && reason.contains(told),
            "{path}: {} {reason}",
            answer.status
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn several_operations_take_effect_as_one_or_not_at_all() {
    let service = Service::new(Access::Open).await;
    let body = json!({ "operations": [
        { "expect": { "key": "a", "value": null } },
        { "put": { "key": "a", "value": "1" } },
        { "add": { "key": "n", "number": 5 } },
        { "add": { "key": "n", "number": -2 } },
        { "get": { "key": "a" } },
        { "delete": { "key": "b" } },
    ] });
    let first = service.post("/v1/txn", &body).await.json();
    assert_eq!(first["output"], json!([true, true, 5, 3, "1", false]), "{first}");
    let second = service.post("/v1/txn", &body).await;
    assert_eq!((second.status, &second.json()["outcome"]), (409, &json!("aborted")));
    assert_eq!(service.get("/v1/kv/n?number=true").await.text(), "3");
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_come_as_events_and_go_on_behind_the_last_one() {
    let service = Service::new(Access::Open).await;
    let events = async |headers: &str| {
        let mut lines = BufReader::new(service.sent("GET", "/v1/watch?prefix=w/", headers, b"").await).lines();
        while !lines.next_line().await.unwrap().expect("the head ends").is_empty() {}
        lines
    };
    let mut first = events("").await;
    let line = async |lines: &mut tokio::io::Lines<BufReader<TcpStream>>, begin: &str| loop {
        let line = lines.next_line().await.unwrap().expect("the stream goes on");
        if let Some(rest) = line.strip_prefix(begin) {
            return rest.trim().to_owned();
        }
    };
    // Where it begins is told at once, so that a client that is cut off before the first change misses nothing.
    let begun = line(&mut first, "id:").await;
    service.asked("PUT", "/v1/kv/w/1", "", b"x").await;
    let id = line(&mut first, "id:").await;
    let data: Value = serde_json::from_str(&line(&mut first, "data:").await).unwrap();
    let mut again = events(&format!("Last-Event-ID: {begun}\r\n")).await;
    let same: Value = serde_json::from_str(&line(&mut again, "data:").await).unwrap();
    assert_eq!(same, data);
    assert_eq!(
        (&data["changes"][0]["key"], &data["changes"][0]["value"]),
        (&json!("w/1"), &json!("x"))
    );
    drop(first);
    service.asked("DELETE", "/v1/kv/w/1", "", b"").await;
    let mut second = events(&format!("Last-Event-ID: {id}\r\n")).await;
    let data: Value = serde_json::from_str(&line(&mut second, "data:").await).unwrap();
    assert_eq!(
        (&data["changes"][0]["key"], &data["changes"][0]["value"]),
        (&json!("w/1"), &Value::Null)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_see_health_status_and_metrics_without_a_token() {
    let tokens = "reader 0123456789abcdef\nwriter fedcba9876543210";
    let service = Service::new(Access::Tokens(tokens.parse().unwrap())).await;
    assert_eq!(service.get("/v1/kv/a").await.status, 401);
    let with = async |method: &str, token: &str| {
        let header = format!("Authorization: Bearer {token}\r\n");
        service.asked(method, "/v1/kv/a", &header, b"1").await.status
    };
    assert_eq!(with("PUT", "0123456789abcdef").await, 403);
    assert_eq!(with("PUT", "fedcba9876543210").await, 200);
    assert_eq!(with("GET", "0123456789abcdef").await, 200);

    assert_eq!(service.get("/livez").await.text(), "alive\n");
    let page = service.get("/").await;
    assert!(page.head.contains("text/html") && page.text().contains("status/cluster"));
    let ready = service.get("/readyz").await;
    assert!(
        ready.status == 200 && ready.text().contains("n1: sound"),
        "{}",
        ready.text()
    );
    let status = service.get("/status").await.json();
    assert_eq!(
        (&status["nodes"][0]["node"], &status["nodes"][0]["state"]),
        (&json!(1), &json!("sound"))
    );
    let slowest = &status["nodes"][0]["slowest"][0];
    assert_eq!(slowest["thunk"], json!("plimsoll.put v1"), "{slowest}");
    assert!(slowest["evaluated_ms"].as_f64() > Some(0.0), "{slowest}");
    assert_eq!(slowest.get("id"), None, "the id would let others ask for the outcome");
    let ahead = format!("/v1/kv/a?mode=at:{}", Hlc::from_unix_millis(1 << 42));
    let header = "Authorization: Bearer 0123456789abcdef\r\n";
    assert_eq!(service.asked("GET", &ahead, header, b"").await.status, 503);
    let metrics = service.get("/metrics").await;
    for line in [
        "# TYPE plimsoll_submitted counter",
        "# HELP plimsoll_evaluated Transactions evaluated here, of all coordinators.",
        "plimsoll_submitted_total{node=\"n1\"} 1",
        "plimsoll_ready{node=\"n1\"} 1.0",
        "plimsoll_transaction_seconds_count{node=\"n1\"} 1",
        "plimsoll_transaction_seconds_bucket{le=\"+Inf\",node=\"n1\"} 1",
        "plimsoll_transaction_stage_seconds_count{node=\"n1\",stage=\"ordered\"} 1",
        "plimsoll_state{node=\"n1\",state=\"sound\"} 1.0",
        "plimsoll_http_request_seconds_count{path=\"/v1/kv/{*key}\",method=\"PUT\",status=\"200\"} 1",
        // Two of them have checked the waiting jobs and actions when the database opened.
        "plimsoll_strict_read_seconds_count{node=\"n1\"} 4",
        "plimsoll_refusals_total{node=\"n1\",cause=\"in_future\"} 1",
        "plimsoll_refusals_total{node=\"n1\",cause=\"overloaded\"} 0",
        "plimsoll_queue{node=\"n1\",queue=\"transactions\"} 0.0",
        "plimsoll_queue_limit{node=\"n1\",queue=\"reads\"} 100000.0",
        "# EOF",
    ] {
        assert!(
            metrics.text().lines().any(|found| found == line),
            "{line}: {}",
            metrics.text()
        );
    }
    let asking = concat!(
        include_str!("../../packaging/grafana.json"),
        include_str!("../../packaging/alerts.yaml")
    );
    let words = asking.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    // A new database in memory has none of these.
    let elsewhere = [
        "backup",
        "build_active",
        "build_evaluators",
        "certificate",
        "clock",
        "disk_free",
        "feed",
        "table",
    ];
    let needs_groups = |word: &str| word.starts_with("plimsoll_group_") && shape::groups() == 1;
    let is_here = |word: &&str| !needs_groups(word) && !elsewhere.iter().any(|part| word.contains(part));
    for name in words.filter(|word| word.starts_with("plimsoll_")).filter(is_here) {
        assert!(
            ['{', ' ']
                .iter()
                .any(|next| metrics.text().contains(&format!("\n{name}{next}"))),
            "the dashboard or an alert asks for {name}, which there is not"
        );
    }
    service.database.clone().shutdown().await;
    let ended = service.get("/readyz").await;
    assert!(
        ended.status == 503 && ended.text().contains("n1: it has stopped"),
        "{}",
        ended.text()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_with_a_name_is_counted_and_keeps_to_its_limits() {
    let tokens = "writer 0123456789abcdef shop keys=orders/ keys=n thunks=plimsoll.";
    let service = Service::new(Access::Tokens(tokens.parse().unwrap())).await;
    let header = "Authorization: Bearer 0123456789abcdef\r\n";
    let asked = async |method: &str, path: &str, body: &Value| {
        let answer = service.asked(method, path, header, body.to_string().as_bytes()).await;
        (answer.status, String::from_utf8(answer.body).unwrap())
    };
    let add = |key: &str| json!({ "operations": [{ "add": { "key": key, "number": 1 } }] });
    let greet = json!({ "name": "n" });
    let get = json!({ "keys": ["people/ann"] });
    for (method, path, body, beyond) in [
        ("PUT", "/v1/kv/orders/1", &json!(1), None),
        ("GET", "/v1/kv/orders/1", &json!(null), None),
        ("GET", "/v1/scan?prefix=orders/", &json!(null), None),
        ("POST", "/v1/txn", &add("n"), None),
        ("PUT", "/v1/kv/people/ann", &json!(1), Some("people/ann")),
        ("GET", "/v1/kv/people/ann", &json!(null), Some("people/ann")),
        ("GET", "/v1/scan?prefix=o", &json!(null), Some("all keys of a range")),
        ("GET", "/v1/watch", &json!(null), Some("all keys of a range")),
        ("POST", "/v1/txn", &add("people"), Some("people")),
        ("POST", "/v1/call/plimsoll.get", &get, Some("people/ann")),
        ("POST", "/v1/call/greet", &greet, Some("thunk greet")),
    ] {
        let (status, told) = asked(method, path, body).await;
        match beyond {
            None => assert_eq!(status, 200, "{method} {path}: {told}"),
            Some(what) => assert!(
                status == 403 && told.contains("shop") && told.contains(what),
                "{method} {path}: {status} {told}"
            ),
        }
    }
    let metrics = service.get("/metrics").await;
    for line in [
        "plimsoll_http_client_requests_total{client=\"shop\",status=\"200\"} 4",
        "plimsoll_http_client_requests_total{client=\"shop\",status=\"403\"} 7",
    ] {
        assert!(metrics.text().lines().any(|found| found == line), "{}", metrics.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_see_how_large_each_table_is_on_disk() {
    let folder = tempfile::tempdir().unwrap();
    const ORDERS: plimsoll::table::Table<u8, Vec<u8>> = plimsoll::table::Table::new("orders");
    let builder = crate::shape::builder().folder(folder.path()).table(ORDERS);
    let service = Service::of(builder.open().await.unwrap(), Access::Open).await;
    // A flush comes within some seconds of writes.
    let raw = "/v1/kv/ann@example.org%001";
    // Blocks are compressed, so these bytes have no pattern.
    let states = std::iter::successors(Some(1_u64), |state| Some(state * 48_271 % 0x7FFF_FFFF));
    let noise: Vec<u8> = states.map(|state| state as u8).take(10_000).collect();
    let told = async {
        loop {
            assert_eq!(service.asked("PUT", raw, "", &noise[..9_000]).await.status, 200);
            let row = ORDERS.putting(1, &noise).unwrap();
            service.database.submit(&row).await.unwrap();
            let status = service.get("/status").await.json();
            match status["nodes"][0]["tables"].as_array() {
                Some(tables) if tables.iter().any(|one| !one["table"].is_null()) => break tables.clone(),
                _ => sleep(Duration::from_millis(100)).await,
            }
        }
    };
    let tables = timeout(Duration::from_secs(60), told).await.expect("a flush comes");
    let orders = tables.iter().find(|one| one["table"] == "orders").unwrap();
    assert!(orders["bytes"].as_u64().unwrap() >= 10_000, "{tables:?}");
    for path in ["/metrics", "/status", "/status/cluster"] {
        assert!(!service.get(path).await.text().contains("ann@"), "{path}");
    }
    let metrics = service.get("/metrics").await;
    let name = "plimsoll_table_bytes{node=\"n1\",table=\"orders\"}";
    assert!(metrics.text().contains(name), "{}", metrics.text());
    service.database.shutdown().await;
}

grouped::also_with_groups!(
    a_value_is_put_got_and_removed_as_it_is,
    a_scan_goes_on_page_by_page_at_one_snapshot,
    a_thunk_is_called_by_its_name_and_takes_effect_once_under_an_id,
    several_operations_take_effect_as_one_or_not_at_all,
    changes_come_as_events_and_go_on_behind_the_last_one,
    a_token_with_a_name_is_counted_and_keeps_to_its_limits,
);
