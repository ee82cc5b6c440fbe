//! How the memory and the time of a process are divided among its parts and its clients.

pub(crate) mod budget;
pub(crate) mod gate;
pub(crate) mod ledger;
pub(crate) mod pool;
pub(crate) mod share;
