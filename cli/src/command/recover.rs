//! `recover`: a new cluster from the one data directory that is left.

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::runtime::Rebuilt;
use plimsoll::thunk::Registry;
use serde_json::json;

use super::backup::shown;
use super::rebuild::{warn_of_replay, with_left_out};
use super::{Answer, Failure, say};

const ABOUT: &str = "\
Use it only when a majority of the members is lost for good, or the log of a sole node is damaged.
Stop the node first. It becomes the only member of a new cluster, with its data and the transactions
in its log. The old members can never join that cluster. Start the node as before, and add new nodes
with `plimsoll member add`.

Run it from the executable of the cluster's active build. The replay stops at a transaction that
needs another build, and at damage; before it asks, the command says what it would leave out.

The original files are kept in DIR/before-recovery. The disk needs space for two copies of the data.
If several directories are left, `plimsoll rebuild` combines them.

With groups, the node must hold all of them, and the new cluster keeps one copy of each for good.
`plimsoll rebuild DIR --nodes 3` makes a cluster with three copies instead.

Exit status:
  0  the directory belongs to the new cluster
  1  it does not, and the message says why; the data is as it was
  2  invalid arguments; nothing was done";

/// Make a new cluster from one surviving node, after a majority is lost.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct RecoverArguments {
    /// The node's data directory, as given to `serve`.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

pub(crate) fn run(arguments: &RecoverArguments, thunks: Registry) -> Result<Answer, Failure> {
    let confirm = |rebuilt: &Rebuilt| {
        say(consequences(rebuilt));
        warn_of_replay(rebuilt);
        arguments.yes || is_confirmed()
    };
    let recovered =
        Plimsoll::recover(&arguments.folder, thunks, confirm).map_err(|error| Failure::Failed(error.to_string()))?;
    let rebuilt =
        recovered.ok_or_else(|| Failure::Failed("nothing was changed; answer `yes`, or pass --yes".to_owned()))?;
    let folder = arguments.folder.display().to_string();
    let missing: Vec<u32> = rebuilt.missing.iter().map(|node| node.number()).collect();
    Ok(Answer::new(
        format!("{folder} is the only member of a new cluster; start it, then add members and take a backup\n"),
        with_left_out(
            json!({ "folder": folder, "at": rebuilt.at.to_string(), "replayed": rebuilt.replayed, "missing": missing }),
            &rebuilt,
        ),
    ))
}

fn consequences(rebuilt: &Rebuilt) -> String {
    let Rebuilt {
        at, replayed, missing, ..
    } = rebuilt;
    let holds = format!(
        "The new cluster holds the data up to {} ({at}), with {replayed} transactions from the log.",
        shown(*at)
    );
    if missing.is_empty() {
        return holds;
    }
    format!(
        "{holds}\nTransactions that only {missing:?} held are lost, even if they were acknowledged. That may be all \
         after this time, and some in the seconds before.\nNever start {missing:?} with their old data again: \
         together they would go on as the old cluster."
    )
}

fn is_confirmed() -> bool {
    if io::stdin().is_terminal() {
        crate::stderr::write(b"Type `yes` to go on: ");
    }
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).is_ok() && answer.trim() == "yes"
}
