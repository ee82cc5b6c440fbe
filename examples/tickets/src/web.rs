//! The shop's page, and the requests that it makes.

use std::fmt::Display;

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{Html, IntoResponse};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures_util::StreamExt;
use plimsoll::prelude::*;
use plimsoll::runtime::{Answered, StagedError};
use serde::Deserialize;
use tickets::{Hall, check_out, reserve, show_hall};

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
        Ok(cents) => (StatusCode::OK, format!("charging €{}.{:02}", cents / 100, cents % 100)),
        Err(StagedError::Submit(SubmitError::Aborted { abort, .. })) => (StatusCode::CONFLICT, abort.to_string()),
        Err(error) => unavailable(error),
    }
}

/// The error says whether anything may have happened.
fn unavailable(error: impl Display) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

/// An error ends the stream, and the page connects again.
async fn follow_hall(State(database): State<Plimsoll>) -> impl IntoResponse {
    let event = |hall: Answered<Hall>| Result::Ok(Event::default().json_data(hall.output)?);
    let live = database.live(&show_hall()).await.map_err(unavailable);
    let events = live.map(|live| Sse::new(live.into_stream().map(move |hall| event(hall?))));
    // Without this header, nginx holds the events back.
    let headers = [("x-accel-buffering", "no")];
    events.map(|events| (headers, events.keep_alive(KeepAlive::default())))
}
