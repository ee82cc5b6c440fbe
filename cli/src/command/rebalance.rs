//! `rebalance`: evens out the groups among the nodes of each zone.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use clap::Args;
use plimsoll::Plimsoll;
use plimsoll::id::NodeId;
use plimsoll_core::groups::GroupId;
use plimsoll_protocol::{Change, Placement};
use serde_json::json;

use super::members::{Asked, latest};
use super::{Answer, Failure, say};
use crate::ask::Ask;
use crate::ask::access::Access;

const ABOUT: &str = "\
Moves one replica at a time, while the cluster serves, until the nodes of each zone differ by at
most one group. If it is interrupted, the present move goes on; run it again to do the rest.

Exit status:
  0  the groups are spread evenly, or --dry-run has listed the moves
  1  no node answers, or a move failed or is unfinished
  2  invalid arguments; nothing was changed
  3  the cluster has no groups";

/// Spread the groups evenly over the nodes of each zone. Needs an administrator.
#[derive(Args)]
#[command(after_help = ABOUT)]
pub(crate) struct RebalanceArguments {
    /// List the moves, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    asked: Asked,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Move {
    group: GroupId,
    from: NodeId,
    to: NodeId,
}

impl std::fmt::Display for Move {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "group {} from {} to {}", self.group.number(), self.from, self.to)
    }
}

/// The fewest moves that even out one zone. Zones that are alike get the same ones, so that a group
/// shares all its nodes with other groups.
fn even_out(mut held: BTreeMap<NodeId, Vec<GroupId>>) -> impl Iterator<Item = Move> {
    std::iter::from_fn(move || {
        let counts = held.iter().map(|(node, groups)| (groups.len(), *node));
        let ((least, to), (most, from)) = (
            counts.clone().min()?,
            counts.max_by_key(|(count, node)| (*count, Reverse(*node)))?,
        );
        let group = held.get_mut(&from).filter(|_| most > least + 1)?.pop()?;
        held.get_mut(&to)?.push(group);
        Some(Move { group, from, to })
    })
}

/// The moves that are under way, followed by the new ones.
async fn plan(database: &Plimsoll) -> Result<Vec<Move>, Failure> {
    let status = latest(database).await?;
    let Placement::Seated(seating) = &status.placement else {
        return Err(Failure::Absent(
            "this cluster has no groups; every member holds all data".to_owned(),
        ));
    };
    let mut loads = Vec::from_iter(
        database
            .group_loads()
            .await
            .map_err(Failure::Failed)?
            .into_values()
            .flatten(),
    );
    loads.sort_by_key(|load| (load.group, Reverse(load.epoch)));
    loads.dedup_by_key(|load| load.group);
    let mut moves = Vec::new();
    for load in &loads {
        let seats = load
            .members
            .iter()
            .zip(seating.wanted(load.group))
            .filter(|(from, to)| from != to);
        moves.extend(seats.map(|(&from, &to)| Move {
            group: load.group,
            from,
            to,
        }));
    }
    let held_by = |node: &NodeId| {
        (
            *node,
            loads
                .iter()
                .map(|load| load.group)
                .filter(|group| seating.wanted(*group).contains(node))
                .collect(),
        )
    };
    for zone in 1..=seating.zone_count() {
        moves.extend(even_out(
            status
                .members
                .iter()
                .filter(|node| seating.zone_of(**node) == Some(zone))
                .map(held_by)
                .collect(),
        ));
    }
    Ok(moves)
}

impl Ask for RebalanceArguments {
    fn access(&self) -> &Access {
        &self.asked.access
    }

    async fn ask(&self, database: &Plimsoll) -> Result<Answer, Failure> {
        let moves = plan(database).await?;
        let (count, listed) = (
            moves.len(),
            moves
                .iter()
                .map(|one| json!({ "group": one.group.number(), "from": one.from.number(), "to": one.to.number() })),
        );
        let json = |done: usize| json!({ "moves": Vec::from_iter(listed.clone()), "done": done });
        if self.dry_run && count > 0 {
            return Ok(Answer::new(
                String::from_iter(moves.iter().map(|one| format!("would move {one}\n"))),
                json(0),
            ));
        }
        for (done, one) in moves.iter().enumerate() {
            say(format!("{} of {count}: moving {one}", done + 1));
            let change = Change::Move {
                group: one.group,
                to: vec![one.to],
            };
            if let Some(Failure::Failed(why)) = self.asked.change(database, None, change).await?.failure {
                return Ok(Answer::new("", json(done)).failed(format!(
                    "{why}; {done} of {count} moves are done, and `plimsoll rebalance` does the rest"
                )));
            }
        }
        Ok(Answer::new("the groups are spread evenly\n", json(count)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_is_evened_out_by_the_fewest_moves() {
        for (counts, fewest) in [
            ([12, 0, 0], 8),
            ([6, 6, 0], 4),
            ([2, 1, 1], 0),
            ([0, 1, 0], 0),
            ([1, 7, 3], 3),
        ] {
            let mut groups = (1..).map(GroupId::new);
            let held = (0..)
                .zip(counts)
                .map(|(node, count)| (NodeId::new(node), groups.by_ref().take(count).collect()));
            let (moves, mut after) = (Vec::from_iter(even_out(held.collect())), counts);
            for Move { from, to, .. } in &moves {
                after[from.number() as usize] -= 1;
                after[to.number() as usize] += 1;
            }
            after.sort_unstable();
            assert!(
                moves.len() == fewest && after[2] <= after[0] + 1,
                "{counts:?}: {moves:?}"
            );
        }
    }
}
