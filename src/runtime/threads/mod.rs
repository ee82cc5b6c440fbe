//! The threads of a replica: one for each machine of its driver.

mod load;
mod log;
pub(crate) mod replica;
mod worker;
