//! Databases in other processes: how a call and its answer travel, and where nodes are.

pub(crate) mod allowed;
pub(crate) mod captures;
pub(crate) mod codec;
pub(crate) mod common;
pub(crate) mod directory;
pub(crate) mod legacy;
pub(crate) mod replica;
pub(crate) mod status;
pub(crate) mod typing;
pub(crate) mod wire;
