//! Tests of the limits, with clients that are silent, slow or too many.
//!
//! Each test shortens only the timeout that it is about, and makes the others too long to matter.

#![allow(clippy::unwrap_used, reason = "a helper of tests fails the test that calls it")]

use std::net::SocketAddr;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::routing::get;
use futures_util::StreamExt;
use hyper_util::rt::TokioIo;
use plimsoll::Plimsoll;
use plimsoll::key::Value;
use plimsoll::thunk::{Evaluation, Put};
use plimsoll::transaction::Abort;
use serde_json::{Value as Json, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::flight::{Flight, Need};
use crate::limits::Timeouts;
use crate::quota::Quota;
use crate::{Access, Api};

const MIB: usize = 1 << 20;
const SHORT: Duration = Duration::from_millis(100);
const LONG: Duration = Duration::from_secs(3_600);
const NEVER: Timeouts = Timeouts {
    headers: LONG,
    body: LONG,
    response: LONG,
    stalled: LONG,
    idle: LONG,
};

async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(60), future).await.expect("it happens soon")
}

#[plimsoll::prelude::query(name = "show")]
fn show(db: &mut Evaluation<'_>, key: &str) -> Result<Option<Value>, Abort> {
    db.get(&key.into())
}

/// The body of a request for so many subscriptions to a key.
fn list_of(key: &str, count: usize) -> String {
    json!({ "subscriptions": vec![json!({ "query": "show", "arguments": { "key": key } }); count] }).to_string()
}

struct Server {
    api: Api,
    address: SocketAddr,
}

struct Client(BufReader<TcpStream>);

/// Echoes four bytes in another protocol.
async fn upgrade(request: Request) -> StatusCode {
    tokio::spawn(async {
        let mut stream = TokioIo::new(hyper::upgrade::on(request).await.unwrap());
        let word = stream.read_u32().await.unwrap();
        stream.write_u32(word).await.unwrap();
    });
    StatusCode::SWITCHING_PROTOCOLS
}

impl Server {
    /// A server with 8 MiB for bodies, 40 subscriptions, and with two routes of an application.
    async fn new(connections_max: usize, timeouts: Timeouts) -> Self {
        let database = Plimsoll::builder().in_memory().query::<Show>().open().await.unwrap();
        let mut api = Api::limited(database, connections_max, timeouts);
        api.flight = Flight::new(8 * MIB, timeouts.stalled);
        api.subscriptions = Quota::new(40);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, serving) = (listener.local_addr().unwrap(), api.clone());
        let endless = async || Body::from_stream(futures_util::stream::repeat(Ok::<_, String>(&[0u8; 4096][..])));
        let router = api.router(Access::Open);
        let router = router.route("/endless", get(endless)).route("/upgrade", get(upgrade));
        tokio::spawn(async move { serving.serve(listener, None, router).await });
        Self { api, address }
    }

    async fn sent(&self, text: &str) -> Client {
        let mut client = Client(BufReader::new(TcpStream::connect(self.address).await.unwrap()));
        client.send(text).await;
        client
    }

    async fn get(&self, path: &str) -> (u16, String) {
        self.sent(&format!("GET {path} HTTP/1.1\r\n\r\n"))
            .await
            .response()
            .await
    }

    /// Announces a body. The status is 100 if the server is waiting for it.
    async fn announce(&self, bytes: usize) -> (u16, Client) {
        let head = format!("PUT /v1/kv/a HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: {bytes}\r\n\r\n");
        let mut client = self.sent(&head).await;
        (client.response().await.0, client)
    }

    async fn put(&self, key: &str, value: String) {
        let entries = vec![(key.into(), value.as_str().into())];
        self.api.database.submit(&Put { entries }).await.unwrap();
    }
}

impl Client {
    async fn send(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.unwrap();
    }

    async fn line(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(soon(self.0.read_line(&mut line)).await.unwrap(), 0, "it was closed");
        line.trim_end().to_owned()
    }

    /// The status, and the body if it has a length.
    async fn response(&mut self) -> (u16, String) {
        let (status, mut length) = (self.line().await[9..12].parse().unwrap(), 0);
        while let Some((name, value)) = self.line().await.split_once(": ") {
            if name == "content-length" {
                length = value.parse().unwrap();
            }
        }
        let mut body = vec![0; length];
        soon(self.0.read_exact(&mut body)).await.unwrap();
        (status, String::from_utf8(body).unwrap())
    }

    /// Waits until the server closes the connection. Returns how many bytes came before.
    async fn closed(&mut self) -> usize {
        let mut rest = Vec::new();
        drop(soon(self.0.read_to_end(&mut rest)).await);
        rest.len()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_without_complete_headers_is_closed() {
    let headers = 10 * SHORT;
    let server = Server::new(8, Timeouts { headers, ..NEVER }).await;
    let mut kept = server.sent("GET /livez HTTP/1.1\r\n\r\n").await;
    assert_eq!(kept.response().await.0, 200);
    assert_eq!(server.sent("").await.closed().await, 0);
    // An idle connection has outlasted that timeout, which begins again with its next request.
    kept.send("GET /livez HTTP/1.1\r\n\r\n").await;
    assert_eq!(kept.response().await.0, 200);
    kept.send("GET /livez HTTP/1.1\r\n").await;
    let (status, body) = kept.response().await;
    assert!(
        status == 408 && body.contains(r#""reason":"the request's headers"#),
        "{body}"
    );
    kept.closed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_connection_is_closed_and_a_quiet_watch_is_not() {
    let server = Server::new(8, Timeouts { idle: SHORT, ..NEVER }).await;
    let mut watch = server.sent("GET /v1/watch?prefix=a HTTP/1.1\r\n\r\n").await;
    assert_eq!(watch.response().await.0, 200);
    let mut idle = server.sent("GET /livez HTTP/1.1\r\n\r\n").await;
    assert_eq!((idle.response().await.0, idle.closed().await), (200, 0));
    server.put("a", "still there".into()).await;
    while !watch.line().await.contains("still there") {}
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_that_trickles_times_out_and_frees_its_memory() {
    let server = Server::new(8, Timeouts { body: SHORT, ..NEVER }).await;
    for bytes in [4_000, 3 * MIB] {
        let (_, mut client) = server.announce(bytes).await;
        let mut sent = 0;
        while timeout(SHORT / 4, client.0.fill_buf()).await.is_err() {
            client.send("x").await;
            sent += 1;
            assert!(sent < 2_000, "single bytes keep the request alive");
        }
        assert_eq!(client.response().await.0, 408);
        client.closed().await;
    }
    assert!(server.api.flight.check(6 * MIB).is_ok());
    assert_eq!(server.get("/v1/kv/a").await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_stops_reading_loses_its_connection() {
    let response = SHORT;
    // It takes the only request that may be in progress, so data is refused until it is gone.
    let server = Server::new(2, Timeouts { response, ..NEVER }).await;
    let mut client = server.sent("GET /endless HTTP/1.1\r\n\r\n").await;
    assert_eq!(client.response().await.0, 200);
    soon(async {
        while server.get("/v1/kv/a").await.0 == 503 {
            sleep(SHORT / 4).await;
        }
    })
    .await;
    client.closed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_server_answers_health_checks_and_refuses_data_at_once() {
    let server = Server::new(8, NEVER).await;
    let mut uploads = Vec::new();
    for _ in 0..6 {
        let (status, client) = server.announce(1).await;
        assert_eq!(status, 100);
        uploads.push(client);
    }
    let mut silent = Vec::new();
    for number in 0..40 {
        silent.push(server.sent(["", "GET /livez HTTP/1.1\r\n"][number % 2]).await);
    }
    for path in ["/livez", "/readyz", "/metrics"] {
        assert_eq!(server.get(path).await.0, 200, "{path}");
    }
    let (status, body) = server.get("/v1/kv/a").await;
    assert!(status == 503 && body.contains("6 requests and watches"), "{body}");
    for client in &mut silent[..38] {
        client.closed().await;
    }
    // No request in progress was closed for a newcomer.
    for client in &mut uploads {
        client.send("x").await;
        assert_eq!(client.response().await.0, 200);
    }
    assert_eq!(server.get("/v1/kv/a").await, (200, "x".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_that_does_not_fit_is_refused_at_once_and_smaller_ones_pass() {
    let server = Server::new(64, NEVER).await;
    server.put("large", "x".repeat(MIB)).await;
    let (status, _upload) = server.announce(3 * MIB).await;
    assert_eq!(status, 100);
    assert_eq!(server.announce(MIB).await.0, 503);
    for (path, body) in [
        ("/v1/kv/large", "memory for HTTP bodies"),
        ("/v1/scan?prefix=l", "refused"),
    ] {
        let response = server.get(path).await;
        assert!(response.0 == 503 && response.1.contains(body), "{path}: {}", response.0);
    }
    let mut watch = server.sent("GET /v1/watch?prefix=l HTTP/1.1\r\n\r\n").await;
    assert_eq!(watch.response().await.0, 200);
    server.put("large", "y".repeat(MIB)).await;
    while watch.line().await != "event: end" {}
    assert!(watch.line().await.contains(r#""status":503"#));

    let (_, mut small) = server.announce(100_000).await;
    small.send(&"x".repeat(100_000)).await;
    assert_eq!(small.response().await.0, 200);
    assert_eq!(server.get("/v1/kv/a").await.1.len(), 100_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_ends_early_when_memory_is_short() {
    let server = Server::new(8, NEVER).await;
    for number in 0..10 {
        server.put(&format!("k{number}"), "x".repeat(100_000)).await;
    }
    let page = async || {
        let page: Json = serde_json::from_str(&server.get("/v1/scan?prefix=k").await.1).unwrap();
        (page["entries"].as_array().unwrap().len(), page["next"].is_string())
    };
    let others = server.api.flight.begin();
    others.charge(4 * MIB, Need::Required).unwrap();
    assert_eq!(page().await, (3, true));
    drop(others);
    assert_eq!(page().await, (10, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_transfers_give_up_their_memory_to_a_request_that_needs_it() {
    let stalled = Duration::ZERO;
    let server = Server::new(64, Timeouts { stalled, ..NEVER }).await;
    let (_, mut slow) = server.announce(3 * MIB).await;
    let (status, mut honest) = server.announce(MIB).await;
    assert_eq!(status, 100);
    // Each of these bytes takes six characters in JSON.
    honest.send(&"\u{1}".repeat(MIB)).await;
    assert_eq!(honest.response().await.0, 200);
    slow.send("x").await;
    let (status, body) = slow.response().await;
    assert!(status == 503 && body.contains("the body stalled"), "{body}");

    // A response that nobody takes, without a socket whose buffers could swallow it.
    let request = Request::get("/v1/scan?prefix=a").body(Body::empty()).unwrap();
    let unread = tower::ServiceExt::oneshot(server.api.router(Access::Open), request)
        .await
        .unwrap();
    assert_eq!(unread.status(), 200);
    assert_eq!(server.get("/v1/kv/a").await.1.len(), MIB);
    assert!(axum::body::to_bytes(unread.into_body(), usize::MAX).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_route_of_the_application_can_switch_protocols() {
    let server = Server::new(8, NEVER).await;
    let request = "GET /upgrade HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n";
    let mut client = server.sent(request).await;
    assert_eq!(client.response().await.0, 101);
    client.send("ping").await;
    assert_eq!(client.line().await, "ping");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_for_which_no_memory_is_left_is_fetched_again_under_its_id() {
    let server = Server::new(8, NEVER).await;
    server.put("large", "x".repeat(100_000)).await;
    let body = r#"{"operations":[{"get":{"key":"large"}},{"add":{"key":"n","number":1}}]}"#;
    let head = format!("POST /v1/txn HTTP/1.1\r\nContent-Length: {}\r\n", body.len());
    let mut client = server.sent(&format!("{head}Expect: 100-continue\r\n\r\n")).await;
    assert_eq!(client.response().await.0, 100);
    let unread = server.api.flight.begin();
    unread.charge(17 * MIB, Need::Unconditional).unwrap();
    client.send(body).await;
    let (status, text) = client.response().await;
    assert_eq!(status, 504);

    drop(unread);
    let id = &serde_json::from_str::<Json>(&text).unwrap()["id"];
    client.send(&format!("{head}Idempotency-Key: {id}\r\n\r\n{body}")).await;
    let (status, text) = client.response().await;
    assert!(status == 200 && text.len() > 100_000, "{status}");
    let count = server.api.database.get("n").await.unwrap();
    assert_eq!(count, Some(plimsoll::thunk::Operator::of_number(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_and_subscriptions_have_limits_of_their_own_that_leave_room_for_writes() {
    let server = Server::new(8, NEVER).await;
    let list = list_of("a", 41);
    let head = format!("POST /v1/live HTTP/1.1\r\nContent-Length: {}\r\n\r\n", list.len());
    let mut streams = vec![server.sent(&format!("{head}{list}")).await];
    let refused = loop {
        let line = streams[0].line().await;
        if line.contains(r#""status":503"#) {
            break line;
        }
    };
    assert!(refused.contains("limit of 40 subscriptions") && refused.contains(r#""subscription":40"#));
    for _ in 0..3 {
        let mut watch = server.sent("GET /v1/watch?prefix=a HTTP/1.1\r\n\r\n").await;
        assert_eq!(watch.response().await.0, 200);
        streams.push(watch);
    }
    for path in ["/v1/watch", "/v1/live/show"] {
        let (status, body) = server.get(path).await;
        assert!(status == 503 && body.contains("4 streams"), "{body}");
    }
    let mut write = server.sent("PUT /v1/kv/a HTTP/1.1\r\nContent-Length: 1\r\n\r\nx").await;
    assert_eq!(write.response().await.0, 200);
    let metrics = server.get("/metrics").await.1;
    for line in ["streams 4", "subscriptions 40", r#"refusals_total{limit="streams"} 2"#] {
        assert!(metrics.contains(&format!("plimsoll_http_{line}\n")), "{line}");
    }
    drop(streams);
    soon(async {
        while server.api.connections.streams.0.usage().used + server.api.subscriptions.usage().used > 0 {
            sleep(SHORT / 10).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn results_that_wait_for_a_slow_client_are_charged_and_refused_beyond_their_share() {
    const BYTES: usize = 100_000;
    let server = Server::new(
        8,
        Timeouts {
            stalled: SHORT,
            ..NEVER
        },
    )
    .await;
    server.put("large", "x".repeat(BYTES)).await;
    // Without a socket, whose buffers could swallow the events.
    let request = Request::post("/v1/live")
        .body(Body::from(list_of("large", 30)))
        .unwrap();
    let Ok(response) = tower::ServiceExt::oneshot(server.api.router(Access::Open), request).await;
    let mut chunks = response.into_body().into_data_stream();
    soon(chunks.next()).await.unwrap().unwrap();
    soon(async {
        while server.api.flight.usage().refusals == 0 {
            sleep(SHORT / 10).await;
        }
    })
    .await;
    let used = server.api.flight.usage().used;
    assert!((2 * MIB - 2 * BYTES..=2 * MIB).contains(&used), "{used}");
    assert!(server.api.flight.check(3 * MIB).is_ok(), "a write still fits");

    drop(chunks);
    soon(async {
        while server.api.flight.usage().used + server.api.subscriptions.usage().used > 0 {
            sleep(SHORT / 10).await;
        }
    })
    .await;
}
