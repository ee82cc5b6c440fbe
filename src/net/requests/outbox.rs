//! What the requests of one connection hold at the server, from their arrival until their answers
//! are written. Any thread may answer: the answer joins the bytes of the connection's next write.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, OwnedSemaphorePermit};

use super::{Kind, Parcel, WRITE_BYTES, write_parcel};
use crate::net::bounds::Bounds;
use crate::net::places::Work;

/// The bytes of an answer, and a value to drop once they are written or no caller waits for them
/// any more.
pub struct AnswerBytes {
    bytes: Vec<u8>,
    held: Option<Box<dyn Send>>,
}

impl AnswerBytes {
    /// Makes an answer of these bytes. `held` is kept until they are sent, for example the place of
    /// the bytes in a ledger.
    pub fn holding(bytes: Vec<u8>, held: impl Send + 'static) -> Self {
        let held = Some(Box::new(held) as Box<dyn Send>);
        Self { bytes, held }
    }

    /// Keeps one more value until the bytes are sent.
    pub(crate) fn with(self, held: impl Send + 'static) -> Self {
        Self::holding(self.bytes, (self.held, held))
    }
}

impl From<Vec<u8>> for AnswerBytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self { bytes, held: None }
    }
}

pub(super) struct Outbox {
    work: Arc<Work>,
    requests_max: usize,
    bytes_max: usize,
    answer_bytes_max: usize,
    state: Mutex<State>,
    /// Changes only under the lock.
    is_closed: AtomicBool,
    /// Tells the writer of an answer, or that none will come.
    filled: Notify,
    /// Tells the reader that there is room again.
    freed: Notify,
}

#[derive(Default)]
struct State {
    /// The requests whose answers are not written yet.
    requests: usize,
    /// The bytes of requests without an answer, and of answers that are not written.
    bytes: usize,
    unwritten: VecDeque<Piece>,
    has_all_requests: bool,
}

/// The answers of one write, and what becomes free after it.
#[derive(Default)]
pub(super) struct Piece {
    pub(super) bytes: Vec<u8>,
    answers: usize,
    held: Vec<Box<dyn Send>>,
}

/// The duty to answer one request. If it is dropped, the caller is told that there is no answer.
pub(crate) struct Duty {
    outbox: Arc<Outbox>,
    /// `None` once it is answered.
    number: Option<u64>,
    request_bytes: usize,
    /// Its share of the bytes of all connections, if it is large.
    pub(super) of_endpoint: Option<OwnedSemaphorePermit>,
}

impl Outbox {
    pub(super) fn new(work: &Arc<Work>, bounds: &Bounds) -> Arc<Self> {
        Arc::new(Self {
            work: Arc::clone(work),
            requests_max: bounds.requests_max,
            bytes_max: bounds.requests_bytes_max,
            answer_bytes_max: bounds.answer_bytes_max,
            state: Mutex::default(),
            is_closed: AtomicBool::new(false),
            filled: Notify::new(),
            freed: Notify::new(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Each change is one step, so the data is complete even if a thread has panicked.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the connection and its caller may have another request worked on. Returns the
    /// duties for as many of the first `requests` as they may have.
    pub(super) async fn admit(self: &Arc<Self>, requests: &[Parcel]) -> Vec<Duty> {
        let fitting = loop {
            match self.room_for(requests) {
                // Only one task waits, so a mark that was left is for this task.
                0 => self.freed.notified().await,
                fitting => break fitting,
            }
        };
        let admitted = &requests[..self.work.begin(fitting).await];
        let mut state = self.state();
        state.requests += admitted.len();
        state.bytes += admitted.iter().map(|request| request.bytes.len()).sum::<usize>();
        let duty = |request: &Parcel| Duty {
            outbox: Arc::clone(self),
            number: Some(request.number),
            request_bytes: request.bytes.len(),
            of_endpoint: None,
        };
        admitted.iter().map(duty).collect()
    }

    /// How many of the first `requests` the connection may hold. The last of them may exceed the
    /// limit of bytes.
    fn room_for(&self, requests: &[Parcel]) -> usize {
        let state = self.state();
        let mut bytes = state.bytes;
        let has_room = |request: &&Parcel| {
            let before = bytes;
            bytes += request.bytes.len();
            before < self.bytes_max
        };
        requests
            .iter()
            .take(self.requests_max - state.requests)
            .take_while(has_room)
            .count()
    }

    /// Notes that no further request comes.
    pub(super) fn on_all_read(&self) {
        self.state().has_all_requests = true;
        self.filled.notify_one();
    }

    /// Waits for the next answers. Returns `None` when all are written.
    pub(super) async fn next(&self) -> Option<Piece> {
        loop {
            {
                let mut state = self.state();
                let next = state.unwritten.pop_front();
                if next.is_some() || state.has_all_requests && state.requests == 0 {
                    return next;
                }
            }
            self.filled.notified().await;
        }
    }

    pub(super) fn on_written(&self, piece: Piece) {
        let mut state = self.state();
        state.requests -= piece.answers;
        state.bytes -= piece.bytes.len();
        drop(state);
        self.work.end(piece.answers);
        self.freed.notify_one();
    }

    /// Frees everything at the end of the connection. Later answers are dropped.
    pub(super) fn close(&self) {
        let mut state = self.state();
        self.is_closed.store(true, Ordering::Relaxed);
        let held = std::mem::take(&mut *state);
        drop(state);
        self.work.end(held.requests);
    }
}

impl Duty {
    /// Whether the connection has ended, so that no caller waits.
    pub(crate) fn is_void(&self) -> bool {
        self.outbox.is_closed.load(Ordering::Relaxed)
    }

    pub(crate) fn answer(mut self, answer: AnswerBytes) {
        let (bytes, limit) = (answer.bytes.len(), self.outbox.answer_bytes_max);
        if bytes > limit {
            tracing::warn!(bytes, limit, "a response exceeds the size limit");
            self.hand_over(Kind::AnswerTooLarge, Vec::new().into());
        } else {
            self.hand_over(Kind::Answer, answer);
        }
    }

    fn hand_over(&mut self, kind: Kind, AnswerBytes { bytes, mut held }: AnswerBytes) {
        let Some(number) = self.number.take() else { return };
        let mut of_endpoint = self.of_endpoint.take().map(|permit| Box::new(permit) as Box<dyn Send>);
        let mut add_to = |piece: &mut Piece| {
            write_parcel((number, kind), &bytes, &mut piece.bytes);
            piece.answers += 1;
            if held.is_some() || of_endpoint.is_some() {
                piece.held.extend(held.take().into_iter().chain(of_endpoint.take()));
            }
        };
        // The event loop must not wait for the lock during a large copy.
        let large = (bytes.len() > WRITE_BYTES).then(|| {
            let mut piece = Piece::default();
            add_to(&mut piece);
            piece
        });
        let mut state = self.outbox.state();
        if self.is_void() {
            return;
        }
        let has_room = |last: &&mut Piece| last.bytes.len() + bytes.len() <= WRITE_BYTES;
        match (large, state.unwritten.back_mut().filter(has_room)) {
            (None, Some(last)) => add_to(last),
            (Some(piece), _) => state.unwritten.push_back(piece),
            (None, None) => {
                let mut piece = Piece::default();
                add_to(&mut piece);
                state.unwritten.push_back(piece);
            }
        }
        state.bytes = state.bytes - self.request_bytes + super::HEADER_BYTES + bytes.len();
        let is_first = state.unwritten.len() == 1 && state.unwritten[0].answers == 1;
        drop(state);
        if is_first {
            self.outbox.filled.notify_one();
        }
    }
}

impl Drop for Duty {
    fn drop(&mut self) {
        if self.number.is_some() {
            self.hand_over(Kind::NoAnswer, Vec::new().into());
        }
    }
}
