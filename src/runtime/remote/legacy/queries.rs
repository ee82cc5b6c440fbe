//! Query functions in the protocol of 0.5.0, which knows only dry runs of thunks.
//!
//! A query is called as version 0 of a thunk with its name. Its result is a dry run with one write,
//! to the empty key, whose value holds the rest of its basis.

use std::collections::BTreeMap;

use crate::runtime::remote::wire::{CallRequest, Purpose, decode, encode};
use plimsoll_core::encoding::{Decode, Encode};
use plimsoll_core::key::{Key, Value};
use plimsoll_core::thunk::Registry;
use plimsoll_core::thunk::query::{Basis, Queried};
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Footprint, Outcome};
use plimsoll_engine::engine::{Callee, DryRunResult};
use plimsoll_engine::executor::DryRun;

/// Decides whether the dry run of a caller of 0.5.0 means a query.
pub(crate) fn identify_callee(call: &mut CallRequest, registry: &Registry) {
    let Purpose::DryRun { callee, .. } = &mut call.purpose else {
        return;
    };
    let id = &call.submitted.thunk;
    // A thunk may have version 0 too. If there is neither, the caller needs the refusal for an
    // unknown query, which it recognises by its words.
    let is_unknown_query = call.submitted.is_bare() && id.version == 0 && !registry.contains(id);
    if registry.is_query(id) || is_unknown_query {
        *callee = Callee::Query;
    }
}

#[derive(Debug, Encode, Decode)]
pub(super) struct OldDryRun {
    outcome: Outcome,
    writes: BTreeMap<Key, Option<Value>>,
    cost: u64,
    found: Footprint,
}

impl OldDryRun {
    /// The result of `callee` at the snapshot `at`. Returns `None` if a query was called and the
    /// node has run a thunk of that name instead.
    pub(super) fn upgrade(self, callee: Callee, at: Hlc) -> Option<DryRunResult> {
        let Self {
            outcome,
            writes,
            cost,
            found,
        } = self;
        if callee == Callee::Thunk {
            return Some(DryRunResult::Thunk(DryRun {
                outcome,
                writes,
                cost,
                found,
            }));
        }
        let rest = writes.get(&Key::default())?.as_ref()?;
        let (until, build) = decode(rest.as_bytes()).ok()?;
        let result = match outcome {
            Outcome::Committed(output) => Ok(output),
            Outcome::Aborted(abort) => Err(abort),
        };
        let basis = Basis {
            at,
            read: found,
            until,
            build,
        };
        Some(DryRunResult::Query(Queried { result, basis }))
    }
}

impl From<DryRunResult> for OldDryRun {
    fn from(result: DryRunResult) -> Self {
        match result {
            DryRunResult::Thunk(run) => Self {
                outcome: run.outcome,
                writes: run.writes,
                cost: run.cost,
                found: run.found,
            },
            DryRunResult::Query(Queried { result, basis }) => {
                let rest = Value::new(encode(&(basis.until, basis.build)));
                Self {
                    outcome: result.map_or_else(Outcome::Aborted, Outcome::Committed),
                    writes: [(Key::default(), Some(rest))].into(),
                    cost: 0,
                    found: basis.read,
                }
            }
        }
    }
}
