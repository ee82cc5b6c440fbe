//! What exists only for the data and the nodes of earlier releases.

pub(crate) mod frames;
pub(crate) mod origin;
