//! The server end of requests: reads them, hands those that arrive together to the handler as one
//! batch, and writes the answers as they come.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::BytesMut;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use quinn::{Connection, RecvStream, SendStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::outbox::Outbox;
use super::{Kind, Malformed, Parcel, REQUESTS_IN_TASK, read_more};
use crate::net::close::Close;
use crate::net::endpoint::Shared;
use crate::net::legacy::Protocol;
use crate::net::name::Caller;
use crate::net::places::Work;
use crate::net::refused::Cause;
use crate::net::service::{Batch, Handler, Service};

/// Closes the outbox when serving ends, also if it is dropped where it waits.
struct Closing(Arc<Outbox>);

impl Drop for Closing {
    fn drop(&mut self) {
        self.0.close();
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
    let outbox = Closing(Outbox::new(work, &shared.bounds));
    let mut requests = Requests {
        shared,
        outbox: &outbox.0,
        handler: service.handler(caller.clone(), Protocol::of(connection)),
        waiting: JoinSet::new(),
    };
    let writing = write_answers(shared, &mut sending, &outbox.0);
    tokio::pin!(writing);
    let read = tokio::select! {
        biased;
        slow = &mut writing => {
            return if slow == Err(NotRead) { Close::AnswersNotRead.apply(connection) };
        }
        read = requests.read(receiving) => read,
    };
    match read {
        Ok(()) => {
            outbox.0.on_all_read();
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

/// The reading end of a stream of requests.
struct Requests<'a> {
    shared: &'a Shared,
    outbox: &'a Arc<Outbox>,
    handler: Handler,
    /// The tasks of requests that the handler could not pass on at once.
    waiting: JoinSet<()>,
}

impl Requests<'_> {
    /// Reads requests until the stream or its connection ends. Returns an error if the bytes are no
    /// request.
    async fn read(&mut self, mut stream: RecvStream) -> Result<(), Malformed> {
        let mut buffer = BytesMut::new();
        loop {
            match read_more(&mut stream, &mut buffer).await {
                Ok(true) => {}
                Ok(false) if !buffer.is_empty() => return Err(Malformed),
                Ok(false) | Err(_) => return Ok(()),
            }
            let (mut requests, rest) = Parcel::take_all(&mut buffer, self.shared.bounds.request_bytes_max);
            if requests.iter().any(|request| request.kind != Kind::Request) {
                return Err(Malformed);
            }
            // At a limit nothing more is read, so the caller has to wait.
            while !requests.is_empty() {
                self.take_some(&mut requests).await;
            }
            rest?;
            // A caller that sends without a pause must not keep the thread.
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Hands over as many of the first requests as the limits allow, and at least one.
    async fn take_some(&mut self, requests: &mut Vec<Parcel>) {
        let duties = self.outbox.admit(requests).await;
        let mut batch = Vec::with_capacity(duties.len());
        for (Parcel { bytes, .. }, mut duty) in requests.drain(..duties.len()).zip(duties) {
            let kib = (bytes.len() >> 10) as u32;
            if let Some(all) = self.shared.requests_kib.get().filter(|_| kib > 0) {
                duty.of_endpoint = Arc::clone(all).try_acquire_many_owned(kib).ok();
                if duty.of_endpoint.is_none() {
                    // Those before it may hold the room that it needs.
                    self.hand_over(std::mem::take(&mut batch));
                    duty.of_endpoint = Arc::clone(all).acquire_many_owned(kib).await.ok();
                }
            }
            batch.push((bytes, duty));
        }
        self.hand_over(batch);
    }

    /// A panic drops the duties of its requests, which tells their callers.
    fn hand_over(&mut self, batch: Batch) {
        let later = catch_unwind(AssertUnwindSafe(|| (self.handler)(batch))).unwrap_or_default();
        let mut later = later.into_iter().map(|later| AssertUnwindSafe(later).catch_unwind());
        while later.len() > 0 {
            let together: FuturesUnordered<_> = later.by_ref().take(REQUESTS_IN_TASK).collect();
            self.waiting.spawn(together.count().map(drop));
            while self.waiting.try_join_next().is_some() {}
        }
    }
}

/// The caller does not read its answers.
#[derive(Debug, PartialEq, Eq)]
struct NotRead;

/// Writes answers until no more can come, or until the connection ends.
async fn write_answers(shared: &Shared, stream: &mut SendStream, outbox: &Outbox) -> Result<(), NotRead> {
    while let Some(piece) = outbox.next().await {
        let written = timeout(shared.bounds.answer_time_max, stream.write_all(&piece.bytes)).await;
        if written.map_err(|_| NotRead)?.is_err() {
            // The connection has ended, or its caller wants no more answers.
            return Ok(());
        }
        outbox.on_written(piece);
    }
    // The stream is finished only here, so this cannot fail.
    drop(stream.finish());
    Ok(())
}
