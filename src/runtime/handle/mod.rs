//! The handle on a database, and its methods.

pub(crate) mod actions;
pub(crate) mod captures;
pub(crate) mod catalog;
pub(crate) mod consume;
pub(crate) mod database;
pub(crate) mod dry_run;
pub(crate) mod error;
mod feed;
mod given_ids;
mod groups;
mod history;
mod ids;
pub(crate) mod index_check;
mod internal;
pub(super) mod key_types;
mod limited;
pub(crate) mod live;
mod live_turns;
mod migrated_at;
mod migrations;
pub(crate) mod obstacles;
pub(crate) mod plan;
pub(crate) mod query;
mod quorum;
mod race;
mod read;
mod register;
mod renew;
pub(crate) mod report;
pub(crate) mod shared;
mod shutdown;
pub(crate) mod snapshot;
pub(crate) mod staged;
pub(crate) mod standing;
mod steered;
mod subscribed;
mod tables;
mod together;
mod totals;
mod turns;
pub(crate) mod watch;

/// A future that is compiled once, in this crate, if a function that is never inlined makes it. The
/// body of an `async fn` is compiled in every crate that awaits it, with all that it calls.
pub(crate) type Compiled<'a, T> = futures_util::future::BoxFuture<'a, T>;
