//! `PUT` and `PATCH` of typed rows.

use plimsoll::prelude::*;
use plimsoll::table::Number;
use plimsoll_http::{Access, Tokens};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Service;

#[derive(Debug, PartialEq, Serialize, Deserialize, Row)]
#[row(table = "renters", key = (shop, id))]
#[row(total(id, by = shop))]
struct Renter {
    shop: String,
    id: u32,
    #[row(unique)]
    email: String,
    /// JSON has no form for `Some(None)`.
    limit: Option<Option<u8>>,
}

#[thunk(name = "rent.lift")]
fn lift(tx: &mut Evaluation<'_>) -> Result<(), Abort> {
    let renter = Renter::load(tx, ("a", 1))?.ok_or_else(|| Abort::Refused("nobody".into()))?;
    let limit = Some(None);
    Renter { limit, ..renter }.save(tx)
}

const FIRST: &str = "/v1/kv/%5B%22a%22,1%5D?table=renters";
const SECOND: &str = "/v1/kv/%5B%22a%22,2%5D?table=renters";
const ROW: &[u8] = br#"{"shop":"a","id":1,"email":"x"}"#;

async fn open(access: Access) -> Service {
    let builder = crate::shape::builder().table(Renter::TABLE).thunk::<Lift>();
    Service::of(builder.open().await.unwrap(), access).await
}

#[tokio::test]
async fn a_row_is_written_under_its_conditions_and_each_mistake_has_its_status() {
    let service = open(Access::Open).await;
    let put = service.asked("PUT", FIRST, "If-None-Match: *\r\n", ROW).await;
    let is_unchanged = format!("If-Match: {}\r\n", put.json()["timestamp"]);
    let second = br#"{"shop":"a","id":2,"email":"y"}"#;
    assert_eq!(service.asked("PUT", SECOND, "", second).await.status, 200);

    let once = format!("{is_unchanged}Idempotency-Key: {}\r\n", service.database.next_id());
    let patched = service.asked("PATCH", FIRST, &once, br#"{"email":"z"}"#).await;
    let repeated = service.asked("PATCH", FIRST, &once, br#"{"email":"z"}"#).await;
    assert_eq!((patched.status, patched.json()), (200, repeated.json()));

    for (method, path, headers, body, status) in [
        ("PUT", FIRST, "If-None-Match: *\r\n", ROW, 412),
        ("PATCH", FIRST, &is_unchanged, b"{}", 412),
        ("PATCH", FIRST, "", br#"{"email":"y"}"#, 409),
        ("PATCH", FIRST, "", br#"{"emial":"y"}"#, 400),
        ("PATCH", FIRST, "", b"7", 400),
        ("PATCH", FIRST, "", b"{", 400),
        ("PUT", SECOND, "", ROW, 400),
        ("PUT", &format!("{FIRST}&hex=true"), "", ROW, 400),
        ("PATCH", "/v1/kv/a", "", b"{}", 400),
        ("PATCH", "/v1/kv/%5B%22b%22,1%5D?table=renters", "", b"{}", 404),
    ] {
        let answer = service.asked(method, path, headers, body).await;
        assert_eq!(answer.status, status, "{}", answer.text());
        assert_eq!(answer.json()["detail"].is_object(), status == 409, "{}", answer.text());
    }
    let found = service
        .get("/v1/scan?table=renters&index=renters.by-email&prefix=z")
        .await;
    let row = json!({ "shop": "a", "id": 1, "email": "z", "limit": null });
    assert_eq!(found.json()["entries"][0]["value"], row);

    let totals = service.get("/v1/scan?table=renters.id-by-shop&prefix=a").await;
    assert_eq!(totals.json()["entries"][0]["value"], json!({ "count": 2, "sum": 3 }));

    service.database.submit(&lift()).await.unwrap();
    let lossy = service.asked("PATCH", FIRST, "", br#"{"email":"w"}"#).await;
    assert!(lossy.text().contains("put a whole row"), "{}", lossy.text());
}

#[tokio::test]
async fn a_scanned_number_is_written_back() {
    const COUNTS: Table<String, Number> = Table::new("counts");
    let database = crate::shape::builder().table(COUNTS).open().await.unwrap();
    let service = Service::of(database, Access::Open).await;
    // The bytes of the first are valid UTF-8, so a scan shows them as a text.
    for (key, number) in [("a", 2), ("b", -2)] {
        service.database.submit(&COUNTS.adding(key, number)).await.unwrap();
        let scanned = service.get(&format!("/v1/scan?table=counts&prefix={key}")).await;
        let row = scanned.json()["entries"][0]["raw_value"].to_string();
        let put = service
            .asked("PUT", "/v1/kv/copy?table=counts", "", row.as_bytes())
            .await;
        assert_eq!(put.status, 200, "{}", put.text());
        let copy = service.database.row(ReadMode::Strict, COUNTS, "copy").await.unwrap();
        assert_eq!(copy, Some(Number(number)));
    }
}

#[tokio::test]
async fn a_row_needs_the_rights_of_a_put() {
    let holders = [
        ("reader", "", 403),
        ("writer", "functions=rent.", 403),
        ("writer", "thunks=rent.", 403),
        ("writer", "keys=other", 403),
        ("writer", "keys=renters thunks=plimsoll.put", 200),
    ];
    let lines = (0..)
        .zip(holders)
        .map(|(n, (role, scope, _))| format!("{role} {n:016} c{n} {scope}\n"));
    let tokens: Tokens = String::from_iter(lines).parse().unwrap();
    let service = open(Access::Tokens(tokens)).await;
    for (n, (_, scope, status)) in (0..).zip(holders) {
        let token = format!("Authorization: Bearer {n:016}\r\n");
        for method in ["PUT", "PATCH"] {
            let answer = service.asked(method, FIRST, &token, ROW).await;
            assert_eq!(answer.status, status, "{scope}: {}", answer.text());
        }
    }
}
