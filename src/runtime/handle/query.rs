//! Calls query functions. The program's own call runs on its thread if a replica here can answer it
//! quickly. All others run in a replica's pool, like dry runs, and so does any call for a client.

use std::time::Duration;

use plimsoll_core::codec::call::decode_output;
use plimsoll_core::thunk::query::{Queried, query_arguments, query_call, query_id};
use plimsoll_engine::client::quorum_read::Dated;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::Compiled;
use super::database::Plimsoll;
use super::error::{QueryError, ReadError};
use crate::runtime::mail::calls::Testifying;
use crate::runtime::remote::wire::unknown_query;
use crate::runtime::threads::stack::try_on_evaluation_stack;
use plimsoll_core::key::Value;
use plimsoll_core::thunk::QueryFn;
use plimsoll_core::time::Hlc;
use plimsoll_core::transaction::{Abort, Transaction};
use plimsoll_engine::engine::{Callee, DryRunResult, LocalReader};
use plimsoll_protocol::{ReadMode, Refusal};

/// The pause before a query runs again whose index is being built.
const BUILDING_PAUSE: Duration = Duration::from_millis(50);

/// A result of a query function.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Answered<O> {
    /// The snapshot that it saw.
    pub at: Hlc,
    /// What it returned.
    pub output: O,
}

impl<O> Answered<O> {
    pub(super) fn of(at: Hlc, result: Result<O, Abort>) -> Result<Self, QueryError> {
        result
            .map(|output| Self { at, output })
            .map_err(|abort| QueryError::Aborted { at, abort })
    }
}

impl Answered<Value> {
    pub(super) fn decoded<O: DeserializeOwned>(self) -> Result<Answered<O>, QueryError> {
        Ok(Answered {
            at: self.at,
            output: decode_output(&self.output)?,
        })
    }
}

fn awaited_index<O>(run: &Queried<O>) -> Option<&String> {
    if let Err(Abort::Void { index, .. }) = &run.result {
        index.as_ref()
    } else {
        None
    }
}

impl Plimsoll {
    /// Runs a query function over a snapshot with everything that the database had answered, to any
    /// client, before this call. Nothing is logged.
    ///
    /// # Errors
    ///
    /// See [`QueryError`].
    pub async fn query<Q: QueryFn>(&self, query: &Q) -> Result<Q::Output, QueryError> {
        Ok(self.query_at(ReadMode::Strict, query).await?.output)
    }

    /// Like [`Plimsoll::query`], over any snapshot.
    ///
    /// # Errors
    ///
    /// See [`QueryError`].
    pub async fn query_at<Q: QueryFn>(&self, mode: ReadMode, query: &Q) -> Result<Answered<Q::Output>, QueryError> {
        tokio::task::coop::consume_budget().await;
        if let Some(run) = self.query_at_once(mode, query) {
            if mode == ReadMode::Strict {
                self.shared.note_strict_read(Duration::ZERO);
            }
            return Answered::of(run.basis.at, run.result);
        }
        self.query_encoded(mode, Q::NAME, query_arguments(query)?)
            .await?
            .decoded()
    }

    /// Runs a query without encoding anything, if nobody has to be asked.
    fn query_at_once<Q: QueryFn>(&self, mode: ReadMode, query: &Q) -> Option<Queried<Q::Output>> {
        let (mode, present) = self.shared.mode_at_once(mode).filter(|_| self.client.is_none())?;
        let (registry, mut run) = (self.registry(), None);
        self.has_replicas().then_some(())?;
        let run_here = |reader: &LocalReader| reader.run_query((mode, &registry), query);
        try_on_evaluation_stack(&mut || run = self.shared.read_here(run_here));
        let run = run??;
        (present.admits(run.basis.at, run.basis.until) && awaited_index(&run).is_none()).then_some(run)
    }

    /// The same for a query that is known by name, with encoded arguments and output.
    #[doc(hidden)]
    #[inline(never)]
    pub fn query_encoded<'a>(
        &'a self,
        mode: ReadMode,
        name: &'a str,
        arguments: Value,
    ) -> Compiled<'a, Result<Answered<Value>, QueryError>> {
        Box::pin(async move {
            let run = self
                .run_query(mode, &query_call(query_id(name), arguments), true)
                .await?;
            Answered::of(run.basis.at, run.result)
        })
    }

    /// Runs a call, and waits for an index that it needs. Only with `by_testimony` may the snapshot
    /// of a strict one lie in the past.
    pub(super) async fn run_query(
        &self,
        mode: ReadMode,
        call: &Transaction,
        by_testimony: bool,
    ) -> Result<Queried, QueryError> {
        let (began, unknown) = (Instant::now(), || {
            QueryError::NotRegistered(call.call.thunk.name.to_string())
        });
        self.check_transaction(call).map_err(ReadError::Refused)?;
        loop {
            let run = match by_testimony {
                true => self
                    .shared
                    .quickly(mode, |mode, testifying| self.run_once(mode, call, testifying))
                    .await
                    .map(|(run, _)| run),
                false => self.run_once(mode, call, None).await.map(|dated| dated.found),
            };
            let run = match run {
                Err(ReadError::Refused(Refusal::NotAdmitted { reason, .. }))
                    if reason == unknown_query(&call.call.thunk) =>
                {
                    None
                }
                run => run?,
            };
            match run.as_ref().and_then(awaited_index).cloned() {
                None => return run.ok_or_else(unknown),
                Some(_) if began.elapsed() < self.deadline() && !matches!(mode, ReadMode::At(_)) => {
                    sleep(BUILDING_PAUSE).await
                }
                Some(index) => return Err(ReadError::Refused(Refusal::IndexBuilding { index }).into()),
            }
        }
    }

    /// There is no run if the replica lacks the query.
    async fn run_once(
        &self,
        mode: ReadMode,
        call: &Transaction,
        testifying: Option<Testifying>,
    ) -> Result<Dated<Option<Queried>>, ReadError> {
        let mode = match mode {
            // The engine chooses a strict snapshot in the step in which it takes the call.
            ReadMode::Strict => mode,
            mode => self.local_mode(mode).await?,
        };
        let (_, run) = self.try_out(mode, Callee::Query, call, testifying.as_ref()).await?;
        let found = run.and_then(DryRunResult::into_query);
        let (at, until) = found
            .as_ref()
            .map(|run| (run.basis.at, run.basis.until))
            .unwrap_or_default();
        self.shared.saw(at);
        Ok(Dated { found, at, until })
    }
}
