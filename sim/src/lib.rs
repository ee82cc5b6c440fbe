//! A discrete-event simulator of whole Plimsoll clusters. To test your own thunks, begin with
//! [`Kit`].

mod bound;
mod bundled;
mod calibrate;
mod calibration;
mod client;
mod clock;
mod cost;
mod delays;
#[doc(hidden)]
pub mod internal;
mod jobs;
pub mod kit;
mod network;
mod page;
mod panic;
mod placement;
mod port;
mod queue;
mod recording;
mod report;
mod run;
pub mod scenario;
mod scheduler;
mod shrink;
mod study;
mod swarm;
mod sweep;
mod topology;
mod watch;
mod world;

pub use kit::Kit;

/// Compiles and runs the examples of `docs/guide/testing.md` together with the tests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guide/testing.md")]
struct TestingPage;
