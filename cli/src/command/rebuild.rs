//! `rebuild`: the data directories of a new database, from those of a stopped one.

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use clap::{ArgGroup, Args};
use plimsoll::Plimsoll;
use plimsoll::key::Key;
use plimsoll::runtime::{OpenError, Rebuilt};
use plimsoll::thunk::Registry;
use plimsoll_engine::replica::rebuild::Stage;
use serde_json::json;

use super::init::rules;
use super::{Answer, Failure, say};
use crate::ask::access::node_number;
use crate::stderr;

const ABOUT: &str = "\
Use it to keep one replica after all have diverged, to turn an embedded database into a cluster,
to change its number of replicas or its groups, or to migrate a cluster of format 1. Stop the
database first.

The state of the first source is kept. Further sources add the transactions that it has not
evaluated, so give the directories of all members if you can. No source is changed.
With groups, the sources must together hold every group.

Without --groups, the groups and their rules are kept, and feeds start over.
With it, the keys are placed anew as by `init`, so run it with the program that registers your
tables. It needs a majority of each group. Retries, jobs, actions and feeds go on.

With --nodes or --members, move each DIR/node-N to its machine and pass it to
`plimsoll serve --folder`.

Exit status:
  0  the new data directories were written
  1  they were not, and the message says why
  2  invalid arguments; nothing was done";

/// Create a new database from the data directories of a stopped one.
#[derive(Args)]
#[command(after_help = ABOUT, group(ArgGroup::new("shape").required(true)))]
pub(crate) struct RebuildArguments {
    /// The data directory of a node or of an embedded database, or `replica-N` in the latter.
    #[arg(value_name = "SOURCE", required = true)]
    sources: Vec<PathBuf>,
    /// Write DIR/node-1 to DIR/node-N for a cluster.
    #[arg(long, value_name = "N", group = "shape", value_parser = clap::value_parser!(u32).range(1..=31))]
    nodes: Option<u32>,
    /// The same for nodes with these ids, separated by commas.
    #[arg(long, value_name = "N,N,..", group = "shape", value_delimiter = ',', value_parser = node_number)]
    members: Vec<u32>,
    /// Write an embedded database with this many replicas into DIR.
    #[arg(long, value_name = "N", group = "shape", value_parser = clap::value_parser!(u32).range(1..=31))]
    replicas: Option<u32>,
    /// Divide the keys anew among this many groups; 1 means none.
    #[arg(long, value_name = "N")]
    groups: Option<u32>,
    /// TOML file with all rules of placement, as for `init`. The old rules are not kept.
    #[arg(long, value_name = "FILE", requires = "groups")]
    place: Option<PathBuf>,
    /// Directory to write into, created if missing.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Go on although acknowledged transactions may be missing or torn, as when the sources are no
    /// majority.
    #[arg(long, conflicts_with = "groups")]
    accept_loss: bool,
    /// For format 1: a prefix of keys outside of tables that hold typed values. May be repeated.
    #[arg(long, value_name = "PREFIX")]
    typed: Vec<String>,
}

pub(crate) fn run(arguments: &RebuildArguments, thunks: Registry) -> Result<Answer, Failure> {
    let placed = arguments.place.as_deref().map(|path| rules::read(path, &thunks));
    let (rules, mistakes) = placed.transpose().map_err(Failure::Usage)?.unwrap_or_default();
    for mistake in mistakes {
        say(format_args!("warning: {mistake}"));
    }
    let mut rebuild = Plimsoll::rebuild(&arguments.sources).registry(thunks);
    if let Some(groups) = arguments.groups {
        rebuild = rebuild.groups(groups).place(rules);
    }
    if arguments.accept_loss {
        rebuild = rebuild.accept_loss();
    }
    let shows_progress = arguments.groups.is_some() && io::stderr().is_terminal();
    if shows_progress {
        rebuild = rebuild.reporting(show);
    }
    if !arguments.typed.is_empty() {
        rebuild = rebuild.typed_keys(arguments.typed.iter().map(|prefix| Key::from(prefix.as_str())));
    }
    let numbers = (1..=arguments.nodes.unwrap_or_default()).chain(arguments.members.iter().copied());
    let nodes: Vec<_> = numbers
        .map(|node| (node, arguments.out.join(format!("node-{node}"))))
        .collect();
    let (rebuilt, folders) = match arguments.replicas {
        Some(replicas) => (
            rebuild.into_embedded(&arguments.out, replicas),
            vec![arguments.out.clone()],
        ),
        None => (
            rebuild.into_nodes(nodes.clone()),
            nodes.into_iter().map(|(_, folder)| folder).collect(),
        ),
    };
    if shows_progress {
        overwrite_line("");
    }
    let rebuilt = rebuilt.map_err(|error| match error {
        OpenError::Groups(_) if arguments.groups.is_some() => Failure::Usage(error.to_string()),
        OpenError::Twice(_) | OpenError::Replicas { .. } => Failure::Usage(error.to_string()),
        error => Failure::Failed(error.to_string()),
    })?;
    warn_of_missing(&rebuilt);
    let folders: Vec<String> = folders.iter().map(|folder| folder.display().to_string()).collect();
    let missing: Vec<u32> = rebuilt.missing.iter().map(|node| node.number()).collect();
    let mut json =
        json!({ "folders": folders, "at": rebuilt.at.to_string(), "replayed": rebuilt.replayed, "missing": missing });
    if !rebuilt.groups_without_majority.is_empty() || !rebuilt.torn.is_empty() {
        json["groups_without_majority"] = json!(rebuilt.groups_without_majority);
        json["torn"] = rebuilt.torn.iter().map(ToString::to_string).collect();
    }
    Ok(Answer::new(folders.join("\n") + "\n", with_left_out(json, &rebuilt)))
}

fn show(stage: Stage) {
    overwrite_line(&match stage {
        Stage::Gathering => "step 1 of 3: copying and verifying the sources".to_owned(),
        Stage::Dividing { percent } => format!("step 2 of 3: dividing the rows, {percent} %"),
        Stage::Seeding { replica, replicas } => format!("step 3 of 3: writing replica {replica} of {replicas}"),
    });
}

/// Replaces the terminal's last line, and leaves the cursor at its start.
fn overwrite_line(text: &str) {
    stderr::write(format!("\r{text:<50}\r").as_bytes());
}

/// Warns unless the directories of a majority were read. Those hold every acknowledged transaction.
pub(crate) fn warn_of_missing(rebuilt: &Rebuilt) {
    warn_of_replay(rebuilt);
    for group in &rebuilt.groups_without_majority {
        say(format_args!(
            "warning: no majority of group {group} was given; unless it was idle, its last transactions may be \
             missing, even where other groups have their part of them"
        ));
    }
    if 2 * rebuilt.missing.len() >= rebuilt.members.len() && !rebuilt.missing.is_empty() {
        say(format_args!(
            "warning: the directories of {:?} were not given; unless the database was idle when it stopped, its last \
             transactions may be missing",
            rebuilt.missing
        ));
    }
}

/// Says what the replay of the logs has left out or torn.
pub(crate) fn warn_of_replay(rebuilt: &Rebuilt) {
    if let Some(why) = &rebuilt.cut_short {
        say(format_args!(
            "warning: {why}, so {} later transactions are left out, even if they were acknowledged; they stay in the \
             original files",
            rebuilt.left_out
        ));
    }
    for id in &rebuilt.torn {
        say(format_args!(
            "warning: transaction {id} may be torn between groups; check the rows that it touches"
        ));
    }
}

/// Adds that to a command's JSON, if there is any.
pub(crate) fn with_left_out(mut json: serde_json::Value, rebuilt: &Rebuilt) -> serde_json::Value {
    if let Some(why) = &rebuilt.cut_short {
        (json["left_out"], json["cut_short"]) = (json!(rebuilt.left_out), json!(why));
    }
    json
}
