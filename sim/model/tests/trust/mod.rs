//! Abstract models of trust, held results, switches and rollbacks (R-1 to,
//!
//!
//! `holding` has the rules for releasing and voiding results, over the values in `state`.
//! `progress` says what must follow an outage, and `scenes` checks both. `switches` takes releasing
//! and voiding as single steps, and checks which build becomes active. `rollback` checks when a
//! deploy may replace the nodes of a build that is stuck.
//!
//! The log and the choice of one decree for each epoch are assumed. Repeated ids and stand-ins are
//! left out, and only `rollback` evaluates out of order. `--nocapture` prints the state counts, and
//! the schedule that catches each planted bug.

mod holding;
mod progress;
mod rollback;
mod scenes;
mod search;
mod state;
mod switches;
