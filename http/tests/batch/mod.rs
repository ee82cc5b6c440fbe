//! Several transactions in one request.

use super::*;

impl Service {
    async fn batch(&self, headers: &str, transactions: &Value) -> Vec<Value> {
        let body = json!({ "transactions": transactions }).to_string();
        let answer = self.asked("POST", "/v1/batch", headers, body.as_bytes()).await;
        assert_eq!(answer.status, 200, "{}", answer.text());
        answer.json()["results"].as_array().unwrap().clone()
    }
}

fn add(key: &str) -> Value {
    json!({ "operations": [{ "add": { "key": key, "number": 1 } }] })
}

#[tokio::test(flavor = "multi_thread")]
async fn each_transaction_has_the_result_of_its_own_request_and_an_id_counts_once() {
    let service = Service::new(Access::Open).await;
    let greet = json!({ "call": "greet", "arguments": { "name": "ann" }, "id": Plimsoll::new_id().to_string() });
    let transactions = json!([
        greet,
        add("n"),
        { "call": "greet", "arguments": { "name": "" } },
        { "call": "wave", "arguments": {} },
        { "call": "greet", "arguments": 7 },
        { "call": "greet", "operations": [] },
        { "operations": [], "id": "seven" },
        { "operations": [], "dry_run": true },
        7,
    ]);
    let first = service.batch("", &transactions).await;
    let statuses: Vec<_> = first.iter().map(|result| result["status"].as_u64().unwrap()).collect();
    assert_eq!(statuses, [200, 200, 409, 404, 400, 400, 400, 400, 400], "{first:?}");
    assert_eq!(
        (&first[0]["output"], &first[1]["output"]),
        (&json!(["hello ann", 1]), &json!([1]))
    );
    let again = service.batch("", &transactions).await;
    assert_eq!((&again[0], &again[1]["output"]), (&first[0], &json!([2])));
    assert!(service.batch("", &json!([])).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_is_refused_as_a_whole_has_no_effect() {
    let service = Service::new(Access::Open).await;
    let of = |count| json!({ "transactions": vec![add("n"); count] }).to_string();
    let key = format!("Idempotency-Key: {}\r\n", Plimsoll::new_id());
    for (path, header, body, status, told) in [
        ("/v1/batch", "", of(1_001), 413, "the limit is 1000"),
        ("/v1/batch", key.as_str(), of(1), 400, "an `id`"),
        ("/v1/batch?dry_run=true", "", of(1), 400, "dry run"),
        ("/v1/batch", "", of(1) + "]", 400, "trailing"),
    ] {
        let answer = service.asked("POST", path, header, body.as_bytes()).await;
        assert!(
            answer.status == status && answer.text().contains(told),
            "{}",
            answer.text()
        );
    }
    let results = service.batch("", &json!(vec![add("n"); 1_000])).await;
    let mut sums: Vec<_> = results
        .iter()
        .map(|result| result["output"][0].as_u64().unwrap())
        .collect();
    sums.sort_unstable();
    assert!(sums.into_iter().eq(1..=1_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn outputs_beyond_the_size_of_a_page_are_left_out_and_can_be_fetched() {
    let service = Service::new(Access::Open).await;
    let value = "x".repeat(800_000);
    assert_eq!(
        service.asked("PUT", "/v1/kv/large", "", value.as_bytes()).await.status,
        200
    );
    let get = json!({ "operations": [{ "get": { "key": "large" } }] });
    let results = service.batch("", &json!(vec![get.clone(); 4])).await;
    assert!(results.iter().all(|result| result["outcome"] == "committed"));
    let without: Vec<_> = results.iter().filter(|result| result["output"].is_null()).collect();
    assert_eq!(without.len(), 2);
    let again = json!([{ "id": without[0]["id"], "operations": get["operations"] }]);
    let again = service.batch("", &again).await.remove(0);
    assert!(again["timestamp"] == without[0]["timestamp"] && again["output"][0] == value);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_keeps_to_its_role_and_its_limits_in_a_batch() {
    let tokens = "writer 0123456789abcdef shop keys=orders/\nreader fedcba9876543210";
    let service = Service::new(Access::Tokens(tokens.parse().unwrap())).await;
    let both = json!([add("orders/count"), add("people/count")]);
    let results = service.batch("Authorization: Bearer 0123456789abcdef\r\n", &both).await;
    assert_eq!(
        (&results[0]["status"], &results[1]["status"]),
        (&json!(200), &json!(403))
    );
    let reader = "Authorization: Bearer fedcba9876543210\r\n";
    assert_eq!(service.asked("POST", "/v1/batch", reader, b"{}").await.status, 403);
}

super::grouped::also_with_groups!(
    each_transaction_has_the_result_of_its_own_request_and_an_id_counts_once,
    a_batch_that_is_refused_as_a_whole_has_no_effect,
    outputs_beyond_the_size_of_a_page_are_left_out_and_can_be_fetched,
    a_token_keeps_to_its_role_and_its_limits_in_a_batch,
);
