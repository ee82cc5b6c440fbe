//! How many connections there may be. Each takes a file descriptor, and the database needs some for
//! its own files.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Extension;
use axum::Router;
use axum::serve::{IncomingStream, Listener, serve};

use tokio::sync::Semaphore;
use tower::service_fn;

/// Half of the files that the process may have open.
fn connections_max() -> usize {
    #[cfg(unix)]
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    #[cfg(not(unix))]
    let files = None::<u64>;
    let half = files.map_or(usize::MAX, |files| (files / 2) as usize);
    half.clamp(1, Semaphore::MAX_PERMITS)
}

/// Answers requests. Connections beyond the limit wait until another one ends.
pub(crate) async fn serve_within_limit<L>(listener: L, router: Router) -> std::io::Result<()>
where
    L: Listener,
    L::Addr: std::fmt::Debug,
{
    serve_at_most(connections_max(), listener, router).await
}

async fn serve_at_most<L>(connections: usize, listener: L, router: Router) -> std::io::Result<()>
where
    L: Listener,
    L::Addr: std::fmt::Debug,
{
    let places = Arc::new(Semaphore::new(connections));
    let connected = service_fn(move |_: IncomingStream<'_, L>| {
        let (places, router) = (Arc::clone(&places), router.clone());
        async move {
            let place = places.acquire_owned().await.expect("the semaphore is never closed");
            // The service lives as long as the connection, and the place with it.
            Ok::<_, Infallible>(router.layer(Extension(Arc::new(place))))
        }
    });
    serve(listener, connected).await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_connection_beyond_the_limit_waits_until_another_one_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = Router::new().route("/", get(async || "here"));
        tokio::spawn(serve_at_most(1, listener, router));
        let ask = async || {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
            stream
        };
        let answered = async |stream: &mut TcpStream| {
            let mut answer = [0; 12];
            stream.read_exact(&mut answer).await.unwrap();
            assert_eq!(&answer, b"HTTP/1.1 200");
        };
        let mut first = ask().await;
        answered(&mut first).await;
        let mut second = ask().await;
        let early = timeout(Duration::from_millis(100), answered(&mut second)).await;
        assert!(early.is_err(), "the first connection is still open");
        drop(first);
        timeout(Duration::from_secs(30), answered(&mut second))
            .await
            .expect("there is a place now");
    }
}
