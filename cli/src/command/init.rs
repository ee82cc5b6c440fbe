//! `init`: the folders with which a new cluster begins.

pub(super) mod rules;

use std::path::PathBuf;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::runtime::OpenError;
use plimsoll::thunk::Registry;
use serde_json::json;

use super::{Answer, Failure, say};
use crate::ask::access::node_number;

const ABOUT: &str = "\
Creates DIR/node-N for each initial member. Move each one to its machine and pass it to
`plimsoll serve --folder`. It holds the cluster's genesis: a unique id and the initial members.

Run this once per cluster. A node that joins later starts with an empty data directory and learns
the rest from its peers. Never recreate a lost data directory, because the other nodes identify the
node by it; replace the node instead.

With --groups, each key is stored by only some of the nodes. `plimsoll group` shows and moves
the groups, and `plimsoll member` changes the members as usual.

Exit status:
  0  the data directories were created
  1  one of them already belongs to a cluster, or cannot be written
  2  invalid arguments; nothing was done";

/// Create the data directories for the initial members of a new cluster.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct InitArguments {
    /// Number of initial members, numbered from 1. An odd number is best.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=31))]
    #[arg(required_unless_present = "members", conflicts_with = "members")]
    nodes: Option<u32>,
    /// Ids of the initial members, separated by commas, if they are not 1 to N.
    #[arg(long, value_name = "N,N,..", value_delimiter = ',', value_parser = node_number)]
    members: Vec<u32>,
    /// Number of groups among which the keys are divided.
    #[arg(long, value_name = "N", default_value_t = 1)]
    groups: u32,
    /// Number of nodes that store each group, which is also the number of zones [default: 3].
    #[arg(long, value_name = "N", requires = "groups")]
    replicas: Option<u32>,
    /// TOML file whose `[[place]]` entries each give a `table` or `prefix`, and its `group`, `buckets`,
    /// `hashed_by` or `shared = true`. Other keys are hashed.
    #[arg(long, value_name = "FILE", requires = "groups")]
    place: Option<PathBuf>,
    /// Directory to create them in, created if missing.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

pub(crate) fn run(arguments: &InitArguments, registry: &Registry) -> Result<Answer, Failure> {
    let folder = |node: u32| (node, arguments.out.join(format!("node-{node}")));
    let counted = 1..=arguments.nodes.unwrap_or_default();
    let folders: Vec<(u32, PathBuf)> = counted.chain(arguments.members.iter().copied()).map(folder).collect();
    let (rules, mistakes) = arguments
        .place
        .as_deref()
        .map(|path| rules::read(path, registry))
        .transpose()
        .map_err(Failure::Usage)?
        .unwrap_or_default();
    let mut cluster = Plimsoll::cluster()
        .groups(arguments.groups)
        .place(rules)
        .place_tables(registry);
    if let Some(replicas) = arguments.replicas {
        cluster = cluster.replicas(replicas);
    }
    cluster
        .begin(folders.iter().map(|(node, folder)| (*node, folder)))
        .map_err(|error| match error {
            OpenError::Twice(_) | OpenError::Groups(_) | OpenError::Replicas { .. } => {
                Failure::Usage(error.to_string())
            }
            error => Failure::Failed(error.to_string()),
        })?;
    for mistake in mistakes {
        say(format!(
            "warning: {mistake}; rules cannot be changed later, so if this is a mistake, delete the new directories and \
             run `init` again"
        ));
    }
    let copies = if arguments.groups > 1 {
        arguments.replicas
    } else {
        Some(folders.len() as u32)
    };
    if let Some(count) = copies.filter(|count| count.is_multiple_of(2)) {
        let fewer = count - 1;
        say(format_args!(
            "warning: {count} members survive no more failures than {fewer}; an odd number is best"
        ));
    }
    let shown: Vec<String> = folders.iter().map(|(_, folder)| folder.display().to_string()).collect();
    Ok(Answer::new(shown.join("\n") + "\n", json!({ "folders": shown })))
}
