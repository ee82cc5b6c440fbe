//! The captures that a machine can make of the calls that it has run.

use plimsoll_core::capture::{Capture, CaptureRequest, CaptureResponse};

use super::Host;

/// Enough for each thunk of a kit to be captured dozens of times.
const CALLS: usize = 300;

impl Host {
    /// Captures the latest calls. An error says which call the node lists and cannot capture.
    pub(in crate::world) fn captures(&self) -> Vec<Result<Capture, String>> {
        let Some(running) = &self.running else {
            return Vec::new();
        };
        let reader = &running.stores.reader;
        let ask = |request| reader.answer_about_calls(running.engine.registry(), &request);
        let CaptureResponse::Listed(calls) = ask(CaptureRequest::Latest(CALLS)) else {
            return vec![Err(format!("{} does not list its calls", self.id()))];
        };
        let captures = calls
            .iter()
            .map(|call| match ask(CaptureRequest::Capture(call.timestamp)) {
                CaptureResponse::Captured(capture) => Ok(*capture),
                other => Err(format!("{} answers {other:?} for {call:?}", self.id())),
            });
        captures.collect()
    }
}
