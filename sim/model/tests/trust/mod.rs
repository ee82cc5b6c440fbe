//! Abstract models of trust, held results and switches.
//!
//! `holding` has the rules for releasing and voiding results, over the values in `state`.
//! `progress` says what must follow an outage, and `scenes` checks both. `switches` takes releasing
//! and voiding as single steps, and checks which build becomes active.
//!
//! The log and the choice of one decree for each epoch are assumed. Evaluation out of order,
//! repeated ids and stand-ins are left out. `--nocapture` prints the state counts, and the schedule
//! that catches each planted bug.

mod holding;
mod progress;
mod scenes;
mod search;
mod state;
mod switches;
