//! The builders, which open replicas of this process, a node of a cluster, or a handle on a remote
//! database.

pub(crate) mod builder;
pub(crate) mod cluster;
pub(crate) mod connect;
mod failed_builds;
mod founding;
mod legacy;
pub(crate) mod node;
mod relay;
mod tables;
mod takeover;
mod unseen_edits;

/// A database that is being opened.
type Opening = super::handle::Compiled<'static, Result<crate::Plimsoll, super::setup::failure::OpenError>>;
