//! What the bytes of a record mean: its wrapper, the stamp of its rules, and the marks among its
//! keys.
//!
//! [`Transaction`](crate::transaction::Transaction) is released and stored, so it cannot gain a
//! field. Everything that later releases say about a record is therefore encoded in its arguments
//! and its footprint. This module alone knows how; other code asks a [`Header`].

mod header;
pub(crate) mod marks;
mod route;
mod rules;
mod skipped;
mod stamp;
mod submitted;
mod trust;
mod wrapped;

pub(crate) use header::Header;
pub use header::{is_submitted_by_nodes, required};
pub use route::Route;
pub(crate) use rules::Rules;
pub use skipped::Skipped;
pub use stamp::stamp;
pub(crate) use submitted::{Kind, Submitted};
pub use submitted::{content_of, unwrapped};
pub(crate) use trust::{Trust, Trusted};
pub use wrapped::Wrapped;
pub(crate) use wrapped::{Declaration, Keys, Retry, Stages};
