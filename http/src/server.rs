//! Accepts connections, and speaks HTTP/1.1 on each until it ends, times out or is evicted.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::serve::Listener;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::json;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tower::ServiceExt;

use crate::connections::{Connection, Connections, InProgress};
use crate::limits::HEADERS_BYTES_MAX;
use crate::transport::Transport;

/// After how much silence TCP asks whether the client's machine is still there, and how often.
const KEEPALIVE: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(10));

/// How long a client may go on sending after the last response. Closing a socket with unread bytes
/// resets the connection, and the client would lose the response that says why it was refused.
const LINGER: Duration = Duration::from_secs(5);

/// Answers requests until the future is dropped.
pub(crate) async fn serve(
    connections: &Arc<Connections>,
    mut listener: TcpListener,
    tls: Option<ServerConfig>,
    router: Router,
) -> io::Result<()> {
    let tls = tls.map(|mut tls| {
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        TlsAcceptor::from(Arc::new(tls))
    });
    // This builds the routes once, and not for each request.
    let router: Router = router.with_state(());
    loop {
        let (stream, client) = Listener::accept(&mut listener).await;
        let (connection, tls, router) = (connections.admit().await, tls.clone(), router.clone());
        tokio::spawn(async move {
            let ended = tokio::select! {
                ended = open(stream, tls, router, &connection) => ended,
                () = connection.evicted() => Err(io::Error::other("evicted for a new connection")),
            };
            if let Err(error) = ended {
                tracing::debug!(%client, %error, "closed an HTTP connection");
            }
        });
    }
}

async fn open(
    stream: TcpStream,
    tls: Option<TlsAcceptor>,
    router: Router,
    connection: &Arc<Connection>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE.0).with_interval(KEEPALIVE.1))?;
    let Some(tls) = tls else {
        return speak(stream, router, connection).await;
    };
    // The state of TLS is large, and a plain connection should not pay for it.
    Box::pin(async {
        let stream = tokio::select! {
            stream = tls.accept(stream) => stream?,
            () = connection.timed_out() => return Err(io::Error::other("the TLS handshake timed out")),
        };
        speak(stream, router, connection).await
    })
    .await
}

async fn speak<S>(stream: S, router: Router, connection: &Arc<Connection>) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (transport, mut returned) = Transport::new(stream, Arc::clone(connection));
    let service = service_fn(|mut request: Request<Incoming>| {
        let (in_progress, router) = (connection.begin(), router.clone());
        async move {
            let in_progress = in_progress.ok_or("the connection is being closed")?;
            if !in_progress.is_protected {
                request.extensions_mut().insert(connection.excess());
            }
            request.extensions_mut().insert(connection.streams());
            let Ok(response) = router.oneshot(request).await;
            Ok::<_, &str>(response.map(|body| Responding {
                body,
                _in_progress: in_progress,
            }))
        }
    });
    let http = http1::Builder::new()
        .max_buf_size(HEADERS_BYTES_MAX)
        .serve_connection(TokioIo::new(transport), service)
        .with_upgrades();
    let last = tokio::select! {
        ended = http => match (ended, connection.rejected()) {
            (Err(error), Some(status)) => Some((status, malformed(status, &error))),
            _ => None,
        },
        () = connection.timed_out() => match connection.is_within_headers() {
            true => Some((StatusCode::REQUEST_TIMEOUT, "the request's headers did not arrive in time".to_owned())),
            false => return Err(io::ErrorKind::TimedOut.into()),
        },
    };
    let Ok(stream) = returned.try_recv() else {
        connection.on_upgraded();
        return Ok(());
    };
    // The client may have left already, which is no error.
    drop(timeout(LINGER, close(stream, last)).await);
    Ok(())
}

fn malformed(status: StatusCode, error: &hyper::Error) -> String {
    match status {
        StatusCode::BAD_REQUEST => format!("this is not a valid HTTP/1.1 request: {error}"),
        _ => format!("a request may have at most 100 headers, and {HEADERS_BYTES_MAX} bytes of URL and headers"),
    }
}

/// Ends a connection, after an error response if one is given.
async fn close(mut stream: impl AsyncRead + AsyncWrite + Unpin, last: Option<(StatusCode, String)>) -> io::Result<()> {
    if let Some((status, reason)) = last {
        let body = json!({ "outcome": "refused", "reason": reason }).to_string();
        let headers = format!(
            "content-type: application/json\r\ncontent-length: {}\r\nconnection: close",
            body.len()
        );
        let response = format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}");
        stream.write_all(response.as_bytes()).await?;
    }
    stream.shutdown().await?;
    copy(&mut stream, &mut sink()).await.map(drop)
}

/// The body of a response, whose request is in progress until hyper has taken all of it.
struct Responding {
    body: Body,
    _in_progress: InProgress,
}

impl HttpBody for Responding {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
