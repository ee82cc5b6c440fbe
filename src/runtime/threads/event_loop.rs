//! The event loop of a replica: a runtime with one thread. It steps the engine and, in a node, owns
//! the socket and the QUIC state. So a frame reaches the engine without waking another thread.
//!
//! Nothing on the loop may block or take long, because a node that is not heard counts as dead.

use std::io;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::blocking::Threads;
use plimsoll_core::id::NodeId;

/// How long the loop goes on after its end, so that connections can say that they are closed.
const LINGER: Duration = Duration::from_millis(2);

/// An event loop. It ends when this value is dropped.
pub(crate) struct EventLoop {
    handle: Handle,
    _ends: oneshot::Sender<()>,
    /// Keeps the threads to which the loop hands its slow work.
    _aside: Arc<Threads>,
}

/// A thread of the replica of `node`.
pub(super) fn thread_of(node: NodeId, part: &str) -> thread::Builder {
    thread::Builder::new().name(format!("plimsoll-{node}-{part}"))
}

impl EventLoop {
    /// Starts the loop of `node`. Returns an error if the machine cannot start another thread, or
    /// open another file.
    pub(crate) fn start(node: NodeId) -> io::Result<Arc<Self>> {
        let (ends, ended) = oneshot::channel::<()>();
        let (tell, built) = std::sync::mpsc::channel();
        // A runtime must not be dropped within another one, so it never leaves its thread.
        thread_of(node, "protocol").spawn(move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                let _ = tell.send(Ok(runtime.handle().clone()));
                runtime.block_on(async {
                    let _ = ended.await;
                    sleep(LINGER).await;
                });
            }
            Err(error) => drop(tell.send(Err(error))),
        })?;
        let handle = built.recv().map_err(io::Error::other)??;
        Ok(Arc::new(Self {
            handle,
            _ends: ends,
            _aside: Threads::shared(),
        }))
    }

    /// Where the tasks of the loop are spawned.
    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }
}
