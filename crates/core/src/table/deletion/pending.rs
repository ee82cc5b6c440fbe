//! The ranges that jobs of `delete_later` have yet to pass, and the writes that wait for them.
//!
//! A job cannot spare later rows by their timestamps, because index builds and restores renew
//! those. All ranges share one row of the catalog, so that a write needs one lookup however many
//! tables it touches. A job that has failed keeps its range, since it may be run again.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::LazyLock;

use crate::codec::{self, decode_plain, plain_value};
use crate::key::{DELETIONS, Key, KeyRange, Value};
use crate::record::Rules;
use crate::table::name_in;
use crate::thunk::Evaluation;
use crate::thunk::job::JobId;
use crate::transaction::Abort;

type Pending = [(JobId, KeyRange)];

static KEY: LazyLock<Key> = LazyLock::new(|| Key::new(DELETIONS));

/// Every write needs the row while there is one, so a thread remembers the last that it has
/// decoded.
fn decoded(stored: Option<Value>) -> Option<Rc<Pending>> {
    thread_local! {
        static LAST: RefCell<Option<(Value, Rc<Pending>)>> = const { RefCell::new(None) };
    }
    let stored = stored?;
    LAST.with_borrow_mut(|last| {
        if last.as_ref().is_none_or(|(known, _)| *known != stored) {
            let pending: Vec<_> = decode_plain(stored.as_bytes()).ok()?;
            *last = Some((stored, pending.into()));
        }
        last.as_ref().map(|(_, pending)| Rc::clone(pending))
    })
}

fn covers(pending: &Pending, key: &[u8]) -> bool {
    let has_key =
        |range: &KeyRange| range.start().as_bytes() <= key && range.end().is_none_or(|end| key < end.as_bytes());
    pending.iter().any(|(_, range)| has_key(range))
}

/// Fails if a job would delete what is written to this key.
pub(crate) fn await_pass(evaluation: &mut Evaluation<'_>, key: &[u8]) -> Result<(), Abort> {
    let Some(pending) = decoded(evaluation.catalog(&KEY)) else {
        evaluation.recent.get_mut().has_no_deletions = true;
        return Ok(());
    };
    if !covers(&pending, key) {
        return Ok(());
    }
    let table = name_in(key).unwrap_or_default();
    if decoded(evaluation.stored_catalog(&KEY)).is_some_and(|earlier| covers(&earlier, key)) {
        return Err(Abort::awaiting(table));
    }
    // It would wait for its own job.
    Err(Abort::Malformed(format!(
        "this transaction writes into a range of {table} that it has left to the job of `delete_later`, which would \
         delete the new row too; write it in a later transaction"
    )))
}

/// Makes writes into `range` wait for `job`.
pub(super) fn note(evaluation: &mut Evaluation<'_>, job: JobId, range: &KeyRange) -> Result<(), Abort> {
    let mut pending = decoded(evaluation.catalog(&KEY)).map_or(Vec::new(), |pending| pending.to_vec());
    pending.push((job, range.clone()));
    store(evaluation, &pending)
}

/// Frees the range of a job, if it has one.
pub(crate) fn release(evaluation: &mut Evaluation<'_>, job: JobId) -> Result<(), Abort> {
    if !codec::follows(Rules::Level7) {
        return Ok(());
    }
    let Some(pending) = decoded(evaluation.catalog(&KEY)) else {
        return Ok(());
    };
    let others = Vec::from_iter(pending.iter().filter(|(other, _)| *other != job).cloned());
    if others.len() == pending.len() {
        return Ok(());
    }
    store(evaluation, &others)
}

/// The transaction does not pay for the ranges of others.
fn store(evaluation: &mut Evaluation<'_>, pending: &Vec<(JobId, KeyRange)>) -> Result<(), Abort> {
    let value = (!pending.is_empty()).then(|| plain_value(pending));
    evaluation.recent.get_mut().has_no_deletions = false;
    evaluation.free_of_charge(|this| this.keeping_books(|this| this.write_own(&KEY, value)))
}
