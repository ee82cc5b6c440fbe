//! What Plimsoll's other crates need of this one, and programs must not use. It may change in any
//! release.

pub mod text;

pub use crate::net::endpoint::{ConnectError, Endpoint, Load};
pub use crate::net::peers::{PeerStatus, Peers};
pub use crate::net::refused::Refused;
pub use crate::net::requests::{AnswerBytes, ClientConnection, RequestError};
pub use crate::net::service::Service;
pub use crate::runtime::handle::report::{BuildStatus, NodeReport};
pub use crate::runtime::process::ProcessStatus;
