//! An exhaustive check of Plimsoll's protocol core on small clusters.
//!
//! The node that is checked is the production one, [`plimsoll_protocol::node::Node`]: a state of
//! the model is two or three of them, their logs, the frames in flight, and what must be remembered
//! for the properties. `stateright` goes through every order of deliveries, syncs, crashes and
//! submissions, up to the bounds of [`Settings`](settings::Settings). What is bounded and what is
//! abstracted stands in `docs/internals/verification.md#model-checking`. Clusters of several
//! [`groups`] are too large for that, and get random walks.

pub mod action;
mod dice;
pub mod groups;
pub mod history;
pub mod host;
pub mod logs;
pub mod past;
pub mod property;
pub mod report;
pub mod scene;
pub mod search;
pub mod settings;
pub mod state;
pub mod step;
mod testimony;
pub mod walk;
