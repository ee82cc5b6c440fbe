//! The partitions that a thunk names.

/// The tenants whose rows a thunk [means to touch](super::Thunk::named_partitions).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Partitions(pub(crate) Vec<u64>);
