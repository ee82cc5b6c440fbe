//! The errors of a database's calls. Each says whether anything may have happened, and what to do.

use std::time::Duration;

use serde::de::DeserializeOwned;

use super::key_types;
use plimsoll_core::codec::{DecodeError, EncodeError};
use plimsoll_core::id::TransactionId;
use plimsoll_core::key::Key;
use plimsoll_core::limits::{LIVE_QUERIES_MAX, VERSION_RETENTION};
use plimsoll_core::table::RowError;
use plimsoll_core::time::{Hlc, Timestamp};
use plimsoll_core::transaction::{Abort, ThunkId};
use plimsoll_engine::client::NotSubmitted;
use plimsoll_engine::executor::SnapshotError;
use plimsoll_protocol::{Doubt, Refusal};

/// Why no replica can be asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unavailable {
    /// All replicas have stopped.
    #[error("every replica of this database has stopped; reopen it")]
    Stopped,
    /// The call was made outside of a tokio runtime, whose timer it needs.
    #[error("this call needs a tokio runtime for its timer; call it under `#[tokio::main]` or `Runtime::block_on`")]
    NoRuntime,
}

/// Why it is not known what became of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Uncertain {
    /// There was no answer in time.
    #[error("no answer within {0:?}")]
    Deadline(Duration),
    /// The replica itself does not know.
    #[error(transparent)]
    Doubt(Doubt),
    /// The replica has stopped.
    #[error("the replica stopped before it answered")]
    Stopped,
}

/// Why a submitted transaction has no output.
///
/// [`SubmitError::may_have_happened`] tells the two important kinds apart. If it returns `false`,
/// the transaction certainly did nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SubmitError {
    /// The transaction can never be submitted like this. Nothing happened.
    #[error(transparent)]
    Invalid(#[from] NotSubmitted),
    /// The arguments have no encoding. Nothing happened.
    #[error("cannot encode the thunk's arguments: {0}")]
    Arguments(#[from] EncodeError),
    /// Every replica refused the transaction for now. Nothing happened. Submitting it again is
    /// safe.
    #[error("not submitted: {0}")]
    Refused(Refusal),
    /// The thunk was evaluated and refused, the same on every replica. It changed nothing.
    #[error("aborted: {}", key_types::in_words(abort))]
    Aborted {
        /// The transaction.
        id: TransactionId,
        /// Where it was evaluated.
        timestamp: Timestamp,
        /// Why.
        abort: Abort,
    },
    /// The transaction may take effect or not. Submit it again under the same id, which takes
    /// effect once, or [resolve](super::database::Plimsoll::resolve) the id.
    #[error("the outcome of {id} is unknown: {why}; resubmit it with the same id, or resolve the id")]
    Unknown {
        /// The transaction.
        id: TransactionId,
        /// Why it is not known.
        why: Uncertain,
    },
    /// The transaction took effect, but its output is not of the thunk's type. The nodes evaluate
    /// another thunk under the same name and version.
    #[error(
        "{id} took effect, but its output cannot be decoded as this thunk's: {error}; check whether the nodes have \
         other code under the same name and version"
    )]
    Output {
        /// The transaction.
        id: TransactionId,
        /// Where it took effect.
        timestamp: Timestamp,
        /// What is wrong with the output.
        error: DecodeError,
    },
    /// Each attempt needed other keys than those found before. Nothing happened. No call ends with
    /// this any more, because thunks without declared keys are open transactions.
    #[error(
        "key discovery failed after {runs} attempts, last at {keys:?}; nothing was written: submit it again under a new id, or declare the keys"
    )]
    KeysChange {
        /// How many attempts were made.
        runs: u32,
        /// Some of the keys that were missing in the last run.
        keys: Vec<Key>,
    },
    /// No replica took the transaction. Nothing happened.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

impl SubmitError {
    /// The reason that the thunk gave when it [refused](Abort::because). Returns `None` if it gave
    /// no reason of this type.
    pub fn reason<E: DeserializeOwned>(&self) -> Option<E> {
        match self {
            Self::Aborted { abort, .. } => abort.reason(),
            _ => None,
        }
    }
}

impl SubmitError {
    /// Whether the transaction may have taken effect, or may still take effect. If not, submitting
    /// it again under any id is safe.
    ///
    /// This is also `true` for an id that has [expired](Abort::Expired). The transaction may have
    /// taken effect when it was submitted before, and under another id it could take effect twice.
    pub fn may_have_happened(&self) -> bool {
        let is_expired = matches!(
            self,
            Self::Aborted {
                abort: Abort::Expired { .. },
                ..
            }
        );
        is_expired || matches!(self, Self::Unknown { .. } | Self::Output { .. })
    }

    /// Whether the same transaction may be accepted later. If it [may have
    /// happened](SubmitError::may_have_happened), submit it again under the same id.
    ///
    /// An id [from the future](Abort::FromFuture) is accepted once the database's time has come
    /// near it. What the caller's role [does not allow](Refusal::NotAllowed) stays refused, like
    /// what is [too large](Refusal::TooLarge). Other refusals count as temporary, although some
    /// last until an operator acts, so limit retries.
    pub fn is_worth_retrying(&self) -> bool {
        let is_early = matches!(
            self,
            Self::Aborted {
                abort: Abort::FromFuture { .. },
                ..
            }
        );
        let is_final = matches!(
            self,
            Self::Refused(Refusal::NotAllowed { .. } | Refusal::OutOfScope { .. } | Refusal::TooLarge { .. })
        );
        let may_pass = matches!(self, Self::Refused(_) | Self::Unknown { .. } | Self::KeysChange { .. });
        is_early || may_pass && !is_final
    }
}

/// Why a staged transaction has no output. "Nothing happened" is about this start only: an earlier
/// start under the same id may have had an effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StagedError {
    /// A stage could not read. Nothing happened. Starting again is safe.
    #[error("a stage could not read: {0}")]
    Read(#[source] ReadError),
    /// Submitting the last stage failed, or the stages refused: see [`SubmitError`]. If the
    /// transaction may have happened, the id in that error is the one in doubt. The whole may be
    /// started again under its original id.
    #[error(transparent)]
    Submit(SubmitError),
    /// In each run, something that the stages had read changed before the end. Nothing happened.
    /// Start again under a new id, because these runs are remembered under the old one.
    #[error(
        "the staged transaction conflicted in all {runs} attempts, most recently on {keys:?}; check whether \
         transactions that are not staged write these keys constantly"
    )]
    Exhausted {
        /// How many times the stages were run.
        runs: u32,
        /// Keys that had changed in the last run, or were reserved. Empty if the snapshot of that
        /// run was no longer kept when the stages were done.
        keys: Vec<Key>,
    },
    /// The stages were not done in time. Nothing happened.
    #[error("the stages did not finish within {0:?}; nothing was submitted")]
    Deadline(Duration),
}

/// Why nothing was read. A read changes nothing, so trying again is always safe.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// Every replica refused the read for now.
    #[error("not read: {0}")]
    Refused(Refusal),
    /// The snapshot is older than what the replicas keep, or a replica cannot read it.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// There was no answer in time.
    #[error("the read got no answer within {0:?}; it is safe to retry, and `plimsoll status` shows the nodes' health")]
    Deadline(Duration),
    /// No replica can be asked.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// The value was read, but it is not a row of the table. Reading again gives the same: correct
    /// the stored value or the table's type.
    #[error(transparent)]
    Row(#[from] RowError),
    /// A snapshot was to be [leased](crate::runtime::Snapshot::leased), and this process has no
    /// replica. Trying again does not help.
    #[error(
        "a snapshot can be leased only from a replica in this process that holds all groups, and this handle has \
         none; lease it in such a process, or finish reading within {VERSION_RETENTION:?}"
    )]
    NoReplicaHere,
}

/// Why a dry run has no result. Nothing happened in any case.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DryRunError {
    /// The transaction can never be submitted like this.
    #[error(transparent)]
    Invalid(#[from] NotSubmitted),
    /// The arguments have no encoding.
    #[error("cannot encode the thunk's arguments: {0}")]
    Arguments(#[from] EncodeError),
    /// The replica that was asked does not have this thunk: register it there.
    #[error("thunk {0} is not registered on the replica that was asked; register it there")]
    NotRegistered(ThunkId),
    /// No snapshot was read. Trying again is safe.
    #[error(transparent)]
    NotRun(#[from] ReadError),
    /// The output is not of this thunk's type. The replica has another program under the same name
    /// and version.
    #[error(
        "the output cannot be decoded as this thunk's: {0}; check whether the nodes have other code under the same \
         name and version"
    )]
    Output(#[from] DecodeError),
}

/// Why a watch has no changes to return. The watch keeps its place. Unless the changes are no
/// longer kept, the next call goes on from there.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WatchError {
    /// Some of the changes after the watch's place may be gone, or the database has been restored
    /// since. Scan the range, and watch after the snapshot of that scan.
    #[error(
        "the changes after {after} are no longer kept, only those after {oldest}; scan the range, then watch from \
         that scan's snapshot"
    )]
    Collected {
        /// How far the watch has come.
        after: Timestamp,
        /// The bound of the replica that keeps the most, among those that were asked. That replica
        /// has all changes above this bound.
        oldest: Hlc,
    },
    /// The range cannot be read, or the present timestamp from which the watch was to begin.
    #[error("cannot start the watch: {0}")]
    NotBegun(ReadError),
    /// Every replica refuses for now.
    #[error("no replica can serve the watch now: {0}")]
    Refused(Refusal),
    /// No replica has answered in this time.
    #[error("no replica answered within {0:?}")]
    Deadline(Duration),
    /// No replica can be asked.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Why a transaction was not resolved. The doubt about it remains; trying again is safe.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ResolveError {
    /// The resolving transaction has no answer.
    #[error("cannot resolve {target}: {error}")]
    Submit {
        /// The transaction whose outcome is in doubt.
        target: TransactionId,
        /// What became of the resolving transaction.
        error: SubmitError,
    },
}

/// Why the members were not changed, or may not have been.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeMembersError {
    /// The change was not made.
    #[error("the members were not changed: {0}")]
    Refused(Refusal),
    /// The change may still be made: look at the status of the replicas.
    #[error("the outcome of the membership change is unknown: {0}; check the status of the replicas")]
    Unknown(Uncertain),
    /// No replica can be asked.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// This handle has no replica with that number, or that replica has stopped. The change was not
    /// made.
    #[error("there is no replica {0} in this process")]
    NoReplica(u32),
}

/// Why a query function has no output. It has changed nothing in any case.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    /// The function has refused, panicked, tried to write, or exceeded a limit.
    #[error("aborted: {}", of_query(abort))]
    #[non_exhaustive]
    Aborted {
        /// The snapshot that it saw.
        at: Hlc,
        /// Why.
        abort: Abort,
    },
    /// The database does not have the function.
    #[error("query {0} is not registered; add `.query::<Q>()` where the replicas are opened")]
    NotRegistered(String),
    /// The arguments have no encoding.
    #[error("cannot encode the query's arguments: {0}")]
    Arguments(#[from] EncodeError),
    /// No snapshot was read. Trying again is safe.
    #[error(transparent)]
    NotRun(#[from] ReadError),
    /// The replica's function returns another type.
    #[error("the output cannot be decoded as this query's: {0}")]
    Output(#[from] DecodeError),
    /// The handle has [`LIVE_QUERIES_MAX`] live queries already.
    #[error("the limit of {LIVE_QUERIES_MAX} different live queries is reached; end some, or use another node")]
    TooManyLive,
    /// The query has raised its cost limit.
    #[error("query {0} cannot be live, because `cost_mib` raises its limit; call it when needed, or read a total")]
    NotLive(String),
}

fn of_query(abort: &Abort) -> String {
    match abort {
        Abort::TooCostly { limit } => plimsoll_core::thunk::query::too_costly(*limit),
        _ => key_types::in_words(abort),
    }
}

impl QueryError {
    /// The reason that the function gave when it [refused](Abort::because), if it is of this type.
    pub fn reason<E: DeserializeOwned>(&self) -> Option<E> {
        match self {
            Self::Aborted { abort, .. } => abort.reason(),
            _ => None,
        }
    }
}
