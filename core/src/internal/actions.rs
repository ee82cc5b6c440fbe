//! What workers, tools and the test kit need of actions.

pub use crate::action::steps::{Lease, Report, Step, StepOf, by_group};
pub use crate::thunk::action_queue::{
    add_count, counted_range, due_entry, due_range, failing_entry, failing_range, is_failing,
};
pub use crate::thunk::job::ACTION_PREFIX;
