//! Captures: all inputs of one evaluation, with which any build of the program can repeat it
//! without a database.
//!
//! A node of the record's build [makes](Capture::make) one by evaluating the record once more.
//! `docs/internals/deploys.md#captures` says where its inputs come from. Tests:
//! `tests/captures.rs`, and `captures` in the simulator.

mod captured;
mod changes;
mod error;
mod file;
mod inputs;
mod making;
mod messages;
mod replay;
mod shown;
mod tally;

pub use captured::Capture;
pub use error::CaptureError;
pub use inputs::{Found, Read};
pub use making::Original;
pub use messages::{CaptureRequest, CaptureResponse, CapturedPanic, Listed, choose_latest};
pub use replay::{Replay, Unfinished};
pub use shown::one_line;
pub use tally::{ReplayedCalls, Tally, Verdict};
