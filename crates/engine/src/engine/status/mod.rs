//! What a replica reports to operators, and the measurements behind it.

pub(crate) mod code;
pub(crate) mod distance;
pub(crate) mod healing;
pub(crate) mod health;
pub(crate) mod latencies;
pub(crate) mod queues;
pub(crate) mod refusals;
pub(crate) mod replica;
pub(crate) mod traces;
