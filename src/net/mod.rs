//! The network: one QUIC endpoint for each process, mutually authenticated.
//!
//! An [`Endpoint`] is one UDP socket that speaks QUIC. Only the certificate at the other end of a
//! connection says who that end is ([`Caller`]). The cluster's own [`Authority`] makes the
//! certificates. [`Peers`] carries the protocol's frames to the other nodes. [`ClientConnection`]
//! carries requests and their answers, whose bytes have no meaning here.
//!
//! | what | which end sends or opens it | what it carries |
//! |---|---|---|
//! | datagrams between two nodes | the sender | one frame each, which waits for no other frame |
//! | unidirectional stream, one for each direction between two nodes | the sender | frames that are large, or sent once, in order |
//! | unidirectional stream, one for each piece of a snapshot | the sender | one frame, which yields to the others |
//! | bidirectional stream, one for each connection | a client, or a node | requests, and answers in any order |
//!
//! Each node connects to the others to send, and receives on the connections that they made. So two
//! nodes need not agree on which connection to keep. The endpoint refuses and counts ([`Refused`])
//! what is malformed, too large, from another cluster, or different from what its certificate says.
//! That harms nothing else. Bytes that are not even a QUIC packet are dropped below this module,
//! uncounted. [`Bounds`] limits how much others can make an endpoint hold.
//!
//! When a node was killed and comes back, both sides notice at once. The node disowns packets for
//! its old connections. A peer that it calls also calls back at once, without waiting for the next
//! attempt.
//!
//! This module sends nothing again, beyond what QUIC does on one connection: the protocol goes on
//! from the position that was acknowledged. The protocol version is `plimsoll/4`, agreed in the
//! handshake. Tests: `tests/net`.

mod address;
mod bounds;
mod certificates;
mod close;
mod congestion;
mod credentials;
mod distrust;
mod endpoint;
mod frames;
mod legacy;
mod name;
mod peers;
mod places;
mod presence;
mod refused;
mod requests;
mod resolver;
mod restart;
mod serial;
mod service;
mod socket;
mod tended;
mod tls;
mod validity;

pub use address::{Address, InvalidAddress};
pub use bounds::{Bounds, InvalidBounds};
pub use certificates::{Authority, IssueError, Issued};
pub use credentials::{Certificate, Credentials, CredentialsError, CredentialsFiles, Part, REVOKED};
pub use endpoint::{ConnectError, Endpoint, EndpointError, Load, RenewError};
pub use name::Caller;
pub(crate) use peers::weight;
pub use peers::{PeerStatus, Peers};
pub use refused::Refused;
pub(crate) use requests::Duty;
pub use requests::{AnswerBytes, ClientConnection, RequestError};
pub use serial::Serial;
pub(crate) use service::Later;
pub use service::Service;
pub use validity::Validity;
