//! The server end of requests: reads them, calls the handler, and writes the answers as they come.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::BytesMut;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use quinn::{Connection, RecvStream, SendStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinSet, yield_now};
use tokio::time::timeout;

use super::{Kind, Malformed, Parcel, READ_BYTES};
use crate::limits::REQUESTS_IN_TASK;
use crate::net::close::Close;
use crate::net::endpoint::Shared;
use crate::net::name::Caller;
use crate::net::places::{UnderWay, Work};
use crate::net::refused::Cause;
use crate::net::service::{AnswerBytes, Handler, Service};

/// How many bytes of answers are put together for one write, unless the first alone has more.
const WRITE_BYTES: usize = 256 << 10;

/// Counts the bytes of requests and answers that a connection makes this end hold.
struct Ledger {
    bytes_max: usize,
    bytes: AtomicUsize,
    freed: Notify,
}

impl Ledger {
    fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            bytes_max,
            bytes: AtomicUsize::new(0),
            freed: Notify::new(),
        })
    }

    fn hold(self: &Arc<Self>, bytes: usize) -> Held {
        self.bytes.fetch_add(bytes, Ordering::AcqRel);
        let ledger = Arc::clone(self);
        Held { ledger, bytes }
    }

    /// Waits until more may be held. Only one task waits, so a mark that was left is for this task.
    async fn room(&self) {
        while self.bytes.load(Ordering::Acquire) >= self.bytes_max {
            self.freed.notified().await;
        }
    }
}

/// Counts bytes in the ledger while this value exists.
struct Held {
    ledger: Arc<Ledger>,
    bytes: usize,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.ledger.bytes.fetch_sub(self.bytes, Ordering::AcqRel);
        self.ledger.freed.notify_one();
    }
}

/// The right to work on a request: a place of its connection, and one of its caller.
struct Permit {
    _of_connection: OwnedSemaphorePermit,
    _of_caller: UnderWay,
    /// Its share of the bytes of all connections, if it is large.
    _of_endpoint: Option<OwnedSemaphorePermit>,
}

/// An answer, and what becomes free once it is written.
struct Answered {
    parcel: Parcel,
    held: Holding,
}

/// The right to work on a request, the bytes of its answer, and what the handler holds for these
/// bytes.
struct Holding {
    _permit: Permit,
    _bytes: Held,
    _of_handler: Box<dyn Send>,
}

impl Answered {
    fn write(self, out: &mut Vec<u8>) -> Holding {
        self.parcel.write(out);
        self.held
    }
}

/// The duty to answer one request. If it is dropped, the caller is told that there is no answer.
struct Duty {
    number: u64,
    bytes_max: usize,
    answers: UnboundedSender<Answered>,
    permit: Option<Permit>,
    /// The bytes of the request, while it is worked on.
    held: Held,
}

impl Duty {
    fn answer(mut self, answer: AnswerBytes) {
        let bytes = answer.bytes.len();
        if bytes > self.bytes_max {
            tracing::warn!(bytes, limit = self.bytes_max, "a response exceeds the size limit");
            self.hand_over(Kind::AnswerTooLarge, Vec::new().into());
        } else {
            self.hand_over(Kind::Answer, answer);
        }
    }

    fn hand_over(&mut self, kind: Kind, AnswerBytes { bytes, held }: AnswerBytes) {
        let number = self.number;
        if let Some(permit) = self.permit.take() {
            let answered = Answered {
                held: Holding {
                    _permit: permit,
                    _bytes: self.held.ledger.hold(bytes.len()),
                    _of_handler: held,
                },
                parcel: Parcel { number, kind, bytes },
            };
            // The connection may have ended meanwhile, and then no caller waits.
            let _ = self.answers.send(answered);
        }
    }
}

impl Drop for Duty {
    fn drop(&mut self) {
        self.hand_over(Kind::NoAnswer, Vec::new().into());
    }
}

/// Answers the requests of one stream until the stream ends. If its caller ends it, requests that
/// had arrived are still answered.
pub(in crate::net) async fn serve(
    shared: &Shared,
    (connection, caller, work): (&Connection, &Caller, &Arc<Work>),
    (mut sending, receiving): (SendStream, RecvStream),
    service: &Service,
) {
    let (answers, answered) = unbounded_channel();
    let handler = service.handler(caller.clone(), crate::net::tls::reads_annex(connection));
    let mut handled = JoinSet::new();
    let writing = write_answers(shared, &mut sending, answered);
    tokio::pin!(writing);
    let read = tokio::select! {
        read = read_requests(shared, work, receiving, &handler, answers, &mut handled) => read,
        slow = &mut writing => {
            return if slow == Err(NotRead) { Close::AnswersNotRead.apply(connection) };
        }
    };
    match read {
        Ok(()) => {
            if writing.await == Err(NotRead) {
                Close::AnswersNotRead.apply(connection);
            }
        }
        Err(Malformed) => {
            tracing::warn!(
                %caller,
                "rejected a malformed request and closed its connection; check the caller's version"
            );
            shared.refusals.count(Cause::MalformedRequest);
            Close::Refused(Cause::MalformedRequest).apply(connection);
        }
    }
}

/// Reads requests until the stream or its connection ends. Returns an error if the bytes are no
/// request.
async fn read_requests(
    shared: &Shared,
    work: &Arc<Work>,
    mut stream: RecvStream,
    handler: &Handler,
    answers: UnboundedSender<Answered>,
    handled: &mut JoinSet<()>,
) -> Result<(), Malformed> {
    let permits = Arc::new(Semaphore::new(shared.bounds.requests_max));
    let ledger = Ledger::new(shared.bounds.requests_bytes_max);
    let mut buffer = BytesMut::new();
    let mut tasks = Tasks {
        running: handled,
        gathered: FuturesUnordered::new(),
    };
    loop {
        match tasks.wait_for(pin!(stream.read_chunk(READ_BYTES, true))).await {
            Ok(Some(chunk)) => buffer.extend_from_slice(&chunk.bytes),
            Ok(None) if !buffer.is_empty() => return Err(Malformed),
            Ok(None) | Err(_) => {
                tasks.start();
                return Ok(());
            }
        }
        while let Some(Parcel { number, kind, bytes }) = Parcel::take(&mut buffer, shared.bounds.request_bytes_max)? {
            if kind != Kind::Request {
                return Err(Malformed);
            }
            let kib = (bytes.len() >> 10) as u32;
            // At the limit nothing more is read, so the caller has to wait.
            let permit = pin!(async {
                ledger.room().await;
                let permit = Arc::clone(&permits).acquire_owned().await;
                Permit {
                    _of_connection: permit.expect("the semaphore is never closed"),
                    _of_caller: work.begin().await,
                    _of_endpoint: match shared.requests_kib.get().filter(|_| kib > 0) {
                        Some(all) => Arc::clone(all).acquire_many_owned(kib).await.ok(),
                        None => None,
                    },
                }
            });
            let duty = Duty {
                number,
                bytes_max: shared.bounds.answer_bytes_max,
                answers: answers.clone(),
                permit: Some(tasks.wait_for(permit).await),
                held: ledger.hold(bytes.len()),
            };
            // A panic ends only its own request, whose duty then tells the caller.
            let answering = AssertUnwindSafe(handler(bytes)).catch_unwind();
            tasks.add(answering.map_ok(|answer| duty.answer(answer)));
        }
        if buffer.is_empty() && buffer.capacity() > 2 * READ_BYTES {
            buffer = BytesMut::new();
        }
    }
}

/// The tasks that work on the requests of a stream. Requests that have arrived together share one.
struct Tasks<'a, F> {
    running: &'a mut JoinSet<()>,
    gathered: FuturesUnordered<F>,
}

impl<F: Future + Send + 'static> Tasks<'_, F> {
    fn add(&mut self, request: F) {
        self.gathered.push(request);
        if self.gathered.len() >= REQUESTS_IN_TASK {
            self.start();
        }
    }

    /// Waits for something. The gathered requests do not wait with it.
    async fn wait_for<T>(&mut self, mut awaited: Pin<&mut impl Future<Output = T>>) -> T {
        poll_fn(|context| {
            let polled = awaited.as_mut().poll(context);
            if polled.is_pending() {
                self.start();
            }
            polled
        })
        .await
    }

    fn start(&mut self) {
        if !self.gathered.is_empty() {
            self.running.spawn(std::mem::take(&mut self.gathered).count().map(drop));
            while self.running.try_join_next().is_some() {}
        }
    }
}

/// The caller does not read its answers.
#[derive(Debug, PartialEq, Eq)]
struct NotRead;

/// Writes answers until no more can come, or until the connection ends.
async fn write_answers(
    shared: &Shared,
    stream: &mut SendStream,
    mut answered: UnboundedReceiver<Answered>,
) -> Result<(), NotRead> {
    let mut out = Vec::new();
    while let Some(first) = answered.recv().await {
        // Answers come in groups, as transactions commit. Those that are ready go out together.
        yield_now().await;
        out.clear();
        // From here on the bytes of the answer are only in `out`. They count as held until they are
        // written.
        let mut written = vec![first.write(&mut out)];
        while out.len() < WRITE_BYTES
            && let Ok(next) = answered.try_recv()
        {
            written.push(next.write(&mut out));
        }
        match timeout(shared.bounds.answer_time_max, stream.write_all(&out)).await {
            Ok(Ok(())) => {}
            // The connection has ended, or its caller wants no more answers.
            Ok(Err(_)) => return Ok(()),
            Err(_) => return Err(NotRead),
        }
        if out.capacity() > 4 * WRITE_BYTES {
            out = Vec::new();
        }
    }
    // The stream is finished only here, so this cannot fail.
    drop(stream.finish());
    Ok(())
}
