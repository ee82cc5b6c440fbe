//! What the bytes of a record mean: its wrapper, the stamp of its rules, and the marks among its
//! keys.
//!
//! [`Transaction`](crate::transaction::Transaction) is released and stored, so it cannot gain a
//! field. Everything that later releases say about a record is therefore encoded in its arguments
//! and its footprint. This module alone knows how; other code asks a [`Header`].

mod header;
pub mod marks;
mod route;
mod rules;
mod skipped;
pub mod stamp;
mod submitted;
mod trust;
mod wrapped;

pub use header::{Header, is_submitted_by_nodes, required, trusts};
pub use route::Route;
pub(crate) use rules::Rules;
pub use skipped::Skipped;
pub use stamp::stamp;
pub use submitted::{Kind, Submitted, content_of, unwrapped};
pub use trust::{Trust, Trusted};
pub(crate) use wrapped::Declaration;
pub use wrapped::{Keys, Retry, Stages, Wrapped};
