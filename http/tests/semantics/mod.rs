//! What HTTP itself promises: conditions, errors, origins. And dry runs, reverse scans and tables.

use plimsoll::prelude::{Row, Table, thunk};
use plimsoll_http::{Api, Origin};

use super::*;

impl Answer {
    fn header(&self, name: &str) -> Option<&str> {
        let mut lines = self.head.lines();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    #[track_caller]
    fn assert_error(&self, status: u16, told: &str) {
        let reason = self.json()["reason"].as_str().unwrap().to_owned();
        assert!(
            self.status == status && reason.contains(told),
            "{} {reason}",
            self.status
        );
        assert_eq!(self.header("content-type"), Some("application/json"));
    }
}

impl Service {
    /// The response to exactly these bytes.
    async fn raw(&self, request: &[u8]) -> Answer {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(request).await.unwrap();
        Answer::of(stream).await
    }

    /// The keys of all pages of a scan, and the number of pages.
    async fn scanned(&self, query: &str) -> (Vec<Value>, usize) {
        let (mut keys, mut pages, mut cursor) = (Vec::new(), 0, String::new());
        loop {
            let page = self.get(&format!("/v1/scan?{query}{cursor}")).await.json();
            let entries = page["entries"].as_array().unwrap();
            keys.extend(entries.iter().map(|entry| entry["key"].clone()));
            pages += 1;
            match (page["next"].as_str(), page["at"].as_str().unwrap()) {
                (Some(next), at) => cursor = format!("&after={next}&mode=at:{at}"),
                (None, _) => return (keys, pages),
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conditional_write_takes_effect_only_if_its_condition_holds() {
    let service = Service::new(Access::Open).await;
    let ask = async |method: &str, header: &str, body: &str| {
        let header = format!("{header}\r\n");
        service.asked(method, "/v1/kv/lock", &header, body.as_bytes()).await
    };
    ask("PUT", "If-Match: *", "eve")
        .await
        .assert_error(412, "found nothing");
    let once = format!("If-None-Match: *\r\nIdempotency-Key: {}", Plimsoll::new_id());
    let created = ask("PUT", &once, "ann").await;
    let first = created.header("etag").unwrap();
    assert_eq!(ask("PUT", &once, "ann").await.header("etag"), Some(first), "a retry");
    let taken = ask("PUT", "If-None-Match: *", "bob").await;
    assert_eq!((taken.status, &taken.json()["outcome"]), (412, &json!("aborted")));
    let got = service.get("/v1/kv/lock").await;
    assert_eq!((got.text(), got.header("etag")), ("ann", Some(first)));

    for tags in [first, "*", &format!("\"other\", W/{first}")] {
        let same = ask("GET", &format!("If-None-Match: {tags}"), "").await;
        assert_eq!((same.status, same.text(), same.header("etag")), (304, "", Some(first)));
    }
    // The same bytes are written again, and yet this is another version.
    let replaced = ask("PUT", &format!("If-Match: {first}"), "ann").await;
    let second = replaced.header("etag").unwrap();
    assert_eq!(ask("GET", &format!("If-None-Match: {first}"), "").await.text(), "ann");
    assert_eq!(
        ask("GET", &format!("If-Match: {first}, {second}"), "").await.status,
        200
    );
    for method in ["GET", "PUT", "DELETE"] {
        for tag in [first, &format!("W/{second}"), "\"other\""] {
            assert_eq!(
                ask(method, &format!("If-Match: {tag}"), "").await.status,
                412,
                "{method} {tag}"
            );
        }
    }
    for (header, told) in [
        (format!("If-Match: {}", second.trim_matches('"')), "in double quotes"),
        (format!("If-Match: {first}, {second}"), "a single ETag"),
        (format!("If-None-Match: {first}"), "only `*`"),
    ] {
        ask("PUT", &header, "bob").await.assert_error(400, told);
    }
    let body = br#"{"operations": [{"delete": {"key": "lock"}}]}"#;
    let several = service.asked("POST", "/v1/txn", "If-None-Match: *\r\n", body).await;
    several.assert_error(400, "use an `expect` operation");
    let removed = ask("DELETE", &format!("If-Match: {second}"), "").await;
    assert_eq!(removed.json()["removed"], true);
    assert_eq!(ask("DELETE", "If-None-Match: *", "").await.json()["removed"], false);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_counts_with_or_without_quotes_and_an_expired_one_has_an_unknown_outcome() {
    let service = Service::new(Access::Open).await;
    let greet = async |id: &str| {
        let header = format!("Idempotency-Key: {id}\r\n");
        service
            .asked("POST", "/v1/call/greet", &header, br#"{"name": "ann"}"#)
            .await
    };
    let id = Plimsoll::new_id().to_string();
    for written in [format!("\"{id}\""), id.clone()] {
        let json = greet(&written).await.json();
        assert_eq!((&json["id"], &json["output"][1]), (&json!(id), &json!(1)));
    }
    greet(&format!("\"{id}")).await.assert_error(400, "UUIDv7");

    let old = "018f0000-0000-7000-8000-000000000000";
    let header = format!("Idempotency-Key: {old}\r\nIf-None-Match: *\r\n");
    for answer in [greet(old).await, service.asked("PUT", "/v1/kv/a", &header, b"").await] {
        answer.assert_error(504, "may have taken effect");
        let json = answer.json();
        assert_eq!(
            json!([json["outcome"], json["id"], json["expired"]]),
            json!(["unknown", old, true])
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_error_is_json_that_names_the_cause() {
    let service = Service::new(Access::Open).await;
    let large = vec![0; 7_000_000];
    for (method, path, body, status, told) in [
        ("PUT", "/v1/kv/a", &large[..], 413, "larger than the limit"),
        ("PUT", "/v1/kv/%fe", b"x", 400, "hex=true"),
        ("PUT", "/v1/kv/", b"x", 404, "has no key"),
        ("GET", "/v1/scan?prefix=%fe", b"", 400, "hex=true"),
        ("GET", "/v1/transactions/%fe", b"", 400, "not UTF-8"),
        ("POST", "/v1/txn", b"\xff", 400, "JSON in UTF-8"),
        ("POST", "/v1/call/greet", b"\xff", 400, "JSON in UTF-8"),
        ("POST", "/v1/kv/a", b"", 405, "does not support"),
        ("GET", "/v2", b"", 404, "no such path"),
    ] {
        service.asked(method, path, "", body).await.assert_error(status, told);
    }
    let chunked = "PUT /v1/kv/a HTTP/1.1\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n";
    let chunk = |bytes: usize| format!("{chunked}{bytes:x}\r\n{}\r\n0\r\n\r\n", "x".repeat(bytes));
    for (request, status, told) in [
        ("hello\r\n\r\n".to_owned(), 400, "not a valid HTTP/1.1 request"),
        (
            "PUT /v1/kv/a HTTP/1.1\r\nContent-Length: x\r\n\r\n".to_owned(),
            400,
            "content-length",
        ),
        (
            format!("GET / HTTP/1.1\r\nA: {}\r\n\r\n", "a".repeat(200_000)),
            431,
            "65536 bytes",
        ),
        (format!("{chunked}zz\r\n"), 400, "cannot read the body"),
        (chunk(7_000_000), 413, "larger than the limit"),
    ] {
        service.raw(request.as_bytes()).await.assert_error(status, told);
    }
    assert_eq!(service.raw(chunk(100_000).as_bytes()).await.status, 200);
    assert_eq!(service.get("/v1/kv/a").await.body.len(), 100_000);
    let head = service.asked("HEAD", "/v1/kv/a", "", b"").await;
    assert_eq!((head.header("content-length"), head.text()), (Some("100000"), ""));

    // The errors of requests, and then that of the parser, on one connection.
    let several = service
        .raw(b"GET /v2 HTTP/1.1\r\n\r\nGET /v3 HTTP/1.1\r\n\r\nhello\r\n\r\n")
        .await;
    let parts = ["path: /v2", "path: /v3", "not a valid HTTP/1.1 request"];
    assert!(
        parts.iter().all(|part| several.text().contains(part)),
        "{}",
        several.text()
    );

    let guarded = Service::new(Access::Tokens("reader 0123456789abcdef".parse().unwrap())).await;
    let unknown = guarded.asked("PUT", "/v1/kv/a", "", &large).await;
    unknown.assert_error(401, "missing or unknown token");
    assert_eq!(unknown.header("www-authenticate"), Some("Bearer"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_of_any_bytes_has_a_url() {
    let service = Service::new(Access::Open).await;
    for key in [&b""[..], b".", b"..", b"a/../b", b"\xfe\0/"] {
        let path = format!("/v1/kv/{}?hex=true", plimsoll::key::Value::new(key).hex());
        assert_eq!(service.asked("PUT", &path, "", key).await.status, 200);
        let stored = service.database.get(plimsoll::key::Key::new(key)).await.unwrap();
        assert_eq!(stored.unwrap().as_bytes(), key);
        assert_eq!(service.get(&path).await.body, key);
        assert_eq!(service.asked("DELETE", &path, "", b"").await.json()["removed"], true);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_pages_of_listed_origins_and_of_the_node_itself_write() {
    let (listed, local, foreign) = (
        "https://shop.example",
        "http://localhost:3000",
        "https://shop.example.org",
    );
    let token = "0123456789abcdef";
    let tokens = Access::Tokens(format!("writer {token}").parse().unwrap());
    for access in [Access::Open, Access::Machine, tokens] {
        let is_machine = matches!(access, Access::Machine);
        let database = crate::shape::builder().open().await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let api = Api::new(database.clone()).allow_origins([listed.parse().unwrap()]);
        tokio::spawn(async move { api.serve(listener, None, api.router(access)).await });
        let service = Service { address, database };
        let ask = async |line: &str, origin: &str, headers: &str, body: &str| {
            let request = format!(
                "{line} HTTP/1.1\r\nHost: {address}\r\nOrigin: {origin}\r\nConnection: close\r\n\
                 Content-Length: {}\r\n{headers}\r\n{body}",
                body.len()
            );
            service.raw(request.as_bytes()).await
        };
        let bearer = format!("Authorization: Bearer {token}\r\n");
        let add = r#"{"operations": [{"add": {"key": "n", "number": 1}}]}"#;
        for origin in [local, foreign, "null"] {
            for line in ["POST /v1/txn", "PUT /v1/kv/n", "DELETE /v1/kv/n"] {
                ask(line, origin, &bearer, add)
                    .await
                    .assert_error(403, "--http-origins");
            }
        }
        let own = format!("http://{address}");
        let other_scheme = format!("{bearer}Sec-Fetch-Site: cross-site\r\n");
        assert_eq!(ask("POST /v1/txn", &own, &other_scheme, add).await.status, 403);
        assert_eq!(
            ask("POST /v1/txn", &own, &bearer, add).await.json()["output"],
            json!([1])
        );
        assert_eq!(
            ask("POST /v1/txn", listed, &bearer, add).await.json()["output"],
            json!([2])
        );

        for (origin, may_read) in [(listed, true), (local, is_machine), (foreign, false)] {
            let preflight = ask("OPTIONS /v1/kv/n", origin, "Access-Control-Request-Method: PUT\r\n", "").await;
            let read = ask("GET /v1/kv/n", origin, &bearer, "").await;
            let missing = ask("GET /v1/kv/none", origin, "", "").await;
            for answer in [&preflight, &read, &missing] {
                assert_eq!(answer.header("access-control-allow-origin"), may_read.then_some(origin));
                assert_eq!(answer.header("vary"), Some("origin"));
            }
            let allowed = preflight.header("access-control-allow-headers").unwrap();
            assert!(
                preflight.status == 200 && allowed.contains("idempotency-key"),
                "{}",
                preflight.head
            );
            assert!(read.header("access-control-expose-headers").unwrap().contains("etag"));
        }
    }
}

#[test]
fn an_origin_is_brought_into_the_form_that_browsers_send() {
    for (text, sent) in [
        (" HTTPS://Shop.Example:443/", "https://shop.example"),
        ("http://[::1]:3000", "http://[::1]:3000"),
        ("http://a:443", "http://a:443"),
    ] {
        assert_eq!(text.parse::<Origin>().unwrap().to_string(), sent);
    }
    let bare = ["", "*", "null", "shop.example", "localhost:3000"];
    let more = [
        "https://*.example",
        "http://a/b",
        "http://u@a",
        "http://a:x",
        "http://a?b",
    ];
    for text in bare.into_iter().chain(more) {
        assert!(text.parse::<Origin>().is_err(), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_runs_in_either_direction_in_pages_that_are_cut_by_bytes() {
    let service = Service::new(Access::Open).await;
    let mut keys: Vec<Value> = (1..=5).map(|number| json!(format!("k/{number}"))).collect();
    for key in ["j", "k/1", "k/2", "k/3", "k/4", "k/5", "l"] {
        service
            .asked("PUT", &format!("/v1/kv/{key}"), "", &vec![b'x'; 750_000])
            .await;
    }
    assert_eq!(service.scanned("prefix=k/&limit=1000").await, (keys.clone(), 2));
    keys.reverse();
    assert_eq!(service.scanned("prefix=k/&reverse=true").await, (keys.clone(), 2));
    let some = service.scanned("from=k/2&to=k/5&reverse=true&limit=2").await;
    assert_eq!(some, (keys[1..4].to_vec(), 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_shows_what_would_happen_and_changes_nothing() {
    let service = Service::new(Access::Open).await;
    let before = service.get("/v1/scan").await.json()["at"].as_str().unwrap().to_owned();
    let ann = json!({ "name": "ann" });
    service.post("/v1/call/greet", &ann).await;
    for _ in 0..2 {
        let run = service.post("/v1/dry-run/call/greet", &ann).await.json();
        assert_eq!(
            json!([
                run["outcome"],
                run["output"],
                run["writes"][0]["key"],
                run["writes_omitted"]
            ]),
            json!(["would commit", ["hello ann", 2], "ann", 0])
        );
        assert!(run["cost"].as_u64() > Some(0), "{run}");
    }
    let past = format!("/v1/dry-run/call/greet?mode=at:{before}");
    assert_eq!(service.post(&past, &ann).await.json()["output"][1], 1);
    let refused = service.post("/v1/dry-run/call/greet", &json!({ "name": "" })).await;
    let json = refused.json();
    assert_eq!(
        json!([refused.status, json["outcome"], json["reason"], json["writes"]]),
        json!([200, "would abort", "somebody has a name", []])
    );
    service
        .post("/v1/dry-run/call/meet", &ann)
        .await
        .assert_error(404, "not registered");

    let steps = json!({ "operations": [{ "delete": { "key": "ann" } }, { "put": { "key": "b", "value": "1" } }] });
    let run = service.post("/v1/dry-run/txn", &steps).await.json();
    assert_eq!(
        run["writes"],
        json!([{ "key": "ann", "value": null }, { "key": "b", "value": "1" }])
    );
    service
        .post("/v1/txn?dry_run=true", &steps)
        .await
        .assert_error(400, "/v1/dry-run/txn");
    assert_eq!(service.scanned("").await.0, ["ann"]);

    // Each of these bytes takes six characters.
    let put = |key: &str, bytes| json!({ "put": { "key": key, "value": "\u{1}".repeat(bytes) } });
    let large = json!({ "operations": [put("a", 360_000), put("b", 1)] });
    assert_eq!(
        service.post("/v1/dry-run/txn", &large).await.json()["writes_omitted"],
        1
    );

    let tokens = "reader 0123456789abcdef shop keys=a".parse().unwrap();
    let scoped = Service::of(service.database.clone(), Access::Tokens(tokens)).await;
    for (name, status) in [("ann", 200), ("bob", 403)] {
        let (header, body) = (
            "Authorization: Bearer 0123456789abcdef\r\n",
            json!({ "name": name }).to_string(),
        );
        let run = scoped
            .asked("POST", "/v1/dry-run/call/greet", header, body.as_bytes())
            .await;
        assert_eq!(run.status, status, "{}", run.text());
    }
}

#[derive(Serialize, Deserialize, Row)]
#[row(table = "orders", key = (customer, number))]
struct Order {
    customer: String,
    number: i32,
    city: String,
}

const CODES: Table<String, String> = Table::new("codes");

#[thunk]
fn place(tx: &mut Evaluation<'_>, number: i32) -> Result<(), Abort> {
    // With its length, this takes eight bytes, like a number.
    CODES.put(tx, "a", &"1234567".to_owned())?;
    let (customer, city) = ("ann".into(), "Rome".into());
    Order { customer, number, city }.save(tx)
}

async fn with_orders() -> Service {
    let builder = crate::shape::builder()
        .thunk::<Place>()
        .table(Order::TABLE)
        .table(CODES);
    let database = builder.open().await.unwrap();
    for number in [-7, 3] {
        database.submit(&place(number)).await.unwrap();
    }
    Service::of(database, Access::Open).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_of_a_table_are_read_scanned_and_watched_with_their_types() {
    let service = with_orders().await;
    let value = |number: i32| json!({ "customer": "ann", "number": number, "city": "Rome" });
    let got = service.get("/v1/kv/%5B%22ann%22,-7%5D?table=orders").await;
    assert_eq!(
        got.json(),
        json!({ "table": "orders", "key": ["ann", -7], "value": value(-7) })
    );
    assert_eq!(got.header("content-type"), Some("application/json"));
    assert_eq!(service.get("/v1/kv/a?table=codes").await.json()["value"], "1234567");
    for (path, status, told) in [
        ("/v1/kv/%5B%22ann%22,8%5D?table=orders", 404, "there is nothing at"),
        ("/v1/kv/7?table=orders", 400, "not a key of type (String, i32)"),
        ("/v1/kv/7?table=nothing", 400, "is not known"),
        (
            "/v1/scan?table=orders&prefix=%5B%22ann%22,0.5%5D",
            400,
            "does not begin a key",
        ),
    ] {
        service.get(path).await.assert_error(status, told);
    }
    let (keys, _) = service.scanned("table=orders&limit=1&reverse=true").await;
    assert_eq!(keys, [json!(["ann", 3]), json!(["ann", -7])]);
    let page = service.get("/v1/scan?table=orders").await.json();
    assert_eq!(page["entries"][1]["value"], value(3));

    let mut lines = BufReader::new(service.sent("GET", "/v1/watch?table=orders", "", b"").await).lines();
    while !lines.next_line().await.unwrap().unwrap().is_empty() {}
    let mut change = async || loop {
        if let Some(data) = lines.next_line().await.unwrap().unwrap().strip_prefix("data:") {
            let change = &serde_json::from_str::<Value>(data).unwrap()["changes"][0];
            break json!([change["key"], change["value"]]);
        }
    };
    let (stored, _) = service.scanned("prefix=orders").await;
    let delete = json!({ "operations": [{ "delete": { "key": stored[0] } }] });
    assert_eq!(service.post("/v1/txn", &delete).await.status, 200);
    assert_eq!(change().await, json!([["ann", -7], null]));
    service.database.submit(&place(9)).await.unwrap();
    assert_eq!(change().await, json!([["ann", 9], value(9)]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_variant_in_a_key_is_found_by_the_name_that_rows_show() {
    #[derive(plimsoll::table::TableKey)]
    enum State {
        OnHold,
    }
    const COUNTS: Table<State, u8> = Table::new("counts");
    let database = crate::shape::builder().table(COUNTS).open().await.unwrap();
    database
        .submit(&COUNTS.putting(&State::OnHold, &3).unwrap())
        .await
        .unwrap();
    let service = Service::of(database, Access::Open).await;
    assert_eq!(service.get("/v1/kv/on_hold?table=counts").await.json()["value"], 3);
    let unknown = service.get("/v1/kv/closed?table=counts").await;
    unknown.assert_error(400, "none of the variants OnHold");
}

#[tokio::test(flavor = "multi_thread")]
async fn add_refuses_a_typed_row_and_text_of_any_length() {
    let service = with_orders().await;
    let add = async |key: &Value| {
        let body = json!({ "operations": [{ "add": { "key": key, "number": 1 } }] });
        service.post("/v1/txn", &body).await
    };
    let (codes, _) = service.scanned("prefix=codes").await;
    add(&codes[0]).await.assert_error(409, "bytes");
    service.asked("PUT", "/v1/kv/text", "", b"1234").await;
    add(&json!("text")).await.assert_error(409, "bytes");
    service.asked("PUT", "/v1/kv/text", "", b"12345678").await;
    add(&json!("text")).await.assert_error(409, "is text");
    assert_eq!(service.get("/v1/kv/text").await.text(), "12345678");
}

super::grouped::also_with_groups!(
    a_conditional_write_takes_effect_only_if_its_condition_holds,
    an_id_counts_with_or_without_quotes_and_an_expired_one_has_an_unknown_outcome,
    every_error_is_json_that_names_the_cause,
    a_key_of_any_bytes_has_a_url,
    a_scan_runs_in_either_direction_in_pages_that_are_cut_by_bytes,
    a_dry_run_shows_what_would_happen_and_changes_nothing,
    add_refuses_a_typed_row_and_text_of_any_length,
);

#[tokio::test(flavor = "multi_thread")]
async fn no_response_may_be_kept_by_a_cache() {
    let service = Service::new(Access::Open).await;
    service.asked("PUT", "/v1/kv/a", "", b"1").await;
    for (path, status) in [
        ("/v1/kv/a", 200),
        ("/v1/kv/absent", 404),
        ("/v1/scan", 200),
        ("/v1/query/none", 404),
        ("/v1/thunks", 200),
        ("/v1/txn", 405),
        ("/livez", 200),
        ("/metrics", 200),
        ("/none", 404),
    ] {
        let answer = service.get(path).await;
        assert_eq!(
            (answer.status, answer.header("cache-control")),
            (status, Some("no-store")),
            "{path}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_graceful_shutdown_with_an_open_watch_ends_with_the_database() {
    let database = crate::shape::builder().open().await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let server = axum::serve(listener, router(database.clone(), Access::Open));
    let server = tokio::spawn(
        server
            .with_graceful_shutdown(async { stopped.await.unwrap() })
            .into_future(),
    );
    let service = Service { address, database };
    let mut watch = service.sent("GET", "/v1/watch", "", b"").await;
    let mut begun = [0; 12];
    watch.read_exact(&mut begun).await.unwrap();
    assert_eq!(&begun, b"HTTP/1.1 200");
    stop.send(()).unwrap();
    service.database.shutdown().await;
    let ended = timeout(Duration::from_secs(30), server).await;
    ended.expect("the watch has ended").unwrap().unwrap();
}
