//! What the threads of a replica share: its versions, the batches that are out for evaluation, and
//! the ways to read them.

pub(crate) mod captures;
pub mod confined;
pub(crate) mod damage;
pub(crate) mod dry_run;
pub(crate) mod findings;
pub(crate) mod pages;
pub(crate) mod pieces;
pub(crate) mod pipeline;
pub(crate) mod published;
pub(crate) mod shared;
pub(crate) mod snapshot;
pub(crate) mod speculation;
pub(crate) mod sync;
pub(crate) mod trial;
