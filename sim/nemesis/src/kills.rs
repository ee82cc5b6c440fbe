//! A node is killed at each step of a transfer over two groups.
//!
//! The client reaches only one front, so no other node submits the transfer again. Afterwards
//! `resolve` says whether it has happened, and every node must show that in both accounts. Each
//! kill has a new cluster, because a node that dies often is kept from coordinating for minutes.

use std::collections::BTreeMap;
use std::fs;
use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

use plimsoll::Plimsoll;
use plimsoll::query::ReadMode;
use plimsoll::thunk::Resolution;
use plimsoll::transaction::Outcome;
use plimsoll_workload::history::MicroOperation;
use plimsoll_workload::random::{Seed, Stream};
use plimsoll_workload::{Call, Work, Workload, WorkloadConfig, groups_of};
use tokio::time::timeout;

use crate::cluster::{Cluster, Shim, Site};
use crate::links::Links;
use crate::observer::Observer;
use crate::trouble::Trouble;

const PATIENCE: Duration = Duration::from_secs(60);

/// How long an answer may take that the front has sent just before it died.
const LAST_WORDS: Duration = Duration::from_millis(100);

/// The seat of the node that the client asks.
const FRONT: usize = 0;

/// The seats of the nodes that are killed. Either group may be the home of a transfer.
const VICTIMS: [(usize, &str); 3] = [
    (FRONT, "the front"),
    (1, "another member of its group"),
    (3, "the other group's member in its zone"),
];

/// A node has no further steps once it has outlived the answers of so many transfers in a row.
const OUTLIVED: u32 = 3;

/// The cluster for one kill.
struct Kill {
    cluster: Cluster,
    observer: Observer,
    workload: Box<dyn Workload>,
    random: Stream,
    /// What the transfer has added to each account.
    added: BTreeMap<u64, i64>,
}

/// Kills three of six nodes in turn at `every` so many steps, and tells what each has come to.
///
/// # Errors
///
/// [`Trouble::Violation`] where a transfer took effect in part, or otherwise than its client was
/// told; [`Trouble::Harness`] where the nodes could not be killed.
pub async fn kills(program: &Path, folder: &Path, every: NonZeroUsize, tell: impl Fn(&str)) -> Result<(), Trouble> {
    for (seat, role) in VICTIMS {
        let (mut outlived, mut everywhere, mut nowhere) = (0, 0, 0);
        for step in (1_i64..).step_by(every.get()) {
            let folder = folder.join(format!("seat-{seat}-step-{step}"));
            fs::create_dir(&folder).map_err(Trouble::at(&folder))?;
            let mut kill = Kill::begin(program, &folder, Seed(step.unsigned_abs())).await?;
            let (has_happened, was_answered_first) = kill.transfer(seat, step).await?;
            kill.check_accounts(&format!("after {role} was killed at step {step}"))
                .await?;
            kill.end().await?;
            fs::remove_dir_all(&folder).map_err(Trouble::at(&folder))?;
            *if has_happened { &mut everywhere } else { &mut nowhere } += 1;
            outlived = if was_answered_first { outlived + 1 } else { 0 };
            if outlived == OUTLIVED {
                break;
            }
        }
        if seat == FRONT && nowhere == 0 {
            return Err(Trouble::harness(
                "the front",
                "no kill came early enough to cut a transfer off",
            ));
        }
        tell(&format!(
            "{role}: {everywhere} transfers took effect everywhere, and {nowhere} nowhere"
        ));
    }
    Ok(())
}

fn unanswered(error: impl std::fmt::Display) -> Trouble {
    Trouble::Violation(format!("a cluster with all its nodes does not answer: {error}"))
}

impl Kill {
    async fn begin(program: &Path, folder: &Path, seed: Seed) -> Result<Self, Trouble> {
        let site = Site {
            groups: 2,
            program,
            // Gossip would add many steps that have nothing to do with the transfer.
            serve: &["--profile=wan".to_owned(), "--tick=25ms".to_owned()],
            folder,
            nodes: 6,
            links: Links::new(seed),
            shim: Some(Shim::Kill),
        };
        let config = WorkloadConfig {
            keys: 8,
            ..WorkloadConfig::default()
        };
        let cluster = Cluster::begin(site).await?;
        let observer = Observer::new(&cluster).await?;
        for resident in cluster.residents() {
            observer.sound(resident.node, PATIENCE).await?;
        }
        observer.all_coordinate(PATIENCE).await?;
        Ok(Self {
            cluster,
            observer,
            workload: plimsoll_workload::build(&config).map_err(|error| Trouble::harness("the workload", error))?,
            random: seed.stream("nemesis.kills"),
            added: BTreeMap::new(),
        })
    }

    /// A handle that reaches only the node of this seat.
    async fn client_of(&self, seat: usize) -> Result<Plimsoll, Trouble> {
        let host = self.cluster.resident(seat).host;
        self.cluster.links().admit_clients(Some(host));
        self.cluster.handle("client", seat, PATIENCE).await
    }

    async fn draw(&mut self, database: &Plimsoll) -> Result<Call, Trouble> {
        database.snapshot(ReadMode::Strict).await.map_err(unanswered)?;
        let layout = database.layout();
        let map = layout
            .ok_or_else(|| Trouble::harness("the cluster", "it has no groups"))?
            .map();
        loop {
            let call = self.workload.transaction(&mut self.random);
            if call.steps.iter().any(MicroOperation::is_write) && groups_of(&call.steps, map).len() == 2 {
                return Ok(call);
            }
        }
    }

    /// Makes a transfer during which a node is killed, and starts the node again. Returns whether
    /// the transfer has happened, and whether its answer came before the kill.
    async fn transfer(&mut self, seat: usize, step: i64) -> Result<(bool, bool), Trouble> {
        let database = self.client_of(FRONT).await?;
        let (Call { work, steps, .. }, id) = (self.draw(&database).await?, Plimsoll::new_id());
        let Work::Transaction { thunk, arguments } = work else {
            unreachable!("a workload's transactions are no reads");
        };
        let (victim, mut running) = (self.cluster.resident(seat), self.cluster.process(seat).await);
        let process = running.as_mut().expect("every seat has a process");
        self.cluster.harm(Shim::Kill, victim.host, step)?;
        let mut submitted = Box::pin(database.submit_encoded(id, thunk, arguments));
        let patience = if seat == FRONT { LAST_WORDS } else { PATIENCE };
        let (answer, was_answered_first) = tokio::select! {
            answer = &mut submitted => (Some(answer), true),
            _ = process.ended(PATIENCE) => (timeout(patience, &mut submitted).await.ok(), false),
        };
        drop(submitted);
        // Its calls that wait for other nodes would otherwise get through later.
        database.shutdown().await;
        if process
            .ended(PATIENCE)
            .await
            .is_none_or(|status| status.code().is_some())
        {
            return Err(Trouble::harness("the node was not killed", process.last_lines()?));
        }
        self.cluster.harm(Shim::Kill, victim.host, 0)?;
        self.cluster.links().admit_clients(None);
        *running = Some(self.cluster.start(victim).await?);
        self.observer.sound(victim.node, PATIENCE).await?;

        let resolution = self.client_of(2).await?.resolve(id).await.map_err(unanswered)?;
        let has_happened = matches!(resolution, Resolution::Committed { .. });
        let is_right = match &answer {
            Some(Ok(settlement)) => has_happened && matches!(settlement.outcome, Outcome::Committed(_)),
            Some(Err(error)) => seat == FRONT && (error.may_have_happened() || !has_happened),
            None => seat == FRONT,
        };
        if !is_right {
            return Err(Trouble::Violation(format!(
                "n{} was killed at step {step}: the client was told {answer:?}, and `resolve` says {resolution:?}",
                victim.node
            )));
        }
        for step in steps.iter().filter(|_| has_happened) {
            if let MicroOperation::Add { key, amount } = step {
                *self.added.entry(*key).or_default() += amount;
            }
        }
        Ok((has_happened, was_answered_first))
    }

    async fn end(self) -> Result<(), Trouble> {
        for seat in 0..self.cluster.seats() {
            if let Some(process) = &mut *self.cluster.process(seat).await {
                process.check()?;
                process.kill().await?;
            }
        }
        match self.cluster.panics()?.as_slice() {
            [] => Ok(()),
            panics => Err(Trouble::Violation(panics.join("\n"))),
        }
    }

    /// Reads all accounts at every node, and so from every replica.
    async fn check_accounts(&mut self, when: &str) -> Result<(), Trouble> {
        for seat in 0..self.cluster.seats() {
            let (database, node) = (self.client_of(seat).await?, self.cluster.resident(seat).node);
            for call in self.workload.final_reads() {
                let rows = database
                    .read(ReadMode::Strict, call.query())
                    .await
                    .map_err(unanswered)?;
                let expected = Vec::from_iter(call.steps.iter().map(|step| match *step {
                    MicroOperation::ReadCounter { key, .. } => {
                        let value = Some(call.counter_start + self.added.get(&key).unwrap_or(&0));
                        MicroOperation::ReadCounter { key, value }
                    }
                    _ => unreachable!("accounts are counters"),
                }));
                let found = call.steps_of_answer(&rows.answer);
                if found.as_ref() != Ok(&expected) {
                    return Err(Trouble::Violation(format!(
                        "{when}, n{node} has {found:?} instead of {expected:?}"
                    )));
                }
            }
        }
        Ok(())
    }
}
