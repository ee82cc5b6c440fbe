//! `status` and `member`: the nodes of a cluster, and which of them are its members.

mod change;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::{Args, Subcommand};
use plimsoll::Plimsoll;
use plimsoll::id::NodeId;
use plimsoll::internal::BuildStatus;
use plimsoll::internal::text::columns;
use plimsoll_engine::engine::Health;

use plimsoll::runtime::{CodeStatus, Distant, ReplicaStatus};
use plimsoll::time::{Hlc, Timestamp};
use plimsoll_http::shown::{self, Standing, rest, silent, word};
use plimsoll_protocol::{Change, Placement};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Answer, Failure, code, rollout, say};
use crate::ask::Ask;
use crate::ask::access::{Access, node_number};
pub(super) use change::Asked;

const STATUS: &str = "\
Columns:
  node         the node's id
  epoch        its current epoch; members and coordinators change only between epochs
  members      the nodes that store data in that epoch
  coordinators the nodes that issue timestamps in that epoch
  watermark    the watermark's lag behind cluster time; newer transactions are not final yet
  evaluated    the lag of evaluation behind cluster time
  state        `sound` if healthy, or the problem and what to do; rejected and unheard peers,
               clock offsets, and a disk that is nearly full

Below the table, standard error shows the release, commit and build of each node, the level and the
active build of the cluster, thunks whose code differs among the nodes, old versions that may be
removed, damaged files, and the progress of snapshots.

Exit status:
  0  every listed node and every member answers and is healthy
  1  a node does not answer or is unhealthy, no member runs the active build, a deploy has left the
     order of the zones, or the build of a table or index has failed
  2  invalid arguments; nothing was sent";

const MEMBER: &str = "\
To join, a node must run as a learner (`plimsoll serve` with an empty data directory and an unused
id); the command waits until it has started and caught up. A node may be removed while it is down.
Once removed, it can be shut down, and its id can never be used again. Changes need administrator
credentials, such as `admin` from `plimsoll certs all`.

With groups, a new node holds no data until `plimsoll group move` gives it some, a replacement takes
over the zone and the groups of the old node, and only a node without groups can be removed.

Exit status:
  0  the members were changed or listed
  1  the change failed, or its outcome is unknown; see the message and `plimsoll member list`
  2  invalid arguments; nothing was sent";

/// Show the health of each node.
#[derive(Args)]
#[command(after_help = STATUS)]
pub(crate) struct StatusArguments {
    #[command(flatten)]
    access: Access,
}

/// List or change the members of the cluster.
#[derive(Args)]
#[command(after_help = MEMBER)]
pub(crate) struct MemberArguments {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// List the members.
    List {
        #[command(flatten)]
        access: Access,
    },
    /// Promote a learner to a member.
    Add {
        /// The learner's id.
        #[arg(value_name = "N", value_parser = node_number)]
        joins: u32,
        /// Its zone, from 1. A cluster with groups needs it.
        #[arg(long, value_name = "ZONE")]
        zone: Option<u32>,
        #[command(flatten)]
        asked: Asked,
    },
    /// Remove a member from the cluster.
    Remove {
        /// The member's id. It may be down.
        #[arg(value_name = "N", value_parser = node_number)]
        leaves: u32,
        #[command(flatten)]
        asked: Asked,
    },
    /// Replace a member with a learner.
    Replace {
        /// The id of the member to remove. It may be down.
        #[arg(value_name = "OLD", value_parser = node_number)]
        leaves: u32,
        /// The id of the learner that replaces it.
        #[arg(value_name = "NEW", value_parser = node_number)]
        joins: u32,
        #[command(flatten)]
        asked: Asked,
    },
    /// Choose which members issue timestamps.
    ///
    /// A commit waits for a promise from every coordinator, so leave out members that are slow or
    /// far from the clients. Those members forward their own clients' transactions, which adds a
    /// round trip to a coordinator.
    Coordinators {
        /// `auto` for all members, a number of nodes, or a list such as n1,n3. Other members stand
        /// in while these are down.
        #[arg(value_name = "auto|N|NODES")]
        placement: Placement,
        #[command(flatten)]
        asked: Asked,
    },
}

const SKIP: &str = "\
When a transaction blocks every node, because its thunk is no longer registered anywhere or crashes
every process that evaluates it, `plimsoll status` prints its timestamp. A skipped transaction has
no effect on any node, and evaluation resumes. It is skipped only if every member confirms that it
never evaluated it, so no reported outcome changes, and all members must be running. This needs
administrator credentials, such as `admin` from `plimsoll certs all`.

Exit status:
  0  the transaction was skipped
  1  it was not, or the outcome is unknown; the message says which
  2  invalid arguments; nothing was sent";

/// Skip a transaction that no node can evaluate.
#[derive(Args)]
#[command(after_help = SKIP)]
pub(crate) struct SkipArguments {
    /// The transaction's timestamp, as printed by `plimsoll status`.
    #[arg(value_name = "TIMESTAMP", value_parser = place)]
    record: Timestamp,
    #[command(flatten)]
    asked: Asked,
}

fn place(text: &str) -> Result<Timestamp, String> {
    text.parse().map_err(|_| {
        format!("{text} is not a valid timestamp; use the one that `plimsoll status` prints, such as 95932800100.0@n1")
    })
}

pub(super) fn numbers(nodes: &[NodeId]) -> Vec<u32> {
    nodes.iter().map(|node| node.number()).collect()
}

pub(super) fn listed(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    nodes.join(" ")
}

impl Ask for StatusArguments {
    fn access(&self) -> &Access {
        &self.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let mut found = all(database).await;
        found.health = database
            .health_of(found.answered.iter().map(|status| status.node).collect::<Vec<_>>())
            .await;
        // The nodes that were given, those that were learnt, and members that are in neither list.
        let given = self.access.nodes.iter().map(|place| place.number);
        let members = newest(&found.answered)
            .into_iter()
            .flat_map(|newest| numbers(&newest.members));
        let asked: BTreeSet<u32> = given
            .chain(members)
            .chain(found.answered.iter().map(|status| status.node.number()))
            .collect();
        let code = database.code_of(found.answered.iter().map(|status| status.node)).await;
        let builds = database.builds_of(code.keys().copied()).await;
        for (node, healing) in database.healing_of(code.keys().copied()).await {
            healing
                .remarks()
                .iter()
                .for_each(|remark| say(format!("{node}: {remark}")));
        }
        for (node, runs) in database.long_runs_of(code.keys().copied().collect()).await {
            runs.iter().for_each(|run| say(format!("{node}: {}", run.remark())));
        }
        let answer = with_code(report(&asked, &found), &found.answered, &code, &builds);
        let answer = super::tables::with_failed_builds(answer, database).await;
        let Some(newest) = newest(&found.answered) else {
            return Ok(answer);
        };
        Ok(rollout::faults(database, newest, &builds)
            .await
            .into_iter()
            .fold(answer, Answer::failed_too))
    }
}

/// How long to wait until the first nodes have reported the addresses of the others.
const LEARNING: Duration = Duration::from_millis(500);

/// The status of nodes, and why others do not report it.
struct Found {
    answered: Vec<ReplicaStatus>,
    silent: BTreeMap<NodeId, String>,
    /// Only `status` asks for this.
    health: BTreeMap<NodeId, Health>,
}

impl Found {
    async fn ask(database: &Plimsoll) -> Self {
        let (mut answered, mut silent) = (Vec::new(), BTreeMap::new());
        for (node, standing) in database.standings().await {
            match standing {
                Ok(status) => answered.push(status),
                Err(why) => drop(silent.insert(node, why)),
            }
        }
        Self {
            answered,
            silent,
            health: BTreeMap::new(),
        }
    }

    /// The error if no node has answered that could. It includes the reason of one of them.
    fn nobody(&self, what: &str) -> Failure {
        let why = self.silent.values().next().map(|why| format!("; {why}"));
        Failure::Failed(format!("{what}{}", why.unwrap_or_default()))
    }
}

/// The error if no node answers, with the reason of one of them.
pub(crate) async fn nobody_answers(database: &Plimsoll) -> Failure {
    Found::ask(database).await.nobody(NOBODY)
}

/// The message if no node answers.
const NOBODY: &str = "no node answers; check that the nodes are running at these addresses";

/// Asks all nodes for their status, including those whose addresses only the others know.
async fn all(database: &Plimsoll) -> Found {
    let found = Found::ask(database).await;
    let has_answered = |member: &NodeId| found.answered.iter().any(|status| status.node == *member);
    match newest(&found.answered) {
        // A member was not given, or has another address now.
        Some(newest) if !newest.members.iter().all(has_answered) => {
            sleep(LEARNING).await;
            Found::ask(database).await
        }
        _ => found,
    }
}

/// The members of the newest epoch.
pub(super) async fn current(database: &Plimsoll) -> Result<Vec<NodeId>, Failure> {
    Ok(latest(database).await?.members)
}

/// The status of a node in that epoch.
pub(super) async fn latest(database: &Plimsoll) -> Result<ReplicaStatus, Failure> {
    let found = all(database).await;
    newest(&found.answered).cloned().ok_or_else(|| found.nobody(NOBODY))
}

/// Reports the status of the nodes that were asked.
fn report(asked: &BTreeSet<u32>, found: &Found) -> Answer {
    let mut lines = vec![
        [
            "node",
            "epoch",
            "members",
            "coordinators",
            "watermark",
            "evaluated",
            "state",
        ]
        .map(str::to_owned),
    ];
    let (mut nodes, mut unsound) = (Vec::new(), Vec::new());
    let distant = Distant::among(&found.answered);
    for &number in asked {
        let Some(status) = found.answered.iter().find(|status| status.node.number() == number) else {
            let why = found.silent.get(&NodeId::new(number));
            let state = why.map_or_else(|| "no answer".to_owned(), |why| format!("no answer: {why}"));
            lines.push([&format!("n{number}"), "", "", "", "", "", &state].map(str::to_owned));
            nodes.push(silent(NodeId::new(number), why.map(String::as_str)));
            unsound.push(format!("n{number} does not answer"));
            continue;
        };
        let behind = |bound: Hlc| match bound {
            // A bound that was never set is not behind.
            Hlc::ZERO => "none".to_owned(),
            _ => format!("{} ms", status.now.unix_millis() as i64 - bound.unix_millis() as i64),
        };
        let far = distant.iter().find(|distant| distant.node == status.node);
        let Standing { words, is_sound, json } =
            Standing::of(status, rest(status, &found.answered), far).with(found.health.get(&status.node));
        if !is_sound {
            unsound.push(match status.standing.is_sound() {
                true => {
                    let refused: Vec<NodeId> = status.refused.keys().copied().collect();
                    format!("{} rejects {}", status.node, listed(&refused))
                }
                false => format!("{} is unhealthy: {}", status.node, word(&status.standing)),
            });
        }
        lines.push([
            status.node.to_string(),
            status.epoch.to_string(),
            listed(&status.members),
            listed(&status.coordinators),
            behind(status.watermark),
            behind(status.evaluated),
            words,
        ]);
        nodes.push(json);
    }
    let groups = found.answered.iter().flat_map(|status| &status.groups);
    let unavailable = BTreeMap::from_iter(
        groups
            .filter(|group| !group.is_available)
            .map(|group| (group.group.number(), listed(&group.members))),
    );
    for (group, members) in unavailable {
        unsound.push(format!(
            "group {group} is unavailable: it needs a majority of {members}"
        ));
    }
    let answer = Answer::new(columns(&lines, &[]), json!({ "nodes": nodes }));
    match unsound.is_empty() {
        true => answer,
        false => answer.failed(unsound.join("; ")),
    }
}

/// Adds what the nodes say of their code to their status.
fn with_code(
    mut answer: Answer,
    nodes: &[ReplicaStatus],
    code: &BTreeMap<NodeId, CodeStatus>,
    builds: &BTreeMap<NodeId, BuildStatus>,
) -> Answer {
    for node in answer.json["nodes"].as_array_mut().into_iter().flatten() {
        if let Some(code) = code.values().find(|code| node["node"] == code.node.number()) {
            node["code"] = code::json(code);
            node["build"] = builds
                .get(&code.node)
                .map(|build| json!({ "id": build.own, "active": build.active, "warning": build.warning }))
                .into();
        }
    }
    // Scripts read the table line by line.
    code::lines(nodes, code, builds).iter().for_each(say);
    answer
}

impl Ask for SkipArguments {
    fn access(&self) -> &Access {
        &self.asked.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        self.asked.change(database, None, Change::Skip(self.record)).await
    }
}

impl Ask for MemberArguments {
    fn access(&self) -> &Access {
        match &self.what {
            What::List { access } => access,
            What::Add { asked, .. }
            | What::Remove { asked, .. }
            | What::Replace { asked, .. }
            | What::Coordinators { asked, .. } => &asked.access,
        }
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let node = |number: &u32| NodeId::new(*number);
        match &self.what {
            What::List { .. } => list(database).await,
            What::Add { joins, zone, asked } => {
                let joins = node(joins);
                let change = zone.map_or(Change::Join(joins), |zone| Change::JoinZone { joins, zone });
                asked.change(database, None, change).await
            }
            What::Remove { leaves, asked } => asked.change(database, Some(*leaves), Change::Leave(node(leaves))).await,
            What::Replace { leaves, joins, asked } => {
                let change = Change::Replace {
                    leaves: node(leaves),
                    joins: node(joins),
                };
                asked.change(database, Some(*leaves), change).await
            }
            What::Coordinators { placement, asked } => {
                let answer = asked.change(database, None, Change::Place(placement.clone())).await?;
                match answer.failure {
                    None => Ok(warned(answer, &Distant::among(&all(database).await.answered))),
                    Some(_) => Ok(answer),
                }
            }
        }
    }
}

/// Adds warnings to the answer to a choice of coordinators, for those that are far from every
/// majority.
fn warned(mut answer: Answer, distant: &[Distant]) -> Answer {
    for distant in distant {
        let warning = format!("{} is a coordinator, but {distant}\n", distant.node);
        answer.text.extend(warning.into_bytes());
    }
    answer.json["distant"] = distant.iter().map(shown::distant).collect();
    answer
}

/// The node with the newest epoch.
fn newest(found: &[ReplicaStatus]) -> Option<&ReplicaStatus> {
    found.iter().max_by_key(|status| status.epoch)
}

/// Lists the members of the newest epoch that a node knows.
async fn list(database: &Plimsoll) -> Result<Answer, Failure> {
    let found = Found::ask(database).await;
    let newest = newest(&found.answered).ok_or_else(|| found.nobody(NOBODY))?;
    let zone_of = |member: &NodeId| newest.placement.seating()?.zone_of(*member);
    let line = |member| zone_of(member).map_or(format!("{member}\n"), |zone| format!("{member} zone {zone}\n"));
    let text: String = newest.members.iter().map(line).collect();
    let mut json: Value = json!({
        "epoch": newest.epoch.number(),
        "members": numbers(&newest.members),
        "coordinators": numbers(&newest.coordinators),
        "placement": newest.placement.to_string(),
    });
    if let Some(zones) = newest.members.iter().map(zone_of).collect::<Option<Vec<_>>>() {
        json["zones"] = zones.into();
    }
    Ok(Answer::new(text, json))
}

#[cfg(test)]
mod tests {
    use plimsoll::id::Epoch;
    use plimsoll::time::WallTime;

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    /// The status of a member of three. `distances_ms` are the one-way distances to the others, in
    /// milliseconds.
    fn status(number: u32, distances_ms: [(u32, u64); 2]) -> ReplicaStatus {
        let behind = |millis| Hlc::from_unix_millis(NOW_MS - millis);
        let all = [1, 2, 3].map(NodeId::new).to_vec();
        let one_way = distances_ms.map(|(node, ms)| (NodeId::new(node), ms * 1_000));
        ReplicaStatus {
            node: NodeId::new(number),
            genesis: Default::default(),
            epoch: Epoch::FIRST,
            members: all.clone(),
            coordinators: all,
            placement: Placement::default(),
            watermark: behind(2),
            evaluated: behind(3),
            blocked: None,
            thunks: Vec::new(),
            lacking: BTreeMap::new(),
            divergence: None,
            now: WallTime(NOW_MS * 1_000),
            standing: plimsoll_protocol::node::Standing::Serving,
            resting: BTreeMap::new(),
            refused: BTreeMap::new(),
            one_way_us: one_way.into(),
            clock_ahead_ms: Some(0),
            clocks_ahead_ms: BTreeMap::new(),
            coordinators_reached: BTreeMap::new(),
            certificate_ends_unix_s: None,
            records_bytes_kept: 0,
            refusals: Default::default(),
            queues: Default::default(),
            transactions: Default::default(),
            stages: Default::default(),
            slowest: Vec::new(),
            strict_reads: Default::default(),
            syncs: Default::default(),
            flushes: Default::default(),
            tables: Default::default(),
            groups: Vec::new(),
            counters: plimsoll_protocol::node::Counters::default(),
        }
    }

    fn told(answered: Vec<ReplicaStatus>) -> Value {
        let asked = answered.iter().map(|status| status.node.number()).collect();
        let silent = BTreeMap::new();
        let health = BTreeMap::new();
        report(
            &asked,
            &Found {
                answered,
                silent,
                health,
            },
        )
        .json
    }

    #[test]
    fn a_coordinator_far_from_all_others_is_named_and_nothing_is_unsound() {
        let near = [status(1, [(2, 30), (3, 75)]), status(2, [(1, 30), (3, 75)])];
        let told = told([near.to_vec(), vec![status(3, [(1, 75), (2, 75)])]].concat());
        let [near, far] = [&told["nodes"][0], &told["nodes"][2]];
        assert_eq!((&near["reason"], &near["distant"]), (&Value::Null, &Value::Null));
        assert_eq!(
            (&far["state"], &far["distant"]["round_trip_ms"]),
            (&json!("sound"), &json!(150.0))
        );
        let reason = far["reason"].as_str().unwrap();
        assert!(
            reason.starts_with("sound; its nearest majority is a 150 ms round trip away"),
            "{reason}"
        );
    }

    /// The command also waits for a node that does not answer. The nodes that answer are not behind
    /// by that time.
    #[test]
    fn a_node_is_behind_the_time_at_which_it_answered() {
        let told = told(vec![status(1, [(2, 0), (3, 0)])]);
        let behind = |bound: &str| told["nodes"][0][format!("{bound}_behind_ms")].as_i64();
        assert_eq!((behind("watermark"), behind("evaluated")), (Some(2), Some(3)));
    }
}
