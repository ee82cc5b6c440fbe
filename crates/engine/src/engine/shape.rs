//! What a cluster consists of when it begins.

use std::sync::Arc;

use plimsoll_core::groups::Layout;
use plimsoll_protocol::config::Membership;

/// The nodes of a cluster's first epoch, and which keys they store.
#[derive(Clone, Debug)]
pub enum Shape {
    /// Every member stores all keys.
    Whole(Membership),
    /// There are groups. The worker needs [the same ones](crate::engine::Worker::with_groups).
    Groups(Arc<Layout>),
}
