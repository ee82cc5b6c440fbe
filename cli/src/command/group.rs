//! `group`: the groups of a cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use plimsoll::Change;
use plimsoll::Plimsoll;
use plimsoll::id::NodeId;
use plimsoll::internal::text::columns;
use plimsoll::runtime::ChangeMembersError;
use plimsoll::thunk::Registry;
use plimsoll_core::groups::{GroupId, GroupSet, Layout, Rule};
use plimsoll_engine::engine::GroupLoad;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::init::rules;
use super::members::{Asked, listed, numbers};
use super::{Answer, Failure, say};
use crate::ask::access::{Access, node_number};
use crate::ask::with_database;

const EXIT_STATUS: &str = "\
Exit status:
  0  done
  1  no node answers, the request failed or is unfinished, or the results of two groups differ
  2  invalid arguments; nothing was changed
  3  the cluster has no groups";

/// The least time over which rates are counted.
const COUNTED_FOR: Duration = Duration::from_secs(1);

/// How long the handle may need to learn the addresses of all nodes, and how often that is checked.
const LEARNT_WITHIN: Duration = Duration::from_secs(1);
const LOOK_AGAIN: Duration = Duration::from_millis(10);

type Loads = BTreeMap<NodeId, Vec<GroupLoad>>;

/// List, move, place and repair the groups of a cluster.
#[derive(Args)]
#[command(after_help = EXIT_STATUS)]
pub(crate) struct GroupArguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Show each group's members, keys, size, rate, and share of transactions across groups.
    #[command(after_help = EXIT_STATUS)]
    List {
        #[command(flatten)]
        access: Access,
    },
    /// Move a group to other members of the cluster, while it serves. Needs an administrator.
    ///
    /// Each node takes over from the group's member in its own zone. The command waits until the data
    /// is copied. If it is interrupted the move goes on; run it again to wait for it.
    #[command(after_help = EXIT_STATUS)]
    Move {
        /// The group.
        group: u32,
        /// The new members, at most one of each zone, such as 7,8,9.
        #[arg(long, required = true, value_name = "NODES", value_delimiter = ',', value_parser = node_number)]
        to: Vec<u32>,
        #[command(flatten)]
        asked: Asked,
    },
    /// Add rules of placement for tables or keys that have no rows yet. Needs an administrator.
    ///
    /// The file is that of `plimsoll init --place`, and may repeat rules that hold already. Either all
    /// rules are added or none. A deploy places its new partitioned tables and their indexes by itself.
    #[command(after_help = EXIT_STATUS)]
    Place {
        /// A TOML file with the rules.
        #[arg(long, value_name = "FILE")]
        place: PathBuf,
        #[command(flatten)]
        access: Access,
    },
    /// Replace a quarantined replica by a copy from the majority. Needs an administrator.
    ///
    /// First give the node the same code as the others, or it will diverge again.
    #[command(after_help = EXIT_STATUS, mut_arg("at", |at| at.required(true).help("The node with the replica")))]
    Rebuild {
        /// The group.
        group: u32,
        #[command(flatten)]
        asked: Asked,
    },
    /// Accept transactions over two groups again after their results differed. Needs an administrator.
    #[command(after_help = EXIT_STATUS)]
    Resume {
        /// One group.
        group: u32,
        /// The other one.
        other: u32,
        #[command(flatten)]
        access: Access,
    },
}

impl GroupArguments {
    fn access(&self) -> &Access {
        match &self.action {
            Action::List { access } | Action::Resume { access, .. } | Action::Place { access, .. } => access,
            Action::Move { asked, .. } | Action::Rebuild { asked, .. } => &asked.access,
        }
    }

    pub(crate) fn run(&self, thunks: &Registry) -> Result<Answer, Failure> {
        let (rules, mistakes) = match &self.action {
            Action::Place { place, .. } => rules::read(place, thunks).map_err(Failure::Usage)?,
            _ => Default::default(),
        };
        for mistake in mistakes {
            say(format_args!("warning: {mistake}"));
        }
        with_database(self.access(), thunks, async |database| self.ask(database, rules).await)
    }

    async fn ask(&self, database: &Plimsoll, rules: Vec<Rule>) -> Result<Answer, Failure> {
        let connected = database.group_loads().await;
        let Some(layout) = database.layout() else {
            connected.map_err(Failure::Failed)?;
            return Err(Failure::Absent(
                "this cluster has no groups; every member holds all data".to_owned(),
            ));
        };
        let until = Instant::now() + LEARNT_WITHIN;
        while database.asked_nodes().len() < layout.fronts().len() && Instant::now() < until {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        match &self.action {
            Action::Move { group, to, asked } => {
                let (group, to) = (GroupId::new(*group), to.iter().copied().map(NodeId::new).collect());
                asked.change(database, None, Change::Move { group, to }).await
            }
            Action::Rebuild { group, asked } => rebuild(database, *group, asked).await,
            Action::Place { .. } => place(database, rules).await,
            Action::List { .. } => list(database, layout).await.map_err(Failure::Failed),
            Action::Resume { group, other, .. } => resume(database, layout, *group, *other).await,
        }
    }
}

/// A node reports success for a replica that is not quarantined, which would hide a wrong `--at`.
async fn rebuild(database: &Plimsoll, group: u32, asked: &Asked) -> Result<Answer, Failure> {
    let replicas = database.replicas().await;
    let status = replicas.iter().find(|status| Some(status.node.number()) == asked.at);
    if let Some(status) = status.filter(|status| status.divergence.is_none()) {
        return Err(Failure::Failed(format!(
            "{} has no quarantined replica, so nothing was rebuilt; give --at the node that `plimsoll status` shows \
             as diverged",
            status.node
        )));
    }
    asked.change(database, None, Change::Rebuild(GroupId::new(group))).await
}

async fn place(database: &Plimsoll, rules: Vec<Rule>) -> Result<Answer, Failure> {
    let (outcome, why) = match database.place(rules).await {
        Ok(()) => return Ok(Answer::new("the rules hold\n", json!({ "outcome": "changed" }))),
        Err(ChangeMembersError::Refused(refusal)) => ("refused", refusal.to_string()),
        Err(ChangeMembersError::Unknown(_)) => (
            "unknown",
            "it is not known whether the rules were added; check that every group is available, and run the command \
             again"
                .to_owned(),
        ),
        Err(error) => ("refused", error.to_string()),
    };
    Ok(Answer::new("", json!({ "outcome": outcome, "reason": why })).failed(why))
}

async fn resume(database: &Plimsoll, layout: &Layout, one: u32, other: u32) -> Result<Answer, Failure> {
    let all = layout.map().all();
    if one == other || [one, other].iter().any(|group| !all.contains(GroupId::new(*group))) {
        return Err(Failure::Usage(format!(
            "name two different groups from 1 to {}",
            all.len()
        )));
    }
    let was_stopped = database.resume_groups(one, other).await.map_err(Failure::Failed)?;
    let state = if was_stopped {
        "are accepted again"
    } else {
        "were not being refused"
    };
    Ok(Answer::new(
        format!("transactions over groups {one} and {other} {state}\n"),
        json!({ "resumed": was_stopped }),
    ))
}

/// What the nodes say of one group together.
#[derive(Default)]
struct Summary {
    issued: u64,
    across: u64,
    stored_bytes: Option<u64>,
    differs_from: GroupSet,
}

impl Summary {
    fn of(group: GroupId, before: &Loads, after: &Loads) -> Self {
        let mut summary = Self::default();
        for node in after.keys() {
            let [earlier, later] =
                [before, after].map(|loads| loads.get(node)?.iter().find(|load| load.group == group));
            let Some(later) = later else { continue };
            let earlier = earlier.unwrap_or(later);
            // A node that has restarted counts from zero.
            summary.issued += later.issued.saturating_sub(earlier.issued);
            summary.across += later.issued_across.saturating_sub(earlier.issued_across);
            summary.stored_bytes = summary.stored_bytes.max(later.stored_bytes);
            summary.differs_from = summary.differs_from.and(later.differs_from.iter().copied().collect());
        }
        summary
    }
}

async fn list(database: &Plimsoll, layout: &Layout) -> Result<Answer, String> {
    let (began, before) = (Instant::now(), database.group_loads().await?);
    sleep_until(began + COUNTED_FOR).await;
    let (seconds, after) = (began.elapsed().as_secs_f64(), database.group_loads().await?);
    let mut lines = vec![
        [
            "group",
            "members",
            "answering",
            "on disk",
            "per second",
            "across groups",
        ]
        .map(str::to_owned),
    ];
    let (mut keys_text, mut groups, mut differing) = (String::new(), Vec::new(), None);
    for group in layout.map().all().iter() {
        let (number, keys) = (group.number(), layout.map().keys_of(group));
        let loads = after.values().flatten().filter(|load| load.group == group);
        let newest = loads.max_by_key(|load| (load.epoch, load.learners.len()));
        let GroupLoad { members, learners, .. } = newest.ok_or("the nodes do not report their groups")?;
        let answering: Vec<_> = members
            .iter()
            .copied()
            .filter(|member| after.contains_key(member))
            .collect();
        let summary = Summary::of(group, &before, &after);
        let rate = summary.issued as f64 / seconds;
        let share = (summary.issued > 0).then(|| summary.across as f64 / summary.issued as f64);
        let partners: Vec<_> = summary.differs_from.iter().map(GroupId::number).collect();
        lines.push([
            number.to_string(),
            match learners.is_empty() {
                true => listed(members),
                false => format!("{}, moving to {}", listed(members), listed(learners)),
            },
            format!("{} of {}", answering.len(), members.len()),
            summary.stored_bytes.map_or("-".to_owned(), |bytes| {
                format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
            }),
            format!("{rate:.0}"),
            share.map_or("-".to_owned(), |share| format!("{:.0} %", 100.0 * share)),
        ]);
        keys_text.extend(keys.iter().map(|keys| format!("group {number}: {keys}\n")));
        differing = differing.or(partners
            .first()
            .map(|partner| plimsoll::Refusal::GroupsDiffer(number, *partner)));
        groups.push(json!({
            "group": number,
            "members": numbers(members),
            "moving_to": numbers(learners),
            "answering": numbers(&answering),
            "keys": keys,
            "stored_bytes": summary.stored_bytes,
            "transactions_per_s": rate,
            "share_across": share,
            "differs_from": partners,
        }));
    }
    let answer = Answer::new(
        format!("{}\n{keys_text}", columns(&lines, &[])),
        json!({ "groups": groups }),
    );
    Ok(match differing {
        Some(refusal) => answer.failed(refusal.to_string()),
        None => answer,
    })
}
