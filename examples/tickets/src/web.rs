//! The shop's page, and the requests that it makes.

use std::fmt::Display;

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{Html, IntoResponse};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures_util::stream::try_unfold;
use plimsoll::prelude::*;
use plimsoll::runtime::{StagedError, Watch};
use serde::{Deserialize, Serialize};
use tickets::{DEMAND, Hold, SEATS, Ticket, check_out, price, reserve};

use crate::Result;

pub fn router(database: Plimsoll) -> Router {
    let script = ([(CONTENT_TYPE, "text/javascript")], include_str!("../page/page.js"));
    Router::new()
        .route("/", get(Html(include_str!("../page/index.html"))))
        .route("/page.js", get(script))
        .route("/hall", get(follow_hall))
        .route("/hold", post(hold))
        .route("/buy", post(buy))
        .with_state(database)
}

#[derive(Deserialize)]
struct Order {
    seat: u32,
    customer: String,
    voucher: String,
}

async fn hold(State(database): State<Plimsoll>, Json(order): Json<Order>) -> (StatusCode, String) {
    match database.submit(&reserve(order.seat, order.customer)).await {
        Ok(_) => (StatusCode::OK, format!("click seat {} again to buy it", order.seat)),
        Err(SubmitError::Aborted { abort, .. }) => (StatusCode::CONFLICT, abort.to_string()),
        Err(error) => unavailable(error),
    }
}

async fn buy(State(database): State<Plimsoll>, Json(order): Json<Order>) -> (StatusCode, String) {
    let stages = move |stage| check_out(stage, order.seat, order.customer.clone(), order.voucher.clone());
    match database.staged(stages).await.map(|sale| sale.committed.output) {
        Ok(cents) => (StatusCode::OK, format!("sold for €{}.{:02}", cents / 100, cents % 100)),
        Err(StagedError::Submit(SubmitError::Aborted { abort, .. })) => (StatusCode::CONFLICT, abort.to_string()),
        Err(error) => unavailable(error),
    }
}

/// The error says whether anything may have happened.
fn unavailable(error: impl Display) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

/// All that the page shows.
#[derive(Serialize)]
struct Hall {
    seats: u32,
    cents: i64,
    holds: Vec<(u32, Hold)>,
    tickets: Vec<(u32, Ticket)>,
}

/// An error ends the stream, and the browser connects again.
async fn follow_hall(State(database): State<Plimsoll>) -> impl IntoResponse {
    let watch = database.watch(KeyRange::prefix("shop.".into()));
    let events = try_unfold((database, watch), async |(database, mut watch)| {
        let event = Event::default().json_data(next_hall(&database, &mut watch).await?)?;
        Result::Ok(Some((event, (database, watch))))
    });
    Sse::new(events).keep_alive(KeepAlive::default())
}

/// Reads the hall at once the first time, and later when it has changed.
async fn next_hall(database: &Plimsoll, watch: &mut Watch) -> Result<Hall> {
    let changed = match watch.resume() {
        None => watch.begin().await?,
        Some(_) => watch.next().await?.resume,
    };
    let at = ReadMode::At(database.snapshot(ReadMode::After(changed)).await?.at());
    let all = |range| Scan::forward(range, SEATS as usize);
    Ok(Hall {
        seats: SEATS,
        cents: price(database.row(at, DEMAND, ()).await?),
        holds: database.rows(at, Hold::TABLE, all(Hold::TABLE.all())).await?,
        tickets: database.rows(at, Ticket::TABLE, all(Ticket::TABLE.all())).await?,
    })
}
