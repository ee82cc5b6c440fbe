//! The state machines that a handle runs for reads and tables, in the runtime and the simulator.

pub use crate::client::failover::race::Probing;
pub use crate::client::paging::{PageCursor, PageRequest, Paged, PartialRead};
pub use crate::client::quorum_read::{
    Candidate, Dated, QuorumRead, Step, Verdict, Witnesses, covering_mode, local_mode, testimony_timeout,
};
pub use crate::client::tables::{Chore, Upkeep, failed_jobs, waking};
