//! What a record says beside its keys: the call with its terms, and the header that nodes add.

mod bytes;
mod header;
pub mod legacy;
mod placement;
mod route;
mod seed;
mod skip;
mod stamp;
mod submitted;
mod terms;
mod trust;

pub use crate::rules::Rules;
pub use header::{Encoding, Header};
pub use placement::{BoxedPlacement, Placement};
pub use route::Route;
pub use seed::Seed;
pub use skip::{Class, Skip, Voiding};
pub use stamp::stamp;
pub use submitted::{Form, Submitted};
pub use terms::{Keys, Retry, Stages, Terms};
pub use trust::{Trust, Trusted};
