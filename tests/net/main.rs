//! The network over loopback: real sockets, certificates and time. Every test ends within
//! [`site::within`]'s bound.

mod certificates;
mod datagrams;
mod exchange;
mod groups;
mod hostile;
pub(crate) mod intruder;
mod requests;
mod site;
mod tended;
