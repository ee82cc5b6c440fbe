//! Shows what a transaction would do, without doing it.
//!
//! A dry run takes the path of a read: the node decides on the snapshot, and a thread that reads
//! runs the thunk over it, beside evaluation.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Compiled;
use super::database::Plimsoll;
use super::error::{DryRunError, ReadError};
use crate::runtime::mail::calls::{Calls, Testifying};
use plimsoll_core::key::{Key, Value};
use plimsoll_core::thunk::Thunk;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Abort, Outcome, ThunkId, Transaction};
use plimsoll_engine::client;
use plimsoll_engine::client::failover::Kind;
use plimsoll_engine::engine::{Answer, Call, Callee, DryRunResult, Tried};
use plimsoll_protocol::ReadMode;

/// What a transaction would have done at a snapshot. None of it was done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DryRun<O> {
    /// The snapshot that it saw: everything at or below it, and nothing above.
    pub at: Hlc,
    /// The output of its thunk, or why it aborted.
    pub outcome: Result<O, Abort>,
    /// What it would have written; `None` deletes the key. Empty if it aborted.
    pub writes: BTreeMap<Key, Option<Value>>,
    /// The bytes that it touched. A transaction may touch up to
    /// [`EVALUATION_COST_MAX`](crate::limits::EVALUATION_COST_MAX).
    pub cost: u64,
}

impl Plimsoll {
    /// Evaluates a transaction over a snapshot, and submits nothing. The snapshot holds everything
    /// that the database had answered, to any client, before this call.
    ///
    /// A later submit may have another result, because others write in between. If the transaction
    /// must take effect only when nothing has changed, the thunk itself must check that.
    ///
    /// An abort is a value here, in [`DryRun::outcome`].
    ///
    /// # Errors
    ///
    /// See [`DryRunError`]. Nothing has happened.
    pub async fn dry_run<T: Thunk>(&self, thunk: &T) -> Result<DryRun<T::Output>, DryRunError> {
        self.dry_run_at(ReadMode::Strict, thunk).await
    }

    /// Like [`Plimsoll::dry_run`], over another snapshot. An older snapshot needs no majority, and
    /// one of the past shows what would have happened then.
    ///
    /// # Errors
    ///
    /// See [`DryRunError`]. Nothing has happened.
    pub async fn dry_run_at<T: Thunk>(&self, mode: ReadMode, thunk: &T) -> Result<DryRun<T::Output>, DryRunError> {
        let (thunk, arguments) = (ThunkId::of::<T>(), client::arguments(thunk)?);
        let run = self.dry_run_encoded(mode, &thunk, &arguments).await?;
        let outcome = run.outcome.map_or_else(Outcome::Aborted, Outcome::Committed);
        Ok(DryRun {
            at: run.at,
            outcome: client::output::<T>(&outcome)?,
            writes: run.writes,
            cost: run.cost,
        })
    }

    /// The same for a thunk that is known by name, with encoded arguments and output.
    #[doc(hidden)]
    pub async fn dry_run_encoded(
        &self,
        mode: ReadMode,
        thunk: &ThunkId,
        arguments: &Value,
    ) -> Result<DryRun<Value>, DryRunError> {
        let transaction = client::admit_dry_run(&self.registry(), self.next_id(), thunk, arguments)?;
        let (at, run) = self.try_out(mode, Callee::Thunk, &transaction, None).await?;
        let run = run.and_then(DryRunResult::into_thunk);
        let run = run.ok_or_else(|| DryRunError::NotRegistered(thunk.clone()))?;
        Ok(DryRun {
            at,
            outcome: match run.outcome {
                Outcome::Committed(output) => Ok(output),
                Outcome::Aborted(abort) => Err(abort),
            },
            writes: run.writes,
            cost: run.cost,
        })
    }

    /// Returns the snapshot and the result of a transaction over it; no result if the replica does
    /// not have the function.
    #[inline(never)]
    pub(super) fn try_out<'a>(
        &'a self,
        mode: ReadMode,
        callee: Callee,
        transaction: &'a Transaction,
        testifying: Option<&'a Testifying>,
    ) -> Compiled<'a, Result<(Hlc, Tried), ReadError>> {
        Box::pin(async move {
            self.check_transaction(transaction).map_err(ReadError::Refused)?;
            let client = self.client.as_ref().and_then(|caller| caller.client());
            let client = client.cloned().map(Arc::new);
            let call = |_: &Calls| Call::DryRun {
                callee,
                mode,
                transaction: transaction.clone(),
                client: client.clone(),
            };
            let tried = |_: &Calls, answer| match answer {
                Answer::Tried(tried, _) => Some(tried),
                _ => None,
            };
            let (at, tried) = self
                .read_anywhere(Kind::DryRun(mode), testifying, &[], call, tried)
                .await?;
            self.check_found(&tried).map_err(ReadError::Refused)?;
            Ok((at, tried))
        })
    }
}
