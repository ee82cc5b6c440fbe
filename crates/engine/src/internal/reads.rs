//! What the shells need for strict reads, query functions and typed scans.

use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::engine::state::dry_run::is_active;
use crate::engine::{Answer, Caller, ClientShare, LocalReader};
use crate::executor::DryRun;
use plimsoll_core::codec::{self, Datum, DecodeError, EncodeError};
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::{Direction, Key, KeyRange, Value};
use plimsoll_core::limits::RECORD_BYTES_MAX;
use plimsoll_core::query::{Query, ReadMode};
use plimsoll_core::table::{Indexing, KeyType, RowError, Table, TableKey, range_of};
use plimsoll_core::thunk::meter::Meter;
use plimsoll_core::thunk::{Effects, QueryFn, Registry};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Abort, Footprint, ThunkId, Transaction};
use plimsoll_protocol::node::Node;
use plimsoll_protocol::node::check_size;

pub use crate::client::interest::{Interest, Poll, Sieve};
pub use crate::client::live::{Due, Subscriptions};
pub use crate::client::live_results::{Fingerprint, LiveResults, Update};
pub use crate::client::live_window::Window;
pub use crate::engine::state::confined::may_read;
pub use plimsoll_core::table::key_scan::KeyScan;
pub use plimsoll_core::table::walk::{Filling, Found, Stuck, Walk, omit_entries};
pub use plimsoll_core::thunk::query::{Basis, Queried, first_expiry, query_id};
pub use plimsoll_protocol::node::witness::{Present, Testimony};

/// A query that costs more, which takes about a millisecond, does not run on its caller's thread.
const LOCAL_COST_MAX: u64 = 1 << 20;

/// What a replica of this process testifies to now.
pub fn testimony(reader: &LocalReader) -> Option<Testimony> {
    reader.testimony()
}

/// The same for a node without a driver.
pub fn testimony_of(node: &Node) -> Option<Testimony> {
    node.testify([node].into_iter())
}

/// Counts a quorum read of this process in the replica's metrics.
pub fn note_strict_read(reader: &LocalReader, lasted: Duration) {
    reader.note_strict_read(lasted);
}

/// What the reader's thread would answer, if that takes neither long nor the disk.
pub fn answer_at_once(reader: &LocalReader, at: Hlc, query: &Query, caller: &impl Caller) -> Option<Answer> {
    reader.answer(ReadMode::At(at), query, caller.share())
}

/// The same for an attempt at a quorum read, which the engine has not seen. Counts it as strict.
pub fn answer_testified(
    reader: &LocalReader,
    mode: ReadMode,
    query: &Query,
    share: &Arc<ClientShare>,
) -> Option<Answer> {
    check_size(query).ok()?;
    let answer = reader.answer(mode, query, Some(share))?;
    reader.note_strict_read(Duration::ZERO);
    Some(answer)
}

/// Whether a registry has a query function of this id.
pub fn is_query(registry: &Registry, id: &ThunkId) -> bool {
    registry.is_query(id)
}

/// The dry run that calls a query function.
pub fn query_call(thunk: ThunkId, arguments: Value) -> Transaction {
    Transaction {
        id: TransactionId::from_u128(0),
        thunk,
        arguments,
        footprint: Footprint::new(),
    }
}

/// The encoded arguments of a query function, which any build reads.
///
/// # Errors
///
/// They have no encoding.
pub fn arguments<Q: QueryFn>(query: &Q) -> Result<Value, EncodeError> {
    codec::call::by_name(query).map_or_else(|| codec::encode_value_within(query, RECORD_BYTES_MAX), Ok)
}

/// The output of a query function, from any build.
///
/// # Errors
///
/// It is not of this type.
pub fn output<O: DeserializeOwned>(output: &Value) -> Result<O, DecodeError> {
    codec::call::decode_output(output)
}

/// The run of a query function that a dry run reports.
pub fn queried(
    at: Hlc,
    DryRun {
        outcome,
        writes,
        cost,
        found,
    }: DryRun,
) -> Option<Queried> {
    Queried::of_effects(at, Effects { outcome, writes, cost }, found)
}

/// Runs a query function on this thread. Returns `None` if this replica cannot, and `Some(None)` if
/// it takes too long for that, is likely to wait for the disk, or is not registered.
pub fn run_here<Q: QueryFn>(
    reader: &LocalReader,
    (mode, registry): (ReadMode, &Registry),
    query: &Q,
) -> Option<Option<Queried<Q::Output>>> {
    let id = query_id(Q::NAME);
    let Some((meter, coldness)) = registry.query_meters(&id).filter(|(_, coldness)| !coldness.is_cold()) else {
        return Some(None);
    };
    let (run, cost) = reader.run(mode, |at, view| {
        let _timer = meter.and_then(Meter::start);
        let run = || Queried::run((&id, None), (at, view), LOCAL_COST_MAX, |db| query.run(db));
        coldness.observe(|| is_active(registry, view, None).then(run))
    })?;
    if matches!(run.result, Err(Abort::TooCostly { .. })) {
        return Some(None);
    }
    meter.inspect(|meter| meter.count(run.result.as_ref().err(), cost));
    Some(Some(run))
}

/// When a row expires by the rule of its table.
pub fn end_of<K: TableKey, V: DeserializeOwned, I: Indexing<K, V>>(
    table: &Table<K, V, I>,
    key: K::Borrowed<'_>,
    value: &V,
) -> Option<Hlc> {
    table.end_of(key, value)
}

/// What all keys of `table` begin with that have these first components.
pub fn key_prefix(table: &str, key_type: KeyType<'_>, components: &[Datum]) -> Option<Key> {
    let mut bytes = range_of(table).start().as_bytes().to_vec();
    key_type.encode_prefix(components, &mut bytes).map(|()| Key::new(bytes))
}

/// What a scan has left of `range` behind `last`, which may be any key.
pub fn rest_of(range: &KeyRange, last: &Key, direction: Direction) -> KeyRange {
    range.beyond(last, direction).within(range)
}

/// The variant and fields of a typed refusal.
pub fn detail_of(abort: &Abort) -> Option<Datum> {
    let Abort::Declined { reason, .. } = abort else {
        return None;
    };
    codec::decode_strictly(&Value::new(codec::split_names(reason)?.1)).ok()
}

/// Fails for a range of one of the table's indexes.
#[inline]
pub fn check_not_of_index<K, V, I>(table: &Table<K, V, I>, range: &KeyRange) -> Result<(), RowError> {
    table.check_not_of_index(range)
}
