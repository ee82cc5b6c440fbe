//! What travels between threads: calls, frames and events for a replica, and the thunks that all
//! threads share.

pub(crate) mod calls;
pub(crate) mod code;
pub(crate) mod inbox;
pub(crate) mod panics;
pub(crate) mod pool;
pub(crate) mod transport;
