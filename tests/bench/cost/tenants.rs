//! What groups divide: transfers within one tenant, on three nodes for each group, at a fixed rate
//! for each group. A figure includes the gossip of its time, and no flush.

use std::time::Duration;

use plimsoll::prelude::*;
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};

use crate::fallible::{Fallible, ensure};
use crate::ours::{Ours, SITE};

pub(crate) const PURSES: Table<(u32, u32), i64> = Table::new("purses");
const TENANTS: u32 = 1_000;

#[thunk]
pub(crate) fn pay(tx: &mut Evaluation<'_>, from: (u32, u32), to: (u32, u32)) -> Result<(), Abort> {
    [(from, -1), (to, 1)].into_iter().try_for_each(|(purse, amount)| {
        let held = PURSES.get(tx, purse)?.unwrap_or(0);
        PURSES.put(tx, purse, &(held + amount))
    })
}

#[thunk(writes(PURSES.key(from), PURSES.key(to)))]
pub(crate) fn pay_declared(tx: &mut Evaluation<'_>, from: (u32, u32), to: (u32, u32)) -> Result<(), Abort> {
    tx.call(&pay(from, to))
}

pub(crate) type TenantThunks = (Pay, PayDeclared);

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Default,
    Declared,
    /// Between two tenants, which with four groups are mostly in different ones.
    Across,
}

/// Each with its calls a millisecond for each group, and its milliseconds.
const FIGURES: [(&str, Kind, u32, u32); 4] = [
    ("default_6000", Kind::Default, 6, 100),
    ("default_30000", Kind::Default, 30, 60),
    ("declared_6000", Kind::Declared, 6, 100),
    ("across_1000", Kind::Across, 1, 100),
];

async fn calls(handles: &[Plimsoll], kind: Kind, (each_ms, ms): (u32, u32)) -> Fallible {
    let (mut tasks, mut pace) = (JoinSet::<Fallible>::new(), interval(Duration::from_millis(1)));
    for (number, db) in (0..each_ms * ms).zip(handles.iter().cloned().cycle()) {
        if number % each_ms == 0 {
            pace.tick().await;
        }
        let tenant = |step| number * step % TENANTS;
        let (from, to) = ((tenant(7), 0), (tenant(if kind == Kind::Across { 13 } else { 7 }), 1));
        tasks.spawn(async move {
            match kind {
                Kind::Declared => db.submit(&pay_declared(from, to)).await?,
                Kind::Default | Kind::Across => db.submit(&pay(from, to)).await?,
            };
            Ok(())
        });
    }
    tasks.join_all().await.into_iter().collect()
}

pub(crate) async fn run(groups: u32) -> Fallible {
    let (mut cluster, mut handles) = (Ours::cluster(3 * groups, groups)?, Vec::new());
    cluster.tell("tenants")?;
    // Each zone has a client, which prefers the nodes there.
    for zone in 0..3 {
        let mut nodes = Vec::from_iter(1..=3 * groups);
        nodes.sort_by_key(|node| (node + zone) % 3);
        let db = SITE.client(nodes)?.thunks::<TenantThunks>().open().await?;
        db.submit(&pay_declared((0, 0), (0, 1))).await?;
        handles.push(db);
    }
    sleep(Duration::from_millis(200)).await;
    let mut paid = handles.len() as u32;
    for (name, kind, rate, ms) in FIGURES {
        // Nodes learn the habits of a thunk from its first calls.
        calls(&handles, kind, (3 * groups, 50)).await?;
        cluster.mark("begin")?;
        calls(&handles, kind, (rate * groups, ms)).await?;
        cluster.mark(&format!("{name} {} -", rate * groups * ms))?;
        paid += groups * (150 + rate * ms);
    }
    let all = handles[0]
        .rows(ReadMode::Strict, PURSES, Scan::forward(PURSES.all(), usize::MAX))
        .await?;
    let received: i64 = all.iter().map(|(_, held)| held.max(&0)).sum();
    ensure!(
        received == i64::from(paid),
        "{received} of {paid} payments have arrived"
    );
    for node in &mut cluster.0 {
        node.kill().and_then(|()| node.wait())?;
    }
    Ok(())
}
