//! `explain` and `replay`: the capture of one transaction, and its run without a cluster.

use std::path::PathBuf;
use std::str::FromStr;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::capture::{Capture, CapturedPanic, ExplainError};
use plimsoll::id::{NoTransactionId, TransactionId};
use plimsoll::thunk::Registry;
use plimsoll_core::capture::one_line;
use plimsoll_core::id::IdPrefix;
use serde_json::json;

use super::{Answer, Failure};
use crate::ask::Ask;
use crate::ask::access::Access;

/// As much as a node gives a thunk.
const REPLAY_STACK_BYTES: usize = 64 << 20;

const EXPLAIN_HELP: &str = "\
Nodes keep calls for up to 30 s, and the captures of up to 100 panics for longer. A capture holds
users' data, so this needs an administrator's credentials.

Exit status:
  0  the call was printed, or the panics were listed
  1  the call cannot be captured, the caller is no administrator, or no node answered
  2  invalid arguments; nothing was sent
  3  no reachable node has the transaction";

const REPLAY_HELP: &str = "\
The call gets the rows, the time and the random numbers that it had. No cluster takes part.

Exit status:
  0  the outcome and the changes are the captured ones
  1  they differ, the thunk reads a row that was not captured, or the file is no capture of this program
  2  invalid arguments";

/// Show a call with its caller and outcome, the rows that it read, and what it changed.
#[derive(Args)]
#[command(after_help = EXPLAIN_HELP)]
pub(crate) struct ExplainArguments {
    /// The id of the transaction, or its first half as `history --json` and the status page show
    /// it.
    #[arg(required_unless_present = "panics")]
    id: Option<GivenId>,
    /// Also write the capture to this file, for `replay`. Only its owner can read it.
    #[arg(long, value_name = "FILE", conflicts_with = "panics")]
    save: Option<PathBuf>,
    /// List the captured panics instead, the latest first.
    #[arg(long, conflicts_with = "id")]
    panics: bool,
    #[command(flatten)]
    access: Access,
}

/// Run a saved capture with the code of this program, and compare the results.
#[derive(Args)]
#[command(after_help = REPLAY_HELP)]
pub(crate) struct ReplayArguments {
    /// The file that `explain --save` has written.
    file: PathBuf,
}

#[derive(Clone, Copy)]
enum GivenId {
    Whole(TransactionId),
    Prefix(IdPrefix),
}

impl FromStr for GivenId {
    type Err = NoTransactionId;

    fn from_str(text: &str) -> Result<Self, NoTransactionId> {
        match IdPrefix::parse(text) {
            Some(prefix) => Ok(Self::Prefix(prefix)),
            None => text.parse().map(Self::Whole),
        }
    }
}

impl GivenId {
    async fn whole(self, database: &Plimsoll) -> Result<TransactionId, Failure> {
        let prefix = match self {
            Self::Whole(id) => return Ok(id),
            Self::Prefix(prefix) => prefix,
        };
        // With groups, only a member that was not given may have the call.
        super::members::current(database).await?;
        let ids = Vec::from_iter(database.ids_beginning_with(prefix).await.map_err(failure_of)?);
        match ids[..] {
            [id] => Ok(id),
            [] => Err(Failure::Absent(format!(
                "no node that answers has a transaction whose id begins with {prefix}: nodes keep calls for up to 30 s, \
                 and the captures of a few panics for longer"
            ))),
            _ => Err(Failure::Failed(format!(
                "several ids begin with {prefix}; give one of {ids:?}"
            ))),
        }
    }
}

pub(super) fn failure_of(error: ExplainError) -> Failure {
    match error {
        ExplainError::NotFound(_) => Failure::Absent(error.to_string()),
        _ => Failure::Failed(error.to_string()),
    }
}

impl Ask for ExplainArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let Some(id) = self.id else {
            // This waits until the handle has learned of the members that were not given.
            super::members::current(database).await?;
            return Ok(listed(&database.explain_panics().await.map_err(failure_of)?));
        };
        let id = id.whole(database).await?;
        let capture = database.explain(id).await.map_err(failure_of)?;
        let answer = Answer::new(capture.to_string(), json!(capture.shown()));
        Ok(match self.save.as_ref().map(|path| capture.save(path)) {
            Some(Err(error)) => answer.failed(format!("cannot save the capture: {error}")),
            _ => answer,
        })
    }
}

fn listed(panics: &[CapturedPanic]) -> Answer {
    let time = |panic: &CapturedPanic| super::backup::shown(panic.timestamp.hlc);
    let line = |panic: &CapturedPanic| {
        let call = one_line(&format!("{}  {}", panic.thunk, panic.message));
        format!("{}  {}  {call}\n", panic.id, time(panic))
    };
    let entry = |panic: &CapturedPanic| {
        json!({
            "id": panic.id.to_string(),
            "timestamp": panic.timestamp.to_string(),
            "thunk": panic.thunk.to_string(),
            "message": panic.message,
        })
    };
    let text: String = panics.iter().map(line).collect();
    Answer::new(text, json!({ "panics": Vec::from_iter(panics.iter().map(entry)) }))
}

impl ReplayArguments {
    pub(crate) fn run(&self, registry: &Registry) -> Result<Answer, Failure> {
        let capture = Capture::load(&self.file).map_err(|error| Failure::Failed(error.to_string()))?;
        let thread = std::thread::Builder::new().name("replay".to_owned());
        let replay = std::thread::scope(|scope| {
            let running = thread
                .stack_size(REPLAY_STACK_BYTES)
                .spawn_scoped(scope, || capture.replay(registry));
            let running = running.map_err(|error| Failure::Failed(format!("cannot start a thread: {error}")))?;
            let replayed = running.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            replayed.map_err(|error| Failure::Failed(error.to_string()))
        })?;
        let answer = Answer::new(replay.to_string(), json!(replay.shown()));
        Ok(match (replay.differences().is_empty(), capture.is_repeated()) {
            (true, _) => answer,
            (false, true) => answer.failed("the replay differs from the capture"),
            (false, false) => answer.failed("the replay differs from the capture, whose thunk was not deterministic"),
        })
    }
}
