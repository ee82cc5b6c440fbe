//! Dates and decimals in arguments, rows, keys and the description of the API, and what reports and
//! ranges by the start of a string answer.

use chrono::{DateTime, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, Utc};
use jiff::{Timestamp, civil};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use plimsoll::prelude::*;
use plimsoll_http::Access;
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::Service;

#[derive(Clone, Debug, Serialize, Deserialize, Row)]
#[row(table = "receipts", key = paid)]
struct Receipt {
    paid: DateTime<Utc>,
    #[row(index)]
    amount: Decimal,
    #[row(index)]
    payer: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Times {
    dates: Option<(NaiveDate, civil::Date)>,
    times: Option<(NaiveTime, civil::Time)>,
    locals: Option<(NaiveDateTime, civil::DateTime)>,
    instants: Option<(DateTime<FixedOffset>, Timestamp)>,
    text: Option<String>,
}

#[thunk]
fn receive(tx: &mut Evaluation<'_>, receipt: Receipt) -> Result<Receipt, Abort> {
    receipt.save(tx)?;
    Ok(receipt)
}

#[query]
fn echo(_: &mut Evaluation<'_>, times: Times) -> Result<Times, Abort> {
    Ok(times)
}

#[query(cost_mib = 65)]
fn endless(db: &mut Evaluation<'_>) -> Result<(), Abort> {
    loop {
        db.get(&"absent".into())?;
    }
}

async fn service() -> Service {
    let builder = crate::shape::builder().table(Receipt::TABLE).thunk::<Receive>();
    let database = builder.query::<Echo>().query::<Endless>().open().await.unwrap();
    Service::of(database, Access::Open).await
}

async fn pay(service: &Service, paid: &str, amount: &str, payer: &str) -> Json {
    let body = format!(r#"{{"receipt": {{"paid": "{paid}", "amount": {amount}, "payer": "{payer}"}}}}"#);
    let answer = service.asked("POST", "/v1/call/receive", "", body.as_bytes()).await;
    answer.json()
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decimal_gets_all_its_digits_and_keys_are_text() {
    let service = service().await;
    let first = json!({ "paid": "2022-06-01T12:00:00Z", "amount": "12345678901234567.89", "payer": "SMITH" });
    let answer = pay(&service, "2022-06-01 12:00:00+00", "12345678901234567.89", "SMITH").await;
    assert_eq!(answer["output"], first, "{answer}");
    for (second, (given, stored)) in [("4.90", "4.90"), (r#""4.9""#, "4.9"), ("1e2", "100")]
        .iter()
        .enumerate()
    {
        let paid = format!("2022-06-02T12:00:0{second}.123456+00:00");
        assert_eq!(pay(&service, &paid, given, "SNOW").await["output"]["amount"], *stored);
    }
    for (given, why) in [("1e-40", "rounded"), (r#""1,234""#, "Decimal"), ("true", "Decimal")] {
        let refused = pay(&service, "2022-06-03T00:00:00Z", given, "").await;
        assert!(refused["reason"].as_str().unwrap().contains(why), "{refused}");
    }

    let path = format!("/v1/kv/{}?table=receipts", encoded("2022-06-01 14:00:00+02"));
    let row = service.get(&path).await.json();
    assert_eq!((&row["key"], &row["value"]), (&first["paid"], &first));
    let amounts = async |parameters: &str| {
        let page = service
            .get(&format!("/v1/scan?table=receipts&{parameters}"))
            .await
            .json();
        let entries = page["entries"].as_array().unwrap_or_else(|| panic!("{page}"));
        Json::from_iter(entries.iter().map(|entry| entry["value"]["amount"].clone()))
    };
    assert_eq!(amounts("from=2022-06-02T12:00:01Z").await, json!(["4.9", "100"]));
    assert_eq!(
        amounts("index=receipts.by-amount&prefix=4.900").await,
        json!(["4.90", "4.9"])
    );
    let by_start = amounts("index=receipts.by-payer&starting_with=SM").await;
    assert_eq!(by_start, json!(["12345678901234567.89"]));
    for wrong in [
        "table=receipts&starting_with=2",
        "starting_with=a",
        "table=receipts&from=2022-06-01",
    ] {
        assert_eq!(service.get(&format!("/v1/scan?{wrong}")).await.status, 400, "{wrong}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn times_are_read_as_postgresql_writes_them_and_are_described() {
    let service = service().await;
    let twice = |text: &str| json!([text, text]);
    let mut times = json!({
        "dates": twice("2022-06-01"),
        "times": twice("12:00:00"),
        "locals": twice("2022-06-01 12:00:00"),
        "instants": twice("2022-06-01 14:00:00+02"),
        "text": "2022-06-01 14:00:00+02",
    });
    let answer = service.post("/v1/query/echo", &json!({ "times": times })).await.json();
    times["locals"] = twice("2022-06-01T12:00:00");
    times["instants"] = json!(["2022-06-01T14:00:00+02:00", "2022-06-01T12:00:00Z"]);
    assert_eq!(answer["output"], times, "{answer}");

    let schemas = &service.get("/v1/openapi.json").await.json()["components"]["schemas"];
    assert_eq!(
        schemas["Receipt"]["properties"]["amount"]["format"], "decimal",
        "{schemas}"
    );
    for (field, format) in [
        ("dates", "date"),
        ("times", "time-local"),
        ("locals", "date-time-local"),
        ("instants", "date-time"),
    ] {
        let one = json!({ "type": "string", "format": format });
        assert_eq!(
            schemas["Times"]["properties"][field]["anyOf"][0]["prefixItems"],
            json!([one, one])
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_is_not_live_and_names_the_remedies_for_its_limit() {
    let service = service().await;
    let live = service.get("/v1/live/endless?args=%7B%7D").await;
    assert!(
        live.status == 400 && live.text().contains("cannot be live"),
        "{}",
        live.text()
    );
    let aborted = service.post("/v1/query/endless", &json!({})).await;
    assert!(
        aborted.status == 409 && aborted.text().contains("cost_mib"),
        "{}",
        aborted.text()
    );
}
