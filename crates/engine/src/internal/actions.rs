//! What workers, tools and the test kit need of actions.

pub use crate::client::worker::{Look, Setback, Survey, Task, Ticket, Worker};
pub use plimsoll_core::action::attempt::{Lease, Report};
pub use plimsoll_core::action::steps::{Delivery, Step, StepOf, Terms, can_run};
pub use plimsoll_core::thunk::action_queue::{
    add_count, counted_range, due_entry, due_range, failing_entry, failing_range, failing_range_of, is_failing, job_id,
    leased_entry, leased_range,
};
pub use plimsoll_core::thunk::action_tally::{Tally, add_tally, tally_range};
pub use plimsoll_core::thunk::job::ACTION_PREFIX;
