//! Translates between the engine and what earlier releases have fixed: the types of
//! [`driver`](crate::driver), and the form in which frames carry the engine's messages.
//!
//! A shell of the released interface has no builds, does not heal and does not relay, because those
//! are switched on through `internal`. So their messages never reach the adapter.

mod convert;
pub(crate) mod driver;
mod evaluation;
mod frames;
pub(crate) mod messages;
#[cfg(test)]
mod tests;
