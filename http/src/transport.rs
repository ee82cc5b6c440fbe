//! The stream of a connection as hyper uses it. It reports progress for the timeouts, and holds back
//! hyper's own error responses, which have no body.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::http::StatusCode;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

use crate::connections::Connection;

/// A stream that goes back to its owner when hyper drops it.
pub(crate) struct Transport<S> {
    lent: Option<(S, oneshot::Sender<S>)>,
    connection: Arc<Connection>,
}

impl<S: Unpin> Transport<S> {
    pub(crate) fn new(stream: S, connection: Arc<Connection>) -> (Self, oneshot::Receiver<S>) {
        let (owner, returned) = oneshot::channel();
        let lent = Some((stream, owner));
        (Self { lent, connection }, returned)
    }

    fn stream(&mut self) -> Pin<&mut S> {
        Pin::new(&mut self.lent.as_mut().expect("it is taken only on drop").0)
    }
}

impl<S> Drop for Transport<S> {
    fn drop(&mut self) {
        if let Some((stream, owner)) = self.lent.take() {
            drop(owner.send(stream));
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Transport<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        ready!(self.stream().poll_read(context, into))?;
        if into.filled().len() > before {
            self.connection.on_read();
        }
        Poll::Ready(Ok(()))
    }
}

/// The status of a response that begins with these bytes, if it blames the client.
fn client_error(bytes: &[u8]) -> Option<StatusCode> {
    let status = bytes.strip_prefix(b"HTTP/1.1 ")?.get(..3)?;
    StatusCode::from_bytes(status).ok().filter(StatusCode::is_client_error)
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Transport<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Some(first) = parts.first()
            && client_error(first).is_some_and(|status| self.connection.reject(status))
        {
            return Poll::Ready(Ok(first.len()));
        }
        let written = self.stream().poll_write_vectored(context, parts);
        match written {
            Poll::Pending => self.connection.on_blocked(),
            Poll::Ready(Ok(bytes)) => self.connection.on_written(bytes),
            Poll::Ready(Err(_)) => {}
        }
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.lent.as_ref().is_some_and(|(stream, _)| stream.is_write_vectored())
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = self.stream().poll_flush(context);
        match flushed {
            Poll::Pending => self.connection.on_blocked(),
            Poll::Ready(_) => self.connection.on_flushed(),
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The owner still has to write the response that was held back.
        if self.connection.rejected().is_some() {
            return Poll::Ready(Ok(()));
        }
        self.stream().poll_shutdown(context)
    }
}
