//! What `--version` and `status` say of the code that runs: release, level and thunks.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll::Refusal;
use plimsoll::id::NodeId;
use plimsoll::internal::BuildStatus;
use plimsoll::runtime::{CodeStatus, ReplicaStatus};
use plimsoll::transaction::ThunkId;
use plimsoll_core::thunk::Level;
use serde_json::{Value, json};

use super::legacy::outdated_nodes;

/// The commit from which this program was built; empty if that is not known.
pub(crate) const COMMIT: &str = env!("PLIMSOLL_BUILT_FROM");

/// The version of this program.
pub(crate) fn version() -> String {
    described(env!("CARGO_PKG_VERSION"), COMMIT, Level::CURRENT)
}

fn described(release: &str, commit: &str, level: Level) -> String {
    let commit = if commit.is_empty() { "unknown" } else { commit };
    format!(
        "{} (commit {}, level {level})",
        release.escape_debug(),
        commit.escape_debug()
    )
}

fn names<T: ToString>(all: impl IntoIterator<Item = T>) -> Vec<String> {
    all.into_iter().map(|one| one.to_string()).collect()
}

/// The code of one node in JSON.
pub(super) fn json(code: &CodeStatus) -> Value {
    let edited = |(thunk, nodes): (&ThunkId, &Vec<NodeId>)| {
        let nodes: Vec<u32> = nodes.iter().map(|node| node.number()).collect();
        json!({ "thunk": thunk.to_string(), "nodes": nodes })
    };
    let removable = |(thunk, seconds): (&ThunkId, &u64)| json!({ "thunk": thunk.to_string(), "unused_s": seconds });
    json!({
        "release": code.release,
        "commit": code.commit,
        "level": code.level.number(),
        "level_max": code.level_max.number(),
        "edited": code.edited.iter().map(edited).collect::<Vec<_>>(),
        "removable": code.removable.iter().map(removable).collect::<Vec<_>>(),
        "suspects": code.suspects.as_ref().map(names),
    })
}

/// The lines below the table of the nodes that have answered.
pub(super) fn lines(
    nodes: &[ReplicaStatus],
    code: &BTreeMap<NodeId, CodeStatus>,
    builds: &BTreeMap<NodeId, BuildStatus>,
) -> Vec<String> {
    let mut releases = BTreeMap::<String, Vec<NodeId>>::new();
    for (node, code) in code {
        let release = described(&code.release, &code.commit, code.level_max);
        releases.entry(release).or_default().push(*node);
    }
    let release = |(release, nodes): (String, Vec<NodeId>)| format!("release {release} on {}", names(nodes).join(" "));
    let mut lines: Vec<String> = releases.into_iter().map(release).collect();
    let highest = |level: fn(&CodeStatus) -> Level| code.values().map(level).max();
    let levels = highest(|code| code.level).zip(highest(|code| code.level_max));
    lines.extend(levels.map(|(level, next)| match level < next {
        true => format!(
            "the cluster is at level {level} until every member runs level {next}; until then a node can go back \
             to a release that has run it at level {level}"
        ),
        false => format!("the cluster is at level {level}"),
    }));
    lines.extend(outdated_nodes(code));
    lines.extend(of_builds(builds));
    // Only the active build evaluates.
    let evaluates = |node: &NodeId| {
        builds
            .get(node)
            .is_none_or(|build| build.active.iter().all(|active| *active == build.own))
    };
    lines.extend(edited(
        &code.clone().into_iter().filter(|(node, _)| evaluates(node)).collect(),
    ));
    lines.extend(removable(nodes, code));
    let suspects = code.values().filter_map(|code| code.suspects.clone());
    let suspects = suspects.map(BTreeSet::from_iter).reduce(|all, more| &all | &more);
    lines.extend(suspects.map(|suspects| {
        Refusal::Diverged {
            suspects: suspects.into_iter().collect(),
        }
        .to_string()
    }));
    lines
}

/// A warning for each thunk whose source differs among the nodes.
fn edited(code: &BTreeMap<NodeId, CodeStatus>) -> Vec<String> {
    let mut sources = BTreeMap::<&ThunkId, BTreeMap<u64, Vec<NodeId>>>::new();
    for (node, code) in code {
        for (thunk, hash) in &code.hashes {
            sources.entry(thunk).or_default().entry(*hash).or_default().push(*node);
        }
    }
    let warning = |(thunk, sources): (&ThunkId, BTreeMap<u64, Vec<NodeId>>)| {
        let mut sides: Vec<String> = sources.into_values().map(|nodes| names(nodes).join(" ")).collect();
        sides.sort();
        format!(
            "warning: thunk {thunk} has different code on {}; if its behaviour changed, give it a new version",
            sides.join(" and on ")
        )
    };
    sources
        .into_iter()
        .filter(|(_, sources)| sources.len() > 1)
        .map(warning)
        .collect()
}

/// A line for each old version that every member which has it can do without.
fn removable(nodes: &[ReplicaStatus], code: &BTreeMap<NodeId, CodeStatus>) -> Vec<String> {
    let members = nodes
        .iter()
        .max_by_key(|status| status.epoch)
        .map_or(&[][..], |newest| &newest.members);
    let line = |thunk: &ThunkId| {
        let unused_s = |member: &NodeId| match nodes
            .iter()
            .find(|status| status.node == *member)?
            .thunks
            .contains(thunk)
        {
            true => code.get(member)?.removable.get(thunk).copied(),
            false => Some(u64::MAX),
        };
        let seconds = members
            .iter()
            .map(unused_s)
            .min()
            .flatten()
            .filter(|seconds| *seconds < u64::MAX)?;
        Some(format!(
            "thunk {thunk} may be removed: no member needs it, and no client has submitted it for {seconds} s"
        ))
    };
    let candidates: BTreeSet<&ThunkId> = code.values().flat_map(|code| code.removable.keys()).collect();
    candidates.into_iter().filter_map(line).collect()
}

/// Which nodes run which build, once one is active or they differ.
fn of_builds(builds: &BTreeMap<NodeId, BuildStatus>) -> Vec<String> {
    let mut nodes = BTreeMap::<_, Vec<_>>::new();
    for (node, build) in builds {
        nodes.entry((&build.own, &build.active)).or_default().push(node);
    }
    let is_mixed = nodes.len() > 1;
    let lines = nodes.into_iter().filter_map(|((own, active), nodes)| {
        let part = match active {
            Some(active) if active == own => "is active".to_owned(),
            Some(active) => format!("follows build {active}"),
            None => is_mixed.then(|| "is not active, and nor is any other; see `--build-name`".to_owned())?,
        };
        Some(format!("build {own} on {} {part}", names(nodes).join(" ")))
    });
    let warnings = BTreeSet::from_iter(builds.values().filter_map(|build| build.warning.as_ref()));
    lines
        .chain(warnings.into_iter().map(|warning| format!("warning: {warning}")))
        .collect()
}
