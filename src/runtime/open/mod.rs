//! Opens replicas of this process, a node of a cluster, or a handle on a database elsewhere.
//! Repairs and rebuilds folders that cannot be opened.

pub(crate) mod builder;
pub(crate) mod cluster;
pub(crate) mod connect;
mod deploy;
mod distance;
mod failed_builds;
pub(crate) mod failure;
mod first_format;
mod folders;
mod founding;
mod group_folders;
mod inspection;
mod library;
mod machine;
mod migration;
mod neighbours;
pub(crate) mod node;
pub(crate) mod rebuild;
mod recovery;
mod relay;
pub(crate) mod repair;
mod serving;
mod sessions;
mod shares;
mod storage;
mod swap;
mod tables;
mod takeover;
mod thunks;

/// A database that is being opened.
type Opening = super::handle::Compiled<'static, Result<crate::Plimsoll, failure::OpenError>>;
