//! What errors, `status` and the manual tell an operator to do, or once told.

use std::fs;

use plimsoll::Change;
use plimsoll::Plimsoll;
use plimsoll::id::NodeId;
use plimsoll::runtime::{OpenError, Rebuilt};
use plimsoll_engine::replica::Repair;

use super::site::{Edition, Shape, Site};
use crate::deploys::ledger::soon;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Remedy {
    /// Start every member, with any build.
    Start,
    /// Open and shut down once with the earlier executable, or roll back.
    StartEarlierOnce,
    /// Restart one node with the awaited build.
    StartOneEarlier,
    StandIn,
    Skip,
    /// Start a node with a new id and an empty directory, and replace the first one with it.
    Replace,
    /// Run `repair`, start, and delete the files that were set aside.
    Repair,
    TrustCode,
    Compact,
    Rebuild,
    Recover,
    CopyGenesis,
    RebuildWithoutGenesis,
    /// Delete this file from each data directory.
    Delete(&'static str),
}

/// What a remedy has said that it may lose.
#[derive(Debug, PartialEq)]
pub(super) enum Risk {
    Nothing,
    /// Transactions after the last flush.
    Unflushed,
    AnyResult,
}

fn said(error: OpenError) -> String {
    error.to_string()
}

fn risk_of(rebuilt: &Rebuilt) -> Risk {
    match rebuilt.cut_short.is_none() && rebuilt.missing.is_empty() {
        true => Risk::Nothing,
        false => Risk::Unflushed,
    }
}

fn rebuild(site: &Site, edition: Edition) -> Result<Risk, String> {
    let rebuild = Plimsoll::rebuild(site.replicas())
        .registry(edition.registry())
        .accept_loss();
    let (rebuilt, folders) = match site.shape {
        Shape::Embedded(count) => (
            rebuild.into_embedded(site.path("shop.new"), count),
            vec![site.path("shop")],
        ),
        Shape::Nodes(_) => {
            let new = site.replicas().into_iter().map(|old| old.with_extension("new"));
            (rebuild.into_nodes((1..).zip(new)), site.replicas())
        }
    };
    let risk = risk_of(&rebuilt.map_err(said)?);
    for old in folders {
        fs::remove_dir_all(&old).unwrap();
        fs::rename(old.with_extension("new"), old).unwrap();
    }
    Ok(risk)
}

impl Remedy {
    /// Applies it with the `installed` program, and starts that. Returns the text of any refusal.
    pub(super) async fn apply(self, site: &mut Site, installed: Edition) -> Result<Risk, String> {
        let (first, mut risk) = (site.replicas().remove(0), Risk::Nothing);
        match self {
            Self::Start => {}
            Self::StartEarlierOnce => {
                site.start(Edition::Original).await?;
                site.shut_down().await;
            }
            Self::StartOneEarlier => site.start_node(1, Edition::Original).await?,
            Self::StandIn => (site.stand_in, risk) = (Some(1), Risk::AnyResult),
            Self::Skip => {
                if site.start(installed).await.is_err() {
                    let stop = site.blocked().await.ok_or("nothing is blocked")?;
                    let skipped = site.running[&1].change_members(1, Change::Skip(stop.at)).await;
                    skipped.map_err(|error| error.to_string())?;
                }
            }
            Self::Repair | Self::TrustCode => {
                let repaired = match self {
                    Self::Repair => Plimsoll::repair(first),
                    _ => Plimsoll::repair_trusting_code(first).inspect(|_| risk = Risk::AnyResult),
                };
                if let Repair::Replace(why) = repaired.map_err(said)?.repair {
                    return Err(why.to_string());
                }
            }
            Self::Replace => {
                for number in 2..=4 {
                    site.start_node(number, installed).await?;
                }
                if let Some(stop) = site.blocked().await {
                    return Err(stop.to_string());
                }
                let (leaves, joins) = (NodeId::new(1), NodeId::new(4));
                soon(async || {
                    site.running[&2]
                        .change_members(2, Change::Replace { leaves, joins })
                        .await
                        .ok()
                })
                .await;
                return Ok(risk);
            }
            Self::Compact => drop(Plimsoll::compact(first).map_err(said)?),
            Self::Rebuild => risk = rebuild(site, installed)?,
            Self::Recover => {
                risk = risk_of(
                    &Plimsoll::recover(&first, installed.registry(), |_| true)
                        .map_err(said)?
                        .unwrap(),
                );
                site.shape = Shape::Nodes(1);
            }
            Self::CopyGenesis => drop(fs::copy(site.path("node-2/genesis"), first.join("genesis")).unwrap()),
            Self::RebuildWithoutGenesis => {
                site.delete("genesis");
                risk = rebuild(site, installed)?;
            }
            Self::Delete(name) => site.delete(name),
        }
        site.start(installed).await?;
        site.delete("damaged-");
        Ok(risk)
    }
}
