//! The state machines that a handle runs for its reads, in the runtime and in the simulator.

pub use crate::client::paging::{PageCursor, PageRequest, Paged, PartialRead};
pub use crate::client::quorum_read::{
    Candidate, Dated, QuorumRead, Step, Verdict, Witnesses, covering_mode, local_mode, testimony_timeout,
};
