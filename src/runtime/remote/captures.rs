//! Answers an administrator's questions about recent calls, for a replica of this process. Its
//! reader knows the recent records, and the process keeps the captures of panics.

use std::sync::Arc;

use crate::blocking;
use crate::runtime::mail::calls::Calls;
use crate::runtime::mail::panics::KeptPanics;
use plimsoll_core::capture::{CaptureRequest, CaptureResponse, Listed};
use plimsoll_engine::engine::{Answer, Call};
use plimsoll_protocol::Reply;

pub(crate) async fn answer(calls: &Calls, panics: &Arc<KeptPanics>, request: CaptureRequest) -> CaptureResponse {
    let panics = Arc::clone(panics);
    match request {
        CaptureRequest::Panics => CaptureResponse::Panics(blocking::run(move || panics.list()).await),
        CaptureRequest::Find(id) => {
            let kept = blocking::run(move || panics.list()).await;
            // A panic ends its transaction, so there is no later attempt.
            let Some(panic) = kept.into_iter().find(|panic| panic.id == id) else {
                return ask_replica(calls, request).await;
            };
            CaptureResponse::Listed(vec![Listed {
                timestamp: panic.timestamp,
                id,
                thunk: panic.thunk,
            }])
        }
        CaptureRequest::Capture(timestamp) => match blocking::run(move || panics.get(timestamp)).await {
            Some(Ok(capture)) => CaptureResponse::Captured(Box::new(capture)),
            Some(Err(why)) => CaptureResponse::Failed(why),
            None => ask_replica(calls, request).await,
        },
        CaptureRequest::Latest(_) | CaptureRequest::Read { .. } | CaptureRequest::Complete(_) => {
            ask_replica(calls, request).await
        }
    }
}

async fn ask_replica(calls: &Calls, request: CaptureRequest) -> CaptureResponse {
    let refusal = match calls.send(Call::Capture(Box::new(request))) {
        Ok(answer) => match answer.await {
            Ok(Answer::Captured(response)) => return *response,
            Ok(Answer::Reply(Reply::Refused(refusal))) => Some(refusal),
            _ => None,
        },
        Err(why) => why.refusal(),
    };
    CaptureResponse::Failed(refusal.map_or_else(|| format!("{} has stopped", calls.node), |why| why.to_string()))
}
