//! Addresses, certificates and credentials: what a node or a client needs to join the network.
//!
//! All connections use QUIC and are mutually authenticated. Only the certificate at the other end
//! says who that end is ([`Caller`]), and the cluster's own [`Authority`] makes the certificates.
//! [`Bounds`] limits how much others can make a process hold.

mod address;
mod bounds;
mod certificates;
mod close;
mod congestion;
mod credentials;
mod distrust;
pub(crate) mod endpoint;
mod frames;
mod legacy;
mod name;
pub(crate) mod peers;
mod places;
mod presence;
pub(crate) mod refused;
pub(crate) mod requests;
mod resolver;
mod restart;
mod serial;
pub(crate) mod service;
mod socket;
mod tended;
mod tls;
mod validity;

pub use address::{Address, InvalidAddress};
pub use bounds::{Bounds, InvalidBounds};
pub use certificates::{Authority, IssueError, Issued};
pub use credentials::{Certificate, Credentials, CredentialsError, CredentialsFiles, Part, REVOKED};
pub(crate) use endpoint::{ConnectError, Endpoint};
pub use endpoint::{EndpointError, RenewError};
pub(crate) use legacy::Protocol;
pub use name::Caller;
pub(crate) use peers::{Peers, weight};
pub(crate) use requests::{AnswerBytes, ClientConnection, Duty, RequestError};
pub use serial::Serial;
pub(crate) use service::{Later, Service};
pub use validity::Validity;
