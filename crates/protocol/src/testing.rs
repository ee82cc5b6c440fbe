//! Small values for the unit tests of the protocol.

use std::sync::Arc;

use super::config::{NodeConfig, Profile, Start};
use plimsoll_core::id::{ClusterId, GenesisId, NodeId, StorageId, TransactionId};
use plimsoll_core::record::Submitted;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Record, ThunkId, Transaction};

/// Milliseconds since the Unix epoch at which the tests' time begins.
pub(crate) const START_MS: u64 = 1_800_000_000_000;

/// A small position.
pub(crate) fn hlc(place: u64) -> Hlc {
    Hlc::from_bits(place)
}

/// The record at a small position.
pub(crate) fn record(place: u64) -> Arc<Record> {
    Arc::new(Record {
        hlc: hlc(place),
        transaction: transaction(place),
    })
}

/// A transaction that differs from others by its number.
pub(crate) fn transaction(number: u64) -> Transaction {
    let name = "test".into();
    let call = Submitted::bare(ThunkId { name, version: 1 }, Default::default());
    let id = TransactionId::from_parts(START_MS, [number as u8; 10]);
    Transaction::new(id, call, Default::default())
}

/// A node of a data centre that believes its own clock.
pub(crate) fn config(id: NodeId) -> NodeConfig {
    NodeConfig {
        id,
        cluster: ClusterId::new(1),
        genesis: GenesisId::new(1),
        storage: StorageId::new(id.number().into()),
        start: Start::AtOnce,
        profile: Profile::lan(),
        seed: 1,
    }
}

/// The node with this number.
pub(crate) fn node(number: u32) -> NodeId {
    NodeId::new(number)
}
