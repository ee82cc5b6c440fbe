//! Small values for the unit tests of the stores.

use plimsoll_core::codec::value::annex::Annexed;
use plimsoll_core::id::NodeId;
use plimsoll_core::key::Value;
use plimsoll_core::time::{Hlc, Timestamp};

/// A timestamp of the first node.
pub(crate) const fn at(count: u64) -> Timestamp {
    Timestamp {
        hlc: Hlc::from_bits(count),
        node: NodeId::new(1),
    }
}

/// A row of no particular type that expires at this time.
pub(crate) fn expiring(plain: &[u8], expiry: Hlc) -> Value {
    Annexed::new(plain, &[], &[]).with(Some(expiry), [])
}
