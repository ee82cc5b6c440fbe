//! The keys of a configuration file, as `--print-config` describes them.

/// The name, the default and the description of each key.
pub(super) const KEYS: [(&str, &str, &str); 23] = [
    (
        "folder",
        "none, required",
        "The node's data directory: created by `plimsoll init`, or empty for a joining node.",
    ),
    (
        "credentials",
        "none, required",
        "The directory of certificate.pem, key.pem and authority.pem. The certificate sets the node's id.",
    ),
    (
        "listen",
        "0.0.0.0:7400",
        "The UDP address and port to listen on for nodes and clients; port 0 picks a free one.",
    ),
    (
        "advertise",
        "the value of listen",
        "The address at which others reach this node. Required when listening on all addresses.",
    ),
    (
        "peers",
        "none",
        "The addresses of other nodes, by id. Further nodes are discovered through them.",
    ),
    (
        "members",
        "none",
        "The ids of a new cluster's first members, in place of `plimsoll init`. It counts only while the data \
         directory is empty, and the cluster begins once all of them run with the same list.",
    ),
    (
        "profile",
        "lan",
        "The timing profile, lan or wan, which the keys below override. Give all nodes the same one.",
    ),
    (
        "tick",
        "1ms in lan, 2ms in wan",
        "The interval between a busy node's messages to each peer. A commit waits for a tick or two.",
    ),
    (
        "idle_tick",
        "100ms",
        "The interval between an idle node's messages to each peer.",
    ),
    (
        "suspect_after",
        "500ms in lan, 2s in wan",
        "The failure detection timeout: how long a node may be silent before the others continue without it.",
    ),
    (
        "clock_offset_max",
        "500ms",
        "The maximum clock offset between healthy machines. Must be the same on all nodes.",
    ),
    (
        "deadline_ms",
        "10000",
        "The timeout for calls within this process, in milliseconds.",
    ),
    (
        "memory",
        "half of the machine's memory, or of its container's",
        "The memory budget, such as \"4GiB\".",
    ),
    (
        "cache_mb",
        "about a quarter of the memory budget",
        "The size of the read cache, in MiB.",
    ),
    (
        "evaluation_threads",
        "the number of processors, from 2 to 8",
        "The maximum number of evaluation threads. More than one is used only for slow transactions.",
    ),
    (
        "http",
        "none",
        "The address and port (TCP) for HTTP: health, metrics, and data in JSON. See docs/reference/http.md.",
    ),
    (
        "https",
        "none",
        "The address and port for HTTPS, with this node's certificate, which must list the host names that clients \
         use: `plimsoll certs renew --host`.",
    ),
    (
        "http_tokens",
        "none",
        "The file of tokens for the HTTP data API: on each line a role, a token, and optionally a name and a scope. \
         SIGHUP reloads it. Without it, no data is served over HTTP.",
    ),
    (
        "http_open",
        "false",
        "Whether a node without tokens serves data on a loopback address, to every program of this machine. That \
         includes a proxy, and so its clients.",
    ),
    (
        "http_unencrypted",
        "false",
        "Whether tokens are accepted at an address for HTTP that is not loopback, because a TLS proxy or the network \
         protects them.",
    ),
    (
        "http_origins",
        "none",
        "The origins whose web pages may read and write over HTTP, as in [\"https://shop.example.org\"].",
    ),
    (
        "log",
        "human",
        "The format of the log on standard error: human or json.",
    ),
    (
        "log_level",
        "info",
        "The log level: off, error, warn, info, debug or trace, optionally followed by levels per target: \
         info,plimsoll::transaction=trace.",
    ),
];
