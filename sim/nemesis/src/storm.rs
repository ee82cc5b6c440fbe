//! The storm: carries out a plan on a running cluster.
//!
//! A fault begins at its time, or later: not before the budget allows it, and that is given back
//! only when the node that was hit is sound again. So a slow machine makes the storm slower, and
//! never harder.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use plimsoll::id::NodeId;
use rustix::process::Signal;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::budget::Budget;
use crate::cluster::{Cluster, Resident};
use crate::disk::{copy_folder, flip_bits};
use crate::fault::{Class, Fault, Harm, Way};
use crate::journal::Journal;
use crate::links::{Condition, Host, Imposed};
use crate::observer::Observer;
use crate::process::Process;
use crate::trouble::Trouble;

/// How long a node may need after a fault until it is sound again.
const RECOVERY_PATIENCE: Duration = Duration::from_secs(60);

/// How long a process may need to end: one that was told to, and one that must stop by itself.
const END_PATIENCE: Duration = Duration::from_secs(30);

/// How long a new node may need to take a place.
const REPLACE_PATIENCE: Duration = Duration::from_secs(120);

/// How long a node that has started runs at least before its folder is replaced by an older copy:
/// it has acknowledged something.
const WORK_MIN: Duration = Duration::from_secs(1);

/// What faults need.
pub(crate) struct Storm {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) observer: Observer,
    pub(crate) groups: u32,
    pub(crate) journal: Arc<Journal>,
}

/// The faults that are under way.
struct Raging {
    budget: Budget,
    tasks: JoinSet<Result<Fault, Trouble>>,
}

impl Storm {
    /// Carries out the faults of a plan, as many as there is time for. Counts in `happened` how
    /// many of each class there were.
    ///
    /// # Errors
    ///
    /// A node did what it must not, or the harness cannot go on. Further faults were not begun.
    pub(crate) async fn rage(
        self: Arc<Self>,
        plan: &[Fault],
        lasts: Duration,
        happened: &mut BTreeMap<Class, usize>,
    ) -> Result<(), Trouble> {
        let start = Instant::now();
        let mut raging = Raging {
            budget: Budget::new(self.cluster.seats(), self.groups),
            tasks: JoinSet::new(),
        };
        // How much later everything is than it was planned.
        let mut late = Duration::ZERO;
        for fault in plan {
            let (class, begins) = (fault.harm.class(), start + fault.at + late);
            raging.until(begins).await?;
            while !raging.budget.take(fault.seat, class.parts()) {
                raging.one_ends().await?;
            }
            late += begins.elapsed();
            if start.elapsed() > lasts {
                raging.budget.give_back(fault.seat, class.parts());
                break;
            }
            *happened.entry(class).or_default() += 1;
            let (storm, fault) = (Arc::clone(&self), fault.clone());
            raging.tasks.spawn(async move {
                storm.inflict(&fault).await?;
                Ok(fault)
            });
        }
        while !raging.tasks.is_empty() {
            raging.one_ends().await?;
        }
        Ok(())
    }

    /// One fault, from its beginning until the node is sound again.
    async fn inflict(&self, fault: &Fault) -> Result<(), Trouble> {
        let before = self.cluster.resident(fault.seat);
        self.journal.tell(format_args!("n{}, {fault}", before.node));
        match fault.harm {
            Harm::Kill | Harm::Stop | Harm::Restart | Harm::Boot { .. } => self.hit_process(fault, before).await?,
            Harm::Cut { .. } | Harm::Loss { .. } | Harm::Delay { .. } => {
                let imposed = self.hit_links(fault.harm, before.host);
                sleep(fault.lasts).await;
                drop(imposed);
            }
            Harm::Clock { by_ms, is_for_good } => {
                self.cluster.set_clock(before.host, by_ms)?;
                sleep(fault.lasts).await;
                if !is_for_good {
                    self.cluster.set_clock(before.host, 0)?;
                }
            }
            Harm::Replace | Harm::Wipe | Harm::Restore | Harm::Copy => self.hit_disk(fault, before).await?,
        }
        let over = Instant::now();
        let node = self.cluster.resident(fault.seat).node;
        self.observer.sound(node, RECOVERY_PATIENCE).await?;
        let recovery = over.elapsed().as_secs_f64();
        self.journal
            .tell(format_args!("n{node} is sound {recovery:.1} s after: {}", fault.harm));
        Ok(())
    }

    async fn hit_process(&self, fault: &Fault, resident: Resident) -> Result<(), Trouble> {
        let mut place = self.cluster.process(fault.seat).await;
        let process = running(&mut place)?;
        match fault.harm {
            Harm::Stop => {
                process.signal(Signal::STOP);
                sleep(fault.lasts).await;
                process.signal(Signal::CONT);
                return Ok(());
            }
            Harm::Restart => {
                let told = Instant::now();
                terminate(process, resident).await?;
                let needed = told.elapsed().as_secs_f64();
                self.journal
                    .tell(format_args!("n{} has ended {needed:.1} s after SIGTERM", resident.node));
            }
            _ => process.kill().await?,
        }
        // Groups must be deployed zone by zone, and faults come in any order.
        if self.groups == 1 {
            self.cluster.deploy(resident.node);
        }
        if let Harm::Boot { by_ms, dies } = fault.harm {
            self.cluster.set_clock(resident.host, by_ms)?;
            // It may wait until its clock is right before it serves.
            let mut process = self.cluster.launch(resident)?;
            sleep(fault.lasts).await;
            process.check()?;
            if !dies {
                self.cluster.set_clock(resident.host, 0)?;
                self.cluster.serves(resident, &mut process).await?;
                *place = Some(process);
                return Ok(());
            }
            process.kill().await?;
            self.cluster.set_clock(resident.host, 0)?;
        } else {
            sleep(fault.lasts).await;
        }
        let flipped = flip_bits(&self.cluster.data(resident.host), fault.at.as_micros() as usize)?;
        *place = Some(self.cluster.start(resident).await?);
        self.await_healing(resident.node, &flipped).await
    }

    /// Scrubs a node until it has replaced these damaged files.
    async fn await_healing(&self, node: u32, files: &[(PathBuf, Vec<u8>)]) -> Result<(), Trouble> {
        let (began, admin) = (Instant::now(), self.cluster.handle("admin", 0, WORK_MIN).await?);
        while files
            .iter()
            .any(|(file, damaged)| fs::read(file).is_ok_and(|found| found == *damaged))
        {
            if began.elapsed() > RECOVERY_PATIENCE {
                return Err(Trouble::Violation(format!(
                    "n{node} has not healed within {RECOVERY_PATIENCE:?}"
                )));
            }
            if admin
                .healing_of([NodeId::new(node)])
                .await
                .values()
                .any(|found| !found.is_scrubbing)
            {
                drop(admin.begin_scrub(NodeId::new(node)).await);
            }
            sleep(WORK_MIN / 4).await;
        }
        admin.shutdown().await;
        self.journal
            .tell(format_args!("n{node} has healed {} flipped bits", files.len()));
        Ok(())
    }

    /// Lets the conditions hold that make up a fault of the links of a machine.
    fn hit_links(&self, harm: Harm, host: Host) -> Vec<Imposed> {
        let (way, peer, loss, delay) = match harm {
            Harm::Cut { way, peer } => (way, peer, 1.0, Duration::ZERO),
            Harm::Loss { percent } => (Way::Both, None, f64::from(percent) / 100.0, Duration::ZERO),
            Harm::Delay { by } => (Way::Both, None, 0.0, by),
            _ => unreachable!("{harm} is none of the links"),
        };
        let peer = peer.map(|seat| self.cluster.resident(seat).host);
        let (out, into) = ((Some(host), peer), (peer, Some(host)));
        let directions = match way {
            Way::Both => vec![out, into],
            Way::Out => vec![out],
            Way::In => vec![into],
        };
        let conditions = directions
            .into_iter()
            .map(|(from, to)| Condition { from, to, loss, delay });
        conditions
            .map(|condition| self.cluster.links().impose(condition))
            .collect()
    }

    /// Takes the disk of a node away, or makes it another one than the cluster knows. Such a node
    /// must not serve: another one takes its place.
    async fn hit_disk(&self, fault: &Fault, resident: Resident) -> Result<(), Trouble> {
        let mut place = self.cluster.process(fault.seat).await;
        let data = self.cluster.data(resident.host);
        running(&mut place)?.kill().await?;
        *place = None;
        match fault.harm {
            Harm::Wipe => {
                fs::remove_dir_all(&data).map_err(Trouble::at(&data))?;
                sleep(fault.lasts).await;
                let mut process = self.cluster.launch(resident)?;
                self.refused(resident.node, &mut [&mut process], "has an empty folder")
                    .await?;
            }
            Harm::Restore => {
                let old = data.with_extension("old");
                copy_folder(&data, &old)?;
                let mut process = self.cluster.start(resident).await?;
                self.observer.sound(resident.node, RECOVERY_PATIENCE).await?;
                sleep(fault.lasts.max(WORK_MIN)).await;
                process.kill().await?;
                fs::remove_dir_all(&data).map_err(Trouble::at(&data))?;
                fs::rename(&old, &data).map_err(Trouble::at(&old))?;
                let mut process = self.cluster.launch(resident)?;
                self.refused(resident.node, &mut [&mut process], "has an older copy of its folder")
                    .await?;
            }
            Harm::Copy => {
                let host = self.cluster.add_machine()?;
                copy_folder(&data, &self.cluster.data(host))?;
                let mut original = self.cluster.start(resident).await?;
                sleep(fault.lasts).await;
                let mut copy = self.cluster.launch(Resident { host, ..resident })?;
                self.refused(resident.node, &mut [&mut original, &mut copy], "runs twice")
                    .await?;
            }
            _ => {
                fs::remove_dir_all(&data).map_err(Trouble::at(&data))?;
                sleep(fault.lasts).await;
            }
        }
        let new = self.cluster.new_node().await?;
        self.journal
            .tell(format_args!("n{} takes the place of n{}", new.node, resident.node));
        *place = Some(self.cluster.start(new).await?);
        self.observer.replace(resident.node, new.node, REPLACE_PATIENCE).await?;
        self.cluster.settle(fault.seat, new);
        Ok(())
    }

    /// Waits until a node is out, as it must be: one of its processes has stopped itself with
    /// status 1, or the members refuse it and it knows that something is wrong.
    async fn refused(&self, node: u32, processes: &mut [&mut Process], what: &str) -> Result<(), Trouble> {
        let until = Instant::now() + END_PATIENCE;
        loop {
            for process in processes.iter_mut() {
                let Some(status) = process.ended(Duration::ZERO).await else {
                    continue;
                };
                let last = process.last_lines()?;
                if status.code() == Some(1) {
                    self.journal
                        .tell(format_args!("n{node}, which {what}, has stopped itself"));
                    return Ok(());
                }
                return Err(Trouble::Violation(format!(
                    "n{node}, which {what}, has ended with {status}:\n{last}"
                )));
            }
            match self.observer.refused(node).await {
                Ok(says) => {
                    self.journal
                        .tell(format_args!("n{node}, which {what}, is refused, and says: {says}"));
                    return Ok(());
                }
                Err(why) if Instant::now() >= until => {
                    let text = format!("n{node}, which {what}, is not refused within {END_PATIENCE:?}: {why}");
                    return Err(Trouble::Violation(text));
                }
                Err(_) => {}
            }
        }
    }
}

impl Raging {
    /// Waits until then, and takes back what ends meanwhile.
    async fn until(&mut self, moment: Instant) -> Result<(), Trouble> {
        loop {
            tokio::select! {
                () = sleep_until(moment) => return Ok(()),
                ended = self.one_ends(), if !self.tasks.is_empty() => ended?,
            }
        }
    }

    /// Waits until one fault is over.
    async fn one_ends(&mut self) -> Result<(), Trouble> {
        let Some(ended) = self.tasks.join_next().await else {
            return Err(Trouble::Harness(
                "the budget allows no fault, though none is under way".to_owned(),
            ));
        };
        let fault = ended.map_err(|error| Trouble::harness("a fault", error))??;
        // A clock that stays wrong takes its seat for the rest of the run.
        if !matches!(fault.harm, Harm::Clock { is_for_good: true, .. }) {
            self.budget.give_back(fault.seat, fault.harm.class().parts());
        }
        Ok(())
    }
}

/// The process of a seat, which nobody has told to end.
fn running(place: &mut Option<Process>) -> Result<&mut Process, Trouble> {
    let process = place
        .as_mut()
        .ok_or_else(|| Trouble::Harness("a seat has no process".to_owned()))?;
    process.check()?;
    Ok(process)
}

async fn terminate(process: &mut Process, resident: Resident) -> Result<(), Trouble> {
    process.signal(Signal::TERM);
    let found = match process.ended(END_PATIENCE).await {
        Some(status) if status.success() => return Ok(()),
        Some(status) => format!("ended with {status}:\n{}", process.last_lines()?),
        None => format!("does not end within {END_PATIENCE:?}"),
    };
    Err(Trouble::Violation(format!(
        "n{} was told to end by SIGTERM and {found}",
        resident.node
    )))
}
