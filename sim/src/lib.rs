//! A discrete-event simulator of whole Plimsoll clusters. To test your own thunks, begin with
//! [`Kit`].

pub mod bound;
pub mod bundled;
pub mod calibrate;
pub mod calibration;
pub mod client;
pub mod clock;
pub mod cost;
pub mod delays;
pub mod export;
#[doc(hidden)]
pub mod internal;
mod jobs;
pub mod kit;
pub mod network;
pub mod page;
mod panic;
pub mod placement;
pub mod port;
pub mod queue;
pub mod recording;
pub mod report;
pub mod run;
pub mod scenario;
mod scheduler;
pub mod shrink;
pub mod study;
pub mod swarm;
pub mod sweep;
pub mod topology;
pub mod watch;
pub mod world;

pub use kit::Kit;

/// Compiles and runs the examples of `docs/guide/testing.md` together with the tests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guide/testing.md")]
struct TestingPage;
