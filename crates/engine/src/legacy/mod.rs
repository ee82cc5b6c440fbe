//! What exists only for the data and the nodes of earlier releases.

mod frames;
pub(crate) mod origin;
