//! The network side of a running node: it serves peers and clients, and tracks the other nodes.

mod distance;
mod leases;
pub(crate) mod neighbours;
pub(crate) mod serving;
mod sessions;
mod shares;
