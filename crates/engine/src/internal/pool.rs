//! What a shell needs to share its threads among dry runs and query functions.

pub use crate::engine::{LongRun, Owner, Pool, RunId, Turn};
