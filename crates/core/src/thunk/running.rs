//! Which call runs on this thread, for the lines that its thunk logs and for the report of a panic.
//! No result depends on it.

use std::cell::Cell;

use tracing::level_filters::LevelFilter;
use tracing::span::EnteredSpan;

use crate::id::TransactionId;

/// A call whose thunk is running.
#[derive(Clone, Copy, Debug)]
pub struct RunningCall {
    pub thunk: &'static str,
    pub id: TransactionId,
    /// Whether a span already adds both to what the thunk logs.
    pub has_span: bool,
}

thread_local! {
    static RUNNING: Cell<Option<RunningCall>> = const { Cell::new(None) };
    static PANIC_LOCATION: Cell<Option<String>> = const { Cell::new(None) };
}

/// The call whose thunk runs on this thread.
pub fn current() -> Option<RunningCall> {
    RUNNING.get()
}

/// Notes where this thread has panicked. Only a panic hook learns that, and a library sets none.
pub fn note_panic_location(location: String) {
    PANIC_LOCATION.set(Some(location));
}

pub fn take_panic_location() -> Option<String> {
    PANIC_LOCATION.take()
}

/// Marks a call as running until it is dropped.
pub(super) struct Running {
    _span: Option<Box<EnteredSpan>>,
}

impl Running {
    /// A span costs as much as a small transaction, so there is one only for a subscriber that
    /// wants the debug level.
    #[inline]
    pub(super) fn begin(thunk: &'static str, id: TransactionId) -> Self {
        let span = match LevelFilter::current() >= LevelFilter::DEBUG {
            true => enter_span(thunk, id),
            false => None,
        };
        let has_span = span.is_some();
        RUNNING.set(Some(RunningCall { thunk, id, has_span }));
        Self { _span: span }
    }
}

impl Drop for Running {
    #[inline]
    fn drop(&mut self) {
        RUNNING.set(None);
    }
}

#[cold]
fn enter_span(thunk: &'static str, id: TransactionId) -> Option<Box<EnteredSpan>> {
    let span = tracing::debug_span!(target: "plimsoll::thunk", "call", thunk, %id);
    if span.is_disabled() {
        return None;
    }
    Some(Box::new(span.entered()))
}
