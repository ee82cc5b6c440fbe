//! The limits of the server. `docs/reference/http.md` lists them.

use std::time::Duration;

use plimsoll::limits::VALUE_BYTES_MAX;

/// Bytes of a request's body at most: those of the largest value, each written in JSON as six
/// characters.
pub(crate) const BODY_BYTES_MAX: usize = 6 * VALUE_BYTES_MAX + (64 << 10);

/// The most transactions in a batch: a quarter of those that may wait at a node.
pub(crate) const BATCH_TRANSACTIONS_MAX: usize = 1_000;

/// The most subscriptions in a stream. The clients know this number, and open another stream.
pub(crate) const STREAM_SUBSCRIPTIONS_MAX: usize = 1_000;

/// A subscription counts once more for each so many bytes of its arguments.
pub(crate) const SUBSCRIPTION_ARGUMENT_BYTES: usize = 4 << 10;

/// The memory budget for each subscription. Its task, its arguments and a queued result that is too
/// small to be counted take at most about a third of this.
const BUDGET_BYTES_PER_SUBSCRIPTION: usize = 32 << 10;

/// Subscriptions at most where the memory budget is not known.
const SUBSCRIPTIONS_WITHOUT_BUDGET: usize = 65_536;

/// Bytes of a request's URL and headers at most, and of each buffer of a connection. A scan's URL
/// with three of the longest keys takes half of this.
pub(crate) const HEADERS_BYTES_MAX: usize = 64 << 10;

/// A scan's page, and the list of a dry run's writes, end once they have so many bytes of JSON.
pub(crate) const PAGE_BYTES: usize = 2 << 20;

/// A body makes progress each time that so many bytes have moved. If any byte counted, a client
/// could hold memory for ever by sending one now and then.
pub(crate) const PROGRESS_BYTES: usize = 16 << 10;

/// The memory budget for each connection, whose buffers take at most about a quarter of this.
const BUDGET_BYTES_PER_CONNECTION: usize = 256 << 10;

/// Connections at most where the memory budget is not known.
const CONNECTIONS_WITHOUT_BUDGET: usize = 16_384;

/// How long the server waits for a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// For the headers of a request: from its first byte on, or from the opening of the connection.
    pub(crate) headers: Duration,
    /// For progress of a request's body.
    pub(crate) body: Duration,
    /// For progress of a response. The kernel takes bytes in large steps, so this is longer.
    pub(crate) response: Duration,
    /// For progress of a body whose memory another request needs.
    pub(crate) stalled: Duration,
    /// For the next request. Proxies commonly give up a connection after 60 s, and should be first.
    pub(crate) idle: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            headers: Duration::from_secs(10),
            body: Duration::from_secs(10),
            response: Duration::from_secs(30),
            stalled: Duration::from_secs(1),
            idle: Duration::from_secs(75),
        }
    }
}

/// How many subscriptions all streams of a server may have.
pub(crate) fn subscriptions_max(budget_bytes: Option<usize>) -> usize {
    budget_bytes.map_or(SUBSCRIPTIONS_WITHOUT_BUDGET, |bytes| {
        bytes / BUDGET_BYTES_PER_SUBSCRIPTION
    })
}

/// How many connections a server may have: what the memory budget allows, within half of the files
/// that the process may have open.
pub(crate) fn connections_max(budget_bytes: Option<usize>) -> usize {
    #[cfg(unix)]
    let files = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    #[cfg(not(unix))]
    let files = None::<u64>;
    let by_files = files.map_or(usize::MAX, |files| (files / 2) as usize);
    let by_memory = budget_bytes.map_or(CONNECTIONS_WITHOUT_BUDGET, |bytes| bytes / BUDGET_BYTES_PER_CONNECTION);
    by_files.min(by_memory).max(2)
}
