//! The log: what the engine has handed to it, and the machine that writes it.

pub(crate) mod durability;
pub(crate) mod unwritten;
pub(crate) mod writer;
