//! What each role may ask of a node. This is the only place that enforces roles.
//!
//! Every request that comes over the network passes [`check`] before anything else is done for it.
//! Handles for [one client](crate::Plimsoll::limited_to) use the same checks of what is touched.
//! `docs/operate/security.md` has the same rules as a table, and `tests/roles.rs` checks that
//! table.

use super::wire::Request;
use crate::net::Caller;
use crate::runtime::mail::calls::Calls;
use plimsoll_core::codec::decode_value;
use plimsoll_core::feed::access::{is_key_in, is_range_in};
use plimsoll_core::feed::keys::table_of_key;
use plimsoll_core::key::{Key, KeyRange, history};
use plimsoll_core::role::{Role, Scope};
use plimsoll_core::table::range_of;
use plimsoll_core::thunk::{DeleteRange, Refuse, Reservations, Reserve, Resolve, Restoring, Submitted};
use plimsoll_core::transaction::{Abort, Footprint, Outcome, Settlement, ThunkId, Transaction};
use plimsoll_engine::engine::restores::{any_data, is_of_restore, rewrites_history};
use plimsoll_engine::engine::state::confined;
use plimsoll_engine::engine::{Answer, Call, Tried};
use plimsoll_protocol::{Query, ReadMode, Refusal, Reply};

/// The log target of administrative requests, both answered and refused.
pub(crate) const ADMINISTRATION: &str = "plimsoll::administration";

/// Returns the lowest role of a client that may ask this.
///
/// A request that changes the cluster, and not only its data, needs an administrator. A new request
/// of that kind belongs beside [`Request::Change`].
fn needed(request: &Request) -> Role {
    match request {
        Request::NodeStatus(_) | Request::Directory(_) | Request::Genesis | Request::Silent(_) => Role::Reader,
        Request::Read { .. } | Request::Changes(_) | Request::Status(_) | Request::Trace(_) => Role::Reader,
        Request::BackedUp(_) | Request::Layout | Request::LateRules | Request::AdmitsEarlierNodes => Role::Reader,
        Request::Testimony | Request::Written(_) | Request::AnnounceWatch | Request::Lease(..) => Role::Reader,
        Request::Results(..) | Request::Acquaintances => Role::Node,
        Request::Call(call) if call.is_dry_run() => Role::Reader,
        Request::Call(_) => Role::Writer,
        Request::Change(_) | Request::Resume(_) | Request::Scrub | Request::Place(_) => Role::Admin,
        // A capture has the arguments of other clients, and rows of any table.
        Request::Capture(_) => Role::Admin,
    }
}

/// Whether a role may ask this. The role of a node is not above those of clients: a node may ask
/// what nodes tell each other, and gets data only through the protocol and from the journals of its
/// peers. Sessions take the calls that a member
/// relays as those of its client.
pub(crate) fn is_allowed(role: Role, request: &Request) -> bool {
    match role {
        _ if needed(request) == Role::Node => role == Role::Node,
        Role::Node => !request.is_of_data(),
        Role::Reader | Role::Writer | Role::Admin => role >= needed(request),
    }
}

/// Checks whether a caller may ask this. What a transaction touches is known only once it is
/// admitted: see [`check_transaction`].
///
/// On an error nothing has happened. The refusal names the role that the caller has and the one
/// that it needs, or what lies beyond its scope.
pub(crate) fn check(caller: &Caller, request: &Request) -> Result<(), Refusal> {
    if is_allowed(caller.role(), request) {
        return match request {
            Request::Read { query, .. } => check_query(caller, query),
            Request::Changes(query) => check_range(caller, &query.range),
            Request::Capture(_) => check_everything(caller),
            // Only a client that may read everything can have taken a backup.
            Request::BackedUp(_) => check_range(caller, &KeyRange::from(Key::default())),
            // These touch no keys, or are transactions.
            Request::Call(_) | Request::Status(_) | Request::Trace(_) | Request::Results(..) => Ok(()),
            Request::NodeStatus(_) | Request::Directory(_) | Request::Genesis | Request::Silent(_) => Ok(()),
            Request::Layout | Request::LateRules | Request::Testimony | Request::AdmitsEarlierNodes => Ok(()),
            Request::Change(_) | Request::Resume(_) | Request::Scrub | Request::Place(_) => Ok(()),
            Request::Acquaintances | Request::AnnounceWatch => Ok(()),
            // That depends on the program's tables: see `may_lease`.
            Request::Lease(..) => Ok(()),
            // The answer has only keys that the caller may read.
            Request::Written(_) => Ok(()),
        };
    }
    let needed = needed(request);
    match needed {
        Role::Admin => {
            let (role, name) = (caller.role(), caller.name());
            tracing::warn!(target: ADMINISTRATION, %role, name, ?request, %needed, "refused");
        }
        _ => tracing::debug!(%caller, %needed, "refused a request"),
    }
    Err(Refusal::NotAllowed {
        name: caller.name(),
        held: caller.role(),
        needed,
    })
}

/// Checks whether a writer may mark the database as being restored, which takes every node out of
/// service. It may restore only into an empty database, or go on where a restore has begun.
pub(crate) async fn check_restore(caller: &Caller, replica: &Calls) -> Result<(), Refusal> {
    check_range(caller, &KeyRange::from(Key::default()))?;
    let again = || Refusal::Behind { node: replica.node };
    let read = async |query| {
        let sent = replica.send(Call::Read {
            mode: ReadMode::Strict,
            query,
        });
        match sent.map_err(|why| why.refusal().unwrap_or_else(again))?.await {
            Ok(Answer::Rows(Ok(page), _)) => Ok(page.found),
            Ok(Answer::Reply(Reply::Refused(refusal))) => Err(refusal),
            _ => Err(again()),
        }
    };
    let marker = read(Query::keys([Restoring::UNFINISHED.into()])).await?;
    if marker.keys.iter().flatten().any(|marker| is_of_restore(&marker.value))
        || read(any_data()).await?.ranges.iter().all(Vec::is_empty)
    {
        return Ok(());
    }
    let (name, held, needed) = (caller.name(), caller.role(), Role::Admin);
    tracing::warn!(target: ADMINISTRATION, role = %held, name, %needed, "refused to mark a database with data as being restored");
    Err(Refusal::NotAllowed { name, held, needed })
}

/// Whether a caller may have a snapshot kept. That holds back the collection of all old versions,
/// so it needs the rights of an export: to read all keys, or the whole of one of these tables.
pub(crate) fn may_lease<'a>(caller: &Caller, tables: impl Iterator<Item = &'a str>) -> bool {
    let mut exports = tables.map(range_of).chain([KeyRange::from(Key::default())]);
    exports.any(|range| check_range(caller, &range).is_ok())
}

/// Checks that a caller has no scope, of keys or of thunks.
fn check_everything(caller: &Caller) -> Result<(), Refusal> {
    match caller.client().is_some_and(|client| client.scope != Scope::default()) {
        true => Err(out_of_scope(caller, "the calls and rows in a capture".to_owned())),
        false => Ok(()),
    }
}

/// Checks whether a caller may read this.
pub(crate) fn check_query(caller: &Caller, query: &Query) -> Result<(), Refusal> {
    let ranges = query.ranges.iter().map(|scan| &scan.range);
    check_touched(caller, query.keys.iter().filter(|key| !may_read(caller, key)), ranges)
}

/// Checks whether a caller may see everything in a range.
pub(crate) fn check_range(caller: &Caller, range: &KeyRange) -> Result<(), Refusal> {
    check_touched(caller, [].iter(), [range].into_iter())
}

/// Checks whether a caller may submit this transaction, or run it dry. Its thunk, and all that it
/// may touch, must lie in the caller's scope. On an error nothing has happened.
pub(crate) fn check_transaction(caller: &Caller, transaction: &Transaction) -> Result<(), Refusal> {
    if caller.role() == Role::Writer && rewrites_history(&transaction.call.thunk, &transaction.call.arguments) {
        let (name, held, needed) = (caller.name(), Role::Writer, Role::Admin);
        tracing::warn!(target: ADMINISTRATION, role = %held, name, %needed, "refused to change the history of rows");
        return Err(Refusal::NotAllowed { name, held, needed });
    }
    let Some(client) = caller.client().filter(|client| client.scope != Scope::default()) else {
        return Ok(());
    };
    let footprint = &transaction.footprint;
    let keys = footprint.reads.iter().chain(&footprint.writes);
    // The range that it deletes is among those of its footprint.
    let keys = keys.filter(|key| !key.is_system() || **key != DeleteRange::key());
    // An open transaction names its whole scope, and is kept out of the history when it runs.
    let is_scope = |range: &KeyRange| {
        let mut prefixes = client.scope.keys.iter().cloned().map(KeyRange::prefix);
        history::overlaps(range) && transaction.call.is_open() && prefixes.any(|prefix| prefix == *range)
    };
    check_touched(caller, keys, footprint.ranges.iter().filter(|range| !is_scope(range)))?;
    let malformed = |_| out_of_scope(caller, "keys in arguments that cannot be decoded".to_owned());
    let thunk = &transaction.call.thunk;
    if *thunk == ThunkId::of::<Reserve>() {
        // The reserved keys are in the arguments, because reserving neither reads nor writes them.
        let reserve: Reserve = decode_value(&transaction.call.arguments).map_err(malformed)?;
        return check_touched(caller, reserve.keys.iter(), reserve.ranges.iter());
    }
    // These two write no data of users.
    let is_of_all = *thunk == ThunkId::of::<Refuse>() || *thunk == ThunkId::of::<Resolve>();
    match is_of_all || client.scope.has_thunk(&thunk.name) {
        true => Ok(()),
        false => Err(out_of_scope(caller, format!("thunk {thunk}"))),
    }
}

/// The call in which an open transaction can touch only the keys in the caller's scope;
/// `None` if it needs no such limit. Its keys are not known before it is evaluated, so the record
/// carries the limit to the replicas.
pub(crate) fn confined(caller: &Caller, call: &Submitted) -> Option<Submitted> {
    let client = caller.client().filter(|client| !client.scope.keys.is_empty())?;
    Some(call.with_terms(call.terms()?.confined(&client.scope.keys)?))
}

/// Refuses a [`confined`] transaction that was aborted at its limit, like one whose footprint lies
/// beyond the scope. It had no effect.
pub(crate) fn check_confined(caller: &Caller, settlement: &Settlement) -> Result<(), Refusal> {
    match &settlement.outcome {
        Outcome::Aborted(Abort::Undeclared { access, key, .. }) if access == "scans" => {
            Err(range_out_of_scope(caller, key))
        }
        Outcome::Aborted(Abort::Undeclared { key, .. }) => Err(out_of_scope(caller, format!("key {key}"))),
        _ => Ok(()),
    }
}

/// Checks whether a caller may see the result of a query function, or of a dry run whose thunk
/// [finds its keys](crate::thunk::Thunk::FINDS_KEYS). They must all lie in the caller's scope.
///
/// A replica confines the reads of a function, but only if it knows the caller. A remote handle
/// that is limited afterwards has had it run without that.
pub(crate) fn check_found(caller: &Caller, tried: &Tried) -> Result<(), Refusal> {
    let Some(run) = tried else { return Ok(()) };
    let Footprint { reads, ranges, writes } = run.found();
    let reads = reads.iter().filter(|key| !may_read(caller, key));
    // Any of these keys may be made of stored data that the caller must not see.
    let unnamed = |_| out_of_scope(caller, "all keys that the function reads".to_owned());
    check_touched(caller, reads, ranges.iter()).map_err(unnamed)?;
    check_touched(caller, writes.iter(), [].iter())
}

/// Whether a caller may read a key.
pub(crate) fn may_read(caller: &Caller, key: &Key) -> bool {
    caller
        .client()
        .is_none_or(|client| confined::may_read(&client.scope, key))
}

/// Checks whether all of this lies in the scope of a caller. The reservations are allowed to every
/// caller, for its staged transactions, and feeds go with their tables. Other keys of the system
/// may hold copies of any row.
fn check_touched<'a>(
    caller: &Caller,
    mut keys: impl Iterator<Item = &'a Key>,
    mut ranges: impl Iterator<Item = &'a KeyRange>,
) -> Result<(), Refusal> {
    let Some(client) = caller.client() else { return Ok(()) };
    let scope = &client.scope;
    let has_key = |key| scope.has_key(key) || Reservations::is_under(key) || is_key_in(scope, key);
    if let Some(key) = keys.find(|key| !has_key(key)) {
        let of_feed = table_of_key(key).map(|table| format!("all rows of table {table}"));
        return Err(out_of_scope(caller, of_feed.unwrap_or_else(|| format!("key {key}"))));
    }
    match ranges.find(|range| !scope.has_range(range) && !is_range_in(scope, range)) {
        Some(range) => Err(range_out_of_scope(caller, range.start())),
        None => Ok(()),
    }
}

fn range_out_of_scope(caller: &Caller, start: &Key) -> Refusal {
    out_of_scope(caller, format!("all keys of a range that begins at {start}"))
}

fn out_of_scope(caller: &Caller, what: String) -> Refusal {
    let name = caller.name();
    Refusal::OutOfScope { name, what }
}

#[cfg(test)]
mod tests {
    use plimsoll_core::role::Client;

    use super::*;

    #[test]
    fn a_lease_needs_all_keys_or_a_whole_table() {
        let may = |prefixes: &[&str]| {
            let mut client: Client = "ann".parse().unwrap();
            client.scope.keys = prefixes.iter().map(|prefix| Key::from(*prefix)).collect();
            may_lease(&Caller::Reader(client), ["orders"].into_iter())
        };
        assert!(may(&[]) && may(&["ann/", "orders"]));
        assert!(!may(&["ann/"]) && !may(&["orders\0ann"]));
    }
}
