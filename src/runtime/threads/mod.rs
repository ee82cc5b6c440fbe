//! The threads of a replica: its event loop, and one for each other machine of its engine.

mod disk;
pub(crate) mod event_loop;
mod gather;
mod load;
mod log;
mod pool;
pub(crate) mod replica;
mod spare;
pub(crate) mod stack;
mod ticker;
mod turns;
mod worker;
